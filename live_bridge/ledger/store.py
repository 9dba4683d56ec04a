"""The state of a ledger, the interface of a store that keeps it, and the store in memory.

A store loads the batch that a group of transactions reads and changes, applies the rules to it, and writes it back, in one database
transaction.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from heapq import heappop, heappush
from typing import Any, NamedTuple, Protocol, runtime_checkable

import orjson

from live_bridge.ledger.chain import Balances, ChainEntry, TransactionReceipt
from live_bridge.ledger.transactions import Clear, Confirm, Deliver, Duel, Hold, Line, Pay, Payout, Settle, VerifiedTransaction
from live_bridge.ledger.vouchers import PresentedVoucher, Voucher
from wwwserve.market.jit import record_class
from wwwserve.market.ledger import ACCOUNT

Account = record_class(ACCOUNT)
"""A record for the rules of wwwserve.market.ledger."""
OPEN, SETTLED, EXPIRED = 0, 1, 2


class HoldRow(NamedTuple):
    """An escrow, or a series of vouchers; see `row_of_voucher`."""

    origin: str
    hold_id: str
    payee: str
    held_micro: int
    expires_us: int
    purpose: str
    request: str
    state: int  # OPEN, SETTLED, EXPIRED
    paid_micro: int
    tokens: int  # tokens counted by the origin
    digest: str  # digest signed by the payee; empty without proof of delivery
    delivered_us: int  # when the payee submitted the digest itself; 0 = never
    ended_us: int
    duelled: int  # 1 after a duel about it was settled


def row_of_voucher(voucher: Voucher, paid_micro: int, at_us: int) -> HoldRow:
    """Store a series of vouchers like a settled escrow of its highest total. Only such rows expire at 0."""
    series = voucher.series
    head = series.payer, series.row_id, series.payee, voucher.total_micro, 0, series.purpose, series.day
    return HoldRow(*head, SETTLED, paid_micro, voucher.requests, f"{voucher.public}:{voucher.signature}", 0, at_us, 0)


def voucher_in(row: HoldRow) -> PresentedVoucher:
    public, _, signature = row.digest.partition(":")
    return PresentedVoucher(
        Voucher(public, row.payee, row.request, row.purpose, row.held_micro, row.tokens, signature), row.paid_micro
    )


class AccountRow(NamedTuple):
    account: str
    credit_micro: int
    stake_micro: int
    unbonding_micro: int
    escrow_micro: int
    tranches: str  # JSON: [[micro-credits, market s at which they are released], ...]


class Batch:
    """Accounts and holds by name, the head of the journal, and the rows to write."""

    def __init__(self, place: int, at_us: int, digest: bytes) -> None:
        """Start after the head of a journal.

        place    of the last entry
        at_us    time of this batch, market microseconds since the genesis, >= that of the last entry
        digest   of the last entry
        """
        self.place = place
        self.at_us = at_us
        self.digest = digest
        self.money: dict[str, Any] = {}
        self.holds: dict[str, HoldRow] = {}
        self.used: dict[tuple[str, int], ChainEntry] = {}
        self.due: list[str] = []
        self.entries: list[ChainEntry] = []
        self.touched_accounts: set[str] = set()
        self.touched_holds: set[str] = set()

    def changed_rows(self) -> list[AccountRow]:
        """Accounts to write, sorted by name: concurrent writers that lock rows in the same order cannot deadlock."""
        return [row_of(account, self.money[account]) for account in sorted(self.touched_accounts)]

    def changed_holds(self) -> list[HoldRow]:
        """Holds to write, sorted."""
        return [self.holds[key] for key in sorted(self.touched_holds)]


def balances(record: Any) -> Balances:
    return Balances(record.credit_micro, record.stake_micro, record.unbonding_micro, record.escrow_micro)


def row_of(account: str, record: Any) -> AccountRow:
    tranches = [[record.tranche_micro[k], record.tranche_s[k]] for k in range(record.tranches)]
    return AccountRow(account, *balances(record), orjson.dumps(tranches).decode() if tranches else "[]")


def record_of(row: AccountRow) -> Any:
    record: Any = Account()
    record.credit_micro, record.stake_micro = row.credit_micro, row.stake_micro
    record.unbonding_micro, record.escrow_micro = row.unbonding_micro, row.escrow_micro
    if row.tranches != "[]":
        for amount, free_s in orjson.loads(row.tranches):
            record.tranche_micro[record.tranches], record.tranche_s[record.tranches] = amount, free_s
            record.tranches += 1
    return record


def holds_of(transactions: Iterable[VerifiedTransaction]) -> set[str]:
    """Return the ids of the holds that these transactions may change."""
    keys: set[str] = set()
    for transaction in transactions:
        terms = transaction.signed.terms
        if isinstance(terms, (Hold, Settle, Deliver)):
            keys.add(terms.hold_id)
        elif isinstance(terms, Duel):
            keys |= {terms.hold_a, terms.hold_b}
        elif isinstance(terms, Clear):
            keys.add(terms.voucher.series.row_id)
    return keys


def accounts_of(transactions: Iterable[VerifiedTransaction], holds: Mapping[str, HoldRow]) -> set[str]:
    """Return the accounts that these transactions may change, given the holds that they change."""
    names: set[str] = set()
    for hold in holds.values():
        names |= {hold.origin, hold.payee}
    for transaction in transactions:
        names.add(transaction.account)
        terms = transaction.signed.terms
        if isinstance(terms, (Pay, Hold)):
            names.add(terms.payee)
        elif isinstance(terms, Clear):
            names.update(terms.voucher.series[:2])
        elif isinstance(terms, Line):
            names.add(terms.member)
        elif isinstance(terms, Confirm):
            names.add(terms.payer)
        elif isinstance(terms, Payout):
            names |= {terms.payer, terms.payee}
        elif isinstance(terms, Duel):
            names |= {terms.executor_a, terms.executor_b, *(vote.judge for vote in terms.judges)}
    return names


Apply = Callable[[Batch, Sequence[VerifiedTransaction]], list[TransactionReceipt]]
"""The function that applies transactions to a batch."""


class StoreError(OSError):
    """A store cannot read or write now. The result of the operation is unknown; the same transactions can be sent again."""


class DamagedArchiveError(StoreError):
    """An archive file lacks the transaction of entry `place`, or holds another one."""

    def __init__(self, place: int, text: str) -> None:
        super().__init__(text)
        self.place = place


class State(NamedTuple):
    """The whole state of a ledger at one moment."""

    head: ChainEntry
    rows: list[AccountRow]  # by account
    holds: list[HoldRow]  # by hold_id; includes ended ones


class Holdings(NamedTuple):
    """All accounts at one moment."""

    head: ChainEntry
    rows: list[AccountRow]  # by account
    due: bool  # whether a hold has expired at the requested time


class Store(Protocol):
    """A store. Several processes can share one, except the one in memory."""

    async def create(self, entry: ChainEntry) -> ChainEntry:
        """Write `entry` as entry 0 if the journal is empty; return entry 0."""

    async def write(
        self, transactions: Sequence[VerifiedTransaction], now_us: Callable[[], int], apply: Apply
    ) -> list[TransactionReceipt]:
        """Apply transactions in one database transaction; return once it is durable.

        now_us   returns market microseconds since the genesis; called inside the transaction, so that time never decreases
        errors   StoreError
        """

    async def head(self) -> ChainEntry:
        """Read the last entry."""

    async def journal(self, first: int, most: int) -> list[ChainEntry]:
        """Read up to `most` entries from height `first` on."""

    async def signed_by(self, signer: str, sequence: int, limit: int) -> list[ChainEntry]:
        """Read up to `limit` entries of one signer, in the order of their sequence numbers, from `sequence` on.

        Archived entries lack their transactions, except for CREDIT_KINDS.
        """

    async def vouchers(self, account: str, since: str) -> list[PresentedVoucher]:
        """Read the vouchers from or to an account from the day `since` on; without an account, all that are not paid in full."""

    async def state(self) -> State:
        """Read everything."""

    async def holdings(self, at_us: int) -> Holdings:
        """Read the accounts."""

    async def archive(self) -> None:
        """Move some old transactions out of the database, if it has many; `journal` still reads them."""

    async def close(self) -> None:
        """Close files and connections."""


TakeHolds = Callable[[Iterable[HoldRow]], None]


@runtime_checkable
class ScannableStore(Protocol):
    """A store whose holds may not fit into memory."""

    async def scan(self, take: TakeHolds) -> tuple[ChainEntry, list[AccountRow]]:
        """Read the state of one moment: hand the holds to `take`, and return the head and the accounts."""


class MemoryStore:
    """The store in memory, for tests and for markets that end with their process.

    It keeps rows as the other stores do, so that a failed batch has no partial effect.
    """

    def __init__(self) -> None:
        self._rows: dict[str, AccountRow] = {}
        self._holds: dict[str, HoldRow] = {}
        self._times: list[tuple[int, str]] = []  # heap of expiry times of holds that may be open
        self._used: dict[tuple[str, int], ChainEntry] = {}
        self._journal: list[ChainEntry] = []

    async def create(self, entry: ChainEntry) -> ChainEntry:
        if not self._journal:
            self.begin(entry)
        return self._journal[0]

    def begin(self, entry: ChainEntry) -> None:
        """Write entry 0."""
        self._journal.append(entry)

    async def write(
        self, transactions: Sequence[VerifiedTransaction], now_us: Callable[[], int], apply: Apply
    ) -> list[TransactionReceipt]:
        return self.write_now(transactions, now_us(), apply)

    def write_now(self, transactions: Sequence[VerifiedTransaction], now_us: int, apply: Apply) -> list[TransactionReceipt]:
        """Apply transactions synchronously."""
        batch = self._read(transactions, now_us)
        receipts = apply(batch, transactions)
        for row in batch.changed_rows():
            self._rows[row.account] = row
        for hold in batch.changed_holds():
            if hold.state == OPEN and hold.hold_id not in self._holds:
                heappush(self._times, (hold.expires_us, hold.hold_id))
            self._holds[hold.hold_id] = hold
        for entry in batch.entries:
            self._journal.append(entry)
            self._used[entry.account, entry.sequence] = entry
        return receipts

    def _read(self, transactions: Sequence[VerifiedTransaction], now_us: int) -> Batch:
        last = self._journal[-1]
        batch = Batch(last.place, max(last.at_us, now_us), last.digest)
        batch.due = self._due(batch.at_us)
        for key in {*holds_of(transactions), *batch.due}:
            if key in self._holds:
                batch.holds[key] = self._holds[key]
        for name in accounts_of(transactions, batch.holds):
            if name in self._rows:
                batch.money[name] = record_of(self._rows[name])
        for transaction in transactions:
            key_used = transaction.account, transaction.signed.sequence
            if key_used in self._used:
                batch.used[key_used] = self._used[key_used]
        return batch

    def _due(self, at_us: int) -> list[str]:
        due = []
        while self._times and self._times[0][0] <= at_us:
            _, key = heappop(self._times)
            if self._holds[key].state == OPEN:
                due.append(key)
        for key in due:  # they stay open until the rules have ended them
            heappush(self._times, (self._holds[key].expires_us, key))
        return due

    async def head(self) -> ChainEntry:
        return self._journal[-1]

    async def journal(self, first: int, most: int) -> list[ChainEntry]:
        return self._journal[first : first + most]

    async def signed_by(self, signer: str, sequence: int, limit: int) -> list[ChainEntry]:
        keys = sorted(key for key in self._used if key[0] == signer and key[1] >= sequence)
        return [self._used[key] for key in keys[:limit]]

    async def vouchers(self, account: str, since: str) -> list[PresentedVoucher]:
        rows = (row for row in self._holds.values() if row.expires_us == 0 and row.request >= since)
        return [
            voucher_in(row)
            for row in rows
            if account in (row.origin, row.payee) or (not account and row.paid_micro < row.held_micro)
        ]

    def since(self, place: int) -> list[ChainEntry]:
        """Read the entries from `place` on, synchronously."""
        return self._journal[place:]

    async def state(self) -> State:
        return self.state_now()

    def state_now(self) -> State:
        """Read everything, synchronously."""
        rows = [self._rows[name] for name in sorted(self._rows)]
        return State(self._journal[-1], rows, [self._holds[key] for key in sorted(self._holds)])

    async def holdings(self, at_us: int) -> Holdings:
        return Holdings(self._journal[-1], self.state_now().rows, bool(self._due(at_us)))

    async def archive(self) -> None:
        """Keep everything: this store ends with its process."""

    async def close(self) -> None:
        """See Store."""
