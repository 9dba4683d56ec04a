"""A node while the programs around it stop and start: engines that abort answers, proxies before them, and its own drain."""

import asyncio
import json
from hashlib import sha256
from itertools import product

import pytest

from live_bridge.engine.adapters import ADAPTERS
from live_bridge.execution import answer_events
from live_bridge.execution.aborts import AnswerAborted
from live_bridge.execution.answer_events import AnswerEvents, check_whole
from live_bridge.execution.attempt import is_proxy_error
from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.request import LAST_USAGE, NO_LAST_USAGE, NO_USAGE, RequestInfo
from tests.live_bridge.api.sites import CHAT, MESSAGES, RESPONSES, TEXT, buyer_and_seller, events_of, site, until
from tests.live_bridge.real_nodes import EVENTS, JSON, PATIENCE_S, status

DONE = b"data: [DONE]\n\n"
BATCH = f"{CHAT}/batch"
PAGE = b"<html><h1>502 Bad Gateway</h1></html>"
ERROR = b'{"error": {"message": "no upstream"}}'


def sse(*contents):
    return b"".join(b"data: %b\n\n" % json.dumps(one).encode() for one in contents)


def choice(reason=None, index=0, **delta):
    return {"choices": [{"index": index, "delta": delta, "finish_reason": reason}]}


def response_of(tokens, state="completed", **more):
    output = [{"type": "message", "content": [{"text": " a"}] * tokens}]
    return {"object": "response", "status": state, "output": output, "usage": {"output_tokens": tokens}, **more}


def message_end(reason, tokens):
    return sse(
        {"type": "message_delta", "delta": {"stop_reason": reason}, "usage": {"output_tokens": tokens}}, {"type": "message_stop"}
    )


ROLE, WORD = choice(role="assistant", content=""), choice(content=" a")
NO_TOKENS = {"choices": [], "usage": {"prompt_tokens": 5, "completion_tokens": 0}}
ABORTED_WHOLE = dict.fromkeys((CHAT, TEXT, BATCH), choice("abort")) | {
    MESSAGES: {"type": "message", "content": [{"text": " a"}], "usage": {"output_tokens": 1}},
    RESPONSES: response_of(0),
}
ABORTED_EARLY = {
    CHAT: sse(ROLE, NO_TOKENS) + DONE,
    TEXT: DONE,
    "/invocations": sse(ROLE) + DONE,
    MESSAGES: sse({"type": "message_start", "message": {}}) + message_end("end_turn", 0),
    RESPONSES: sse({"type": "response.created"}, {"type": "response.completed", "response": response_of(0)}),
}
ABORTED_LATE = dict.fromkeys((CHAT, TEXT, "/invocations"), sse(choice("abort")) + DONE) | {
    MESSAGES: message_end(None, 1),
    RESPONSES: sse({"type": "response.completed", "response": response_of(1, "cancelled")}),
}


def aborting(own, *, is_late=False, times=1):
    """Let the engines abort so many requests as vLLM does, and serve the next."""
    left = [times]

    async def answer(request, response):
        path = request.path
        if not left[0] or b'"Hi"' in request.body:  # a canary
            return await own.answer(request, response)
        left[0] -= 1
        if not json.loads(request.body).get("stream"):
            return response.send(200, JSON, json.dumps(ABORTED_WHOLE[path]).encode())
        response.start(200, EVENTS)
        if is_late:
            await response.write(events_of(path)[0])
            await until(lambda: own.buyer.job.is_answered)
        await response.write((ABORTED_LATE if is_late else ABORTED_EARLY)[path])
        return response.end()

    for engine in own.engines:
        engine.script = answer


def streaming(*chunks):
    async def answer(request, response):
        response.start(200, EVENTS)
        for chunk in chunks:
            await response.write(chunk)
        response.end()

    return answer


async def post(own, path=CHAT, *, stream=False, **fields):
    """Return the response, its body, and the request's entry in /requests."""
    body = {"model": "m", "user": "ann", "messages": [{"role": "user", "content": "hi"}], "prompt": "hi", "input": "hi"}
    body |= {"max_tokens": 100, "store": False, "stream": stream} | fields
    with await own.client.request("POST", own.url + path, [(b"x-api-key", b"ample")], json.dumps(body).encode()) as reply:
        text = await reply.body(1 << 20)
    await until(lambda: not own.node.runner.jobs)
    found = own.node.node_status.requests.find(reply.header(b"x-request-id"))
    return reply, text, found[0] if found else None


async def check_aborts(origin, executor):
    for path, stream in [*product(ABORTED_WHOLE, [False]), *product(ABORTED_EARLY, [True])]:
        aborting(executor)
        asked = sum(engine.executions for engine in executor.engines)
        reply, text, record = await post(origin, path, stream=stream)
        assert (reply.status, record["outcome"]) == (200, "success") and b" a" in text, (path, stream)
        assert sum(engine.executions for engine in executor.engines) == asked + 2, (path, stream)
    for path in ABORTED_LATE:
        aborting(executor, is_late=True)
        _, text, record = await post(origin, path, stream=True)
        assert (record["outcome"], record["output_tokens"]) == ("interrupted", 1), path
        assert b"event: error" in text and b"abort" not in text and DONE not in text, path


async def test_an_aborted_answer_is_retried_before_its_first_token_and_interrupted_after_it(tmp_path):
    async with site(tmp_path, 2) as own:
        own.node.completions.failover.budget.spend = lambda: True
        await check_aborts(own, own)


@pytest.mark.long
async def test_a_seller_retries_an_aborted_answer_too(tmp_path):
    async with buyer_and_seller(tmp_path, 2) as (buyer, seller):
        seller.node.completions.failover.budget.spend = lambda: True
        await check_aborts(buyer, seller)


@pytest.mark.parametrize(("path", "stream"), [(CHAT, True), (BATCH, False), ("/invocations", True)])
async def test_a_lone_engine_that_aborts_everything_gives_errors(tmp_path, path, stream):
    async with site(tmp_path) as own:
        aborting(own, times=100)
        reply, _, record = await post(own, path, stream=stream)
        assert (reply.status, record["outcome"]) == (502, "failed")


async def test_an_engine_without_finish_reasons_is_served_even_if_an_answer_is_empty(tmp_path):
    async with site(tmp_path) as own:
        for events in sse(ROLE, WORD) + DONE, sse(ROLE) + DONE:
            own.engines[0].script = streaming(events)
            _, text, record = await post(own, stream=True)
            assert (text, record["outcome"]) == (events, "success")


@pytest.mark.parametrize("kind", ["paced", "openai"])
async def test_vllm_is_recognised_if_it_is_paced_or_hides_its_metrics(tmp_path, kind):
    async with site(tmp_path) as own:
        own.node.engines.first.adapter = ADAPTERS[kind]
        aborting(own, times=100)
        assert (await post(own, stream=True))[0].status == 502


async def test_a_completion_is_no_success_if_one_of_its_choices_never_begins(tmp_path):
    async with site(tmp_path) as own:
        own.engines[0].script = streaming(sse(WORD), sse(choice("stop")), DONE)
        for fields in {"prompt": ["a", "b"]}, {"n": 2}:
            assert (await post(own, TEXT, stream=True, **fields))[2]["outcome"] in ("interrupted", "failed")
        for fields in {"prompt": [1, 2]}, {"prompt": [1.0, 2.0]}, {"messages": [[], []]}:
            assert (await post(own, TEXT, stream=True, **fields))[2]["outcome"] == "success"


async def test_the_streams_of_another_engines_own_routes_pass_unchanged_unless_they_are_aborted(tmp_path):
    async with site(tmp_path, **{"engine.kind": "openai"}) as own:
        own.node.engines.first.models["m"]["owned_by"] = "other"
        for events in sse(WORD), b'{"token": "a"}\n', b"":
            own.engines[0].script = streaming(events)
            _, text, record = await post(own, "/invocations", stream=True)
            assert (text, record["outcome"]) == (events, "success")
        own.engines[0].script = streaming(sse(WORD), sse(choice("abort")))
        with pytest.raises(OSError):
            await post(own, "/invocations", stream=True)


async def test_a_stream_that_skips_the_scheduler_is_kept_alive_before_its_first_token(tmp_path, monkeypatch):
    monkeypatch.setattr(answer_events, "_GREETING_S", 0.0)
    async with site(tmp_path) as own:
        has_head = asyncio.Event()

        async def answer(request, response):
            response.start(200, EVENTS)
            await response.write(b": ping\n\n")
            await has_head.wait()
            await response.write(sse(choice("stop", content=" a")) + DONE)
            response.end()

        own.engines[0].script = answer
        asking = own.client.request("POST", own.url + "/invocations", [(b"x-api-key", b"ample")], b'{"stream": true}')
        with await asyncio.wait_for(asking, PATIENCE_S) as reply:
            has_head.set()
            assert (await reply.body(1 << 20)).endswith(DONE)


async def test_a_stream_without_usage_that_skips_the_scheduler_costs_a_key_its_prompt(tmp_path):
    keys = tmp_path / "limited"
    keys.write_text("".join(f"{sha256(key.encode()).hexdigest()} {key} - - {n} -\n" for key, n in (("ample", 3000), ("spent", 1))))
    async with site(tmp_path, **{"api.keys_file": str(keys)}) as own:
        own.engines[0].script = streaming(sse(WORD, choice("stop")) + DONE)
        messages = [{"role": "user", "content": " abc" * 2000}]
        assert [(await post(own, "/invocations", stream=True, messages=messages))[0].status for _ in range(2)] == [200, 429]


async def test_an_aborted_canary_does_not_excuse_the_engine(tmp_path):
    async def answer(request, response):
        is_canary = "user" not in json.loads(request.body)
        await (status(200, json.dumps(choice("abort")).encode()) if is_canary else status(500, ERROR))(request, response)

    async with site(tmp_path) as own:
        own.engines[0].script = answer
        assert (await post(own))[2]["outcome"] == "failed"


@pytest.mark.parametrize(
    ("events", "is_vllm", "is_aborted"),
    [
        (sse(ROLE) + DONE, False, False),
        (sse(ROLE, {"choices": [], "usage": {"completion_tokens": 1}}) + DONE, True, False),
        (sse(ROLE, choice("stop")) + DONE, True, False),
        (sse(WORD, choice(content='"finish_reason":"abort"'), choice(content="abort"), choice("stop")) + DONE, True, False),
        (sse(WORD, choice("abort")), False, True),
        (sse(ROLE, choice(index=1, role="assistant"), WORD, choice("stop")) + DONE, True, True),
    ],
)
def test_which_streams_are_aborted(events, is_vllm, is_aborted):
    job = InFlightRequest("a", CHAT, [], b"", RequestInfo(1, 1, stream=True, model="", most=1, tier=0, choices=2), 0.0)
    reader = AnswerEvents(job, is_vllm=is_vllm)
    for event in events.split(b"\n\n")[:-1]:
        reader.feed(event + b"\n\n")
    assert isinstance(reader.error, AnswerAborted) == is_aborted


USAGE = {"usage": {"prompt_tokens": 5, "completion_tokens": 7}}
LONG = "a" * (1 << 20)
BOTH = sse(WORD, choice(index=1, content=" b"))
STOP, OTHER_STOP = sse(choice("stop")), sse(choice("stop", 1))


def read(stream, choices=1, path=CHAT, piece_bytes=1 << 16, **options):
    """Return the reader of a whole stream from vLLM, its attempt, and what the client gets."""
    body = json.dumps({"prompt": ["a"] * choices}).encode()
    job = InFlightRequest("a", path, [], body, RequestInfo(1, 1, stream=True, model="", most=1, tier=0, choices=choices), 0.0)
    reader = AnswerEvents(job, is_vllm=True, **options)
    sent = b"".join(reader.feed(stream[at : at + piece_bytes]) for at in range(0, len(stream), piece_bytes))
    return reader, job.attempt, sent + reader.finish()


FINISHED = {
    "usage with an empty choice": (1, sse(WORD) + STOP + sse(choice() | USAGE)),
    "an empty choice": (1, sse(WORD) + STOP + sse(choice())),
    "a late abort": (1, sse(WORD) + STOP + sse(choice("abort"))),
    "an empty choice amid another": (2, BOTH + STOP + sse(choice()) + OTHER_STOP + sse(choice() | USAGE)),
    "a long last event": (1, sse(WORD, choice("stop", content=LONG))),
    "an empty choice after a long last event": (1, sse(WORD, choice("stop", content=LONG), choice() | USAGE)),
    "a long last event of one choice": (2, BOTH + sse(choice("stop", content=LONG)) + OTHER_STOP),
    "a long only event of one choice": (2, sse(choice("stop", content=LONG)) + OTHER_STOP),
    "a long event after the end": (1, sse(WORD) + STOP + sse(choice(content=LONG) | USAGE)),
    "a last event in pieces": (2, BOTH + STOP + sse(choice("stop", 1, content=LONG * 2 + LONG[:99_000]))),
}


@pytest.mark.parametrize("name", FINISHED)
def test_a_finished_choice_stays_finished(name, monkeypatch):
    monkeypatch.setattr(answer_events, "MOST_EVENT", 2 * len(LONG))
    choices, stream = FINISHED[name]
    for path, end in product((CHAT, TEXT), (DONE, b"")):
        reader, attempt, sent = read(stream + end, choices, path)
        assert reader.error is None and attempt.ended_choices >= choices
        assert attempt.is_complete or (choices > 1 and not end)
        assert sha256(sent).digest() == sha256(stream + end).digest()


@pytest.mark.parametrize("end", [DONE, sse(choice("abort", 1))], ids=["no reason", "abort"])
@pytest.mark.parametrize("text", ["", LONG], ids=["short", "long"])
def test_a_finished_choice_does_not_finish_another(text, end):
    reader, _, _ = read(BOTH + sse(choice("stop", content=text), choice() | USAGE) + end, 2)
    assert isinstance(reader.error, AnswerAborted)


@pytest.mark.long
async def test_usage_with_an_empty_choice_is_a_success_if_it_is_sold_or_skips_the_scheduler(tmp_path):
    async with buyer_and_seller(tmp_path, 1) as (buyer, seller):
        seller.engines[0].script = streaming(sse(*[WORD] * 7), STOP, sse(choice() | USAGE), DONE)
        for origin, path in (buyer, CHAT), (seller, "/invocations"):
            _, text, record = await post(origin, path, stream=True, stream_options={"include_usage": True})
            assert (record["outcome"], record["output_tokens"]) == ("success", 7), path
            assert text.endswith(DONE) and b"completion_tokens" in text, path


def test_a_second_finish_reason_reaches_a_client_that_has_not_asked_for_the_usage_beside_it():
    _, attempt, sent = read(sse(WORD, choice("tool_calls"), choice("stop") | USAGE) + DONE, usage=NO_USAGE)
    assert (b'"stop"' in sent, b"usage" in sent, attempt.tokens) == (True, False, 7)


def test_a_message_that_has_a_stop_reason_stays_finished():
    ends = [{"type": "message_delta", "delta": {"stop_reason": reason}} for reason in ("end_turn", None)]
    stream = sse({"type": "message_start", "message": {}}, {"type": "content_block_delta"}, *ends, {"type": "message_stop"})
    assert read(stream, path=MESSAGES)[0].error is None


@pytest.mark.parametrize("usage", [NO_USAGE, NO_LAST_USAGE, LAST_USAGE])
def test_usage_with_an_empty_choice_counts_the_whole_answer_and_reaches_only_a_client_that_has_asked(usage):
    answer, last = BOTH + STOP + OTHER_STOP, sse(choice() | USAGE)
    _, attempt, sent = read(answer + last + DONE, 2, usage=usage)
    assert attempt.tokens == 7
    assert sent == answer + (last if usage == LAST_USAGE else b"") + DONE


@pytest.mark.parametrize(
    ("path", "content"),
    [
        (RESPONSES, response_of(1, metadata={"finish_reason": "abort"})),
        (RESPONSES, {"object": "response", "status": "queued", "output": [], "usage": None}),
        (MESSAGES, {"type": "message", "content": [{"input": {"finish_reason": "abort"}}], "stop_reason": "tool_use", "usage": {}}),
        (f"{CHAT}/derender", choice("abort")),
    ],
)
def test_a_client_cannot_make_an_answer_look_aborted(path, content):
    assert check_whole(path, json.dumps(content).encode(), is_vllm=True) is None


@pytest.mark.parametrize(
    ("code", "body", "expected"),
    [
        (502, PAGE, True),
        (503, b"no healthy upstream", True),
        (502, b"", True),
        (502, b'{"message":"An invalid response was received from the upstream server"}', True),
        (503, b'{"error":{"message":"Loading model"}}', False),
        (504, PAGE, False),
    ],
)
def test_a_proxys_page_is_told_from_an_engines_error(code, body, expected):
    assert is_proxy_error(code, body) == expected


@pytest.mark.parametrize(("code", "page", "own_path"), [*product((502, 503), (PAGE, ERROR), [""]), (502, PAGE, "/health")])
async def test_requests_wait_for_an_engine_that_restarts_behind_a_proxy(tmp_path, code, page, own_path):
    async with site(tmp_path, **{"engine.metrics_interval_s": 0.05}) as own:
        server, monitor = own.engines[0]._server, own.node.engines.first
        engine, readiness = server._handler, []

        async def proxy(request, response):
            if not monitor.alive:
                with await own.client.request("GET", f"{own.url}/ready") as ready:
                    readiness.append(ready.status)
                server._handler = engine
            response.send(200 if request.path == own_path else code, [], page)

        async def stop(request, response):
            server._handler, own.engines[0].script = proxy, own.answer
            await proxy(request, response)

        own.engines[0].script = stop
        reply, _, _ = await post(own)
        assert (reply.status, readiness[0]) == (200, 503)


async def test_a_proxy_that_limits_the_rate_takes_no_engine_out_of_use(tmp_path):
    async with site(tmp_path) as own:
        own.engines[0].script = status(503, PAGE)
        reply, text, _ = await post(own)
        assert (reply.status, text, own.node.engines.alive) == (503, PAGE, True)


async def test_a_proxy_at_its_limit_costs_no_running_request_its_work(tmp_path):
    async with site(tmp_path, 2) as own:
        pool = own.node.engines

        async def answer(request, response):
            index = own.job.engine
            own.engines[index]._server._handler = status(503, PAGE)
            await pool.monitors[index].poll()
            pool.rescue(elsewhere=True)
            await own.answer(request, response)

        for engine in own.engines:
            engine.script = answer
        asked = sum(engine.executions for engine in own.engines)
        assert (await post(own))[0].status == 200
        assert sum(engine.executions for engine in own.engines) == asked + 1


async def test_a_draining_node_closes_the_connections_that_it_refuses(tmp_path):
    async with site(tmp_path) as own:
        seen = []

        async def drain(until_s):
            reply, _, _ = await post(own)
            seen.append((reply.status, reply.header(b"connection")))

        own.node.connector.drain = drain
        own.node._on_stop()
        assert await until(lambda: seen) == [(503, b"close")]


async def test_anthropics_clients_get_the_id_of_answers_and_refusals(tmp_path):
    async with site(tmp_path) as own:
        for own.row, stream in product(("served", "refused by the engine"), (False, True)):
            reply, _, record = await post(own, MESSAGES, stream=stream)
            assert reply.header(b"request-id") == record["id"].encode()
