"""Observation and action spaces, and the mapping between flat actions and levels."""

import functools
from collections.abc import Sequence
from dataclasses import asdict
from typing import Any

import numpy as np
from gymnasium.spaces import Box, Discrete, MultiDiscrete, Space
from numpy.typing import NDArray

from wwwserve.market.action import ACTION_NVEC, LEVELS, by_head, head_sizes, mask_indices, split_heads
from wwwserve.market.market_config import MarketConfig
from wwwserve.market.observation import AT, OBSERVATION_SIZE

HEADS = len(ACTION_NVEC)


def _sizes(heads: int, last: int) -> tuple[int, ...]:
    return (*[LEVELS] * (heads - 1), last)


@functools.cache
def flat_levels(heads: int, last: int = LEVELS) -> NDArray[np.int64]:
    """The levels that each flat action stands for, (actions, heads); the last head has `last` levels."""
    return np.array(list(np.ndindex(_sizes(heads, last))), np.int64)


def observation_box(size: int = OBSERVATION_SIZE) -> Box:
    """Make the space of one provider's observation."""
    return Box(0.0, 1.0, (size,), np.float32)


def is_online(observations: NDArray[np.float32]) -> NDArray[np.bool_]:
    return observations[..., AT.online] > 0.0


def states_by_slot(observations: NDArray[np.float32]) -> NDArray[np.float32]:
    """Give each provider the observations of its whole network: (networks, providers, entries) -> (slots, providers * entries)."""
    networks, providers, _ = observations.shape
    return observations.reshape(networks, -1).repeat(providers, axis=0)


def with_training_terms[ActionSpace: Space[Any]](
    space: ActionSpace, decision_interval_s: float, terms: MarketConfig
) -> ActionSpace:
    """Attach what `export` needs to know. A space passes through wrappers and processes, and is saved with a model."""
    vars(space)["training_terms"] = {
        "format": 2,  # the spaces of 0.18.0 and older have none
        "decision_interval_s": decision_interval_s,
        "price_levels": tuple(terms.markups),
        "market": asdict(terms),
    }
    return space


class Levels(MultiDiscrete[np.int64]):
    """MultiDiscrete whose `sample` takes the mask as it stands in an observation: all heads in a row."""

    def __init__(self, heads: int = HEADS, last: int = LEVELS) -> None:
        super().__init__(list(_sizes(heads, last)))

    def sample(self, mask: Any = None, probability: Any = None) -> NDArray[np.int64]:
        """Draw levels; a mask or probabilities may be one row, or a tuple with a row for each head."""
        return super().sample(_as_int8(self._per_head(mask)), self._per_head(probability))

    def _per_head(self, row: Any) -> Any:
        return tuple(split_heads(row.ravel(), self.nvec.tolist())) if isinstance(row, np.ndarray) else row


class FlatLevels(Discrete[np.int64]):
    """Discrete whose `sample` also takes a boolean mask."""

    def sample(self, mask: Any = None, probability: Any = None) -> np.int64:
        return super().sample(_as_int8(mask), probability)


def _as_int8(mask: Any) -> Any:
    """Convert the boolean masks of `action_masks()` to the only type that Gymnasium takes."""
    if isinstance(mask, tuple):
        return tuple(map(_as_int8, mask))
    return mask.astype(np.int8) if isinstance(mask, np.ndarray) and mask.dtype == np.bool_ else mask


def flat_masks(masks: NDArray[np.int8], sizes: Sequence[int] | None = None) -> NDArray[np.int8]:
    """Turn masks of heads, (n, sum of their sizes), into masks of flat actions, (n, product of their sizes)."""
    product, *others = split_heads(masks, sizes or head_sizes(masks.shape[-1]))
    for head in others:
        product = (product[..., :, None] & head[..., None, :]).reshape(*masks.shape[:-1], -1)
    return product


@functools.cache
def _places(rows: int, heads: int, width: int) -> NDArray[np.int64]:
    """Where level 0 of each head stands in `rows` masks one after another, (rows, heads)."""
    places: NDArray[np.int64] = width * np.arange(rows)[:, None] + mask_indices(np.zeros(heads, np.int64))
    return places


def noop_where_masked(levels: NDArray[np.int64], masks: NDArray[np.int8]) -> NDArray[np.int64]:
    """Replace masked levels by the lowest allowed one, which does least; `step` refuses levels out of range, which stay.

    levels   (rows, heads)
    masks    (rows, levels of all heads)
    """
    levels = np.ascontiguousarray(levels, np.int64)
    masks = masks.reshape(len(levels), -1)
    allowed = masks.reshape(-1).take(_places(*levels.shape, masks.shape[1]) + levels, mode="clip")
    outside = (levels < 0) | (levels >= head_sizes(masks.shape[1]))
    return np.where(outside | (allowed == 1), levels, by_head(masks).argmax(axis=2))
