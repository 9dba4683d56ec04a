"""Keeps the figures of a node's statement up to date for its dashboard and /status. It reads the journal only for them."""

import asyncio
import math
import time
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path

from live_bridge.errors import UserError
from live_bridge.ledger.audit import Pages
from live_bridge.ledger.chain import ChainEntry, ChainError, Genesis, read_genesis
from live_bridge.ledger.local import View
from live_bridge.ledger.sqlite import SqliteStore
from live_bridge.trade.books import Books, BooksError
from live_bridge.trade.statement import Statement, ledger_file, read_store

REFRESH_S = 5.0
"""Wall-clock seconds."""


async def read_folder(data_dir: Path) -> tuple[Pages, View]:
    """Read the ledger in a data folder. Its file is closed between reads, since joining another network moves it."""
    path = ledger_file(data_dir)

    async def read[T](query: Callable[[SqliteStore], Awaitable[T]]) -> T:
        store = SqliteStore(path, make=False)
        try:
            return await query(store)
        finally:
            await store.close()

    _, view = await read(read_store)
    return lambda first, count: read(lambda store: store.journal(first, count)), view


class LiveStatement:
    def __init__(
        self,
        account: str,
        books: Books,
        read_journal: Callable[[], Awaitable[tuple[Pages, View]]],
        prepare: Callable[[], Awaitable[float]],
        spawn: Callable[[Awaitable[object]], None],
    ) -> None:
        """`prepare` saves the books, and returns the credits per unit of currency."""
        self._account = account
        self._genesis: Genesis | None = None
        self._books = books
        self._read_journal = read_journal
        self._prepare = prepare
        self._spawn = spawn
        self._progress: tuple[Statement, ChainEntry] | None = None  # with the last entry that it has read
        self._reading: asyncio.Task[None] | None = None
        self._refreshed_s = -math.inf
        self.summary: Mapping[str, float | str] | None = None  # of all days, or else an `error`; None until it is read
        self.figures: dict[str, str] | None = None  # the same, formatted

    @property
    def is_reading(self) -> bool:
        return self._reading is not None and not self._reading.done()

    async def refresh(self, *, is_forced: bool = False, patience_s: float | None = None) -> None:
        """Read the new entries if that is due. The reading goes on after `patience_s`."""
        if not self.is_reading and (is_forced or time.monotonic() >= self._refreshed_s + REFRESH_S):
            self._reading = asyncio.create_task(self._update())
            self._spawn(self._reading)
        if self._reading:
            await asyncio.wait([self._reading], timeout=patience_s)

    async def _update(self) -> None:
        try:
            credits_per_unit = await self._prepare()
            statement = await self._read()
            self.summary = statement.summary(credits_per_unit)
            self.figures = statement.figures(credits_per_unit)
        except (OSError, ChainError, UserError) as error:
            self.summary = self.figures = {"error": str(error) if isinstance(error, BooksError) else f"ledger: {error}"}
        finally:
            self._refreshed_s = time.monotonic()

    async def _read(self) -> Statement:
        pages, view = await self._read_journal()
        self._genesis = self._genesis or read_genesis((await pages(0, 1))[0].body)
        statement, first = Statement(self._account, self._genesis, self._books), 1
        if self._progress:
            earlier, head = self._progress
            if head.place <= view.head.place and await pages(head.place, 1) == [head]:  # a restored ledger may differ
                statement, first = earlier, head.place + 1
        self._progress = None  # a read that fails leaves partial sums
        whole = await statement.read_on(first, pages, view)
        self._progress = statement, view.head
        return whole
