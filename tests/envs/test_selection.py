"""Agents that control some heads and see some entries, from the environment to the exported policy."""

import numpy as np
import pytest
from gymnasium.spaces import Discrete
from pettingzoo.test import api_test
from stable_baselines3 import DQN, PPO
from stable_baselines3.common.vec_env import VecNormalize

import wwwserve
from wwwserve import ConfigError, MarketVecEnv, MarketVectorEnv, ProviderEnv, RunConfig, configure, market_v4
from wwwserve.agents.benchmark.entries import train_stages
from wwwserve.market.observation import AT

GAME = {"scenario": "buyers", "market": "fine-prices", "providers": 2}
PRICES = {"heads": ["price"], "fixed_levels": {"forward": 0}, "entries": ["peers_markup", "markup"]}


def batch():
    return wwwserve.Simulation(env=wwwserve.scenario("buyers"), market=wwwserve.terms("fine-prices")).batch()


def test_prices_alone_play_the_episode_of_the_whole_action():
    whole, part = market_v4.parallel_env(**GAME), market_v4.parallel_env(**GAME, **PRICES)
    assert part.action_space("provider_0") == Discrete(15)
    for env in (whole, part):
        env.reset(seed=0)
    for price in (2, 14):
        all_seen, all_rewards, *_ = whole.step({"provider_0": [4, 0, 4, price], "provider_1": [4, 0, 4, 3]})
        seen, rewards, *_, infos = part.step({"provider_0": price, "provider_1": 3})
        assert rewards == all_rewards and infos["provider_0"]["action_mask"].tolist() == [1] * 15
        assert seen["provider_0"].tolist() == all_seen["provider_0"][[AT.peers_markup, AT.markup]].tolist()


@pytest.mark.parametrize("arguments", [PRICES, {"heads": ["commit", "price"]}, {"fixed_levels": {"commit": 0}, "actions": "flat"}])
def test_a_selection_passes_pettingzoos_test_even_if_a_fixed_level_is_masked(arguments):
    api_test(market_v4.env(**GAME, **arguments, max_cycles=3, invalid_action="raise"), num_cycles=4)


def test_a_vector_environment_has_the_selected_spaces():
    env = MarketVectorEnv(batch(), **PRICES)
    seen, *_, infos = env.step(np.arange(4))
    assert seen in env.observation_space and infos["action_mask"].shape == (4, 15)
    assert env.batch.trade()["markup"].tolist() == [[0.5, 1, 1.5, 2]]


def test_the_rivals_of_a_single_learner_keep_their_whole_action():
    env = ProviderEnv(**GAME, others="constant:4-1-4-0", heads=["commit"], fixed_levels={"price": 3})
    env.reset(seed=0)
    env.step(4)
    assert env.market.batch.trade()["markup"].tolist() == [[2, 0.5]]


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"heads": ["prices"]}, "did you mean price"),
        ({"entries": ["peer_markup"]}, "did you mean peers_markup"),
        ({"fixed_levels": {"comit": 4}}, "did you mean commit"),
        ({"fixed_levels": {"price": 15}}, r"price must be an integer in \[0, 14\]"),
        ({"heads": ["price"], "fixed_levels": {"price": 1}}, "remove it from one"),
    ],
)
def test_a_wrong_selection_is_refused(arguments, message):
    with pytest.raises(ValueError, match=message):
        market_v4.parallel_env(**GAME, **arguments)


def test_a_run_refuses_an_unknown_entry_before_it_trains():
    with pytest.raises(ConfigError, match="agents.entries names markups.*did you mean markup"):
        configure(RunConfig, ["env=buyers", "agents.entries=[markups]"])


@pytest.mark.e2e
def test_dqn_trains_on_prices_alone():
    for env in (ProviderEnv(**GAME, **PRICES, others="pricing_rule"), MarketVecEnv(batch(), **PRICES)):
        assert DQN("MlpPolicy", env, buffer_size=500).learn(300)._n_updates > 0


def assert_learns_only_prices(folder):
    policy = wwwserve.load(folder).policy
    assert {**policy.card["action"], **policy.card["observation"]}.items() >= (
        PRICES | {"fixed_levels": {"accept": 4, "forward": 0, "commit": 4}}
    ).items()
    seen, mask = np.random.default_rng(0).random((200, 106), np.float32), np.ones((200, 30), np.int8)
    seen[:, [AT.markup, AT.peers_markup]] = 0.5
    assert np.ptp(policy.logits(seen), axis=0).max() < 1e-6
    mask[100:, 5] = 0
    levels = policy.act(seen, mask)
    assert levels[:, :3].tolist() == [[4, 0, 4]] * 100 + [[4, 1, 4]] * 100 and len(set(levels[:, 3])) > 5


@pytest.mark.e2e
def test_a_users_model_exports_with_its_selection(tmp_path):
    PPO("MlpPolicy", env := VecNormalize(MarketVecEnv(batch(), **PRICES)), n_steps=16).learn(1).save(tmp_path / "model")
    assert_learns_only_prices(wwwserve.export(PPO.load(tmp_path / "model"), tmp_path / "policy", vec_normalize=env))


@pytest.mark.e2e
@pytest.mark.parametrize("learner", ["ppo", "mappo"])
def test_a_trained_policy_exports_with_its_selection_and_warm_starts(learner, tmp_path):
    overrides = ["env=buyers", "market=fine-prices", f"agents={learner}", "agents.networks=4", "agents.steps=512"]
    overrides += ["agents.heads=[price]", "agents.fixed_levels.forward=0", "agents.entries=[peers_markup,markup]"]
    run = configure(RunConfig, overrides)
    folder = wwwserve.export(
        train_stages(run, 1, 1)[-1].policy, tmp_path / "policy", price_levels=run.market.markups, check_environment=False
    )
    assert_learns_only_prices(folder)
    train_stages(configure(RunConfig, [*overrides, f"agents.warm_start={folder}"]), 1, 1)
