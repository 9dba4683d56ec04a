"""Policies and guards never make an honest user's request fail while an able engine is idle, except the forward level `never`."""

import asyncio
from dataclasses import asdict
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from live_bridge.api.market_loop import MarketLoop
from live_bridge.config import load_terms
from live_bridge.engine.limits import limits_for
from live_bridge.engine.speed import Measured
from live_bridge.execution.attempt import Attempt, Failure
from live_bridge.node.deployment.setup import node_settings
from live_bridge.peers.abandoned_starts import MAX_ABANDONED_STARTS, MAX_BY_MEMBER, AbandonedStarts
from live_bridge.scheduler import events as on
from live_bridge.scheduler.view import SchedulerView
from tests.live_bridge.real_nodes import Engine, running_nodes, status, steady
from tests.live_bridge.schedulers import NEVER, PATIENT, PROFILE, PROVIDER, SOMETIMES, ReserveNode, limits, scheduler
from wwwserve.market.action import NO_LIMIT

DECLINES_ALL = "constant:0-0-4"


@pytest.mark.long
@pytest.mark.promise("R14")
async def test_an_idle_seller_serves_what_the_buyers_engine_cannot_whatever_the_policies(tmp_path):
    async with (
        Engine(status(503)) as own,
        Engine() as idle,
        running_nodes(tmp_path, [own, idle], policy=DECLINES_ALL, **steady()) as nodes,
    ):
        assert (await nodes.ask(model="stub"))[0] == 200
        own.end()
        answers = await asyncio.gather(nodes.ask(model="stub", service_tier="priority"), nodes.ask())
        assert [answer[0] for answer in answers] == [200, 200] and len(idle.asked) == 3


def asks_idle_seller(node, engines=(), attempts=()):
    job = Mock(engines=engines, attempts=attempts, facts=Mock(prompt=10, most=10, tier=PATIENT))
    loop = Mock(job=job, runner=Mock(view=SchedulerView(node), terms=node.world.terms[0]), _sellers=lambda: ["ann"])
    loop._market.node.directory = {"ann": Mock(id="ann", wait_s=0.0, capacity=None)}
    return MarketLoop._idle_sellers(loop) == ["ann"]


@pytest.mark.parametrize("market", ["open", "quotes", "wwwserve"])
@pytest.mark.parametrize("event", [on.EngineDown(), on.EnginePaused(0, True), on.FallbackActive(), on.PolicyDecided(*SOMETIMES)])
def test_never_asks_no_idle_seller_while_the_level_holds_and_the_engine_is_healthy(market, event):
    node = scheduler(policy=NEVER, terms=load_terms(market))
    assert not asks_idle_seller(node) and not asks_idle_seller(node, attempts=[Attempt(failure=Failure.BUSY)])
    assert asks_idle_seller(node, attempts=[Attempt(failure=Failure.ERROR)])
    node.handle(event, 1.0)
    assert asks_idle_seller(node)


def test_never_holds_for_the_requests_that_its_engine_can_serve():
    node = scheduler()
    for event in on.EngineAdded(1, asdict(PROFILE)), on.EngineUp(1), on.PolicyDecided(*SOMETIMES, [NEVER]):
        node.handle(event, 0.0)
    assert asks_idle_seller(node, [0]) and not asks_idle_seller(node, [0, 1])
    node.handle(on.EngineDown(0), 1.0)
    assert not asks_idle_seller(node)


@pytest.mark.parametrize(
    ("policy", "decided", "forwards"),
    [
        ("constant:4-0-4", SOMETIMES, False),
        ("constant:4,0,4,2", SOMETIMES, False),
        ("ppo_provider:x-0-x", SOMETIMES, False),
        ("ppo_provider:0-x-0", SOMETIMES, True),
        ("random", NEVER, False),
        ("constant:0-2-0", SOMETIMES, True),
    ],
)
def test_the_warm_up_keeps_never_even_if_the_reserve_has_masked_it(policy, decided, forwards):
    node = scheduler(terms=load_terms("open"))
    settings = node_settings(
        None, {"market": "open", "policy": policy, "capacity.miss_cost": 1, "capacity.target_attainment": 0.99}
    )
    for event in limits_for(settings), on.PolicyDecided(*decided):
        node.handle(event, 0.0)
    assert (node.node.forward_above[PATIENT] < NO_LIMIT) == asks_idle_seller(node) == forwards


@pytest.mark.parametrize(("policy", "forwards"), [("constant:4-0-4-2", False), ("constant:4-1-4-2", True)])
def test_the_reserve_does_not_raise_a_fixed_never_after_the_warm_up(policy, forwards):
    node = ReserveNode()
    node.tell(limits(PROVIDER | {"policy": policy}))
    assert node.runs_after(120, demand=900.0)
    assert (node.scheduler.node.forward_above[PATIENT] < NO_LIMIT) == forwards


def test_only_a_request_with_a_deadline_is_at_risk_behind_a_long_queue():
    node = scheduler(peers=(), max_waiting=1000, terms=load_terms("wwwserve"))
    for number in range(500):
        node.handle(on.RequestArrived(str(number), PATIENT, 100, 500, is_patient=number == 498), 0.0)
        if number in (200, 498, 499):
            assert SchedulerView(node).is_at_risk(str(number)) == (number == 499)


@pytest.mark.parametrize(("is_invited", "limit"), [(False, MAX_ABANDONED_STARTS), (True, MAX_BY_MEMBER)])
def test_only_starts_in_vain_count_and_an_invited_member_locks_out_only_itself(is_invited, limit):
    engine, guard = SimpleNamespace(traffic=SimpleNamespace(served=[])), AbandonedStarts()
    for now in range(limit):
        assert not guard.forbids_start("ann", now)
        guard.record(engine, "ann", now, is_invited=is_invited)
    assert guard.forbids_start("ann", 10.0) and guard.forbids_start("ben", 10.0) != is_invited
    engine.traffic.served.append(Measured(10.0, 11.0, 5, 5, is_whole=True))
    assert not guard.forbids_start("ann", 12.0)
