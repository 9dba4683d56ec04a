"""One provider among others is an environment of Gymnasium's, for the usual learners of single agents."""

import threading

import gymnasium
import numpy as np
import pytest
import torch
from gymnasium.utils.env_checker import check_env
from stable_baselines3 import PPO
from stable_baselines3.common.env_checker import check_env as check_for_sb3
from stable_baselines3.common.vec_env import DummyVecEnv

import wwwserve
from wwwserve import ProviderEnv, export
from wwwserve.agents.baselines.rules import within_mask
from wwwserve.agents.policies.policy import load


def test_it_is_what_gymnasium_and_stable_baselines_expect() -> None:
    env = gymnasium.make("wwwserve/provider-v0", scenario="tiny", others="random")
    check_env(env.unwrapped, skip_render_check=True)
    check_for_sb3(env.unwrapped)
    PPO("MlpPolicy", env, n_steps=64, batch_size=64).learn(64)


@pytest.mark.parametrize("others", ["paper", "specialist"])
def test_the_others_play_as_in_an_evaluation(others: str) -> None:
    """With a learner that does what they do, all is as if one policy played everybody."""
    env = wwwserve.ProviderEnv("tiny", market="wwwserve", others=others, provider=1)
    env.reset(seed=5)
    batch, player = env.market.batch, load(others).player
    batch.set_controller(load(others).controller)
    player.reset(batch.scenario.decision_interval_s)
    over = False
    while not over:
        _, _, _, over, _ = env.step(player.act(batch.observations[0], batch.masks[0])[1])
    alone = wwwserve.BatchedMarket(batch.scenario, batch.terms, wwwserve.profiles(), seed=5, autoreset=False)
    alone.set_controller(load(others).controller)
    player.reset(batch.scenario.decision_interval_s)
    while not alone.truncated[0]:
        alone.step(player.act(alone.observations[0], alone.masks[0])[None])
    np.testing.assert_array_equal(batch.accounts()["wealth"], alone.accounts()["wealth"])


def test_wrong_arguments_are_refused_by_name() -> None:
    with pytest.raises(ValueError, match=r"provider must be in \[0, 2\], got 3"):
        wwwserve.ProviderEnv("tiny", provider=3)
    with pytest.raises(ValueError, match="others=central controls all providers"):
        wwwserve.ProviderEnv("tiny", others="central")


def test_episodes_without_the_learner_are_skipped_and_the_others_kept() -> None:
    arguments = {"market": "elastic", "mask": "info"}
    env, market = wwwserve.ProviderEnv(provider=9, others="paper", **arguments), wwwserve.parallel_env(**arguments)
    kept = 0
    for seed in range(12):
        observation, info = env.reset(seed=seed)
        assert info["action_mask"].sum() > 3
        observations, infos = market.reset(seed=seed)
        if infos["provider_9"]["action_mask"].sum() > 3:
            np.testing.assert_array_equal(observation, observations["provider_9"])
            kept += 1
    assert 0 < kept < 12


def test_flat_actions_play_the_same_episode_as_levels() -> None:
    rewards = []
    for actions, action in (("levels", np.array([4, 1, 3])), ("flat", 25 * 4 + 5 * 1 + 3)):
        env = wwwserve.ProviderEnv(market="elastic", actions=actions)
        env.reset(seed=0)
        rewards.append([env.step(action)[1] for _ in range(10)])
    assert rewards[0] == rewards[1]


def test_new_others_play_from_the_next_episode_on():
    def rewards(env):
        return [env.step([4, 1, 4, 2])[1] for _ in range(4)]

    swapped, old, new = (
        gymnasium.make("wwwserve/provider-v4", scenario="tiny", others=others)
        for others in ("constant:4-1-4-0", "constant:4-1-4-0", "constant:4-3-4-4")
    )
    for env in swapped, old, new:
        env.reset(seed=0)
    swapped.set_wrapper_attr("others", "constant:4-3-4-4")
    assert rewards(swapped) == rewards(old)
    for env in swapped, old, new:
        env.reset()
    assert rewards(swapped) == rewards(new) != rewards(old)


@pytest.mark.parametrize("others", ["central", "./not_yet_exported", None])
def test_others_that_cannot_play_are_refused(others):
    env = gymnasium.make("wwwserve/provider-v0", scenario="tiny", others="random").unwrapped
    with pytest.raises(wwwserve.PolicyError):
        env.others = others
    env.reset(seed=0)
    assert env.others == "random"


class Counter:
    observation_version = 5

    def reset(self, decision_interval_s):
        self.steps = 0

    def act(self, observation, mask):
        self.steps += 1
        return within_mask(np.tile([4, 1, 4, 2], (len(mask), 1)), mask)


@pytest.mark.parametrize("has_lock", [False, True])
def test_an_object_plays_one_episode_at_a_time_and_other_environments_get_a_copy(has_lock):
    others = Counter()
    others.lock = has_lock and threading.Lock()
    envs = [ProviderEnv("tiny", market="open", others=others, max_cycles=3) for _ in range(2)]
    for seed, env in enumerate(envs):
        env.reset(seed=seed)
    for env in envs * 2:
        env.step(np.array([4, 1, 4, 2]))
    assert others.steps == 2
    envs[0].close()
    envs[1].reset()
    assert others.steps == 0


@pytest.mark.parametrize("hold", [lambda model: model, lambda model: {"ask": model.predict}, lambda model: [model.env]])
def test_a_copy_of_an_opponent_shares_the_trainer_and_its_environments(hold):
    others = Counter()
    env = DummyVecEnv([lambda: ProviderEnv("tiny", others=others)] * 2)
    others.lock, others.held, others.memory = threading.Lock(), hold(PPO("MlpPolicy", env)), [0]
    env.reset()
    twin = env.envs[1]._rivals.policy
    assert twin.held == others.held and twin.memory is not others.memory


@pytest.mark.long
def test_a_folder_that_is_exported_again_plays_from_the_next_episode_on(tmp_path):
    def markup_of_peers(source):
        export(source, tmp_path / "latest")
        env.reset()
        for _ in range(5):
            env.step(np.array([4, 1, 4, 2]))
        return env.market.batch.trade()["markup"][0, 1]

    def asking(level):
        network = torch.nn.Linear(106, 20)
        network.weight.data.zero_()
        network.bias.data.fill_(-20)[[4, 6, 14, 15 + level]] = 20
        return network

    env = ProviderEnv("tiny", market="open", others=export(asking(2), tmp_path / "latest"))
    env.reset(seed=0)
    assert markup_of_peers(asking(4)) > 2 > markup_of_peers(asking(0))
