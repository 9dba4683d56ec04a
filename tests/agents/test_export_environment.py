"""An export acts as the policy did in its own environment, or is refused with the cause."""

import gc
import logging
import sys
import threading
import warnings
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import gymnasium
import numpy as np
import pytest
import torch
from sb3_contrib import QRDQN, MaskablePPO
from sb3_contrib.common.wrappers import ActionMasker
from stable_baselines3 import DQN, PPO
from stable_baselines3.common.vec_env import VecEnvWrapper, VecMonitor, VecNormalize

import wwwserve
from wwwserve import PolicyError, export, load_trained
from wwwserve.agents.policies.export_environment import check_environment
from wwwserve.envs.selection import Selection
from wwwserve.market.observation import AT

EVERYTHING = Selection(106, wwwserve.terms("open").markups)


def markets(**selection):
    batch = wwwserve.BatchedMarket(wwwserve.scenario("waves"), wwwserve.terms("open"), wwwserve.profiles(), networks=2, seed=5)
    return wwwserve.MarketVecEnv(batch, **selection)


def provider():
    return wwwserve.ProviderEnv("waves", others="random", market="open")


class Roots(VecEnvWrapper):
    def reset(self):
        return np.sqrt(self.venv.reset())

    def step_wait(self):
        seen, *rest = self.venv.step_wait()
        return np.sqrt(seen), *rest


class Twice(gymnasium.Wrapper):
    def step(self, action):
        self.env.step(action)
        return self.env.step(action)


class Noise(gymnasium.ObservationWrapper):
    def observation(self, observation):
        return (observation + self.np_random.normal(0.0, 0.02, observation.shape)).clip(0.0, 1.0).astype(np.float32)


class Exploration(gymnasium.ActionWrapper):
    def action(self, action):
        return self.np_random.integers(self.action_space.nvec) if self.np_random.random() < 0.25 else action


class NoisyLoad(Noise):
    def observation(self, observation):
        return np.where(np.arange(106) == AT.load_fast, super().observation(observation), observation)


class Stale(gymnasium.ObservationWrapper):
    """Shows the previous observation at every `period`-th step."""

    def __init__(self, env, period=8):
        super().__init__(env)
        self.period, self.history = period, []

    def observation(self, observation):
        self.history.append(observation)
        return self.history[-2:][0 if len(self.history) % self.period == 0 else -1]


class Outage(gymnasium.ActionWrapper):
    def action(self, action):
        return np.array([*action[:2], 0, action[3]]) if self.np_random.random() < 0.15 else action


class OneSeat(VecEnvWrapper):
    """Plays a constant for all slots but the first, and may show them as offline."""

    hides = False

    def reset(self):
        return self.shown(self.venv.reset())

    def step_async(self, actions):
        self.venv.step_async(np.where(np.arange(self.num_envs)[:, None] > 0, [4, 1, 4, 2], actions))

    def step_wait(self):
        seen, *rest = self.venv.step_wait()
        return self.shown(seen), *rest

    def shown(self, seen):
        seen[1:, AT.online] *= not self.hides
        return seen


class OneVisibleSeat(OneSeat):
    hides = True


@pytest.mark.parametrize("wrapper", [Noise, NoisyLoad, Exploration, Stale, Outage])
def test_a_change_that_only_serves_the_training_gets_a_warning(wrapper):
    with pytest.warns(UserWarning, match="adds random noise, or changes some"):
        check_environment(PPO("MlpPolicy", wrapper(provider()), seed=0), EVERYTHING, "mine", has_interval=False)


def test_a_mask_that_is_rarely_narrowed_gets_a_warning():
    env = ActionMasker(provider(), lambda env: env.action_masks() & ((np.arange(20) != 4) | (env.np_random.random() > 0.2)))
    with pytest.warns(UserWarning, match="changes some"):
        check_environment(MaskablePPO("MlpPolicy", env, seed=0), EVERYTHING, "mine", has_interval=False)


def test_seats_that_the_learner_never_plays_are_no_transform():
    check_environment(PPO("MlpPolicy", VecNormalize(OneVisibleSeat(markets())), seed=0), EVERYTHING, "mine", has_interval=False)
    with pytest.warns(UserWarning, match="changes some"):
        check_environment(PPO("MlpPolicy", OneSeat(markets()), seed=0), EVERYTHING, "mine", has_interval=False)


def test_the_check_leaves_no_trace_of_its_steps(tmp_path, capfd):
    steps, file = [], tmp_path / "record"
    file.write_text("training")

    class Recorder(gymnasium.Wrapper):
        def step(self, action):
            steps.append(action)
            file.write_text("overwritten")
            np.save(tmp_path / "action", action)
            print(action, file=log, flush=True)
            print(action)
            return super().step(action)

    env = gymnasium.wrappers.TransformObservation(Recorder(provider()), np.square, None)
    with (tmp_path / "log").open("w") as log, pytest.raises(PolicyError, match="transform observations"):
        check_environment(PPO("MlpPolicy", env), EVERYTHING, "mine", has_interval=False)
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == {"record": "training", "log": ""}
    assert (steps, capfd.readouterr().out) == ([], "")


def test_a_wrapper_that_would_change_files_otherwise_ends_the_check_with_a_warning(tmp_path):
    env = gymnasium.wrappers.TransformReward(provider(), lambda _: tmp_path.rmdir())
    with pytest.warns(UserWarning, match="cannot play a copy.*os.rmdir"):
        check_environment(PPO("MlpPolicy", env), EVERYTHING, "mine", has_interval=False)
    assert tmp_path.exists()


def test_a_policy_whose_model_is_gone_warns_unless_it_gets_its_statistics(tmp_path):
    env = VecNormalize(markets())
    policy = PPO("MlpPolicy", env).policy
    gc.collect()
    with pytest.warns(UserWarning, match="no longer exists.*vec_normalize="):
        export(policy, tmp_path / "raw")
    assert load_trained(export(policy, tmp_path / "mine", vec_normalize=env)).policy.card["observation"]["normalized"]


@pytest.mark.parametrize(
    ("algorithm", "make", "cause"),
    [
        (PPO, lambda: VecNormalize(Roots(markets())), "transform observations.*Roots"),
        (PPO, lambda: gymnasium.wrappers.TransformObservation(provider(), np.square, None), "transform observations"),
        (PPO, lambda: gymnasium.wrappers.TransformAction(provider(), np.zeros_like, None), "transform actions"),
        (PPO, lambda: gymnasium.wrappers.TransformObservation(Noise(provider()), lambda seen: 0.9 * seen, None), "observations"),
        (PPO, lambda: gymnasium.wrappers.TransformAction(provider(), lambda levels: levels.clip(1), None), "transform actions"),
        (PPO, lambda: gymnasium.wrappers.TransformObservation(provider(), lambda seen: seen.round(2), None), "observations"),
        (PPO, lambda: gymnasium.wrappers.TransformObservation(provider(), lambda seen: 1 - seen, None), "observations"),
        (PPO, lambda: Stale(provider(), period=1), "transform observations"),
        (PPO, lambda: Twice(provider()), "skip decisions"),
        (MaskablePPO, lambda: ActionMasker(provider(), lambda _: np.arange(20) % 5 == 0), "narrow the action mask"),
    ],
)
def test_a_wrapper_that_changes_what_the_policy_sees_or_does_is_refused(algorithm, make, cause, tmp_path):
    with pytest.raises(PolicyError, match=cause):
        export(algorithm("MlpPolicy", make()), tmp_path / "mine")


def test_a_model_is_exported_once_it_has_a_plain_environment(tmp_path):
    model = PPO("MlpPolicy", Roots(markets()))
    with pytest.raises(PolicyError, match="set_env"):
        export(model, tmp_path / "mine")
    model.set_env(markets())
    assert (export(model, tmp_path / "mine") / "policy.onnx").exists()


@pytest.mark.filterwarnings("error:.*cannot play a copy", "ignore:.*already wrapped")
@pytest.mark.parametrize("make", [markets, lambda: wwwserve.ProviderEnv("tiny", others="random", market="open")])
def test_the_check_passes_a_plain_environment_and_leaves_its_episodes_and_statistics(make, tmp_path):
    def next_observations(*, checks):
        inner = PPO("MlpPolicy", make(), seed=0).get_env()
        env = VecNormalize(VecMonitor(inner, str(tmp_path / "log")))
        model = MaskablePPO("MlpPolicy", env, seed=0)
        env.reset()
        if checks:
            check_environment(model, EVERYTHING, "mine", has_interval=False)
        with closing(env):
            return env.step(np.zeros((env.num_envs, 4), int))[0], env.reset(), torch.rand(1).item()

    np.testing.assert_equal(next_observations(checks=True), next_observations(checks=False))


def test_an_environment_that_cannot_be_copied_warns():
    env = VecMonitor(markets())
    env.lock = threading.Lock()
    with pytest.warns(UserWarning, match="cannot play a copy"):
        check_environment(PPO("MlpPolicy", env), EVERYTHING, "mine", has_interval=False)


@pytest.mark.parametrize(("algorithm", "part"), [(DQN, "q_net_target"), (QRDQN, "quantile_net")])
def test_a_q_network_keeps_its_greedy_choice_and_the_normalisation_of_its_model(algorithm, part, tmp_path):
    model = algorithm("MlpPolicy", VecNormalize(markets(heads=["commit"])), buffer_size=100)
    card = load_trained(export(getattr(model.policy, part), tmp_path / "mine")).policy.card
    assert card["action"]["flat"] == "q_values" and card["observation"]["normalized"]


def test_a_part_of_a_model_is_refused_even_if_its_shape_fits(tmp_path):
    model = PPO("MlpPolicy", markets(), policy_kwargs={"net_arch": [20]})
    with pytest.raises(PolicyError, match="only a part of a PPO"):
        export(model.policy.mlp_extractor.policy_net, tmp_path / "mine")


class Returns(torch.nn.Linear):
    def __init__(self, function):
        super().__init__(106, 25)
        self.function = function

    def forward(self, seen):
        return self.function(super().forward(seen))


@pytest.mark.parametrize(
    ("function", "cause"),
    [
        (lambda logits: (logits, logits), "returns a tuple"),
        (lambda logits: torch.distributions.Categorical(logits=logits), "returns a Categorical"),
        (lambda logits: logits.argmax(1), r"returns the shape \(2,\)"),
        (lambda logits: logits.reshape(2, 25), "raises RuntimeError"),
    ],
)
def test_a_module_that_gives_no_logits_is_told_so_before_its_heads_are_blamed(function, cause, tmp_path):
    with pytest.raises(PolicyError, match=f"106.*{cause}"):
        export(Returns(function), tmp_path / "mine", heads=["commit", "price"])


def test_exports_in_two_threads_leave_streams_filters_and_log_levels(tmp_path):
    def state():
        return sys.stdout, sys.stderr, list(warnings.filters), logging.getLogger("torch.onnx").level

    actor = torch.nn.Linear(106, 20)
    export(actor, tmp_path / "first")  # the libraries that it imports add warning filters
    before = state()
    with ThreadPoolExecutor(2) as pool:
        folders = list(pool.map(lambda name: export(actor, tmp_path / name), "ab"))
    assert state() == before
    assert len({(folder / "policy.onnx").read_bytes() for folder in folders}) == 1
