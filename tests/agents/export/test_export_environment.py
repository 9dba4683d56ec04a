"""An export acts as the policy did in its own environment, or is refused with the cause."""

import logging
import pickle
import sys
import warnings
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial

import gymnasium
import numpy as np
import pytest
import torch
from gymnasium.wrappers import RecordEpisodeStatistics, TimeLimit, TransformAction, TransformObservation
from sb3_contrib import QRDQN, MaskablePPO, RecurrentPPO
from sb3_contrib.common.wrappers import ActionMasker
from stable_baselines3 import A2C, DQN, PPO
from stable_baselines3.common.callbacks import CheckpointCallback
from stable_baselines3.common.evaluation import evaluate_policy
from stable_baselines3.common.vec_env import DummyVecEnv, SubprocVecEnv, VecEnvWrapper, VecFrameStack, VecMonitor, VecNormalize

import wwwserve
from wwwserve import PolicyError, export, load_trained
from wwwserve.agents.export.source import read_source
from wwwserve.agents.export.trainers import check_statistics_given, check_training
from wwwserve.envs.recent_steps import fingerprints
from wwwserve.envs.selection import Selection

EVERYTHING = Selection(106, wwwserve.terms("open").markups)
COMMIT = {"heads": ["commit"]}
STEPS = 16


def markets(**selection):
    batch = wwwserve.BatchedMarket(wwwserve.scenario("waves"), wwwserve.terms("open"), wwwserve.profiles(), networks=2, seed=5)
    return wwwserve.MarketVecEnv(batch, **selection)


def provider(**arguments):
    return wwwserve.ProviderEnv("waves", others="random", market="open", **arguments)


class Roots(VecEnvWrapper):
    transform = staticmethod(np.sqrt)

    def reset(self):
        return self.transform(self.venv.reset())

    def step_wait(self):
        seen, *rest = self.venv.step_wait()
        return self.transform(seen), *rest


class Shifted(Roots):
    transform = staticmethod(lambda seen: seen + 1)


class Twice(gymnasium.Wrapper):
    def step(self, action):
        self.env.step(action)
        return self.env.step(action)


class Noise(gymnasium.ObservationWrapper):
    def observation(self, observation):
        return (observation + self.np_random.normal(0.0, 0.02, observation.shape)).clip(0.0, 1.0).astype(np.float32)


class Late(gymnasium.ObservationWrapper):
    previous = None

    def observation(self, observation):
        shown, self.previous = observation if self.previous is None else self.previous, observation
        return shown


class ClippedButLast(gymnasium.ObservationWrapper):
    count = 0

    def observation(self, observation):
        self.count += 1
        return observation.clip(max=0.9) if self.count < STEPS - 2 else observation


class Recorder(gymnasium.Wrapper):
    steps = 0

    def step(self, action):
        self.steps += 1
        return super().step(action)


class VecRecorder(VecEnvWrapper):
    def reset(self):
        return self.venv.reset()

    def step_wait(self):
        return self.venv.step_wait()


class Scaled(gymnasium.RewardWrapper):
    def reward(self, reward):
        return reward / 10


class NeverRelease(gymnasium.ActionWrapper):
    def action(self, action):
        action[2] = max(action[2], 1)
        return action


class VecNeverRelease(VecRecorder):
    def step_async(self, actions):
        self.venv.step_async(np.maximum(actions, 1, out=actions))


class RootsInPlace(gymnasium.ObservationWrapper):
    def observation(self, observation):
        return np.sqrt(observation, out=observation)


class FirstActionShifted(Recorder):
    def step(self, action):
        return super().step(action if self.steps else (action + 1) % 5)


class WarmStart(gymnasium.Wrapper):
    def reset(self, **arguments):
        self.env.reset(**arguments)
        return self.env.step(np.zeros(4, np.int64))[0], {}


def roots(**selection):
    return TransformObservation(provider(**selection), np.sqrt, None)


def capped(**selection):
    return TransformAction(provider(**selection), lambda levels: np.minimum(levels, 3), None)


def normalised(env, **settings):
    return VecNormalize(DummyVecEnv([lambda: env]), **settings)


def trained(algorithm, env, steps=STEPS, **learning):
    settings = {"buffer_size": 1000} if algorithm in (DQN, QRDQN) else {"n_steps": steps}
    settings |= {"batch_size": steps, "n_epochs": 1} if algorithm in (PPO, MaskablePPO, RecurrentPPO) else {}
    network = "MlpLstmPolicy" if algorithm is RecurrentPPO else "MlpPolicy"
    model = algorithm(network, env, seed=0, policy_kwargs={"net_arch": [4]}, **settings)
    return model.learn(steps * model.n_envs, **learning)


def check(policy, statistics=None, interval_s=20.0, trainer=None):
    """Do the export's check without the seconds of its translation."""
    source = read_source(policy, "mine", statistics, trainer)
    check_statistics_given(source, "mine")
    check_training(source, source.selection or EVERYTHING, "mine", interval_s)
    return source


@pytest.mark.parametrize(
    ("algorithm", "make", "cause"),
    [
        (PPO, roots, "transform observations.*TransformObservation"),
        (PPO, lambda: VecNormalize(Roots(markets())), "transform observations.*Roots"),
        (PPO, lambda: Shifted(VecNormalize(markets())), "transform observations.*Shifted"),
        (PPO, lambda: VecNormalize(VecNormalize(markets())), "transform observations"),
        (PPO, lambda: VecFrameStack(markets(), 2), "wrappers that change observations"),
        (PPO, lambda: ClippedButLast(provider()), "transform observations"),
        (PPO, lambda: normalised(ClippedButLast(provider())), "cannot tell whether ClippedButLast"),
        (PPO, lambda: Noise(provider()), "observations.*check_environment=False"),
        (PPO, lambda: Late(provider()), "delay observations"),
        (PPO, lambda: Twice(provider()), "skip decisions"),
        (PPO, lambda: RootsInPlace(provider()), "transform observations"),
        (PPO, lambda: NeverRelease(provider()), r"transform actions.*test_export_environment.py:\d+.*NeverRelease"),
        (PPO, lambda: VecNormalize(VecNeverRelease(markets())), "transform actions.*VecNeverRelease"),
        (A2C, capped, "transform actions"),
        (PPO, lambda: VecNormalize(DummyVecEnv([capped] * 8)), "transform actions"),
        (DQN, lambda: normalised(capped(heads=["commit"])), "transform actions"),
        (DQN, lambda: normalised(roots(heads=["commit"])), "transform observations"),
        (MaskablePPO, lambda: ActionMasker(provider(), lambda env: env.action_masks() & (np.arange(20) != 4)), "action mask"),
    ],
)
def test_a_wrapper_that_changes_what_the_policy_sees_or_does_is_refused(algorithm, make, cause, tmp_path):
    with pytest.raises(PolicyError, match=cause):
        export(trained(algorithm, make()), tmp_path / "mine")


@pytest.mark.parametrize(
    ("algorithm", "make"),
    [
        (PPO, lambda: Recorder(TimeLimit(provider(provider=1), STEPS))),  # its episode has just ended
        (A2C, lambda: normalised(Recorder(TimeLimit(provider(), 5)))),
        (PPO, lambda: TransformObservation(provider(entries=["markup", "online"]), lambda seen: seen.clip(0, 1), None)),
        (RecurrentPPO, lambda: VecRecorder(VecNormalize(markets(heads=["commit", "price"]), norm_obs=False))),
        (MaskablePPO, lambda: VecRecorder(VecNormalize(VecRecorder(markets()), clip_obs=1.0))),
        (MaskablePPO, lambda: ActionMasker(provider(actions="flat"), lambda env: env.action_masks())),
        (DQN, lambda: normalised(Recorder(provider(heads=["commit"])))),
    ],
)
def test_a_wrapper_that_changes_nothing_passes(algorithm, make):
    model = trained(algorithm, make())
    assert check(model).trainer is model


@pytest.mark.parametrize("wrap", [lambda env: env, normalised])
def test_one_changed_action_early_in_a_long_rollout_is_refused_but_not_a_step_before_an_episode(wrap):
    with pytest.raises(PolicyError, match="transform actions"):
        check(trained(PPO, wrap(FirstActionShifted(provider())), 96))
    check(trained(PPO, wrap(WarmStart(TimeLimit(provider(), 20 + 70))), 160))


def test_learning_changes_neither_a_space_nor_which_one_a_model_has(tmp_path):
    trained(PPO, provider()).save(tmp_path / "model")
    model = PPO.load(tmp_path / "model", provider())
    spaces = model.observation_space, model.action_space, model.get_env().observation_space
    before = pickle.dumps(spaces)
    model.learn(STEPS)
    assert model.observation_space is spaces[0] and model.action_space is spaces[1] and pickle.dumps(spaces) == before


def test_the_check_takes_no_step_and_passes_after_an_evaluation():
    env = Recorder(provider())
    model = trained(PPO, env)
    evaluate_policy(model, model.get_env(), 1)
    steps = env.steps
    check(model)
    assert env.steps == steps


def test_repeated_actions_pass_with_their_interval():
    assert check(trained(PPO, Twice(provider())), interval_s=40.0).trainer


def test_before_any_step_only_known_wrappers_pass():
    check(PPO("MlpPolicy", VecNormalize(VecMonitor(markets()))))
    check(PPO("MlpPolicy", Scaled(RecordEpisodeStatistics(provider()))))
    with pytest.raises(PolicyError, match="cannot tell whether Twice.*holds no step"):
        check(PPO("MlpPolicy", Twice(provider())))


def test_the_user_may_vouch_for_a_wrapper(tmp_path):
    assert (export(trained(PPO, Noise(provider())), tmp_path / "mine", check_environment=False) / "policy.onnx").exists()


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:.*fork")
def test_markets_in_other_processes_are_compared(tmp_path):
    with closing(SubprocVecEnv([lambda: Recorder(provider()), capped], "fork")) as env:
        model = trained(PPO, env)
        with pytest.raises(PolicyError, match="transform actions.*TransformAction"):
            check(model)
    with closing(SubprocVecEnv([lambda: NeverRelease(provider())], "fork")) as env, pytest.raises(PolicyError, match="actions"):
        check(trained(PPO, env, 64))
    with closing(SubprocVecEnv([lambda: Recorder(provider())] * 2, "fork")) as env:
        model = trained(PPO, env)
        check(model)
    with pytest.raises(PolicyError, match="closed SubprocVecEnv"):
        check(model)
    model.save(tmp_path / "model")
    check(PPO.load(tmp_path / "model", provider()))


@pytest.fixture(params=[PPO, DQN])
def saved(request, tmp_path):
    """Train in an environment, and return a loader for each of a checkpoint and the final model."""
    algorithm = request.param

    def save(env):
        trained(algorithm, env, callback=CheckpointCallback(STEPS - 3, str(tmp_path))).save(tmp_path / "final")
        return [partial(algorithm.load, path) for path in tmp_path.glob("*.zip")]

    return save


def test_a_loaded_model_passes_only_with_a_plain_environment(saved):
    for load in saved(Scaled(provider(**COMMIT))):
        assert check(load(Scaled(provider(**COMMIT)), force_reset=False)).statistics is None
        with pytest.raises(PolicyError, match=r"load\(path, env, force_reset=False\).*check_environment=False"):
            check(load())
        with pytest.raises(PolicyError, match="VecNormalize is new"):
            check(load(normalised(provider(**COMMIT))))


def test_a_model_that_learns_on_after_a_load_is_compared_in_its_new_environment(saved):
    load = saved(provider(**COMMIT))[0]
    check(load(Recorder(provider(**COMMIT))).learn(STEPS, reset_num_timesteps=False))
    with pytest.raises(PolicyError, match="transform actions"):
        check(load(capped(**COMMIT)).learn(2 * STEPS, reset_num_timesteps=False))


@pytest.mark.parametrize("make", [roots, capped, lambda **_: ActionMasker(provider(**COMMIT), lambda _: np.arange(5) > 0)])
def test_a_loaded_model_of_a_converted_environment_is_refused(saved, make):
    for load in saved(make(**COMMIT)):
        for model in load(), load(make(**COMMIT), force_reset=False):
            with pytest.raises(PolicyError, match="cannot tell whether (a wrapper|Transform|ActionMasker)"):
                check(model)


def test_a_loaded_model_whose_observations_the_market_never_shows_is_refused(saved):
    for load in saved(Shifted(markets(**COMMIT))):
        with pytest.raises(PolicyError, match="transform observations"):
            check(load(markets(**COMMIT), force_reset=False))


def test_a_zip_of_0_18_0_is_judged_by_the_record_in_its_spaces(tmp_path):
    trained(PPO, provider()).save(tmp_path / "model")
    model = PPO.load(tmp_path / "model")
    record = {"time_ns": model.start_time, "fingerprints": fingerprints(model._last_obs), "converters": set()}
    model.action_space.shown_observations = record
    check(model)
    record["converters"].add("NeverRelease")
    with pytest.raises(PolicyError, match="cannot tell whether NeverRelease"):
        check(model)


def test_a_loaded_model_needs_the_statistics_of_its_training(saved, tmp_path):
    env = normalised(provider(**COMMIT), clip_obs=1.0)
    for load in saved(env):
        for model in load(), load(provider(**COMMIT)):
            with pytest.raises(PolicyError, match="normalised observations.*vec_normalize="):
                check(model)
            assert check(model, env).statistics is env
        with pytest.raises(PolicyError, match="normalised observations.*vec_normalize="):
            export(load(), tmp_path / "mine", check_environment=False)


def test_a_loaded_model_of_raw_observations_takes_no_statistics(saved):
    env = normalised(provider(**COMMIT))
    env.reset()
    for load in saved(provider(**COMMIT)):
        with pytest.raises(PolicyError, match="trained on raw observations"):
            check(load(), env)


def test_a_loaded_model_whose_rewards_were_normalised_needs_no_statistics(saved):
    for load in saved(normalised(provider(**COMMIT), norm_obs=False)):
        assert check(load(provider(**COMMIT), force_reset=False)).statistics is None


def test_a_plain_environment_does_not_hide_the_wrapper_of_the_training():
    model = trained(PPO, Roots(markets()))
    model.set_env(markets())
    with pytest.raises(PolicyError, match="export before set_env"):
        check(model)


def test_a_policy_needs_its_model_or_its_statistics():
    env = VecNormalize(markets())
    model = PPO("MlpPolicy", env)
    with pytest.raises(PolicyError, match="without its model.*trainer=model.*vec_normalize="):
        check(model.policy)
    assert check(model.policy, env).statistics is check(model.policy, trainer=model).statistics is env
    with pytest.raises(PolicyError, match="cannot tell whether Roots.*trainer=model"):
        check(model.policy, VecNormalize(Roots(markets())))


def test_a_trainer_or_a_module_that_does_not_fit_the_policy_is_refused(tmp_path):
    model = PPO("MlpPolicy", markets())
    for policy, arguments, cause in (
        (model.policy, {"trainer": model.get_env()}, "must be a model of Stable-Baselines3"),
        ("ppo_node", {"trainer": model}, "trainer is for a network"),
        (model, {"module": "provider"}, "module is for an algorithm of RLlib"),
    ):
        with pytest.raises(PolicyError, match=cause):
            export(policy, tmp_path / "mine", **arguments)


@pytest.mark.parametrize(("algorithm", "part"), [(DQN, "q_net_target"), (QRDQN, "quantile_net")])
def test_a_q_network_keeps_its_greedy_choice_and_the_normalisation_of_its_model(algorithm, part, tmp_path):
    model = algorithm("MlpPolicy", VecNormalize(markets(heads=["commit"])), buffer_size=100)
    card = load_trained(export(getattr(model.policy, part), tmp_path / "mine", trainer=model)).policy.card
    assert card["action"]["flat"] == "q_values" and card["observation"]["normalized"]


def test_a_part_of_a_model_is_refused_even_if_its_shape_fits(tmp_path):
    model = PPO("MlpPolicy", markets(), policy_kwargs={"net_arch": [20]})
    with pytest.raises(PolicyError, match="only a part of a PPO"):
        export(model.policy.mlp_extractor.policy_net, tmp_path / "mine", trainer=model)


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
