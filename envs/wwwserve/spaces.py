"""Observation and action spaces, and the mapping between flat actions and levels."""

import functools
from typing import Any

import numpy as np
from gymnasium.spaces import Box, Discrete, MultiDiscrete
from numpy.typing import NDArray

from wwwserve.market.action import ACTION_NVEC, LEVELS, MASK_SIZE
from wwwserve.market.observation import OBSERVATION_SIZE

HEADS = len(ACTION_NVEC)
FLAT_SIZE = LEVELS**HEADS
FLAT_LEVELS: NDArray[np.int64] = np.stack(np.unravel_index(np.arange(FLAT_SIZE), ACTION_NVEC), axis=1).astype(np.int64)
"""(125, 3) levels that each flat action stands for: 25 * accept + 5 * forward + commit."""
_FIRST = np.arange(0, MASK_SIZE, LEVELS)


def observation_box(size: int = OBSERVATION_SIZE) -> Box:
    """Make the space of one provider's observation."""
    return Box(0.0, 1.0, (size,), np.float32)


class Levels(MultiDiscrete[np.int64]):
    """MultiDiscrete([5, 5, 5]) whose `sample` takes the mask as it stands in an observation: 15 entries in a row."""

    def __init__(self) -> None:
        super().__init__(list(ACTION_NVEC))

    def sample(self, mask: Any = None, probability: Any = None) -> NDArray[np.int64]:
        """Draw levels; a mask or probabilities may be a row of 15 or a tuple of three rows of 5."""
        return super().sample(_as_int8(_per_head(mask)), _per_head(probability))


class FlatLevels(Discrete[np.int64]):
    """Discrete(125) whose `sample` also takes a boolean mask."""

    def sample(self, mask: Any = None, probability: Any = None) -> np.int64:
        return super().sample(_as_int8(mask), probability)


def _as_int8(mask: Any) -> Any:
    """Convert the boolean masks of `action_masks()` to the only type that Gymnasium takes."""
    if isinstance(mask, tuple):
        return tuple(map(_as_int8, mask))
    return mask.astype(np.int8) if isinstance(mask, np.ndarray) and mask.dtype == np.bool_ else mask


def _per_head(row: Any) -> Any:
    return tuple(row.reshape(HEADS, LEVELS)) if isinstance(row, np.ndarray) else row


def flat_masks(masks: NDArray[np.int8]) -> NDArray[np.int8]:
    """Turn masks of three heads, (n, 15), into masks of flat actions, (n, 125)."""
    accept, forward, commit = np.split(masks, HEADS, axis=-1)
    product = accept[..., :, None, None] & forward[..., None, :, None] & commit[..., None, None, :]
    return product.reshape(*masks.shape[:-1], FLAT_SIZE)


@functools.cache
def _places(rows: int) -> NDArray[np.int64]:
    """Where level 0 of each head stands in `rows` masks one after another, (rows, 3)."""
    return MASK_SIZE * np.arange(rows)[:, None] + _FIRST


def noop_where_masked(levels: NDArray[np.int64], masks: NDArray[np.int8]) -> NDArray[np.int64]:
    """Replace masked levels by the lowest allowed one, which does least; `step` refuses levels out of range, which stay.

    levels   (rows, 3)
    masks    (rows, 15)
    """
    levels = np.ascontiguousarray(levels, np.int64)
    allowed = masks.reshape(-1).take(_places(len(levels)) + levels, mode="clip")
    outside = levels.view(np.uint64) >= LEVELS  # as unsigned integers, negative levels are large ones
    return np.where(outside | (allowed == 1), levels, masks.reshape(-1, HEADS, LEVELS).argmax(axis=2))
