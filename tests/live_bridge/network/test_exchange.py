"""Real nodes with default limits and unequal costs, under light traffic from all."""

import asyncio
import os
import signal
from contextlib import AsyncExitStack

import pytest
import yaml

from live_bridge.http.client import HttpClient
from live_bridge.node.control import command
from live_bridge.tools.cluster.local_cluster import node, reserve_ports
from tests.live_bridge.forked_nodes import ForkedCluster
from tests.live_bridge.real_nodes import PATIENCE_S, RunningNodes

TIME_SCALE = 10
COSTS = {"ann": 2.5, "bob": 0.8, "cas": 1.5}


@pytest.mark.e2e
async def test_the_cheapest_engine_ends_up_running_alone_and_no_request_fails_in_an_exchange(tmp_path):
    async with AsyncExitStack() as stack:
        client = await stack.enter_async_context(HttpClient())
        cluster = await stack.enter_async_context(ForkedCluster(client, ready_s=PATIENCE_S, stop_s=10.0))
        members, folders = [], [tmp_path / name / "data" for name in COSTS]
        for name, cost in COSTS.items():
            port, public = reserve_ports(2)
            values = {"engine": {"kind": "fake", "cost_per_hour": cost, "release": "sleep", "learn_profile": False}}
            if members:
                values |= {"join": [await command(folders[0], "invite", 600.0)]}
            else:
                values |= {"members": {"address": f"127.0.0.1:{public}"}}
            members.append(node(name, tmp_path / name, port, values | {"time_scale": TIME_SCALE}))
            await cluster.start(members[-1:])
        nodes, answers, reasons = RunningNodes(members, folders, cluster, client), [], set()

        async def until_only(host):
            async with asyncio.timeout(3 * PATIENCE_S):
                while True:
                    answers.extend(asyncio.create_task(nodes.ask(at, max_tokens=50)) for at in range(len(COSTS)))
                    await asyncio.sleep(6 / TIME_SCALE)
                    engines = {name: (await nodes.get("/status", at))["engines"][0] for at, name in enumerate(COSTS)}
                    reasons.update((name, one["reserve"]["reason"]) for name, one in engines.items() if one["reserve"])
                    if all(one["state"] == ("serving" if name == host else "released") for name, one in engines.items()):
                        return

        await until_only("bob")
        file = tmp_path / "bob" / members[1].words[-1]
        settings = yaml.safe_load(file.read_text())
        file.write_text(yaml.safe_dump(settings | {"engine": settings["engine"] | {"cost_per_hour": 3}}))
        os.kill(cluster.pids()["bob"], signal.SIGHUP)
        await until_only("cas")

        assert {status for status, *_ in await asyncio.gather(*answers)} == {200}
        assert any(name == "cas" and "would replace" in reason for name, reason in reasons)
        assert any(name == "bob" and "is being replaced" in reason for name, reason in reasons)
        listed = (await command(folders[0], "list")).splitlines()[1:]
        assert {row.split()[1]: float(row.split()[-1]) for row in listed} == COSTS | {"bob": 3}
