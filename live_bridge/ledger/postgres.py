"""The PostgreSQL store, for ledger processes on several hosts. Every batch locks the journal first."""

import re
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from typing import Any, Self

import asyncpg

from live_bridge.former_names import former_arguments
from live_bridge.ledger.chain import ChainEntry, TransactionReceipt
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
"""Wall-clock seconds for a statement, including the wait for locks."""
_DEAD = "20s"
"""After which the server ends the transaction of a silent host, and so frees the journal's lock."""
_FAULTS = (asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError, OSError, TimeoutError)
"""Errors of a lost connection; the driver reports some of them as the third."""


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


class PostgresStore:
    """Reads and writes through a small connection pool; caches nothing between batches."""

    @former_arguments(place="source")
    def __init__(self, pool: Any, source: str) -> None:
        """Use `connect` instead."""
        self._pool = pool
        self._source = source

    @classmethod
    async def connect(cls, dsn: str, schema: str = "public", *, make: bool = True) -> Self:
        """Connect.

        dsn      such as postgresql://USER:PASSWORD@HOST/DATABASE
        schema   schema of the tables: several networks can share a database
        make     create missing tables
        errors   StoreError
        """
        if _NAME.fullmatch(schema) is None:
            raise StoreError(f"ledger: a schema's name must be a to z, 0 to 9 and _, got {schema!r}")
        settings = {
            "search_path": schema,
            "synchronous_commit": "on",
            "idle_in_transaction_session_timeout": _DEAD,
            "tcp_user_timeout": _DEAD,
        }
        try:
            pool = await asyncpg.create_pool(
                dsn, min_size=1, max_size=CONNECTIONS, command_timeout=COMMAND_S, server_settings=settings
            )  # fmt: skip
        except (*_FAULTS, ValueError) as error:
            raise StoreError(
                f"ledger.dsn: cannot connect: {error!r}; is PostgreSQL running, and are user and database right?"
            ) from error
        store = cls(pool, f"PostgreSQL schema {schema}")
        if make:
            try:
                await store._make(schema)
            except StoreError:
                await store.close()
                raise
        return store

    async def _make(self, schema: str) -> None:
        """Create the tables, unless they are there: a user without the right to create any can use those of somebody else."""
        async with self._transaction() as db:
            await db.execute(f"SELECT pg_advisory_xact_lock({_TURN})")
            if await db.fetchval("SELECT to_regclass($1)", f"{schema}.journal") is not None:
                return
            if await db.fetchval("SELECT to_regnamespace($1)", schema) is None:
                await db.execute(f"CREATE SCHEMA {schema}")
            for statement in TABLES:
                await db.execute(statement.replace("INTEGER", "BIGINT").replace("BLOB", "BYTEA").replace(") STRICT", ")"))

    @asynccontextmanager
    async def _transaction(self, **kind: Any) -> AsyncIterator[Any]:
        """Run the block in one transaction."""
        try:
            async with self._pool.acquire() as db, db.transaction(**kind):
                yield db
        except asyncpg.InsufficientPrivilegeError as error:
            raise StoreError(
                f"{self._source}: {error}; GRANT CREATE to the user of ledger.dsn, or create the tables as another"
            ) from error
        except _FAULTS as error:
            raise StoreError(f"{self._source}: {error!r}") from error

    async def create(self, entry: ChainEntry) -> ChainEntry:
        async with self._transaction() as db:
            await db.execute(_LOCK)
            row = await db.fetchrow("SELECT * FROM journal WHERE place = 0")
            if row is None:
                await db.execute(_APPEND, *entry_row(entry))
        return entry if row is None else entry_from(row)

    async def write(
        self, transactions: Sequence[VerifiedTransaction], now_us: Callable[[], int], apply: Apply
    ) -> list[TransactionReceipt]:
        async with self._transaction() as db:
            await db.execute(_LOCK)
            batch = await self._read(db, transactions, now_us)
            receipts = apply(batch, transactions)
            if batch.entries:
                await db.executemany(_UPSERTS["accounts"], batch.changed_rows())
                await db.executemany(_UPSERTS["holds"], batch.changed_holds())
                await db.executemany(_APPEND, [entry_row(entry) for entry in batch.entries])
        return receipts

    async def _read(self, db: Any, transactions: Sequence[VerifiedTransaction], now_us: Callable[[], int]) -> Batch:
        last = last_entry(await db.fetchrow(LAST), self._source)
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
        async with self._transaction(isolation="repeatable_read", readonly=True) as db:
            last = last_entry(await db.fetchrow(LAST), self._source)
            rows = [AccountRow(*row) for row in await db.fetch(f'{ACCOUNTS} ORDER BY account COLLATE "C"')]
            async for row in db.cursor(f'{HOLDS} ORDER BY hold_id COLLATE "C"', prefetch=100):
                take([HoldRow(*row)])
            return last, rows

    async def holdings(self, at_us: int) -> Holdings:
        async with self._transaction(isolation="repeatable_read", readonly=True) as db:
            last = last_entry(await db.fetchrow(LAST), self._source)
            found = await db.fetch(f'{ACCOUNTS} ORDER BY account COLLATE "C"')
            due = await db.fetchrow(_DUE, at_us)
            return Holdings(last, [AccountRow(*row) for row in found], due is not None)

    async def archive(self) -> None:
        """Keep everything in the database: its processes share no folder."""

    async def close(self) -> None:
        await self._pool.close()
