"""Lets requests that fail at the same time share one probe of their engine."""

import asyncio
import math
import time
from collections.abc import Awaitable, Callable

PROBE_GAP_S = 0.1
"""Minimum wall-clock seconds between the beginnings of two probes that failures cause."""


class SharedProbe[Result]:
    """Runs one probe at a time. If the caller that runs it is cancelled, the next one takes over."""

    _result: Result

    def __init__(self, probe: Callable[[], Awaitable[Result]]) -> None:
        self._probe = probe
        self._lock = asyncio.Lock()
        self._begun = self._finished = 0  # serial numbers
        self._begun_s = -math.inf

    async def __call__(self) -> Result:
        """Return the result of a probe that begins after this call: an earlier one may have missed a crash."""
        needed = self._begun + 1
        async with self._lock:
            if self._finished < needed:
                await asyncio.sleep(max(self._begun_s + PROBE_GAP_S - time.monotonic(), 0.0))
                self._begun += 1
                self._begun_s = time.monotonic()
                self._result = await self._probe()
                self._finished = self._begun
            return self._result
