"""Attributes the hits in an engine's prefix cache to its requests. By default, vLLM reports them only in its metrics."""

import math
from collections import deque

import numpy as np

from live_bridge.engine.adapters import EngineLoad, LoadWithPrompts
from live_bridge.engine.speed import Floats
from live_bridge.execution.job import InFlightRequest

_INTERVALS = 2048


def cached_part(job: InFlightRequest, prompt_tokens: int) -> int:
    """Return the cached tokens by `usage`, or else those of the turn before. Some servers report 0 whatever they have cached."""
    return int(job.attempt.reported_cached or job.cached_tokens * prompt_tokens // (job.expected_prompt or 1))


class CacheHits:
    def __init__(self) -> None:
        self.read_s = math.inf
        """Until when hits are known; infinite if no reading is to be expected."""
        self._load: LoadWithPrompts | None = None
        self._intervals: deque[tuple[float, float, float, float]] = deque(maxlen=_INTERVALS)  # from, to, queried tokens, hits

    @property
    def since_s(self) -> float:
        """From when on hits are remembered."""
        return self._intervals[0][0] if len(self._intervals) == _INTERVALS else -math.inf

    def read(self, load: EngineLoad | None) -> None:
        if not isinstance(load, LoadWithPrompts) or load.cache_queries is None:
            self.read_s = math.inf
            return
        if before := self._load:
            queries, hits = load.cache_queries - (before.cache_queries or 0.0), load.cache_hits - before.cache_hits
            if queries < 0.0 or hits < 0.0:  # the engine has restarted
                queries, hits = load.cache_queries, load.cache_hits
            if 0.0 < queries < math.inf and hits >= 0.0:
                self._intervals.append((before.read_s, load.read_s, queries, min(hits, queries)))
        self._load, self.read_s = load, load.read_s

    def attribute(self, rows: Floats) -> None:
        """Spread the hits that the cached tokens of `rows` do not explain over the prompts of the same time, in place."""
        if not self._intervals:
            return
        start, end, prompt, _, _, first, cached = rows.T
        from_s, to_s, queries, hits = np.array(self._intervals).T
        low, high = np.searchsorted(to_s, start), np.searchsorted(from_s, np.where(first > start, first, end))

        def total(by_interval: Floats) -> Floats:
            sums = np.concatenate([[0.0], np.cumsum(by_interval)])
            return np.asarray(sums[high] - sums[low])

        explained = total(np.bincount(low, cached, len(hits)).astype(np.float64))
        share = (total(hits) - explained) / np.maximum(total(queries) - explained, 1.0)
        cached += np.clip(share, 0.0, 1.0) * (prompt - cached)
