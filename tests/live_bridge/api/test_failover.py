"""A request that some replica can serve is served, and only a faulty replica is blamed."""

import asyncio
import json
import re
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial

import pytest

from live_bridge.engine.failover import Failover, describe_faults, is_avoided
from live_bridge.engine.monitor import AVOID_S
from live_bridge.execution.attempt import NO_RETRY
from tests.live_bridge.api.helpers import TOOLS, error_event, failed, job_with
from tests.live_bridge.engine.helpers import as_named_node, listing, pods_at, publish, reports
from tests.live_bridge.real_nodes import EVENTS, NEVER, Engine, broken_off, running_nodes, status, steady, stream, whole
from tests.live_bridge.schedulers import context as node_context

LOST = b'{"error":{"message":"The model `m` does not exist."}}'
MISSED = re.compile(r'wwwserve_slo_requests_total\{.*"missed".*\} (\S+)')
ADDRESSES = ["127.0.0.2", "127.0.0.3", "127.0.0.4"]
REMOTE_IMAGE = {"messages": [{"role": "user", "content": [{"type": "image_url", "image_url": {"url": "http://client/a.png"}}]}]}


@asynccontextmanager
async def three_replicas(kind, folder, *buyers, **changes):
    """The last node has three replicas of `m`. `changes` are settings under `engine`."""
    async with AsyncExitStack() as stack:
        if kind == "listed":
            engines = [await stack.enter_async_context(Engine(model="m")) for _ in ADDRESSES]
            entry, program = {"url": engines[0].url, "replicas": [one.url for one in engines[1:]]}, {}
        else:
            port, pods = await pods_at(stack, ADDRESSES, model="m")
            publish(folder, ADDRESSES)
            engines, entry, program = [*pods.values()], {"url": f"dns+http://pods.test:{port}"}, as_named_node(folder)
        last = {"engine": {"kind": "vllm", "metrics_max_age_s": 30.0} | entry | changes}
        async with running_nodes(folder, [*buyers, engines[0]], policy=NEVER, last=last, **program, **steady()) as nodes:
            yield nodes, engines


@pytest.fixture(params=["listed", pytest.param("replica set", marks=pytest.mark.linux)])
def replicas(request):
    return partial(three_replicas, request.param)


def break_first_two(engines, refuse, serve):
    """The first two engines that are asked refuse from then on; returns their refusals as they happen."""
    refusers = []

    def script_of(engine):
        async def script(request, response):
            is_canary = b'"Hi"' in request.body
            if not is_canary and (len(refusers) < 2 or engine in refusers):
                refusers.append(engine)
            await (refuse if engine in refusers and not is_canary else serve)(request, response)

        return script

    for engine in engines:
        engine.script = script_of(engine)
    return refusers


async def misses(nodes):
    return sum(map(float, MISSED.findall(await nodes.get("/metrics"))))


@pytest.mark.e2e
@pytest.mark.parametrize("is_bought", [False, True])
async def test_the_one_healthy_replica_serves_every_route(tmp_path, replicas, is_bought):
    async with Engine() as buyer, replicas(tmp_path, *([buyer] if is_bought else [])) as (nodes, engines):
        for path in ("/tokenize", "/rerank", "/v1/embeddings", "/v1/chat/completions", "/v1/messages", "/v1/responses"):
            for code in (400, 401, 403, 404, 429, 500, 503):
                refusers = break_first_two(engines, status(code, LOST), whole())
                assert (await nodes.ask(path=path, model="m", store=False))[0] == 200, (path, code)
                assert len(refusers) == 2
        break_first_two(engines, error_event, stream())
        assert b"error" not in (await nodes.ask(model="m", stream=True))[1]
        assert await misses(nodes) == 0


@pytest.mark.e2e
@pytest.mark.parametrize("code", [400, 404])
async def test_faulty_replicas_are_avoided_and_reported(tmp_path, replicas, code):
    async with replicas(tmp_path) as (nodes, engines):
        refusers = break_first_two(engines, status(code, LOST), whole())
        assert {(await nodes.ask(model="m"))[0] for _ in range(6)} == {200}
        assert len(refusers) == 2
        fault = (await nodes.get("/status"))["faults"]["engine"]
        rows = (await reports(nodes)).items()
        names = {one: next((name for name, row in rows if f"//{row['address']}:" in one.url), one.url[7:]) for one in engines}
        assert {engine for engine in engines if f"engine {names[engine]} " in fault} == set(refusers)
        assert await nodes.metric(f'wwwserve_engine_faults_total{{engine="{names[refusers[0]]}",status="{code}"}}') == 1


@pytest.mark.long
async def test_a_refused_request_reaches_each_replica_once_and_an_alias_works_on_every_route(tmp_path, replicas):
    form = b'--cut\r\nContent-Disposition: form-data; name="model"\r\n\r\n%b\r\n--cut--\r\n'
    async with replicas(tmp_path, aliases=["other"]) as (nodes, engines):
        for path in ("/v1/chat/completions", "/v1/rerank", "/score", "/tokenize", "/v1/audio/transcriptions"):
            for engine in engines:
                engine.script, engine.asked = status(400), []
            is_form = "audio" in path
            body, sent = (form % name if is_form else b'{"model":"%b"}' % name for name in (b"other", b"m"))
            headers = [(b"content-type", b"multipart/form-data; boundary=cut" if is_form else b"application/json")]
            with await nodes.client.request("POST", nodes.urls[0] + path, headers, body) as reply:
                assert reply.status == 400
            assert [[request.body for request in engine.asked] for engine in engines] == [[sent]] * 3


async def quoted_error(request, response):
    text = "2 validation errors for ChatCompletionStreamResponse\nmodel\n  input_value={'error': {'message': 'In..., 'code': 400}}"
    event = {"type": "error", "error": {"type": "internal_error", "message": text}}
    response.send(200, EVENTS, b"event: error\ndata: %b\n\n" % json.dumps(event).encode())


async def dropped_stream(request, response):
    script = broken_off(0, b'data: {"type":"response.created"}\n\n') if json.loads(request.body)["stream"] else status(400)
    await script(request, response)


@pytest.mark.e2e
async def test_a_request_that_all_replicas_refuse_is_a_miss_only_in_an_outage(tmp_path, replicas):
    async with replicas(tmp_path) as (nodes, engines):
        for path, script, code, missed in (
            ("/v1/completions", status(400), 400, 0),
            ("/v1/embeddings", status(404), 404, 0),
            ("/v1/embeddings", status(501), 501, 0),
            ("/inference/v1/generate", status(403, b'{"error":"Pass --enable-scale-out"}'), 403, 0),
            ("/v1/messages", quoted_error, 200, 0),
            ("/v1/responses", dropped_stream, 400, 0),
            ("/v1/completions", status(403), 403, 1),
            ("/v1/completions", status(429), 429, 2),
            ("/v1/completions", status(404, LOST), 404, 3),
            ("/v1/completions", status(401), 502, 4),
        ):
            for engine in engines:
                engine.script = script
            assert (await nodes.ask(path=path, model="m", stream=True, store=False))[0] == code
            assert await misses(nodes) == missed
            assert set((await nodes.get("/status"))["faults"]) == ({"users"} if missed else set())


@pytest.mark.e2e
@pytest.mark.promise("R5")
@pytest.mark.parametrize("is_bought", [False, True])
async def test_a_request_that_crashes_engines_spares_the_third_replica(tmp_path, replicas, is_bought):
    async def crash(engine, request, response):
        await status(500)(request, response)
        asyncio.get_running_loop().call_soon(engine.end)

    async with Engine() as buyer, replicas(tmp_path, *([buyer] if is_bought else [])) as (nodes, engines):
        for engine in engines:
            engine.script = partial(crash, engine)
        code, _, headers = await nodes.ask(path="/v1/messages", model="m")
        assert code == 500 and NO_RETRY in headers
        assert sorted(len(engine.asked) for engine in engines) == [0, 1, 1]


@pytest.mark.parametrize("is_bought", [False, pytest.param(True, marks=pytest.mark.long)])
async def test_a_dead_link_is_no_miss_unless_the_engine_fails_other_requests_too(tmp_path, is_bought):
    async def download(request, response):
        await (status(500) if b"image_url" in request.body else whole())(request, response)

    settings = steady() | {"peers": {"allowed_fields": ["media_url"]}}
    async with (
        Engine() as buyer,
        Engine(model="m") as engine,
        running_nodes(tmp_path, [buyer, engine] if is_bought else [engine], **settings) as nodes,
    ):
        for script, missed in (download, 0), (status(500), 1):
            engine.script = script
            assert (await nodes.ask(path="/v1/chat/completions", model="m", **REMOTE_IMAGE))[0] == 500
            assert await misses(nodes) == missed


def serve(pool, fields, executor, *earlier):
    job = job_with(fields)
    job.attempts += earlier
    job.engine = job.begin_attempt(executor).executor
    Failover(node_context({})).record_success(job, pool)


def served_after_400(fields, *, context=4096, by_peer=False):
    """Return the pool in which the first engine has refused a request that was then served."""
    pool = listing({"models": ["m"]}, {"models": ["m"]})
    first, second = pool.monitors
    first.models["m"]["max_model_len"] = context
    second.models["m"]["max_model_len"] = 4096
    serve(pool, fields, "ann" if by_peer else 1, failed(0, 400))
    return pool


@pytest.mark.parametrize(("fields", "how"), [(REMOTE_IMAGE, {}), ({}, {"context": 1024}), ({}, {"by_peer": True})])
def test_clients_and_peers_cannot_get_a_healthy_engine_blamed(fields, how):
    assert describe_faults(served_after_400(fields, **how)) == ""


def test_an_engine_is_tried_again_and_its_fault_ends_when_it_serves_such_a_request():
    pool = served_after_400(TOOLS)
    assert is_avoided(job_with(TOOLS), pool.first) and not is_avoided(job_with({}), pool.first)
    pool.first.faults[0].seen_s -= AVOID_S
    assert not is_avoided(job_with(TOOLS), pool.first)
    serve(pool, {}, 0)
    assert "engine e0" in describe_faults(pool)
    serve(pool, TOOLS, 0)
    assert describe_faults(pool) == ""
