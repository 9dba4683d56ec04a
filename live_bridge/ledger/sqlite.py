"""The SQLite store: one file with a write-ahead log, synced at every commit. Processes of one host can share it.

Signed transactions are two thirds of a ledger, and only audits read old ones. They move to compressed files in a folder beside it,
PER_ARCHIVE entries each. The entries themselves stay, so that no transaction is ever executed twice. A finished file is never
replaced, and it is checked against the hash chain before the database gives up its copy.
"""

import asyncio
import fcntl
import gzip
import os
import shlex
import shutil
import sqlite3
import zlib
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from itertools import chain, pairwise
from pathlib import Path
from typing import Any

from live_bridge.ledger.chain import Balances, ChainEntry, TransactionReceipt, hash_chained
from live_bridge.ledger.store import (
    OPEN,
    AccountRow,
    Apply,
    Batch,
    DamagedArchiveError,
    Holdings,
    HoldRow,
    State,
    StoreError,
    TakeHolds,
    accounts_of,
    holds_of,
    record_of,
    voucher_in,
)
from live_bridge.ledger.transactions import CREDIT_KINDS, VerifiedTransaction
from live_bridge.ledger.vouchers import PresentedVoucher
from wwwserve.atomic_io import temporary_file, temporary_folder

BUSY_S = 30.0
"""Timeout for the file's lock; a batch takes milliseconds."""
PER_ARCHIVE, LATEST = 2_000, 100_000
"""Transactions per archive file, and how many of the latest ones stay in the database."""
STRICT = sqlite3.sqlite_version_info >= (3, 37)
"""Whether SQLite checks the types of columns; older versions, as in RHEL 9, neither do so nor open a file that asks for it."""
TABLES = (
    """CREATE TABLE IF NOT EXISTS accounts (
        account TEXT PRIMARY KEY,
        credit_micro INTEGER NOT NULL CHECK (credit_micro >= 0),
        stake_micro INTEGER NOT NULL CHECK (stake_micro >= 0),
        unbonding_micro INTEGER NOT NULL CHECK (unbonding_micro >= 0),
        escrow_micro INTEGER NOT NULL CHECK (escrow_micro >= 0),
        tranches TEXT NOT NULL
    ) STRICT""",
    """CREATE TABLE IF NOT EXISTS holds (
        origin TEXT NOT NULL REFERENCES accounts,
        hold_id TEXT PRIMARY KEY,
        payee TEXT NOT NULL REFERENCES accounts,
        held_micro INTEGER NOT NULL CHECK (held_micro > 0),
        expires_us INTEGER NOT NULL,
        purpose TEXT NOT NULL,
        request TEXT NOT NULL,
        state INTEGER NOT NULL CHECK (state IN (0, 1, 2)),
        paid_micro INTEGER NOT NULL CHECK (paid_micro >= 0 AND paid_micro <= held_micro),
        tokens INTEGER NOT NULL CHECK (tokens >= 0),
        digest TEXT NOT NULL,
        delivered_us INTEGER NOT NULL,
        ended_us INTEGER NOT NULL,
        duelled INTEGER NOT NULL CHECK (duelled IN (0, 1)),
        CHECK (origin <> payee)
    ) STRICT""",
    "CREATE INDEX IF NOT EXISTS holds_due ON holds (expires_us) WHERE state = 0",
    "CREATE INDEX IF NOT EXISTS vouchers_by_day ON holds (request) WHERE expires_us = 0",
    """CREATE TABLE IF NOT EXISTS journal (
        place INTEGER PRIMARY KEY,
        at_us INTEGER NOT NULL,
        account TEXT NOT NULL,
        sequence INTEGER NOT NULL,
        transaction_id BLOB NOT NULL,
        body BLOB NOT NULL,
        accepted INTEGER NOT NULL CHECK (accepted IN (0, 1)),
        reason TEXT NOT NULL,
        credit_micro INTEGER NOT NULL,
        stake_micro INTEGER NOT NULL,
        unbonding_micro INTEGER NOT NULL,
        escrow_micro INTEGER NOT NULL,
        digest BLOB NOT NULL,
        UNIQUE (account, sequence)
    ) STRICT""",
)
"""The tables. PostgreSQL has the same, with other names of types."""
COLUMNS = {"accounts": AccountRow._fields, "holds": HoldRow._fields}
KEYS = {"accounts": "account", "holds": "hold_id"}
JOURNAL_COLUMNS = 13
ACCOUNTS = f"SELECT {', '.join(AccountRow._fields)} FROM accounts"  # noqa: S608 - the names are constants
HOLDS = f"SELECT {', '.join(HoldRow._fields)} FROM holds"  # noqa: S608
VOUCHERS = HOLDS + " WHERE expires_us = 0 AND request >= {} AND ({} IN (origin, payee) OR ({} AND paid_micro < held_micro))"
LAST = "SELECT * FROM journal ORDER BY place DESC LIMIT 1"


def entry_row(entry: ChainEntry) -> tuple[Any, ...]:
    *head, accepted, reason, after, digest = entry
    return (*head, int(accepted), reason, *after, digest)


def entry_from(row: Sequence[Any]) -> ChainEntry:
    height, at_us, account, sequence, transaction_id, body, accepted, reason, *after, digest = row
    return ChainEntry(
        height, at_us, account, sequence, bytes(transaction_id), bytes(body), accepted == 1, reason, Balances(*after), bytes(digest)
    )


def last_entry(row: Sequence[Any] | None, place: str) -> ChainEntry:
    """Convert the row of the last entry.

    errors   StoreError when the journal is empty
    """
    if row is None:
        raise StoreError(f"{place}: the journal is empty; a ledger starts with its genesis, so this one is damaged")
    return entry_from(row)


def upsert(table: str, marks: str) -> str:
    """Return the statement that inserts or updates rows of `accounts` or `holds`; `marks` are the placeholders of all rows."""
    columns = COLUMNS[table]
    fresh = ", ".join(f"{name} = excluded.{name}" for name in columns if name != KEYS[table])
    values = f"INSERT INTO {table} ({', '.join(columns)}) VALUES {marks}"  # noqa: S608 - the names are constants
    return f"{values} ON CONFLICT ({KEYS[table]}) DO UPDATE SET {fresh}"


_DUE = "SELECT 1 FROM holds WHERE state = 0 AND expires_us <= ? LIMIT 1"
_USED = (  # the requested rows come first, so that SQLite looks each of them up instead of scanning the journal
    "WITH asked (who, number) AS (VALUES {}) SELECT journal.* FROM asked CROSS JOIN journal ON account = who AND sequence = number"
)
_KEPT_BODIES = tuple(b'{"kind":"%b"' % kind.encode() for kind in CREDIT_KINDS)
_CHUNKS = (64, 8, 1)
"""Rows per statement: each statement releases the GIL once."""


def _marks(columns: int, rows: int) -> str:
    return ", ".join([f"({', '.join('?' * columns)})"] * rows)


_WRITE = {
    **{(table, rows): upsert(table, _marks(len(names), rows)) for table, names in COLUMNS.items() for rows in _CHUNKS},
    **{("journal", rows): f"INSERT INTO journal VALUES {_marks(JOURNAL_COLUMNS, rows)}" for rows in _CHUNKS},  # noqa: S608
}
_READ = {
    **{("accounts", rows): f"{ACCOUNTS} WHERE account IN ({', '.join('?' * rows)})" for rows in _CHUNKS},
    **{("holds", rows): f"{HOLDS} WHERE hold_id IN ({', '.join('?' * rows)})" for rows in _CHUNKS},
    **{("journal", rows): _USED.format(_marks(2, rows)) for rows in _CHUNKS},
}


def _chunks[T](rows: Sequence[T]) -> Iterator[Sequence[T]]:
    """Split rows into chunks of the lengths in _CHUNKS, the longest first."""
    at = 0
    for length in _CHUNKS:
        while len(rows) - at >= length:
            yield rows[at : at + length]
            at += length


def read_batch(
    db: sqlite3.Connection, source: str, transactions: Sequence[VerifiedTransaction], now_us: Callable[[], int]
) -> Batch:
    ask = db.execute
    last = last_entry(ask(LAST).fetchone(), source)
    batch = Batch(last.place, max(last.at_us, now_us()), last.digest)
    for row in ask(f"{HOLDS} WHERE state = {OPEN} AND expires_us <= ?", (batch.at_us,)):
        hold = HoldRow(*row)
        batch.holds[hold.hold_id] = hold
        batch.due.append(hold.hold_id)
    for row in _load(db, "holds", [(key,) for key in holds_of(transactions).difference(batch.holds)]):
        batch.holds[row[1]] = HoldRow(*row)
    for row in _load(db, "accounts", [(name,) for name in accounts_of(transactions, batch.holds)]):
        batch.money[row[0]] = record_of(AccountRow(*row))
    for row in _load(db, "journal", [(transaction.account, transaction.signed.sequence) for transaction in transactions]):
        entry = entry_from(row)
        batch.used[entry.account, entry.sequence] = entry
    return batch


def _load(db: sqlite3.Connection, table: str, keys: Sequence[tuple[Any, ...]]) -> Iterator[Any]:
    for chunk in _chunks(keys):
        yield from db.execute(_READ[table, len(chunk)], list(chain.from_iterable(chunk))).fetchall()


def save_rows(db: sqlite3.Connection, table: str, rows: Sequence[tuple[Any, ...]]) -> None:
    for chunk in _chunks(rows):
        db.execute(_WRITE[table, len(chunk)], list(chain.from_iterable(chunk)))


def save_batch(db: sqlite3.Connection, batch: Batch) -> None:
    save_rows(db, "accounts", batch.changed_rows())
    save_rows(db, "holds", batch.changed_holds())
    save_rows(db, "journal", [entry_row(entry) for entry in batch.entries])


class SqliteStore:
    """Uses one thread for writing and one for reading, so that a long read never delays a payment."""

    def __init__(self, path: Path, *, make: bool = True) -> None:
        """Open the file.

        make     create the file and its tables if they are missing
        errors   StoreError when the file is missing, is not a ledger, or does not support a write-ahead log
        """
        if not make and not path.is_file():
            raise StoreError(f"{path}: does not exist; a ledger's file is DATA_DIR/ledger.sqlite of the node that created it")
        self._path = path
        self._folder = archive_of(path)
        self._opened: tuple[int, list[bytes]] = (0, [])  # the archive file that was read last
        self._number = 0
        path.parent.mkdir(parents=True, exist_ok=True)
        has_log = (log := Path(f"{path}-wal")).exists() and log.stat().st_size > 0
        if make:
            _make_private(path)
        self._turn = os.open(f"{path}-turn", os.O_RDWR | os.O_CREAT, 0o600)
        self._writer = ThreadPoolExecutor(1, "ledger-write")
        self._reader = ThreadPoolExecutor(1, "ledger-read")
        try:
            with ExitStack() as on_failure:
                on_failure.callback(os.close, self._turn)
                self._db = _connect(path, on_failure)
                self._view = _connect(path, on_failure)
                if make:
                    self._make(has_log)
                elif not self._fetch("SELECT 1 FROM sqlite_master WHERE name = 'journal'"):
                    raise StoreError(f"{path}: is a database, but not a ledger: it has no journal")
                on_failure.pop_all()
        except sqlite3.Error as error:
            if "STRICT" in str(error):
                raise StoreError(
                    f"{path}: needs SQLite 3.37 or later, which has written it; here is {sqlite3.sqlite_version}"
                ) from error
            raise StoreError(
                f"{path}: cannot be used as a ledger: {error}; is its disk full, or is it another kind of file, or damaged? "
                "If its file system has no locks, set data_dir to a folder on a local disk"
            ) from error

    def _make(self, has_log: bool) -> None:
        """Create missing tables, and mark the file as in use: a copy of it alone lacks what is still in the write-ahead log.

        The mark is the number of the file, which a copy does not share. `close` removes it.
        """
        with self._exclusively():
            self._number = self._path.stat().st_ino & 0x7FFF_FFFF or 1
            if not has_log and _pragma(self._db, "application_id") not in {0, self._number}:
                raise StoreError(
                    f"{self._path}: is an incomplete copy of a ledger in use; copy it with `live_bridge ledger backup`. To go on "
                    f"without its latest payments: `live_bridge ledger backup {shlex.quote(str(self._path))} NEW_FOLDER`, "
                    "and use that"
                )
            for statement in TABLES:
                self._db.execute(statement if STRICT else statement.removesuffix(" STRICT"))
            self._db.execute(f"PRAGMA application_id = {self._number}")
            self._db.execute("COMMIT")
        self._db.execute("PRAGMA wal_checkpoint(PASSIVE)")  # the mark must be in the file itself

    @contextmanager
    def _exclusively(self) -> Iterator[None]:
        """Lock the file, in the order of arrival: SQLite alone would poll."""
        with suppress(OSError):  # on a file system without flock, SQLite's own lock still excludes other writers
            fcntl.flock(self._turn, fcntl.LOCK_EX)
        try:
            self._db.execute("BEGIN IMMEDIATE")
            yield
        finally:
            if self._db.in_transaction:
                self._db.execute("ROLLBACK")
            with suppress(OSError):
                fcntl.flock(self._turn, fcntl.LOCK_UN)

    async def _run[T](self, thread: ThreadPoolExecutor, work: Callable[..., T], *arguments: Any) -> T:
        try:
            return await asyncio.get_running_loop().run_in_executor(thread, work, *arguments)
        except sqlite3.Error as error:
            raise StoreError(f"{self._path}: {error}") from error

    async def create(self, entry: ChainEntry) -> ChainEntry:
        return await self._run(self._writer, self._create, entry)

    def _create(self, entry: ChainEntry) -> ChainEntry:
        with self._exclusively():
            row = self._db.execute("SELECT * FROM journal WHERE place = 0").fetchone()
            if row is None:
                save_rows(self._db, "journal", [entry_row(entry)])
                self._db.execute("COMMIT")
        return entry if row is None else entry_from(row)

    async def write(
        self, transactions: Sequence[VerifiedTransaction], now_us: Callable[[], int], apply: Apply
    ) -> list[TransactionReceipt]:
        return await self._run(self._writer, self._write, transactions, now_us, apply)

    def _write(
        self, transactions: Sequence[VerifiedTransaction], now_us: Callable[[], int], apply: Apply
    ) -> list[TransactionReceipt]:
        with self._exclusively():
            batch = read_batch(self._db, str(self._path), transactions, now_us)
            receipts = apply(batch, transactions)
            if batch.entries:
                save_batch(self._db, batch)
                self._db.execute("COMMIT")
        return receipts

    async def head(self) -> ChainEntry:
        return await self._run(self._reader, self._last)

    def _last(self) -> ChainEntry:
        return last_entry(self._view.execute(LAST).fetchone(), str(self._path))

    async def journal(self, first: int, most: int) -> list[ChainEntry]:
        return await self._run(self._reader, self._journal, first, most)

    def _journal(self, first: int, most: int) -> list[ChainEntry]:
        return [self._whole(entry) for entry in self._entries(first, most)]

    def _entries(self, first: int, most: int) -> list[ChainEntry]:
        """Return entries as the database has them: archived ones lack their transactions."""
        rows = self._fetch("SELECT * FROM journal WHERE place >= ? ORDER BY place LIMIT ?", first, most)
        return [entry_from(row) for row in rows]

    async def signed_by(self, signer: str, sequence: int, limit: int) -> list[ChainEntry]:
        query = "SELECT * FROM journal WHERE account = ? AND sequence >= ? ORDER BY sequence LIMIT ?"
        return [entry_from(row) for row in await self._run(self._reader, self._fetch, query, signer, sequence, limit)]

    async def vouchers(self, account: str, since: str) -> list[PresentedVoucher]:
        rows = await self._run(self._reader, self._fetch, VOUCHERS.format("?", "?", "?"), since, account, not account)
        return [voucher_in(HoldRow(*row)) for row in rows]

    async def state(self) -> State:
        holds: list[HoldRow] = []
        return State(*await self.scan(holds.extend), holds)

    async def scan(self, take: TakeHolds) -> tuple[ChainEntry, list[AccountRow]]:
        return await self._run(self._reader, self._scan, take)

    def _scan(self, take: TakeHolds) -> tuple[ChainEntry, list[AccountRow]]:
        with self._snapshot():
            take(map(HoldRow._make, self._view.execute(f"{HOLDS} ORDER BY hold_id")))
            return self._last(), [AccountRow(*row) for row in self._fetch(f"{ACCOUNTS} ORDER BY account")]

    async def holdings(self, at_us: int) -> Holdings:
        return await self._run(self._reader, self._holdings, at_us)

    def _holdings(self, at_us: int) -> Holdings:
        with self._snapshot():
            rows = [AccountRow(*row) for row in self._fetch(f"{ACCOUNTS} ORDER BY account")]
            return Holdings(self._last(), rows, bool(self._fetch(_DUE, at_us)))

    @contextmanager
    def _snapshot(self) -> Iterator[None]:
        self._view.execute("BEGIN")
        try:
            yield
        finally:
            self._view.execute("ROLLBACK")

    def _fetch(self, question: str, *values: Any) -> list[Any]:
        return self._view.execute(question, values).fetchall()

    async def integrity(self) -> str:
        """Run SQLite's integrity check; the result is `ok` for a sound file."""
        return str((await self._run(self._reader, self._fetch, "PRAGMA integrity_check"))[0][0])

    async def archive(self) -> None:
        count = await self._run(self._reader, self._archive)
        if count is not None:
            await self._run(self._writer, self._strip, count)

    def _archive(self) -> int | None:
        """Write and verify the next archive file; return the number of those before it, or None while it is too early."""
        with self._snapshot():  # another store may strip these entries at any time
            count = _pragma(self._view, "user_version")
            first = 1 + count * PER_ARCHIVE
            if self._last().place < first + PER_ARCHIVE + LATEST:
                return None
            entries = self._entries(first, PER_ARCHIVE)
        path = self._folder / _archive_name(first)
        try:
            if not path.exists():
                _create_file(path, gzip.compress(b"".join(entry.body + b"\n" for entry in entries), 6, mtime=0))
            sync(self._folder)
            sync(self._folder.parent)
        except OSError as error:
            raise StoreError(f"{self._folder}: cannot be written: {error}") from error
        self._read_archive(first, "they are still in the database: move the file away, and run `live_bridge ledger audit`")
        return count

    def _strip(self, count: int) -> None:
        """Remove the transactions of an archive file from the database, unless another process has done so.

        Entries are written anew, because SQLite frees no page whose rows only become shorter.
        """
        where = f"FROM journal WHERE place > {count * PER_ARCHIVE} AND place <= {(count + 1) * PER_ARCHIVE}"
        with self._exclusively():
            if _pragma(self._db, "user_version") == count:
                rows = self._db.execute(f"SELECT * {where} ORDER BY place").fetchall()
                self._db.execute(f"DELETE {where}")
                save_rows(self._db, "journal", [entry_row(_stripped(entry_from(row))) for row in rows])
                self._db.execute(f"PRAGMA user_version = {count + 1}")
                self._db.execute("COMMIT")

    def _whole(self, entry: ChainEntry) -> ChainEntry:
        """Return an entry with its transaction, which may be in an archive file."""
        if entry.body:
            return entry
        first = entry.place - (entry.place - 1) % PER_ARCHIVE
        if self._opened[0] != first:
            self._opened = first, self._read_archive(first, "put it back from a backup, or from a member that copies the ledger")
        return entry._replace(body=self._opened[1][entry.place - first])

    def _read_archive(self, first: int, advice: str) -> list[bytes]:
        """Return the transactions in the archive file that starts at entry `first`, checked against the hash chain."""
        path = self._folder / _archive_name(first)
        advice = f"it is for the transactions of entries {first} to {first + PER_ARCHIVE - 1}; {advice}"
        try:
            bodies = gzip.decompress(path.read_bytes()).splitlines()
        except (OSError, EOFError, zlib.error) as error:
            raise StoreError(f"{path}: cannot be read: {error}; {advice}") from error
        for line, (before, entry) in enumerate(pairwise(self._entries(first - 1, PER_ARCHIVE + 1))):
            if line >= len(bodies) or hash_chained(before.digest, entry._replace(body=bodies[line])).digest != entry.digest:
                raise DamagedArchiveError(entry.place, f"{path}: does not match entry {entry.place} of the hash chain; {advice}")
        return bodies

    async def close(self) -> None:
        self._writer.shutdown()
        self._reader.shutdown()
        with suppress(sqlite3.Error):
            if self._number and _pragma(self._db, "application_id") == self._number:
                self._db.execute("PRAGMA application_id = 0")
        self._db.close()
        self._view.close()
        os.close(self._turn)


def _stripped(entry: ChainEntry) -> ChainEntry:
    """Lines of credit and settlements stay whole, so that nodes read them without the archive."""
    return entry if entry.body.startswith(_KEPT_BODIES) else entry._replace(body=b"")


def _make_private(path: Path) -> None:
    """Let only the owner read a ledger, also one that an earlier release has created. SQLite gives its logs the file's mode."""
    if not path.exists():  # closing any descriptor of an open database would drop its locks
        path.touch(0o600)
    for one in files_of(path):
        with suppress(OSError):  # another user may own it
            one.chmod(one.stat().st_mode & 0o700)


def _connect(path: Path, cleanup: ExitStack) -> sqlite3.Connection:
    db = sqlite3.connect(path, timeout=BUSY_S, isolation_level=None, check_same_thread=False)
    cleanup.callback(db.close)
    mode = db.execute("PRAGMA journal_mode = WAL").fetchone()[0]
    if mode != "wal":
        raise StoreError(
            f"{path}: its file system cannot have a write-ahead log (journal mode is {mode}); keep ledgers on a local disk"
        )
    db.execute("PRAGMA synchronous = FULL")
    db.execute("PRAGMA foreign_keys = ON")
    return db


def is_damaged(path: Path) -> bool:
    """Read a whole database through a new connection, since an open one has cached its pages.

    errors   StoreError if that says nothing about the file, as on a full disk
    """
    if not path.exists() or not path.stat().st_size:
        return True
    try:
        with closing(sqlite3.connect(path, timeout=0.1)) as db:
            return db.execute("PRAGMA integrity_check(1)").fetchall() != [("ok",)]
    except sqlite3.OperationalError as error:
        raise StoreError(
            f"{path}: cannot be used: {error}; check its disk, and close any other program that has it open"
        ) from error
    except sqlite3.DatabaseError, UnicodeDecodeError:
        return True


def _create_file(path: Path, content: bytes) -> None:
    """Create a file whole or not at all. If another store has created it meanwhile, that one stays."""
    path.parent.mkdir(0o700, exist_ok=True)
    with temporary_file(path) as part:
        part.write(content)
        part.flush()
        sync(Path(part.name))
        with suppress(FileExistsError):
            os.link(part.name, path)  # a rename would replace it


def sync(path: Path) -> None:
    """Write a file, or the names of a folder's files, to the disk."""
    handle = os.open(path, os.O_RDONLY)
    try:
        os.fsync(handle)
    finally:
        os.close(handle)


def _pragma(db: sqlite3.Connection, name: str) -> int:
    return int(db.execute(f"PRAGMA {name}").fetchone()[0])


def archive_of(path: Path) -> Path:
    """Return the folder of a ledger's archive files."""
    return path.with_name(f"{path.stem}-archive")


def files_of(path: Path) -> list[Path]:
    """The database comes last: if a move is interrupted, no new copy begins beside the archive of the old one."""
    return [one for one in (archive_of(path), *path.parent.glob(f"{path.name}-*"), path) if one.exists()]


def rename_ledger(path: Path, target: Path) -> None:
    for one in files_of(path):
        one.rename(target.with_name(one.name.replace(path.stem, target.stem)))


def archive_files(path: Path) -> list[Path]:
    """Return the finished archive files of a ledger."""
    return sorted(archive_of(path).glob("*.jsonl.gz"))


def _archive_name(first: int) -> str:
    """Return the name of the file with the transactions of PER_ARCHIVE entries from `first` on, one a line."""
    return f"{first:012}.jsonl.gz"


def backup(path: Path, target: Path) -> None:
    """Copy a ledger with its archive, also while it is in use. The copy holds everything up to one moment.

    target   the new file
    errors   StoreError
    """
    try:
        with temporary_folder(target) as folder:
            part = folder / target.name
            part.touch(0o600)
            with closing(sqlite3.connect(path, timeout=BUSY_S)) as source, closing(sqlite3.connect(part)) as copy:
                source.backup(copy)
                copy.execute("PRAGMA journal_mode = DELETE")
                copy.execute("PRAGMA application_id = 0")
            files = archive_files(path)  # listed after the database is copied, which may lack their transactions
            if files:
                archive_of(target).mkdir(0o700, exist_ok=True)
                for file in files:
                    copy_file(file, archive_of(target) / file.name)
                sync(archive_of(target))
            part.replace(target)
        sync(target.parent)
    except (sqlite3.Error, OSError) as error:
        raise StoreError(f"{target}: cannot copy {path} there: {error}") from error


def copy_file(source: Path, target: Path) -> None:
    """Copy a file whole or not at all."""
    with temporary_folder(target) as folder:
        part = folder / target.name
        shutil.copy2(source, part)
        sync(part)
        part.replace(target)
