"""Some providers of many markets learn, while a policy or a pool plays the others."""

from collections.abc import Mapping, Sequence

import numpy as np
import torch
from numpy.typing import NDArray

from wwwserve.agents.policies.policy import LoadedPolicy, PolicyLike, load
from wwwserve.agents.training.markets.opponents import SeatedBatch, Seating
from wwwserve.envs.batch import BatchedMarket
from wwwserve.envs.sb3 import MarketVecEnv
from wwwserve.envs.selection import Names


class _FixedSeats(Seating):
    """The same providers always learn. Each episode draws one policy of the pool for all others, with its own quote."""

    market: BatchedMarket

    def __init__(self, pool: Sequence[LoadedPolicy], market: BatchedMarket, learners: Sequence[int], seed: int) -> None:
        super().__init__([one.with_draws_of(seed) for one in pool], market, torch.Generator().manual_seed(seed))
        self._taken = [provider for provider in range(market.providers) if provider not in learners]

    def assign(self, anew: NDArray[np.bool_]) -> None:
        copies = self.market.copies
        for first in np.flatnonzero(anew)[::copies].tolist():
            alike, member = list(range(first, first + copies)), self._below(len(self.named))
            self._seat(alike, self._taken, member)
            for provider in self._taken:
                self.market.set_quote(self.named[member].of_provider(provider).quote, [provider], alike)


class ProviderVecEnv(MarketVecEnv):
    """A VecEnv of Stable-Baselines3 with a slot for each of `providers` in each network; `others` play the rest.

    batch      made with autoreset=True and not yet stepped. Its scenario gives all providers their limits, and the learners
               keep the quote that `batch.set_quote` has given them
    others     a name, a folder or an object, as in `load`, or a list from which each episode draws one. They are read once,
               bring their own quotes, and never hand over. An object with a memory is copied for each network
    providers  indices of those that learn. In an episode with fewer providers (`min_providers`), a slot may be offline
    errors     ValueError, PolicyError

    The other arguments, and all methods, are those of MarketVecEnv. A reset with a seed also repeats the opponents' draws.
    """

    def __init__(
        self,
        batch: BatchedMarket,
        others: PolicyLike | Sequence[PolicyLike],
        providers: Sequence[int] = (0,),
        *,
        render_mode: str | None = None,
        heads: Names = None,
        fixed_levels: Mapping[str, int] | None = None,
        entries: Names = None,
    ) -> None:
        self._learners = _checked_providers(providers, batch.providers)
        pool = others if isinstance(others, Sequence) and not isinstance(others, str) else [others]
        if not pool:
            raise ValueError("ProviderVecEnv: others must name a policy, got an empty list; for self-play, use MarketVecEnv")
        self._pool = [load(one) for one in pool]
        self._seated = SeatedBatch(batch, [_FixedSeats(self._pool, batch, self._learners, 0)], self._learners)
        self._seated.start()
        super().__init__(self._seated, render_mode=render_mode, heads=heads, fixed_levels=fixed_levels, entries=entries)

    def reset(self) -> NDArray[np.float32]:
        """See MarketVecEnv.reset."""
        if self._seed is not None:
            assert isinstance(self._seated.whole, BatchedMarket)
            self._seated.seatings = [_FixedSeats(self._pool, self._seated.whole, self._learners, self._seed)]
        return super().reset()


def _checked_providers(providers: Sequence[int], count: int) -> list[int]:
    given = list(providers) if isinstance(providers, Sequence | np.ndarray) else []
    are_indices = all(isinstance(one, int | np.integer) and 0 <= one < count for one in given)
    if not (are_indices and 0 < len(given) == len(set(given)) < count):
        rule = f"must be a list of different indices in [0, {count - 1}] that leaves one to the others"
        raise ValueError(f"ProviderVecEnv: providers {rule}, got {providers!r}; write [0] for one learner")
    return [int(one) for one in given]
