"""An engine is judged by what it says: errors behind a status of 200, several tokens in an event, sleep, a frozen process."""

import asyncio
import json
import re
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from live_bridge.http.server import Response
from live_bridge.http.types import Request
from tests.live_bridge.real_nodes import (
    ALWAYS,
    EVENTS,
    JSON,
    NEVER,
    PRICE,
    Engine,
    RunningNodes,
    Script,
    at_rest,
    broken_off,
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

DONE = b"data: [DONE]\n\n"


def event(**content: Any) -> bytes:
    return b"data: %b\n\n" % json.dumps(content, separators=(",", ":")).encode()


def error(code: int) -> bytes:
    return event(error={"message": "as told", "type": "Error", "param": None, "code": code})


def sent(*events: bytes) -> Script:
    """Stream these events, and end as if all were well."""

    async def script(request: Request, response: Response) -> None:
        response.start(200, EVENTS)
        for one in events:
            await response.write(one)
        await response.write(DONE)
        response.end()

    return script


def lumps(tokens: int, size: int, hold: asyncio.Event | None = None) -> Script:
    """Stream `size` tokens in each event, as vLLM does with --stream-interval, and count them if asked."""

    async def script(request: Request, response: Response) -> None:
        options = json.loads(request.body).get("stream_options", {})
        response.start(200, EVENTS)
        for count in range(size, tokens + 1, size):
            usage = {"usage": {"prompt_tokens": 3, "completion_tokens": count}} if options.get("continuous_usage_stats") else {}
            await response.write(event(choices=[{"index": 0, "text": " a" * size}], **usage))
        if hold:
            await hold.wait()
        if options.get("include_usage"):
            await response.write(event(choices=[], usage={"prompt_tokens": 3, "completion_tokens": tokens}))
        await response.write(DONE)
        response.end()

    return script


async def broken(nodes: RunningNodes, at: int, engine: Engine) -> bytes:
    """Ask node `at` for a stream in which the engine fails when the user has the first token."""
    had = asyncio.Event()

    async def script(request: Request, response: Response) -> None:
        response.start(200, EVENTS)
        await response.write(TEXT)
        await had.wait()
        await response.write(error(500) + DONE)
        response.end()

    engine.script = script
    body = b'{"prompt":"hello there","stream":true,"max_tokens":8}'
    with await nodes.client.request("POST", f"{nodes.urls[at]}/v1/completions", [], body) as reply:
        answer = await anext(reply)
        had.set()
        return answer + await reply.body(1 << 20)


TEXT = event(choices=[{"index": 0, "text": " a"}])


@pytest.mark.promise("R16")
@pytest.mark.long
async def test_an_error_in_a_stream_counts_as_one_whatever_its_status(tmp_path: Path) -> None:
    async with origin_and_executor(tmp_path, **steady()) as (mine, theirs, nodes):
        for at, asked in (
            (1, 2),
            (0, 1),
        ):  # before the engine, where it is asked again; and from its peer, which then does the work
            mine.script = whole()
            theirs.asked.clear()
            theirs.script = sent(b": ping\n\n", error(500))
            code, answer, _ = await nodes.ask(at, stream=True)
            assert theirs.executions == asked
            assert answer == b": ping\n\n" + error(500) if at else code == 200
            await nodes.know_each_other()

            mine.script = theirs.script = sent(error(400))
            code, answer, _ = await nodes.ask(at, stream=True)
            assert (code, answer, theirs.executions) == (200, error(400), asked + 1), "it is the user's"
            mine.script = whole()

            answer = await broken(nodes, at, theirs)
            assert answer == TEXT + error(500)
            await nodes.know_each_other()
        assert await nodes.metric('wwwserve_requests_total{outcome="success"}') == 1
        await nodes.until(lambda: at_rest(nodes))
    paid = [(paid_micro, tokens) for _, paid_micro, tokens, _ in holds(tmp_path / "n0" / "data")]
    assert paid == [(0, 0), (0, 0), (PRICE // 8, 1)]


@pytest.mark.promise("R16")
async def test_a_healthy_engine_takes_over_all_requests_of_one_that_dies(tmp_path: Path) -> None:
    settings, at_once = steady(), 40

    async with Engine() as one, Engine() as other:
        dying = asyncio.Event()

        async def dies(request: Request, response: Response) -> None:
            response.start(200, EVENTS)
            await dying.wait()
            await response.write(error(500) + DONE)
            response.end()

        async def takes_over(request: Request, response: Response) -> None:
            await dying.wait()  # an engine that is done at once would get all requests of a busy machine
            await sent(TEXT)(request, response)

        one.script, other.script = dies, takes_over
        settings["engine"]["replicas"] = [other.url]
        async with running_nodes(tmp_path, [one], policy="local_only", **settings) as nodes:
            users = [asyncio.create_task(nodes.ask(0, stream=True)) for _ in range(at_once)]
            await one.until(lambda: len(one.asked) >= at_once // 4)
            dying.set()
            assert [answer for _, answer, _ in await asyncio.gather(*users)] == [TEXT + DONE] * at_once


@pytest.mark.promise("R16")
async def test_tokens_are_counted_by_the_engine_and_not_by_event_over_one_hop_and_two(tmp_path: Path) -> None:
    settings = steady()
    settings["engine"]["stream_usage"] = "continuous"  # of the first node; the second has the default
    async with (
        Engine() as mine,
        Engine(lumps(8, 4)) as theirs,
        running_nodes(
            tmp_path, [mine, theirs], policy=[ALWAYS, NEVER], last={"engine": steady()["engine"] | {"url": theirs.url}}, **settings
        ) as nodes,
    ):
        wanted = event(choices=[{"index": 0, "text": " a a a a"}]) * 2
        last = event(choices=[], usage={"prompt_tokens": 3, "completion_tokens": 8})
        for at in (1, 0):
            assert (await nodes.ask(at, stream=True))[1] == wanted + DONE
            assert (await nodes.ask(at, stream=True, stream_options={"include_usage": True}))[1] == wanted + last + DONE
        assert [b"continuous" in request.body for request in theirs.asked] == [False, False, True, True]
        await nodes.until(lambda: at_rest(nodes))
    assert [(paid, tokens) for _, paid, tokens, _ in holds(tmp_path / "n0" / "data")] == [(PRICE, 8)] * 2


@pytest.mark.promise("R17")
async def test_a_stream_is_kept_alive_while_its_engine_restarts_or_is_silent(tmp_path: Path) -> None:
    async with Engine(sent(TEXT)) as engine, running_nodes(tmp_path, [engine], api={"max_silence_s": 0.1}, **steady()) as nodes:
        ask = partial(nodes.client.request, "POST", f"{nodes.urls[0]}/v1/completions", [], b'{"prompt":"a","stream":true}')
        engine.end()
        with await ask() as reply:
            assert (await anext(reply)).startswith(b":")
            await engine.begin()
            assert events_of(await reply.body(1 << 20)) == events_of(TEXT + DONE)

        async def refuses_late(request: Request, response: Response) -> None:
            await has_head.wait()
            response.send(400, JSON, b'{\n"error": {"message": "as told"}}')

        engine.script, has_head = refuses_late, asyncio.Event()
        with await ask() as reply:
            has_head.set()
            assert events_of(await reply.body(1 << 20)) == [("error", '{"error":{"message":"as told"}}')]


class Freezing(Engine):
    """An engine whose process can stop, while its connections stay open."""

    is_frozen = False

    async def _handle(self, request: Request, response: Response) -> None:
        await (silent if self.is_frozen else super()._handle)(request, response)


@pytest.mark.promise("R16")
@pytest.mark.long
async def test_unanswered_requests_leave_a_frozen_engine_for_another_or_for_a_peer(tmp_path: Path) -> None:
    async with Freezing(silent) as one, Freezing(whole()) as other, Engine(whole()) as theirs:
        settings: dict[str, Any] = {"engine": {"replicas": [other.url]}, "last": {"engine": {"kind": "vllm", "url": theirs.url}}}
        async with running_nodes(
            tmp_path, [one, theirs], policy=["constant:4-1-4", NEVER], terms=steady()["terms"], **settings
        ) as nodes:
            users = [asyncio.create_task(nodes.ask()) for _ in range(4)]
            await one.until(lambda: one.running > 0)
            one.is_frozen = True
            assert [code for code, *_ in await asyncio.gather(*users)] == [200] * 4
            assert theirs.asked == []

            other.script = silent
            waiting = asyncio.create_task(nodes.ask())
            await other.until(lambda: other.running > 0)
            other.is_frozen = True
            assert (await waiting)[0] == 200 and len(theirs.asked) == 1


@pytest.mark.promise("R16")
async def test_a_sleeping_engine_gets_nothing_and_models_are_listed_though_it_hangs(tmp_path: Path) -> None:
    settings = steady()
    async with Freezing(silent) as one, Engine(whole()) as other:
        settings["engine"]["replicas"] = [other.url]
        awake = one.metrics()
        one.metrics = lambda: f'{awake}vllm:engine_sleep_state{{engine="0",sleep_state="awake"}} 0.0\n'
        async with running_nodes(tmp_path, [one], policy="local_only", **settings) as nodes:
            assert [(await nodes.ask())[0] for _ in range(6)] == [200] * 6
            assert one.asked == []
            one.is_frozen = True
            assert [[model["id"] for model in (await nodes.get("/v1/models"))["data"]] for _ in range(2)] == [["stub"]] * 2


@pytest.mark.slow
@pytest.mark.promise("R16")
async def test_embeddings_of_the_own_engine_may_be_large(tmp_path: Path) -> None:
    body = b'{"data":["%b"]}' % (b"x" * (80 << 20))

    async def large(request: Request, response: Response) -> None:
        response.send(200, JSON, body)

    async with Engine(large) as engine, running_nodes(tmp_path, [engine], **steady()) as nodes:
        url = f"{nodes.urls[0]}/v1/embeddings"
        with await nodes.client.request("POST", url, [], b'{"input":["x"]}') as reply:
            assert await reply.body(len(body)) == body


@pytest.mark.parametrize("at", [0, 1], ids=["bought", "own"])
@pytest.mark.long
async def test_a_full_queue_of_vllm_means_busy_and_not_failed(tmp_path: Path, at: int) -> None:
    text = "The engine is currently busy and cannot accept new requests. Please try again later or on a different instance."
    refusal = {"message": text, "code": 503}
    scripts = iter([status(503, json.dumps({"error": refusal}).encode()), sent(event(error=refusal))] * 2 + [stream()])

    async def in_turn(request: Request, response: Response) -> None:
        await next(scripts)(request, response)

    async with origin_and_executor(tmp_path) as (_, engine, nodes):
        engine.script = in_turn
        code, body, _ = await nodes.ask(at, stream=True)
        assert code == 200 and b"error" not in body and len(engine.asked) == 5
        assert await nodes.metric('wwwserve_retries_total{after="local"}', 1) == 0


@pytest.mark.long
async def test_busy_inside_a_stream_of_messages_or_responses_is_no_failure(tmp_path: Path) -> None:
    quoted = (
        "2 validation errors for ChatCompletionStreamResponse: input_value={'error': {'message': 'Th...am': None, 'code': 503}}"
    )
    dropped = broken_off(0, event(type="response.created"))
    busy = status(503, b'{"error":{"message":"Please try again later or on a different instance."}}')
    refusals = {
        "/v1/messages": [sent(event(type="error", error={"type": "internal_error", "message": quoted}))] * 4,
        "/v1/responses": [dropped, dropped, busy] * 2,
    }

    async def in_turn(request: Request, response: Response) -> None:
        scripts = refusals[request.path]
        await (scripts.pop(0) if scripts else stream())(request, response)

    async with Engine(in_turn) as engine, running_nodes(tmp_path, [engine], tick_s=0.1) as nodes:
        for path in refusals:
            code, body, _ = await nodes.ask(path=path, stream=True, store=False)
            assert code == 200 and b"error" not in body
        assert await nodes.metric('wwwserve_retries_total{after="local"}') == 0
        engine.script = dropped
        assert (await nodes.ask(path="/v1/responses", stream=True, store=False))[0] == 502


@pytest.mark.parametrize("stream_usage", ["final", "continuous"])
@pytest.mark.long
async def test_the_scheduler_sees_the_progress_of_a_stream_with_several_tokens_per_event(tmp_path: Path, stream_usage: str) -> None:
    async with Engine(lumps(160, 16)) as engine, running_nodes(tmp_path, [engine], engine={"stream_usage": stream_usage}) as nodes:
        await nodes.ask(stream=True, max_tokens=500)
        engine.script = lumps(48, 16, hold := asyncio.Event())
        answer = asyncio.create_task(nodes.ask(stream=True, max_tokens=500))

        async def has_48_tokens() -> bool:
            return bool(re.search(r'"Tick",.*:48}', (nodes.data_dirs[0] / "event_log.jsonl").read_text()))

        await nodes.until(has_48_tokens)
        hold.set()
        assert (await answer)[0] == 200


async def test_an_answer_after_a_comment_survives_a_client_that_strips_each_chunk(tmp_path: Path) -> None:
    go = asyncio.Event()
    async with Engine(stream(hold=go)) as engine, running_nodes(tmp_path, [engine], api={"max_silence_s": 0.1}) as nodes:
        chunks = []
        with await nodes.client.request("POST", f"{nodes.urls[0]}/v1/completions", JSON, b'{"prompt":"a","stream":true}') as reply:
            async for chunk in reply:
                chunks.append(chunk.strip())
                go.set()
    assert chunks[0].startswith(b":") and b"".join(chunks).partition(b"data:")[0].endswith(b"\n\n")
