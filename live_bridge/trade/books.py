"""What a node records of its trade beyond the ledger: models, tokens, GPU cost, and its spending against the budget."""

import logging
import sqlite3
import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import closing
from dataclasses import astuple, dataclass
from pathlib import Path
from tempfile import mkdtemp
from typing import Any, NamedTuple, Self

import orjson

from live_bridge.errors import UserError
from live_bridge.execution.framing import Deadline, Delivery
from live_bridge.ledger.sqlite import is_damaged
from live_bridge.ledger.transactions import Settle
from live_bridge.ledger.vouchers import Series, Voucher
from live_bridge.observability.usage_store import FILE as USAGE_FILE
from live_bridge.trade.asks import Usage
from live_bridge.trade.tabs import Tab
from live_bridge.trade.worth import EngineCosts
from wwwserve.atomic_io import temporary_folder
from wwwserve.market.market_config import MICRO

FILE = "books.sqlite"
DAMAGED_PREFIX = "books-damaged-"
_LOG = logging.getLogger(__name__)
_TABLES = """
PRAGMA journal_mode = WAL;
PRAGMA synchronous = NORMAL;
CREATE TABLE IF NOT EXISTS trades (
    hold_id TEXT PRIMARY KEY, model TEXT, prompt INTEGER, cached INTEGER, output INTEGER
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS unsettled (
    hold_id TEXT PRIMARY KEY, payee TEXT, day TEXT, held_micro INTEGER, owed_micro INTEGER
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS settlements (
    hold_id TEXT PRIMARY KEY, journal TEXT, payee TEXT, terms BLOB, day TEXT, state TEXT, sequence INTEGER, place INTEGER
);
CREATE INDEX IF NOT EXISTS settlements_by_place ON settlements (journal, state, place);
CREATE INDEX IF NOT EXISTS settlements_by_day ON settlements (day) WHERE state = 'verified';
CREATE TABLE IF NOT EXISTS unverified (hold_id TEXT PRIMARY KEY) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS free_trades (
    day TEXT, model TEXT, peer TEXT, is_sale INTEGER, requests INTEGER, prompt INTEGER, cached INTEGER, output INTEGER,
    PRIMARY KEY (day, model, peer, is_sale)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS spending (day TEXT PRIMARY KEY, micro INTEGER) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS gpu_costs (day TEXT, model TEXT, credits REAL, PRIMARY KEY (day, model)) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS engine_costs (day TEXT PRIMARY KEY, credits REAL, actual REAL, always_on REAL) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS engine_bills (is_dry_run INTEGER PRIMARY KEY, spent REAL, always_on REAL);
CREATE TABLE IF NOT EXISTS own_use (day TEXT PRIMARY KEY, output INTEGER) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS own_prompts (day TEXT PRIMARY KEY, tokens INTEGER) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS former_use (
    member TEXT, day TEXT, output INTEGER, gpu_cost REAL, PRIMARY KEY (member, day)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS losses (day TEXT PRIMARY KEY) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS net_spending (hour INTEGER PRIMARY KEY, credits REAL);
CREATE TABLE IF NOT EXISTS names (peer TEXT PRIMARY KEY, name TEXT) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS tabs (
    ledger TEXT, payer TEXT, payee TEXT, day TEXT, purpose TEXT, voucher BLOB, billed INTEGER, presented INTEGER, paid INTEGER,
    uncleared INTEGER, PRIMARY KEY (ledger, day, payer, payee, purpose)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS tab_trades (
    ledger TEXT, payer TEXT, payee TEXT, day TEXT, model TEXT, requests INTEGER, micro INTEGER, unverified INTEGER,
    prompt INTEGER, cached INTEGER, output INTEGER, PRIMARY KEY (ledger, day, payer, payee, model)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS standby_accounts (peer TEXT, is_sale INTEGER, due REAL, PRIMARY KEY (peer, is_sale)) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS standby_charges (
    day TEXT, model TEXT, peer TEXT, is_sale INTEGER, micro INTEGER, PRIMARY KEY (day, model, peer, is_sale)
) WITHOUT ROWID;
"""
_ADD_SPENDING = "INSERT INTO spending VALUES (?, ?) ON CONFLICT (day) DO UPDATE SET micro = micro + excluded.micro"
_RAISE_SPENDING = "INSERT INTO spending VALUES (?, ?) ON CONFLICT (day) DO UPDATE SET micro = max(micro, excluded.micro)"
_ADD_GPU_COST = "INSERT INTO gpu_costs VALUES (?, ?, ?) ON CONFLICT (day, model) DO UPDATE SET credits = credits + excluded.credits"
_ADD_ENGINE_COSTS = """
INSERT INTO engine_costs VALUES (?, ?, ?, ?) ON CONFLICT (day) DO UPDATE SET
credits = credits + excluded.credits, actual = actual + excluded.actual, always_on = always_on + excluded.always_on
"""
_ADD_ENGINE_BILL = """
INSERT INTO engine_bills VALUES (?, ?, ?) ON CONFLICT (is_dry_run) DO UPDATE SET
spent = spent + excluded.spent, always_on = always_on + excluded.always_on
"""
_DAYS_WITH_COSTS = "SELECT day FROM gpu_costs UNION SELECT day FROM engine_costs"
_ADD_OWN_USE = f"""
INSERT INTO own_use VALUES (?1, CASE WHEN ?1 IN ({_DAYS_WITH_COSTS}) THEN NULL ELSE ?2 END)
ON CONFLICT (day) DO UPDATE SET output = output + ?2
"""  # noqa: S608 - constants only
"""A day that has costs before it has any use was begun by a release that did not count it, and stays NULL."""
_ADD_OWN_PROMPTS = "INSERT INTO own_prompts VALUES (?, ?) ON CONFLICT (day) DO UPDATE SET tokens = tokens + excluded.tokens"
_ADD_NET_SPENDING = "INSERT INTO net_spending VALUES (?, ?) ON CONFLICT (hour) DO UPDATE SET credits = credits + excluded.credits"
_ADD_TRADE = "INSERT OR IGNORE INTO trades VALUES (?, ?, ?, ?, ?)"
_ADD_FREE_TRADE = """
INSERT INTO free_trades VALUES (?, ?, ?, ?, 1, ?, ?, ?) ON CONFLICT (day, model, peer, is_sale) DO UPDATE SET
requests = requests + 1, prompt = prompt + excluded.prompt, cached = cached + excluded.cached, output = output + excluded.output
"""
_ADD_TAB_TRADE = """
INSERT INTO tab_trades VALUES (?, ?, ?, ?, ?, 1, ?, ?, ?, ?, ?) ON CONFLICT (ledger, day, payer, payee, model) DO UPDATE SET
requests = requests + 1, micro = micro + excluded.micro, unverified = unverified + excluded.unverified,
prompt = prompt + excluded.prompt, cached = cached + excluded.cached, output = output + excluded.output
"""
_ADD_STANDBY_CHARGE = """
INSERT INTO standby_charges VALUES (?, ?, ?, ?, ?) ON CONFLICT (day, model, peer, is_sale) DO UPDATE SET
micro = micro + excluded.micro
"""
_CLOSE_SPENDING = """
INSERT INTO spending SELECT day, ? - held_micro FROM unsettled WHERE hold_id = ?
ON CONFLICT (day) DO UPDATE SET micro = micro + excluded.micro
"""
_MAX_UNWRITTEN = 100_000
_MANY_UNWRITTEN, _RETRY_S = 1000, 5.0
_Statement = tuple[str, tuple[object, ...]]


def day_of(unix_s: float) -> str:
    return time.strftime("%Y-%m-%d", time.gmtime(unix_s))


def backup(data_dir: Path, folder: Path, name: str = FILE) -> None:
    """Copy a node's books or another of its databases, if that exists, also while the node runs."""
    source, target = data_dir / name, folder / name
    if not source.exists():
        return
    try:
        with temporary_folder(target) as scratch:
            part = scratch / name
            part.touch(0o600)
            with closing(sqlite3.connect(source)) as books, closing(sqlite3.connect(part)) as copy:
                books.backup(copy)
            part.replace(target)
    except (OSError, sqlite3.Error) as error:
        raise UserError(f"{target}: cannot copy {source} there: {error}; repeat the backup into a new folder") from None


def _decode_settlement(text: bytes) -> Settle:
    fields = orjson.loads(text)
    delivery = fields.pop("delivery")
    deadline = fields.pop("deadline")
    return Settle(**fields, delivery=delivery and Delivery(**delivery), deadline=deadline and Deadline(**deadline))


def describe_unsaved(data_dir: Path | str, day: str) -> str:
    return (
        f"{Path(data_dir, FILE)}: the node has not been able to write it since {day}, so it lacks costs that the node keeps in "
        "memory; make room on its disk, or check its permissions"
    )


class BooksError(UserError, OSError):
    """The books cannot be read."""


class OpenEscrow(NamedTuple):
    """An escrow of this node that the ledger has not settled yet."""

    hold_id: str
    payee: str
    day: str  # whose budget it uses
    held_micro: int
    owed_micro: int = 0


class Trade(NamedTuple):
    """One answer and its price."""

    model: str
    usage: Usage
    amount_micro: int
    is_verified: bool = True  # the buyer could count its tokens


@dataclass
class Turnover:
    """Paid requests and credits since the start of the node."""

    sales: int = 0
    earned: float = 0.0  # as billed; the ledger says what was paid
    purchases: int = 0
    spent: float = 0.0
    late_fees: float = 0.0  # received, less paid
    gpu_cost: float = 0.0


class Books:
    """An SQLite file in the data folder. Each change survives a crash of the process; a full disk stops no request."""

    def __init__(self, data_dir: Path | None = None, unix_s: Callable[[], float] = time.time) -> None:
        """Without a folder, the books last as long as the process."""
        self._path = data_dir / FILE if data_dir else ":memory:"
        self._unix_s = unix_s
        self.is_failing = False
        self._unwritten: list[_Statement] = []
        self._retry_s = 0.0
        self.turnover = Turnover()
        self.reserved_micro = 0
        """For running purchases by voucher. They end with the process, so this is not stored."""
        try:
            is_lost = False
            if data_dir and not Path(self._path).exists():
                is_lost = (data_dir / USAGE_FILE).exists()
                Path(self._path).touch(0o600)
            self._db = sqlite3.connect(self._path)
            self._db.executescript(_TABLES)
            if is_lost:
                self._write(("INSERT OR IGNORE INTO losses VALUES (?)", (self.today,)))
        except (OSError, sqlite3.Error) as error:
            raise self._unusable(error) from None

    @classmethod
    def detached(cls, unix_s: Callable[[], float] = time.time) -> Self:
        """Return empty books that store nothing until `attach`."""
        books = cls(None, unix_s)
        books._db.execute("PRAGMA query_only = ON")
        books.is_failing = True
        return books

    def attach(self, data_dir: Path) -> None:
        """Continue with a folder's books, or raise OSError. Damaged ones move to a folder within it, and new ones begin."""
        if (data_dir / FILE).exists() and is_damaged(data_dir / FILE):
            folder = Path(mkdtemp(prefix=DAMAGED_PREFIX, dir=data_dir))
            for path in sorted(data_dir.glob(f"{FILE}*"), reverse=True):  # no new file may begin beside the old log
                path.rename(folder / path.name)
        stored = Books(data_dir)
        self._db.close()
        self._db = stored._db
        self._path = stored._path
        self.is_failing = False

    def _unusable(self, reason: object) -> BooksError:
        way_out = "restore it, or delete it, which loses the models and GPU costs of statements"
        if "LOCK" in getattr(reason, "sqlite_errorname", "") or str(reason) == "database is locked":
            way_out = "close any other program that has it open; if its file system has no locks, move data_dir to a local disk"
        return BooksError(f"{self._path}: cannot be used: {reason}; {way_out}")

    def _read(self, sql: str, values: tuple[object, ...] = ()) -> list[Any]:
        try:
            return self._db.execute(sql, values).fetchall()
        except sqlite3.Error as error:
            raise self._unusable(error) from None

    def close(self) -> None:
        self._db.close()

    def _write(self, *statements: _Statement, keep: bool = False) -> bool:
        """Execute statements in one transaction; return whether they are stored. With `keep`, later writes repeat failed ones."""
        if len(self._unwritten) > _MANY_UNWRITTEN and time.monotonic() < self._retry_s:  # repeating them all blocks the node
            self._keep(statements if keep else ())
            return False
        try:
            with self._db:
                for sql, values in (*self._unwritten, *statements):
                    self._db.execute(sql, values)
        except sqlite3.Error as error:
            if not self.is_failing:
                _LOG.warning("%s: cannot be written: %s; a node with a budget buys nothing until it can", self._path, error)
            self.is_failing = True
            self._retry_s = time.monotonic() + _RETRY_S
            self._keep(statements if keep and isinstance(error, sqlite3.OperationalError) else ())
        else:
            self.is_failing = False
            self._unwritten.clear()
        return not self.is_failing

    def _keep(self, statements: tuple[_Statement, ...]) -> None:
        if len(self._unwritten) < _MAX_UNWRITTEN:
            self._unwritten += statements

    @property
    def today(self) -> str:
        return day_of(self._unix_s())

    def spent_today_micro(self) -> int:
        """Return today's payments, plus what running purchases hold."""
        return self.reserved_micro + sum(
            int(row[0]) for row in self._read("SELECT micro FROM spending WHERE day = ?", (self.today,))
        )

    def held_today_micro(self) -> int:
        """Return the part of that which running purchases hold."""
        return self.reserved_micro + int(self._read("SELECT total(held_micro) FROM unsettled WHERE day = ?", (self.today,))[0][0])

    def raise_spending(self, day: str, escrows_micro: Mapping[str, int], vouchers_micro: int) -> bool:
        """Count at least these payments for a day, besides its open escrows; return whether that is stored."""
        held = {escrow.hold_id: escrow.held_micro for escrow in self.unsettled() if escrow.day == day}
        total_micro = sum({**escrows_micro, **held}.values()) + vouchers_micro
        return self._write((_RAISE_SPENDING, (day, total_micro)))

    def open_purchase(self, escrow: OpenEscrow) -> bool:
        """Count a whole escrow as spent until it is settled; return whether that is stored."""
        spending = _ADD_SPENDING, (escrow.day, escrow.held_micro)
        return self._write(("INSERT INTO unsettled VALUES (?, ?, ?, ?, ?)", escrow), spending, keep=True)

    def record_debt(self, hold_id: str, model: str, usage: Usage, owed_micro: int, *, is_verified: bool = True) -> None:
        debt = "UPDATE unsettled SET owed_micro = ? WHERE hold_id = ?", (owed_micro, hold_id)
        marks = [] if is_verified else [("INSERT OR IGNORE INTO unverified VALUES (?)", (hold_id,))]
        self._write((_ADD_TRADE, (hold_id, model, *usage)), debt, *marks, keep=True)

    def is_unverified(self, hold_id: str) -> bool:
        return bool(self._read("SELECT 1 FROM unverified WHERE hold_id = ?", (hold_id,)))

    def close_purchase(self, hold_id: str, paid_micro: int) -> None:
        """Return the rest of an escrow to the budget of its day."""
        self._write((_CLOSE_SPENDING, (paid_micro, hold_id)), ("DELETE FROM unsettled WHERE hold_id = ?", (hold_id,)), keep=True)
        if paid_micro:
            self.turnover.purchases += 1
            self.turnover.spent += paid_micro / MICRO

    def unsettled(self) -> list[OpenEscrow]:
        return [OpenEscrow(*row) for row in self._read("SELECT * FROM unsettled")]

    def save_settlement(self, journal: str, payee: str, terms: Settle, sequence: int = 0, place: int = 0) -> None:
        """An escrow's settlement is pending, then confirmed by a receipt with its `place`, and then verified in the journal."""
        row = terms.hold_id, journal, payee, orjson.dumps(terms), self.today, "confirmed" if place else "pending", sequence, place
        self._write(("REPLACE INTO settlements VALUES (?, ?, ?, ?, ?, ?, ?, ?)", row), keep=True)

    def settlement(self, hold_id: str) -> Settle | None:
        rows = self._read("SELECT terms FROM settlements WHERE hold_id = ?", (hold_id,))
        return _decode_settlement(rows[0][0]) if rows else None

    def pending_settlements(self, journal: str, limit: int) -> list[tuple[str, Settle]]:
        """Return payee and terms, except for open purchases, which submit their own."""
        query = """SELECT payee, terms FROM settlements WHERE journal = ? AND state = 'pending'
        AND hold_id NOT IN (SELECT hold_id FROM unsettled) LIMIT ?"""
        return [(payee, _decode_settlement(terms)) for payee, terms in self._read(query, (journal, limit))]

    def settlement_sequences(self, journal: str, *, is_verified: bool, limit: int = -1) -> dict[str, int]:
        """Return the sequence numbers of the latest verified or confirmed settlements, by escrow."""
        query = "SELECT hold_id, sequence FROM settlements WHERE journal = ? AND state = ? ORDER BY place DESC LIMIT ?"
        return dict(self._read(query, (journal, "verified" if is_verified else "confirmed", limit)))

    def mark_settlements(self, verified: Iterable[str], lost: Iterable[str]) -> bool:
        states = dict.fromkeys(verified, "verified") | dict.fromkeys(lost, "pending")
        update = "UPDATE settlements SET state = ? WHERE hold_id = ?"
        return self._write(*((update, (state, hold_id)) for hold_id, state in states.items()))

    def prune_settlements(self, keep_days: int) -> None:
        first_day = day_of(self._unix_s() - keep_days * 86_400)
        self._write(("DELETE FROM settlements WHERE state = 'verified' AND day < ?", (first_day,)))

    def record_sale(self, hold_id: str, model: str, usage: Usage, billed_micro: int) -> None:
        self._write((_ADD_TRADE, (hold_id, model, *usage)), keep=True)
        if billed_micro:
            self.turnover.sales += 1
            self.turnover.earned += billed_micro / MICRO

    def save_tab(self, ledger: str, tab: Tab, *more: _Statement, spent_micro: int = 0, keep: bool = True) -> bool:
        """Store a tab, and count spending against the budget of its day; return whether that has worked."""
        row = (
            ledger,
            *tab.series,
            orjson.dumps(tab.voucher),
            tab.billed_micro,
            tab.presented_micro,
            tab.paid_micro,
            tab.uncleared_micro,
        )
        spending = [(_ADD_SPENDING, (tab.series.day, spent_micro))] if spent_micro else []
        return self._write(("REPLACE INTO tabs VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?)", row), *spending, *more, keep=keep)

    def record_trade(self, ledger: str, tab: Tab, trade: Trade, *, is_sale: bool) -> None:
        """Store a trade by voucher, together with its tab. The seller names the tab's day, so the budget uses this node's own."""
        amounts = trade.amount_micro, 0 if trade.is_verified else trade.amount_micro
        add_trade = _ADD_TAB_TRADE, (ledger, *tab.series[:3], trade.model, *amounts, *trade.usage)
        if is_sale:
            self.save_tab(ledger, tab, add_trade)
            self.turnover.sales += 1
            self.turnover.earned += trade.amount_micro / MICRO
        else:
            self.save_tab(ledger, tab, add_trade, (_ADD_SPENDING, (self.today, trade.amount_micro)))
            self.turnover.purchases += 1
            self.turnover.spent += trade.amount_micro / MICRO

    def tabs(self, ledger: str, since: str = "") -> list[Tab]:
        """Return the tabs from the day `since` on, and all earlier ones that are uncleared."""
        tabs = []
        for _, *series, text, billed, presented, paid, _ in self._read(
            "SELECT * FROM tabs WHERE ledger = ? AND (day >= ? OR uncleared > 0)", (ledger, since)
        ):
            voucher = orjson.loads(text)
            tabs.append(Tab(Series(*series), voucher and Voucher(**voucher), billed, presented, paid))
        return tabs

    def tab_trades(self, ledger: str, series: Series) -> list[tuple[str, int, int, int, int, int, int]]:
        """Return model, requests, micro-credits, the unverified part of them, and the Usage."""
        query = "SELECT * FROM tab_trades WHERE ledger = ? AND payer = ? AND payee = ? AND day = ?"
        return [row[4:] for row in self._read(query, (ledger, *series[:3]))]

    def stage_standby(self, accounts: Iterable[tuple[str, bool, float]]) -> None:
        """Store `standby_accounts` with the next write, so that a payment and its account change together."""
        self._keep(tuple(("REPLACE INTO standby_accounts VALUES (?, ?, ?)", account) for account in accounts))

    def stage_standby_charge(self, day: str, model: str, peer: str, micro: int, *, is_sale: bool) -> None:
        """Likewise, store the part of a payment that exceeds the request's price."""
        self._keep(((_ADD_STANDBY_CHARGE, (day, model, peer, is_sale, micro)),))

    def flush(self) -> bool:
        return self._write()

    def standby_accounts(self) -> dict[tuple[str, bool], float]:
        """Return the credits that are due, by peer and by whether that peer owes them."""
        return {(peer, bool(is_sale)): due for peer, is_sale, due in self._read("SELECT * FROM standby_accounts")}

    def standby_charges(self) -> list[tuple[str, str, str, bool, int]]:
        """Return day, model, peer, whether this node sold, and micro-credits."""
        return self._read("SELECT * FROM standby_charges")

    def record_free_trade(self, model: str, peer: str, usage: Usage, *, is_sale: bool) -> None:
        """Count a request at price 0, of which the ledger has no payment."""
        self._write((_ADD_FREE_TRADE, (self.today, model, peer, is_sale, *usage)), keep=True)

    def free_trades(self) -> list[tuple[str, str, str, bool, int, int, int, int]]:
        """Return day, model, peer, whether this node sold, requests, and their Usage."""
        return self._read("SELECT * FROM free_trades")

    def trade(self, hold_id: str) -> tuple[str, Usage] | None:
        """Return the model and the tokens that an escrow has paid for."""
        rows = self._read("SELECT model, prompt, cached, output FROM trades WHERE hold_id = ?", (hold_id,))
        return next(((model, Usage(*usage)) for model, *usage in rows), None)

    def add_gpu_costs(
        self,
        credits_by_model: dict[str, float],
        day: str = "",
        costs: EngineCosts | None = None,
        output_tokens: int | None = None,
        prompt_tokens: int = 0,
    ) -> bool:
        """The tokens are those of the node's own users in the same time, on any engine."""
        day = day or self.today
        statements: list[_Statement] = [] if output_tokens is None else [(_ADD_OWN_USE, (day, output_tokens))]
        if prompt_tokens:
            statements.append((_ADD_OWN_PROMPTS, (day, prompt_tokens)))
        statements += [(_ADD_GPU_COST, (day, *item)) for item in credits_by_model.items()]
        if costs and costs.always_on:
            statements.append((_ADD_ENGINE_COSTS, (day, *astuple(costs))))
        return self._write(*statements)

    def engine_costs(self, since: str, until: str) -> EngineCosts:
        sql = "SELECT total(credits), total(actual), total(always_on) FROM engine_costs WHERE day BETWEEN ? AND ?"
        return EngineCosts(*self._read(sql, (since, until))[0])

    def add_engine_bill(self, spent: float, always_on: float, *, is_dry_run: bool) -> bool:
        """Unlike `engine_costs`, this counts every release as a saving, whether or not a peer replaces the engine."""
        return self._write((_ADD_ENGINE_BILL, (is_dry_run, spent, always_on)))

    def engine_bill(self, *, is_dry_run: bool) -> tuple[float, float]:
        """Return the sums of `spent` and `always_on`."""
        [sums] = self._read("SELECT total(spent), total(always_on) FROM engine_bills WHERE is_dry_run = ?", (is_dry_run,))
        return sums[0], sums[1]

    def engine_costs_by_day(self) -> dict[str, EngineCosts]:
        return {day: EngineCosts(*costs) for day, *costs in self._read("SELECT * FROM engine_costs")}

    def own_use(self) -> dict[str, int | None]:
        """Return the output tokens of the node's own users by day; None if it has run without counting them."""
        return dict.fromkeys(day for (day,) in self._read(_DAYS_WITH_COSTS)) | dict(self._read("SELECT * FROM own_use"))

    def own_tokens(self, since: str, until: str) -> tuple[int, int]:
        """Return the prompt and output tokens of those users, as far as they were counted."""
        query = """SELECT (SELECT total(tokens) FROM own_prompts WHERE day BETWEEN ?1 AND ?2),
        (SELECT total(output) FROM own_use WHERE day BETWEEN ?1 AND ?2)"""
        [(prompt, output)] = self._read(query, (since, until))
        return int(prompt), int(output)

    def lost_until(self) -> str:
        """Return the day on which these books have replaced lost ones; empty if they have not."""
        return str(self._read("SELECT max(day) FROM losses")[0][0] or "")

    def record_former_use(self, member: str, days: Iterable[tuple[str, int | None, float]]) -> None:
        """Keep the output tokens and the GPU cost (currency) that a leaving member has stated for each day."""
        rows = (("INSERT INTO former_use VALUES (?, ?, ?, ?)", (member, *day)) for day in days)
        self._write(("DELETE FROM former_use WHERE member = ?", (member,)), *rows, keep=True)

    def former_use(self, member: str) -> list[tuple[str, int | None, float]]:
        return self._read("SELECT day, output, gpu_cost FROM former_use WHERE member = ?", (member,))

    def gpu_costs(self) -> list[tuple[str, str, float]]:
        """Return day, model and credits."""
        return self._read("SELECT * FROM gpu_costs")

    def add_net_spending(self, hour: int, amount: float, *, keep_hours: int) -> bool:
        """Add to an hour of the ledger's clock. Hours in its future are from another ledger, and are dropped with the old ones."""
        prune = "DELETE FROM net_spending WHERE hour NOT BETWEEN ? AND ?", (hour - keep_hours, hour + 1)
        return self._write((_ADD_NET_SPENDING, (hour, amount)), prune)

    def net_spending(self) -> dict[int, float]:
        """Return credits spent minus earned, by hour."""
        return dict(self._read("SELECT * FROM net_spending"))

    def record_names(self, names: Iterable[tuple[str, str]]) -> None:
        self._write(*(("REPLACE INTO names VALUES (?, ?)", pair) for pair in set(names) - self.names().items()))

    def names(self) -> dict[str, str]:
        return dict(self._read("SELECT * FROM names"))
