"""Opens the files that a node needs for trade. While that fails, as on a full disk, the node serves its own users."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path

from live_bridge.node.factory import INCARNATION_FILE
from live_bridge.observability.faults import NetworkProblems, disk_fault
from live_bridge.private_files import WriteError, write_private
from live_bridge.trade.books import DAMAGED_PREFIX
from live_bridge.trade.buyer import Buyer


class Storage:
    def __init__(
        self,
        data_dir: Path,
        incarnation: int,
        buyer: Buyer,
        problems: NetworkProblems,
        serve_commands: Callable[[], Awaitable[None]],
    ) -> None:
        self._data_dir = data_dir
        self._incarnation = incarnation
        self._buyer = buyer
        self._problems = problems
        self._serve_commands = serve_commands
        self.is_open = asyncio.Event()

    async def open(self) -> None:
        """Try once, unless it has succeeded before."""
        if self.is_open.is_set():
            return
        try:
            if fault := disk_fault(self._data_dir):
                raise WriteError(fault)
            write_private(self._data_dir / INCARNATION_FILE, f"{self._incarnation}\n")
            self._buyer.open_books(self._data_dir)
            await self._serve_commands()
        except OSError as error:
            self._problems.record("storage", f"{error} (the node serves its own users, and trades once that ends)", check="disk")
            self._problems.show("offline", "the node neither connects nor takes commands until it can use its data_dir")
            return
        self._problems.clear("storage")
        self._problems.clear("offline")
        self.is_open.set()
        if folders := ", ".join(map(str, sorted(self._data_dir.glob(f"{DAMAGED_PREFIX}*")))):
            text = f"damaged books are now in {folders}, so statements lack earlier models and GPU costs"
            self._problems.record("books", f"{text}; restore a backup, or delete that, and restart", check="disk", is_warning=True)
