"""A node of the released version and one of today trade in one network, in both directions."""

import asyncio
import json
import subprocess
import sys
from pathlib import Path

import pytest

from live_bridge.http.client import HttpClient
from live_bridge.tools.local_cluster import node, reserve_ports
from tests.live_bridge.forked_nodes import COMMAND, ForkedCluster
from tests.live_bridge.promises.test_money import PRICE, at_rest, ids, owned
from tests.live_bridge.real_nodes import (
    ALWAYS,
    NEVER,
    PATIENCE_S,
    Engine,
    RunningNodes,
    market_file,
    running_nodes,
    status,
    steady,
    stream,
)
from tests.upgrade.revisions import LAST_RELEASE, UnknownRevisionError, export

pytestmark = pytest.mark.e2e


@pytest.fixture(
    scope="module", params=["2a9b608", "6e62315", pytest.param("067561d", marks=pytest.mark.slow), "8ddb45e", LAST_RELEASE]
)
def command(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> tuple[str, ...]:
    """Start a node of the released version."""
    try:
        folder = export(request.param, tmp_path_factory.mktemp("released"))
    except UnknownRevisionError as error:
        pytest.skip(str(error))
    return "env", "-C", str(folder), sys.executable, "-m", "live_bridge"


@pytest.mark.parametrize("asked", [0, 1], ids=["today's", "released"])
def test_the_released_version_and_todays_work_for_each_other(tmp_path: Path, command: tuple[str, ...], asked: int) -> None:
    async def scene() -> None:
        engines, policies = (Engine(), Engine()), [NEVER, NEVER]
        policies[asked], settings = ALWAYS, steady()
        del settings["terms"]["quote_timeout_s"]  # the first release does not know it
        async with engines[0], engines[1], running_nodes(tmp_path, engines, policy=policies, program=command, **settings) as nodes:
            before, names = await owned(nodes), await ids(nodes)
            assert (await nodes.ask(asked))[0] == 200
            engines[1 - asked].script = stream(5)
            status, answer, _ = await nodes.ask(asked, stream=True)
            assert (status, answer.count(b"data:")) == (200, 6)
            assert [len(engine.asked) for engine in engines] == [2 * asked, 2 * (1 - asked)]
            await nodes.until(lambda: at_rest(nodes))
            after = await owned(nodes)
            assert after[names[asked]] == before[names[asked]] - 2 * PRICE
            assert after[names[1 - asked]] == before[names[1 - asked]] + 2 * PRICE

    asyncio.run(scene())


@pytest.mark.parametrize("command", ["6e62315"], indirect=True)
async def test_a_peers_model_is_bought_in_both_directions_in_a_market_with_quotes(tmp_path: Path, command: tuple[str, ...]) -> None:
    settings = steady(defaults=["quotes"], price_per_ktoken=1)
    async with (
        Engine(model="new") as new,
        Engine(model="old") as old,
        running_nodes(tmp_path, [new, old], policy="ppo_general", program=command, **settings) as nodes,
    ):
        assert [(await nodes.ask(0, model="old", max_tokens=3000))[0], (await nodes.ask(1, model="new"))[0]] == [200, 200]
        assert (await nodes.ask(0, model="old", path="/tokenize"))[0] == 400, "that release has no such work"
        assert (await nodes.ask(0, model="old", client_metadata={}))[0] == 400, "nor does it know this field"


async def assert_sale(nodes, engine, buyer, price):
    """Buy a whole answer and a stream from the other node, at `price` micro-credits each."""

    async def sees_the_model():
        return engine.model in {model["id"] for model in (await nodes.get("/v1/models", buyer))["data"]}

    await nodes.until(sees_the_model)
    accounts = await ids(nodes)
    whole = {"choices": [{"text": " abc" * 5}], "usage": {"prompt_tokens": 40, "completion_tokens": 5}}
    for engine.script, is_stream in (status(200, json.dumps(whole).encode()), False), (stream(5), True):
        before = await owned(nodes)
        code, answer, _ = await nodes.ask(buyer, model=engine.model, prompt=[1] * 40, stream=is_stream)
        assert code == 200, answer
        if is_stream:
            assert answer.count(b'"text"') == 5
        else:
            assert answer["choices"] == whole["choices"]
        await nodes.until(lambda: at_rest(nodes))
        after = await owned(nodes)
        assert [after[account] - before[account] for account in (accounts[buyer], accounts[1 - buyer])] == [-price, price]


@pytest.mark.parametrize("keeper", ["today", "released"])
@pytest.mark.parametrize(
    "command",
    [*(pytest.param(version, marks=pytest.mark.slow) for version in ("0.6.0", "0.7.0", "0.8.0", "0.9.0")), LAST_RELEASE],
    indirect=True,
)
async def test_either_version_invites_the_other_and_both_buy_and_sell_in_the_open_market(tmp_path, command, keeper):
    commands = (COMMAND, command) if keeper == "today" else (command, COMMAND)
    folders = [tmp_path / name / "data" for name in ("keeper", "member")]
    ports = reserve_ports(3)

    async def start(at, engine, output_price, **settings):
        settings["engine"] = {"url": engine.url} | steady()["engine"]
        settings["trade"] = {"price": [{"prompt": 10, "output": output_price}]}
        process = node(folders[at].parent.name, folders[at].parent, ports[at], settings | {"policy": NEVER})
        await cluster.start([process._replace(words=(*commands[at], *process.words[len(COMMAND) :]))])
        return process

    async def run(at, *args):
        return await asyncio.to_thread(subprocess.check_output, [*commands[at], *args], text=True)

    async with (
        HttpClient() as client,
        Engine(model="small") as small,
        Engine(model="large") as large,
        ForkedCluster(client, ready_s=PATIENCE_S, stop_s=10.0) as cluster,
    ):
        market = market_file(tmp_path, defaults=["open"], **steady()["terms"])
        founder = await start(0, small, 100, market=str(market), members={"address": f"127.0.0.1:{ports[2]}"})
        invite = await run(0, "invite", f"--data-dir={folders[0]}")
        member = await start(1, large, 300, join=[invite.strip()])
        nodes = RunningNodes([founder, member], folders, cluster, client)
        await nodes.know_each_other()
        await assert_sale(nodes, large, buyer=0, price=40 * 10 + 5 * 300)
        await assert_sale(nodes, small, buyer=1, price=40 * 10 + 5 * 100)
        assert "2 accounts" in await run(1, "ledger", "audit", nodes.urls[0]), "the member's version accepts the keeper's ledger"
