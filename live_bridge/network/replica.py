"""A member's copy of the ledger. Each entry is verified as in an audit before it is stored, so the copy can replace the ledger."""

import asyncio
import math
import sqlite3
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from tempfile import mkdtemp

from live_bridge.http.types import HttpError
from live_bridge.ledger.audit import PAGE, AuditFailure, Pages, verify_transaction
from live_bridge.ledger.chain import ChainEntry, Genesis, TransactionReceipt, genesis_entry
from live_bridge.ledger.copies import copy_path, sync_file, synced_at
from live_bridge.ledger.own_ledger import FILE, KEY
from live_bridge.ledger.rate import OWN_FILE
from live_bridge.ledger.rules import LedgerRules
from live_bridge.ledger.sqlite import SqliteStore, files_of, is_damaged, rename_ledger
from live_bridge.ledger.store import OPEN, Batch, StoreError
from live_bridge.ledger.transactions import VerifiedTransaction

_CHECK_S, _CHECK_SHARE = 5.0, 0.002
"""Minimum wall-clock seconds between two checks of the whole file, and the share of time that they may take."""
_REPLACE_S = 3600.0
"""Minimum wall-clock seconds between two replacements of a damaged copy, since the disk may be at fault."""


class DivergedError(Exception):
    """The copy holds entries that the ledger lacks."""


class Replica:
    def __init__(self, data_dir: Path, genesis: Genesis, pages: Pages, warn: Callable[[str], None]) -> None:
        self._data_dir = data_dir
        self._genesis = genesis
        self._pages = pages
        self._warn = warn
        self._path = copy_path(data_dir, genesis)
        self._lock = asyncio.Lock()
        self._store: SqliteStore | None = None
        self._replaced_s = self._next_check_s = -math.inf
        self.head: ChainEntry | None = None
        self.synced_s: float | None = None
        """Unix time at which it last matched the ledger; None while it is empty."""

    @property
    def store(self) -> SqliteStore:
        if self._store is None:
            raise StoreError(f"{self._path}: is not open")
        return self._store

    async def open(self) -> None:
        """Open or create the copy. One that is damaged or of another ledger is set aside."""
        first = genesis_entry(self._genesis)
        try:
            self._store = SqliteStore(self._path)
            is_same_ledger = await self._store.create(first) == first
            self.head = await self._store.head()
        except StoreError as error:
            await self.close()
            if isinstance(error.__cause__, sqlite3.OperationalError):  # such as a full disk
                raise
            await self._replace_damaged(str(error).partition(";")[0])
            return
        if not self.head.place and self._path.name == FILE and (self._data_dir / KEY).exists():  # a takeover would open it
            await self.close()
            await self._replace_damaged(f"{self._path}: has lost its entries")
            return
        if not is_same_ledger:
            await self._start_over(f"{self._path}: belongs to another ledger")
            return
        self.synced_s = synced_at(self._path, self._genesis, self.head) if self.head.place else None
        sync_file(self._path).touch()

    async def update(self, head: ChainEntry | None = None) -> None:
        """Fetch new entries, unless the copy ends at `head`, which the ledger has just named.

        errors   AuditFailure, OSError, and those of `pages`
        """
        async with self._lock:
            if self._store is None:
                await self.open()
            if time.monotonic() >= self._next_check_s:
                await self._repair()
            if head is None or head != self.head:
                try:
                    await catch_up(self.store, self._genesis, self._pages)
                except DivergedError as error:
                    await self._start_over(f"{error}, as after a restore or a takeover")
                    await catch_up(self.store, self._genesis, self._pages)
                self.head = await self.store.head()
            self.synced_s = time.time()
            with suppress(OSError), sync_file(self._path).open("r+", encoding="ascii") as file:  # in place: it is never empty
                file.write(str(int(self.synced_s)))

    async def is_damaged(self) -> bool:
        return await asyncio.to_thread(is_damaged, self._path)

    async def _repair(self) -> None:
        started_s = time.monotonic()
        if await self.is_damaged():
            try:
                await self._pages(0, 1)
            except HttpError:  # what is left of it may be all that there is
                raise StoreError(f"{self._path}: is damaged, and is replaced once the keeper answers") from None
            await self._replace_damaged(f"{self._path}: is damaged")
        self._next_check_s = started_s + max(_CHECK_S, (time.monotonic() - started_s) / _CHECK_SHARE)

    async def _replace_damaged(self, reason: str) -> None:
        if time.monotonic() < self._replaced_s + _REPLACE_S:
            raise StoreError(f"{reason}, for the second time within an hour")
        self._replaced_s = time.monotonic()
        await self._start_over(reason)

    async def replace_own_ledger(self) -> None:
        """Move the copy to where a takeover opens it, if the folder's earlier ledger is there."""
        async with self._lock:
            target = self._data_dir / FILE
            if self._path != target:
                await self.close()
                self._warn(f"this node is the successor, so its earlier ledger is now in {set_aside(self._data_dir)}")
                rename_ledger(self._path, target)
                self._path = target

    async def _start_over(self, reason: str) -> None:
        await self.close()
        self._warn(f"{reason}; that copy is now in {set_aside(self._data_dir, self._path.name)}, and a new one begins")
        await self.open()

    async def close(self) -> None:
        store = self._store
        self._store = self.head = self.synced_s = None
        if store:
            await store.close()


async def catch_up(store: SqliteStore, genesis: Genesis, pages: Pages) -> None:
    """Copy all new entries.

    errors   DivergedError, AuditFailure, and those of `pages`
    """
    while True:
        head = await store.head()
        page = await pages(head.place, PAGE)
        if not page or page[0].digest != head.digest:
            raise DivergedError(f"the keeper's ledger lacks entry {head.place} of this node's copy")
        if len(page) > 1:
            await _append(store, genesis, head, page[1:PAGE])
            await store.archive()
        if len(page) < PAGE:
            return


async def _append(store: SqliteStore, genesis: Genesis, head: ChainEntry, entries: list[ChainEntry]) -> None:
    """Replay entries in one database transaction, which is rolled back unless it reproduces all of them."""
    rules = LedgerRules(genesis)
    signed = await asyncio.to_thread(lambda: [verify_transaction(entry, genesis) if entry.account else () for entry in entries])

    def replay(batch: Batch, _: Sequence[VerifiedTransaction]) -> list[TransactionReceipt]:
        batch.at_us = head.at_us
        for index, (entry, transactions) in enumerate(zip(entries, signed, strict=True)):
            batch.at_us = max(batch.at_us, entry.at_us)
            batch.due = [key for key, hold in batch.holds.items() if hold.state == OPEN and hold.expires_us <= batch.at_us]
            rules.apply(batch, transactions)
            if batch.entries[index:] != [entry]:
                raise AuditFailure(entry.place, f"entry {entry.place}: does not follow from the rules and the entries before it")
        return []

    await store.write([one for transactions in signed for one in transactions], lambda: entries[-1].at_us, replay)


def set_aside(data_dir: Path, name: str = FILE) -> Path:
    """Move a closed ledger into a new folder, which is returned: it shows what was lost or rewritten."""
    folder = Path(mkdtemp(prefix="ledger-diverged-", dir=data_dir))
    companions = [data_dir / KEY, data_dir / OWN_FILE] if name == FILE else []
    for path in companions + files_of(data_dir / name):
        if path.exists():
            path.rename(folder / path.name)
    return folder
