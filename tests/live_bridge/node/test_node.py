"""One real node and markets of some, before engines that a test scripts."""

import asyncio
import json
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from live_bridge.http.client import HttpClient
from live_bridge.http.types import HttpError
from live_bridge.identity import Identity
from live_bridge.ledger.client import LedgerClient
from live_bridge.ledger.transactions import Open, TransactionSigner
from live_bridge.scheduler.event_log import read
from live_bridge.tools.cluster.local_cluster import node, reserve_ports
from tests.live_bridge.forked_nodes import ForkedCluster
from tests.live_bridge.real_nodes import ALWAYS, NEVER, PATIENCE_S, Engine, RunningNodes, running_nodes, silent


async def test_a_request_is_answered_by_the_own_engine_unchanged(tmp_path: Path) -> None:
    async with Engine() as engine, running_nodes(tmp_path, [engine]) as nodes:
        code, answer, headers = await nodes.ask(
            headers=[(b"x-mine", b"1"), (b"authorization", b"Bearer secret")], top_p=0.5, odd={"a": [1]}
        )
        assert (code, answer["choices"][0]["text"]) == (200, " a a a")
        assert dict(headers)[b"x-served-by"]
        [request] = engine.asked
        assert json.loads(request.body) == {"prompt": "hello there", "max_tokens": 8, "top_p": 0.5, "odd": {"a": [1]}}
        assert request.header(b"x-mine") == b"1"
        assert request.header(b"authorization") is None


async def test_the_own_engine_answers_while_the_node_waits_for_its_ledger(tmp_path: Path) -> None:
    async with Engine() as engine, Engine(silent) as ledger, HttpClient() as client:
        settings = {"engine": {"url": engine.url}, "ledger": {"url": ledger.url}, "policy": ALWAYS}
        waiting = node("waiting", tmp_path, reserve_ports(1)[0], settings)
        async with ForkedCluster(client, ready_s=PATIENCE_S, stop_s=10.0) as cluster:
            starting = asyncio.create_task(cluster.start([waiting]))
            await ledger.until(lambda: bool(ledger.asked))
            nodes = RunningNodes([waiting], [], cluster, client)
            assert (await nodes.ask())[0] == 200
            assert (await nodes.get("/v1/models"))["data"][0]["id"] == engine.model
            assert (await nodes.get("/ready"))["error"]["code"] == "starting"
            assert await nodes.metric("wwwserve_unexpected_errors_total") == 0
            starting.cancel()


@pytest.mark.long
def test_a_node_starts_before_its_engine_and_its_log_says_when_that_comes_and_goes(tmp_path: Path) -> None:
    async def scene() -> list[str]:
        engine, client = Engine(), HttpClient()
        settings = {"engine": {"url": f"http://127.0.0.1:{engine.port}"}, "policy": "paper"}
        alone = node("alone", tmp_path, reserve_ports(1)[0], settings)

        async def until_it_waits(times: int) -> None:
            async with asyncio.timeout(PATIENCE_S):
                while True:
                    with suppress(HttpError), await client.request("GET", f"{alone.url}/ready") as reply:
                        if (
                            reply.status == 503
                            and b"engine_down" in await reply.body(10_000)
                            and alone.log.read_text().count("waiting for") == times
                        ):
                            return
                    await asyncio.sleep(0.05)

        async with ForkedCluster(client, ready_s=PATIENCE_S, stop_s=10.0) as cluster:
            starting = asyncio.create_task(cluster.start([alone]))
            await until_it_waits(1)
            await engine.begin()
            await starting
            engine.end()
            await until_it_waits(2)
        await client.close()
        return [line["what"] for line in map(json.loads, alone.log.read_text().splitlines()) if "engine" in line]

    assert asyncio.run(scene()) == ["waiting for the engine", "the engine answers", "waiting for the engine"]


@pytest.mark.promise("S3")
async def test_the_event_log_holds_events_and_no_prompt(tmp_path: Path) -> None:
    async with Engine() as engine, running_nodes(tmp_path, [engine]) as nodes:
        await nodes.ask(prompt="a secret question")
    path = tmp_path / "n0" / "data" / "event_log.jsonl"
    assert "secret" not in path.read_text()
    events = [line[1][0] for line in read(path) if isinstance(line, list)]
    assert events.index("RequestArrived") < events.index("RequestFinished")


@pytest.mark.long
async def test_a_node_starts_when_one_of_the_nodes_that_it_joins_answers_and_finds_the_others_later(tmp_path: Path) -> None:
    settings = {"engine": {"kind": "fake"}, "policy": "paper", "time_scale": 50.0}
    there, late, new = reserve_ports(3)
    urls = [f"http://127.0.0.1:{late}", f"http://127.0.0.1:{there}"]
    async with ForkedCluster(HttpClient(), ready_s=PATIENCE_S, stop_s=10.0) as cluster:
        await cluster.start([node("there", tmp_path / "there", there, settings | {"advertise": urls[1]})])
        joining = node("new", tmp_path / "new", new, settings | {"join": urls})
        await cluster.start([joining])
        [warning] = [line for line in joining.log.read_text().splitlines() if '"warning"' in line]
        assert urls[0] in warning
        alone = settings | {"ledger": {"url": urls[1]}}  # it knows of no peer, and joins nobody
        await cluster.start([node("late", tmp_path / "late", late, alone)])
        nodes = RunningNodes([joining], [], cluster, HttpClient())

        async def both() -> bool:
            return len((await nodes.get("/status"))["alive"]) == 2

        await nodes.until(both)


async def open_accounts(url: str, count: int) -> None:
    """Let so many others open accounts at a ledger."""
    client = HttpClient()
    ledger = await LedgerClient.connect(client, url, network="wwwserve", patience_s=PATIENCE_S)
    transactions = [
        TransactionSigner(Identity(k.to_bytes(32, "big")), ledger.genesis.domain).write(Open()) for k in range(1, count + 1)
    ]
    assert all(receipt.accepted for receipt in await asyncio.gather(*map(ledger.submit, transactions)))
    await ledger.close()
    await client.close()


@pytest.mark.long
def test_an_idle_node_writes_a_few_megabytes_a_day_whatever_the_number_of_accounts(tmp_path: Path, accounts: int = 1000) -> None:
    async def scene() -> float:
        settings = {"engine": {"kind": "fake"}, "policy": NEVER, "time_scale": 50.0, "market": "quotes"}
        async with ForkedCluster(HttpClient(), ready_s=PATIENCE_S, stop_s=10.0) as cluster:
            alone = node("alone", tmp_path, reserve_ports(1)[0], settings)
            await cluster.start([alone])
            nodes = RunningNodes([alone], [], cluster, HttpClient())
            await open_accounts(alone.url, accounts)

            async def written() -> tuple[float, int]:
                state = await nodes.get("/status")
                return state["now_s"] if len(state["stakes"]) > accounts else 0.0, (
                    tmp_path / "data/event_log.jsonl"
                ).stat().st_size

            while not (begun := await written())[0]:
                await asyncio.sleep(0.02)
            while (now := await written())[0] < begun[0] + 100.0:
                await asyncio.sleep(0.1)
            return (now[1] - begun[1]) / (now[0] - begun[0])

    bytes_s = asyncio.run(scene())
    sys.stdout.write(f"\n{accounts} accounts: {bytes_s:.0f} bytes a second, {bytes_s * 0.0864:.0f} MB a day\n")
    assert bytes_s <= 500.0
