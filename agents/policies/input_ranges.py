"""The range of each observed entry in a policy's training, which its card records."""

import numpy as np

from wwwserve.market.observation import AT, NAMES_BY_VERSION

Ranges = dict[str, tuple[float, float]]
"""The lowest and the highest value by entry."""
_TAIL = 0.001
"""Share of the observations at each end that a range leaves out: a policy learns nothing from so few."""
_BINS = 200
_ROWS_PER_STEP = 64


class RangeRecorder:
    """Keeps a histogram of each entry. It samples rows with a generator of its own, so training is the same without it."""

    def __init__(self, observation_size: int) -> None:
        self._names = next(names for names in NAMES_BY_VERSION.values() if len(names) == observation_size)
        self.counts = np.zeros((observation_size, _BINS + 1), np.int64)
        self._rng = np.random.default_rng(0)

    def record(self, observations: np.ndarray) -> None:
        """Count observations of shape (..., entries)."""
        rows = observations.reshape(-1, len(self._names))
        sample = rows[self._rng.permutation(np.flatnonzero(rows[:, AT.online]))[:_ROWS_PER_STEP]]
        bins = np.rint(sample * _BINS).astype(np.intp).clip(0, _BINS)
        np.add.at(self.counts.reshape(-1), (bins + np.arange(len(self._names)) * (_BINS + 1)).ravel(), 1)

    def ranges(self) -> Ranges:
        """Empty before the first observation."""
        if not self.counts.any():
            return {}
        shares = self.counts.cumsum(axis=1) / self.counts[0].sum()
        lows, highs = ((shares > share).argmax(axis=1) / _BINS for share in (_TAIL, 1.0 - _TAIL))
        return {name: (float(low), float(high)) for name, low, high in zip(self._names, lows, highs, strict=True)}
