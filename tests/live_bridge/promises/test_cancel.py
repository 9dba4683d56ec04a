"""R2: a user who leaves takes nothing with him: the engine stops, money comes back, nothing is counted as under way any more."""

import asyncio
import statistics
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

from live_bridge.scheduler.event_log import read
from live_bridge.scheduler.replay import replay
from tests.live_bridge.real_nodes import (
    ALWAYS,
    Engine,
    RunningNodes,
    asking,
    holds,
    queued,
    running_nodes,
    silent,
    steady,
    stream,
)

EACH = 5
"""Cancels of one kind and distance."""
HOP_S = 0.1
OPEN = 0


async def leave(task: asyncio.Task[Any]) -> None:
    """Leave before the answer has begun."""
    task.cancel()
    await asyncio.wait({task})


async def before_the_first_token(nodes: RunningNodes, engine: Engine, at: int) -> float:
    """Leave while the engine works on its first token; seconds until the engine knows."""
    left = engine.left
    engine.script = silent
    task = asking(nodes, at)
    await engine.until(lambda: engine.running == 1)
    began = time.perf_counter()
    await leave(task)
    await engine.until(lambda: engine.left > left and engine.running == 0)
    return time.perf_counter() - began


async def in_mid_stream(nodes: RunningNodes, engine: Engine, at: int) -> float:
    """Leave after some tokens; seconds until the engine knows."""
    left = engine.left
    engine.script = stream(5, hold=asyncio.Event(), after=3)
    reply = await asking(nodes, at)
    content = b""
    while b" t2" not in content:
        content += await anext(reply)
    began = time.perf_counter()
    reply.close()
    await engine.until(lambda: engine.left > left and engine.running == 0)
    return time.perf_counter() - began


async def in_the_queue(nodes: RunningNodes, engine: Engine, at: int) -> float:
    """Leave while the work waits at node 1, whose engine is busy; seconds until it is out of the queue, as far as polling tells."""
    asked = len(engine.asked)
    task = asking(nodes, at)
    await nodes.until(lambda: queued(nodes, 1, 1))
    began = time.perf_counter()
    await leave(task)
    await nodes.until(lambda: queued(nodes, 1, 0))
    assert len(engine.asked) == asked
    return time.perf_counter() - began


async def busy(nodes: RunningNodes, engine: Engine) -> list[asyncio.Task[Any]]:
    """Fill node 1's engine: one request runs, one waits in it, and the next will wait at the node."""
    engine.script = silent
    tasks = [asking(nodes, 1), asking(nodes, 1)]
    await engine.until(lambda: engine.running == 2)
    return tasks


async def at_rest(nodes: RunningNodes) -> bool:
    """Whether no node has anything under way or set aside."""
    for at in range(len(nodes.urls)):
        state = await nodes.get("/status", at)
        if state["totals"]["in_flight"] or state["totals"]["queued"] or state["balances"]["escrow"]:
            return False
        if await nodes.metric("wwwserve_requests_in_flight", at):
            return False
    return True


def files(nodes: RunningNodes) -> list[int]:
    """Open files and sockets of each node."""
    return [len(list(Path(f"/proc/{pid}/fd").iterdir())) for pid in nodes.cluster.pids().values()]


def assert_nothing_is_left(nodes: RunningNodes) -> None:
    """Replay each event log: its scheduler knows of no request."""
    for data_dir in nodes.data_dirs:
        found = replay(read(data_dir / "event_log.jsonl"), str(data_dir))
        assert found.different is None
        node, engine = found.scheduler.node, found.scheduler.engine.record
        assert found.scheduler.slots == {}
        assert (node.delegated_out, node.delegated_in, node.queued, engine.running) == (0, 0, 0, 0)
    assert all(state != OPEN for *_, state in holds(nodes.data_dirs[0]))


Way = Callable[[RunningNodes, Engine, int], Awaitable[float]]


@pytest.mark.promise("R2")
@pytest.mark.linux
def test_users_leave_in_the_queue_before_the_first_token_and_in_mid_stream_over_one_hop_and_two(tmp_path: Path) -> None:
    async def cancel(nodes: RunningNodes, engine: Engine, ways: tuple[Way, ...]) -> None:
        for way in ways:
            for at in (1, 0):
                began = time.perf_counter()
                leaving_s = [await way(nodes, engine, at) for _ in range(EACH)]
                arriving_s = time.perf_counter() - began - sum(leaving_s)  # how slow this machine is now
                assert statistics.median(leaving_s) <= max(HOP_S * (2 - at), arriving_s), (way.__name__, at)

    async def scene() -> RunningNodes:
        terms = steady(paper_accept=1, stake_rate=0)  # the paper's rules let work of others wait for a full engine
        terms["engine"]["max_num_seqs"] = 1
        async with (
            Engine() as mine,
            Engine() as theirs,
            running_nodes(tmp_path, [mine, theirs], policy=[ALWAYS, "paper"], **terms) as nodes,
        ):
            theirs.metrics = lambda: (
                f"vllm:num_requests_running {min(theirs.running, 1)}\nvllm:num_requests_waiting {max(theirs.running - 1, 0)}\n"
                "vllm:kv_cache_usage_perc 0.0\n"
            )
            before = files(nodes)
            await cancel(nodes, theirs, (before_the_first_token, in_mid_stream))
            blockers = await busy(nodes, theirs)
            await cancel(nodes, theirs, (in_the_queue,))
            for task in blockers:
                await leave(task)
            await nodes.until(lambda: at_rest(nodes))
            assert all(now <= then + 8 for now, then in zip(files(nodes), before, strict=True))
            assert mine.asked == []
            return nodes

    nodes = asyncio.run(scene())
    assert_nothing_is_left(nodes)
    paid = [(paid_micro, tokens) for _, paid_micro, tokens, _ in holds(nodes.data_dirs[0])]
    assert len(paid) == 3 * EACH
    assert paid.count((0, 0)) == 2 * EACH  # nothing was delivered
    assert sum(0 < micro < 1_000_000 and tokens == 3 for micro, tokens in paid) == EACH  # 3 of 8 tokens were
