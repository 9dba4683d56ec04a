"""Policies and guards never make an honest user's request fail while an able engine is idle."""

import asyncio
from types import SimpleNamespace

import pytest

from live_bridge.config import load_terms
from live_bridge.engine.speed import Served
from live_bridge.peers.abandoned_starts import MAX_ABANDONED_STARTS, MAX_BY_MEMBER, AbandonedStarts
from live_bridge.scheduler import events as on
from live_bridge.scheduler.view import SchedulerView
from tests.live_bridge.real_nodes import Engine, running_nodes, status, steady
from tests.live_bridge.schedulers import PATIENT, scheduler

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


def test_only_a_request_with_a_deadline_is_at_risk_behind_a_long_queue():
    node = scheduler(peers=(), max_waiting=1000, terms=load_terms("wwwserve"))
    for number in range(500):
        node.handle(on.RequestArrived(str(number), PATIENT, 100, 500, is_patient=number == 498), 0.0)
        if number in (200, 498, 499):
            assert SchedulerView(node).is_at_risk(str(number)) == (number == 499)


@pytest.mark.parametrize(("is_invited", "limit"), [(False, MAX_ABANDONED_STARTS), (True, MAX_BY_MEMBER)])
def test_only_starts_in_vain_count_and_an_invited_member_locks_out_only_itself(is_invited, limit):
    engine, guard = SimpleNamespace(served=[]), AbandonedStarts()
    for now in range(limit):
        assert not guard.forbids_start("ann", now)
        guard.record(engine, "ann", now, is_invited=is_invited)
    assert guard.forbids_start("ann", 10.0) and guard.forbids_start("ben", 10.0) != is_invited
    engine.served.append(Served(10.0, 11.0, 5, 5, is_whole=True))
    assert not guard.forbids_start("ann", 12.0)
