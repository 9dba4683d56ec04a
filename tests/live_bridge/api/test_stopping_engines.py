"""Replicas that stop together, drain, pause or fault: what their node concludes about the request, about them, and about itself."""

import asyncio
import json

import pytest

from live_bridge.engine import attempt_loop, canaries
from live_bridge.engine.shared_probe import SharedProbe
from live_bridge.errors import UserError
from live_bridge.execution.aborts import is_drain_error, is_fault_error, is_pause_error
from live_bridge.execution.attempt import Attempt, Failure
from live_bridge.node.command_client import CommandClient
from live_bridge.scheduler import routing, state_machine
from live_bridge.tools.doctor import Doctor
from tests.live_bridge.api.sites import CHAT, MESSAGES, RERANK, RESPONSES, TEXT, buyer_and_seller, site, until
from tests.live_bridge.real_nodes import EVENTS, JSON, broken_off, status

SHUTDOWN = "cannot schedule new futures after shutdown"
DRAINING = status(500, json.dumps({"error": {"message": SHUTDOWN, "code": 500}}).encode())
FAULT = "The engine has faulted and cannot accept new requests. Please try again later or on a different instance."
FAULTED = status(503, json.dumps({"error": {"message": FAULT, "code": 503}}).encode())
PAUSE = {"message": "Generation is paused. Please retry after it resumes.", "type": "ServiceUnavailableError", "code": 503}
PAUSED = status(503, json.dumps({"error": PAUSE}).encode())
ABORTING = status(200, b'{"choices": [{"index": 0, "finish_reason": "abort"}]}')
BROKEN = status(500, b'{"error": {"message": "out of order"}}')
NO_UPSTREAM = status(502, b"Bad Gateway")
PATHS = CHAT, "/invocations"  # the second skips the scheduler
OFTEN = {"engine.metrics_interval_s": 0.05}
NEVER = {"engine.metrics_interval_s": 60}


async def ask(own, path=CHAT, **fields):
    """Return the status, and the header x-should-retry."""
    request = {"model": "m", "user": "ann", "messages": [{"role": "user", "content": "hi"}], "max_tokens": 9}
    body = json.dumps(request | fields).encode()
    with await own.client.request("POST", own.url + path, [(b"x-api-key", b"ample")], body) as reply:
        await reply.body(1 << 20)
        return reply.status, reply.header(b"x-should-retry")


async def readiness(own):
    with await own.client.request("GET", f"{own.url}/ready") as reply:
        return reply.status


async def list_models(own, entries):
    server = own.engines[0]._server
    handle, page = server._handler, json.dumps({"data": entries}).encode()

    async def answer(request, response):
        if request.path == "/v1/models":
            response.send(200, JSON, page)
        else:
            await handle(request, response)

    server._handler = answer
    await own.node._read_models()


def fail_first(own, *scripts):
    """Let whichever engines get the next requests answer by these scripts."""
    left = list(scripts)

    async def answer(request, response):
        await (left.pop(0) if left else own.answer)(request, response)

    for engine in own.engines:
        engine.script = answer


@pytest.mark.parametrize("path", PATHS)
@pytest.mark.parametrize("script", [ABORTING, DRAINING, FAULTED], ids=["abort", "drain", "fault"])
async def test_the_third_replica_serves_what_two_stopping_ones_have_not(tmp_path, path, script):
    async with site(tmp_path, 3) as own:
        fail_first(own, script, script)
        assert await ask(own, path) == (200, None)


@pytest.mark.long
@pytest.mark.parametrize("script", [ABORTING, DRAINING], ids=["abort", "drain"])
async def test_a_buyer_does_not_blame_a_request_for_its_sellers_stop(tmp_path, script):
    async with buyer_and_seller(tmp_path, 1) as (buyer, seller):
        fail_first(seller, script)
        await ask(buyer)
        assert buyer.job.attempts[0].is_aborted


@pytest.mark.parametrize("path", PATHS)
async def test_a_request_is_not_blamed_for_replicas_that_were_down_behind_their_proxies(tmp_path, path):
    async with site(tmp_path, 4, **NEVER) as own:
        serve = own.answer

        async def stop_three(request, response):
            first = own.engines[own.job.engine]
            *others, last = (engine for engine in own.engines if engine is not first)
            last.script = serve
            for engine in first, *others:
                engine._server._handler = NO_UPSTREAM
            await NO_UPSTREAM(request, response)

        fail_first(own, stop_three)
        assert await ask(own, path) == (200, None)
        assert len(own.job.attempts) == 2


@pytest.mark.promise("R5")
@pytest.mark.parametrize("path", PATHS)
async def test_a_request_crashes_only_two_replicas_behind_proxies(tmp_path, path):
    async with site(tmp_path, 3, **NEVER) as own:

        async def crash(request, response):
            own.engines[own.job.engine]._server._handler = NO_UPSTREAM
            await NO_UPSTREAM(request, response)

        fail_first(own, crash, crash, crash)
        assert await ask(own, path) == (502, b"false")
        assert len(own.job.attempts) == 2


async def test_a_draining_engine_finishes_its_requests_and_gets_new_ones_only_once_it_is_back(tmp_path):
    async with site(tmp_path, 2, **OFTEN) as own:
        pool, has_begun, may_end = own.node.engines, asyncio.Event(), asyncio.Event()

        async def slow(request, response):
            has_begun.set()
            await may_end.wait()
            await own.answer(request, response)

        fail_first(own, slow)
        running = asyncio.create_task(ask(own))
        await has_begun.wait()
        job = own.job
        engine, monitor = own.engines[job.engine], pool.monitors[job.engine]
        engine.script = DRAINING
        while monitor.alive:
            assert {one for one, _ in await asyncio.gather(*(ask(own, PATHS[1]) for _ in range(4)))} == {200}
        await monitor.poll()
        pool.rescue(elsewhere=True)
        for path in PATHS:
            assert (await ask(own, path), len(own.job.attempts)) == ((200, None), 1)
        may_end.set()
        assert (await running, len(job.attempts), await readiness(own)) == ((200, None), 1, 200)
        engine.script = own.answer
        await until(lambda: monitor.alive)


@pytest.mark.parametrize("script", [DRAINING, BROKEN, ABORTING, FAULTED], ids=["drain", "error", "abort", "fault"])
async def test_a_node_is_not_ready_while_its_engine_passes_probes_and_serves_nobody(tmp_path, script):
    async with site(tmp_path, **OFTEN) as own:
        monitor = own.node.engines.first
        await ask(own)
        own.engines[0].script = script
        await ask(own, PATHS[1])
        await monitor.poll()
        assert await readiness(own) == 503
        own.engines[0].script = own.answer
        await until(lambda: monitor.is_ready)
        assert (await readiness(own), await ask(own)) == (200, (200, None))


async def test_a_served_request_ends_the_doubt_of_an_engine_that_fails_only_canaries(tmp_path):
    async with site(tmp_path, **NEVER) as own:
        await ask(own)
        own.engines[0].script = BROKEN
        await ask(own)
        await own.node.engines.poll()
        own.engines[0].script = lambda request, response: (own.answer if b'"ann"' in request.body else BROKEN)(request, response)
        assert (await readiness(own), await ask(own)) == (503, (200, None))
        await own.node.engines.poll()
        assert await readiness(own) == 200


async def test_a_draining_pod_behind_a_service_does_not_keep_the_others_out_of_use(tmp_path):
    async with site(tmp_path) as own:
        connections = []  # a Service keeps the first at its pod, and leads new ones to pods that are ready

        async def service(request, response):
            connections.append(response.connection)
            await (DRAINING if response.connection is connections[0] else own.answer)(request, response)

        own.engines[0].script = service
        assert await ask(own) == (200, None)


async def test_a_broken_route_leaves_a_node_ready(tmp_path):
    async with site(tmp_path) as own:
        await ask(own)
        own.engines[0].script = lambda request, response: (own.answer if request.path == CHAT else BROKEN)(request, response)
        assert (await ask(own, PATHS[1]))[0] == 500
        await own.node.engines.poll()
        assert await readiness(own) == 200


M, LARGE, ADAPTER = {"id": "m", "root": "/weights"}, {"id": "large"}, {"id": "large", "parent": "m"}
SYNONYM = {"id": "large", "root": "/weights"}


@pytest.mark.parametrize(
    ("listed", "served", "script"),
    [
        pytest.param(LARGE, ["m", "large"], BROKEN, id="model"),
        pytest.param(LARGE, ["large"], BROKEN, id="the other model is unused"),
        pytest.param(LARGE, ["m", "large"], ABORTING, id="aborts"),
        pytest.param(LARGE, ["m", "large"], DRAINING, id="one backend of a gateway drains"),
        pytest.param(LARGE, ["m", "large"], FAULTED, id="one backend of a gateway has faulted"),
        pytest.param(ADAPTER, ["m", "large"], BROKEN, id="adapter"),
        pytest.param(ADAPTER, ["large"], BROKEN, id="the adapter's base is unused"),
    ],
)
async def test_a_broken_model_leaves_a_node_ready_for_its_others(tmp_path, listed, served, script):
    async with site(tmp_path, **NEVER) as own:
        await list_models(own, [M, listed])
        assert {await ask(own, model=name) for name in served} == {(200, None)}
        own.engines[0].script = lambda request, response: (script if b'"large"' in request.body else own.answer)(request, response)
        assert (await ask(own, model="large"))[0] >= 500
        await own.node.engines.poll()
        assert (await readiness(own), await ask(own)) == (200, (200, None))


@pytest.mark.parametrize(
    ("listed", "served"), [(LARGE, ["m", "large"]), (ADAPTER, ["m"]), (SYNONYM, ["m"])], ids=["model", "adapter", "synonym"]
)
@pytest.mark.parametrize("script", [BROKEN, DRAINING], ids=["error", "drain"])
async def test_a_node_is_not_ready_once_all_its_models_fail(tmp_path, listed, served, script):
    async with site(tmp_path, **NEVER) as own:
        await list_models(own, [M, listed])
        for name in served:
            await ask(own, model=name)
        own.engines[0].script = script
        await ask(own, PATHS[1])
        await own.node.engines.poll()
        assert await readiness(own) == 503


@pytest.mark.parametrize(("path", "stream"), [(TEXT, False), (RERANK, False), (CHAT, True)])
async def test_a_node_is_ready_while_any_kind_of_request_that_it_has_served_works(tmp_path, path, stream):
    async with site(tmp_path, **NEVER) as own:

        async def answer(request, response):
            works = (request.path, json.loads(request.body).get("stream", False)) == (path, stream)
            await (own.answer if works else BROKEN)(request, response)

        assert await ask(own, path, stream=stream) == await ask(own) == (200, None)
        own.engines[0].script = answer
        assert (await ask(own))[0] == 500
        await own.node.engines.poll()
        assert await readiness(own) == 200


async def test_failed_canaries_alone_do_not_keep_users_away_for_good(tmp_path):
    async with site(tmp_path, **NEVER) as own:
        await ask(own)
        own.engines[0].script = BROKEN
        await ask(own)
        await own.node.engines.poll()
        assert await readiness(own) == 503
        own.node.engines.first.canaries._doubted_until_s -= canaries.DOUBT_S
        await own.node.engines.poll()
        assert await readiness(own) == 200


@pytest.mark.parametrize("script", [BROKEN, DRAINING], ids=["error", "drain"])
async def test_a_node_whose_engine_serves_nobody_is_ready_for_the_models_of_its_peers(tmp_path, script):
    async with buyer_and_seller(tmp_path, 1) as (buyer, _):
        await ask(buyer, model="other")
        buyer.engines[0].script = script
        await ask(buyer, PATHS[1], model="other")
        await buyer.node.engines.poll()
        assert not buyer.node.engines.first.is_ready
        assert (await readiness(buyer), await ask(buyer)) == (200, (200, None))


def in_stream(error):
    async def script(request, response):
        response.start(200, EVENTS)
        await response.write(b"data: %b\n\n" % json.dumps(error).encode())
        response.end()

    return script


@pytest.mark.parametrize(
    ("path", "fields", "refusals"),
    [
        (CHAT, {"n": 2}, [PAUSED] * 5),
        (CHAT, {"stream": True}, [in_stream({"error": PAUSE})] * 3),
        (CHAT, {}, [status(503, b'{"error":"The model is currently scaling. Please try again later."}')] * 3),
        (MESSAGES, {"stream": True}, [in_stream({"type": "error", "error": {"message": PAUSE["message"]}})] * 3),
        (RESPONSES, {"stream": True, "store": False}, [broken_off(0, b'data: {"type":"response.created"}\n\n'), PAUSED] * 2),
        (RERANK, {}, [PAUSED] * 3),
    ],
    ids=["choices", "stream", "scaling", "messages", "responses", "unscheduled"],
)
async def test_a_request_waits_for_a_paused_engine(tmp_path, monkeypatch, path, fields, refusals):
    monkeypatch.setattr(attempt_loop, "PAUSE_POLL_S", 0.0)
    async with site(tmp_path, tick_s=0.02) as own:
        fail_first(own, *refusals)
        assert await ask(own, path, **fields) == (200, None)
        *paused, last = own.job.attempts
        assert last.is_served and paused and all(one.is_paused for one in paused)


async def test_a_long_pause_does_not_grow_a_request_that_bypasses_the_queues(tmp_path, monkeypatch):
    monkeypatch.setattr(attempt_loop, "PAUSE_POLL_S", 0.0)
    async with site(tmp_path, tick_s=0.02) as own:
        fail_first(own, *[PAUSED] * 20)
        assert await ask(own, RERANK) == (200, None)
        assert len(own.job.attempts) == 2


async def test_a_request_leaves_a_paused_engine_for_its_replica(tmp_path):
    async with site(tmp_path, 2, tick_s=0.02) as own:

        async def pause(request, response):
            own.engines[1 - own.job.engine].script = own.answer
            await PAUSED(request, response)

        for engine in own.engines:
            engine.script = pause
        assert await ask(own) == (200, None)


async def test_a_faulted_engine_is_named_to_users_and_by_doctor(tmp_path, monkeypatch):
    monkeypatch.setattr(state_machine, "DOWN_PATIENCE_S", 0.0)
    monkeypatch.setattr(routing, "DOWN_PATIENCE_S", 0.0)
    async with site(tmp_path, tick_s=0.02, **OFTEN) as own:
        own.engines[0].script = FAULTED
        assert (await ask(own))[0] >= 500
        with await own.client.request("POST", own.url + TEXT, [(b"x-api-key", b"ample")], b'{"prompt": "hi"}') as reply:
            assert reply.status == 503 and b"has faulted" in await reply.body(1 << 20)
        async with CommandClient({own.url: tmp_path}) as client:
            doctor = Doctor(own.node.settings, client)
            await doctor.node()
            with pytest.raises(UserError, match="has faulted"):
                await doctor.engine(own.node.settings.per_entry()[0])


@pytest.mark.parametrize(("text", "matches"), [(SHUTDOWN, is_drain_error), (FAULT, is_fault_error), ("paused", is_pause_error)])
def test_an_error_that_quotes_a_request_says_nothing_about_the_engine(text, matches):
    for quoted in json.dumps({"message": text}), repr(text):
        assert not matches(503, json.dumps({"error": {"message": f"cannot fetch {quoted}"}}).encode())


async def test_callers_share_a_probe_that_begins_after_their_call_and_survives_a_cancelled_one():
    begun, may_end = [], asyncio.Event()

    async def probe():
        begun.append(None)
        await may_end.wait()
        return len(begun)

    shared = SharedProbe(probe)
    first = asyncio.create_task(shared())
    await until(lambda: begun)
    later = [asyncio.create_task(shared()) for _ in range(30)]
    await asyncio.sleep(0)
    later.pop(0).cancel()
    may_end.set()
    assert (await first, set(await asyncio.gather(*later))) == (1, {2})


UNAVAILABLE = status(503, b'{"error": {"message": "out of order"}}')


@pytest.mark.parametrize(
    "script",
    [BROKEN, UNAVAILABLE, in_stream({"error": {"message": "out of order", "code": 500}}), broken_off(0, b": hi\n\n")],
    ids=["500", "503", "error event", "broken off"],
)
async def test_a_replica_that_serves_nobody_counts_as_down_until_it_recovers(tmp_path, monkeypatch, script):
    monkeypatch.setattr("live_bridge.engine.failover.AVOID_S", 0.0)
    async with site(tmp_path, 2, **OFTEN) as own:
        view = own.node.runner.view
        first_asked = []

        def break_first(engine):
            def answer(request, response):
                first_asked.append(engine)
                return (script if first_asked[0] is engine else own.answer)(request, response)

            return answer

        for engine in own.engines:
            engine.script = break_first(engine)
        assert await ask(own, stream=True) == (200, None)
        broken = own.engines.index(first_asked[0])
        await until(lambda: view.is_down([broken]))
        assert not view.is_down([1 - broken])
        first_asked[0].script = own.answer
        await until(lambda: not view.is_down([broken]))


async def test_the_only_engine_gets_requests_although_it_fails_its_canaries(tmp_path):
    async with site(tmp_path, **NEVER) as own:
        await ask(own)
        own.engines[0].script = BROKEN
        await ask(own)
        await own.node.engines.poll()
        own.node.fleet.look()
        assert own.node.engines.first.canaries.is_broken and not own.node.runner.view.is_down()


@pytest.mark.parametrize(("waited_s", "is_broken"), [(1000.0, True), (1.0, False)])
async def test_a_slow_canary_counts_only_after_a_request_has_timed_out(tmp_path, waited_s, is_broken):
    async with site(tmp_path, **NEVER) as own:
        monitor = own.node.engines.first
        await ask(own)
        monitor.doubt(Attempt(failure=Failure.ERROR, failed_s=waited_s))
        await monitor.canaries.send(lambda *_: asyncio.Event().wait(), 0.01, has_key=False, is_idle=True)
        assert monitor.canaries.is_broken == is_broken
