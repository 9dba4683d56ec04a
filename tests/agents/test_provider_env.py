"""One provider among others is an environment of Gymnasium's, for the usual learners of single agents."""

import gymnasium
import numpy as np
import pytest
from gymnasium.utils.env_checker import check_env
from stable_baselines3 import PPO
from stable_baselines3.common.env_checker import check_env as check_for_sb3

import wwwserve
from wwwserve.agents.policies.policy import load


def test_it_is_what_gymnasium_and_stable_baselines_expect() -> None:
    env = gymnasium.make("wwwserve/provider-v0", scenario="tiny", others="random")
    check_env(env.unwrapped, skip_render_check=True)
    check_for_sb3(env.unwrapped)
    PPO("MlpPolicy", env, n_steps=64, batch_size=64).learn(64)


@pytest.mark.parametrize("others", ["paper", "specialist"])
def test_the_others_play_as_in_an_evaluation(others: str) -> None:
    """With a learner that does what they do, all is as if one policy played everybody."""
    env = wwwserve.ProviderEnv("tiny", others=others, provider=1)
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
        env = gymnasium.make("wwwserve/provider-v2", actions=actions)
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
def test_others_that_cannot_play_get_a_warning_and_fail_only_at_the_next_seed(others):
    env = gymnasium.make("wwwserve/provider-v0", scenario="tiny", others="random").unwrapped
    with pytest.warns(UserWarning, match="former others play"):
        env.others = others
    env.reset()
    with pytest.raises((ValueError, TypeError)):
        env.reset(seed=0)
