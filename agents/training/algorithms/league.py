"""Opponents for a learner: past selves, policies on disk or baselines control some providers in some networks.

Which network has opponents, of which kind, and which providers they steer is drawn anew at the start of each of its episodes. All
opponents of a network are of one kind. The learner masks their transitions out of the loss.
"""

from typing import Any

import numpy as np
import torch
from numpy.typing import NDArray
from torch import nn

from wwwserve.agents.evaluation.drift_check import DriftCheck
from wwwserve.agents.export.actors import copy_network
from wwwserve.agents.policies.interface import Actions
from wwwserve.agents.policies.policy import LoadedPolicy, load
from wwwserve.agents.training.config.settings import LeagueSettings
from wwwserve.agents.training.markets.opponents import NOBODY, Seating
from wwwserve.agents.training.nn.levels import sample_action
from wwwserve.envs.mixture import TrainingBatch
from wwwserve.errors import warn_once
from wwwserve.market.observation import AT
from wwwserve.market.quote_function import Kind


class League(Seating):
    """The pool of opponents, and the providers that they control. In `playing`, past selves follow the named policies.

    settings  of agents.league
    market    the batch of networks of the training
    actor     the network in training; past selves are copies of it. None without past selves
    random    the learner's generator
    """

    named: list[LoadedPolicy]

    def __init__(
        self,
        settings: LeagueSettings,
        market: TrainingBatch,
        actor: nn.Module | None,
        random: torch.Generator,
        drift: DriftCheck | None = None,
    ) -> None:
        loaded = {name: load(name) for name in settings.pool}
        super().__init__([loaded[name] for name in settings.pool], market, random, drift)
        self.settings, self.actor = settings, actor
        for opponent in loaded.values():
            if opponent.quote.kind is not Kind.FORMULA:
                warn_once(f"agents.league.pool: the quote function of {opponent.name} has no effect; opponents use the learner's")
        self.snapshots: list[nn.Module] = []
        self._taken = 0  # agent-steps at the latest snapshot

    def start(self) -> None:
        """Take the first snapshot, and draw the opponents of all networks."""
        if not self.snapshots:
            self._add()
        super().start()

    def remember(self, steps: int) -> None:
        """Take a snapshot of the actor when one is due; it replaces a random one when the pool is full, so that all ages stay."""
        if steps - self._taken >= self.settings.snapshot_every:
            self._taken = steps
            self._add()

    def _add(self) -> None:
        if self.settings.snapshots == 0:
            return
        snapshot = self._copy_of_actor()
        if len(self.snapshots) < self.settings.snapshots:
            self.snapshots.append(snapshot)
        else:
            self.snapshots[self._below(len(self.snapshots))] = snapshot

    def _copy_of_actor(self) -> nn.Module:
        assert self.actor is not None, "a run refuses past selves in drawn markets"
        return copy_network(self.actor)

    def assign(self, anew: NDArray[np.bool_]) -> None:
        """Draw the opponents of the networks in which an episode begins, among the providers that are online then.

        Copies of a network get the same opponents, so that they differ by the learner's actions alone.

        anew   (networks,) bool
        """
        copies = self.market.copies
        for first in np.flatnonzero(anew)[::copies].tolist():
            alike = list(range(first, first + copies))
            online = torch.from_numpy(np.flatnonzero(self.market.observations[first, :, AT.online]))
            opponents = min(len(online) - 1, max(1, round(self.settings.opponent_fraction * len(online))))
            if self._chance(self.settings.networks) and opponents > 0:
                taken = online[torch.randperm(len(online), generator=self.random)[:opponents]]
                self._seat(alike, taken.tolist(), self._draw_member())
            else:
                self._seat(alike, [], NOBODY)

    def _draw_member(self) -> int:
        if self.snapshots and (not self.named or self._chance(self.settings.self_play_prob)):
            return len(self.named) + self._below(len(self.snapshots))
        if self.settings.weights is None:
            return self._below(len(self.named))
        return int(torch.multinomial(torch.tensor(self.settings.weights, dtype=torch.float64), 1, generator=self.random))

    @torch.no_grad()
    def _levels_of(self, member: int, seen: np.ndarray, masks: np.ndarray, rows: NDArray[np.bool_]) -> Actions:
        if member < len(self.named):
            return super()._levels_of(member, seen, masks, rows)
        logits = self.snapshots[member - len(self.named)](torch.from_numpy(seen[rows]))
        return sample_action(logits, torch.from_numpy(masks[rows] != 0), self.random).numpy()

    def _chance(self, share: float) -> bool:
        return float(torch.rand(1, generator=self.random)) < share

    def state_dict(self) -> dict[str, Any]:
        """Return the past selves, for a checkpoint."""
        return {"taken": self._taken, "snapshots": [snapshot.state_dict() for snapshot in self.snapshots]}

    def load_state_dict(self, state_dict: dict[str, Any]) -> None:
        """Restore the past selves of a checkpoint."""
        self._taken = state_dict["taken"]
        self.snapshots = [self._copy_of_actor() for _ in state_dict["snapshots"]]
        for snapshot, weights in zip(self.snapshots, state_dict["snapshots"], strict=True):
            snapshot.load_state_dict(weights)
