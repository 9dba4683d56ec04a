"""A node launches a real vLLM, lets it sleep, and wakes it."""

import asyncio

import pytest

from live_bridge.control import command
from live_bridge.tools.local_cluster import reserve_ports
from tests.live_bridge.engine.helpers import node_with, reach
from tests.live_bridge.vllm import servers

pytestmark = [pytest.mark.live, pytest.mark.slow]


async def test_vllm_sleeps_after_its_last_answer_and_serves_when_it_is_woken(tmp_path):
    if reason := servers.reason_to_skip():
        pytest.skip(reason)
    model, url = (
        servers.make_model(tmp_path / "model", "--hidden", "128", "--layers", "2"),
        f"http://127.0.0.1:{reserve_ports(1)[0]}",
    )
    variables = [f"{name}={value}" for name, value in (servers.ENVIRONMENT | {"VLLM_SERVER_DEV_MODE": "1"}).items()]
    launch = ["env", *variables, *servers.vllm(model, url, tmp_path / "log", ["--load-format", "dummy"]).words]
    async with node_with(tmp_path, [{"name": "vllm", "url": url, "launch_command": launch, "release": "sleep"}]) as nodes:
        user = asyncio.create_task(nodes.ask(model="m", max_tokens=500, ignore_eos=True))

        async def is_running():
            return (await nodes.get("/status"))["engines"][0]["requests"] == 1

        await nodes.until(is_running)
        assert await command(nodes.data_dirs[0], "pause", None) == "vllm: paused"
        assert (await user)[1]["usage"]["completion_tokens"] == 500
        with await nodes.client.request("GET", f"{url}/is_sleeping") as reply:
            assert await reply.body(100) == b'{"is_sleeping":true}'
        await command(nodes.data_dirs[0], "resume", None)
        await reach(nodes, vllm="serving")
        assert (await nodes.ask(model="m"))[0] == 200
