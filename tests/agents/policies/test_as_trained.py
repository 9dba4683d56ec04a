"""Under `env.limits.as_trained`, a simulated policy plays its own game, and hands over outside its training."""

import pickle
import shutil
from dataclasses import replace

import numpy as np
import pytest

import wwwserve
from live_bridge.engine.limits import provider_limits
from live_bridge.node.deployment.setup import node_settings
from tests.agents.stand_ins import advising
from wwwserve.agents.evaluation.episodes import make_batch, play_episodes
from wwwserve.agents.evaluation.scoring import Seat, score
from wwwserve.agents.policies.handover import why_no_handover
from wwwserve.agents.policies.registry import advice_of, folder_of
from wwwserve.envs.batch import BatchedMarket
from wwwserve.envs.config_files import with_overrides
from wwwserve.limits import CardAdvice, OwnerLimits
from wwwserve.market import quotes
from wwwserve.market.autoscaler import decide, handover, learned, make_or_buy, reserve
from wwwserve.market.autoscaler.reserve_state import OFF, ON, WATCHES
from wwwserve.market.jit import allocate_records
from wwwserve.market.provider import PROVIDER

SMALL = {"env.providers.0.count": 4, "env.horizon_s": 900, "env.arrivals_until_s": 900, "env.limits.as_trained": True}
SMALL["env.providers.0.demand.schedule"] = [[900, 0.75, 2.75]]
SMALL["env.providers.0.demand.shift_s"] = 0
SLOW_HARDWARE = {"env.providers.0.profiles": ["a100_qwen3_32b"], "env.wave.level": [0.1, 0.1]}

OWN, HANDED_OVER = OwnerLimits(as_trained=True).resolved(CardAdvice("fallback", make_or_buy=False))


def simulation(settings=None):
    env, terms = with_overrides(wwwserve.scenario("waves"), wwwserve.terms("open"), SMALL | (settings or {}))
    return wwwserve.Simulation(env=env, market=terms)


def provider(limits, **fields):
    [node] = allocate_records(PROVIDER, 1)
    for name, value in (vars(limits) | fields).items():
        setattr(node, name, value)
    return node


def game(node):
    return quotes.price_weight(node), node.headroom, learned.applies(node)


def test_a_handover_changes_the_game_and_the_reserve_and_holds_the_engine_both_ways():
    node = provider(OWN)
    assert game(node) == (1.0, 0.4, False)
    handover.follow(node, 1, HANDED_OVER, 500.0)
    assert (game(node), node.keep_until_s) == ((pytest.approx(0.2), reserve.HEADROOM, True), 500.0 + decide.KEEP_S)
    node.is_learned = 1
    handover.follow(node, 1, HANDED_OVER, 600.0)
    assert (node.is_learned, node.keep_until_s) == (1, 500.0 + decide.KEEP_S)
    handover.follow(node, 0, OWN, 900.0)
    assert (game(node), node.is_learned, node.keep_until_s) == ((1.0, 0.4, False), 0, 900.0 + decide.KEEP_S)


@pytest.mark.parametrize("policy", ["ppo_node", "ppo_waves", "ppo_router", "pricing_rule"])
def test_a_node_and_its_simulated_provider_get_the_same_limits(policy):
    settings = node_settings(None, {"market": "open", "policy": policy})
    advice = advice_of(getattr(wwwserve.load(policy).policy, "card", {}))
    limits = OwnerLimits(as_trained=True) if settings.capacity.as_trained else OwnerLimits().on_node({})
    assert provider_limits(settings) == limits.resolved(advice)


def test_an_owners_headroom_outlasts_a_handover():
    limits = OwnerLimits(as_trained=True, headroom=0.8).resolved().handed_over
    assert (limits.headroom, limits.min_headroom, limits.uses_learned) == (0.8, 0.8, 1)


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ({}, (0.99, None, "advised")),
        ({"reserve": "learned", "make_or_buy": False}, (0.99, "learned", False)),
        ({"headroom": 1.5}, (0.99, "formula", "advised")),
        ({"target_attainment": 0.9}, (0.9, "formula", None)),
    ],
)
def test_without_a_target_the_limits_are_those_of_a_node(given, expected):
    limits = OwnerLimits(as_trained=True, **given)
    assert (limits.target_attainment, limits.reserve, limits.make_or_buy) == expected
    assert replace(limits) == limits


@pytest.mark.parametrize(
    ("name", "market", "reason"),
    [
        ("ppo_router", "open", None),
        ("ppo_provider", "open", "ranges"),
        ("random", "open", "ranges"),
        ("ppo_router", "elastic", "game"),
    ],
)
def test_only_a_policy_with_ranges_and_a_default_provider_hands_over(name, market, reason):
    found = why_no_handover(wwwserve.load(name).policy, wwwserve.terms(market))
    assert reason in found if reason else found is None


@pytest.mark.parametrize(("target", "as_trained", "expected"), [(None, False, False), (0.99, False, True), (0.99, True, False)])
def test_a_policy_that_learned_under_a_target_keeps_that_game(target, as_trained, expected):
    card = {"config": {"env": {"limits": {"target_attainment": target, "as_trained": as_trained}}}}
    assert advice_of(card).was_trained_under_limits == expected


@pytest.mark.parametrize(("settings", "share"), [({}, 0.0), (SLOW_HARDWARE, pytest.approx(0.42, abs=0.06))])
def test_an_evaluation_reports_who_decided(settings, share):
    metrics = score(simulation(settings), wwwserve.load("ppo_router"), 2, 0, record=True).evaluation.played["ppo_router"].metrics
    assert metrics["handed_over_share"].mean() == share
    assert 0.0 < metrics["overridden_share"].mean() < 1.0 - metrics["handed_over_share"].mean()


def test_the_default_provider_plays_the_rows_that_are_handed_over_and_others_keep_their_policy(monkeypatch):
    monkeypatch.setattr("wwwserve.agents.policies.registry.OPEN_POLICY", "ppo_provider_v4")  # its price shows who decides
    policy = wwwserve.mix_policies(wwwserve.load("ppo_router"), {0: wwwserve.load("constant:4-1-4-4")}, 4)
    market, prices = make_batch(simulation(SLOW_HARDWARE), policy, 0, range(1), record=False), []
    play_episodes(market, policy, on_actions=lambda levels: prices.append(levels[0, :, 3].tolist()))
    assert market.world.node["handed_over"].tolist() == [0, 1, 1, 1]
    assert [market.limits_of(seat).own.headroom for seat in range(4)] == [reserve.HEADROOM, 0.4, 0.4, 0.4], "as each card says"
    assert market.world.node["headroom"].tolist() == [reserve.HEADROOM] * 4
    assert set(np.ravel(prices)[1::4][:20]) - {1, 2}, "the policy varies its price"
    assert set(np.ravel(np.array(prices)[-10:, 1:])) <= {1, 2}, "the default provider has a fixed one, or 2 after misses"

    copy = pickle.loads(pickle.dumps(market))
    for one in market, copy:
        assert one.supervisor.shares(1)["handed_over_share"] > 0.0
        one.reset(1)
        one.step(wwwserve.load("constant:4-1-4-2").player_in(one).act(one.observations[0], one.masks[0])[None])
        assert not one.world.node["is_outside"].any(), "a new episode begins with the policy"
        assert one.world.node["headroom"].tolist() == [reserve.HEADROOM, 0.4, 0.4, 0.4]


@pytest.mark.parametrize(
    ("advice", "setting", "expected"),
    [(False, None, WATCHES), (True, None, ON), (None, None, ON), (False, True, ON), (True, False, OFF)],
)
def test_the_make_or_buy_limit_follows_the_card_unless_the_scenario_sets_it(tmp_path, advice, setting, expected):
    policy = wwwserve.mix_policies(
        "ppo_router", {0: advising(shutil.copytree(folder_of("ppo_router"), tmp_path / "mine"), advice)}, 4
    )
    market = make_batch(simulation({"env.limits.make_or_buy": setting}), policy, 0, range(1), record=False)
    play_episodes(market, policy)
    assert market.world.node["make_or_buy"].tolist() == [expected, *[OFF if setting is False else ON] * 3]


def test_a_lifted_limit_keeps_its_books_and_applies_from_a_handover_until_the_return():
    node = provider(OWN, own_load=0.5, recent_prices_s=500.0, recent_work_s=100.0, loss_s=200.0)
    applies = []
    for is_outside in 0, 1, 0:
        handover.follow(node, is_outside, HANDED_OVER if is_outside else OWN, 0.0)
        make_or_buy.update(node, 1.0)
        applies.append((node.overpays, node.must_make))
    assert applies == [(0, 0), (1, 1), (0, 0)]


@pytest.mark.parametrize(("as_trained", "make_or_buy"), [(True, False), (True, True), (False, None)])
def test_under_equal_limits_the_rival_gains_exactly_nothing(as_trained, make_or_buy):
    market = simulation({"env.limits.as_trained": False})
    owner = Seat("tuned_pricing_rule", {"reserve": "fallback", "as_trained": as_trained, "make_or_buy": make_or_buy}, "owner")
    peers = owner.with_policy("tuned_pricing_rule")
    assert np.array_equal(score(market, peers, 2, 0, own={0: owner}).rewards, score(market, peers, 2, 0).rewards)


@pytest.mark.parametrize("limits", [(True, False), (False, True)])
def test_among_an_owner_that_is_served_as_trained_each_peer_has_its_own_limits(monkeypatch, limits):
    market = simulation({"env.limits.as_trained": False})
    rival = Seat("tuned_pricing_rule", {"reserve": "fallback", "as_trained": limits[0], "make_or_buy": limits[1]})
    expected = score(market, rival, 2, 0).rewards
    set_limits = BatchedMarket.set_limits
    monkeypatch.setattr(BatchedMarket, "set_limits", lambda self, _providers, *limits: set_limits(self, range(4), *limits))
    owner = rival.with_limits(as_trained=True, make_or_buy=not limits[1])
    assert np.array_equal(score(market, rival, 2, 0, own={0: owner}).rewards, expected)
