"""Plays an episode on real nodes with fake engines, all in one process and in virtual time. Linux only.

`play` starts that process, whose clocks are replaced for good. HTTP messages pass through memory and take no virtual time.
"""
# mypy: disable-error-code="assignment, method-assign, misc"

import asyncio
import gc
import hashlib
import os
import pickle
import signal
import sqlite3
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import ExitStack, asynccontextmanager
from functools import partial, partialmethod
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from benchmarks import virtual_patches
from benchmarks.virtual_pipes import PipeLoop

if TYPE_CHECKING:
    from live_bridge.tools.cluster.cluster_config import ClusterConfig
    from live_bridge.tools.cluster.local_cluster import NodeProcess
    from live_bridge.tools.traffic.replay import Nodes
    from live_bridge.tools.traffic.scenario import Episode, RunResult

TOKENS_PER_EVENT, EVENT_DELAY_S = 64, 0.25
"""An event of a stream comes up to this late, except for the first and the last. Larger values hide progress from the nodes."""


class Run(NamedTuple):
    result: "RunResult"
    cpu_s: float  # of nodes, engines and clients without signatures, once the nodes have started


def play(config: "ClusterConfig", episode: "Episode", policy: str, *, streams: bool = False) -> Run:
    from benchmarks.measure import child

    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder, "run.pickle")
        file.write_bytes(pickle.dumps((config, episode, policy, streams)))
        child([sys.executable, "-m", "benchmarks.virtual_nodes", str(file)], OMP_NUM_THREADS="1")
        return Run(*pickle.loads(file.read_bytes()))  # noqa: S301 - written by the child


class _Loop(PipeLoop):
    def lag(self) -> float:
        return 0.001  # as with epoll

    def read_clock(self) -> float:
        self.now_s += 1e-9  # nodes divide by the time between two readings
        return self.now_s


def _patch(loop: _Loop, *, keeps_event_logs: bool = False, tokens_per_event: int = 16, event_delay_s: float = 1.0) -> None:
    """Replace clocks and threads before live_bridge binds them, and save work that decides nothing."""
    virtual_patches.patch(loop.read_clock, lambda: 1.8e9 + loop.read_clock())

    from live_bridge import identity
    from live_bridge.engine.fake import engine, server
    from live_bridge.ledger import sqlite
    from live_bridge.node import node
    from live_bridge.observability.status import NodeStatus
    from live_bridge.scheduler.event_log import EventLog
    from live_bridge.tools.traffic import load_generator, replay

    connect = sqlite._connect  # noqa: SLF001

    def connect_without_sync(path: Path, cleanup: ExitStack) -> sqlite3.Connection:
        db = connect(path, cleanup)
        db.execute("PRAGMA synchronous = OFF")
        return db

    sqlite._connect = connect_without_sync  # noqa: SLF001
    load_generator.PROBE_S = node.PAGE_S = 60.0
    engine.GAP_S = event_delay_s
    server.FakeEngineServer.__init__ = partialmethod(server.FakeEngineServer.__init__, stream_interval=tokens_per_event)
    NodeStatus.sample = lambda _: asyncio.sleep(0)  # the dashboard's curves
    replay._audit = lambda *_: asyncio.sleep(0)  # noqa: SLF001 - it follows the episode, and nobody reads it
    if not keeps_event_logs:
        EventLog.write = lambda *_: None
    vars(identity).update(  # nobody forges a signature here
        crypto_sign=lambda message, secret: hashlib.blake2b(message, key=secret).digest(), crypto_sign_open=lambda *_: b""
    )


@asynccontextmanager
async def in_virtual_time(members: Sequence["NodeProcess"]) -> AsyncIterator["Nodes"]:
    """Start nodes in this process, which must be patched. They run until it ends, and cannot be killed."""
    from live_bridge.http.client import HttpClient
    from live_bridge.node.deployment.setup import node_settings
    from live_bridge.node.node import Node
    from live_bridge.tools.cluster.cluster_config import READY_S
    from live_bridge.tools.cluster.local_cluster import LocalCluster
    from live_bridge.tools.traffic.replay import Nodes

    running = []
    for member in members:
        read_settings = partial(node_settings, Path(member.words[-1]), {})
        node = Node(read_settings(), read_settings)
        running.append(asyncio.create_task(node.run()))
        while not node.ready:
            if running[-1].done():
                running[-1].result()
            await asyncio.sleep(0.1)
    gc.freeze()
    gc.set_threshold(20_000, 20, 20)
    async with HttpClient() as client:
        yield Nodes(members, client, LocalCluster(client, ready_s=READY_S, stop_s=0.0))


async def _play(
    config: "ClusterConfig", episode: "Episode", policy: str, folder: Path, *, ordinary: bool = False, streams: bool = False
) -> Run:
    """Unless clients are `ordinary`, they send `load_generator.body_of`, which a study may replace."""
    from live_bridge.tools.traffic.replay import members_of, replay

    async with in_virtual_time(members_of(config, episode, policy, folder)) as nodes:
        for number in (signal.SIGINT, signal.SIGTERM):  # end the episode at once, and not only one of its nodes
            signal.signal(number, signal.SIG_DFL)
        began_s = time.process_time()
        live = await replay(nodes, episode if ordinary else episode.without_clients(), streams=streams)
    return Run(live.result, time.process_time() - began_s)


if __name__ == "__main__":
    file = Path(sys.argv[1])
    loop = _Loop()
    _patch(loop, tokens_per_event=TOKENS_PER_EVENT, event_delay_s=EVENT_DELAY_S)
    config, episode, policy, *streams = pickle.loads(file.read_bytes())  # noqa: S301 - written by `play`
    run = loop.run_until_complete(_play(config, episode, policy, file.parent, ordinary=True, streams=any(streams)))
    file.write_bytes(pickle.dumps(tuple(run)))
    os._exit(0)  # the nodes need not drain
