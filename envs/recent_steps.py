"""What an environment has shown and received in its last steps. `export` compares a trainer's own data with it."""

from functools import cache
from typing import Any

import numpy as np
from numpy.typing import ArrayLike, NDArray

from wwwserve.market.action import head_sizes

MAX_ROWS = 2**16
MIN_STEPS, MAX_STEPS = 16, 4096
NO_LEVEL = -1
"""Of an observation that no action has answered."""
_ROWS_STORED_TOGETHER = 1024
"""A call of NumPy costs more than hashing and storing the few rows of one step."""


@cache
def _weights(entries: int) -> NDArray[np.uint64]:
    return np.full(entries, 0x9E3779B97F4A7C15, np.uint64).cumprod(dtype=np.uint64)


def fingerprints(observations: ArrayLike) -> NDArray[np.uint64]:
    """Hash the last axis to 32 bits."""
    bits = np.asarray(observations, np.float32).view(np.uint32)
    hashes: NDArray[np.uint64] = np.einsum("...i,i", bits.astype(np.uint64), _weights(bits.shape[-1]))
    return hashes >> np.uint64(32)


class RecentSteps:
    """A ring of `capacity` steps.

    masks    of all rows that `note_observations` gets, (rows, levels of all heads); only the shape counts
    agent    the only row to keep; None = all
    """

    def __init__(self, masks: NDArray[np.int8], agent: int | None = None) -> None:
        self._rows, width = masks.shape
        self._kept = slice(None) if agent is None else slice(agent, agent + 1)
        agents, heads = len(masks[self._kept]), len(head_sizes(width))
        self.capacity = min(max(MAX_ROWS // agents, MIN_STEPS), MAX_STEPS)
        self.count = 0
        self._fingerprints = np.zeros((self.capacity, agents), np.uint32)
        self._levels = np.zeros((self.capacity, agents, heads), np.int8)
        self._masks = np.zeros((self.capacity, agents, width), np.int8)
        self._no_levels = np.full((self._rows, heads), NO_LEVEL, np.int64).tobytes()
        self._latest: list[list[bytes]] = []  # observations, levels and masks of the steps that the ring may lack

    def note_observations(self, observations: NDArray[Any], masks: NDArray[np.int8]) -> None:
        """Both have the types of a batch: float32 and int8."""
        shown = observations.tobytes()
        latest = self._latest
        has_other_version = latest and len(shown) != len(latest[0][0])
        if has_other_version or len(latest) * self._rows >= _ROWS_STORED_TOGETHER:
            self._store()
            latest.clear()
        latest.append([shown, self._no_levels, masks.tobytes()])
        self.count += 1

    def note_levels(self, levels: NDArray[np.int64]) -> None:
        """Note the answer to the last observations, (rows, all heads), before masked levels are replaced."""
        if self._latest:
            self._latest[-1][1] = np.asarray(levels, np.int64).tobytes()

    def _store(self) -> None:
        steps = len(self._latest)
        observations, levels, masks = (
            np.frombuffer(b"".join(parts), dtype).reshape(steps, self._rows, -1)[:, self._kept]
            for parts, dtype in zip(zip(*self._latest, strict=True), (np.float32, np.int64, np.int8), strict=True)
        )
        places = np.arange(self.count - steps, self.count) % self.capacity
        self._fingerprints[places] = fingerprints(observations)
        self._levels[places] = levels
        self._masks[places] = masks

    def read(self) -> tuple[NDArray[np.uint32], NDArray[np.int8], NDArray[np.int8]]:
        """Return the fingerprints of the observations, the levels and the masks, each as (steps, agents, ...), oldest first."""
        if self._latest:
            self._store()
        places = np.arange(max(0, self.count - self.capacity), self.count) % self.capacity
        return self._fingerprints[places], self._levels[places], self._masks[places]
