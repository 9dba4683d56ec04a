"""Opponents for a learner: past selves, policies on disk or baselines control some providers in some networks.

Which network has opponents, of which kind, and which providers they steer is drawn anew at the start of each of its episodes. All
opponents of a network are of one kind. The learner masks their transitions out of the loss.
"""

import copy
from collections.abc import Callable
from typing import Any

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor, nn

from wwwserve.agents.evaluation.drift_check import DriftCheck
from wwwserve.agents.policies.policy import LoadedPolicy, load
from wwwserve.agents.training.config.settings import LeagueSettings
from wwwserve.agents.training.nn.levels import sample_action
from wwwserve.conf.validation import warn_once
from wwwserve.envs.batch import BatchedMarket
from wwwserve.envs.mixture import TrainingBatch, copies_of
from wwwserve.market.observation import AT
from wwwserve.market.quote_function import Kind

NOBODY = -1


class League:
    """The pool of opponents, and the providers that they control.

    settings  of agents.league
    market    the batch of networks of the training
    actor     the network in training; past selves are copies of it
    random    the learner's generator
    """

    def __init__(self, settings: LeagueSettings, market: TrainingBatch, actor: nn.Module, random: torch.Generator) -> None:
        self.settings, self.market, self.actor, self.random = settings, market, actor, random
        assert hasattr(market, "set_controller"), "a run refuses a league in mixtures and drawn markets"
        self._set_controller = market.set_controller
        self.named = [load(name) for name in settings.pool]
        self._drift = DriftCheck()
        self._watches: list[Callable[[], None]] = []
        for opponent in self.named:
            if isinstance(market, BatchedMarket):
                opponent.warn_of_other_market(market)
                self._watches.append(self._drift.watch(market, opponent))
                opponent.adapt(market.terms)
                opponent.attach(market)
                opponent.player.reset(market.scenario.decision_interval_s)
            else:
                opponent.expect_market(expects=False)  # a user's own market has no quotes
            if opponent.quote.kind is not Kind.FORMULA:
                warn_once(f"agents.league.pool: the quote function of {opponent.name} has no effect; opponents use the learner's")
        self.snapshots: list[nn.Module] = []
        self.own = torch.ones(market.networks, market.providers, dtype=torch.bool)  # providers that the learner controls
        self.playing: NDArray[np.int64] = np.full(market.networks, NOBODY)  # opponents: index into named, then snapshots
        self._taken = 0  # agent-steps at the latest snapshot

    def start(self) -> None:
        """Take the first snapshot, and draw the opponents of all networks."""
        if not self.snapshots:
            self._add()
        self.assign(np.ones(self.market.networks, bool))

    def remember(self, steps: int) -> None:
        """Take a snapshot of the actor when one is due; it replaces a random one when the pool is full, so that all ages stay."""
        if steps - self._taken >= self.settings.snapshot_every:
            self._taken = steps
            self._add()

    def _add(self) -> None:
        if self.settings.snapshots == 0:
            return
        snapshot = copy.deepcopy(self.actor)
        if len(self.snapshots) < self.settings.snapshots:
            self.snapshots.append(snapshot)
        else:
            self.snapshots[self._below(len(self.snapshots))] = snapshot

    def assign(self, anew: NDArray[np.bool_]) -> None:
        """Draw the opponents of the networks in which an episode begins, among the providers that are online then.

        Copies of a network get the same opponents, so that they differ by the learner's actions alone.

        anew   (networks,) bool
        """
        copies = copies_of(self.market)
        for first in np.flatnonzero(anew)[::copies].tolist():
            alike = list(range(first, first + copies))
            online = torch.from_numpy(np.flatnonzero(self.market.observations[first, :, AT.online]))
            opponents = min(len(online) - 1, max(1, round(self.settings.opponent_fraction * len(online))))
            self.own[alike] = True
            self.playing[alike] = NOBODY
            self._set_controller("policy", None, alike)
            if self._chance(self.settings.networks) and opponents > 0:
                taken = online[torch.randperm(len(online), generator=self.random)[:opponents]]
                self.own[first : first + copies, taken] = False
                self.playing[alike] = member = self._draw_member()
                if member < len(self.named) and self.named[member].controller == "paper":
                    self._set_controller("paper", taken.tolist(), alike)  # the environment itself plays these rules

    def _draw_member(self) -> int:
        if self.snapshots and (not self.named or self._chance(self.settings.self_play_prob)):
            return len(self.named) + self._below(len(self.snapshots))
        return self._below(len(self.named))

    def overrule(self, seen: Tensor, masks: Tensor, actions: Tensor) -> None:
        """Replace the learner's actions for providers that opponents control.

        seen     (networks, providers, OBSERVATION_SIZE)
        masks    (networks, providers, MASK_SIZE)
        actions  (networks, providers, 3), changed in place
        """
        for record in self._watches:
            record()
        self._drift.warn()
        for member in np.unique(self.playing[self.playing != NOBODY]).tolist():
            rows = ~self.own & torch.from_numpy(self.playing == member)[:, None]
            if member < len(self.named):
                actions[rows] = _act(self.named[member], seen, masks, rows)
            else:
                snapshot = self.snapshots[member - len(self.named)]
                actions[rows] = sample_action(snapshot(seen[rows]), masks[rows], self.random)

    def _chance(self, share: float) -> bool:
        return float(torch.rand(1, generator=self.random)) < share

    def _below(self, end: int) -> int:
        return int(torch.randint(end, (1,), generator=self.random))

    def state_dict(self) -> dict[str, Any]:
        """Return the past selves, for a checkpoint."""
        return {"taken": self._taken, "snapshots": [snapshot.state_dict() for snapshot in self.snapshots]}

    def load_state_dict(self, state_dict: dict[str, Any]) -> None:
        """Restore the past selves of a checkpoint."""
        self._taken = state_dict["taken"]
        self.snapshots = [copy.deepcopy(self.actor) for _ in state_dict["snapshots"]]
        for snapshot, weights in zip(self.snapshots, state_dict["snapshots"], strict=True):
            snapshot.load_state_dict(weights)


def _act(opponent: LoadedPolicy, seen: Tensor, masks: Tensor, rows: Tensor) -> Tensor:
    """Return the levels of `rows`. An autoscaler decides for all providers at once, so it is asked about all."""
    asked = torch.ones_like(rows) if hasattr(opponent.policy, "attach") else rows
    levels = opponent.player_for(seen.shape[-1]).act(seen[asked].numpy(), masks[asked].numpy())
    return torch.from_numpy(levels)[rows[asked]]
