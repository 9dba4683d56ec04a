"""Who owes whom for a period."""

import asyncio
import csv
import random
from contextlib import closing

import pytest

from live_bridge.cli import main
from live_bridge.config import load_terms
from live_bridge.ledger.sqlite import SqliteStore
from live_bridge.ledger.transactions import Confirm, Line, TransactionSigner
from live_bridge.private_files import write_private
from live_bridge.trade.books import Books
from live_bridge.trade.debts import Payment, plan_payments
from tests.live_bridge.ledger.helpers import DOMAIN, LEDGER, FakeWallClock, accepted, hold, ledger_on, opened, paid
from tests.live_bridge.trade.test_statement import statement_of
from wwwserve.market.market_config import MICRO


def test_few_payments_clear_all_debts_and_confirming_one_leaves_the_others():
    rng = random.Random(0)
    for count in range(2, 20):
        owed = {f"{number:02}": rng.randint(-(10**9), 10**9) for number in range(1, count)}
        owed["00"] = -sum(owed.values())
        due = plan_payments(owed)
        assert len(due) < count
        while due:
            payment = due.pop(rng.randrange(len(due)))
            owed[payment.payer] += payment.amount_micro
            owed[payment.payee] -= payment.amount_micro
            assert set(plan_payments(owed)) == set(due)
        assert not any(owed.values())
    assert plan_payments({"a": -1, "b": -2, "c": 2, "d": 1}) == [Payment("a", "d", 1), Payment("b", "c", 2)]


async def test_a_month_is_settled_while_the_next_one_trades(tmp_path, capsys):
    async def settle(*options):
        assert await asyncio.to_thread(main, ["ledger", "settle", "--data-dir", str(tmp_path), *options]) == 0
        return capsys.readouterr().out

    async def due(*options):
        _, *rows = csv.reader((await settle("--csv", *options)).splitlines())
        return [(payer.split()[0], payee.split()[0], float(amount), money) for payer, payee, amount, money in rows]

    async def buy(buyer, seller, amount, **options):
        name = f"hold{amount}"
        await accepted(ledger, buyer, hold(seller, name, amount * MICRO), paid(seller, name, amount * MICRO, **options))

    wall, january = FakeWallClock(), ("--since", "1970-01", "--until", "1970-01")
    async with ledger_on(SqliteStore(tmp_path / "ledger.sqlite"), wall, load_terms("open")) as ledger:
        ann, bob, cas = await opened(ledger, 3)
        write_private(tmp_path / "node.key", ann.identity.seed.hex())
        with closing(Books(tmp_path)) as books:
            books.record_names([(ann.identity.id, "änn"), (bob.identity.id, "bob"), (cas.identity.id, "=cas\x1b")])
        await buy(ann, bob, 1000)
        await accepted(ledger, bob, hold(cas, "resold", 1000 * MICRO), paid(cas, "resold", 1000 * MICRO))
        wall.s += 30 * 86_400
        await buy(ann, cas, 210)
        await buy(ann, cas, 100, until_s=1)  # late, so cas pays a fee of 10
        await accepted(ledger, TransactionSigner(LEDGER, DOMAIN), Line(ann.identity.id, 7 * MICRO))
        assert await due(*january) == [("änn", "'=cas", 1000, "2.50")]
        await accepted(ledger, cas, Confirm(ann.identity.id, 600 * MICRO, "first part"))
        assert await due("--until", "1970-01", "--rate", "100") == [("änn", "'=cas", 400, "4.00")]
        await accepted(ledger, cas, Confirm(ann.identity.id, 500 * MICRO, "more than the rest"))
        assert await due(*january) == []
        assert await due() == [("änn", "'=cas", 100, "0.25")]
        table = await settle("--since", "1970-02")
        assert [*map(float, table.splitlines()[3].split()[2:])] == [50_007, -1000, -200, 1100, -100] and "first part" in table
        assert await settle("--excel") == "\ufeff" + await settle("--csv")
        _, february = await statement_of(tmp_path, capsys, "--by", "month")
        assert [float(february[key]) for key in ("spent", "penalties", "net", "transfers", "settlements")] == [
            210,
            -10,
            -200,
            0,
            1100,
        ]


@pytest.mark.parametrize(
    ("args", "named"),
    [
        (["line", "ann", "-1"], "CREDITS"),
        (["confirm", "ann", "nan", "--reference", "a"], "CREDITS"),
        (["confirm", "ann", "1", "--reference", " "], "--reference"),
        (["confirm", "ann", "1", "--reference", "a"], "invite-only"),
        (["settle", "--rate", "0"], "--rate"),
    ],
)
def test_invalid_commands_are_refused(args, named, tmp_path, capsys):
    (tmp_path / "node.key").touch()
    assert main(["ledger", *args, "--data-dir", str(tmp_path)]) == 2
    assert named in capsys.readouterr().err
