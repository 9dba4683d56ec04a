"""Markets with their own levels of price."""

import numpy as np
import pytest
from pettingzoo.test import api_test

import wwwserve
from live_bridge.scheduler.events import PolicyDecided
from live_bridge.scheduler.policy_runner import ask
from tests.live_bridge.schedulers import scheduler
from wwwserve import ConfigError, RunConfig, configure, market_v4
from wwwserve.envs.spaces import noop_where_masked

FINE = {"scenario": "buyers", "market": "fine-prices", "providers": 2}


@pytest.mark.parametrize("actions", ["levels", "flat"])
@pytest.mark.parametrize("levels", [[1, 3], [1, 2, 3, 4, 5, 6, 9]])
def test_each_level_sets_its_markup(actions, levels):
    arguments = FINE | {"actions": actions, "overrides": {"market.price_levels": levels}}
    env = market_v4.parallel_env(**arguments)
    env.reset(seed=0)
    for level, markup in enumerate(levels):
        env.step(env.actions_of([[4, 1, 4, level], [4, 1, 4, 0]]))
        assert env.batch.trade()["markup"].tolist() == [[markup, 1]]
    with pytest.raises(ValueError, match="must be"):
        env.step(dict.fromkeys(env.agents, 125 * len(levels) if actions == "flat" else (4, 1, 4, len(levels))))
    api_test(market_v4.env(**arguments, max_cycles=3), num_cycles=3)


def test_an_offline_provider_keeps_the_middle_level():
    batch = market_v4.parallel_env(**FINE, overrides={"env.providers.0.availability.join_s": 100}).batch
    actions = np.array([[4, 1, 4, 14], [0, 0, 0, 7]])
    assert noop_where_masked(actions, batch.masks[0]).tolist() == [[0, 0, 0, 7]] * 2
    assert batch.replace_masked(actions).tolist() == [True, False]
    assert actions.tolist() == [[0, 0, 0, 7]] * 2


@pytest.mark.parametrize(("policy", "level"), [("always_on", 7), ("constant:4-1-4-12", 12), ("pricing_rule", 0)])
def test_rules_play_with_any_levels(policy, level):
    assert next(iter(wwwserve.play(policy, market_v4.parallel_env(**FINE))))["provider_0"][3] == level


@pytest.mark.parametrize("policy", ["ppo_provider", "constant:4-1-4-15"])
def test_a_policy_for_other_levels_is_refused(policy):
    with pytest.raises(ConfigError, match=r"market\.price_levels"):
        wwwserve.play(policy, market_v4.parallel_env(**FINE))


@pytest.mark.parametrize("levels", [[], [1], [2, 1], [0, 1], [1, float("nan")], list(range(1, 66))])
def test_invalid_levels_are_refused(levels):
    with pytest.raises(ConfigError, match="price_levels"):
        market_v4.parallel_env(**FINE, overrides={"market.price_levels": levels})


def test_a_node_sets_the_markup_of_its_markets_level():
    node = scheduler(terms=wwwserve.terms("fine-prices"), policy=None)
    assert node.node.markup == 4.0
    *levels, price = ask(wwwserve.load("constant:4-1-4-12").player, *node.observe(1.0, 5)).action
    node.handle(PolicyDecided(*levels, price=price), 1.0)
    assert node.node.markup == 6.5


@pytest.mark.e2e
@pytest.mark.usefixtures("quick_training")
def test_a_training_stores_its_levels_on_the_card_and_logs_its_tables(tmp_path):
    small = "agents.steps=256 agents.networks=4 agents.minibatch=64 eval_seeds=2 curve_seeds=0 tracking.mode=offline"
    run = configure(RunConfig, ["env=buyers", "market.price_levels=[1,2,3,4,5,6,7]", "table_episodes=1", *small.split()])
    policy = wwwserve.train(run, tmp_path).policy
    assert wwwserve.load(policy).policy.card["action"]["levels"]["price"] == [1, 2, 3, 4, 5, 6, 7]
    env = market_v4.parallel_env(run.env, market=run.market)
    assert next(iter(wwwserve.play(f"{policy}:x-x-x-6", env)))["provider_0"][3] == 6
    assert all(any(tmp_path.rglob(f"{name}_*.table.json")) for name in ("steps", "requests"))
