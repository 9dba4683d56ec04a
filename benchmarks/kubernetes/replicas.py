"""How do the CPU time and the memory of a node grow with its replicas? It needs Linux, and no cluster."""

import asyncio
import os
import statistics
import sys
import tempfile
import time
from contextlib import AsyncExitStack, suppress
from pathlib import Path

from benchmarks.measure import ROOT, command_line, cpu_s, resident_bytes
from benchmarks.published import Found
from live_bridge.http.client import HttpClient
from live_bridge.http.server import HttpServer, Response
from live_bridge.http.types import JSON, HttpError, Request
from live_bridge.tools.cluster.local_cluster import reserve_ports
from wwwserve.agents.benchmark.reports import markdown
from wwwserve.agents.git_info import source
from wwwserve.atomic_io import write_results

SIZES, ROUNDS, IDLE_S = (4, 20, 200), 3, 10.0
_NODE = """
import os, socket, sys
from live_bridge import cli
look_up = socket.getaddrinfo
pods = lambda host: os.environ["PODS"].split() if host == "pods.test" else [host]
socket.getaddrinfo = lambda host, *args, **more: [one for pod in pods(host) for one in look_up(pod, *args, **more)]
sys.exit(cli.main())
"""
_GAUGES = b"vllm:num_requests_running 0\nvllm:num_requests_waiting 0\nvllm:kv_cache_usage_perc 0\n"


async def _idle_engine(request: Request, response: Response) -> None:
    response.send(200, JSON, _GAUGES if request.path == "/metrics" else b'{"data": [{"id": "m"}]}')


async def _until_ready(client: HttpClient, url: str, node: asyncio.subprocess.Process) -> None:
    while node.returncode is None:
        with suppress(HttpError), await client.request("GET", f"{url}/ready") as reply:
            if reply.status == 200:
                return
        await asyncio.sleep(0.05)
    raise RuntimeError(f"the node has ended with status {node.returncode}")


async def measure(replicas: int, idle_s: float) -> dict[str, float]:
    """Start a node that scales so many running replicas, and watch it idle."""
    port, own = reserve_ports(2)
    addresses = [f"127.0.1.{number + 1}" for number in range(replicas)]
    async with AsyncExitStack() as stack:
        for address in addresses:
            server = HttpServer(_idle_engine)
            await server.listen(address, port)
            stack.callback(server.close)
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        args = ["serve", f"--data-dir={folder}", f"--listen=127.0.0.1:{own}", f"--engine=dns+http://pods.test:{port}"]
        args += [f"engine.max_replicas={replicas}", "engine.scale_command=['true', '{replicas}']", "log.level=error"]
        environment = os.environ | {"PODS": " ".join(addresses)}
        node = await asyncio.create_subprocess_exec(sys.executable, "-c", _NODE, *args, cwd=ROOT, env=environment)
        stack.push_async_callback(node.wait)
        stack.enter_context(suppress(ProcessLookupError))  # it has ended by itself
        stack.callback(node.kill)
        await _until_ready(await stack.enter_async_context(HttpClient()), f"http://127.0.0.1:{own}", node)
        start_s, ready_s = cpu_s(node.pid), time.monotonic()
        await asyncio.sleep(idle_s)
        idle = (cpu_s(node.pid) - start_s) / (time.monotonic() - ready_s)
        return {"start_s": start_s, "idle": idle, "memory_mb": resident_bytes("VmHWM", node.pid) / 2**20}


def table(results: Found) -> str:
    rows = []
    for replicas, runs in results["replicas"].items():
        start_s, idle, memory_mb = ([run[key] for run in runs] for key in ("start_s", "idle", "memory_mb"))
        start = f"{statistics.median(start_s):.2f} ({min(start_s):.2f}-{max(start_s):.2f})"
        rows.append([replicas, start, f"{statistics.median(idle):.0%}", f"{statistics.median(memory_mb):.0f}"])
    return markdown(["replicas", "CPU s until ready", "of a core while idle", "peak memory, MB"], rows)


def main() -> None:
    args = command_line("kubernetes.replicas", __doc__, "four replicas, once").parse_args()
    sizes, rounds, idle_s = (SIZES[:1], 1, 0.5) if args.quick else (SIZES, ROUNDS, IDLE_S)
    runs: dict[str, list[dict[str, float]]] = {str(size): [] for size in sizes}
    for size in sizes * rounds:
        runs[str(size)].append(asyncio.run(measure(size, idle_s)))
    results = source()._asdict() | {"replicas": runs}
    if args.json:
        write_results(args.json, results)
    print(table(results))


if __name__ == "__main__":
    main()
