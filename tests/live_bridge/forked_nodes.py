"""Nodes that are forked from a process that has loaded their code: each start takes a quarter of the processor time."""

import asyncio
import gc
import os
import sys
from multiprocessing import get_context
from typing import Any

from live_bridge import cli
from live_bridge.config import load_profile, load_terms
from live_bridge.node.deployment.setup import node_settings
from live_bridge.tools.cluster.local_cluster import LocalCluster, NodeProcess

COMMAND = (sys.executable, "-m", "live_bridge")
FORKS = get_context("forkserver")
FORKS.set_forkserver_preload(
    [
        "live_bridge.node.node",
        "live_bridge.node.serve",
        "live_bridge.ledger.sqlite",
        "encodings.idna",
        "numpy.ma",
        "uvloop",
        __name__,
    ]
)
PREPARED = node_settings(None, {}), load_terms("paper"), load_profile("cpu_tiny")
"""Settings of each kind: pydantic prepares a kind when the first is checked."""


def run(member: NodeProcess) -> None:
    """Run a node as `python -m live_bridge` does: in a session of its own, with its output in its log."""
    gc.freeze()  # a collection would copy all pages of the parent
    os.setsid()
    with member.log.open("ab") as log:
        os.dup2(log.fileno(), 1)
        os.dup2(log.fileno(), 2)
    os.environ.update(member.environment)
    sys.exit(cli.main(member.words[len(COMMAND) :]))


class ForkedProcess:
    """What `LocalCluster` uses of an `asyncio.subprocess.Process`."""

    def __init__(self, member: NodeProcess) -> None:
        self._process = FORKS.Process(target=run, args=(member,))
        self._process.start()
        self.pid: int = self._process.pid

    @property
    def returncode(self) -> int | None:
        return self._process.exitcode

    async def wait(self) -> int:
        while self.returncode is None:
            await asyncio.sleep(0.01)
        return self.returncode


class ForkedCluster(LocalCluster):
    """Forks nodes; executes any other command."""

    async def _execute(self, member: NodeProcess) -> Any:
        if member.words[: len(COMMAND)] != COMMAND:
            return await super()._execute(member)
        process = ForkedProcess(member)
        while os.getpgid(process.pid) != process.pid:  # signals go to its group
            await asyncio.sleep(0.001)
        return process
