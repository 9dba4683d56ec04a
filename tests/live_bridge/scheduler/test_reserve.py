"""A node under a target whose policy always wants to release, beside a peer that it knows from gossip."""

from dataclasses import asdict

import pytest

from live_bridge.scheduler import events as on
from tests.live_bridge.schedulers import PATIENT, PROFILE, PROVIDER, URGENT, ReserveNode, limits
from wwwserve.market.membership import CHOSEN, SPARE, STAYS_ON
from wwwserve.market.provider import SERVING

STARTING = {"hosts": (0, 0, 0), "usage": 0.0}


@pytest.mark.parametrize(
    ("peer", "runs"),
    [
        ({}, False),
        ({"bid": (0.05, CHOSEN, 0.0, 0.0), "cost": 1.0, "demand": 50.0}, False),
        ({"bid": (0.2, SPARE, 0.0, 0.0), "demand": 50.0}, True),
        ({"bid": (0.2, STAYS_ON, 0.0, 0.0), "demand": 50.0}, False),
        ({"bid": (0.05, CHOSEN, 0.0, 1100.0)}, True),
        ({"demand": 900.0}, True),
        ({"hosts": (1, 1, 0)}, True),
        (STARTING | {"wait_s": 9.0}, True),
    ],
    ids=["cheaper of 0.18.0", "cheaper", "costlier", "stays on", "has missed", "busy", "other tiers", "starting"],
)
def test_only_a_peer_that_serves_the_demand_now_allows_a_release(peer, runs):
    assert ReserveNode().runs_after(300, **peer) == runs


@pytest.mark.parametrize(("wait_s", "runs"), [(30.0, False), (400.0, True), (0.0, True)], ids=["soon", "late", "overdue"])
def test_a_starting_peer_counts_only_if_it_will_serve_in_time(wait_s, runs):
    node = ReserveNode()
    assert not node.runs_after(300)
    assert node.runs_after(30, **STARTING, wait_s=wait_s) == runs


def test_a_costlier_peer_of_0_18_0_counts_as_staying_on_once_it_has_had_time_to_stop():
    node = ReserveNode()
    assert node.runs_after(300, demand=50.0, cost=1e9)
    assert not node.runs_after(200, demand=50.0, cost=1e9)
    assert not node.runs_after(3600, demand=50.0, cost=1e9) and node.scheduler.node.starts == 0


def test_a_withdrawn_engine_resumes_if_its_peer_withdraws_at_the_same_time():
    node = ReserveNode()
    while node.runs_after(5):
        assert node.now < 300
    assert node.runs_after(5, hosts=(0, 0, 0)) and node.scheduler.node.starts == 0


def test_an_owner_that_keeps_one_engine_on_exchanges_it_for_its_cheaper_one():
    node = ReserveNode()
    node.tell(limits(PROVIDER, min_running=1))
    node.tell(on.EngineAdded(1, asdict(PROFILE)))
    for costs, running in ((0.1, 0.3), [0]), ((0.3, 0.1), [1]):
        for index, cost in enumerate(costs):
            node.tell(on.EngineConfigured(index, cost, True, 10.0, ["m"], market_cost_per_s=cost))
        for _ in range(30):
            node.tell(on.RequestArrived("r", PATIENT, 100, 10))
            node.tell(on.RequestFinished("r", True, 1.0, 10))
            node.runs_after(20, demand=10.0, hosts=(0, 0, 0))
        assert [engine.index for engine in node.scheduler.engines if not engine.node.withdrawn] == running
        assert node.scheduler.world.row[0].standing == STAYS_ON


def test_engines_that_their_policy_has_long_kept_on_do_not_all_stop_at_once():
    node = ReserveNode()
    for index in range(1, 5):
        node.tell(on.EngineAdded(index, asdict(PROFILE)))
        node.tell(on.EngineConfigured(index, 0.2, True, 100.0, ["m"], market_cost_per_s=0.2))
    node.runs_after(1500, demand=30.0, hosts=(0, 0, 0), commit=2)
    node.runs_after(60, demand=30.0, hosts=(0, 0, 0))
    assert sum(engine.node.starts for engine in node.scheduler.engines) == 0
    assert any(engine.node.power == SERVING for engine in node.scheduler.engines)


def test_an_unranked_peer_that_sells_nothing_is_in_no_set():
    node = ReserveNode()
    node.runs_after(200, demand=50.0, hosts=(0, 0, 0))
    assert node.scheduler.node.standing == CHOSEN


def test_misses_set_no_floor_on_a_node_with_several_models():
    node = ReserveNode()
    node.tell(on.EngineAdded(1, asdict(PROFILE)))
    node.tell(on.EngineConfigured(1, 0.1, True, 100.0, ["other"], market_cost_per_s=0.1))
    for _ in range(30):
        node.tell(on.RequestArrived("r", PATIENT, 100, 1))
        node.tell(on.RequestFinished("r", False, 1.0, is_missed=True))
    assert not any(engine.node.miss_floor_tps for engine in node.scheduler.engines)


def test_rising_demand_starts_the_engine_before_the_peer_is_full():
    assert not ReserveNode().runs_after(300, demand=700.0)
    node = ReserveNode()
    assert not node.runs_after(300)
    assert node.runs_after(125, growth=4.0)


def test_misses_outrank_what_the_peer_publishes():
    node = ReserveNode()
    assert not node.runs_after(300)
    for _ in range(25):
        node.tell(on.RequestArrived("r", PATIENT, 100, 1))
        node.tell(on.RequestFinished("r", False, 1.0, is_missed=True))
    assert node.runs_after(10)


def test_perfectly_steady_demand_is_not_taken_for_an_idle_market():
    assert ReserveNode().runs_after(900, demand=900.0)


def test_demand_wakes_a_market_that_has_gone_to_sleep():
    node = ReserveNode()
    assert node.runs_after(580, demand=0.0, hosts=(0, 0, 0))
    assert not node.runs_after(40, demand=0.0, hosts=(0, 0, 0))
    assert node.runs_after(60, hosts=(0, 0, 0))


def test_an_urgent_offer_wakes_a_seller_but_offers_without_work_cannot_keep_it_on():
    node = ReserveNode()
    node.runs_after(620, demand=0.0)
    for runs in (True, False):
        node.tell(on.OfferReceived("ann.1", "ann", URGENT, 100, 10, 20.0, is_vote=False, is_only_here=True))
        assert node.runs_after(10, demand=0.0) == runs
        assert not node.runs_after(200, demand=0.0)
