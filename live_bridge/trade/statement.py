"""`live_bridge statement`: what a node has earned and spent. Amounts come from the ledger's journal, the rest from its books."""

import argparse
import asyncio
import re
import sys
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, closing, suppress
from copy import copy, deepcopy
from dataclasses import dataclass
from datetime import date
from functools import partial
from pathlib import Path
from typing import Any, Self

import orjson

from live_bridge.config import NETWORK_FILE, NodeSettings
from live_bridge.errors import UserError
from live_bridge.http.client import HttpClient
from live_bridge.identity import load, node_id
from live_bridge.ledger.audit import PAGE, Pages
from live_bridge.ledger.chain import ChainEntry, ChainError, Genesis, read_genesis
from live_bridge.ledger.client import PREFIX, read_entries, read_json, read_signed_by, read_view, read_vouchers
from live_bridge.ledger.copies import copy_path, describe_age
from live_bridge.ledger.credit import SignedBy
from live_bridge.ledger.local import View, with_unbonded_stake
from live_bridge.ledger.own_ledger import FILE
from live_bridge.ledger.rate import SignedRate, own_rate, stored_rate
from live_bridge.ledger.sqlite import SqliteStore
from live_bridge.ledger.store import Store
from live_bridge.ledger.vouchers import FEE, ClearingResult, PresentedVoucher, Series, Voucher
from live_bridge.ledger.wallet import RENEWED
from live_bridge.network.roster import Roster
from live_bridge.node import control
from live_bridge.node.command_client import command_client
from live_bridge.node.stored_settings import command_plan, command_settings, joined_url, stored_overrides
from live_bridge.tables import csv_text, print_csv, print_json, print_table, printable
from live_bridge.trade import worth
from live_bridge.trade.asks import Usage
from live_bridge.trade.books import Books, BooksError, describe_unsaved
from live_bridge.trade.tabs import Tab
from wwwserve.market.market_config import MICRO

KEYS = ("day", "model", "peer")
COUNTS = ("sold", "bought", "prompt_tokens", "cached_tokens", "output_tokens")
MONEY = (
    "earned",
    "spent",
    "penalties",
    "gpu_cost",
    "net",
    "transfers",
    "unverified",
    "settlements",
    "standby_paid",
    "standby_received",
)
LAST_DAY = "9999-12-31"


@dataclass(frozen=True)
class Journal:
    genesis: Genesis
    view: View
    pages: Pages
    signed_by: SignedBy
    vouchers: Callable[[str, str], Awaitable[list[PresentedVoucher]]] | None = None  # see Store; None if the network uses none


class Statement:
    """Sums of COUNTS and MONEY (micro-credits) by KEYS. A request counts on the day (UTC) on which it began."""

    def __init__(self, account: str, genesis: Genesis, books: Books, since: str = "", until: str = LAST_DAY) -> None:
        self._account = account
        self.genesis = genesis
        self._books = books
        self._since = since
        self._until = until
        self._last_day = LAST_DAY  # of the entries to read
        self._holds: dict[str, tuple[str, str]] = {}  # day and peer of this account's open escrows
        self._others_holds: set[str] = set()
        self._expected_micro: int | None = None  # the balance by the entries read; None if it depends on earlier ones
        self._penalty_day = ""  # of a late fee or duel whose amount the next balance will show
        self.balance_micro = 0
        self.sums: defaultdict[tuple[str, str, str], Counter[str]] = defaultdict(Counter)
        self._presented: dict[Series, PresentedVoucher] = {}
        self.differences: defaultdict[tuple[str, str], int] = defaultdict(int)
        """Between the books and the ledger in the period, by their description and peer."""

    async def read(self, pages: Pages, view: View, *, has_vouchers: bool = False) -> None:
        """Add the period's part of the journal, as much before it as its first penalty needs, and all later clearings."""
        self._last_day = LAST_DAY if has_vouchers else self._until
        first, lead = await self._first_place(pages, view.head.place), PAGE
        while not await self._read_again(max(first - lead, 1), pages, view):
            if lead >= first:
                raise ChainError("the journal settles an escrow that it lacks")
            lead *= 8
        self.balance_micro = sum(view.accounts[self._account])
        self.add_books()

    async def read_on(self, first: int, pages: Pages, view: View) -> Self:
        """Add the entries from `first` on to all earlier ones. Return a copy that includes the books, so this one can go on."""
        if self._account not in view.accounts:
            raise ChainError(f"has no account {self._account[:8]} yet")
        await (self._read_again if first == 1 else self._read_from)(first, pages, view)
        whole = copy(self)
        whole.sums = deepcopy(self.sums)
        whole.differences = defaultdict(int)
        whole.add_books()
        return whole

    def add_books(self) -> None:
        """Complete the sums of the journal, once."""
        for day, model, cost in self._books.gpu_costs():
            self.sums[day, model, ""]["gpu_cost"] += round(cost * MICRO)
        for day, model, peer, is_sale, requests, *usage in self._books.free_trades():
            self._add_requests((day, model, peer), "sold" if is_sale else "bought", requests, Usage(*usage))
        tabs = {tab.series: tab for tab in self._books.tabs(self.genesis.domain.ledger, self._since)}
        for series in tabs.keys() | self._presented.keys():
            if self._since <= series.day <= self._until:
                self._add_vouchers(tabs.get(series) or Tab(series), self._presented.get(series))
        for day, model, peer, is_sale, micro in self._books.standby_charges():
            if sums := self.sums.get((day, model, peer)):  # the books may hold a bill that was not paid
                charge, amount = ("standby_received", "earned") if is_sale else ("standby_paid", "spent")
                sums[charge] = min(micro, sums[amount])

    def _add_vouchers(self, tab: Tab, presented: PresentedVoucher | None) -> None:
        """Count a signed total for its day. What the books do not explain has no model."""
        series = tab.series
        is_payer = series.payer == self._account
        peer = series.payee if is_payer else series.payer
        paid_micro = presented.paid_micro if presented else 0
        total_micro = max(tab.total_micro, paid_micro)
        self.differences["uncleared, and included above: owed " + ("to" if is_payer else "by"), peer] += total_micro - paid_micro
        self.differences["unsigned or disputed, and left out: billed to", peer] += max(tab.billed_micro - total_micro, 0)
        if series.purpose == FEE:
            self.sums[series.day, "", ""]["penalties"] += total_micro if is_payer else -total_micro
            return
        count, money = ("bought", "spent") if is_payer else ("sold", "earned")
        requests = max((one.voucher.requests for one in (tab, presented) if one and one.voucher), default=0)
        for model, booked, amount_micro, unverified_micro, *usage in self._books.tab_trades(self.genesis.domain.ledger, series):
            signed_micro, signed = min(amount_micro, total_micro), min(booked, requests)
            self._add_requests((series.day, model, peer), count, signed, Usage(*usage))
            self.sums[series.day, model, peer].update({money: signed_micro}, unverified=unverified_micro)
            total_micro -= signed_micro
            requests -= signed
        if total_micro or requests:
            self.sums[series.day, "", peer].update({money: total_micro, count: requests})

    def _clear(self, voucher: Voucher, result: ClearingResult) -> None:
        series = voucher.series
        if self._account in (series.payer, series.payee):
            if series in self._presented:
                voucher = max(voucher, self._presented[series].voucher, key=lambda one: one.total_micro)
            self._presented[series] = PresentedVoucher(voucher, result.paid_micro)
            self._expect(result.moved_micro if series.payee == self._account else -result.moved_micro)

    def notes(self) -> list[str]:
        names = self._books.names()
        return [
            f"{what} {printable(names.get(peer, 'peer'))} ({peer[:8]}): {micro / MICRO:.6f} credits\n"
            for (what, peer), micro in sorted(self.differences.items())
            if micro
        ]

    async def _first_place(self, pages: Pages, head: int) -> int:
        """Find the period's first entry by bisection."""
        low, high = 1, head + 1
        while self._since and low < high:
            middle = (low + high) // 2
            [entry] = await pages(middle, 1)
            if self.genesis.day(entry.at_us) < self._since:
                low = middle + 1
            else:
                high = middle
        return low

    async def _read_again(self, start: int, pages: Pages, view: View) -> bool:
        self.sums.clear()
        self._holds.clear()
        self._penalty_day = ""
        self._expected_micro = self.genesis.endowment_micro if start == 1 else None
        return await self._read_from(start, pages, view)

    async def _read_from(self, start: int, pages: Pages, view: View) -> bool:
        """Sum up the journal from `start`; return False if a penalty needs an earlier balance."""
        for first in range(start, view.head.place + 1, PAGE):
            entries = await pages(first, min(PAGE, view.head.place + 1 - first))
            for entry in entries:
                if entry.accepted:
                    self._add(entry, orjson.loads(entry.body))
                if entry.account == self._account and not self._reconcile(entry.at_us, sum(entry.after)):
                    return False
            open_days = [self.genesis.day(entries[-1].at_us), self._penalty_day, *(day for day, _ in self._holds.values())]
            if min(filter(None, open_days)) > self._last_day:
                return True
        return self._reconcile(view.head.at_us, sum(view.accounts[self._account]))

    def _add(self, entry: ChainEntry, transaction: dict[str, Any]) -> None:
        kind, terms = transaction["kind"], transaction.get("terms", {})
        if kind == "payout":  # it counts as the payee's own confirmation
            kind = "confirm"
            entry = entry._replace(account=terms["payee"])
        is_payer = entry.account == self._account
        change_micro = terms.get("amount_micro", 0) * (-1 if is_payer else 1)
        credited = terms.get("payer" if kind == "confirm" else "payee")  # a settlement returns credit to the payer of the money
        if kind in {"hold", "pay", "confirm"} and (is_payer or credited == self._account):
            day, peer = self.genesis.day(entry.at_us), credited if is_payer else entry.account
            if kind == "hold":
                self._holds[terms["hold_id"]] = day, peer
            else:
                self.sums[day, "", peer]["transfers" if kind == "pay" else "settlements"] += change_micro
                self._expect(change_micro)
        elif kind == "hold":
            self._others_holds.add(terms["hold_id"])
        elif kind == "line" and terms["member"] == self._account:
            self._expect(terms["change_micro"])
        elif kind == "clear":
            self._clear(Voucher(**terms["voucher"]), ClearingResult.from_reason(entry.reason))
        elif kind == "settle":
            self._settle(entry, terms, change_micro)
        elif kind == "duel" and self._account.encode() in entry.body:
            self._penalty_day = self.genesis.day(entry.at_us)
        elif kind == "expire":
            for hold_id in transaction["holds"]:
                self._holds.pop(hold_id, None)

    def _settle(self, entry: ChainEntry, terms: dict[str, Any], change_micro: int) -> None:
        is_payer, hold = entry.account == self._account, self._holds.pop(terms["hold_id"], None)
        if entry.reason == "late":
            if is_payer or node_id(bytes.fromhex(terms["deadline"]["public"])) == self._account:
                self._penalty_day = self.genesis.day(entry.at_us)
        elif hold and change_micro:
            hold_id = terms["hold_id"].removesuffix(RENEWED)
            model, usage = self._books.trade(hold_id) or ("", Usage(0, 0, terms["tokens"]))
            key = hold[0], model, hold[1]
            self._add_requests(key, "bought" if is_payer else "sold", 1, usage)
            self.sums[key]["spent" if is_payer else "earned"] += abs(change_micro)
            if is_payer and self._books.is_unverified(hold_id):
                self.sums[key]["unverified"] -= change_micro
            self._expect(change_micro)
        elif change_micro and terms["hold_id"] not in self._others_holds:  # it began before the entries read
            self._expected_micro = None
        self._others_holds.discard(terms["hold_id"])

    def _add_requests(self, key: tuple[str, str, str], column: str, count: int, usage: Usage) -> None:
        self.sums[key].update({column: count}, prompt_tokens=usage.prompt, cached_tokens=usage.cached, output_tokens=usage.output)

    def _expect(self, change_micro: int) -> None:
        if self._expected_micro is not None:
            self._expected_micro += change_micro

    def _reconcile(self, at_us: int, balance_micro: int) -> bool:
        """Late fees and duels show only in the next balance. Return False if the one before is needed, and unknown."""
        if self._expected_micro is None:
            if self._penalty_day and self._penalty_day >= self._since:
                return False
        elif balance_micro != self._expected_micro:
            self.sums[self._penalty_day or self.genesis.day(at_us), "", ""]["penalties"] += self._expected_micro - balance_micro
        self._expected_micro = balance_micro
        self._penalty_day = ""
        return True

    def summary(self, credits_per_unit: float) -> dict[str, float]:
        """Return the amounts of the summary, in currency, and the requests sold and bought."""
        totals = Counter(dict.fromkeys(MONEY, 0))
        for (day, _, _), sums in self.sums.items():
            if self._since <= day <= self._until:
                totals.update(sums)
        counts = {key: totals[key] for key in ("sold", "bought")}
        return worth.amounts(totals, self._books.engine_costs(self._since, self._until), credits_per_unit) | counts

    def figures(self, credits_per_unit: float) -> dict[str, str]:
        """The same, as the command prints it."""
        summary = self.summary(credits_per_unit)
        return worth.figures(summary) | {key: f"{summary[key]:,}" for key in ("sold", "bought")}

    def rows(self, by: Sequence[str]) -> list[list[str]]:
        """Return the cells of each group: those of `by`, COUNTS and MONEY."""
        names = self._books.names()
        groups: defaultdict[tuple[str, ...], Counter[str]] = defaultdict(Counter)
        for (day, model, peer), sums in self.sums.items():
            labels = {
                "day": day,
                "month": day[:7],
                "model": model,
                "peer": f"{names[peer]} ({peer[:8]})" if peer in names else peer,
            }
            if self._since <= day <= self._until:
                groups[tuple(labels[key] for key in by)].update(sums)
        rows = []
        for group, sums in sorted(groups.items()):
            sums["net"] = sums["earned"] - sums["spent"] - sums["penalties"] - sums["gpu_cost"]
            texts = [printable(label) for label in group]
            rows.append([*texts, *(str(sums[name]) for name in COUNTS), *(f"{sums[name] / MICRO:.6f}" for name in MONEY)])
        return rows


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--by", default=",".join(KEYS), metavar="KEY,KEY", help="what to group by: day, month, model, peer (default: %(default)s)"
    )
    add_period_arguments(parser)
    add_format_arguments(parser)
    control.add_node_arguments(parser)


def add_format_arguments(parser: argparse.ArgumentParser, what: str = "CSV instead of a table") -> None:
    formats = parser.add_mutually_exclusive_group()
    formats.add_argument("--csv", action="store_true", help=f"print {what}")
    formats.add_argument("--json", action="store_true", help="print everything as one JSON object")
    parser.add_argument("--excel", action="store_true", help="print CSV with the byte order mark that Excel needs to read UTF-8")


def add_period_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--since", metavar="YYYY-MM[-DD]", help="the first day or month, in UTC (default: all days)")
    parser.add_argument("--until", metavar="YYYY-MM[-DD]", help="the last day or month, which is included")


def _parse_day(place: str, text: str, day_of_month: str) -> str:
    """Return a bound that compares with ISO dates; a month gets `day_of_month`."""
    try:
        if re.fullmatch(r"\d{4}-\d\d", text):
            return date.fromisoformat(f"{text}-01").isoformat()[:8] + day_of_month
        return date.fromisoformat(text).isoformat()
    except ValueError:
        raise UserError(f"{place} must be a day or a month, got {text[:100]!r}; write it as 2030-12-31 or 2030-12") from None


def parse_period(args: argparse.Namespace) -> tuple[str, str]:
    return period_of(args.since, args.until, "command line", "--")


def period_of(since: str | None, until: str | None, place: str, dashes: str = "") -> tuple[str, str]:
    """Return the bounds of a period, which compare with ISO dates. `place` and `dashes` are for errors."""
    first = _parse_day(f"{place}: {dashes}since", since, "01") if since else ""
    last = _parse_day(f"{place}: {dashes}until", until, "31") if until else LAST_DAY
    if last < first:
        raise UserError(f"{place}: {dashes}until must not be before {dashes}since {since}, got {until}; swap them")
    return first, last


def node_folder(args: argparse.Namespace, settings: NodeSettings) -> Path:
    data_dir = Path(args.data_dir or settings.data_dir)
    if not (data_dir / "node.key").is_file():
        raise UserError(f"{data_dir}/node.key: does not exist; name the node's folder by --data-dir, or its settings by --config")
    return data_dir


def run(args: argparse.Namespace) -> int:
    by = args.by.split(",")
    if not set(by) <= {"month", *KEYS}:
        raise UserError(
            f"command line: --by must list some of month, {', '.join(KEYS)}, got {args.by!r}; write it as --by day,peer"
        )
    since, until = parse_period(args)
    settings = command_settings(args.config, args.data_dir)
    data_dir = node_folder(args, settings)
    with closing(Books(data_dir)) as books:
        statement = asyncio.run(read_statement(settings, data_dir, books, since, until))
        if args.json:
            _print_json(statement, by, args, asyncio.run(network_rate(args.config, data_dir, statement.genesis)))
        elif args.csv or args.excel:
            _print_csv(statement, by, for_excel=args.excel)
            sys.stderr.writelines(statement.notes())
        else:
            rate = asyncio.run(network_rate(args.config, data_dir, statement.genesis))
            unknown = f"{data_dir} lacks the network's rate; for a summary in currency, start the node or name its --config\n\n"
            sys.stdout.write(worth.summary(statement.figures(rate), rate) if rate else unknown)
            _print_table(statement, by)
    return 0


async def require_saved_books(data_dir: Path, until: str) -> None:
    """Have a running node save its books. Raises BooksError if they still lack a part of the period."""
    day = ""
    with suppress(UserError):
        day = await control.command(data_dir, "unsaved_since")
    if "" < day <= until:
        raise BooksError(describe_unsaved(data_dir, day))


async def read_statement(settings: NodeSettings, data_dir: Path, books: Books, since: str, until: str) -> Statement:
    account = load(data_dir / "node.key").id
    await require_saved_books(data_dir, until)
    try:
        async with open_journal(settings, data_dir) as journal:
            if account not in journal.view.accounts:
                raise UserError(f"ledger: has no account {account[:8]}; start the node of {data_dir}, which opens it")
            statement = Statement(account, journal.genesis, books, since, until)
            await statement.read(journal.pages, journal.view, has_vouchers=journal.vouchers is not None)
    except BooksError:
        raise
    except (OSError, ChainError) as error:
        raise UserError(f"ledger: {error}; a statement needs the journal, including its archive") from None
    return statement


@asynccontextmanager
async def open_journal(settings: NodeSettings, data_dir: Path) -> AsyncIterator[Journal]:
    """Read the journal through the running node, or from its data folder if the node or its keeper does not answer."""
    roster = Roster.load(data_dir) if (data_dir / NETWORK_FILE).exists() else None
    has_vouchers = bool(roster and roster.vouchers)
    path = ledger_file(data_dir)
    try:
        url = await control.command(data_dir, "ledger_url")
        absent = "keeper" if roster and not url else ""
    except UserError:
        if not path.exists():
            raise
        url = ""
        absent = "node"
    if absent:
        sys.stderr.write(f"the {absent} does not answer, so this statement ends where {path} does\n")
    if not url:  # also if the node serves its ledger to nobody
        store = SqliteStore(path, make=False)
        try:
            pages, view = await read_store(store)
            genesis = read_genesis((await store.journal(0, 1))[0].body)
            if _has_left(data_dir, genesis):
                sys.stderr.write(
                    f"warning: {path} is from before this node joined another network; start the node to read that one\n"
                )
            elif roster and roster.keeper != load(data_dir / "node.key").id:
                sys.stderr.write(f"{describe_age(path, genesis, view.head)}\n")
            yield Journal(genesis, view, pages, store.signed_by, store.vouchers if has_vouchers else None)
        finally:
            await store.close()
        return
    async with command_client(settings, url) as client:
        genesis = read_genesis((await read_entries(client, url, 0, 1))[0].body)
        pages, view = await read_remote(client, url, genesis)
        yield Journal(
            genesis,
            view,
            pages,
            partial(read_signed_by, client, url),
            partial(read_vouchers, client, url) if has_vouchers else None,
        )


async def read_store(store: Store) -> tuple[Pages, View]:
    head, rows, _ = await store.holdings(0)
    return store.journal, View(head, head.at_us, with_unbonded_stake(rows, head.at_us))


async def read_remote(client: HttpClient, url: str, genesis: Genesis) -> tuple[Pages, View]:
    accounts = await read_json(client, "GET", f"{url}{PREFIX}accounts?since=0", b"")  # clears nothing
    return partial(read_entries, client, url), read_view(accounts, genesis, "0")


async def network_rate(config: Path | None, data_dir: Path, genesis: Genesis) -> float | None:
    """Return the credits per unit of currency by the running node, or else by its folder; None if that does not say."""
    with suppress(UserError):
        return float(await control.command(data_dir, "credits_per_unit"))
    if stored := stored_rate(data_dir, bytes.fromhex(genesis.public)):
        return stored.credits_per_unit
    if not (config or stored_overrides(data_dir)):
        return None
    return own_rate(command_plan(config, data_dir), with_policy=True)


def ledger_file(data_dir: Path) -> Path:
    """Return a member's copy of the ledger, or else the folder's own ledger."""
    genesis = Roster.load(data_dir).genesis if (data_dir / NETWORK_FILE).exists() else ""
    path = copy_path(data_dir, read_genesis(genesis.encode())) if genesis else None
    return path if path and path.exists() else data_dir / FILE


def _has_left(data_dir: Path, genesis: Genesis) -> bool:
    """Return whether the node last used another ledger than the one in its folder."""
    if (data_dir / NETWORK_FILE).exists():
        return genesis.public not in Roster.load(data_dir).genesis
    rate = SignedRate.load(data_dir)
    return not rate.is_signed_by(bytes.fromhex(genesis.public)) if rate else joined_url(data_dir) is not None


def _print_json(statement: Statement, by: Sequence[str], args: argparse.Namespace, rate: float | None) -> None:
    kinds = dict.fromkeys(by, str) | dict.fromkeys(COUNTS, int) | dict.fromkeys(MONEY, float)
    rows = [{key: kinds[key](cell) for key, cell in zip((*by, *COUNTS, *MONEY), row, strict=True)} for row in statement.rows(by)]
    print_json(
        {
            "since": args.since,
            "until": args.until,
            "credits_per_unit": rate,
            "summary": statement.summary(rate) if rate else None,
            "rows": rows,
            "ledger_balance": statement.balance_micro / MICRO,
            "notes": [note.strip() for note in statement.notes()],
        }
    )


def _print_csv(statement: Statement, by: Sequence[str], *, for_excel: bool) -> None:
    head = [*by, *COUNTS, *MONEY]
    rows = [
        [csv_text(cell) if key in ("model", "peer") else cell for key, cell in zip(head, row, strict=True)]
        for row in statement.rows(by)
    ]
    print_csv([head, *rows], has_byte_order_mark=for_excel)


def _print_table(statement: Statement, by: Sequence[str]) -> None:
    head = [*by, *(name.removesuffix("_tokens") for name in COUNTS), *MONEY]
    totals = [["total", *[" "] * (len(by) - 1), *row] for row in statement.rows(())]
    rows = [[cell or "-" for cell in row] for row in (head, *statement.rows(by), *totals)]
    print_table(rows, text_columns=len(by))
    sys.stdout.writelines(statement.notes())
    sys.stdout.write(f"balance in the ledger, with stake and escrow: {statement.balance_micro / MICRO:.6f} credits\n")
