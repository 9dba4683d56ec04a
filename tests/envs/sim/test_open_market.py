"""Trade under payment rules, named models, and policies with and without a price head."""

import math
import re
from dataclasses import replace

import numpy as np
import pytest
from pettingzoo.test import parallel_api_test

from tests.envs.small_market import PROFILES, everything, market, who
from tests.market.rows import TERMS
from wwwserve import BatchedMarket, ConfigError, RunConfig, Simulation, configure, load, market_v4, mix_policies, scenario, terms
from wwwserve.agents.evaluation.episodes import Settings, configure_for_policies, play_episodes
from wwwserve.market.market_config import PAYMENT_RULES
from wwwserve.market.observation import AT

OPEN = terms("open")
BUYER, SELLER = replace(who(1.0), cost_per_hour=1.0), replace(who(), cost_per_hour=1.0)


def greedy(sale):
    return 1e12 * sale.output_tokens


def negative(sale):
    return -0.25


def infinite(sale):
    return math.inf


def failing(sale):
    return 1.0 / sale.cached_tokens


def played(groups, *names, compiled=True, seed=3, check=None, **changes):
    """Play an episode in which the last policy is that of all remaining providers."""
    scenario = market(*groups, horizon_s=100.0)
    policy = mix_policies(load(names[-1], seed=seed), dict(enumerate(map(load, names[:-1]))), scenario.population)
    arguments = {"seed": seed, "record": True, "autoreset": False, "compiled": compiled, "dispatch": policy.dispatch}
    batch = BatchedMarket(scenario, replace(OPEN, **changes), PROFILES, **arguments)
    play_episodes(batch, policy, check and (lambda: check(batch)))
    return batch


@pytest.mark.parametrize("rule", [*PAYMENT_RULES, f"{__name__}:greedy"])
@pytest.mark.long
def test_credit_is_conserved_under_every_rule(rule):
    crashing = replace(who(0.5, count=5, mtbf_s=60.0), cost_per_hour=2.0, start_s=(2.0, 2.0))
    changes = {"initial_credit": TERMS.initial_credit, "initial_stake": TERMS.initial_stake, "duel_rate": 0.5}
    trade = played([crashing], "random", check=lambda batch: everything(batch.save()), payment=rule, **changes).trade()
    assert 0.0 < trade["revenue"].sum() <= OPEN.miss_price * trade["sales"].sum()


def test_charging_for_later_misses_keeps_conversations_in_time():
    def attainment(name):
        batch = Simulation(env=scenario("waves-agents"), market=terms(name)).batch(networks=12, seed=1, autoreset=False)
        attained, missed = play_episodes(batch, load("always_on")).outcomes.sum(axis=(0, 1))
        return attained / (attained + missed)

    assert attainment("open") > attainment("elastic") + 0.03


def test_plain_and_compiled_rules_trade_alike():
    plain, compiled = (played([replace(BUYER, count=3)], "random", compiled=mode).trade() for mode in (False, True))
    assert plain["revenue"].any() and plain["revenue"] == pytest.approx(compiled["revenue"])


def test_the_lower_markup_wins_more_requests_at_a_lower_price():
    trade = played([BUYER, SELLER, SELLER], "constant:0-4-0", "constant:4-1-4-1", "constant:4-1-4-3").trade()
    _, cheap, costly = trade["sales"][0]
    assert cheap > 1.5 * costly and trade["markup"][0, 1] < 2.0 < trade["markup"][0, 2]


@pytest.mark.parametrize("compiled", [True, False])
@pytest.mark.parametrize(
    ("rule", "offset", "text"),
    [(negative, 0, "price >= 0, got -0.25"), (infinite, 0, "got inf"), (failing, 1, "ZeroDivisionError")],
)
@pytest.mark.long
def test_a_bad_payment_rule_is_reported_with_file_line_and_value(rule, offset, text, compiled):
    place = re.escape(f"{__file__}:{rule.__code__.co_firstlineno + offset}: payment rule {rule.__name__}")
    with pytest.raises(ValueError, match=f"{place} .*{text}"):
        played([BUYER, SELLER], "constant:4-4-4", compiled=compiled, payment=f"{__name__}:{rule.__name__}")


@pytest.mark.parametrize(
    ("overrides", "text"),
    [
        (["market.payment=auction"], "payment must be one of flat, .*got 'auction'"),
        (["market.payment=math:pi"], "math:pi must be a function"),
        (["market=elastic", "market.payment=asks"], "market=open"),
        (["env.providers.0.demand.model=llama"], "providers.0.demand.model must be in the `models` of a group"),
    ],
)
def test_bad_settings_are_refused(overrides, text):
    with pytest.raises(ConfigError, match=text):
        configure(RunConfig, ["env=tiny", *overrides]).batch()


@pytest.mark.parametrize("policy", ["constant:4-4-4", "paper", "least_requests", "central", "tuned_autoscaler"])
def test_only_hosts_of_the_named_model_execute_a_request(policy):
    needs_other = replace(BUYER, models=["small"], demand=replace(BUYER.demand, model="large"))
    rows = played([needs_other, replace(BUYER, models=["small"]), replace(SELLER, models=["large"])], policy).outcomes()
    answered = rows[rows["status"] == 1]
    assert set(answered["executor"][answered["origin"] == 0]) == {2}
    assert 2 not in answered["executor"][answered["origin"] == 1]


@pytest.mark.parametrize(("peers_model", "keeps_engine"), [("ours", False), ("other", True)])
def test_the_only_host_of_a_model_keeps_its_engine(peers_model, keeps_engine):
    batch = played([replace(BUYER, models=["ours"]), replace(SELLER, models=[peers_model])], "constant:4-1-0", "always_on")
    ours, peer = batch.observations[0]
    assert ours[AT.committed] == keeps_engine
    assert (ours[AT.peers_alive] == 0.0) == (peer[AT.market_load] == 0.0) == keeps_engine


def test_a_policy_with_three_heads_plays_at_a_fixed_markup_and_says_so(monkeypatch):
    said = []
    monkeypatch.setattr("wwwserve.agents.policies.mixtures.warn_once", said.append)
    assert played([BUYER, SELLER], "ppo_selfish").trade()["markup"].tolist() == [[2.0, 2.0]]
    assert said == ["ppo_selfish: has no price head, so it plays at a fixed markup of 2"]


@pytest.mark.parametrize("name", ["ppo_provider", "pricing_rule", "constant:4-1-4-0"])
def test_a_policy_with_four_heads_plays_at_fixed_prices(name):
    batch = played([BUYER, SELLER], name, payment=None, observation_version=3)
    assert batch.totals()["answered"][0] > 0 and batch.trade()["revenue"] == pytest.approx(0.5 * batch.trade()["sales"])


@pytest.mark.parametrize(
    ("overrides", "rule"),
    [
        (["policies=[ppo_selfish]"], None),
        (["policies=[hpa,ppo_provider]"], "asks"),
        (["policies=[ppo_provider]", "market=elastic"], None),
        (["market.payment=cost_plus"], "cost_plus"),
    ],
)
@pytest.mark.long
def test_an_evaluation_takes_the_market_of_its_policies(overrides, rule):
    assert configure_for_policies(Settings, ["env=tiny", *overrides], "evaluate").market.payment == rule


def test_flat_actions_have_four_digits():
    env = market_v4.parallel_env("tiny", actions="flat", mask="observation")
    parallel_api_test(env, 5)
    env.reset(seed=0)
    for _ in range(3):
        env.step(dict.fromkeys(env.agents, 125 * 4 + 25 * 1 + 5 * 4 + 0))
    assert env.action_space("provider_0").n == 625 and np.all(env.batch.trade()["markup"] < 2.0)
