"""The tables that an audit rebuilds. The rules need every hold and sequence number ever used, so these are in a temporary file."""

import sqlite3
import weakref
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from itertools import zip_longest

from live_bridge.ledger.chain import ChainEntry
from live_bridge.ledger.sqlite import ACCOUNTS, HOLDS, TABLES, entry_row, read_batch, save_batch, save_rows
from live_bridge.ledger.store import OPEN, AccountRow, Apply, HoldRow, StoreError
from live_bridge.ledger.transactions import VerifiedTransaction

_NAME = "the audit's temporary file"
_ADD_STORED = f"INSERT INTO stored_holds VALUES ({', '.join('?' * len(HoldRow._fields))})"  # noqa: S608 - only placeholders


@contextmanager
def _disk_errors() -> Iterator[None]:
    try:
        yield
    except sqlite3.OperationalError as error:
        raise StoreError(f"{_NAME}: {error}; set TMPDIR to a folder with as much room as the ledger takes") from error


class AuditTables:
    def __init__(self, first: ChainEntry) -> None:
        self._db = sqlite3.connect("", check_same_thread=False)  # SQLite deletes this file, also after a crash
        weakref.finalize(self, self._db.close)
        self._db.execute("PRAGMA journal_mode = OFF")
        for statement in TABLES:
            self._db.execute(statement.removesuffix(" STRICT"))
        self._db.execute(f"CREATE TABLE stored_holds ({', '.join(HoldRow._fields)})")
        self._db.execute("CREATE INDEX stored_by_id ON stored_holds (hold_id)")
        save_rows(self._db, "journal", [entry_row(first)])

    def write(self, transactions: Sequence[VerifiedTransaction], at_us: int, apply: Apply) -> list[ChainEntry]:
        """Apply transactions, and return the new entries."""
        with _disk_errors():
            batch = read_batch(self._db, _NAME, transactions, lambda: at_us)
            apply(batch, transactions)
            entries = batch.entries
            batch.entries = [entry._replace(body=b"") for entry in entries]
            save_batch(self._db, batch)
        return entries

    def accounts(self) -> list[AccountRow]:
        return [AccountRow(*row) for row in self._db.execute(f"{ACCOUNTS} ORDER BY account")]

    def holds(self) -> Iterator[HoldRow]:
        return map(HoldRow._make, self._db.execute(f"{HOLDS} ORDER BY hold_id"))

    def open_holds(self) -> Iterator[HoldRow]:
        return map(HoldRow._make, self._db.execute(f"{HOLDS} WHERE state = {OPEN}"))

    def add_stored_holds(self, holds: Iterable[HoldRow]) -> None:
        """Remember holds as the ledger has them, since it may change them during the audit."""
        for hold in holds:
            with _disk_errors():
                self._db.execute(_ADD_STORED, hold)

    def first_difference(self) -> tuple[HoldRow | None, HoldRow | None]:
        """Return the first rebuilt and stored holds that differ, in the order of their ids."""
        stored = map(HoldRow._make, self._db.execute("SELECT * FROM stored_holds ORDER BY hold_id"))
        return next(((ours, theirs) for ours, theirs in zip_longest(self.holds(), stored) if ours != theirs), (None, None))
