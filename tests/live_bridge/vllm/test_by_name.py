"""A node finds two paced vLLM servers by one name."""

import asyncio
import subprocess
from contextlib import ExitStack

import pytest

from live_bridge.config import load_profile
from live_bridge.engine.process import Pace, paced_command
from live_bridge.tools.cluster.local_cluster import reserve_ports
from tests.live_bridge.engine.helpers import follow, node_of_name, publish, reports
from tests.live_bridge.real_nodes import JSON
from tests.live_bridge.vllm.servers import PATIENCE_S, PYTHON, reason_to_skip

pytestmark = pytest.mark.live
ADDRESSES = ["127.0.0.2", "127.0.0.3"]
PROFILE = "l40s_qwen3_4b"
CHAT = {"model": "paced", "messages": [{"role": "user", "content": "hello"}], "max_tokens": 100, "ignore_eos": True}


async def chats(nodes):
    answers = await asyncio.gather(*(nodes.ask(headers=JSON, path="/v1/chat/completions", **CHAT) for _ in range(16)))
    return {(code, body.get("usage", {}).get("completion_tokens")) for code, body, _ in answers}


async def test_two_servers_behind_one_name_serve_chats_also_while_one_drains(tmp_path):
    if reason := reason_to_skip():
        pytest.skip(reason)
    [port] = reserve_ports(1)
    publish(tmp_path, ADDRESSES)
    entry = {"url": f"dns+http://pods.test:{port}", "kind": "auto", "profile": PROFILE, "max_num_seqs": 4}
    with ExitStack() as stack:
        servers = []
        for address in ADDRESSES:
            pace = Pace(load_profile(PROFILE), 1.0, 0.0)
            args = paced_command(str(PYTHON), pace, f"http://{address}:{port}", ["--shutdown-timeout", "30"])
            log = stack.enter_context((tmp_path / f"{address}.log").open("wb"))
            servers.append(stack.enter_context(subprocess.Popen(args, stdout=log, stderr=log)))
            stack.callback(servers[-1].terminate)
        async with node_of_name(tmp_path, entry, "local_only") as nodes:
            await follow(nodes, tmp_path, ADDRESSES, PATIENCE_S)
            assert await chats(nodes) == {(200, 100)}
            assert all(engine["requests"] >= 4 for engine in (await reports(nodes)).values())

            async def both_work():
                return all(engine["running"] for engine in (await reports(nodes)).values())

            answering = asyncio.create_task(chats(nodes))
            await nodes.until(both_work)
            servers[0].terminate()  # the name still lists it
            assert await answering == {(200, 100)}
            await follow(nodes, tmp_path, ADDRESSES[1:])
