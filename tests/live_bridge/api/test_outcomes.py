"""The table of outcomes in docs/monitoring.md, on nodes in this process: what each row counts as, and that all reports agree."""

import asyncio
import json
import logging
from collections import Counter
from itertools import count, product

import pytest
from opentelemetry.exporter.otlp.proto.common.trace_encoder import encode_spans
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.trace import SpanKind

from live_bridge.engine import client as engine_client
from live_bridge.execution import outcome, retry
from live_bridge.execution.attempt import INTERRUPTED, Failure
from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.request import RequestInfo
from live_bridge.observability import tracing
from tests.live_bridge.api.sites import (
    ANSWER,
    CHAT,
    FORECAST,
    MESSAGES,
    NO_DEMAND,
    PROMPT,
    RERANK,
    RESPONSES,
    ROWS,
    SLO_S,
    TEXT,
    WORK_DONE,
    buyer_and_seller,
    site,
    until,
)
from tests.live_bridge.real_nodes import JSON, PATIENCE_S, whole

ROUTES = [*product((CHAT, TEXT, MESSAGES, RESPONSES), (False, True)), ("/v1/embeddings", False), (RERANK, False)]
SERIAL = count()
EXCUSED = ("abandoned", "rejected")


@pytest.fixture
def spans(monkeypatch):
    exporter, provider = InMemorySpanExporter(), TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    monkeypatch.setenv("OTEL_TRACES_EXPORTER", "console")
    monkeypatch.setattr(tracing, "start", lambda _: None)
    monkeypatch.setattr(tracing, "TRACER", provider.get_tracer("test"))
    monkeypatch.setattr(engine_client, "CANARY_PAUSE_S", 0.0)
    monkeypatch.setattr(retry, "_CHECK_FOR_CRASH", retry.Step(retry.Action.CHECK_HEALTH))
    monkeypatch.setattr(outcome, "PROMPT_REFUSAL_S", PATIENCE_S)
    return exporter


async def ask(origin, executor, path, stream, name, model="m"):
    """Return the status and the id that the client got; None if it has left before."""
    body = {"model": model, "user": "ann", "messages": [{"role": "user", "content": "hi"}], "prompt": "hi", "input": "hi"}
    body |= {"max_tokens": 100, "max_output_tokens": 100, "store": False, "stream": stream}
    headers = [(b"x-request-id", name.encode())] if name else []
    headers += [(b"x-api-key", b"spent" if executor.row == "refused by the node" else b"ample")]
    executor.is_working.clear()
    asking = asyncio.create_task(origin.client.request("POST", origin.url + path, headers, json.dumps(body).encode()))
    if executor.row == "closed" and not stream:
        await executor.is_working.wait()
        asking.cancel()
        return None
    with await asking as reply:
        if executor.row != "closed":
            await reply.body(1 << 20)
        return reply.status, reply.header(b"x-request-id").decode()


def demand_of(event):
    return NO_DEMAND if event.is_void else FORECAST if event.done_tokens < 0 else WORK_DONE


async def check_row(origin, executor, name, path, stream, spans, caplog):
    row, client_id = ROWS[name], f"order-{next(SERIAL)}"
    executor.row = name
    for one in origin.finished, executor.finished, spans, caplog:
        one.clear()
    counters, prompts, measurements = origin.counters(), origin.prompts_learned(), executor.measurements()
    usage = await origin.usage()
    assert await ask(origin, executor, path, stream, client_id) in (None, (row.status, client_id))
    (span,) = await until(lambda: [one for one in spans.get_finished_spans() if one.kind is SpanKind.SERVER])
    await until(lambda: not executor.node.runner.jobs)

    (record,) = origin.node.node_status.requests.find(client_id.encode())
    added = origin.counters() - counters
    assert record["outcome"] == span.attributes.get("error.type", "success") == row.outcome
    assert span.attributes["wwwserve.request_id"] == record["id"]
    expected = {("requests_total", row.outcome): 1, ("key_requests_total", row.result): 1}
    expected |= {} if row.result in EXCUSED else {("slo_requests_total", row.result): 1}
    assert {key: value for key, value in added.items() if key[0] != "key_tokens_total"} == expected
    lines = [one for one in caplog.records if getattr(one, "request", "") == record["id"]]
    assert {(one.client_id, one.outcome) for one in lines} == (set() if row.outcome == "success" else {(client_id, row.outcome)})

    traced = span.attributes.get("gen_ai.usage.input_tokens"), span.attributes.get("gen_ai.usage.output_tokens")
    assert traced == (record["prompt_tokens"], record["output_tokens"])
    assert added["key_tokens_total", "completion"] == (record["output_tokens"] or 0)
    is_served = row.status == 200
    assert bool(added["key_tokens_total", "prompt"]) == is_served
    assert await origin.usage() - usage == Counter(
        served=is_served,
        refused=not is_served,
        in_time=name == "served",
        late=name == "late",
        by_peers=is_served and origin is not executor,
        prompt_tokens=added["key_tokens_total", "prompt"],
        output_tokens=added["key_tokens_total", "completion"],
    )
    is_scheduled = record["reason"] != "unscheduled" and name != "refused by the node"
    if row.teaches:
        assert traced == (added["key_tokens_total", "prompt"], ANSWER) == (PROMPT, ANSWER)
        assert not is_scheduled or (origin.prompts_learned() != prompts and executor.measurements() > measurements)
    elif name != "closed":
        assert (origin.prompts_learned(), executor.measurements()) in ((prompts, measurements), ([*prompts, 0.0], measurements))

    assert len(origin.finished) == is_scheduled
    for event in origin.finished:
        assert demand_of(event) == row.demand
        assert event.is_excused == (row.result in EXCUSED)
        assert (event.is_missed or event.latency_s > SLO_S) == (row.result == "missed")
        assert bool(event.billed_micro) <= (origin is not executor and row.outcome in ("success", "cancelled"))
    if is_scheduled and origin is not executor:
        assert demand_of(executor.finished[-1]) == row.demand
        assert record["executor"] == executor.node.identity.id


async def check_table(origin, executor, spans, caplog):
    caplog.set_level(logging.DEBUG, "live_bridge.api")
    for name, (path, stream) in product(ROWS, ROUTES):
        try:
            await check_row(origin, executor, name, path, stream, spans, caplog)
        except (AssertionError, TimeoutError, ValueError) as error:
            error.add_note(f"row {name!r} on {path}, {stream=}")
            raise


@pytest.mark.parametrize("engine_count", [1, 2])
async def test_every_row_on_own_engines(tmp_path, engine_count, spans, caplog):
    async with site(tmp_path, engine_count) as own:
        await check_table(own, own, spans, caplog)


@pytest.mark.long
@pytest.mark.parametrize("engine_count", [1, 2])
async def test_every_row_at_a_peer(tmp_path, engine_count, spans, caplog):
    async with buyer_and_seller(tmp_path, engine_count) as (buyer, seller):
        await check_table(buyer, seller, spans, caplog)


async def test_every_response_has_an_id_and_no_name_of_a_model_spoils_the_spans(tmp_path, spans):
    async with site(tmp_path) as own:
        for own.row, path in product(("served", "refused by the node", "refused by the engine"), (CHAT, RERANK, "/tokenize")):
            _, name = await ask(own, own, path, stream=False, name="")
            assert len(await until(lambda name=name: own.node.node_status.requests.find(name.encode()))) == 1
        own.engines[0].script = whole()
        for path, key in product(("/v1/models", "/version", "/sleep", "/nowhere"), (b"ample", b"wrong")):
            with await own.client.request("GET", own.url + path, [(b"x-api-key", key)]) as reply:
                assert reply.header(b"x-request-id")
        own.row = "served"
        own.node.models.providers = lambda _: asyncio.sleep(0, [])  # as for an engine that takes any name
        for model in "m \ud83d", "m" * 100_000:
            await ask(own, own, CHAT, stream=False, name="", model=model)
    assert any(span.name == "chat m ?" for span in spans.get_finished_spans())
    assert len(encode_spans(spans.get_finished_spans()).SerializeToString()) < 100_000


async def test_an_engine_that_fails_everything_gets_one_canary(tmp_path):
    async with site(tmp_path) as own:
        own.row = "failed by the engine"
        for _ in range(3):
            await ask(own, own, CHAT, stream=False, name="")
        canaries = len(own.engines[0].asked) - own.engines[0].executions
        assert 1 <= canaries <= 1 + own.node.clock.now() // engine_client.CANARY_PAUSE_S


PROSE = "Sales have risen in the north. " * 100
FAILURES = {
    "long prompts": (CHAT, {"messages": [{"role": "user", "content": PROSE}]}, lambda body: len(str(body)) > 1000, "failed"),
    "long answers": (TEXT, {"prompt": "hi", "max_tokens": 200}, lambda body: body["max_tokens"] > 50, "failed"),
    "streams": (TEXT, {"prompt": "hi", "stream": True}, lambda body: body.get("stream"), "failed"),
    "batches": ("/v1/embeddings", {"input": ["hi"] * 8}, lambda body: isinstance(body["input"], list), "failed"),
    "a schema": (TEXT, {"prompt": PROSE, "response_format": {"type": "json_object"}}, lambda body: "json" in str(body), "rejected"),
    "a batch of chats": (
        f"{CHAT}/batch",
        {"messages": [[{"role": "user", "content": PROSE}]]},
        lambda body: not isinstance(body["messages"][0], list) or "north" in str(body),
        "rejected",
    ),
    "one prompt": (TEXT, {"prompt": PROSE}, lambda body: "north" in body["prompt"], "rejected"),
}


@pytest.mark.parametrize("name", FAILURES)
async def test_an_error_is_the_engines_if_it_also_fails_a_plain_request_of_that_size(tmp_path, name):
    path, fields, fails, expected = FAILURES[name]

    async def answer(request, response):
        if fails(json.loads(request.body)):
            response.send(500, JSON, b'{"error": {"message": "no", "code": 500}}')
        else:
            await whole()(request, response)

    async with site(tmp_path) as own:
        own.engines[0].script = answer
        headers = [(b"x-api-key", b"ample"), (b"x-request-id", b"mine")]
        with await own.client.request("POST", own.url + path, headers, json.dumps({"model": "m"} | fields).encode()):
            (record,) = await until(lambda: own.node.node_status.requests.find(b"mine"))
        assert record["outcome"] == expected


@pytest.mark.parametrize(("failure", "is_own_fault"), [(Failure.ERROR, False), (Failure.INVALID, True)])
def test_a_refused_resumption_does_not_excuse_the_engine_that_broke_the_stream(failure, is_own_fault):
    job = InFlightRequest("a", CHAT, [], b"{}", RequestInfo(PROMPT, ANSWER, True, "m", ANSWER, 0), 0.0)
    job.begin_attempt(0).is_answered = True
    job.attempt.fail(failure)
    job.begin_attempt(1).fail(Failure.INVALID, status=400)
    assert outcome.is_own_fault(job, INTERRUPTED) == is_own_fault


async def test_the_span_of_a_bad_request_has_its_status(tmp_path, spans):
    async with site(tmp_path) as own:
        spans.clear()
        headers = [(b"x-api-key", b"ample"), (b"x-expected-output-tokens", b"many")]
        with await own.client.request("POST", own.url + TEXT, headers, b'{"prompt": "hi"}') as reply:
            (span,) = await until(spans.get_finished_spans)
            assert span.attributes["http.response.status_code"] == reply.status == 400


async def test_tokenizing_is_no_work_of_the_engine(tmp_path):
    async with site(tmp_path) as own:
        before = own.measurements()
        await ask(own, own, "/tokenize", stream=False, name="count")
        await until(lambda: own.node.node_status.requests.find(b"count"))
        assert own.measurements() == before
