"""Keeps the figures of a node's statement up to date for its dashboard. It reads the journal only while a browser watches."""

import math
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

from live_bridge.errors import UserError
from live_bridge.ledger.audit import Pages
from live_bridge.ledger.chain import ChainEntry, ChainError, Genesis, read_genesis
from live_bridge.ledger.local import View
from live_bridge.ledger.sqlite import SqliteStore
from live_bridge.trade.books import Books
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
        self, account: str, genesis: Genesis | None, books: Books, read_journal: Callable[[], Awaitable[tuple[Pages, View]]]
    ) -> None:
        """Without a `genesis`, that of the journal counts."""
        self._account = account
        self._genesis = genesis
        self._books = books
        self._read_journal = read_journal
        self._progress: tuple[Statement, ChainEntry] | None = None  # with the last entry that it has read
        self._refreshed_s = -math.inf

    @property
    def is_due(self) -> bool:
        return time.monotonic() >= self._refreshed_s + REFRESH_S

    async def figures(self, credits_per_unit: float) -> dict[str, str]:
        """Return the summary of all days, or else an `error`. Each call reads only the new entries."""
        try:
            return (await self._read()).figures(credits_per_unit)
        except (OSError, ChainError, UserError) as error:
            return {"error": f"ledger: {error}"}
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
