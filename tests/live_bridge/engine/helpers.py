"""What tests of engines share: their metrics, pools, and real nodes that start and release them."""

import asyncio
from collections.abc import Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any
from unittest.mock import Mock

from live_bridge.clock import Clock
from live_bridge.engine.monitor import monitor_of
from live_bridge.engine.pool import EnginePool
from live_bridge.node.deployment.setup import node_settings
from live_bridge.tools.cluster.local_cluster import reserve_ports
from tests.live_bridge.real_nodes import PATIENCE_S, Engine, calm, running_nodes

RELEASES, KEEPS = "constant:4-2-0", "constant:4-2-4"
VLLM = """\
# HELP vllm:num_requests_running Number of requests in model execution batches.
# TYPE vllm:num_requests_running gauge
vllm:num_requests_running{engine="0",model_name="a/b"} 3.0
# TYPE vllm:num_requests_waiting gauge
vllm:num_requests_waiting{engine="0",model_name="a/b"} 7.0
vllm:num_requests_waiting_by_reason{engine="0",model_name="a/b",reason="capacity"} 7.0
vllm:kv_cache_usage_perc{engine="0",model_name="a/b"} 0.25
vllm:cache_config_info{block_size="16",cache_dtype="auto",engine="0",num_gpu_blocks="2588"} 1.0
python_gc_objects_collected_total{generation="0"} 9215.0
"""


@asynccontextmanager
async def switched(folder, name, script=None, *, is_on=True):
    """An engine that answers while a file exists; yields it, and its entry of `engines`."""
    flag, engine = folder / f"{name}; on", Engine(script)

    async def follow():
        is_up = False
        try:
            while True:
                if flag.exists() != is_up:
                    await engine.begin() if (is_up := not is_up) else engine.end()
                await asyncio.sleep(0.01)
        finally:
            if is_up:
                engine.end()

    engine.flag = flag
    if is_on:
        flag.touch()
    task = asyncio.create_task(follow())
    commands = {"start_command": ["touch", str(flag)], "stop_command": ["rm", "-f", str(flag)]}
    try:
        yield engine, {"name": name, "url": f"http://127.0.0.1:{engine.port}", **commands}
    finally:
        task.cancel()


def node_with(folder, entries, policy=KEEPS, **settings):
    engine = {"kind": "vllm", "metrics_interval_s": 0.2, "metrics_max_age_s": 30.0}
    return running_nodes(
        folder, [Engine()], calm()["terms"], policy=policy, last={"engine": engine, "engines": entries}, **settings
    )


async def reports(nodes):
    return {engine["name"]: engine for engine in (await nodes.get("/status"))["engines"]}


async def reach(nodes, **states):
    async def is_reached():
        return {name: engine["state"] for name, engine in (await reports(nodes)).items()} == states

    await nodes.until(is_reached)


def pids(port):
    """Of the processes whose command names a port."""
    found = []
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        with suppress(OSError):
            if f"--port\0{port}\0".encode() in path.read_bytes():
                found.append(int(path.parent.name))
    return found


def two_engines(text: str) -> str:
    """The exposition of two data-parallel engines: the second is four times as busy in requests, and half full."""
    second = text.replace('engine="0"', 'engine="1"').replace(" 3.0", " 12.0").replace(" 7.0", " 28.0").replace(" 0.25", " 0.75")
    return text + second


def listing(*entries: dict[str, Any]) -> EnginePool:
    """A pool of engines, each from `models`, `kind` and its other settings."""
    monitors = []
    for number, entry in enumerate(entries):
        models = entry.pop("models")
        [settings] = node_settings(None, {"engines": [{"name": f"e{number}", "url": "http://engine"} | entry]}).per_engine()
        monitors.append(monitor_of(settings, Mock(), "http://engine", Clock(), Mock()))
        monitors[-1].settings, monitors[-1].models.entries = settings, {model: {"id": model} for model in models}
    return EnginePool(monitors)


def metrics_of(running: object, waiting: object, usage: object = 0.0) -> Callable[[], str]:
    """What vLLM exports."""
    lines = (("num_requests_running", running), ("num_requests_waiting", waiting), ("kv_cache_usage_perc", usage))
    return lambda: "".join(f'vllm:{name}{{model_name="m"}} {value}\n' for name, value in lines)


async def pods_at(stack, addresses, tls=None, **options):
    """Return the port that they share, and the engines."""
    [port] = reserve_ports(1)
    pods = {address: Engine(**options) for address in addresses}
    for address, pod in pods.items():
        pod.port = port
        await pod.begin(address, tls)
        stack.callback(pod.end)
    return port, pods


def as_named_node(folder):
    """Return the arguments of `running_nodes` with which the last node finds the addresses of `publish`."""
    return {"program": "tests.live_bridge.named_node", "environment": {"PODS": str(folder / "pods")}}


def publish(folder, addresses):
    """Set the addresses of `pods.test`."""
    (folder / "pods.next").write_text(" ".join(addresses))
    (folder / "pods.next").replace(folder / "pods")


def node_of_name(folder, entry, policy=KEEPS, **settings):
    return node_with(folder, [{"name": "pods"} | entry], policy, **as_named_node(folder), **settings)


async def follow(nodes, folder, addresses, patience_s=PATIENCE_S):
    """Publish addresses, and wait until they are the node's engines."""

    async def has_followed():
        engines = (await reports(nodes)).values()
        return sorted((one["state"], one["address"] or "") for one in engines) == [("serving", one) for one in sorted(addresses)]

    publish(folder, addresses)
    await nodes.until(has_followed, patience_s)
