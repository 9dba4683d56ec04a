"""A node's life: engines, ledgers and nodes that are killed and come back, and a node that leaves; no request is lost meanwhile."""

import asyncio
import os
import signal
import sys
import time
from collections import Counter
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from live_bridge.http.types import HttpError
from live_bridge.ledger.audit import audit_store
from live_bridge.ledger.sqlite import SqliteStore
from live_bridge.tools.cluster.local_cluster import reserve_ports
from tests.live_bridge.real_nodes import ALWAYS, NEVER, Engine, RunningNodes, entries, ids, running_nodes, silent, steady, stream

pytestmark = pytest.mark.e2e

ANSWER_S = 90.0
"""Every request has an answer within this time, whatever is killed: most of it is a busy machine's."""
BUSY = 10.0
"""A machine that runs all tests at once is so much slower."""


SLOW_HERE = "constant:4-2-4"
"""A policy that forwards what would take long here, such as all requests while the engine is down."""


class Ended(NamedTuple):
    """One request of a user's."""

    at: int  # node
    began_s: float
    outcome: int | str  # HTTP status; "broken" when the connection was cut or refused, "silent" when nothing came
    executor: str


class Users:
    """Users who ask all the time, at every node."""

    def __init__(self, nodes: RunningNodes, *, at: list[int], each: int = 2, pause_s: float = 0.02) -> None:
        self.place, self.pause_s = nodes, pause_s
        self.ended: list[Ended] = []
        self._tasks = [asyncio.create_task(self._ask_forever(k)) for k in at for _ in range(each)]

    async def stop(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _ask_forever(self, at: int) -> None:
        while True:
            began_s = time.monotonic()
            outcome, executor = await self._ask(at)
            self.ended.append(Ended(at, began_s, outcome, executor))
            await asyncio.sleep(self.pause_s)

    async def _ask(self, at: int) -> tuple[int | str, str]:
        try:
            async with asyncio.timeout(ANSWER_S):
                code, answer, headers = await self.place.ask(at)
        except TimeoutError:
            return "silent", ""
        except HttpError:
            return "broken", ""
        if code != 200:
            assert answer["error"]["message"] and answer["error"]["code"], answer
        return code, dict(headers).get(b"x-served-by", b"").decode()

    async def until(self, since_s: float, at: int, executor: str | None = None) -> None:
        """Wait for an answer at a node to a request that began after `since_s`."""
        async with asyncio.timeout(ANSWER_S):
            while True:
                for one in self.ended:
                    good = one.at == at and one.outcome == 200 and one.began_s >= since_s
                    if good and executor in {None, one.executor}:
                        return
                await asyncio.sleep(0.02)


class KillableEngine:
    """An engine in a process of its own, which can be killed; it stands where a scripted one would."""

    def __init__(self) -> None:
        [self.port] = reserve_ports(1)
        self.url = f"http://127.0.0.1:{self.port}"
        self._process: asyncio.subprocess.Process | None = None

    async def begin(self) -> None:
        words = f"-m live_bridge fake-engine --profile cpu_tiny --time-scale 100 --port {self.port}".split()
        self._process = await asyncio.create_subprocess_exec(sys.executable, *words, stdout=asyncio.subprocess.PIPE)
        assert self._process.stdout is not None
        async with asyncio.timeout(ANSWER_S):
            assert self.url in (await self._process.stdout.readline()).decode()

    async def end(self) -> None:
        if self._process is not None and self._process.returncode is None:
            self._process.kill()
            await self._process.wait()


async def nothing_is_paid_twice(nodes: RunningNodes) -> int:
    """Each request has at most one payment, and each hold one end; returns how many were paid."""
    found = await entries(nodes)
    request = {
        transaction["terms"]["hold_id"]: transaction["terms"]["request"]
        for _, transaction in found
        if transaction.get("kind") == "hold"
    }
    settled = [transaction["terms"] for entry, transaction in found if transaction.get("kind") == "settle" and entry.accepted]
    ends = Counter(terms["hold_id"] for terms in settled)
    paid = Counter(request[terms["hold_id"]] for terms in settled if terms["amount_micro"] > 0)
    assert max(ends.values(), default=0) <= 1 and max(paid.values(), default=0) <= 1
    return len(paid)


async def proved(data_dir: Path) -> None:
    store = SqliteStore(data_dir / "ledger.sqlite", make=False)
    try:
        await audit_store(store)
    finally:
        await store.close()


def incarnation_of(data_dir: Path) -> int:
    return int((data_dir / "incarnation").read_text())


async def killed_and_revived(nodes: RunningNodes, users: Users, at: int, everyone: list[str]) -> None:
    """Kill a node, wait until the others answer, and start it again."""
    incarnation = incarnation_of(nodes.data_dirs[at])
    killed_s = time.monotonic()
    await nodes.tell(at, signal.SIGKILL)
    for other in set(range(len(nodes.urls))) - {at}:
        await users.until(killed_s, other)
    begun_s = time.monotonic()
    await nodes.revive(at)
    await users.until(begun_s, at)
    state = await nodes.get("/status", at)
    assert state["id"] == everyone[at]
    assert incarnation_of(nodes.data_dirs[at]) > incarnation
    assert sum(state["balances"].values()) > 0


async def all_are_alive(nodes: RunningNodes) -> bool:
    states = [await nodes.get("/status", k) for k in range(len(nodes.urls))]
    return all(len(state["alive"]) == len(states) - 1 for state in states)


async def nothing_is_held(nodes: RunningNodes, owner: str) -> bool:
    *_, escrow = (await nodes.get("/ledger/v1/accounts"))["accounts"][owner]
    return bool(escrow == 0)


@pytest.mark.promise("R4")
async def test_every_request_has_an_answer_while_engines_ledgers_and_nodes_are_killed(tmp_path: Path) -> None:
    mortal = KillableEngine()
    await mortal.begin()
    terms = {"suspect_rounds": 4, "gone_rounds": 4, "initial_credit": 100_000}  # nobody is too poor to be helped
    settings = {"engine": {"metrics_max_age_s": 10.0}, "ledger": {"escrow_ttl_s": 30}}
    async with Engine() as first, Engine() as last:
        try:
            async with running_nodes(
                tmp_path, [first, mortal, last], terms, policy=[NEVER, SLOW_HERE, ALWAYS], **settings
            ) as nodes:  # type: ignore[list-item]
                everyone = await ids(nodes)
                users = Users(nodes, at=[0, 1, 2])
                await mortal.end()
                await users.until(time.monotonic(), 1)
                await mortal.begin()
                await users.until(time.monotonic(), 1, everyone[1])
                for at in (0, 2):  # the first keeps the ledger
                    await nodes.until(lambda: all_are_alive(nodes))
                    await killed_and_revived(nodes, users, at, everyone)
                await nodes.until(lambda: all_are_alive(nodes))
                await users.stop()
                assert not any(one.outcome == "silent" for one in users.ended)
                assert {one.at for one in users.ended if one.outcome == "broken"} <= {0, 2}  # the users of what was killed
                await nodes.until(lambda: nothing_is_held(nodes, everyone[1]))  # what the killed had set aside lapses later
                assert await nothing_is_paid_twice(nodes) > 10
        finally:
            await mortal.end()
    await proved(tmp_path / "n0" / "data")


async def begun(nodes: RunningNodes, at: int, count: int) -> list[asyncio.Task[Any]]:
    """Users at a node who wait for streams."""
    return [asyncio.create_task(nodes.ask(at, stream=True, prompt=f"at {at}, {k}")) for k in range(count)]


@pytest.mark.promise("R9")
async def test_a_node_that_is_told_to_leave_ends_fifty_streams_and_takes_no_more(tmp_path: Path) -> None:
    go_on = asyncio.Event()
    async with (
        Engine() as mine,
        Engine(stream(6, hold=go_on, after=2)) as leaving,
        running_nodes(tmp_path, [mine, leaving], policy=[ALWAYS, NEVER], profile="h100_qwen3_8b", **steady()) as nodes,
    ):
        me, other = await ids(nodes)
        own, delegated_in = await begun(nodes, 1, 25), await begun(nodes, 0, 25)
        await leaving.until(lambda: leaving.running == 50)
        told_s = time.monotonic()
        os.kill(nodes.cluster.pids()["n1"], signal.SIGTERM)

        async def draining() -> bool:
            with await nodes.client.request("GET", f"{nodes.urls[1]}/ready") as reply:
                return bool(reply.status == 503)

        await nodes.until(draining)
        code, answer, headers = await nodes.ask(1)
        assert (code, answer["error"]["code"]) == (503, "draining") and int(dict(headers)[b"retry-after"]) > 0

        async def heard() -> bool:
            return other not in (await nodes.get("/status"))["alive"]

        await nodes.until(heard)
        assert not any(task.done() for task in (*own, *delegated_in))
        code, _, headers = await nodes.ask(0)  # a new request of a peer's users is not offered to it any more
        assert (code, dict(headers)[b"x-served-by"].decode()) == (200, me)
        go_on.set()
        answers = await asyncio.gather(*own, *delegated_in)
        assert {code for code, _, _ in answers} == {200}
        assert len({raw for _, raw, _ in answers}) == 1 and answers[0][1].endswith(b"data: [DONE]\n\n")
        assert {dict(headers)[b"x-served-by"].decode() for _, _, headers in answers[25:]} == {other}
        assert await nodes.cluster.gone("n1") == 0
        assert time.monotonic() - told_s <= 30.0
        events = (await nodes.get("/metrics")).splitlines()
        assert 'wwwserve_requests_total{outcome="interrupted"} 0.0' in events
        await nodes.until(lambda: nothing_is_held(nodes, me))
        assert await nothing_is_paid_twice(nodes) == 25


@pytest.mark.promise("R9")
async def test_a_stream_without_an_end_keeps_no_node_from_leaving(tmp_path: Path) -> None:
    async with (
        Engine(stream(2, hold=asyncio.Event(), after=1)) as engine,
        running_nodes(tmp_path, [engine], limits={"shutdown_grace_s": 1.0}) as nodes,
    ):
        users = await begun(nodes, 0, 3)
        await engine.until(lambda: engine.running == 3)
        told_s = time.monotonic()
        assert await nodes.tell(0, signal.SIGTERM) == 0
        assert time.monotonic() - told_s <= (1.0 + 3.0) * BUSY
        for outcome in await asyncio.gather(*users, return_exceptions=True):
            assert isinstance(outcome, HttpError), "a stream that was cut must not look whole"
        await engine.until(lambda: engine.left == 3)


@pytest.mark.promise("R9")
async def test_a_node_whose_peers_are_silent_leaves_in_time_all_the_same(tmp_path: Path) -> None:
    async with Engine() as a, Engine() as b, Engine() as c, running_nodes(tmp_path, [a, b, c], suspect_rounds_terms()) as nodes:
        frozen = [nodes.cluster.pids()[f"n{k}"] for k in (0, 2)]
        for pid in frozen:
            os.kill(pid, signal.SIGSTOP)
        try:
            told_s = time.monotonic()
            assert await nodes.tell(1, signal.SIGTERM) == 0
            assert time.monotonic() - told_s <= 10.0
        finally:
            for pid in frozen:
                os.kill(pid, signal.SIGCONT)


def suspect_rounds_terms() -> dict[str, Any]:
    """Peers are believed alive for long, so that a node that leaves tells all of them."""
    return {"suspect_rounds": 100, "offer_timeout_s": 0.5}


async def test_a_node_that_is_told_to_stop_before_it_is_ready_stops_at_once(tmp_path: Path) -> None:
    engine = Engine()
    engine._handle = silent  # type: ignore[method-assign]
    async with engine:
        words = f"-m live_bridge serve --engine {engine.url} --listen 127.0.0.1:0 --policy paper --data-dir".split()
        process = await asyncio.create_subprocess_exec(
            sys.executable, *words, str(tmp_path / "data"), stderr=asyncio.subprocess.PIPE
        )
        async with asyncio.timeout(ANSWER_S):
            while not (tmp_path / "data" / "event_log.jsonl").exists():
                await asyncio.sleep(0.02)
            told_s = time.monotonic()
            process.terminate()
            _, output = await process.communicate()
        assert (process.returncode, b"Traceback" in output) == (0, False), output.decode()
        assert time.monotonic() - told_s <= 1.0 * BUSY


@pytest.mark.promise("R9")
async def test_requests_that_still_wait_at_the_end_of_a_shutdown_get_an_error(tmp_path: Path) -> None:
    settings = {"limits": {"shutdown_grace_s": 0.2}, "engine": {"max_num_seqs": 1}}
    async with Engine(stream(hold=asyncio.Event())) as engine, running_nodes(tmp_path, [engine], **settings) as nodes:
        answers = asyncio.gather(*(nodes.ask(stream=is_streamed) for is_streamed in (True, False) * 4))

        async def have_arrived() -> bool:
            return (nodes.data_dirs[0] / "event_log.jsonl").read_text().count('["RequestArrived",') == 8

        await nodes.until(have_arrived)
        assert await nodes.tell(0, signal.SIGTERM) == 0
        assert all("draining" in str(body) for _, body, _ in await answers)
