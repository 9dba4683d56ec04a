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
_ROWS_HASHED_TOGETHER = 256
"""A call of NumPy costs more than hashing the few rows of one step."""


@cache
def _weights(entries: int) -> NDArray[np.uint64]:
    return np.full(entries, 0x9E3779B97F4A7C15, np.uint64).cumprod(dtype=np.uint64)


def fingerprints(observations: ArrayLike) -> NDArray[np.uint64]:
    """Hash the last axis to 32 bits."""
    bits = np.asarray(observations, np.float32).view(np.uint32)
    hashes: NDArray[np.uint64] = bits.dot(_weights(bits.shape[-1]))
    return hashes >> np.uint64(32)


class RecentSteps:
    """A ring of `capacity` steps.

    masks    of the agents, (agents, levels of all heads); only the shape counts
    entries  of an agent's observation
    first    index of the first agent among the rows that `note_observations` and `note_levels` get
    """

    def __init__(self, masks: NDArray[np.int8], entries: int, first: int = 0) -> None:
        agents, width = masks.shape
        self.capacity = min(max(MAX_ROWS // agents, MIN_STEPS), MAX_STEPS)
        self.count = 0
        self._rows = slice(first, first + agents)
        self._masks = np.zeros((self.capacity, agents, width), np.int8)
        self._levels = np.zeros((self.capacity, agents, len(head_sizes(width))), np.int8)
        self._fingerprints = np.zeros((self.capacity, agents), np.uint32)
        self._unhashed = np.zeros((max(_ROWS_HASHED_TOGETHER // agents, 1), agents, entries), np.float32)
        self._hashed_count = 0

    def note_observations(self, observations: NDArray[Any], masks: NDArray[np.int8]) -> None:
        if self.count - self._hashed_count == len(self._unhashed):
            self._hash()
        place = self.count % self.capacity
        self._unhashed[self.count - self._hashed_count] = observations[self._rows]
        self._masks[place] = masks[self._rows]
        self._levels[place] = NO_LEVEL
        self.count += 1

    def note_levels(self, levels: NDArray[np.int64]) -> None:
        """Note the answer to the last observations, (rows, all heads), before masked levels are replaced."""
        self._levels[(self.count - 1) % self.capacity] = levels[self._rows]

    def _hash(self) -> None:
        places = np.arange(self._hashed_count, self.count) % self.capacity
        self._fingerprints[places] = fingerprints(self._unhashed[: len(places)])
        self._hashed_count = self.count

    def read(self) -> tuple[NDArray[np.uint32], NDArray[np.int8], NDArray[np.int8]]:
        """Return the fingerprints of the observations, the levels and the masks, each as (steps, agents, ...), oldest first."""
        self._hash()
        places = np.arange(max(0, self.count - self.capacity), self.count) % self.capacity
        return self._fingerprints[places], self._levels[places], self._masks[places]
