"""Chooses levels from a network that has one output for each combination of levels: a logit, or a Q-value."""

import math
from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np

from wwwserve.agents.policies.interface import Actions, allowed_levels
from wwwserve.agents.policies.registry import Q_VALUES, markups_of
from wwwserve.market.action import COMMIT, LEVELS, MASK_SIZE, OPEN_ACTION_NAMES, head_sizes, mask_index, mask_width


class FlatActions:
    """The flat actions of a card. They count through the levels of `action.heads`, the last head fastest."""

    def __init__(self, card: Mapping[str, Any]) -> None:
        action = card["action"]
        self.has_q_values = action["flat"] == Q_VALUES
        self._mask_width = mask_width(len(markups_of(card)))
        sizes = head_sizes(self._mask_width)
        self._learned = {head: sizes[head] for head in map(OPEN_ACTION_NAMES.index, action["heads"])}
        self.count = math.prod(self._learned.values())
        self._levels = np.tile([action["fixed_levels"].get(name, 0) for name in OPEN_ACTION_NAMES[: len(sizes)]], (self.count, 1))
        self._levels[:, list(self._learned)] = list(np.ndindex(*self._learned.values()))
        self.held: Sequence[int] = ()  # a level for each head, or -1; the choice is among the actions that have them

    def choose(self, scores: np.ndarray, mask: np.ndarray, seed: Sequence[int] | None, skipped_rows: int) -> Actions:
        """Draw an allowed action, (n, count) -> (n, heads); without a seed, or with Q-values, take the best one.

        As in training, a fixed level that the mask forbids becomes the lowest allowed one.
        """
        allowed = self._allowed_levels(mask, len(scores))
        if seed is not None and not self.has_q_values:
            bits = np.random.PCG64(seed)
            bits.advance(skipped_rows * self.count)
            scores = scores - np.log(-np.log(np.random.Generator(bits).random(scores.shape)))  # Gumbel noise
        levels = self._levels[self._masked(scores, allowed).argmax(axis=1)]
        is_allowed = np.take_along_axis(allowed, levels[..., None], axis=2)[..., 0]
        return np.asarray(np.where(is_allowed, levels, allowed.argmax(axis=2)), np.int64)

    def commit_logits(self, scores: np.ndarray, mask: np.ndarray) -> np.ndarray:
        """Return logits of three heads, in which a level of commit has its marginal logit, or its best Q-value."""
        allowed = self._allowed_levels(mask, len(scores))
        allowed[:, COMMIT] = True
        scores = self._masked(scores, allowed)
        combine = np.maximum if self.has_q_values else np.logaddexp
        logits = np.zeros((len(scores), MASK_SIZE))
        for level in range(LEVELS):
            logits[:, mask_index(COMMIT, level)] = combine.reduce(scores[:, self._levels[:, COMMIT] == level], 1, initial=-np.inf)
        if self.held and self.held[COMMIT] >= 0:
            logits[:, mask_index(COMMIT, self.held[COMMIT])] = np.inf
        return logits

    def _allowed_levels(self, mask: np.ndarray, rows: int) -> np.ndarray:
        allowed = allowed_levels(mask, rows, self._levels.shape[1], self._mask_width)
        for head, level in enumerate(self.held):
            if level >= 0:
                allowed[allowed[:, head, level], head] = np.arange(allowed.shape[2]) == level
        return allowed

    def _masked(self, scores: np.ndarray, allowed: np.ndarray) -> np.ndarray:
        possible = np.ones(scores.shape, bool)
        for head in self._learned:
            possible &= allowed[:, head, self._levels[:, head]]
        return np.where(possible, scores, -np.inf)
