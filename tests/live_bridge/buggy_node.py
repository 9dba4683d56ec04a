"""A node with bugs in gossip, payments, duels and upkeep: `python -m tests.live_bridge.buggy_node serve --config FILE`."""

import itertools
import sys
from typing import Any

from live_bridge import cli
from live_bridge.duels.coordinator import DuelCoordinator
from live_bridge.engine.monitor import EngineMonitor
from live_bridge.engine.periodic import PeriodicTasks
from live_bridge.ledger.wallet import Wallet
from live_bridge.observability.status import NodeStatus
from live_bridge.peers.gossip import Membership

BUGS = (
    *((Membership, name) for name in ("round", "exchange", "read_ledger")),
    *((Wallet, name) for name in ("hold", "settle_debt")),
    *((DuelCoordinator, name) for name in ("_run", "_vote")),
    *((PeriodicTasks, name) for name in ("tick", "decide")),
    (NodeStatus, "sample"),
    (EngineMonitor, "poll"),
)
"""Each second call of these raises."""


def break_down(owner: type, name: str) -> None:
    """Put a bug into a method; the first call is well, so that the node starts."""
    real, calls = getattr(owner, name), itertools.count()

    async def broken(*given: Any) -> Any:
        if next(calls) % 2:
            raise LookupError(f"a bug in {owner.__name__}.{name}")
        return await real(*given)

    setattr(owner, name, broken)


if __name__ == "__main__":
    for bug in BUGS:
        break_down(*bug)
    sys.exit(cli.main())
