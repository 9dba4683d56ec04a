"""Keeps a wrong system time out of the journal, whose time never runs back. Other nodes report their clocks as witnesses."""

import asyncio
import math
import sys
import time
from collections.abc import Callable

from live_bridge.ledger.store import StoreError

STEP_S = 60.0
"""A smaller change of the system time is followed at once."""
AGREEMENT_S = 600.0
"""Two clocks that differ by less confirm each other."""
WITNESS_S = 6.0
"""Time in which every running node reads the accounts."""
PATIENCE_S = 3600.0
"""After so long, the system time counts without a witness."""


def _uptime_s() -> float:
    """Return a monotonic time that, on Linux, also runs while the host is suspended: waking is no step of its clock."""
    if sys.platform != "linux":
        return time.monotonic()
    return time.monotonic() + round(time.clock_gettime(time.CLOCK_BOOTTIME) - time.clock_gettime(time.CLOCK_MONOTONIC))


class SteadyClock:
    """Unix time that ignores a step of the system time until a witness confirms it. It never takes a witness's own time."""

    def __init__(self, unix_s: Callable[[], float]) -> None:
        self._unix_s = unix_s
        self._started_s = self._trusted_s = _uptime_s()
        self._offset_s = unix_s() - self._started_s
        self._doubted_until_s = -math.inf
        self._last_entry_s = math.nan  # while no witness has confirmed a doubted start
        self._contradiction = ""

    def __call__(self) -> float:
        now_s = _uptime_s()
        offset_s = self._unix_s() - now_s
        is_correction = abs(now_s + offset_s - self._last_entry_s) < abs(now_s + self._offset_s - self._last_entry_s)
        if abs(offset_s - self._offset_s) < STEP_S or is_correction or now_s > self._trusted_s + PATIENCE_S:
            self._offset_s = offset_s
            self._trusted_s = now_s
        return now_s + self._offset_s

    @property
    def has_stepped(self) -> bool:
        return abs(self() - self._unix_s()) >= STEP_S

    def doubt(self, last_entry_s: float, *, has_witnesses: bool) -> None:
        """After a start, a wrong clock looks like a long downtime. Wait for a witness, and follow steps towards the last entry."""
        self._last_entry_s = last_entry_s
        if has_witnesses:
            self._doubted_until_s = _uptime_s() + WITNESS_S

    def witness(self, unix_s: float) -> None:
        now_s = _uptime_s()
        lead_s = self._unix_s() - unix_s
        steady_lead_s = self() - unix_s
        if min(abs(lead_s), abs(steady_lead_s)) < AGREEMENT_S:
            self._trusted_s = now_s
            self._doubted_until_s = -math.inf
            self._last_entry_s = math.nan
            if abs(lead_s) < abs(steady_lead_s):
                self._offset_s = self._unix_s() - now_s
        elif now_s < min(self._doubted_until_s, self._started_s + PATIENCE_S):
            self._contradiction = f"the ledger waits, since its clock differs by {lead_s:+.0f} s from a node's; synchronise by NTP"
            self._doubted_until_s = now_s + WITNESS_S

    async def until_trusted(self) -> None:
        """Raise StoreError while the only witnesses contradict this clock."""
        while _uptime_s() < self._doubted_until_s:
            if self._contradiction:
                raise StoreError(self._contradiction)
            await asyncio.sleep(0.05)


class Calendar:
    """The Unix time by which a node dates its usage and its books, so that both have the days of its statement."""

    def __init__(self) -> None:
        self._own = SteadyClock(time.time)
        self._ledger_s: Callable[[], float] | None = None
        self._is_trusted = False
        self._offset_s = 0.0
        self._read_s = -math.inf

    def follow(self, ledger_s: Callable[[], float] | None, *, is_trusted: bool = False) -> None:
        """A stranger's ledger is only a witness."""
        self._ledger_s = ledger_s
        self._is_trusted = is_trusted
        self._read_s = -math.inf

    def __call__(self) -> float:
        """Each request asks, so the other clocks are read only once a second."""
        now_s = time.monotonic()
        if now_s >= self._read_s + 1.0:
            self._offset_s = self._read() - now_s
            self._read_s = now_s
        return now_s + self._offset_s

    def _read(self) -> float:
        if self._ledger_s and self._is_trusted:
            return self._ledger_s()
        if self._ledger_s:
            self._own.witness(self._ledger_s())
        return self._own()
