"""A guest and its host as real nodes with default settings."""

import signal
from contextlib import AsyncExitStack

import pytest

from live_bridge.http.client import HttpClient
from live_bridge.node.control import command
from live_bridge.tools.cluster.local_cluster import node, reserve_ports
from tests.live_bridge.forked_nodes import ForkedCluster
from tests.live_bridge.real_nodes import PATIENCE_S, RunningNodes, ids
from tests.live_bridge.trade.traders import statement_of

TIME_SCALE = 20
HOST, GUEST = range(2)
ENGINE = {"kind": "fake", "cost_per_hour": 2.7, "learn_profile": False}
DUE = 10.0
"""Credits: about 40 s of the rent, and far more than a request's price."""


@pytest.mark.e2e
@pytest.mark.promise("M18")
async def test_a_charge_survives_a_crash_of_both_nodes_and_is_paid_with_the_next_answer(tmp_path, capsys):
    async with AsyncExitStack() as stack:
        client = await stack.enter_async_context(HttpClient())
        cluster = await stack.enter_async_context(ForkedCluster(client, ready_s=PATIENCE_S, stop_s=10.0))
        ports, folders = reserve_ports(3), [tmp_path / name / "data" for name in ("ann", "bob")]
        values = {"engine": ENGINE, "time_scale": TIME_SCALE, "members": {"address": f"127.0.0.1:{ports[2]}"}}
        members = [node("ann", tmp_path / "ann", ports[HOST], values)]
        await cluster.start(members)
        invite = await command(folders[HOST], "invite", 600.0)
        values = {"engine": ENGINE | {"release": "sleep"}, "time_scale": TIME_SCALE, "join": [invite]}
        members.append(node("bob", tmp_path / "bob", ports[GUEST], values))
        await cluster.start(members[GUEST:])
        nodes = RunningNodes(members, folders, cluster, client)
        ann, bob = await ids(nodes)

        async def due():
            """The lower of the two figures."""
            host, guest = [(await nodes.get("/status", at))["trade"]["standby"] for at in (HOST, GUEST)]
            return min(host["receivable"].get(bob, 0.0), guest["payable"].get(ann, 0.0))

        async def ask():
            status, _, headers = await nodes.ask(GUEST, max_tokens=20)
            assert status == 200
            return float(dict(headers).get(b"x-cost-credits", 0))

        async def is_released():
            await ask()
            return (await nodes.get("/status", GUEST))["engines"][0]["state"] == "released"

        async def owes():
            return await due() > DUE

        async def has_paid():
            return await ask() > DUE

        await nodes.until(is_released, 2 * PATIENCE_S)
        await nodes.until(owes)
        for at in (GUEST, HOST):
            await nodes.tell(at, signal.SIGKILL)
        for at in (HOST, GUEST):
            await nodes.revive(at)
        await nodes.until(owes)  # without demand since the start, nothing accrues
        await nodes.until(has_paid, 2 * PATIENCE_S)

        async def agree():
            [host], [guest] = [await statement_of(folder, capsys, "--by=month") for folder in folders]
            return host["standby_received"] == guest["standby_paid"] and float(guest["standby_paid"]) > 0.9 * DUE

        await nodes.until(agree)
