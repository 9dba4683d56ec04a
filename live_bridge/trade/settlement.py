"""`live_bridge ledger settle`: who pays whom, and what each member has used."""

import argparse
import math
import sys
from collections import Counter
from collections.abc import Mapping
from contextlib import closing, suppress
from dataclasses import asdict, astuple, dataclass, fields
from pathlib import Path

import orjson

from live_bridge.config import LEFT_FILE, NETWORK_FILE
from live_bridge.errors import UserError
from live_bridge.identity import load
from live_bridge.ledger.chain import ChainError
from live_bridge.ledger.vouchers import Series
from live_bridge.network.roster import Roster
from live_bridge.node import control
from live_bridge.node.stored_settings import command_settings
from live_bridge.tables import csv_text, print_csv, print_json, print_table, printable
from live_bridge.trade.books import Books, BooksError
from live_bridge.trade.debts import (
    Partners,
    Payment,
    Position,
    format_money,
    net_purchases,
    plan_payments,
    read_debts,
    read_partners,
)
from live_bridge.trade.pool import PoolRow, Use, UseReport, format_pool, former_members
from live_bridge.trade.statement import Journal, network_rate, node_folder, open_journal, parse_period, require_saved_books
from wwwserve.market.market_config import MICRO

PAYOUT = "the keeper runs `live_bridge ledger confirm PAYER --money AMOUNT --reference TEXT --payee ID`"
_COLUMNS = ["payer", "payee", "credits", "currency"]


@dataclass
class Settlement:
    rate: float | None  # credits per unit of currency
    names: dict[str, str]  # by account, if it has one
    former: set[str]  # accounts that are no members any more
    positions: dict[str, Position]
    confirmed: list[Payment]
    due: list[Payment]
    carries_forward: bool  # payments that round to nothing
    uncleared: list[Payment]
    purchases: dict[str, float]  # in currency, of the members in the pool; empty without one
    uses: dict[str, Use]

    def label(self, account: str) -> str:
        return f"{printable(self.names[account])} ({account[:8]})" if self.names.get(account) else account

    def cells(self, payment: Payment) -> list[str]:
        """Return _COLUMNS."""
        money = format_money(payment.amount_micro, self.rate) if self.rate else ""
        return [self.label(payment.payer), self.label(payment.payee), f"{payment.amount_micro / MICRO:.6f}", money]

    def describe_uncleared(self) -> str:
        rows = map(self.cells, self.uncleared)
        return "".join(
            f"uncleared, and not part of what is due: {row[0]} has signed {row[2]} credits to {row[1]}\n" for row in rows
        )


async def settle(args: argparse.Namespace, rate: float | None) -> int:
    """`rate` replaces the network's."""
    is_csv = not args.json and (args.csv or args.excel)
    settlement = await read_settlement(args, rate, has_pool=not is_csv)
    if args.json:
        print_json({"since": args.since, "until": args.until} | as_json(settlement))
    elif is_csv:
        sys.stderr.write(settlement.describe_uncleared())
        rows = [[*map(csv_text, row[:2]), *row[2:]] for row in map(settlement.cells, settlement.due)]
        print_csv([_COLUMNS, *rows], has_byte_order_mark=args.excel)
    else:
        _print_tables(settlement)
    return 0


async def read_settlement(args: argparse.Namespace, given: float | None, *, has_pool: bool) -> Settlement:
    since, until = parse_period(args)
    settings = command_settings(args.config, args.data_dir)
    data_dir = node_folder(args, settings)
    absent = await _collect_vouchers(data_dir)
    async with open_journal(settings, data_dir) as journal:
        positions, confirmed = await read_debts(journal, since, until)
        owed = {account: position.owed for account, position in positions.items()}
        former = await former_accounts(data_dir, journal)
        planned = plan_payments(owed, await partners_of(data_dir, journal, former, owed))
        unpaid = await _uncleared(journal, data_dir, until)
        purchases = await _purchases(journal, unpaid, since, until) if has_pool else None
    if load(data_dir / "node.key").id in former:
        sys.stderr.write(
            "this node is no member any more, so it learns of no later confirmation, and lists only its own payments\n"
        )
        planned = [one for one in planned if load(data_dir / "node.key").id in (one.payer, one.payee)]
    elif absent and journal.vouchers:
        sys.stderr.write(f"warning: vouchers could not be collected from {absent}, so uncleared ones may be missing\n")
    agreed = await network_rate(args.config, data_dir, journal.genesis)
    rate = given or agreed
    if not rate:
        sys.stderr.write(f"{data_dir}: stores no rate, so amounts are in credits only; add --rate or --config for the currency\n")
    if given and agreed and not math.isclose(given, agreed, rel_tol=1e-5):
        sys.stderr.write(f"warning: --rate is {given:g}, but the other members see amounts at the network's rate of {agreed:g}\n")
    due = [payment for payment in planned if not rate or float(format_money(payment.amount_micro, rate))]
    by_pair: Counter[tuple[str, str]] = Counter()
    for series, micro in unpaid.items():
        by_pair[series.payer, series.payee] += micro
    uncleared = [Payment(*pair, micro) for pair, micro in sorted(by_pair.items())]
    in_pool, uses = {}, {}
    if purchases and rate:
        uses = await _uses(
            data_dir, [account for account in purchases if account not in former], former, since, until, agreed or rate
        )
        has_part = {account for account, use in uses.items() if use.gpu_cost or use.output_tokens}
        in_pool = {one: micro / MICRO / rate for one, micro in purchases.items() if micro or one in has_part or one not in former}
    uses = {account: use for account, use in uses.items() if account in in_pool}
    return Settlement(
        rate, names_in(data_dir), former, positions, confirmed, due, len(due) < len(planned), uncleared, in_pool, uses
    )


async def former_accounts(data_dir: Path, journal: Journal) -> set[str]:
    """A node that has left or was removed gets no roster that says so."""
    if not (data_dir / NETWORK_FILE).exists():
        return set()
    members = set(Roster.load(data_dir).members)
    with suppress(UserError):
        if (data_dir / LEFT_FILE).exists() or await control.command(data_dir, "removal"):
            members.discard(load(data_dir / "node.key").id)
    return journal.view.accounts.keys() - members


async def partners_of(data_dir: Path, journal: Journal, former: set[str], owed: Mapping[str, int]) -> Partners:
    """As `read_partners`. That needs the whole journal, so it is left out once all former members have settled."""
    if not any(owed[account] for account in former):
        return {}
    try:
        return await read_partners(journal, former, Roster.load(data_dir).keeper, load(data_dir / "node.key").id)
    except (OSError, ChainError) as error:
        raise UserError(f"ledger: {error}; the payments of a former member need the journal, including its archive") from None


def names_in(data_dir: Path) -> dict[str, str]:
    """The books also know the names of former members."""
    with closing(Books(data_dir)) as books:
        names = books.names()
    if (data_dir / NETWORK_FILE).exists():
        names |= {key: member.name for key, member in Roster.load(data_dir).members.items()}
    return names


async def _uses(data_dir: Path, members: list[str], former: set[str], since: str, until: str, rate: float) -> dict[str, Use]:
    """Return the use of this node, of the members that answer it, and of the former ones that the keeper knows."""
    me = load(data_dir / "node.key").id
    reports: dict[str, UseReport] = {}
    with suppress(UserError):
        answers = await control.command(data_dir, "use", [member for member in members if member != me], since, until)
        reports = {member: UseReport.model_validate(answer) for member, answer in orjson.loads(answers).items()}
    uses: dict[str, Use] = {**reports}
    with closing(Books(data_dir)) as books:
        if former:
            keepers = reports.get(Roster.load(data_dir).keeper)
            known = former_members(books, lambda account: account not in former, since, until)
            told = {account: one for account, one in keepers.former.items() if account in former} if keepers else {}
            books.record_names((account, one.name) for account, one in told.items() if account not in known)
            uses |= {account: one.use for account, one in (*known.items(), *told.items()) if one.use}
        with suppress(BooksError):
            await require_saved_books(data_dir, until)
            uses[me] = Use.from_books(books, since, until, rate)
    return uses


async def _purchases(journal: Journal, unpaid: Counter[Series], since: str, until: str) -> dict[str, int] | None:
    """Return each account's net purchases as its statement has them, with uncleared vouchers. Payments do not need them."""
    try:
        purchases = await net_purchases(journal, since, until)
    except (OSError, ChainError) as error:
        sys.stderr.write(f"warning: ledger: {error}; the pool is left out, since it needs the journal, including its archive\n")
        return None
    for series, micro in unpaid.items():
        for account, change in ((series.payer, micro), (series.payee, -micro)):
            if series.day >= since and account in purchases:
                purchases[account] += change
    return purchases


async def _collect_vouchers(data_dir: Path) -> str:
    """Have the members clear their vouchers; name those that cannot."""
    try:
        return await control.command(data_dir, "collect")
    except UserError:
        return "any member"


async def _uncleared(journal: Journal, data_dir: Path, until: str) -> Counter[Series]:
    """Return what is signed but unpaid. Two members can invent such a debt, so it binds nobody else."""
    if journal.vouchers is None:
        return Counter()
    presented = await journal.vouchers("", "") + await journal.vouchers(load(data_dir / "node.key").id, "")
    paid = {one.voucher.series: one.paid_micro for one in presented}
    totals = Counter({one.voucher.series: one.voucher.total_micro for one in presented})
    with closing(Books(data_dir)) as books:
        totals |= Counter({tab.series: tab.total_micro for tab in books.tabs(journal.genesis.domain.ledger)})
    return +Counter({series: micro - paid.get(series, 0) for series, micro in totals.items() if series.day <= until})


def as_json(settlement: Settlement) -> dict[str, object]:
    def party(account: str) -> dict[str, object]:
        return {"id": account, "name": settlement.names.get(account) or None, "is_member": account not in settlement.former}

    def payment(one: Payment) -> dict[str, object]:
        money = float(format_money(one.amount_micro, settlement.rate)) if settlement.rate else None
        dated = {"day": one.day, "reference": one.reference} if one.day else {}
        return {
            "payer": party(one.payer),
            "payee": party(one.payee),
            "credits": one.amount_micro / MICRO,
            "currency": money,
        } | dated

    return {
        "credits_per_unit": settlement.rate,
        "members": [
            party(account) | {key: micro / MICRO for key, micro in asdict(position).items()}
            for account, position in settlement.positions.items()
        ],
        "due": [*map(payment, settlement.due)],
        "confirmed": [*map(payment, settlement.confirmed)],
        "uncleared": [*map(payment, settlement.uncleared)],
        "pool": [party(one) | PoolRow.of(settlement.uses.get(one), money)._asdict() for one, money in settlement.purchases.items()],
    }


def _print_tables(settlement: Settlement) -> None:
    label, rate = settlement.label, settlement.rate
    rows = [[label(account), *(f"{micro / MICRO:.6f}" for micro in astuple(one))] for account, one in settlement.positions.items()]
    print_table([["member", *(field.name for field in fields(Position))], *sorted(rows)], text_columns=1)
    if settlement.confirmed:
        sys.stdout.write("\nconfirmed so far:\n")
        rows = [[one.day, printable(one.reference), *settlement.cells(one)] for one in settlement.confirmed]
        print_table([["day", "reference", *_COLUMNS], *rows], text_columns=4)
    if settlement.carries_forward:
        sys.stdout.write("\npayments that round to 0.00 are carried forward\n")
    if settlement.due:
        sys.stdout.write(f"\ndue, at {rate:g} credits per unit of currency:\n" if rate else "\ndue:\n")
        print_table([_COLUMNS, *map(settlement.cells, settlement.due)], text_columns=2)
        sys.stdout.write("once paid, the payee runs `live_bridge ledger confirm PAYER --money AMOUNT --reference TEXT`\n")
        for payee in sorted({payment.payee for payment in settlement.due} & settlement.former):
            sys.stdout.write(f"{label(payee)} was removed, so {PAYOUT}\n")
    else:
        sys.stdout.write("\nnothing is due\n")
    sys.stdout.write(settlement.describe_uncleared())
    if settlement.purchases:
        labels = {account: label(account) for account in settlement.purchases}
        sys.stdout.write(f"\n{format_pool(labels, settlement.purchases, settlement.uses)}\n")
