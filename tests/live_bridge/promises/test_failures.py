"""R3, R5, R6, R12, R13: work that fails before its first byte is done once more, later failures are told; a 4xx is no failure."""

import asyncio
import json
import os
import signal
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import pytest

from live_bridge.http.server import Response
from live_bridge.http.types import Headers, Request
from live_bridge.scheduler.event_log import read
from live_bridge.scheduler.replay import replay
from tests.live_bridge.buggy_node import BUGS
from tests.live_bridge.real_nodes import (
    ALWAYS,
    JSON,
    NEVER,
    PATIENCE_S,
    PRICE,
    Engine,
    RunningNodes,
    Script,
    at_rest,
    broken_off,
    calm,
    hang_up,
    holds,
    origin_and_executor,
    running_nodes,
    silent,
    status,
    steady,
    stream,
    whole,
)
from tests.live_bridge.streams import events_of

pytestmark = pytest.mark.e2e

RETRIED_S = 2.0
EXECUTIONS = 2
RESERVE = 10
"""Retries that a node has before its traffic has earned any."""
ERRORS = (400, 413, 422, 429)


def after(first: Script, then: Script) -> Script:
    """Do `first` once, and `then` ever after."""
    scripts = [first]

    async def script(request: Request, response: Response) -> None:
        await (scripts.pop() if scripts else then)(request, response)

    return script


async def at_work(engines: dict[str, Engine]) -> str:
    """Wait until one of these engines is at work; the name of its node."""
    waits = {asyncio.create_task(engine.until(lambda engine=engine: engine.running == 1)): name for name, engine in engines.items()}
    done, others = await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
    for task in others:
        task.cancel()
    return waits[done.pop()]


def error_of(content: bytes) -> dict[str, object]:
    """The error that a broken stream ends with; there is nothing behind it and no [DONE]."""
    *before, last = events_of(content)
    assert last.name == "error" and all(event.data != "[DONE]" for event in before)
    found: dict[str, object] = json.loads(last.data)["error"]
    return found


async def kill_both(nodes: RunningNodes, engines: dict[str, Engine]) -> None:
    """Kill one executor before its first token, then the other in mid-stream."""
    began = time.perf_counter()
    asking = asyncio.create_task(nodes.ask(0, stream=True))
    first = await at_work(engines)
    placed_s = time.perf_counter() - began  # how slow this machine is now
    [second] = set(engines) - {first}
    engines[second].script = stream(5)
    began = time.perf_counter()
    os.kill(nodes.cluster.pids()[first], signal.SIGKILL)
    code, answer, _ = await asking
    assert time.perf_counter() - began <= RETRIED_S + 10 * placed_s
    assert (code, [event.name for event in events_of(answer)]) == (200, ["message"] * 6)
    assert answer.endswith(b'" t4"}]}\n\ndata: [DONE]\n\n')
    await engines[first].until(lambda: engines[first].left == 1)

    engines[second].script = stream(5, hold=asyncio.Event(), after=3)
    body = b'{"prompt":"hello","stream":true,"max_tokens":8}'
    with await nodes.client.request("POST", nodes.urls[0] + "/v1/completions", [], body) as reply:
        answer = b""
        while b" t2" not in answer:
            answer += await anext(reply)
        os.kill(nodes.cluster.pids()[second], signal.SIGKILL)
        answer += await reply.body(1 << 20)
    assert [event.name for event in events_of(answer)] == ["message"] * 3 + ["error"]
    error = error_of(answer)
    assert (error["code"], error["tokens_delivered"]) == ("executor_failed", 3)


@pytest.mark.promise("R3")
async def test_a_killed_executor_is_replaced_before_its_first_token_and_reported_after_it(tmp_path: Path) -> None:
    engines = {"n1": Engine(silent), "n2": Engine(silent)}
    async with (
        Engine(whole()) as mine,
        engines["n1"],
        engines["n2"],
        running_nodes(tmp_path, [mine, *engines.values()], policy=[ALWAYS, NEVER, NEVER], **steady()) as nodes,
    ):
        await kill_both(nodes, engines)
        assert mine.asked == []
        assert (await nodes.ask(0))[1]["choices"][0]["text"] == " a a a"  # nobody else is left
        assert len(mine.asked) == 1
        await nodes.until(lambda: at_rest_alone(nodes))
    paid = [(paid_micro, tokens) for _, paid_micro, tokens, _ in holds(tmp_path / "n0" / "data")]
    assert paid == [(0, 0), (PRICE, 5), (PRICE * 3 // 8, 3)]


async def frozen(nodes: RunningNodes, theirs: Engine) -> tuple[Any, bytes]:
    """Freeze a peer before the first token of one answer and behind the second of another; returns what the users get."""
    waiting = asyncio.create_task(nodes.ask(0))
    await theirs.until(lambda: theirs.running == 1)
    theirs.script = stream(5, hold=asyncio.Event(), after=2)
    body = b'{"prompt":"hello","stream":true,"max_tokens":8}'
    with await nodes.client.request("POST", nodes.urls[0] + "/v1/completions", [], body) as reply:
        content = b""
        while b" t1" not in content:
            content += await anext(reply)
        pid = nodes.cluster.pids()["n1"]
        os.kill(pid, signal.SIGSTOP)  # its connections stay open, and nothing comes any more
        try:
            async with asyncio.timeout(PATIENCE_S):
                content += await reply.body(1 << 20)
                return await waiting, content
        finally:
            os.kill(pid, signal.SIGCONT)


@pytest.mark.promise("R3")
async def test_work_at_a_peer_that_hangs_comes_back_when_it_is_considered_dead(tmp_path: Path) -> None:
    async with (
        Engine(whole()) as mine,
        Engine(silent) as theirs,
        running_nodes(
            tmp_path, [mine, theirs], policy=[ALWAYS, NEVER], **calm(gossip_s=0.3, suspect_rounds=6, gone_rounds=6)
        ) as nodes,
    ):
        (code, answer, headers), body = await frozen(nodes, theirs)
        assert (code, answer["choices"][0]["text"], len(mine.asked)) == (200, " a a a", 1)
        assert dict(headers)[b"x-served-by"] == (await nodes.get("/status"))["id"].encode()
        assert (error_of(body)["code"], error_of(body)["tokens_delivered"]) == ("executor_gone", 2)
        await nodes.until(lambda: at_rest_alone(nodes))
        await theirs.until(lambda: theirs.left == 2)
    event_log = tmp_path / "n0" / "data" / "event_log.jsonl"
    assert sum(command[0] == "AbandonPeer" for *_, commands in list(read(event_log))[1:] for command in commands) == 2
    assert replay(read(event_log), str(event_log)).different is None


ODD_HEADERS: Headers = [(b"x-tab", b"a\tb"), (b"x-latin", bytes(range(0x80, 0x100))), (b"x-long", b"a" * 10_000)]


async def wordy(request: Request, response: Response) -> None:
    """Answer with as odd headers as HTTP allows."""
    response.send(200, [*JSON, *ODD_HEADERS], b"{}")


@pytest.mark.promise("R6")
async def test_no_request_makes_a_node_take_healthy_peers_for_dead(tmp_path: Path) -> None:
    """Whatever fails about a request, a peer that answers is alive."""
    alive, max_body_mb = 'wwwserve_peers{status="alive"}', 1
    async with (
        Engine() as mine,
        Engine() as first,
        Engine() as second,
        running_nodes(
            tmp_path,
            [mine, first, second],
            policy=[ALWAYS, NEVER, NEVER],
            limits={"max_body_mb": max_body_mb},
            **steady(gossip_s=2.0),
        ) as nodes,
    ):
        peers = first, second
        for engine in peers:
            engine.script = wordy
        assert (await nodes.ask(0, headers=ODD_HEADERS))[0] == 200
        [asked] = first.asked + second.asked
        assert not set(ODD_HEADERS) & set(asked.headers)  # a peer gets no header of the client
        assert await nodes.metric(alive) == 2

        for engine in peers:
            engine.script = status(500)
        assert (await nodes.ask(0))[:2] == (500, TOLD)
        assert first.executions + second.executions == 1 + EXECUTIONS
        assert await nodes.metric(alive) == 2

        # as long as a user's request may be, with what a node writes before it longer than a peer takes
        filled = "a" * ((max_body_mb << 20) - 100)
        assert (await nodes.ask(0, prompt=filled))[0] == 200
        assert len(mine.asked) == 1
        assert await nodes.metric(alive) == 2
        await nodes.until(lambda: at_rest(nodes))


IDLE: Callable[[], str] = lambda: "vllm:num_requests_running 0\nvllm:num_requests_waiting 0\nvllm:kv_cache_usage_perc 0\n"  # noqa: E731
"""Metrics of an engine that knows of no request."""


def impatient() -> dict[str, Any]:
    """As `steady`, and an answer may be silent for 2 s."""
    settings = steady()
    return settings | {"engine": settings["engine"] | {"first_byte_timeout_s": 2.0, "idle_timeout_s": 2.0}}


@pytest.mark.promise("R13")
async def test_an_engine_that_stalls_is_given_up_and_the_user_told(tmp_path: Path) -> None:
    async with origin_and_executor(tmp_path, **impatient()) as (_, theirs, nodes):
        theirs.metrics = IDLE
        for at in (1, 0):  # at the node before the engine, and at its peer
            for tokens in (2, 1):
                theirs.script = stream(5, hold=asyncio.Event(), after=tokens)
                async with asyncio.timeout(PATIENCE_S):
                    code, answer, _ = await nodes.ask(at, stream=True)
                assert (code, error_of(answer)["tokens_delivered"]) == (200, tokens)
            theirs.script = after(stream(5, hold=asyncio.Event()), whole())  # a head, and no token
            assert (await nodes.ask(at, stream=True))[0] == 200
        await theirs.until(lambda: theirs.left == 6)
        assert await nodes.metric('wwwserve_peers{status="alive"}') == 1
        await nodes.until(lambda: at_rest(nodes))
    paid = [(paid_micro, tokens) for _, paid_micro, tokens, _ in holds(tmp_path / "n0" / "data")]
    assert paid == [(PRICE * 2 // 8, 2), (PRICE // 8, 1), (0, 0)]


@pytest.mark.promise("R13")
async def test_a_peer_that_stalls_is_given_up_though_it_is_not_considered_dead(tmp_path: Path) -> None:
    async with (
        Engine(whole()) as mine,
        Engine(silent) as theirs,
        running_nodes(tmp_path, [mine, theirs], policy=[ALWAYS, NEVER], **impatient()) as nodes,
    ):
        (code, _, _), answer = await frozen(nodes, theirs)
        assert code == 200
        assert (error_of(answer)["code"], error_of(answer)["tokens_delivered"]) == ("executor_failed", 2)
        assert len(mine.asked) == 1
        await nodes.until(lambda: at_rest_alone(nodes))
    assert {(paid_micro, tokens) for _, paid_micro, tokens, _ in holds(tmp_path / "n0" / "data")} == {(0, 0), (PRICE * 2 // 8, 2)}


@pytest.mark.promise("R4")
async def test_a_failed_request_shows_at_once_that_the_engine_is_gone(tmp_path: Path) -> None:
    async with (
        Engine() as engine,
        running_nodes(tmp_path, [engine], engine={"metrics_interval_s": 600.0, "metrics_max_age_s": 1200.0}) as nodes,
    ):
        assert (await nodes.ask())[0] == 200
        assert await nodes.metric("wwwserve_engine_up") == 1.0
        engine.end()
        assert (await nodes.ask())[0] in {502, 503}

        async def seen() -> bool:
            return await nodes.metric("wwwserve_engine_up") == 0.0

        await nodes.until(seen)  # long before the next reading of its metrics


async def at_rest_alone(nodes: RunningNodes) -> bool:
    state = await nodes.get("/status")
    return bool(state["totals"]["in_flight"] == state["balances"]["escrow"] == 0)


TOLD = {"error": {"message": "as told"}}
"""What an engine answers by `status`."""
FIRST_FAILS = {"500": status(500), "503": status(503), "refuses the node's key": status(401), "no answer": hang_up}


@pytest.mark.promise("R5")
async def test_an_engine_that_fails_before_its_first_byte_is_asked_once_more_and_never_behind_it(tmp_path: Path) -> None:
    async with Engine() as engine, running_nodes(tmp_path, [engine], **steady()) as nodes:
        for fails in FIRST_FAILS.values():
            for then in (whole(2), stream(2)):
                before = len(engine.asked)
                engine.script = after(fails, then)
                assert (await nodes.ask())[0] == 200
                assert len(engine.asked) - before == EXECUTIONS
                assert engine.asked[-1].body == engine.asked[-2].body
        engine.script = status(500)
        assert (await nodes.ask())[:2] == (500, TOLD)
        before = engine.executions  # a canary follows the 500
        engine.script = broken_off(2)
        _, answer, _ = await nodes.ask(stream=True)
        assert error_of(answer)["tokens_delivered"] == 2
        engine.script = broken_off(2, within=b'data: {"choi')
        _, answer, _ = await nodes.ask(stream=True)
        assert error_of(answer)["tokens_delivered"] == 2  # a part of an event never comes
        assert engine.executions - before == 2
        assert await nodes.metric('wwwserve_retries_total{after="local"}') == 2 * len(FIRST_FAILS) + 1


@pytest.mark.promise("R5")
async def test_work_that_fails_at_a_peer_is_done_locally_and_runs_no_more_than_twice(tmp_path: Path) -> None:
    async with origin_and_executor(tmp_path, **steady()) as (mine, theirs, nodes):
        passing = dict(FIRST_FAILS)
        refuses_key = passing.pop("refuses the node's key")  # which takes the engine out of use, so it comes last
        for fails in passing.values():
            theirs.script, mine.script = fails, whole(2)
            assert (await nodes.ask())[0] == 200
            await nodes.know_each_other()
            mine.script = status(500)
            assert (await nodes.ask())[:2] == (500, TOLD)
            await nodes.know_each_other()
        assert mine.executions == theirs.executions == 2 * len(passing)
        theirs.script, mine.script = refuses_key, whole(2)
        assert (await nodes.ask())[0] == 200
        await nodes.until(lambda: at_rest(nodes))
    assert {(paid_micro, tokens) for _, paid_micro, tokens, _ in holds(tmp_path / "n0" / "data")} == {(0, 0)}


@pytest.mark.promise("R5", "P21")
async def test_a_peer_that_accepts_work_and_then_refuses_it_costs_no_user_an_answer(tmp_path: Path) -> None:
    requests = 2 * RESERVE
    async with origin_and_executor(
        tmp_path, program="tests.live_bridge.cheating_node", peers={"allowed_fields": ["cheat"]}, **steady()
    ) as (mine, theirs, nodes):
        assert [(await nodes.ask(cheat="refuses"))[0] for _ in range(requests)] == [200] * requests
        assert (len(mine.asked), len(theirs.asked)) == (requests, 0)
        assert await nodes.metric('wwwserve_retries_total{after="peer"}') == 0


async def as_asked(request: Request, response: Response) -> None:
    """Answer with the status that the prompt names."""
    code = int(json.loads(request.body)["prompt"])
    await status(code, b'{%b"detail":[1]}' % (b"" if code == 200 else b'"error":{"message":"\xc3\xa9"},'))(request, response)


def mixed(bad: int) -> Iterator[int]:
    """So many errors of users, and a good request behind each fourth."""
    for k in range(bad):
        yield ERRORS[k % len(ERRORS)]
        if k % 4 == 3:
            yield 200


@pytest.mark.promise("R6")
async def test_errors_of_users_cost_no_good_request_its_answer(tmp_path: Path) -> None:
    async def ask(nodes: RunningNodes, at: int, bad: int) -> None:
        asked = mixed(bad)

        async def user() -> None:
            for wanted in asked:
                code, answer, _ = await nodes.ask(at, prompt=str(wanted))
                assert (code, answer["detail"]) == (wanted, [1])

        async with asyncio.TaskGroup() as users:
            for _ in range(8):
                users.create_task(user())

    async with (
        Engine(as_asked) as mine,
        Engine(as_asked) as theirs,
        running_nodes(tmp_path, [mine, theirs], policy=[ALWAYS, NEVER], **steady(initial_credit=1000)) as nodes,
    ):
        await ask(nodes, 1, 120)
        await ask(nodes, 0, 80)
        assert (len(mine.asked), len(theirs.asked)) == (80, 250)
        for after_, retries in (("local", 0), ("peer", 80)):
            assert await nodes.metric(f'wwwserve_retries_total{{after="{after_}"}}') == retries
        assert await nodes.metric('wwwserve_peers{status="alive"}') == 1
        await nodes.until(lambda: at_rest(nodes))
    paid = Counter(paid_micro for _, paid_micro, *_ in holds(tmp_path / "n0" / "data"))
    assert paid == {0: 80, PRICE: 20}


@pytest.mark.promise("R12")
async def test_a_bug_in_gossip_a_payment_a_duel_or_upkeep_is_counted_and_logged_and_users_are_served(tmp_path: Path) -> None:
    engines = [Engine() for _ in range(5)]
    async with AsyncExitStack() as held:
        for engine in engines:
            await held.enter_async_context(engine)
        terms = steady(duel_rate=1)
        policy = [*[NEVER] * 4, ALWAYS]
        nodes = await held.enter_async_context(
            running_nodes(tmp_path, engines, policy=policy, program="tests.live_bridge.buggy_node", **terms)
        )
        log = nodes.members[4].log

        async def all_have_shown() -> bool:
            answers = await asyncio.gather(*(nodes.ask(4) for _ in range(4)))
            assert {code for code, _, _ in answers} == {200}
            return all(f"a bug in {owner.__name__}.{name}" in log.read_text() for owner, name in BUGS)

        await nodes.until(all_have_shown)
        assert "Traceback" in log.read_text()
        assert await nodes.metric("wwwserve_unexpected_errors_total", 4) >= len(BUGS)
        assert await nodes.metric("wwwserve_unexpected_errors_total", 0) == 0
        await nodes.know_each_other()
        assert await nodes.tell(4, signal.SIGTERM) == 0
    event_log = tmp_path / "n4" / "data" / "event_log.jsonl"
    assert replay(read(event_log), str(event_log)).different is None
