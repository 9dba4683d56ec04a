"""Seats opponents beside a learner in a batch of markets. Each episode has its own opponent, which is reset when it begins."""

from collections.abc import Callable, Sequence
from typing import Any

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor

from wwwserve.agents.baselines.autoscalers import MeritOrder
from wwwserve.agents.baselines.built_in import ConstantPolicy, UniformPolicy
from wwwserve.agents.baselines.rules import within_mask
from wwwserve.agents.evaluation.drift_check import DriftCheck
from wwwserve.agents.policies.interface import Actions, Policy
from wwwserve.agents.policies.policy import LoadedPolicy, OnnxPolicy
from wwwserve.agents.policies.registry import HINDSIGHT, PolicyError
from wwwserve.envs.batch import BatchedMarket
from wwwserve.envs.mixture import Mixture, TrainingBatch
from wwwserve.market.observation import AT

NOBODY = -1


def _has_no_memory(policy: Policy) -> bool:
    """Whether one object can play episodes that began at different times. A user's class may remember anything."""
    if not type(policy).__module__.startswith("wwwserve."):
        return False
    if isinstance(policy, OnnxPolicy):
        return policy.memory is None
    return isinstance(policy, ConstantPolicy | UniformPolicy | MeritOrder) and getattr(policy, "name", "") != "time_only"


class _Opponent:
    """One policy in some seats of a batch. If it has a memory, each network gets a copy, which sees all providers there."""

    def __init__(self, loaded: LoadedPolicy, market: Any) -> None:
        if loaded.dispatch != "market" or loaded.name == HINDSIGHT:
            raise PolicyError(f"{loaded.name} controls all providers, so it cannot be an opponent; name a policy, such as paper")
        self._loaded, self._market = loaded, market
        self._is_shared = _has_no_memory(loaded.policy)
        self._players: dict[int, Policy] = {}  # by network
        self._is_central: bool = hasattr(loaded.policy, "attach") and not isinstance(loaded.policy, MeritOrder)
        self._interval_s = 0.0
        if isinstance(market, BatchedMarket):
            loaded.adapt(market.terms)
            self._interval_s = market.scenario.decision_interval_s
        else:
            loaded.expect_market(expects=False)  # a user's own market has no quotes
        if self._is_shared:
            self._shared = self._player_of(loaded)
            self._shared.reset(self._interval_s)

    def _player_of(self, loaded: LoadedPolicy) -> Policy:
        if not isinstance(self._market, BatchedMarket):
            return loaded.player_for(self._market.observations.shape[-1])
        loaded.attach(self._market)
        return loaded.player_in(self._market)

    def begin(self, network: int) -> None:
        if self._is_shared:
            return
        if network not in self._players:
            self._players[network] = self._player_of(self._loaded.with_draws_of(network + 1, separate=True))
        self._players[network].reset(self._interval_s)

    def act(self, seen: np.ndarray, masks: np.ndarray, rows: NDArray[np.bool_]) -> Actions:
        """Return the levels of `rows`, which is (networks, providers)."""
        if not self._is_shared:
            networks = np.flatnonzero(rows.any(axis=1)).tolist()
            return np.concatenate([self._act_in(network, seen, masks)[rows[network]] for network in networks])
        if isinstance(self._loaded.policy, MeritOrder):
            self._loaded.policy.set_clock(self._market.steps_taken()[np.nonzero(rows)[0]] * self._interval_s)
        return self._shared.act(seen[rows], masks[rows])

    def _act_in(self, network: int, seen: np.ndarray, masks: np.ndarray) -> Actions:
        player = self._players[network]
        if not self._is_central:
            return np.asarray(player.act(seen[network], masks[network]))
        levels = player.act(np.concatenate(seen), np.concatenate(masks))  # it reads the whole batch
        return np.asarray(levels.reshape(*seen.shape[:2], -1)[network])


class Seating:
    """Which providers of a batch the opponents control. A subclass says in `assign` who sits where.

    named     the pool; a policy that is listed twice plays twice as often
    random    draws the opponents
    drift     shared by seatings that follow each other, so that they warn once
    """

    def __init__(
        self, named: Sequence[LoadedPolicy], market: TrainingBatch, random: torch.Generator, drift: DriftCheck | None = None
    ) -> None:
        self.named, self.market, self.random = list(named), market, random
        self.own = torch.ones(market.networks, market.providers, dtype=torch.bool)  # providers that the learner controls
        self.playing: NDArray[np.int64] = np.full(market.networks, NOBODY)  # index into `named`, or beyond it
        self._first = [next(index for index, other in enumerate(named) if other is one) for one in named]
        self._opponents = {index: _Opponent(named[index], market) for index in dict.fromkeys(self._first)}
        self._drift = drift or DriftCheck()
        self._watches: list[Callable[[], None]] = []
        if isinstance(market, BatchedMarket):
            for index in self._opponents:
                named[index].warn_of_other_market(market)
                self._watches.append(self._drift.watch(market, named[index]))

    def start(self) -> None:
        """Seat the opponents of all networks, whose episodes have just begun."""
        self.assign(np.ones(self.market.networks, bool))

    def assign(self, anew: NDArray[np.bool_]) -> None:
        """Seat the opponents of the networks in which an episode begins; `anew` is (networks,)."""
        raise NotImplementedError

    def _seat(self, networks: list[int], providers: list[int], member: int) -> None:
        """Give these providers to a member of the pool, and all others to the learner."""
        market: Any = self.market
        self.own[networks] = True
        self.own[np.ix_(networks, providers)] = False
        is_named = 0 <= member < len(self.named)
        self.playing[networks] = self._first[member] if is_named else member
        market.set_controller("policy", None, networks)
        if not is_named:
            return
        for provider in providers:
            if self.named[member].of_provider(provider).controller == "paper":  # the environment itself plays these rules
                market.set_controller("paper", [provider], networks)
        for network in networks:
            self._opponents[self._first[member]].begin(network)

    def overrule(self, seen: Tensor, masks: Tensor, actions: Tensor) -> None:
        """Replace the learner's actions, in place, for providers that opponents control; all are (networks, providers, ...)."""
        for record in self._watches:
            record()
        self._drift.warn()
        for member in np.unique(self.playing[self.playing != NOBODY]).tolist():
            rows = ~self.own.numpy() & (self.playing == member)[:, None]
            actions.numpy()[rows] = self._levels_of(member, seen.numpy(), masks.numpy(), rows)

    def _levels_of(self, member: int, seen: np.ndarray, masks: np.ndarray, rows: NDArray[np.bool_]) -> Actions:
        return within_mask(self._opponents[member].act(seen, masks, rows), masks[rows] != 0)

    def _below(self, end: int) -> int:
        return int(torch.randint(end, (1,), generator=self.random))


class SeatedBatch:
    """A TrainingBatch in which opponents play some providers. The learner sees those as offline, and so leaves their steps out.

    seatings   one for each market of `batch`
    learners   the only providers to show, if these always learn
    """

    def __init__(self, batch: TrainingBatch, seatings: Sequence[Seating], learners: Sequence[int] | None = None) -> None:
        self.whole, self.seatings = batch, seatings
        self._shown = slice(None) if learners is None else list(learners)
        self.bounds = batch.bounds if isinstance(batch, Mixture) else []
        self.providers = batch.providers if learners is None else len(learners)

    def __getattr__(self, name: str) -> Any:
        if name == "observations":
            return self._observe()
        if name in {"final_observations", "masks", "rewards"}:
            return getattr(self.whole, name)[:, self._shown]
        if name in {"networks", "copies", "autoreset", "truncated", "terms", "close"}:
            return getattr(self.whole, name)
        raise AttributeError(name)

    def _observe(self) -> NDArray[np.float32]:
        seen = np.array(self.whole.observations[:, self._shown])
        seen[..., AT.online] *= np.hstack([seating.own.numpy() for seating in self.seatings])[:, self._shown]
        return seen

    def start(self) -> None:
        for seating in self.seatings:
            seating.start()

    def reset(self, seed: int | None = None) -> None:
        self.whole.reset(seed)
        self.start()

    def step(self, actions: NDArray[np.int64]) -> None:
        levels = np.zeros((self.whole.networks, self.whole.providers, actions.shape[-1]), np.int64)
        levels[:, self._shown] = actions
        for seating, part in zip(self.seatings, np.split(levels, self.bounds, axis=1), strict=True):
            seating.overrule(*map(torch.from_numpy, (seating.market.observations, seating.market.masks, part)))
        self.whole.step(levels)
        for seating in self.seatings:
            seating.assign(self.whole.truncated)
