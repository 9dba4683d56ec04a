"""Tells each node which accounts have changed since it last asked, so that neither the ledger nor a node handles all each time."""

import asyncio
import math
import secrets
import time
from itertools import takewhile

from live_bridge.ledger.local import LocalLedger, View

REST = 4.0
"""Pause between two readings of the store, as a multiple of the time that one takes: transactions keep four fifths of the time."""
LONGEST_REST_S = 1.0


class AccountChanges:
    """Reads the store once for all nodes that wait, and remembers in which reading each account last changed.

    A cursor names a reading of this process. Any other, such as one from before a restart, gets all accounts.
    """

    def __init__(self, ledger: LocalLedger) -> None:
        self._ledger = ledger
        self._process = secrets.token_hex(8)
        self._lock = asyncio.Lock()
        self._view: View | None = None
        self._readings = 0
        self._changed: dict[str, int] = {}  # reading by account, the latest last
        self._begun_s = self._rested_s = -math.inf

    async def since(self, cursor: str) -> tuple[View, str]:
        """Return the accounts that have changed since `cursor`, by a reading that begins after this call, and the next cursor.

        errors   StoreError
        """
        asked_s = time.monotonic()
        async with self._lock:
            if self._view is None or self._begun_s <= asked_s:
                self._view = await self._read()
        process, _, number = cursor.partition("-")
        known = int(number) if process == self._process and number.isdecimal() and len(number) < 20 else 0
        changed = takewhile(lambda name: self._changed[name] > known, reversed(self._changed))
        accounts = {name: self._view.accounts[name] for name in changed}
        return self._view._replace(accounts=accounts), f"{self._process}-{self._readings}"

    async def _read(self) -> View:
        await asyncio.sleep(max(self._rested_s - time.monotonic(), 0.0))
        begun_s = time.monotonic()
        view = await self._ledger.view()
        self._readings += 1
        for name, balances in view.accounts.items():
            if self._view is None or balances != self._view.accounts.get(name):
                self._changed.pop(name, None)
                self._changed[name] = self._readings
        now_s = time.monotonic()
        self._begun_s, self._rested_s = begun_s, now_s + min(REST * (now_s - begun_s), LONGEST_REST_S)
        return view
