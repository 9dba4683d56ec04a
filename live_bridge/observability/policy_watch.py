"""Whether a node's policy is in charge, and whether its inputs resemble those of its training."""

import logging
from collections import Counter
from collections.abc import Callable, Container, Sequence
from copy import copy
from typing import Any

import numpy as np

from live_bridge.observability.metrics import CHOICE_RESULTS, CHOICES, NodeMetrics
from live_bridge.scheduler.policy_runner import PolicyDecision
from live_bridge.scheduler.view import SchedulerView
from wwwserve.agents.policies.input_drift import InputDrift, drift_warning
from wwwserve.agents.policies.policy import ConstantPolicy, LoadedPolicy, OnnxPolicy, RulePolicy, card_of
from wwwserve.market.action import COMMIT, mask_index
from wwwserve.market.observation import AT, OBSERVATION_SIZE
from wwwserve.market.power import RELEASE, START

_LOG = logging.getLogger(__name__)


class PolicyWatch:
    """`tell` takes a message for the dashboard. The report starts again when a reload changes the policy."""

    def __init__(self, metrics: NodeMetrics, tell: Callable[[str], None]) -> None:
        self._metrics = metrics
        self._tell = tell
        self._identity: object = None
        self._drift: InputDrift | None = None
        self._removed: set[int] = set()  # engines whose index a new one may take
        self._outliers: dict[str, str] = {}
        self._warning: str | None = None
        self._choices: Counter[tuple[str, str]] = Counter()
        self._left_on: dict[int, bool] = {}  # by engine, after the previous decision
        self._decided_s = 0.0

    def report(self) -> dict[str, Any]:
        choices = {choice: {result: self._choices[choice, result] for result in CHOICE_RESULTS} for choice in CHOICES}
        return {"policy_choices": choices, "policy_inputs": {"outside": [*self._outliers], "warning": self._warning}}

    def record(self, policy: LoadedPolicy, decision: PolicyDecision, view: SchedulerView, now: float) -> None:
        """Take a decision that the scheduler has just put in force."""
        card = self._follow(policy)
        if decision.action is not None:
            observations = view.seen()[0]
            if self._drift is None or self._drift.observation_size != observations.shape[1]:
                self._drift = InputDrift(card, *observations.shape)
            self._drift.resize(len(observations))
            self._drift.record(observations, now - self._decided_s)
            self._decided_s = now
            self._announce(policy.name, self._drift.outliers(self._drift.is_outside))
            if not view.awaits_demand():
                self._count_choices(policy, [decision.action, *decision.others], view)
        self._left_on = {engine.index: not engine.node.withdrawn for engine in view.engines()}

    def engines_outside(self, policy: LoadedPolicy, engine_count: int, listed: Container[int]) -> list[int]:
        """Return the engines with an input that stays far outside the policy's training, and forget those no longer `listed`."""
        self._follow(policy)
        if self._drift is None:
            return []
        self._drift.resize(engine_count, reused=self._removed)
        self._removed = {index for index in range(engine_count) if index not in listed}
        self._drift.forget(np.array([index in self._removed for index in range(engine_count)]))
        return [int(index) for index in np.flatnonzero(self._drift.is_outside.any(axis=1))]

    def _follow(self, policy: LoadedPolicy) -> dict[str, Any]:
        """Start again if the policy or its ranges have changed; return its card."""
        card = card_of(policy.policy)
        identity = policy.name, card.get("policy_sha256"), card.get("observation", {}).get("ranges")
        if identity != self._identity:
            self._identity = identity
            self._drift = None
            self._choices.clear()
            self._announce(policy.name, {})
        return card

    def _announce(self, policy: str, outliers: dict[str, str]) -> None:
        self._warning = drift_warning(policy, outliers) if outliers else None
        if outliers.keys() - self._outliers.keys():
            _LOG.warning("policy: %s", self._warning)
        if outliers and not self._outliers:
            self._tell(f"the inputs of {policy} are far outside those of its training")
        elif self._outliers and not outliers:
            _LOG.info("policy: the warning about its inputs has ended")
        self._outliers = outliers
        self._metrics.inputs_outside(len(outliers))

    def _count_choices(self, policy: LoadedPolicy, actions: Sequence[Sequence[int]], view: SchedulerView) -> None:
        observations, masks = view.seen()
        unmasked = _unmasked_levels(policy, observations, masks)
        can_release = getattr(policy.policy, "observation_version", 2) > 2
        for row, (engine, action) in enumerate(zip(view.engines(), actions, strict=False)):
            node = engine.node
            if node.down or not node.online or node.handed_over:
                continue
            if unmasked is not None:
                self._count("routing", "followed" if np.array_equal(unmasked[row, :COMMIT], action[:COMMIT]) else "masked")
            if not node.releasable or node.on_demand or observations.shape[1] == OBSERVATION_SIZE:
                continue
            was_on = bool(observations[row, AT.committed])
            wants_on = _runs(action[COMMIT], was_on=was_on)
            if unmasked is None:
                is_masked = not masks[row, mask_index(COMMIT, RELEASE if wants_on else START)]
            else:
                is_masked = can_release and _runs(unmasked[row, COMMIT], was_on=was_on) != wants_on
            is_overridden = wants_on == bool(node.withdrawn) or was_on != self._left_on.get(engine.index, was_on)
            self._count("power", "overridden" if is_overridden else "masked" if is_masked else "followed")

    def _count(self, choice: str, result: str) -> None:
        self._choices[choice, result] += 1
        self._metrics.choice(choice, result)


def _runs(commit: int, *, was_on: bool) -> bool:
    return bool(commit != RELEASE if was_on else commit == START)


def _unmasked_levels(policy: LoadedPolicy, observations: np.ndarray, masks: np.ndarray) -> np.ndarray | None:
    """Return what the policy would have chosen without a mask; None if asking again might change its state."""
    if isinstance(policy.policy, OnnxPolicy):
        return policy.policy.unmasked_levels()
    if type(policy.policy) in (ConstantPolicy, RulePolicy):
        return copy(policy.policy).act(observations, np.ones_like(masks))
    return None
