"""Who owes whom for a period."""

import asyncio
import csv
import random
from contextlib import closing

import pytest

from live_bridge.cli import main
from live_bridge.config import load_terms
from live_bridge.errors import UserError
from live_bridge.ledger.audit import audit_store
from live_bridge.ledger.sqlite import SqliteStore
from live_bridge.ledger.store import MemoryStore
from live_bridge.ledger.transactions import Confirm, Line, Payout, TransactionSigner
from live_bridge.private_files import write_private
from live_bridge.trade.books import Books, day_of
from live_bridge.trade.debts import Payment, owed_for_period, plan_payments, read_debts
from live_bridge.trade.statement import LAST_DAY, Journal
from tests.live_bridge.ledger.helpers import DOMAIN, LEDGER, FakeWallClock, accepted, hold, ledger_on, opened, paid, refused
from tests.live_bridge.trade.traders import statement_of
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


@pytest.mark.parametrize(
    ("paid_later", "traded_later", "owed"),
    [
        pytest.param((1, -1, 0), (0, 0, 0), (-3, 0, 3), id="corrected"),
        pytest.param((10, -10, 0), (0, 0, 0), (6, -9, 3), id="too much is due back"),
        pytest.param((5, -5, 0), (-4, 4, 0), (-3, 0, 3), id="two months to one creditor"),
        pytest.param((4, 0, -4), (0, -1, 1), (0, 0, 0), id="paid to the creditor's creditor"),
    ],
)
def test_later_payments_hide_no_debt_of_a_period(paid_later, traded_later, owed):
    at_end, paid_later, traded_later, owed = (
        dict(zip("abc", row, strict=True)) for row in ((-4, 1, 3), paid_later, traded_later, owed)
    )
    assert owed_for_period(at_end, paid_later, traded_later) == owed


@pytest.mark.parametrize("seed", [*range(4), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(4, 20))])
async def test_all_members_list_the_same_payments_and_paying_them_leaves_nothing_due(seed):
    async def due(since, until):
        """Each member may get the accounts in another order."""
        view = await ledger.view()
        view = view._replace(accounts=dict(rng.sample([*view.accounts.items()], len(members))))
        positions, _ = await read_debts(Journal(ledger.genesis, view, ledger.store.journal, ledger.store.signed_by), since, until)
        assert sum(position.owed for position in positions.values()) == 0
        return plan_payments({account: position.owed for account, position in positions.items()})

    async def confirm(payer, payee, amount):
        reference = str(rng.random())
        if payee in active:
            await accepted(ledger, members[payee], Confirm(payer, amount, reference))
        else:
            await accepted(ledger, keeper, Payout(payee, payer, amount, reference))

    rng, wall, keeper, days = random.Random(seed), FakeWallClock(), TransactionSigner(LEDGER, DOMAIN), []
    async with ledger_on(MemoryStore(), wall, load_terms("open")) as ledger:
        members = {member.identity.id: member for member in await opened(ledger, 5)}
        active = [*members]
        for month in range(6):
            days.append(day_of(wall.s))
            for number in range(rng.randrange(5)):
                buyer, seller = (members[key] for key in rng.sample(active, 2))
                name, amount = f"{month}.{number}", rng.randrange(1, 900 * MICRO)
                await accepted(ledger, buyer, hold(seller, name, amount), paid(seller, name, amount))
            if len(active) > 2 and rng.random() < 0.3:
                active.remove(rng.choice(active))
            wall.s += 31 * 86_400
            if rng.random() < 0.5:  # an advance, or a mistake that nobody corrects
                await confirm(*rng.sample([*members], 2), rng.randrange(1, 900 * MICRO))
            day = rng.choice(days)
            period = rng.choice([(day, day), ("", day), ("", LAST_DAY)])
            payments = await due(*period)
            assert await due(*period) == payments
            for payment in payments:
                excess = rng.choice([0, 9000 * MICRO])
                await confirm(payment.payer, payment.payee, payment.amount_micro + excess)
                if excess:
                    await confirm(payment.payee, payment.payer, excess)
            assert await due(*period) == []
        assert await refused(ledger, members[active[0]], Payout(active[1], active[0], 1, "theft")) == "not_the_keeper"
        await audit_store(ledger.store)


def test_damaged_books_are_named(tmp_path):
    Books(tmp_path).close()
    path = tmp_path / "books.sqlite"
    path.write_bytes(path.read_bytes()[:4096].ljust(path.stat().st_size, b"\0"))
    with closing(Books(tmp_path)) as books, pytest.raises(UserError, match=r"books\.sqlite"):
        books.names()


async def test_a_month_is_settled_while_the_next_one_trades(tmp_path, capsys):
    async def settle(*options):
        assert await asyncio.to_thread(main, ["ledger", "settle", "--rate=400", "--data-dir", str(tmp_path), *options]) == 0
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
        (["confirm", "ann", "--money", "-2", "--reference", "a"], "--money"),
        (["confirm", "ann", "--reference", " ", "1"], "--reference must"),
        (["confirm", "ann", "1", "--reference", "a"], "invite-only"),
        (["settle", "--rate", "0"], "--rate"),
    ],
)
def test_invalid_commands_are_refused(args, named, tmp_path, capsys):
    (tmp_path / "node.key").touch()
    assert main(["ledger", *args, "--data-dir", str(tmp_path)]) == 2
    assert named in capsys.readouterr().err


@pytest.mark.parametrize("seed", range(20))
def test_later_trade_and_later_leavers_change_no_payment_of_a_former_member(seed):
    def trade(members):
        for _ in range(rng.randint(0, 6)):
            buyer, seller = rng.sample(members, 2)
            micro = rng.randint(1, 100)
            balances[buyer][seller] -= micro
            balances[seller][buyer] += micro

    def payments(*former):
        owed = {member: sum(of_peers.values()) for member, of_peers in balances.items()}
        planned = plan_payments(owed, {member: balances[member] for member in former})
        for payment in planned:
            owed[payment.payer] += payment.amount_micro
            owed[payment.payee] -= payment.amount_micro
        assert not any(owed.values()) and all(payment.amount_micro > 0 for payment in planned)
        return planned

    def of(member, planned):
        return [payment for payment in planned if member in (payment.payer, payment.payee)]

    rng, members = random.Random(seed), ["first", "second", "a", "b", "keeper"]
    balances = {member: dict.fromkeys(members, 0) for member in members}
    trade(members)
    told_first = of("first", payments("first"))
    trade(members[1:])
    told_second = of("second", payments("first", "second"))
    trade(members[2:])
    assert [of(member, payments("first", "second")) for member in members[:2]] == [told_first, told_second]
    assert all(balances[payment.payer][payment.payee] < 0 for payment in told_first), "it pays only those it owes"
