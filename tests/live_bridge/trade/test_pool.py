"""The pool in `ledger settle`, and payments that are confirmed in money."""

from contextlib import closing
from unittest.mock import AsyncMock, Mock

import orjson
import pytest

from live_bridge.config import load_terms
from live_bridge.ledger.sqlite import SqliteStore
from live_bridge.ledger.transactions import Confirm, Pay
from live_bridge.peers.client import PeerUnavailableError
from live_bridge.peers.use import UseExchange
from live_bridge.trade.books import Books
from live_bridge.trade.debts import amount_listed_as, net_purchases
from live_bridge.trade.pool import Use, format_pool
from live_bridge.trade.statement import LAST_DAY, Journal
from live_bridge.trade.worth import EngineCosts
from tests.live_bridge.ledger.helpers import FakeWallClock, accepted, hold, ledger_on, opened, paid

USE = {"output_tokens": 5, "gpu_cost": 1.5}


def test_use_is_unknown_for_a_period_with_a_day_that_an_earlier_release_began():
    with closing(Books()) as books:
        books.add_gpu_costs({"m": 800.0}, "2030-01-01")
        books.add_gpu_costs({}, "2030-01-02", EngineCosts(always_on=1.0))
        for day in "2030-01-02", "2030-01-03", "2030-01-03", "2030-02-01":
            books.add_gpu_costs({"m": 100.0}, day, EngineCosts(100.0, 1.0, 1.0), 20)
        uses = [Use.from_books(books, f"2030-01-0{day}", "2030-01-31", 400.0) for day in range(1, 5)]
    assert [(use.output_tokens, use.gpu_cost) for use in uses] == [(None, 5.0), (None, 3.0), (40, 2.0), (0, 0.0)]


def test_shares_are_among_the_members_with_known_figures():
    purchases = {"ann": -6.0, "bob": 2.0, "cas": 3.0, "dan": 1.0}
    uses = {
        name: Use(output_tokens=tokens, gpu_cost=cost)
        for name, tokens, cost in (("ann", 30, 9.0), ("bob", 10, 0.0), ("cas", None, 1.0))
    }
    rows = format_pool({name: name for name in purchases}, purchases, uses).splitlines()[2:6]
    assert [row.split() for row in rows] == [
        ["ann", "30", "75.0%", "9.00", "-6.00", "3.00", "60.0%"],
        ["bob", "10", "25.0%", "0.00", "2.00", "2.00", "40.0%"],
        ["cas", "unknown", "unknown", "1.00", "3.00", "4.00", "unknown"],
        ["dan", "unknown", "unknown", "unknown", "1.00", "unknown", "unknown"],
    ]


@pytest.mark.parametrize(
    "reply",
    [
        PeerUnavailableError("the answer (404) is not signed by it"),
        (429, USE),
        (200, [USE]),
        (200, {"gpu_cost": 1.5}),
        *((200, USE | {key: value}) for key in USE for value in (-1, 1e300, "5", True)),
    ],
)
async def test_a_member_without_a_valid_answer_is_left_out(reply):
    exchange = UseExchange(Mock(), Mock(call=AsyncMock(side_effect=[reply, (200, USE)])), AsyncMock(), bool)
    assert await exchange.ask(["ann", "bob"], "", LAST_DAY) == {"bob": USE}


async def test_only_the_keeper_is_heard_about_former_members():
    report = USE | {"former": {"cas": {"name": "cas", "use": USE}}}
    exchange = UseExchange(Mock(), Mock(call=AsyncMock(return_value=(200, report))), AsyncMock(), bool)
    assert await exchange.ask(["ann", "bob"], "", LAST_DAY, keeper="ann") == {"ann": report, "bob": USE}


async def test_a_member_gets_answers_for_valid_periods_and_at_a_limited_rate(monkeypatch):
    async def status(sender, since=""):
        response = Mock()
        await exchange.answer(Mock(sender=sender, body=orjson.dumps({"since": since, "until": LAST_DAY})), response)
        return response.send.call_args.args[0]

    monkeypatch.setattr("live_bridge.peers.use.time", Mock(monotonic=lambda: 0.0))
    exchange = UseExchange(Mock(), Mock(), Mock(use=AsyncMock(return_value=Use(**USE))), lambda peer: peer != "stranger")
    assert [await status("ann") for _ in range(31)] == [200] * 30 + [429]
    assert [await status("bob", since) for since in ("2030-01-01", "May", 1)] == [200, 400, 400]
    assert await status("stranger") == 403


async def test_money_finds_the_exact_debt_of_a_past_period_and_a_gift_is_no_purchase(tmp_path):
    async def journal():
        return Journal(ledger.genesis, await ledger.view(), ledger.store.journal, ledger.store.signed_by)

    async def listed(payee, money):
        return await amount_listed_as(await journal(), ann.identity.id, payee.identity.id, money, 1.0)

    wall = FakeWallClock()
    async with ledger_on(SqliteStore(tmp_path / "ledger.sqlite"), wall, load_terms("open")) as ledger:
        ann, bob, cas = await opened(ledger, 3)
        for seller, name, micro in (bob, "a", 1_004_000), (cas, "b", 2_996_000):
            await accepted(ledger, ann, hold(seller, name, micro), paid(seller, name, micro))
        wall.s += 30 * 86_400
        await accepted(ledger, ann, hold(bob, "c", 501_000), paid(bob, "c", 501_000), Pay(bob.identity.id, 2_000))
        assert [await listed(bob, money) for money in (1.0, 1.51, 1.2, 3.0)] == [1_004_000, 1_507_000, None, None]
        await accepted(ledger, bob, Confirm(ann.identity.id, 1_004_000, "January"))
        assert await listed(cas, 3.0) == 2_996_000
        purchases = await net_purchases(await journal(), "1970-02-01", LAST_DAY)
        assert [purchases[one.identity.id] for one in (ann, bob, cas)] == [501_000, -501_000, 0]
