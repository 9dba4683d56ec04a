"""Advantages of providers in a market, with less noise: arrays are (decisions, networks, providers)."""

from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray
from torch import Tensor

SCALE_FLOOR = 0.3
"""Share of the mean spread that is added to that of each episode, so that the noise of an idle market is not enlarged."""


def above_copies[Rows: (Tensor, NDArray[np.float32])](advantages: Rows, copies: int) -> Rows:
    """Take the mean of the other copies from each advantage; copies are neighbours, and met the same users.

    Arrivals don't depend on decisions, and are most of the noise in a return; what the copies got from them says nothing of the
    action, so that the gradient keeps its expectation.

    source   Mao et al. 2019 (arXiv 1807.02264), on baselines for environments that are driven by inputs
    """
    if copies == 1:
        return advantages
    decisions, networks, providers = advantages.shape
    alike = advantages.reshape(decisions, networks // copies, copies, providers)
    others = (alike.sum(2)[:, :, None] - alike) / (copies - 1)
    above: Rows = (alike - others).reshape(decisions, networks, providers)
    return above


def with_peers(advantages: NDArray[np.float32], weight: float) -> NDArray[np.float32]:
    """Add `weight` times the advantages of a provider's peers to its own; those of absent providers must be 0.

    Unlike a shared reward, this lets each peer's critic, which sees that peer's queue, judge what an action did to it.

    source   Sunehag et al. 2017 (arXiv 1706.05296), on a team's value as the sum of its members' values
    """
    return np.asarray(advantages + weight * (advantages.sum(axis=2, keepdims=True) - advantages))


def balanced(advantages: NDArray[np.float32], copies: int) -> NDArray[np.float32]:
    """Divide the advantages of each episode and its copies by their spread, so that a few overloads don't drown all else."""
    decisions, networks, providers = advantages.shape
    alike = advantages.reshape(decisions, networks // copies, copies, providers)
    spread = np.sqrt(np.square(alike).mean(axis=(0, 2)).max(axis=1))[:, None, None]
    return np.asarray((alike / (spread + SCALE_FLOOR * spread.mean() + 1e-12)).reshape(advantages.shape))


def refined(
    advantages: NDArray[np.float32],
    present: NDArray[np.bool_],
    copies: int,
    *,
    peer_weight: float = 0.0,
    balance: bool = False,
    balance_scenarios: bool = False,
    bounds: Sequence[int] = (),
) -> NDArray[np.float32]:
    """Apply all of the above; `bounds` are the providers at which another scenario of a mixture begins.

    `balance_scenarios` gives each scenario the same spread, and leaves overloads their weight within it.
    """
    if not peer_weight and not balance and not balance_scenarios:
        return above_copies(advantages, copies)
    parts = [above_copies(with_peers(part, peer_weight), copies) for part in np.split(advantages * present, bounds, axis=2)]
    if balance_scenarios:
        parts = [part / (part.std() + 1e-12) for part in parts]
    return np.concatenate([balanced(part, copies) if balance else part for part in parts], axis=2)
