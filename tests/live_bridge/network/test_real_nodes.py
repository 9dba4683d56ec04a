"""The life of an invite-only network, with a process for each node."""

import asyncio
import signal
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from live_bridge.cli import main
from live_bridge.errors import UserError
from live_bridge.http.client import HttpClient
from live_bridge.ledger.audit import audit_url
from live_bridge.node.control import command
from live_bridge.tools.cluster.local_cluster import node, reserve_ports
from tests.live_bridge.forked_nodes import ForkedCluster
from tests.live_bridge.real_nodes import ALWAYS, NEVER, PATIENCE_S, Engine, RunningNodes, market_file, stream, whole
from wwwserve.packages import version

FOUNDER, HEIR, ANN, BOB = range(4)


@pytest.mark.parametrize("market", ["quotes", pytest.param("pool", marks=pytest.mark.e2e)])
@pytest.mark.long
async def test_invited_nodes_trade_through_a_relay_and_outlive_their_founder(tmp_path: Path, market: str, capsys) -> None:
    async with AsyncExitStack() as stack:
        client = await stack.enter_async_context(HttpClient())
        cluster = await stack.enter_async_context(ForkedCluster(client, ready_s=PATIENCE_S, stop_s=10.0))
        terms = market_file(tmp_path, defaults=[market], gossip_s=0.15, suspect_rounds=100, offer_timeout_s=15)
        members, folders, engines = [], [], []
        for at, name in enumerate(("founder", "heir", "ann", "bob")):
            engine, (port, public) = await stack.enter_async_context(Engine(model=name)), reserve_ports(2)
            values = {
                "engine": {"url": engine.url, "metrics_max_age_s": 30},
                "policy": ALWAYS if at == ANN else NEVER,
                "tick_s": 0.2,
            }
            values |= {"join": [await command(folders[0], "invite", 600.0)]} if at else {"market": str(terms), "network": "ours"}
            values |= {"members": {"address": f"127.0.0.1:{public}"}} if at < ANN else {}
            engines.append(engine)
            members.append(node(name, tmp_path / name, port, values))
            folders.append(tmp_path / name / "data")
            await cluster.start(members[-1:])
        nodes = RunningNodes(members, folders, cluster, client)

        async def trades() -> bool:
            return (await nodes.ask(ANN, model="bob"))[0] == 200

        async def lacks_bob() -> bool:
            return (await nodes.ask(ANN, model="bob"))[0] == 404

        async def is_never_listed() -> bool:
            return not await command(folders[BOB], "list")

        async def is_quoted() -> bool:
            return await trades() and await nodes.metric('wwwserve_quotes_total{result="quoted"}', ANN) > 0

        for model, is_true in (("bob", is_quoted), ("ann", trades)):  # a node asks for quotes where it has a choice
            engines[ANN].model = model
            await nodes.get("/v1/models", ANN)
            await nodes.until(is_true)
        assert (await command(folders[ANN], "list")).split()[-6:] == ["bob", "member", "-", "relayed", version(), "1"]
        await command(folders[FOUNDER], "successor", "heir")
        for at, words, reason in (
            (ANN, ("invite", 1.0), "only the keeper"),
            (ANN, ("takeover", True), "only the successor"),
            (FOUNDER, ("successor", "ann"), "needs an address"),
            (HEIR, ("takeover", False), "still answers"),
        ):
            with pytest.raises(UserError, match=reason):
                await command(folders[at], *words)

        if market != "pool":
            payee = (await nodes.get("/status", BOB))["id"]
            pay = ["ledger", "pay", payee, "1", "--data-dir", str(folders[ANN]), "--url"]
            assert [await asyncio.to_thread(main, [*pay, nodes.urls[at]]) for at in (ANN, FOUNDER)] == [0, 2]
            assert "is another member" in capsys.readouterr().err

        if market == "pool":  # relays that are told to stop finish the streams that they carry
            engines[BOB].script = stream(hold=(release := asyncio.Event()), after=1)
            answer = asyncio.create_task(nodes.ask(ANN, model="bob", stream=True))
            await engines[BOB].until(lambda: engines[BOB].running == 1)
            stops = [asyncio.create_task(nodes.tell(at, signal.SIGTERM)) for at in (FOUNDER, HEIR)]
            assert (await asyncio.wait(stops, timeout=2.0))[1]
            release.set()
            assert (await answer)[1].endswith(b"[DONE]\n\n") and await asyncio.gather(*stops) == [0, 0]
            engines[BOB].script = whole()
        else:
            for at in (FOUNDER, HEIR):
                await nodes.tell(at, signal.SIGKILL)
        await nodes.revive(HEIR)
        await command(folders[HEIR], "takeover", False)
        await nodes.until(trades)
        await nodes.revive(FOUNDER)
        assert "has taken over" in members[FOUNDER].log.read_text()
        assert market == "pool" or (await audit_url(client, nodes.urls[FOUNDER])).accounts == 4

        await command(folders[HEIR], "remove", "bob")
        await nodes.until(lacks_bob)
        with pytest.raises(UserError, match="was removed from the network"):
            await nodes.until(is_never_listed)
        await nodes.tell(BOB, signal.SIGKILL)
        await nodes.revive(BOB)
        assert (await nodes.ask(BOB, model="bob"))[0] == 200
        assert "was removed from the network" in (await nodes.get("/status", BOB))["faults"]["peers"]
    logs = "".join(member.log.read_text() for member in members)
    assert all(f"{name} (" in members[FOUNDER].log.read_text() for name in ("ann", "bob")), "the keeper logs who joins"
    assert "wws1_" not in logs and '"level":"error"' not in logs and "Traceback" not in logs
