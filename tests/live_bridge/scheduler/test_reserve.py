"""A node under a target whose policy always wants to release, beside a peer that it knows from gossip."""

import pytest

from live_bridge.scheduler import events as on
from tests.live_bridge.schedulers import PATIENT, URGENT, ReserveNode

STARTING = {"hosts": (0, 0, 0), "usage": 0.0}


@pytest.mark.parametrize(
    ("peer", "runs"),
    [
        ({}, False),
        ({"cost": 1e9}, False),
        ({"demand": 900.0}, True),
        ({"hosts": (1, 1, 0)}, True),
        (STARTING | {"wait_s": 9.0}, True),
    ],
    ids=["cheaper", "costlier", "busy", "other tiers", "starting"],
)
def test_only_a_peer_that_serves_the_demand_now_allows_a_release(peer, runs):
    assert ReserveNode().runs_after(300, **peer) == runs


@pytest.mark.parametrize(("wait_s", "runs"), [(30.0, False), (400.0, True), (0.0, True)], ids=["soon", "late", "overdue"])
def test_a_starting_peer_counts_only_if_it_will_serve_in_time(wait_s, runs):
    node = ReserveNode()
    assert not node.runs_after(300)
    assert node.runs_after(30, **STARTING, wait_s=wait_s) == runs


def test_the_turn_to_release_does_not_depend_on_when_the_node_started():
    def released_after_s(uptime_s):
        node = ReserveNode()
        node.runs_after(uptime_s, demand=0.0, cost=1e9)
        return next(elapsed for elapsed in range(0, 400, 5) if not node.runs_after(5, cost=1e9))

    assert released_after_s(10) == released_after_s(90)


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
