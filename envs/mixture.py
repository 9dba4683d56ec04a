"""What a learner may ask of a batch, and the batch that joins several scenarios."""

from collections.abc import Sequence
from itertools import accumulate, repeat
from typing import Any, Protocol

import numpy as np
from numpy.typing import NDArray

from wwwserve.envs.batch import BatchedMarket
from wwwserve.market.market_config import MarketConfig

_JOINED = ("observations", "final_observations", "masks", "rewards", "reward_parts", "reward_terms", "latency_penalties", "dollars")
_SHARED = ("networks", "copies", "autoreset", "truncated", "terms")


class TrainingBatch(Protocol):
    """The part of BatchedMarket's interface that learners use. Arrays may be reused in every step."""

    networks: int
    providers: int
    copies: int  # successive networks that meet the same requests
    autoreset: bool
    terms: MarketConfig
    observations: NDArray[np.float32]  # (networks, providers, entries)
    final_observations: NDArray[np.float32]  # likewise: the last ones of episodes that have just ended
    masks: NDArray[np.int8]  # (networks, providers, levels of all heads)
    rewards: NDArray[np.float64]  # (networks, providers)
    truncated: NDArray[np.bool_]  # (networks,) an episode has just ended; the only way that one ends

    def reset(self, seed: int | None = None) -> None: ...
    def step(self, actions: NDArray[np.int64]) -> None: ...
    def close(self) -> None: ...


class Mixture:
    """A TrainingBatch whose networks hold the providers of several batches, which have the same networks and episode length."""

    _seed_offsets: Sequence[int] = ()

    def __init__(self, batches: Sequence[BatchedMarket], seed_offsets: Sequence[int] = ()) -> None:
        """`seed_offsets` give batches of the same scenario different episodes."""
        self.batches, self._seed_offsets = batches, seed_offsets
        *self.bounds, self.providers = accumulate(batch.providers for batch in batches)

    def __getattr__(self, name: str) -> Any:
        if name in _JOINED:
            return np.concatenate([getattr(batch, name) for batch in self.batches], axis=1)
        if name in _SHARED:
            return getattr(self.batches[0], name)
        raise AttributeError(name)

    def reset(self, seed: int | None = None) -> None:
        for batch, offset in zip(self.batches, self._seed_offsets or repeat(0), strict=False):
            batch.reset(None if seed is None else seed + offset)

    def step(self, actions: NDArray[np.int64]) -> None:
        for batch, own in zip(self.batches, np.split(actions, self.bounds, axis=1), strict=True):
            batch.step(own)

    def close(self) -> None:
        for batch in self.batches:
            batch.close()


def markets_of(batch: TrainingBatch | None) -> Sequence[BatchedMarket]:
    """Return the market of each scenario; none if the batch has no fixed scenarios."""
    batch = getattr(batch, "whole", batch)  # of which a learner sees some seats
    if isinstance(batch, Mixture):
        return batch.batches
    return [batch] if isinstance(batch, BatchedMarket) else []
