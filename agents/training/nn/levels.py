"""The chances of an agent's levels, computed together: categorical distributions, padded to one size."""

from typing import Any, Self

import torch
from stable_baselines3.common.distributions import MultiCategoricalDistribution
from torch import Tensor
from torch.nn.functional import pad

from wwwserve.market.action import ACTION_NVEC, LEVELS, head_sizes

HEADS = len(ACTION_NVEC)
IMPOSSIBLE = -1e9
"""Logit of a masked level: its probability and its part of the entropy are exactly 0."""


def masked_log_probs(logits: Tensor, masks: Tensor | None = None) -> Tensor:
    """Log-probabilities of all levels, (..., heads, 5).

    logits   (..., 5 * heads)
    masks    (..., 5 * heads) bool, True = possible; None = all are
    """
    return _heads(logits, masks).log_softmax(-1)


def sample_action(logits: Tensor, masks: Tensor | None = None, random: torch.Generator | None = None) -> Tensor:
    """Draw levels, (..., heads) int64, none that the mask forbids: the top logit after Gumbel noise is a draw of the softmax."""
    noise = -torch.empty_like(logits).exponential_(generator=random).log()
    return _heads(logits + noise, masks).argmax(-1)


def _heads(logits: Tensor, masks: Tensor | None) -> Tensor:
    logits = logits if masks is None else logits.masked_fill(~masks, IMPOSSIBLE)
    sizes = head_sizes(logits.shape[-1])
    if sizes[-1] == LEVELS:
        return logits.reshape(*logits.shape[:-1], len(sizes), LEVELS)
    heads = torch.split(logits, list(sizes), -1)
    return torch.stack([pad(head, (0, max(sizes) - head.shape[-1]), value=IMPOSSIBLE) for head in heads], -2)


def chosen(chances: Tensor, actions: Tensor) -> Tensor:
    """Log-probability of whole actions: (..., heads, 5) and (..., heads) -> (...)."""
    return chances.gather(-1, actions[..., None])[..., 0].sum(-1)


class LevelsDistribution(MultiCategoricalDistribution):
    """The same for Stable-Baselines3's learners, whose own takes a third of an update's time."""

    def __init__(self, heads: int = HEADS) -> None:
        super().__init__([LEVELS] * heads)

    def proba_distribution(self, action_logits: Tensor) -> Self:
        self._logits = action_logits
        self._masks: Tensor | None = None
        self._chances = masked_log_probs(action_logits)
        return self

    def apply_masking(self, masks: Any) -> None:
        """Forbid levels, for MaskablePPO."""
        if masks is not None:
            self._masks = torch.as_tensor(masks, dtype=torch.bool).reshape(self._logits.shape)
            self._chances = masked_log_probs(self._logits, self._masks)

    def log_prob(self, actions: Tensor) -> Tensor:
        return chosen(self._chances, actions.long())

    def entropy(self) -> Tensor:
        return -(self._chances * self._chances.exp()).sum((-2, -1))

    def sample(self) -> Tensor:
        return sample_action(self._logits, self._masks)

    def mode(self) -> Tensor:
        return self._chances.argmax(-1)
