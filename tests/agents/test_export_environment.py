"""An export acts as the policy did in its own environment, or is refused with the cause."""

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


@pytest.mark.parametrize("wrapper", [Noise, Exploration])
def test_noise_that_only_serves_the_training_gets_a_warning(wrapper):
    with pytest.warns(UserWarning, match="adds random noise"):
        check_environment(PPO("MlpPolicy", wrapper(provider()), seed=0), EVERYTHING, "mine", has_interval=False)


@pytest.mark.parametrize(
    ("algorithm", "make", "cause"),
    [
        (PPO, lambda: VecNormalize(Roots(markets())), "transform observations.*Roots"),
        (PPO, lambda: gymnasium.wrappers.TransformObservation(provider(), np.square, None), "transform observations"),
        (PPO, lambda: gymnasium.wrappers.TransformAction(provider(), np.zeros_like, None), "transform actions"),
        (PPO, lambda: gymnasium.wrappers.TransformObservation(Noise(provider()), lambda seen: 0.9 * seen, None), "observations"),
        (PPO, lambda: gymnasium.wrappers.TransformAction(provider(), lambda levels: levels.clip(1), None), "transform actions"),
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
