"""A node launches paced vLLM, which keeps its pace, caches conversations, preempts, sleeps and wakes."""

import asyncio
import math
import sys
import time
from dataclasses import asdict, replace
from pathlib import Path

import pytest
import yaml

from live_bridge.clock import Clock
from live_bridge.config import load_profile
from live_bridge.engine.prometheus import MetricsPage
from live_bridge.http.client import HttpClient
from live_bridge.ledger.client import read_json
from live_bridge.tools.cluster.local_cluster import LocalCluster, node, reserve_ports
from live_bridge.tools.cluster.real_engines import choose_clients
from live_bridge.tools.traffic.load_generator import LoadGenerator, Target
from live_bridge.tools.traffic.scenario import FINISHED, RequestDetails, RequestSpec
from tests.live_bridge.episodes import episode
from tests.live_bridge.vllm.ordinary_clients import DEMAND, assert_exact_lengths
from tests.live_bridge.vllm.servers import PATIENCE_S, PYTHON, reason_to_skip

pytestmark = pytest.mark.live
PROFILE = replace(load_profile("l40s_qwen3_4b"), kv_blocks=64, start_s=2.0)
SLOWDOWN = 2.0


def request(prompt: int, output: int, arrival_s: float = 0.0) -> RequestSpec:
    return RequestSpec(arrival_s, 0, prompt, output, output, 60.0, tier=1)


async def send(client: HttpClient, url: str, *demand: RequestSpec) -> LoadGenerator:
    load = LoadGenerator([Target(url, "paced")], client, Clock())
    assert {(result.status, result.why) for result in await load.play(demand, math.inf)} == {(FINISHED, "")}
    return load


def test_a_node_serves_from_paced_vllm(tmp_path: Path) -> None:
    if reason := reason_to_skip():
        pytest.skip(reason)
    profile = tmp_path / "gpu.yaml"
    profile.write_text(yaml.safe_dump(asdict(PROFILE)), encoding="utf-8")
    port, engine_port = reserve_ports(2)
    url = f"http://127.0.0.1:{engine_port}"
    engine = {"kind": "paced", "url": url, "python": str(PYTHON), "profile": str(profile), "paced_slowdown": SLOWDOWN}
    member = node("paced", tmp_path, port, {"policy": "local_only", "engine": engine | {"release": "sleep"}}, {})

    async def command(name: str) -> None:
        process = await asyncio.create_subprocess_exec(sys.executable, "-m", "live_bridge", name, *member.words[-2:])
        assert await process.wait() == 0

    async def main() -> None:
        async with HttpClient() as client, LocalCluster(client, ready_s=PATIENCE_S, stop_s=20.0) as cluster:
            await cluster.start_network([member])
            turns = (
                request(320, 200)._replace(details=RequestDetails(session=1)),
                request(400, 2, arrival_s=2.0)._replace(details=RequestDetails(session=1, shared_tokens=320)),
            )
            load = await send(client, member.url, *turns)
            assert load.cache_counters == {"queried_tokens": [720], "hit_tokens": [320]}
            assert 1.0 <= load.outcomes[0].latency_s / (200 * SLOWDOWN * PROFILE.weight_read_s) < 1.5

            await send(client, url, request(460, 100), request(460, 100))
            with await client.request("GET", f"{url}/metrics") as reply:
                assert MetricsPage((await reply.body(1 << 20)).decode(), url, "").total("vllm:num_preemptions_total")

            clients, note = await choose_clients(client, [member], episode({}, DEMAND))
            assert clients, note
            await assert_exact_lengths(client, Target(member.url, "paced"), clients)

            await command("pause")
            assert await read_json(client, "GET", f"{url}/is_sleeping", b"") == {"is_sleeping": True}
            resumed_s = time.monotonic()
            await command("resume")
            await send(client, member.url, request(8, 2))
            assert time.monotonic() - resumed_s >= PROFILE.start_s

    asyncio.run(main())
