"""Hands a node's engines over to the default provider and back, and tells the operator who decides and why."""

import logging
from collections.abc import Callable, Mapping
from typing import Any

from live_bridge.observability.metrics import NodeMetrics
from live_bridge.observability.policy_watch import PolicyWatch
from live_bridge.scheduler.events import HandedOver
from live_bridge.scheduler.policy_runner import PolicyRunner
from live_bridge.scheduler.runner import SchedulerRunner

_LOG = logging.getLogger(__name__)
_MAX_NAMED = 5


class Handover:
    """`tell` takes a message for the dashboard. Times are market seconds."""

    def __init__(
        self,
        runner: SchedulerRunner,
        policy_runner: PolicyRunner,
        watch: PolicyWatch,
        metrics: NodeMetrics,
        tell: Callable[[str], None],
    ) -> None:
        self.engine_names: Callable[[], Mapping[int, str]] = dict
        """By index. The scheduler also keeps the engines that a reload has removed."""
        self._runner = runner
        self._policy_runner = policy_runner
        self._watch = watch
        self._metrics = metrics
        self._tell = tell
        self._count = 0
        self._began_s: float | None = None
        self._ended_s: float | None = None

    def update(self) -> None:
        """Call this after a decision or a reload, and never while the policy is being asked."""
        runner, policy = self._runner, self._policy_runner
        outside = self._watch.engines_outside(policy.baseline, len(runner.view.engines()), self.engine_names())
        before, after = runner.view.handed_over(), outside if policy.standby else []
        if after == before:
            return
        runner.dispatch(HandedOver(after))
        self._metrics.handed_over(len(after))
        if not before:
            self._count += 1
            self._began_s = runner.clock.now()
        self._ended_s = None if after else runner.clock.now()
        text = self._explanation() or f"the handover has ended, and {policy.name} decides"
        _LOG.log(logging.WARNING if after else logging.INFO, "policy: %s", text)
        self._tell(text)

    def report(self) -> dict[str, Any] | None:
        """Return None unless the policy can hand over. The times are those of the latest handover."""
        if self._policy_runner.standby is None:
            return None
        return {
            "to": self._policy_runner.standby.name,
            "engines": self._engines(),
            "explanation": self._explanation(),
            "count": self._count,
            "began_s": self._began_s,
            "ended_s": self._ended_s,
        }

    def _engines(self) -> list[str]:
        handed_over = self._runner.view.handed_over()
        return [name for index, name in self.engine_names().items() if index in handed_over]

    def _explanation(self) -> str | None:
        engines, standby = self._engines(), self._policy_runner.standby
        if not (engines and standby):
            return None
        which = "" if len(engines) == len(self.engine_names()) else f" for {', '.join(engines)}"
        inputs = self._watch.report()["policy_inputs"]["outside"]
        named = ", ".join(inputs[:_MAX_NAMED]) + (f" and {len(inputs) - _MAX_NAMED} more" if len(inputs) > _MAX_NAMED else "")
        return (
            f"the default provider ({standby.name}) decides{which} until the inputs of {self._policy_runner.name} "
            f"are back within its training: {named}"
        )
