"""The range of each observed entry in a policy's training, which its card records."""

import math

import numpy as np

from wwwserve.market.observation import AT, NAMES_BY_VERSION, Feature

Ranges = dict[str, tuple[float, float]]
"""The lowest and the highest value by entry."""
_TAIL = 0.001
"""Share of the observations at each end that a range leaves out: a policy learns nothing from so few."""
_BINS = 200
_ROWS_PER_STEP = 64
IDLE_LOAD = 1e-3
VARIATION = Feature("demand_variation", "mean distance of the entry `trend` from that of a steady demand", "1", 0.05)
"""The course of the load, which no single observation shows. Cards list it among their ranges."""
_VARIATION_S, _MIN_VARIATION_WEIGHT = 600.0, 0.4
"""Time constant of its average, and the weight that this has after five minutes."""
_VARIATION_TAIL = 0.01
"""Its lowest values are of young averages, and too brief for a warning."""
_MIN_VARIATION_SAMPLES = 100_000
"""Successive samples are alike, so it takes about a hundred episodes to find the calmest."""


def has_demand(observations: np.ndarray) -> np.ndarray:
    """Whether each row's provider is online, and it or its market has requests."""
    is_busy = (observations[:, [AT.load_slow, AT.market_load]] > IDLE_LOAD).any(axis=1)
    return np.asarray(is_busy & (observations[:, AT.online] > 0.0))


def with_variation(observations: np.ndarray, averages: np.ndarray, span_s: float) -> np.ndarray:
    """Append VARIATION to observations of version 3 or later; nan until a row has had demand for a while.

    averages   (rows, 2), changed in place; zeros at first
    """
    latest = np.column_stack([np.abs(observations[:, AT.trend] - 0.5), np.ones(len(observations))])
    averages += (latest - averages) * -math.expm1(-span_s / _VARIATION_S)
    averages[~has_demand(observations)] = 0.0
    total, weight = averages.T
    entry = np.where(weight > _MIN_VARIATION_WEIGHT, total / (total + VARIATION.half * weight + 1e-12), np.nan)
    return np.column_stack([observations, entry])


class RangeRecorder:
    """Keeps a histogram of each entry. It samples rows with a generator of its own, so training is the same without it."""

    def __init__(self, observation_size: int, decision_interval_s: float = 0.0) -> None:
        """With the time between two calls of `record`, it also finds the range of VARIATION, which has the last histogram."""
        self._names = next(names for names in NAMES_BY_VERSION.values() if len(names) == observation_size)
        self.counts = np.zeros((observation_size + 1, _BINS + 1), np.int64)
        self._interval_s = decision_interval_s if "trend" in self._names else 0.0
        self._averages = np.zeros((0, 2))
        self._rng = np.random.default_rng(0)

    def record(self, observations: np.ndarray) -> None:
        """Count observations of shape (..., entries)."""
        rows = observations.reshape(-1, len(self._names))
        chosen = self._rng.permutation(np.flatnonzero(rows[:, AT.online]))[:_ROWS_PER_STEP]
        np.add.at(self.counts.reshape(-1), (_bins(rows[chosen]) + np.arange(len(self._names)) * (_BINS + 1)).ravel(), 1)
        if self._interval_s:
            if len(self._averages) != len(rows):
                self._averages = np.zeros((len(rows), 2))
            variation = with_variation(rows, self._averages, self._interval_s)[chosen, -1]
            np.add.at(self.counts[-1], _bins(variation[~np.isnan(variation)]), 1)

    def restore(self, counts: np.ndarray) -> None:
        """Add those of a checkpoint, unless it is of another observation. Up to 0.13.0, they lack VARIATION."""
        if len(counts) - len(self._names) in (0, 1):
            self.counts[: len(counts)] += counts

    def ranges(self) -> Ranges:
        """Empty before the first observation."""
        if not self.counts.any():
            return {}
        names = (*self._names, VARIATION.name) if self.counts[-1].sum() >= _MIN_VARIATION_SAMPLES else self._names
        counts = self.counts[: len(names)]
        shares = counts.cumsum(axis=1) / counts.sum(axis=1, keepdims=True)
        tails = np.array([[_VARIATION_TAIL if name == VARIATION.name else _TAIL] for name in names])
        lows, highs = ((shares > share).argmax(axis=1) / _BINS for share in (tails, 1.0 - tails))
        return {name: (float(low), float(high)) for name, low, high in zip(names, lows, highs, strict=True)}


def _bins(entries: np.ndarray) -> np.ndarray:
    return np.asarray(np.rint(entries * _BINS).clip(0, _BINS), np.intp)
