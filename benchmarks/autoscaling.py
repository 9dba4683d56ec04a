"""Sends a wave of demand to engines that are really stopped and started: by a node, and by Kubernetes' rule behind vllm-router.

python -m benchmarks.autoscaling                  six unequal fake engines; all runs side by side
python -m benchmarks.autoscaling --engines vllm   two vLLM servers with SmolLM2-135M-Instruct, one run after the other

The node has default settings, apart from the objectives, and each engine's URL, cost and command.
"""

import argparse
import asyncio
import math
import sys
import tempfile
import time
from collections import deque
from collections.abc import Mapping
from contextlib import AsyncExitStack
from itertools import product
from pathlib import Path
from typing import Any

import aiohttp
import numpy as np
import yaml

from benchmarks import routing
from benchmarks.gateway import servers
from benchmarks.live import engines
from benchmarks.routing import Users
from live_bridge.config import load_profile
from live_bridge.engine.process import EngineProcess
from live_bridge.http.client import HttpClient
from live_bridge.tools.cluster.local_cluster import reserve_ports
from wwwserve.agents.policies.autoscalers import Hpa
from wwwserve.market.engine_model import BLOCK_TOKENS, decode_s

PROFILES = ("a100_qwen3_8b", "l40s_qwen3_4b", "rtx6000ada_qwen3_4b", "rtxpro6000_qwen3_8b", "rtx4090_qwen3_4b", "rtx3090_qwen3_4b")
START_S = 45
"""That a fake engine takes to start, as vLLM does."""
DEPTH = 0.85
"""Share by which demand falls from both ends of a run to its middle."""
WORKLOADS = {
    "fake": [Users(1.6, 500, 1300, "priority", stream=False), Users(3.0, 500, 2700, "flex", stream=False)],
    "vllm": [Users(1.7, 50, 24, "priority")],
}
"""At the peak, which one vLLM server cannot serve.
The fake engines get the tiers and lengths of the scenario `waves`; streams would fill this host's CPU."""
SLO_S = {"fake": {"priority": 35.0, "flex": 300.0}, "vllm": {"priority": 12.0}}
FRONTS = {"fake": ("node", "hpa", "hpa:0.5"), "vllm": ("node",)}
"""`hpa` has the target that is best in the simulator; a higher one keeps fewer engines."""
METRICS = {"attainment": "SLO attainment", "cost": "cost, of always on", "latency_s": "mean latency, s", "starts": "starts"}


def _entries(kind: str, folder: Path, python: Path) -> list[dict[str, Any]]:
    """Describe the engines as the setting `engines` does."""
    if kind == "vllm":
        model = engines.download(routing.MODEL, python)
        commands = engines.commands([model] * 2, python, folder)
        return [{"url": url, "launch_command": args, "cost_per_hour": 1.0} for url, args in commands.items()]
    delay = ["sh", "-c", f'sleep {START_S}; exec "$@"', "sh"]
    return [
        {
            "url": f"http://127.0.0.1:{port}",
            "launch_command": [*delay, *routing.fake_engine(profile, str(port))],
            "cost_per_hour": load_profile(profile).cost_per_hour,
        }
        for profile, port in zip(PROFILES, reserve_ports(len(PROFILES)), strict=True)
    ]


class Node:
    """A node that launches and stops the engines."""

    async def open(self, stack: AsyncExitStack, folder: Path, entries: list[dict[str, Any]], kind: str) -> str:
        settings = {"engine": {"release": "stop"}, "engines": entries, "slo_s": SLO_S[kind], "data_dir": str(folder / "node")}
        (folder / "node.yaml").write_text(yaml.safe_dump(settings), encoding="utf-8")
        serve = [*servers.BRIDGE, "serve", "--config", str(folder / "node.yaml"), "--listen", "127.0.0.1:{port}"]
        node = servers.running([*serve, f"log.file={folder}/node.log"], "/ready")
        self._url = (await asyncio.to_thread(stack.enter_context, node)).url
        return self._url

    async def totals(self) -> list[float]:
        """Return the cost so far, that of always on, and the starts."""
        async with aiohttp.request("GET", f"{self._url}/status") as response:
            status = await response.json()
        return [status["cost"]["spent"], status["cost"]["always_on"], sum(engine["starts"] for engine in status["engines"])]


class RouterWithHpa:
    """vllm-router's power of two, and the rule of the policy `hpa`: it knows each profile, and starts the cheapest tokens first."""

    def __init__(self, target: float) -> None:
        self._target, self._totals = target, [0.0, 0.0, 0.0]

    async def open(self, stack: AsyncExitStack, folder: Path, entries: list[dict[str, Any]], kind: str) -> str:
        size = np.average(
            [(one.prompt_tokens, one.output_tokens) for one in WORKLOADS[kind]], 0, [one.per_s for one in WORKLOADS[kind]]
        )
        self._engines = []
        for number, (entry, profile) in enumerate(zip(entries, map(load_profile, PROFILES), strict=True)):
            places = min(profile.max_num_seqs, BLOCK_TOKENS * profile.kv_blocks / size.sum())
            step_s = decode_s(profile, places, places * (size[0] + size[1] / 2))
            token_cost = profile.cost_per_hour * step_s / places
            process = EngineProcess(entry["launch_command"], entry["url"], folder / f"{number}.log", {})
            self._engines.append((token_cost, places, profile.cost_per_hour, process))
            stack.push_async_callback(process.stop)
            await process.start()
        self._engines.sort(key=lambda engine: engine[0])
        self._client = await stack.enter_async_context(HttpClient())
        self._http = await stack.enter_async_context(aiohttp.ClientSession())
        for *_, process in self._engines:
            await process.ready(self._client, engines.HEALTHY_S, lambda _: None)
        router = servers.running(servers.router([entry["url"] for entry in entries], "power_of_two"))
        self._url = (await asyncio.to_thread(stack.enter_context, router)).url
        self._wanted, self._in_flight = len(entries), [0.0] * len(entries)
        for work in (self._scale(), *map(self._follow, range(len(entries)))):
            stack.callback(asyncio.create_task(work).cancel)
        return self._url

    async def _scale(self) -> None:
        """Every 15 s; up at once, and down to the most that was wanted within 300 s."""
        places, recent = np.cumsum([engine[1] for engine in self._engines]), deque([self._wanted], maxlen=20)
        while True:
            await asyncio.sleep(15.0)
            count, needed = self._wanted, sum(self._in_flight) / self._target
            wanted = min(1 + int((places < needed).sum()), count + max(count, 4), len(places))
            recent.append(count if abs(needed / places[count - 1] - 1.0) <= 0.1 else wanted)
            self._wanted = max(recent)

    async def _follow(self, rank: int) -> None:
        """Start one engine and add it to the router, or remove, drain and stop it."""
        *_, cost, process = self._engines[rank]
        is_running, is_routed, counted_s = True, True, time.monotonic()
        while True:
            await asyncio.sleep(1.0)
            span_s, counted_s = time.monotonic() - counted_s, time.monotonic()
            self._totals[0] += is_running * cost * span_s
            self._totals[1] += cost * span_s
            is_wanted, is_ready = rank < self._wanted, is_running and await process.is_healthy(self._client)
            self._in_flight[rank] = await self._load(process.url) if is_ready else 0.0
            if is_wanted and not is_running:
                await process.start()
                self._totals[2] += 1
                is_running = True
            elif is_ready and is_wanted != is_routed:
                route = "add_worker" if is_wanted else "remove_worker"
                async with self._http.post(f"{self._url}/{route}?url={process.url}", raise_for_status=True):
                    is_routed = is_wanted
            elif is_running and not is_wanted and not is_routed and not self._in_flight[rank]:
                await process.stop()
                is_running = False

    async def _load(self, url: str) -> float:
        async with self._http.get(f"{url}/metrics") as response:
            lines = (await response.text()).splitlines()
        return sum(
            float(line.split()[-1])
            for line in lines
            if line.startswith(("vllm:num_requests_running", "vllm:num_requests_waiting{"))
        )

    async def totals(self) -> list[float]:
        return list(self._totals)


async def run(kind: str, front: str, seconds: float, seed: int, keep: Path, python: Path) -> dict[str, Any]:
    """Start the engines, send one wave, and stop them."""
    scaler = Node() if front == "node" else RouterWithHpa(float(front.partition(":")[2] or Hpa.target))
    folder = Path(tempfile.mkdtemp(prefix=f"{kind}-{front}-{seed}-", dir=keep))
    async with AsyncExitStack() as stack:
        url = await scaler.open(stack, folder, await asyncio.to_thread(_entries, kind, folder, python), kind)
        before = await scaler.totals()

        def level(time_s: float) -> float:
            return 1.0 - DEPTH * math.sin(math.pi * time_s / seconds) ** 2

        playing = asyncio.create_task(routing.play(url, WORKLOADS[kind], SLO_S[kind], seconds, seed, level))
        await asyncio.sleep(seconds)
        spent, always_on, starts = np.subtract(await scaler.totals(), before).tolist()
        result = {"workload": "wave", "front": front, "seed": seed, "cost": spent / always_on, "starts": starts, **await playing}
    print(result, file=sys.stderr)
    return result


async def measure(kind: str, seconds: float, repetitions: int, keep: Path, python: Path) -> list[dict[str, Any]]:
    runs = (run(kind, front, seconds, seed, keep, python) for seed, front in product(range(repetitions), FRONTS[kind]))
    return await asyncio.gather(*runs) if kind == "fake" else [await one for one in runs]


def table(results: Mapping[str, Any]) -> str:
    return routing.table(results, METRICS)


def main() -> None:
    parser = argparse.ArgumentParser("python -m benchmarks.autoscaling", description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--engines", choices=WORKLOADS, default="fake")
    parser.add_argument("--seconds", type=float, default=1200.0, help="of a wave (default: %(default)s)")
    parser.add_argument("--repetitions", type=int, default=3, help="waves for each front (default: %(default)s)")
    parser.add_argument("--python", type=Path, default=engines.INTERPRETER, help="a Python that has vLLM (default: %(default)s)")
    parser.add_argument("--output", type=Path, default=Path("runs"), help="folder of results and logs (default: %(default)s)")
    given = parser.parse_args()
    command = f"{parser.prog} --engines {given.engines} --seconds {given.seconds:g} --repetitions {given.repetitions}"
    (keep := given.output / "autoscaling").mkdir(parents=True, exist_ok=True)
    runs = measure(given.engines, given.seconds, given.repetitions, keep, given.python)
    print(table(routing.publish(parser, given.output / f"autoscaling-{given.engines}.json", runs, command=command)))


if __name__ == "__main__":
    main()
