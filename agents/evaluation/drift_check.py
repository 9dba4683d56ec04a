"""Warns of policies that an evaluation plays far outside their training."""

from collections.abc import Sequence
from typing import TYPE_CHECKING

import numpy as np

from wwwserve.agents.evaluation.episodes import OnActions, OnBatch
from wwwserve.agents.policies.input_drift import InputDrift, drift_warning

if TYPE_CHECKING:
    from wwwserve.agents.policies.policy import LoadedPolicy
    from wwwserve.envs.batch import BatchedMarket

_MIN_SHARE = 0.2
"""Share of a provider's time, over the episodes of a batch, in which its node would warn."""
_MIN_EPISODE_S = 1800.0
"""Time runs faster for shorter episodes, which would end before a node warns."""


class DriftCheck:
    """`begin` is an OnBatch, which also calls `on_batch`."""

    def __init__(self, policies: "Sequence[LoadedPolicy]", on_batch: OnBatch) -> None:
        self._cards = {policy.name: getattr(policy.policy, "card", None) or {} for policy in policies}
        self._on_batch = on_batch
        self._outliers: dict[str, dict[str, str]] = {name: {} for name in self._cards}

    def begin(self, batch: "BatchedMarket", policy: str, first_episode: int) -> OnActions | None:
        on_actions = self._on_batch(batch, policy, first_episode)
        networks, providers, size = batch.observations.shape
        drift = InputDrift(self._cards[policy], networks * providers, size)
        if not drift.names:
            return on_actions
        span_s = max(batch.scenario.decision_interval_s, _MIN_EPISODE_S / batch.steps_per_episode)
        warned = np.zeros((networks, providers, len(drift.names)))
        steps = 0

        def record(actions: np.ndarray) -> None:
            nonlocal steps
            if on_actions:
                on_actions(actions)
            drift.record(batch.observations.reshape(-1, size), span_s)
            warned[:] += drift.is_outside.reshape(warned.shape)
            steps += 1
            if steps == batch.steps_per_episode:
                is_frequent = (warned > 0) & (warned.mean(axis=0) >= _MIN_SHARE * steps)
                self._outliers[policy] |= drift.outliers(is_frequent.reshape(drift.is_outside.shape))

        return record

    def warnings(self) -> list[str]:
        return [drift_warning(policy, outliers) for policy, outliers in self._outliers.items() if outliers]
