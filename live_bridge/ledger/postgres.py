"""The PostgreSQL store, for ledger processes on several hosts. Every batch locks the journal first."""

import logging
import re
import time
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Self

from psycopg import errors

from live_bridge.ledger.chain import ChainEntry, TransactionReceipt
from live_bridge.ledger.postgres_pool import FAULTS, SILENCE_S, Connection, FailoverPool, describe_fault
from live_bridge.ledger.sqlite import (
    ACCOUNTS,
    COLUMNS,
    HOLDS,
    JOURNAL_COLUMNS,
    LAST,
    TABLES,
    VOUCHERS,
    entry_from,
    entry_row,
    last_entry,
    upsert,
)
from live_bridge.ledger.store import (
    OPEN,
    AccountRow,
    Apply,
    Batch,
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
from live_bridge.ledger.transactions import VerifiedTransaction
from live_bridge.ledger.vouchers import PresentedVoucher

CONNECTIONS = 4
COMMAND_S = 60.0
"""Wall-clock seconds to wait for the journal's lock, or for a scan of all holds."""
LOCK_ATTEMPT_S = SILENCE_S / 2
"""The server interrupts the wait for a lock this often, so that it is not mistaken for a silent one."""
_DEAD = "20s"
"""After which the server ends the transaction of a silent host, and so frees the journal's lock."""
_LOG = logging.getLogger(__name__)


def _marks(count: int) -> str:
    return f"({', '.join(f'${k + 1}' for k in range(count))})"


_UPSERTS = {table: upsert(table, _marks(len(columns))) for table, columns in COLUMNS.items()}
_APPEND = f"INSERT INTO journal VALUES {_marks(JOURNAL_COLUMNS)}"  # noqa: S608
_DUE = "SELECT 1 FROM holds WHERE state = 0 AND expires_us <= $1 LIMIT 1"
_NAME = re.compile("[a-z_][a-z0-9_]{0,62}")
_TURN = 7_305_808_869
"""Advisory lock under which tables are created."""
_LOCK = "LOCK TABLE journal IN EXCLUSIVE MODE"
"""Blocks other writers, in the order of their arrival, but no readers."""
_USED = "SELECT journal.* FROM journal JOIN unnest($1::text[], $2::bigint[]) AS asked (account, sequence) USING (account, sequence)"


async def _begin(db: Connection, statements: str) -> None:
    """Begin a transaction, and retry while its lock is taken."""
    deadline_s = time.monotonic() + COMMAND_S
    while True:
        try:
            await db.execute(statements)
        except errors.LockNotAvailable:
            if time.monotonic() > deadline_s:
                raise
            await db.execute("ROLLBACK")
        else:
            return


class PostgresStore:
    """Reads and writes through a small connection pool; caches nothing between batches."""

    def __init__(self, pool: FailoverPool, source: str, settings: str = "") -> None:
        """Use `connect` instead."""
        self._pool = pool
        self._source = source
        self._settings = settings
        self._committed_place = 0

    @classmethod
    async def connect(cls, dsn: str, schema: str = "public", *, make: bool = True) -> Self:
        """Connect.

        dsn      such as postgresql://USER:PASSWORD@HOST,STANDBY/DATABASE
        schema   schema of the tables: several networks can share a database
        make     create missing tables; False also accepts a standby
        errors   StoreError; its cause is an OSError if a later attempt may succeed
        """
        if _NAME.fullmatch(schema) is None:
            raise StoreError(f"ledger: a schema's name must be a to z, 0 to 9 and _, got {schema!r}")
        settings = {
            "search_path": schema,
            "synchronous_commit": "on",
            "idle_in_transaction_session_timeout": _DEAD,
            "tcp_user_timeout": _DEAD,
            "tcp_keepalives_idle": "5s",  # a host that dies in the middle of a statement does not count as idle
            "tcp_keepalives_interval": "5s",
        }
        pool = FailoverPool(CONNECTIONS, must_write=make)
        # per transaction, since a pooler refuses them at start-up, and may share the session with other clients
        set_locally = "".join(f"SET LOCAL {name} = '{value}';" for name, value in settings.items())
        store = cls(pool, f"PostgreSQL schema {schema}", set_locally)
        async with AsyncExitStack() as on_failure:
            on_failure.push_async_callback(store.close)
            try:
                await pool.open(dsn)
            except ValueError as error:
                raise StoreError(f"ledger.dsn: cannot connect: {error}; correct the URL") from error
            except ConnectionError as error:
                raise StoreError(f"ledger.dsn: cannot connect: {error}; is PostgreSQL running, and is the URL right?") from error
            if make:
                await store._make(schema)
            on_failure.pop_all()
        return store

    async def _make(self, schema: str) -> None:
        """Create the tables, unless they are there: a user without the right to create any can use those of somebody else."""
        async with self._transaction(lock=f"SELECT pg_advisory_xact_lock({_TURN})") as db:
            if await db.fetch("SELECT 1 WHERE to_regclass($1) IS NOT NULL", f"{schema}.journal"):
                return
            if await db.fetch("SELECT 1 WHERE to_regnamespace($1) IS NULL", schema):
                await db.execute(f"CREATE SCHEMA {schema}")
            for statement in TABLES:
                await db.execute(statement.replace("INTEGER", "BIGINT").replace("BLOB", "BYTEA").replace(") STRICT", ")"))

    @asynccontextmanager
    async def _transaction(self, *, readonly: bool = False, lock: str = "") -> AsyncIterator[Connection]:
        """Run the block in one transaction.

        readonly   read from one snapshot
        lock       statement that takes a lock first
        """
        begin = f"BEGIN ISOLATION LEVEL {'REPEATABLE READ READ ONLY' if readonly else 'READ COMMITTED'}; {self._settings}"
        if lock:
            begin += f"SET LOCAL lock_timeout = '{LOCK_ATTEMPT_S}s'; {lock}"
        try:
            async with self._pool.acquire() as db:
                await _begin(db, begin)
                yield db
                await db.execute("COMMIT")
        except errors.InsufficientPrivilege as error:
            advice = "GRANT CREATE to the user of ledger.dsn, or create the tables as another"
            raise StoreError(f"{self._source}: {error.diag.message_primary}; {advice}") from error
        except FAULTS as error:
            raise StoreError(f"{self._source}: {describe_fault(error)}") from error

    async def create(self, entry: ChainEntry) -> ChainEntry:
        async with self._transaction(lock=_LOCK) as db:
            row = await db.fetchrow("SELECT * FROM journal WHERE place = 0")
            if row is None:
                await db.execute(_APPEND, entry_row(entry))
        return entry if row is None else entry_from(row)

    async def write(
        self, transactions: Sequence[VerifiedTransaction], now_us: Callable[[], int], apply: Apply
    ) -> list[TransactionReceipt]:
        async with self._transaction(lock=_LOCK) as db:
            batch = await self._read(db, transactions, now_us)
            receipts = apply(batch, transactions)
            if batch.entries:
                await db.executemany(_UPSERTS["accounts"], batch.changed_rows())
                await db.executemany(_UPSERTS["holds"], batch.changed_holds())
                await db.executemany(_APPEND, [entry_row(entry) for entry in batch.entries])
        if batch.entries:
            self._committed_place = batch.entries[-1].place
        return receipts

    async def _read(self, db: Connection, transactions: Sequence[VerifiedTransaction], now_us: Callable[[], int]) -> Batch:
        last = last_entry(await db.fetchrow(LAST), self._source)
        if last.place < self._committed_place:
            _LOG.error(
                "%s: has lost the confirmed entries %d to %d; set synchronous_standby_names, so that a failover loses none",
                self._source,
                last.place + 1,
                self._committed_place,
            )
            self._committed_place = last.place
        batch = Batch(last.place, max(last.at_us, now_us()), last.digest)
        due = f"{HOLDS} WHERE hold_id = ANY($1) OR (state = {OPEN} AND expires_us <= $2)"
        for row in await db.fetch(due, list(holds_of(transactions)), batch.at_us):
            hold = HoldRow(*row)
            batch.holds[hold.hold_id] = hold
            if hold.state == OPEN and hold.expires_us <= batch.at_us:
                batch.due.append(hold.hold_id)
        names = list(accounts_of(transactions, batch.holds))
        for row in await db.fetch(f"{ACCOUNTS} WHERE account = ANY($1)", names):
            batch.money[row[0]] = record_of(AccountRow(*row))
        asked = (
            [transaction.account for transaction in transactions],
            [transaction.signed.sequence for transaction in transactions],
        )
        for row in await db.fetch(_USED, *asked):
            entry = entry_from(row)
            batch.used[entry.account, entry.sequence] = entry
        return batch

    async def head(self) -> ChainEntry:
        async with self._transaction(readonly=True) as db:
            return last_entry(await db.fetchrow(LAST), self._source)

    async def journal(self, first: int, most: int) -> list[ChainEntry]:
        async with self._transaction(readonly=True) as db:
            return [
                entry_from(row)
                for row in await db.fetch("SELECT * FROM journal WHERE place >= $1 ORDER BY place LIMIT $2", first, most)
            ]

    async def signed_by(self, signer: str, sequence: int, limit: int) -> list[ChainEntry]:
        query = "SELECT * FROM journal WHERE account = $1 AND sequence >= $2 ORDER BY sequence LIMIT $3"
        async with self._transaction(readonly=True) as db:
            return [entry_from(row) for row in await db.fetch(query, signer, sequence, limit)]

    async def vouchers(self, account: str, since: str) -> list[PresentedVoucher]:
        async with self._transaction(readonly=True) as db:
            return [
                voucher_in(HoldRow(*row)) for row in await db.fetch(VOUCHERS.format("$1", "$2", "$3"), since, account, not account)
            ]

    async def state(self) -> State:
        holds: list[HoldRow] = []
        return State(*await self.scan(holds.extend), holds)

    async def scan(self, take: TakeHolds) -> tuple[ChainEntry, list[AccountRow]]:
        async with self._transaction(readonly=True) as db:
            last = last_entry(await db.fetchrow(LAST), self._source)
            rows = [AccountRow(*row) for row in await db.fetch(f'{ACCOUNTS} ORDER BY account COLLATE "C"')]
            await db.execute(f'DECLARE all_holds NO SCROLL CURSOR FOR {HOLDS} ORDER BY hold_id COLLATE "C"')
            db.extra_wait_s = COMMAND_S - SILENCE_S
            while page := await db.fetch("FETCH 100 FROM all_holds"):
                take([HoldRow(*row) for row in page])
            return last, rows

    async def holdings(self, at_us: int) -> Holdings:
        async with self._transaction(readonly=True) as db:
            last = last_entry(await db.fetchrow(LAST), self._source)
            found = await db.fetch(f'{ACCOUNTS} ORDER BY account COLLATE "C"')
            due = await db.fetchrow(_DUE, at_us)
            return Holdings(last, [AccountRow(*row) for row in found], due is not None)

    async def archive(self) -> None:
        """Keep everything in the database: its processes share no folder."""

    async def close(self) -> None:
        await self._pool.close()
