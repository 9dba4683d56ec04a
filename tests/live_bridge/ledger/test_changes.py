"""Nodes read only the accounts that have changed, and take the time from the ledger."""

import asyncio
from unittest.mock import patch

import orjson
import pytest

from live_bridge.http.types import JSON
from live_bridge.ledger.api import LedgerApi
from live_bridge.ledger.chain import ChainError
from live_bridge.ledger.changes import AccountChanges
from live_bridge.ledger.client import PREFIX, read_view
from live_bridge.ledger.store import MemoryStore
from live_bridge.ledger.transactions import Pay, Stake, Unstake
from live_bridge.trade.sale import UsedEscrows
from tests.live_bridge.ledger.helpers import ask, ledger_at, reached

from .helpers import SECOND_US, TERMS, FakeWallClock, accepted, ledger_on, opened


async def test_only_changed_accounts_are_told_whether_a_transaction_or_time_has_changed_them() -> None:
    wall, cursor = FakeWallClock(), "0"
    async with ledger_on(MemoryStore(), wall) as ledger:
        changes, people = AccountChanges(ledger), await opened(ledger, 3)

        async def changed() -> list[int]:
            nonlocal cursor
            view, cursor = await changes.since(cursor)
            assert view.accounts.items() <= (await ledger.accounts()).items()
            return [k for k, one in enumerate(people) if one.identity.id in view.accounts]

        assert [await changed(), await changed()] == [[0, 1, 2], []]
        await accepted(ledger, people[0], Pay(people[2].identity.id, 1), Unstake(1))
        await changes.since("0")  # another node
        assert await changed() == [0, 2]
        wall.s += TERMS.unbonding_period_s + 1
        assert await changed() == [0]
        changes = AccountChanges(ledger)  # a restart, or another process on the same database
        assert await changed() == [0, 1, 2]


async def test_nodes_that_ask_at_once_share_one_reading_of_the_store() -> None:
    async with ledger_on(MemoryStore()) as ledger:
        changes = AccountChanges(ledger)
        with patch.object(ledger, "view", wraps=ledger.view) as view:
            await asyncio.gather(*(changes.since("0") for _ in range(100)))
        assert view.await_count == 1


async def test_changes_pass_neither_for_all_accounts_nor_for_those_since_another_cursor() -> None:
    async with ledger_on(MemoryStore()) as ledger, ledger_at(ledger) as (_, client, url):
        await opened(ledger, 2)
        cursor = (await ask(client, "GET", f"{url}{PREFIX}accounts?since=0"))[1]["cursor"]
        _, nothing = await ask(client, "GET", f"{url}{PREFIX}accounts?since={cursor}")
        assert read_view(nothing, ledger.genesis, cursor).accounts == {}
        for answer in (nothing, {key: value for key, value in nothing.items() if key != "cursor"}):
            with pytest.raises(ChainError, match="not signed"):
                read_view(answer, ledger.genesis, "0")


async def test_a_slow_reading_does_not_undo_a_receipt_even_at_a_ledger_that_knows_no_cursor() -> None:
    async with ledger_on(MemoryStore()) as ledger:
        routes, [ann] = LedgerApi(ledger, [].append), await opened(ledger, 1)

        async def slow(request, response):
            return response.send(200, JSON, orjson.dumps(earlier)) if request.query else await routes.handle(request, response)

        async with reached(slow) as (remote, client, url):
            _, earlier = await ask(client, "GET", f"{url}{PREFIX}accounts")
            await accepted(remote, ann, Stake(5))
            assert await remote.accounts() == await ledger.accounts()


async def test_a_node_has_the_time_of_the_ledger_whatever_its_own_clock_says() -> None:
    wall = FakeWallClock()  # in 1970
    async with ledger_on(MemoryStore(), wall) as ledger, ledger_at(ledger) as (remote, *_):
        wall.s += 1000
        await remote.accounts()
        assert 1000 * SECOND_US <= remote.now_us() < 1100 * SECOND_US


def test_an_escrow_pays_once_even_if_that_time_steps_back() -> None:
    used = UsedEscrows()
    assert [used.add("a", 100, 0), used.add("b", 900, 200), used.add("a", 100, 50)] == [True, True, False]
