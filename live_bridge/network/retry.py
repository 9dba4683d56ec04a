"""Repeats the steps by which a node reaches its network. The node serves its own users meanwhile."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path

from live_bridge.config import MET_FILE
from live_bridge.errors import SettingsError, UnreachableError, UserError
from live_bridge.ledger.own_ledger import KEY
from live_bridge.observability.faults import NetworkProblems
from live_bridge.observability.status import NodeStatus
from live_bridge.peers.clones import CloneError

FIRST_BACKOFF_S = 0.5
MAX_BACKOFF_S = 5.0


def report_clone(status: NodeStatus) -> None:
    status.alone_reason = "this node is a copy of another running node"
    status.problems.clear("join")
    status.problems.record("clone", str(CloneError()))


class Retrier:
    def __init__(self, problems: NetworkProblems, data_dir: Path) -> None:
        self._problems = problems
        self._has_met_peers = any((data_dir / name).exists() for name in (MET_FILE, "peer_models.json"))
        self._own_files = (f"{data_dir}/", KEY) if (data_dir / "event_log.jsonl").exists() else ()  # a failed start leaves no log
        self.start_is_over = asyncio.Event()
        """Once it is set, the node does not wait for its network, and no error ends it."""

    def is_mistake(self, error: UserError) -> bool:
        """Return whether an error ends the start. If a node has worked with peers before, the cause may lie with them.

        If it has served before, one of its files that cannot be used is no mistake either.
        """
        if self.start_is_over.is_set() or isinstance(error, UnreachableError):
            return False
        return isinstance(error, SettingsError) or not (self._has_met_peers or any(name in str(error) for name in self._own_files))

    async def run[T](self, step: Callable[[], Awaitable[T]]) -> T:
        """Repeat a step until it succeeds, and show its latest error until then."""
        backoff_s = FIRST_BACKOFF_S
        while True:
            try:
                result = await step()
            except UserError as error:
                if isinstance(error, CloneError) or self.is_mistake(error):
                    raise
                check = "ledger" if str(error).startswith("ledger") else "peers"
                self._problems.record("join", f"{error} (the node serves its own users, and keeps trying)", check=check)
                self.start_is_over.set()
            else:
                self._problems.clear("join")
                return result
            await asyncio.sleep(backoff_s)
            backoff_s = min(2 * backoff_s, MAX_BACKOFF_S)
