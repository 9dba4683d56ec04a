"""Processes are waited for, and none is left: not after an end, an error, Ctrl-C, a crash, nor kill -9 of who started them."""

import asyncio
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import orjson
import pytest
import uvloop
import yaml

from live_bridge.errors import UserError
from live_bridge.http.client import HttpClient
from live_bridge.http.server import Response
from live_bridge.http.types import Request
from live_bridge.node.deployment.setup import node_settings
from live_bridge.tools.cluster.local_cluster import (
    ClusterError,
    LocalCluster,
    NodeState,
    node,
    on_signals,
    reserve_ports,
    state_of,
    wealth_of,
)
from tests.live_bridge.serving import serving
from tests.live_bridge.tools.processes import ROOT, gone, running, stub

pytestmark = [pytest.mark.e2e, pytest.mark.linux]


def with_fleet(work: Callable[[LocalCluster], Awaitable[None]], *, ready_s: float = 60.0, stop_s: float = 3.0) -> None:
    async def main() -> None:
        client = HttpClient()
        try:
            async with LocalCluster(client, ready_s=ready_s, stop_s=stop_s) as cluster:
                await work(cluster)
        finally:
            await client.close()

    uvloop.run(main())


def test_processes_run_in_groups_of_their_own_until_they_are_stopped(tmp_path: Path) -> None:
    pids: list[int] = []

    async def work(cluster: LocalCluster) -> None:
        await cluster.start([stub(tmp_path, "good", f"n{i}") for i in range(3)])
        pids.extend(cluster.pids().values())
        assert all(running(pid) and os.getpgid(pid) == pid for pid in pids) and cluster.ended() == []
        await cluster.stop()
        assert cluster.pids() == {} and not any(running(pid) for pid in pids)

    with_fleet(work)
    assert len(pids) == 3


def test_a_start_waits_until_all_are_ready(tmp_path: Path) -> None:
    async def work(cluster: LocalCluster) -> None:
        late = stub(tmp_path, "late")
        await cluster.start([late])
        reply = await cluster._client.request("GET", f"{late.url}/ready")
        assert reply.status == 200
        await reply.body(10)

    with_fleet(work)


def test_a_process_that_ends_before_it_is_ready_says_what_it_wrote_and_takes_the_others_with_it(tmp_path: Path) -> None:
    pids: list[int] = []

    async def work(cluster: LocalCluster) -> None:
        await cluster.start([stub(tmp_path, "good")])
        pids.extend(cluster.pids().values())
        await cluster.start([stub(tmp_path, "broken"), stub(tmp_path, "late")])

    with pytest.raises(
        ClusterError, match=r"broken: has ended with status 1 before it was ready\n  port 9 is taken by somebody else"
    ):
        with_fleet(work)
    assert gone(pids)


def test_a_process_that_is_never_ready_is_given_up(tmp_path: Path) -> None:
    member = stub(tmp_path, "good")._replace(url="http://127.0.0.1:1")
    member.log.write_text("good listens\n")  # on a busy machine, the process has not said so yet

    async def work(cluster: LocalCluster) -> None:
        await cluster.start([member])

    with pytest.raises(ClusterError, match=r"good: is not ready at http://127.0.0.1:1 after 0.8 s\n  good listens"):
        with_fleet(work, ready_s=0.8)


def test_one_that_will_not_stop_is_killed(tmp_path: Path) -> None:
    pids: list[int] = []

    async def work(cluster: LocalCluster) -> None:
        await cluster.start([stub(tmp_path, "deaf")])
        pids.extend(cluster.pids().values())

    with_fleet(work, stop_s=0.3)
    assert pids and not any(running(pid) for pid in pids)


def test_what_a_process_has_started_goes_with_it(tmp_path: Path) -> None:
    file = tmp_path / "child"

    async def work(cluster: LocalCluster) -> None:
        await cluster.start([stub(tmp_path, "parent", file=file)])
        assert running(int(file.read_text()))

    with_fleet(work)
    assert gone([int(file.read_text())])


def test_the_first_process_is_stopped_last(tmp_path: Path) -> None:
    file = tmp_path / "order"
    members = [stub(tmp_path, "slow", f"n{i}", file=file) for i in range(3)]

    async def work(cluster: LocalCluster) -> None:
        await cluster.start(members)

    with_fleet(work)
    told = file.read_text().split()
    assert len(told) == 3 and told[-1] == members[0].words[2]


def test_a_crash_is_noticed_and_the_others_go_on(tmp_path: Path) -> None:
    async def work(cluster: LocalCluster) -> None:
        await cluster.start([stub(tmp_path, "good", "a"), stub(tmp_path, "good", "b")])
        os.kill(cluster.pids()["b"], signal.SIGKILL)
        async with asyncio.timeout(60):
            while not cluster.ended():
                await asyncio.sleep(0.01)
        assert [(member.name, status) for member, status in cluster.ended()] == [("b", -9)]
        assert running(cluster.pids()["a"])

    with_fleet(work)


def test_two_processes_of_one_name_are_refused(tmp_path: Path) -> None:
    async def work(cluster: LocalCluster) -> None:
        await cluster.start([stub(tmp_path, "good", "a")])
        await cluster.start([stub(tmp_path, "good", "a")])

    with pytest.raises(ValueError, match="a: is running already"):
        with_fleet(work)


STARTER = """
import asyncio, sys, uvloop
from pathlib import Path
from live_bridge.http.client import HttpClient
from live_bridge.tools.cluster.local_cluster import LocalCluster, on_signals
from tests.live_bridge.tools.processes import stub
async def main():
    folder = Path(sys.argv[1])
    task = asyncio.current_task()
    on_signals(task.cancel, task.cancel)
    async with LocalCluster(HttpClient(), ready_s=60, stop_s=float(sys.argv[2])) as cluster:
        await cluster.start([stub(folder, sys.argv[3], f'n{i}') for i in range(2)])
        (folder / 'pids.new').write_text(' '.join(map(str, [cluster._keeper.pid, *cluster.pids().values()])))
        (folder / 'pids.new').rename(folder / 'pids')
        if sys.argv[4] == 'fail':
            raise ZeroDivisionError
        await asyncio.sleep(600)
uvloop.run(main())
"""


def starter(folder: Path, how: str = "good", then: str = "wait", stop_s: float = 3.0) -> tuple[subprocess.Popen[bytes], list[int]]:
    words = [sys.executable, "-c", STARTER, str(folder), str(stop_s), how, then]
    process = subprocess.Popen(words, cwd=ROOT, stderr=subprocess.DEVNULL, start_new_session=True)
    until = time.monotonic() + 60.0
    while not (folder / "pids").exists():
        assert time.monotonic() < until and (process.poll() is None or then == "fail")
        time.sleep(0.02)
    return process, [int(word) for word in (folder / "pids").read_text().split()]


@pytest.mark.parametrize("word", [signal.SIGINT, signal.SIGTERM, signal.SIGKILL])
def test_nothing_is_left_when_the_starter_is_told_to_stop_or_killed(tmp_path: Path, word: signal.Signals) -> None:
    process, pids = starter(tmp_path)
    assert all(running(pid) for pid in pids)
    os.killpg(process.pid, word)  # as a terminal does: to its whole group
    process.wait(60)
    assert gone(pids)


def test_a_killed_starter_leaves_not_even_those_that_will_not_stop(tmp_path: Path) -> None:
    process, pids = starter(tmp_path, "deaf", stop_s=0.3)
    process.kill()
    process.wait(60)
    assert gone(pids)


def test_nothing_is_left_when_the_starter_fails(tmp_path: Path) -> None:
    process, pids = starter(tmp_path, then="fail")
    assert process.wait(60) == 1 and gone(pids)


def test_a_second_ctrl_c_kills_what_will_not_stop(tmp_path: Path) -> None:
    process, pids = starter(tmp_path, "deaf", stop_s=600.0)
    process.send_signal(signal.SIGINT)
    until = time.monotonic() + 60.0
    while "deaf was told to stop" not in (tmp_path / "n1.log").read_text():
        assert time.monotonic() < until
        time.sleep(0.02)
    assert running(pids[1])
    process.send_signal(signal.SIGINT)
    process.wait(60)
    assert gone(pids)


def test_a_reserved_port_is_given_to_nobody_but_the_server_that_is_to_have_it() -> None:
    ports = reserve_ports(40)
    assert len(set(ports)) == 40
    for port in ports:
        with socket.socket() as other, pytest.raises(OSError, match="in use"):  # what binding to port 0 tries
            other.bind(("127.0.0.1", port))
        for _ in range(2):  # a server, and the one that takes its place
            with socket.create_server(("127.0.0.1", port)), pytest.raises(OSError, match="in use"):
                socket.create_server(("127.0.0.1", port))


def test_a_nodes_config_is_one_that_a_node_takes(tmp_path: Path) -> None:
    member = node(
        "n1", tmp_path, 9123, {"policy": "paper", "time_scale": 20.0, "engine": {"kind": "fake"}, "join": ["http://127.0.0.1:9000"]}
    )
    file = Path(member.words[-1])
    settings = node_settings(file, {})
    assert settings.listen == "127.0.0.1:9123" and settings.engine.kind == "fake" and settings.join == ["http://127.0.0.1:9000"]
    assert settings.data_dir == str(tmp_path / "data") and member.url == "http://127.0.0.1:9123"
    assert yaml.safe_load(file.read_text())["name"] == "n1" and member.words[1:4] == ("-m", "live_bridge", "serve")


async def test_signals_call_the_first_and_then_the_second() -> None:
    recorded: list[str] = []
    on_signals(lambda: recorded.append("first"), lambda: recorded.append("second"))
    for word in (signal.SIGINT, signal.SIGTERM, signal.SIGINT):
        os.kill(os.getpid(), word)
        await asyncio.sleep(0.02)
    assert recorded == ["first", "second", "second"]


# the status of nodes

SAID: dict[str, Any] = {
    "id": "ab",
    "name": "n",
    "balances": {"credit": 97.5, "stake": 4, "escrow": 0.5, "unbonding": 0},
    "counters": {"offers_made": 3},
    "totals": {"arrived": 9},
    "actions": {"4-3-2": 5, "paper": 2},
    "more": "than is read",
}


async def asked(answers: dict[str, tuple[int, bytes]], ask: Any) -> Any:
    async def answer(request: Request, response: Response) -> None:
        status, body = answers.get(request.path, (404, b"{}"))
        response.send(status, [], body)

    async with serving(answer) as (client, url):
        return await ask(client, url)


async def test_a_state_is_read_as_a_node_says_it() -> None:
    found: NodeState = await asked({"/status": (200, orjson.dumps(SAID))}, state_of)
    assert (found.id, found.name, found.balances["credit"], found.counters) == ("ab", "n", 97.5, {"offers_made": 3})
    assert found.levels({"4-3-2": 1}).tolist() == [[0, 0, 0, 0, 4], [0, 0, 0, 4, 0], [0, 0, 4, 0, 0]]
    assert found.ruled({}) == 2 and found.totals == {"arrived": 9}


@pytest.mark.parametrize("name", ["id", "name", "balances", "counters", "totals", "actions"])
async def test_a_state_without_an_entry_is_refused_by_name(name: str) -> None:
    body = orjson.dumps({key: value for key, value in SAID.items() if key != name})
    with pytest.raises(UserError, match=rf"http://127.0.0.1:\d+/status: has no '{name}'; is this a node of this version?"):
        await asked({"/status": (200, body)}, state_of)


@pytest.mark.parametrize(("status", "body", "text"), [(503, b"{}", "status must be 200, got 503"), (200, b"<html>", "has no ")])
async def test_something_else_than_a_node_is_refused(status: int, body: bytes, text: str) -> None:
    with pytest.raises(UserError, match=text):
        await asked({"/status": (status, body)}, state_of)


async def test_wealth_is_all_that_the_ledger_keeps_for_an_account() -> None:
    content = {"accounts": {"ab": [97_500_000, 4_000_000, 250_000, 250_001], "cd": [0, 0, 0, 0]}}
    found = await asked({"/ledger/v1/accounts": (200, orjson.dumps(content))}, wealth_of)
    assert found == {"ab": pytest.approx(102.000001), "cd": 0.0}


async def test_a_ledger_that_is_none_is_refused() -> None:
    with pytest.raises(UserError, match=r"/ledger/v1/accounts: has no 'accounts'"):
        await asked({"/ledger/v1/accounts": (200, b"{}")}, wealth_of)
