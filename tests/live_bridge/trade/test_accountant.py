"""Only the rent of an engine that peers have replaced is booked as a saving."""

import asyncio
from contextlib import asynccontextmanager, closing
from types import SimpleNamespace
from unittest.mock import Mock, PropertyMock, patch

import pytest

from live_bridge.scheduler.engines import OwnEngine
from live_bridge.trade.accountant import Accountant
from live_bridge.trade.books import Books
from live_bridge.trade.statement import LAST_DAY
from tests.live_bridge.engine.machines import Machine, virtual_node
from tests.live_bridge.engine.virtual_clock import in_virtual_time

HOST = SimpleNamespace(capacity_tps=100.0, pace_s=0.02, withdrawn=0)
RENT = 3600
"""One unit a second."""
RELEASE, START = 0, 4
EAGER = {"min_running": 0, "all_on_s": 0, "max_starts_per_hour": 1000}


async def release_all(node):
    node.decide(*[RELEASE] * len(node.machines))
    await asyncio.sleep(5.0)
    assert set(node.report("state").values()) == {"released"}


@asynccontextmanager
async def booking(folder, *machines, peers=(HOST,), standby=None):
    """Yield a node, and a function that returns the cost and the saving that it books per second from now on."""

    async def totals():
        for engine in node.fleet.billed:
            engine.count()
        await accountant.count()
        await accountant.save()
        costs = books.engine_costs("", LAST_DAY)
        return costs.actual, costs.always_on - costs.actual

    async def rates(ticks=10, tick_s=1.0):
        before = await totals()
        for _ in range(ticks):
            await asyncio.sleep(tick_s)
            after = await totals()
        return [round((last - first) / (ticks * tick_s), 1) for first, last in zip(before, after, strict=True)]

    with closing(Books()) as books, patch.object(OwnEngine, "peers_of_model", PropertyMock(return_value=peers)):
        async with virtual_node(folder, *machines, **EAGER, miss_worth_s=5) as node:
            node.node.directory.records = list
            node.node.spawn.side_effect = asyncio.ensure_future
            accountant = Accountant(node.node, node.fleet, Mock(books=books, cashier=None, standby=standby))
            yield node, rates


@in_virtual_time
async def test_a_release_saves_rent_but_a_pause_or_a_frozen_node_does_not(tmp_path):
    async with booking(tmp_path, Machine("a", cost_per_hour=RENT)) as (node, rates):
        assert await rates() == [1, 0]
        await release_all(node)
        assert await rates() == [0, 1]
        assert await rates(1, 600.0) == [0, 0]
        await node.fleet.pause(None, is_paused=True)
        bill = node.fleet.report()["cost"]
        assert await rates() == [0, 0] and node.fleet.report()["cost"] == bill


@pytest.mark.parametrize(
    ("peers", "settings"),
    [((), {}), ([SimpleNamespace(**vars(HOST) | {"withdrawn": 1})], {}), ([HOST], {"release_after_idle_s": 5})],
    ids=["no peer", "no peer runs", "on demand"],
)
@in_virtual_time
async def test_an_engine_that_is_off_without_trade_saves_nothing(tmp_path, peers, settings):
    async with booking(tmp_path, Machine("a", cost_per_hour=RENT, **settings), peers=peers) as (node, rates):
        await asyncio.sleep(120.0)
        await release_all(node)
        assert await rates() == [0, 0]


@in_virtual_time
async def test_an_engine_that_fails_to_start_saves_nothing(tmp_path):
    machine = Machine("a", cost_per_hour=RENT, start_timeout_s=20)
    async with booking(tmp_path, machine) as (node, rates):
        await release_all(node)
        machine.faults = ["dies"] * 99
        node.decide(START)
        assert (await rates(300))[1] == 0
        await node.fleet.pause(None, is_paused=True)
        await node.fleet.pause(None, is_paused=False)
        node.decide(RELEASE)
        assert (await rates(100))[1] == 0


@in_virtual_time
async def test_only_the_engines_that_the_own_users_need_count(tmp_path):
    async with booking(tmp_path, Machine("a", cost_per_hour=RENT), Machine("b", cost_per_hour=2 * RENT)) as (node, rates):
        await release_all(node)
        assert await rates() == [0, 1]
        with patch("live_bridge.trade.worth._own_load", return_value=0.6):
            assert await rates() == [0, 3]
        node.decide(START, RELEASE)
        assert await rates() == [1, 0]


@in_virtual_time
async def test_a_dry_run_costs_the_rent_and_keeps_earlier_savings(tmp_path):
    async with booking(tmp_path, Machine("a", cost_per_hour=RENT)) as (node, rates):
        await release_all(node)
        await rates(100)
        measuring = asyncio.create_task(rates(100))
        await asyncio.sleep(0.1)
        await node.reload(dry_run=True)
        node.decide(RELEASE)
        assert await measuring == [1, 0]


@in_virtual_time
async def test_a_removed_engine_costs_until_it_has_drained_and_saves_nothing(tmp_path):
    async with booking(tmp_path, Machine("a", cost_per_hour=0), Machine("b", "other", cost_per_hour=RENT)) as (node, rates):
        user = asyncio.create_task(node.ask("other", takes_s=30.0))
        await asyncio.sleep(1.0)
        removed = node.machines.pop("b")
        await node.reload()
        node.machines["b"] = removed
        assert await rates() == [1, 0]
        await user
        await asyncio.sleep(10.0)
        assert await rates() == [0, 0]


@pytest.mark.parametrize("stop_fails", [False, True])
@in_virtual_time
async def test_an_engine_whose_stop_fails_still_costs_rent_and_so_owes_no_standby_charge(tmp_path, stop_fails):
    machine, standby = Machine("a", cost_per_hour=RENT), Mock()
    machine.stop_fails = stop_fails
    async with booking(tmp_path, machine, standby=standby) as (node, rates):
        node.decide(RELEASE)
        await asyncio.sleep(5.0)
        assert (await rates())[0] == standby.pays_own_rent == stop_fails


@pytest.mark.parametrize("faults", [["refused"] * 99, ["refused"] * 3, ["under way"] * 2, ["dies"] * 99])
@in_virtual_time
async def test_a_start_costs_rent_only_while_its_machine_is_on(tmp_path, faults):
    machine = Machine("a", cost_per_hour=RENT)
    async with booking(tmp_path, machine) as (node, rates):
        await release_all(node)
        machine.faults, before_s = [*faults], machine.on_s
        node.decide(START)
        booked, _ = await rates(100)
        assert booked == pytest.approx((machine.on_s - before_s) / 100, abs=0.06)
