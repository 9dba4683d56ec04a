"""What all parts of a running node share."""

import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from live_bridge.execution.tracer import NO_TRACER, Tracer
from live_bridge.identity import Identity
from live_bridge.node_plan import NodePlan
from live_bridge.observability.metrics import NodeMetrics
from live_bridge.observability.status import History, NodeStatus
from live_bridge.peers.directory import PeerDirectory
from live_bridge.peers.signing import MessageSigner
from live_bridge.scheduler.policy_runner import PolicyRunner
from live_bridge.scheduler.runner import SchedulerRunner
from wwwserve.reserve_model import ReserveModel


@dataclass(frozen=True, kw_only=True)
class NodeContext:
    """The state that exists before a node talks to anybody. A part gets it, and beside it the parts that it calls."""

    settings: NodePlan  # as at the start
    name: str
    identity: Identity
    signer: MessageSigner
    runner: SchedulerRunner
    policy_runner: PolicyRunner
    directory: PeerDirectory
    metrics: NodeMetrics
    history: History
    status: NodeStatus
    spawn: Callable[[Awaitable[object]], None]  # starts a background task whose errors are logged and counted
    reserve: ReserveModel | None = None  # as at the start
    tracer: Tracer = NO_TRACER
    unix_s: Callable[[], float] = time.time  # for dates; a node's is a Calendar
