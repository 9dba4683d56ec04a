"""Audits a ledger: verifies its journal and its balances, and names the first invalid entry.

A ledger can stall, but not forge: every transaction carries the signature of the account's owner, every entry contains the hash
of the one before, and every result follows from the rules. Receipts name entries, so that a rewritten journal can be proven.
"""

from collections import Counter
from collections.abc import Callable, Coroutine, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Any, NamedTuple

import orjson

from live_bridge.http.client import HttpClient
from live_bridge.ledger.audit_tables import AuditTables
from live_bridge.ledger.chain import ChainEntry, ChainError, Genesis, genesis_entry, hash_chained, read_genesis
from live_bridge.ledger.client import read_accounts, read_entries
from live_bridge.ledger.credit import CreditLines
from live_bridge.ledger.local import with_unbonded_stake
from live_bridge.ledger.rules import LedgerRules
from live_bridge.ledger.store import DamagedArchiveError, ScannableStore, State, Store
from live_bridge.ledger.transactions import (
    Clear,
    Confirm,
    Line,
    Pay,
    Payout,
    Settle,
    Transaction,
    TransactionError,
    VerifiedTransaction,
    check,
    decode,
    encode,
)
from live_bridge.ledger.vouchers import WORK, ClearingResult

PAGE = 500
"""Entries per read."""
Pages = Callable[[int, int], Coroutine[Any, Any, list[ChainEntry]]]
"""(first height, limit) -> entries."""


class AuditFailure(Exception):  # noqa: N818 - the result of an audit
    """An inconsistency in a ledger; `place` is the first invalid entry, or None when only the tables are wrong."""

    def __init__(self, place: int | None, text: str) -> None:
        super().__init__(text)
        self.place = place


class AuditReport(NamedTuple):
    """The result of a successful audit."""

    genesis: Genesis
    entries: int
    accounts: int
    minted_micro: int  # which equals the sum of all accounts
    open_holds: int
    digest: str  # of the last entry: an auditor who keeps it can detect a rewritten journal later


@dataclass
class Totals:
    """The entries that have moved credit, and their amounts, by kind: settle (trade, also by voucher), pay, confirm and line."""

    counts: Counter[str] = field(default_factory=Counter)
    micro: Counter[str] = field(default_factory=Counter)

    def add(self, kind: str, amount_micro: int) -> None:
        if amount_micro:
            self.counts[kind] += 1
            self.micro[kind] += amount_micro


class Auditor:
    """Replays a journal, entry by entry."""

    def __init__(self, first: ChainEntry, totals: Totals | None = None) -> None:
        """Start with entry 0; later ones are added to `totals`.

        errors   AuditFailure
        """
        try:
            self.genesis = read_genesis(first.body)
        except ChainError as error:
            raise AuditFailure(0, str(error)) from None
        if genesis_entry(self.genesis) != first:
            raise AuditFailure(0, "entry 0: does not match the genesis; the journal was changed")
        self.tables = AuditTables(first)
        self._book = LedgerRules(self.genesis)
        self.head = first
        self._lines = CreditLines(self.genesis)
        self._totals = totals or Totals()

    def take(self, entry: ChainEntry) -> None:
        """Verify one entry.

        errors   AuditFailure
        """
        last, self.head = self.head, entry
        height = last.place + 1
        if entry.place != height:
            raise AuditFailure(height, f"entry {height}: is missing; the next one is {entry.place}")
        if hash_chained(last.digest, entry).digest != entry.digest:
            raise AuditFailure(
                height, f"entry {height}: its digest does not follow from the entry before and its content; it was changed"
            )
        if entry.at_us < last.at_us:
            raise AuditFailure(height, f"entry {height}: time goes backwards, from {last.at_us} to {entry.at_us} us")
        transactions = self.transactions(entry) if entry.account else ()
        try:
            made = self.tables.write(transactions, entry.at_us, self._book.apply)
        except OverflowError:
            raise AuditFailure(height, f"entry {height}: its time or amount is too large for any ledger") from None
        if made != [entry]:
            raise AuditFailure(height, f"entry {height}: does not follow from the rules: {_difference(entry, made)}")
        if transactions and entry.accepted and entry.reason != "late":
            self._count(entry, transactions[0].signed)

    def _count(self, entry: ChainEntry, transaction: Transaction) -> None:
        terms = transaction.terms
        if isinstance(terms, Settle | Pay | Confirm):
            self._totals.add(transaction.kind, terms.amount_micro)
        elif isinstance(terms, Clear) and terms.voucher.purpose == WORK:
            self._totals.add("settle", ClearingResult.from_reason(entry.reason).moved_micro)
        elif isinstance(terms, Payout):
            self._totals.add("confirm", terms.amount_micro)
        elif isinstance(terms, Line):
            self._totals.add(transaction.kind, terms.change_micro)
            self._lines.add(terms)
            if self._lines.line_micro(terms.member) < 0:
                raise AuditFailure(entry.place, f"entry {entry.place}: lowers the line of {terms.member} below zero")

    def transactions(self, entry: ChainEntry) -> tuple[Any, ...]:
        return verify_transaction(entry, self.genesis)

    def state(self) -> State:
        """Return the state that follows from the entries so far, with all holds in memory."""
        return State(self.head, self.tables.accounts(), [*self.tables.holds()])

    def verdict(self) -> AuditReport:
        """Compare balances with the credits minted.

        errors   AuditFailure when they differ
        """
        rows = self.tables.accounts()
        minted = sum(self._lines.minted_micro(row.account) for row in rows)
        owned = sum(sum(row[1:5]) for row in rows)
        if owned != minted:
            raise AuditFailure(None, f"accounts: {minted} micro-credits were minted, and {owned} are there")
        if any(min(row[1:5]) < 0 for row in rows):
            raise AuditFailure(None, "accounts: a balance is below zero")
        held = {row.account: row.escrow_micro for row in rows}
        open_holds = 0
        for hold in self.tables.open_holds():
            open_holds += 1
            held[hold.origin] -= hold.held_micro
        if any(held.values()):
            raise AuditFailure(None, "holds: what accounts have set aside is not the sum of their open holds")
        return AuditReport(
            self.genesis, self.head.place + 1, len(rows), minted, open_holds, self.head.digest.hex()
        )  # fmt: skip


def verify_transaction(entry: ChainEntry, genesis: Genesis) -> tuple[VerifiedTransaction]:
    try:
        transaction = decode(orjson.loads(entry.body))
        checked = check(transaction, genesis.domain)
    except (TransactionError, ValueError) as error:
        raise AuditFailure(entry.place, f"entry {entry.place}: its transaction is invalid: {error}") from None
    if encode(transaction) != entry.body or checked.transaction_id != entry.transaction_id or checked.account != entry.account:
        raise AuditFailure(entry.place, f"entry {entry.place}: its transaction or account differs from the signed one")
    return (checked,)


async def audit_store(store: Store, totals: Totals | None = None) -> AuditReport:
    """Verify a ledger's journal, and that its tables follow from it.

    errors   AuditFailure, StoreError
    """
    await store.head()  # there is a journal
    auditor = Auditor((await store.journal(0, 1))[0], totals)  # before the tables are read: another version has others
    if isinstance(store, ScannableStore):
        head, rows = await store.scan(auditor.tables.add_stored_holds)
    else:
        head, rows, holds = await store.state()
        auditor.tables.add_stored_holds(holds)
    try:
        await _replay(auditor, store.journal, head)
    except DamagedArchiveError as error:
        raise AuditFailure(error.place, str(error)) from None
    _same("account", {row.account: row for row in auditor.tables.accounts()}, {row.account: row for row in rows})
    _same("hold", *({hold.hold_id: hold} if hold else {} for hold in auditor.tables.first_difference()))
    return auditor.verdict()


async def audit_url(
    client: HttpClient, url: str, totals: Totals | None = None, on_lack: Callable[[str], None] = lambda _: None
) -> AuditReport:
    """Verify the journal of a remote ledger; needs no special access.

    on_lack  see read_accounts
    errors   AuditFailure, HttpError
    """
    pages = partial(read_entries, client, url)
    try:
        auditor = Auditor((await pages(0, 1))[0], totals)
        view = await read_accounts(client, url, auditor.genesis, on_lack)
        await _replay(auditor, pages, view.head)
    except (ChainError, KeyError, IndexError, TypeError) as error:
        raise AuditFailure(None, f"{url}: does not answer as a ledger: {error!r}") from None
    _same("account", with_unbonded_stake(auditor.tables.accounts(), view.at_us), view.accounts)
    return auditor.verdict()


async def _replay(auditor: Auditor, pages: Pages, head: ChainEntry) -> None:
    """Verify the entries from 1 to `head`."""
    height = 1
    while height <= head.place:
        page = await pages(height, min(PAGE, head.place + 1 - height))
        if not page:
            raise AuditFailure(height, f"entry {height}: is missing; the ledger names {head.place} as its last")
        for entry in page:
            auditor.take(entry)
        height += len(page)
        del page  # before the next one is read
    if auditor.head.digest != head.digest:
        raise AuditFailure(head.place, f"entry {head.place}: is not the head that the ledger names")


def _same(kind: str, proved: Mapping[str, Any], stored: Mapping[str, Any]) -> None:
    for name in sorted({*proved, *stored}):
        if proved.get(name) != stored.get(name):
            raise AuditFailure(
                None, f"{kind} {name}: follows from the journal as {proved.get(name)}, and the ledger has {stored.get(name)}"
            )


def _difference(entry: ChainEntry, made: list[ChainEntry]) -> str:
    if len(made) != 1:
        return f"a hold that was due is not given back before it ({len(made)} entries would have been written)"
    names = [name for name in ("at_us", "accepted", "reason", "after", "body") if getattr(made[0], name) != getattr(entry, name)]
    return ", ".join(f"{name} would be {getattr(made[0], name)!r}, not {getattr(entry, name)!r}" for name in names) or "its digest"
