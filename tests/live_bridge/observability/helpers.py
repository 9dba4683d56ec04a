"""Reads the metrics and the status of a node without a process."""

from typing import Any

from prometheus_client.parser import text_string_to_metric_families

from live_bridge.clock import Clock
from live_bridge.observability.metrics import GaugeValues, NodeMetrics
from live_bridge.observability.status import History, NodeStatus
from live_bridge.peers.directory import Bounds, PeerDirectory
from live_bridge.scheduler import events as on
from live_bridge.scheduler.policy_runner import PolicyRunner
from tests.live_bridge.dashboard_demo import FakeClock
from tests.live_bridge.schedulers import PATIENT, runner_of, scheduler

IDLE = GaugeValues(in_flight=0, queued=0, credit_micro=0, stake_micro=0, peers={})


def samples(metrics, levels=IDLE):
    """Everything that is shown: (name, labels...) -> value."""
    families = text_string_to_metric_families(metrics.render(levels).decode())
    return {(one.name, *sorted(one.labels.items())): one.value for family in families for one in family.samples}


class Scene:
    """A scheduler that knows three peers, and what the node shows of it."""

    def __init__(self, policy: str = "constant:4-4-2", **changes: Any) -> None:
        self.time = FakeClock()
        self.runner = runner_of(scheduler(**changes), Clock(1.0, self.time.now))
        self.metrics = NodeMetrics()
        self.recent = History(self.time.now)
        self.directory = PeerDirectory("me", "test", Bounds(10, 1e9, 0.0), lambda _: None, lambda _: True, lambda _: None)
        self.node_status = NodeStatus(self.runner, self.directory, PolicyRunner(policy, 5.0), self.recent, self.metrics, "berlin")

    def arrive(self, *ids: str) -> None:
        for one in ids:
            self.node_status.arrived()
            self.runner.dispatch(on.RequestArrived(one, PATIENT, 100, 50))
