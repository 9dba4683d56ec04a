"""A statement explains the whole change of a balance, also after a crash and from an archived journal."""

import asyncio
import math
import random
from contextlib import closing
from unittest.mock import AsyncMock, Mock

import pytest

from live_bridge.cli import main
from live_bridge.config import TradeSettings, load_terms
from live_bridge.execution.framing import Decoder, Delivery, Encoder
from live_bridge.identity import load
from live_bridge.ledger import sqlite
from live_bridge.ledger.local import LocalLedger
from live_bridge.ledger.own_ledger import FILE
from live_bridge.ledger.transactions import Pay, TransactionSigner
from live_bridge.ledger.wallet import Wallet
from live_bridge.trade import statement, worth
from live_bridge.trade.asks import Usage
from live_bridge.trade.books import Books
from live_bridge.trade.buyer import Buyer
from live_bridge.trade.live_statement import LiveStatement
from tests.live_bridge.ledger.helpers import LEDGER, NETWORK, FakeWallClock, person
from tests.live_bridge.trade.traders import BILL, BUYER, SELLER, buy, offer, rows_of, statement_of, traders

OPEN = load_terms("open")


async def test_expired_late_and_interrupted_purchases_and_a_gift(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(sqlite, "PER_ARCHIVE", 4)
    monkeypatch.setattr(sqlite, "LATEST", 2)
    clock, me, peer = FakeWallClock(), load(tmp_path / "node.key"), person(1)
    options = {"time_scale": 1.0, "unix_s": lambda: clock.s, "count": lambda _: None, "tick_s": math.inf}
    ledger = await LocalLedger.start(sqlite.SqliteStore(tmp_path / FILE), LEDGER, NETWORK, OPEN, **options)
    wallet, theirs = (Wallet(ledger, owner, 900.0, lambda *_: None, asyncio.ensure_future) for owner in (me, peer))
    await asyncio.gather(wallet.open(), theirs.open())

    def start():
        return Buyer(TradeSettings(), OPEN, Books(tmp_path, lambda: clock.s), lambda: wallet)

    async def answer(owed_micro):
        held = await buyer.hold(peer.id, 1_000_000, "work", "r")
        buyer.books.record_debt(held.hold_id, "=1+1", Usage(30, 16, 5), owed_micro)
        return held, Delivery.sign(peer, LEDGER.id, held.hold_id, 5, bytes(32))

    buyer = start()
    buyer.books.record_names([(peer.id, "@bob\n")])
    buyer.books.add_gpu_costs({"own": 2.0})
    held, delivery = await answer(300_000)
    clock.s += 1000.0  # the escrow expires
    await buyer.pay(held, 300_000, 5, delivery)
    held, delivery = await answer(0)
    missed = Decoder(LEDGER.id, held.hold_id, peer.public, 1).deadline(Encoder(peer, LEDGER.id, held.hold_id).deadline(1, 5), 1, 5)
    await buyer.pay(held, 300_000, 5, delivery, missed)
    await answer(40_000)
    assert await buyer.hold(peer.id, 1_000_000, "work", "unanswered")
    buyer.books.close()
    buyer = start()
    await buyer.recover_open_escrows()
    assert buyer.books.spent_today_micro() == 340_000
    await ledger.submit(TransactionSigner(peer, ledger.domain).write(Pay(me.id, 500_000_000)))
    balances = (await ledger.accounts())[me.id]
    assert (sum(balances) - ledger.genesis.endowment_micro, balances.escrow_micro) == (499_760_000, 0)
    await ledger.store.archive()
    await ledger.close()
    buyer.books.close()
    assert sqlite.archive_files(tmp_path / FILE)

    [day] = await statement_of(tmp_path, capsys, "--by", "day")
    assert day.pop("day") == "1970-01-12"
    assert [*map(float, day.values())] == [0, 2, 60, 32, 10, 0.0, 0.34, -0.1, 2.0, -2.24, 500.0, 0.0, 0.0, 0.0, 0.0]
    assert ("'=1+1", f"'@bob ({peer.id[:8]})") in [(row["model"], row["peer"]) for row in await statement_of(tmp_path, capsys)]
    assert await statement_of(tmp_path, capsys, "--since", "1970-01-13") == []
    assert await statement_of(tmp_path, capsys, "--until", "1970-01-11") == []
    [month] = await statement_of(tmp_path, capsys, "--by", "month", "--since", "1970-01", "--until", "1970-01")
    assert month == {"month": "1970-01"} | day
    with closing(Books(tmp_path)) as books:
        books.record_names([(peer.id, "Zürich")])
    assert (await statement_of(tmp_path, capsys, "--by", "peer"))[-1]["peer"].startswith("Zürich")
    assert (await statement_of(tmp_path, capsys, "--by", "peer", "--excel"))[-1]['\ufeff"peer"'].startswith("Zürich")


@pytest.mark.parametrize("options", [["--until", "2030-13"], ["--since", "May"], ["--since", "2030-02", "--until", "2030-01-31"]])
def test_an_invalid_period_is_refused(options, capsys):
    assert main(["statement", *options]) == 2
    assert options[-1] in capsys.readouterr().err


async def test_one_day_has_its_row_of_the_whole_statement_and_reads_little_else(monkeypatch):
    monkeypatch.setattr(statement, "PAGE", 1)
    async with traders() as pair:
        for ending in random.Random(0).choices(["complete", "late", "escrow expired"], k=40):
            pair.wall.s += 86_300 - pair.wall.s % 86_400  # the slow ones end after midnight
            job = await offer(pair, ending)
            await pair.end(ending, await pair.send(job), pair.engine, 40, 5)
            await pair.finish(job)
        for owner in (BUYER, SELLER):
            rows, all_entries = await rows_of(pair, owner)
            assert len(rows) > 15 and any(float(row["penalties"]) for row in rows)
            for row in rows:
                of_day, entries = await rows_of(pair, owner, row["day"], row["day"])
                assert of_day == [row] and entries < all_entries / 2
                assert row["unverified"] == row["spent"]


@pytest.mark.parametrize("output_price", [0, 800])
async def test_a_trade_at_price_0_is_in_both_statements(output_price):
    async with traders({}, {"trade.price": [{"prompt": 0, "output": output_price}]}) as pair:
        for _ in range(2):
            assert await pair.buy("/v1/embeddings", {"input": "hello"}, {"usage": {"prompt_tokens": 3}}) == 0
        for owner, column in ((BUYER, "bought"), (SELLER, "sold")):
            [row], _ = await rows_of(pair, owner)
            assert (row[column], row["prompt_tokens"]) == ("2", "6")


def test_the_summary_keeps_gpu_costs_in_currency_and_names_those_without_a_saving():
    with closing(Books()) as books:
        books.add_gpu_costs({"m": 800.0}, "2030-01-01")  # as 0.17.0 did
        for day in "2030-01-02", "2030-01-02", "2030-02-01":
            books.add_gpu_costs({"m": 300.0}, day, worth.EngineCosts(300.0, actual=3.0, always_on=5.0))  # at a former rate of 100
        costs = books.engine_costs("", "2030-01-31")
    totals = {
        "earned": 600e6,
        "spent": 160e6,
        "penalties": 40e6,
        "gpu_cost": 1400e6,
        "standby_paid": 80e6,
        "standby_received": 400e6,
    }
    _, *amounts, note, _ = worth.summary(worth.figures(worth.amounts(totals, costs, 400.0)), 400.0).splitlines()
    assert [line.split()[-1] for line in amounts] == ["8.00", "1.50", "1.00", "0.50", "0.20", "7.00", "12.00", "+5.00"]
    assert "booked 2.00 of the GPU cost" in note


@pytest.mark.parametrize("has_vouchers", [False, True])
async def test_the_standby_charge_is_shown_up_to_what_its_row_has_paid(has_vouchers):
    async with traders(has_vouchers=has_vouchers) as pair:
        await buy(pair)
        day = pair.ledger.genesis.day(pair.ledger.now_us())
        for owner, books, peer, micro in ((BUYER, pair.books, SELLER, 7), (SELLER, pair.sellers_books, BUYER, 10 * BILL)):
            books.stage_standby_charge(day, "m", peer.id, micro, is_sale=owner is SELLER)
            books.stage_standby_charge("1970-01-01", "m", peer.id, micro, is_sale=owner is SELLER)  # nothing was paid then
            books.flush()
        [bought], _ = await rows_of(pair, BUYER)
        [sold], _ = await rows_of(pair, SELLER)
        assert (bought["standby_paid"], bought["standby_received"]) == ("0.000007", "0.000000")
        assert (sold["standby_paid"], sold["standby_received"]) == ("0.000000", f"{BILL / 1e6:.6f}")


@pytest.mark.parametrize("has_vouchers", [False, True])
async def test_the_dashboards_figures_follow_the_statement_and_read_each_entry_once(has_vouchers):
    async def pages(first, count):
        read.extend(range(first, first + count))
        return await ledger.store.journal(first, count)

    async def read_journal():
        return pages, await ledger.view()

    async def figures():
        await live.refresh(is_forced=True)
        return live.figures

    async with traders(has_vouchers=has_vouchers) as pair:
        ledger = pair.ledger
        live, head = LiveStatement(BUYER.id, pair.books, read_journal, AsyncMock(return_value=1e-6), Mock()), 0
        for ending in "complete", "late", "complete":
            await buy(pair, ending)
            if has_vouchers and ending == "late":
                await pair.clear()
            read, whole = [], statement.Statement(BUYER.id, pair.ledger.genesis, pair.books)
            await whole.read(pair.ledger.store.journal, await pair.ledger.view())
            assert await figures() == whole.figures(1e-6) and whole.figures(1e-6)["spent"] != "0.0000"
            assert min(read) == head
            head = max(read)
        if not has_vouchers:
            async with traders() as restored:
                ledger = restored.ledger
                assert (await figures())["spent"] == "0.0000", "a ledger that has lost entries is read again"
