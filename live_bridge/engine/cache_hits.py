"""Attributes the hits in an engine's prefix cache to its requests. By default, vLLM reports them only in its metrics."""

import math
from collections import deque

import numpy as np
from numpy.typing import NDArray

from live_bridge.engine.adapters import EngineLoad
from live_bridge.engine.speed import CACHE_ASSUMED, CACHED, END, FIRST, PROMPT, START, Floats
from live_bridge.execution.job import InFlightRequest

_INTERVALS = 2048
_SCRAPE_S = 0.5
"""A reading may count the hits of a request that was sent this much later than the scrape."""


def cached_part(job: InFlightRequest, prompt_tokens: int) -> int:
    """Return the cached tokens by `usage`, or else those of the turn before. Some servers report 0 whatever they have cached."""
    return int(job.attempt.reported_cached or job.cached_tokens * prompt_tokens // (job.expected_prompt or 1))


class CacheHits:
    def __init__(self) -> None:
        self.read_s = math.inf
        """Until when hits are known; infinite if no reading is to be expected."""
        self._first_s = math.inf  # of the first reading
        self._load: EngineLoad | None = None
        self._intervals: deque[tuple[float, float, float, float]] = deque(maxlen=_INTERVALS)  # from, to, queried tokens, hits

    @property
    def since_s(self) -> float:
        """From when on hits are remembered."""
        return self._intervals[0][0] if len(self._intervals) == _INTERVALS else -math.inf

    def read(self, load: EngineLoad | None) -> None:
        if load is None or load.cache_queries is None:
            self.read_s = math.inf
            return
        if before := self._load:
            queries, hits = load.cache_queries - (before.cache_queries or 0.0), load.cache_hits - before.cache_hits
            if queries < 0.0 or hits < 0.0:  # the engine has restarted
                queries, hits = load.cache_queries, load.cache_hits
            if 0.0 < queries < math.inf and hits >= 0.0:
                self._intervals.append((before.read_s, load.read_s, queries, min(hits, queries)))
        self._load, self.read_s = load, load.read_s
        self._first_s = min(self._first_s, load.read_s)

    def attribute(self, rows: Floats) -> None:
        """Make the cached tokens of `rows` agree with the metrics of their time, in place.

        Assumed hits that the metrics lack are taken back. Hits that no request explains are spread over the prompts.
        """
        if self._load is None:
            return
        start, end, prompt, first, cached = (rows[:, column] for column in (START, END, PROMPT, FIRST, CACHED))
        from_s, to_s, queries, hits = np.array(self._intervals).reshape(-1, 4).T
        until = np.where(first > start, first, end)
        low, high = np.searchsorted(to_s, start), np.searchsorted(from_s, until)

        def total(by_interval: Floats, since: NDArray[np.intp] = low) -> Floats:
            sums = np.concatenate([[0.0], np.cumsum(by_interval)])
            return np.asarray(sums[high] - sums[since])

        def by_start(tokens: Floats) -> Floats:
            return np.bincount(low, tokens, len(hits)).astype(np.float64)[: len(hits)]

        is_measured = (start >= max(self._first_s, self.since_s)) & (until <= self._load.read_s)
        assumed = cached * rows[:, CACHE_ASSUMED]
        earliest = np.searchsorted(to_s, start - _SCRAPE_S)
        confirmed = total(hits - by_start(cached - assumed), earliest) / np.maximum(total(by_start(assumed), earliest), 1.0)
        cached -= is_measured * assumed * (1.0 - np.clip(confirmed, 0.0, 1.0))

        explained = total(by_start(cached))
        share = (total(hits) - explained) / np.maximum(total(queries) - explained, 1.0)
        cached += np.clip(share, 0.0, 1.0) * (prompt - cached)
