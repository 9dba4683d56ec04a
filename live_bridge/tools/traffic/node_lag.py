"""Whether a host keeps up with the clock of its nodes. One that does not adds its own queues to every latency."""

import asyncio
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from itertools import cycle
from statistics import median

from live_bridge.clock import Clock
from live_bridge.http.client import HttpClient
from live_bridge.http.types import HttpError

MAX_LAG_S = 0.1
"""Market s per round trip. A delegated request takes several, for its quotes, offer and escrow."""
PROBE_S = 0.1
"""Wall-clock s between two probes."""
WINDOW = 50
"""Probes of which the median counts, so that a short stall does not."""


class HostTooSlowError(Exception):
    pass


class NodeLag:
    """Measures how long nodes take to answer a request that needs no work."""

    def __init__(self, *, aborts: bool = False) -> None:
        self.peak_s = 0.0  # market s, in the worst window
        self._aborts = aborts
        self._recent_s: deque[float] = deque(maxlen=WINDOW)

    @property
    def warning(self) -> str:
        """Empty if the host has kept up."""
        if self.peak_s <= MAX_LAG_S:
            return ""
        return f"this host is too slow for the clock: a round trip to a node took {self.peak_s:.2f} market s (limit {MAX_LAG_S:g})"

    def record(self, lag_s: float) -> None:
        self._recent_s.append(lag_s)
        if len(self._recent_s) == WINDOW:
            self.peak_s = max(self.peak_s, median(self._recent_s))
        if self._aborts and self.warning:
            raise HostTooSlowError(self.warning)

    async def watch(self, client: HttpClient, urls: Sequence[str], clock: Clock) -> None:
        """Probe the nodes in turn, until cancelled."""
        for url in cycle(urls):
            await asyncio.sleep(PROBE_S)
            sent_s = clock.now()
            with suppress(HttpError), await client.request("GET", f"{url}/health") as reply:  # the caller notices a crash
                await reply.body(1 << 16)
                self.record(clock.now() - sent_s)
