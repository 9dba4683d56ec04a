"""R7: an engine whose metrics are gone is as busy as the node's own work makes it, never idle because nobody says otherwise."""

import asyncio
import math
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from live_bridge.http.server import Response
from live_bridge.http.types import Request
from tests.live_bridge.engine.helpers import metrics_of
from tests.live_bridge.real_nodes import EVENTS, Engine, RunningNodes, asking, queued, running_nodes, silent, stream

AGE = "wwwserve_engine_metrics_age_seconds"
STALE_S = 1.0
OLD = "vllm:num_requests_running 0\nvllm:num_requests_waiting 0\nvllm:gpu_cache_usage_perc 0.0\n"


class Fault(NamedTuple):
    """How metrics fail."""

    status: int  # 0: no answer
    text: Callable[[], str]
    reason: str  # as it is counted


FAULTS = {
    "not there": Fault(404, metrics_of(0, 0), "status"),
    "renamed": Fault(200, lambda: metrics_of(0, 0)().replace("num_requests_waiting", "requests_waiting"), "missing"),
    "no number": Fault(200, metrics_of(0, "NaN"), "bad"),
    "below zero": Fault(200, metrics_of(-1, 0), "bad"),
    "of another kind": Fault(200, lambda: "<html>busy</html>", "missing"),
}
DEAF = {"failing": Fault(500, metrics_of(0, 0), "status"), "silent": Fault(0, metrics_of(0, 0), "timeout")}
"""As an engine that is down would answer: what tells the two apart is that tokens come."""


async def readings(nodes: RunningNodes, result: str) -> float:
    """How many readings have ended like this."""
    text = await nodes.get("/metrics")
    found = [line for line in text.splitlines() if line.startswith(f'wwwserve_engine_scrapes_total{{result="{result}"}}')]
    return float(found[0].rpartition(" ")[2]) if found else 0.0


async def believed(nodes: RunningNodes, age: Callable[[float], bool]) -> None:
    """Wait until the latest reading is as old as that."""

    async def is_so() -> bool:
        return age(await nodes.metric(AGE))

    await nodes.until(is_so)


async def dripping(request: Request, response: Response) -> None:
    """Stream without an end."""
    response.start(200, EVENTS)
    while True:
        await response.write(b'data: {"choices":[{"index":0,"text":" t"}]}\n\n')
        await asyncio.sleep(0.02)


async def blinded(nodes: RunningNodes, engine: Engine, fault: Fault) -> None:
    """Let the metrics of a busy engine fail: its waiting work is not believed in for ever, and neither is it taken to be idle."""
    engine.metrics_status, engine.metrics = 200, metrics_of(0, 5)
    await believed(nodes, lambda age_s: age_s < STALE_S)
    tasks = [asking(nodes, 0)]
    await nodes.until(lambda: queued(nodes, 0, 1))
    failed = await readings(nodes, fault.reason)
    engine.metrics_status, engine.metrics = fault.status, fault.text
    await engine.until(lambda: engine.running == 1)
    await crowded(nodes, engine, tasks, fault, failed)


async def deafened(nodes: RunningNodes, engine: Engine, fault: Fault) -> None:
    """Let the metrics of an engine that talks answer as if it were down."""
    engine.metrics_status, engine.metrics = 200, metrics_of(0, 0)
    await believed(nodes, lambda age_s: age_s < STALE_S)
    tasks = [asking(nodes, 0)]
    await engine.until(lambda: engine.running == 1)
    failed = await readings(nodes, fault.reason)
    engine.metrics_status, engine.metrics = fault.status, fault.text
    await believed(nodes, lambda age_s: age_s > 2 * STALE_S)
    await crowded(nodes, engine, tasks, fault, failed)


async def crowded(nodes: RunningNodes, engine: Engine, tasks: list[asyncio.Task[Any]], fault: Fault, failed: float) -> None:
    """Send three more to a node whose engine runs one at a time: one runs, one waits in it, two wait here. Then all leave."""
    tasks += [asking(nodes, 0) for _ in range(3)]
    await nodes.until(lambda: queued(nodes, 0, 2))
    await engine.until(lambda: engine.running == 2)
    await believed(nodes, lambda age_s: STALE_S < age_s < math.inf)

    async def is_up_without_metrics() -> bool:
        return await readings(nodes, fault.reason) > failed and await nodes.metric("wwwserve_engine_up") == 1

    await nodes.until(is_up_without_metrics)
    await all_leave(engine, tasks)


async def all_leave(engine: Engine, tasks: list[asyncio.Task[Any]]) -> None:
    for task in tasks:
        task.cancel()
    for answer in await asyncio.gather(*tasks, return_exceptions=True):
        if not isinstance(answer, BaseException):
            answer.close()
    await engine.until(lambda: engine.running == 0)


@pytest.mark.promise("R7")
@pytest.mark.long
async def test_a_node_whose_engine_tells_nothing_goes_by_its_own_count(tmp_path: Path) -> None:
    metrics: dict[str, Any] = {"metrics_interval_s": 0.1, "metrics_max_age_s": STALE_S}
    async with Engine(silent) as engine:
        engine.metrics_status = 404
        async with running_nodes(tmp_path, [engine], engine=metrics | {"max_num_seqs": 1}) as nodes:
            assert math.isinf(await nodes.metric(AGE))  # there never was a reading
            tasks = [asking(nodes, 0) for _ in range(4)]
            await nodes.until(lambda: queued(nodes, 0, 2))
            await engine.until(lambda: engine.running == 2)
            await all_leave(engine, tasks)
            for fault in FAULTS.values():
                await blinded(nodes, engine, fault)
            engine.script = dripping
            for fault in DEAF.values():
                await deafened(nodes, engine, fault)
            engine.metrics_status, engine.metrics, engine.script = 200, lambda: OLD, stream(2)
            assert (await nodes.ask(stream=True))[0] == 200
            await believed(nodes, lambda age_s: age_s < STALE_S)
