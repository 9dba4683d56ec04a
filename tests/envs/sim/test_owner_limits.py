"""Simulated providers with a node's limits."""

from dataclasses import replace

import numpy as np
import pytest

from benchmarks import overload
from benchmarks.study import DAYS, DRAWN_MARKETS, FIRST_SEED, TARGET, UNCAPPED, simulation_of
from wwwserve.agents.evaluation.episodes import make_batch, play_episodes
from wwwserve.agents.evaluation.scoring import score
from wwwserve.agents.policies.policy import load, mix_policies
from wwwserve.conf import ConfigError
from wwwserve.envs.config_files import scenario, terms
from wwwserve.limits import OwnerLimits
from wwwserve.market.action import LEVELS
from wwwserve.market.market_config import MICRO
from wwwserve.market.provider import RELEASED, SERVING, STARTING

EAGER = "benchmarks.markets.limits:Eager"


def market(name, **settings):
    [file] = DRAWN_MARKETS.glob(f"{name}*")
    return simulation_of(scenario(str(file)), settings)


def means(simulation, policy, episodes=2):
    [result] = score(
        simulation, load(policy) if isinstance(policy, str) else policy, episodes, 7, record=True
    ).evaluation.played.values()
    return {name: values.mean() for name, values in result.metrics.items()}


@pytest.mark.parametrize("policy", [EAGER, "random", "constant:0-0-0-4"])
@pytest.mark.parametrize("name", ["02-reasoning", "10-chat", "14-agents"])
@pytest.mark.long
def test_the_target_holds_under_any_policy(name, policy):
    limited = means(market(name), policy)
    assert limited["slo_attainment"] > means(market(name), "always_on")["slo_attainment"] - 0.03
    assert limited["gpu_cost"] < (1.0 if policy == "random" else 0.9)


def test_somebody_always_sells_and_no_start_is_aborted():
    policy = load("random")
    batch = make_batch(market("02-reasoning"), policy, 0, range(2), record=False)
    states, sellers = [], []

    def record():
        states.append(batch.engines()["power"])
        sellers.append((states[-1] == SERVING) & batch.world.node["hosts"][:, 1].reshape(2, -1))

    play_episodes(batch, policy, record)
    before, after = np.array(states[:-1]), np.array(states[1:])
    assert (before == STARTING).any() and not ((before == STARTING) & (after == RELEASED)).any()
    assert np.any(sellers, axis=2).all()


@pytest.mark.long
def test_misses_enlarge_the_reserve_of_providers_that_overrate_their_engines():
    slow = {"env.engine_slowdown": 1.6, "env.limits.learn_profile": False}
    assert means(market("10-chat", **slow), EAGER)["gpu_cost"] > means(market("10-chat"), EAGER)["gpu_cost"] + 0.03


@pytest.mark.long
def test_unequal_engines_that_are_slower_than_believed_attain_about_as_much_as_always_on():
    slow = simulation_of(scenario("benchmarks/paced/four.yaml"), {"env.engine_slowdown": 1.3})
    episodes = 48  # the difference in one episode has a standard deviation of about 3 points
    assert means(slow, "ppo_provider_v2", episodes)["slo_attainment"] > means(slow, "always_on", episodes)["slo_attainment"] - 0.03


@pytest.mark.long
@pytest.mark.parametrize("quote_of", ["always_on", "ppo_router"])
def test_the_cheapest_seller_keeps_room_for_its_users_when_expensive_peers_buy_from_it(quote_of):
    hours = dict.fromkeys(("env.horizon_s", "env.arrivals_until_s"), 7200)
    day = scenario(str(DAYS[6]))
    demand = {"env.wave": None, "env.providers.0.demand.schedule": [[7200, 0.7, 0.7]]}
    simulation = simulation_of(day, hours | demand | {"env.limits.reserve": "learned"} | UNCAPPED)
    peers, cheapest = (replace(load(f"constant:4-1-4-{price}"), quote=load(quote_of).quote) for price in (4, 1))
    lineup = mix_policies(peers, {0: cheapest}, simulation.env.population)

    def misses(make_or_buy):
        batch = make_batch(simulation, lineup, FIRST_SEED, range(1), record=False)
        batch.world.node["make_or_buy"][0] = make_or_buy
        counts = []
        play_episodes(batch, lineup, lambda: counts.append(batch.reward_parts[0, 0, 1]))
        return sum(counts)

    assert misses(make_or_buy=1) < (0.3 * misses(make_or_buy=0) if quote_of == "always_on" else 1)  # the learned quote misses none


def test_a_provider_learns_the_speed_of_its_engine():
    policy = load("always_on")
    batch = make_batch(market("12-reasoning", **{"env.engine_slowdown": 1.3}), policy, 0, range(1), record=False)
    believed = batch.world.profile["token_s"].copy()
    play_episodes(batch, policy)
    assert batch.world.profile["token_s"] == pytest.approx(1.3 * believed, rel=0.03)


@pytest.mark.long
def test_high_prices_cost_only_buyers_without_a_target_their_attainment():
    one_cheap_seller = mix_policies(load("constant:4-2-4-4"), {0: load("constant:4-2-4-0")}, providers=3)

    def attainment(**settings):
        return means(market("00-chat", **{"env.limits.admission": False}, **settings), one_cheap_seller)["slo_attainment"]

    assert attainment() > 0.99 > attainment(**{TARGET: None})


def test_a_target_does_not_make_local_only_trade():
    assert means(market("12-reasoning"), "local_only")["delegated_share"] == 0.0


def test_a_policy_among_local_only_is_refused_a_target_that_it_would_lose():
    simulation = market("12-reasoning")
    mixed = mix_policies(load("local_only"), {0: load("always_on")}, simulation.env.population)
    with pytest.raises(ConfigError, match="always_on would lose its target"):
        make_batch(simulation, mixed, 0, range(1), record=False)


def test_limits_without_a_target_ignore_the_price_check():
    served = OwnerLimits(as_trained=True)
    assert replace(served, as_trained=False, target_attainment=None, reserve="formula", make_or_buy=None) == OwnerLimits()
    for check in False, True:
        simulation = market("10-chat", **{TARGET: None, "env.limits.check_prices": check})
        assert not simulation.batch().world.node["checks_prices"].any()
        assert replace(simulation.env.limits, as_trained=True).check_prices is check


def test_limits_that_cannot_apply_are_refused():
    with pytest.raises(ConfigError, match="headroom needs a target"):
        market("10-chat", **{TARGET: None, "env.limits.headroom": 2})
    with pytest.raises(ConfigError, match="market.elastic"):
        replace(market("10-chat"), market=terms("quotes")).batch()


@pytest.mark.parametrize(
    ("name", "quote_of"),
    [("chats", "always_on"), ("summaries", "always_on"), ("changing lengths", "always_on"), ("summaries", "ppo_router")],
)
@pytest.mark.long
def test_admission_control_beats_a_cap_in_an_overload_and_recovers(name, quote_of, monkeypatch):
    monkeypatch.setattr(overload, "load", lambda policy: replace(load(policy), quote=load(quote_of).quote))

    def play(policy, settings):
        return overload.play(overload.TRAFFIC[name], 2.0, policy, settings, seed=7, episodes=2)

    node = play("always_on", {"front_door": {}, "limits": {"admission": True}})
    assert node["goodput"] > play("least_requests", {"max_in_flight": 64})["goodput"] > 0.4 * node["offered"]
    assert node["afterwards"] > 0.97


@pytest.mark.parametrize(("reserve", "price", "may_refuse"), [("learned", 4, True), ("learned", 3, False), ("formula", 4, False)])
def test_only_the_learned_reserve_lets_a_provider_refuse_expensive_peers(reserve, price, may_refuse):
    policy = load(f"constant:4-1-4-{price}")
    batch = make_batch(market("12-reasoning", **{"env.limits.reserve": reserve} | UNCAPPED), policy, 0, range(1), record=False)
    allowed = []
    play_episodes(batch, policy, lambda: allowed.append(batch.masks[..., LEVELS].any()))
    assert any(allowed) == may_refuse


def with_credit(policy, reserve, line_hours, left_hours):
    """A market in which credit is counted in hours of a provider's engine."""
    settings = {"env.limits.reserve": reserve, "env.providers.0.cost_per_hour": 1, "env.reward.gpu_cost": 400}
    simulation = market("12-reasoning", **settings, **{"market.initial_credit": 400 * line_hours})
    batch = make_batch(simulation, policy, 0, range(1), record=False)
    batch.world.account["credit_micro"] = 400 * left_hours * MICRO
    return batch


@pytest.mark.parametrize(
    ("reserve", "line_hours", "left_hours", "all_run"),
    [("learned", 100, 5, True), ("learned", 100, 20, False), ("learned", 5, 5, False), ("formula", 100, 5, False)],
)
def test_the_learned_reserve_runs_an_engine_before_its_credit_is_gone(reserve, line_hours, left_hours, all_run):
    policy = load("constant:4-1-0-0")
    batch = with_credit(policy, reserve, line_hours, left_hours)
    withdrawn = []
    play_episodes(batch, policy, lambda: withdrawn.append(batch.world.node["withdrawn"].any()))
    assert any(withdrawn[len(withdrawn) // 2 :]) != all_run


def test_a_running_provider_buys_less_when_its_credit_is_short():
    def traded(left_hours):
        policy = load("constant:4-1-4-2")
        batch = with_credit(policy, "learned", 100, left_hours)
        play_episodes(batch, policy)
        return batch.world.driver["revenue_micro"].sum()

    assert 0 < traded(left_hours=3) < 0.85 * traded(left_hours=20)


@pytest.mark.parametrize("policy", ["paper", "ppo_general"])
def test_older_policies_stay_within_the_limits(policy):
    assert means(market("12-reasoning", **{"env.engine_slowdown": 1.3}), policy)["gpu_cost"] == pytest.approx(1.0)
