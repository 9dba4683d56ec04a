"""A new kind of engine is one class, and a forgotten step fails when it is defined."""

import asyncio
from unittest.mock import AsyncMock, patch

import orjson
import pytest

from live_bridge.clock import Clock
from live_bridge.engine.adapters import ADAPTERS, Adapter, EngineLoad, Vllm, detect_adapter
from live_bridge.engine.client import EngineClient
from live_bridge.engine.monitor import EngineMonitor
from live_bridge.engine.pool import EnginePool
from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.request import RequestInfo
from live_bridge.http.client import HttpClient
from live_bridge.http.server import HttpServer
from live_bridge.tools.calibration.probe import HttpProbe, ProbeError


@pytest.fixture(autouse=True)
def forget_new_kinds():
    with patch.dict(ADAPTERS):
        yield


async def test_node_and_calibration_read_an_engine_with_other_pages_and_no_kv_usage():
    class Other(Adapter):
        kind = "other"
        load_path, models_path = "/slots", "/info"

        def load(self, text, url, now_s):
            return EngineLoad(*orjson.loads(text), usage=None, kv_blocks=None, read_s=now_s)

        def models(self, text):
            return {orjson.loads(text): {"max_model_len": 512}}

    async def engine(request, response):
        response.send(200, [], {"/slots": b"[3, 1]", "/info": b'"tiny"'}[request.path])

    server = HttpServer(engine)
    url = f"http://127.0.0.1:{await server.listen('127.0.0.1', 0)}"
    async with HttpClient() as client:
        engines = EnginePool([EngineMonitor(client, url, "other", Clock(), 30.0, 100.0, [], lambda _: None)], 8)
        await engines.poll()
        assert (engines.error, engines.first.load()[:4]) == (None, (3, 1, None, None))
        assert list(await EngineClient(client, engines, [], 1.0, 1.0, 1.0).models()) == ["tiny"]
        probe = HttpProbe(client, url, "", Clock(), [], "other")
        assert ((await probe.load()).running, await probe.served_model()) == (3, ("tiny", 512))
        with pytest.raises(ProbeError, match="give --kv-blocks and --max-num-seqs"):
            await HttpProbe(client, url, "", Clock(), [], "openai").load()
    server.close()


@pytest.mark.parametrize(
    ("base", "fields", "error"),
    [(Vllm, {}, "set `kind`"), (Vllm, {"kind": "sglang"}, "set `kind`"), (Adapter, {"kind": "other"}, "define load")],
)
def test_an_incomplete_adapter_is_refused(base, fields, error):
    with pytest.raises(TypeError, match=f"Other must {error}"):
        type("Other", (base,), fields)


@pytest.mark.parametrize(
    ("metrics", "owner", "kind"),
    [
        (b"vllm:a 1", "", "vllm"),
        (b"# a\nsglang:a 1", "", "sglang"),
        (b"", "llamacpp", "llamacpp"),
        (b"", "vllm", "openai"),
        (b"", [], "openai"),
    ],
)
def test_an_engine_is_known_by_its_metrics_or_its_models(metrics, owner, kind):
    assert detect_adapter(metrics, orjson.dumps({"data": [{"owned_by": owner}]})).kind == kind


@pytest.mark.parametrize(("slots", "most_at_once"), [(4, 1), (2, 3)])
async def test_requests_take_turns_where_the_slots_of_llama_server_share_one_cache(slots, most_at_once):
    running, peak = set(), 0

    async def engine(request, response):
        nonlocal peak
        if request.method == "POST":
            running.add(response)
            await asyncio.sleep(0.05)
            peak = max(peak, len(running))
            running.remove(response)
        response.send(200, [], orjson.dumps([{"is_processing": False, "n_ctx": 2048}] * slots))

    server = HttpServer(engine)
    url = f"http://127.0.0.1:{await server.listen('127.0.0.1', 0)}"
    async with HttpClient() as client:
        engines = EnginePool([EngineMonitor(client, url, "llamacpp", Clock(), 30.0, 100.0, [], lambda _: None)], 8)
        await engines.poll()
        facts = RequestInfo(200, 1, False, "", 1000, 0)  # of peers, whose limit counts
        jobs = [InFlightRequest(name, "/v1/completions", [], b"{}", facts, 0.0) for name in "abc"]
        await asyncio.gather(*(EngineClient(client, engines, [], 5.0, 5.0, 5.0).attempt(job, AsyncMock(), float) for job in jobs))
    server.close()
    assert (peak, engines.first.load().kv_blocks) == (most_at_once, 128 if slots == 4 else 256)


_CHAT = {"choices": [], "usage": {"prompt_tokens": 900, "completion_tokens": 5, "prompt_tokens_details": {"cached_tokens": 800}}}
_RESPONSE = {"usage": {"input_tokens": 900, "output_tokens": 5, "input_tokens_details": {"cached_tokens": 800}}}
_MESSAGE = {"usage": {"input_tokens": 100, "output_tokens": 5, "cache_read_input_tokens": 800}}


@pytest.mark.parametrize("streamed", [False, True])
@pytest.mark.parametrize("is_sold", [False, True])
@pytest.mark.parametrize(
    ("path", "whole", "events"),
    [
        ("/v1/chat/completions", _CHAT, [{"choices": [{"delta": {"content": "Hi"}, "finish_reason": "stop"}]}, _CHAT]),
        ("/v1/responses", _RESPONSE, [{"type": "response.completed", "response": _RESPONSE}]),
        ("/v1/messages", _MESSAGE, [{"type": "message_start", "message": _MESSAGE}, {"type": "message_stop"}]),
    ],
)
async def test_cache_hits_in_usage_are_recorded_for_the_fit(path, whole, events, is_sold, streamed):
    async def engine(request, response):
        body = b"".join(b"data: %b\n\n" % orjson.dumps(event) for event in events) if streamed else orjson.dumps(whole)
        response.send(200, [(b"content-type", b"text/event-stream" if streamed else b"application/json")], body)

    server = HttpServer(engine)
    url = f"http://127.0.0.1:{await server.listen('127.0.0.1', 0)}"
    async with HttpClient() as client:
        engines = EnginePool([EngineMonitor(client, url, "openai", Clock(), 30.0, 100.0, [], lambda _: None)], 8)
        job, sink = InFlightRequest("a", path, [], b"{}", RequestInfo(200, 1, streamed, "", 1000, 0), 0.0), AsyncMock()
        job.sink = None if is_sold else sink
        await EngineClient(client, engines, [], 5.0, 5.0, 5.0).attempt(job, sink, lambda: 1.0)
    server.close()
    assert [(one.prompt_tokens, one.cached_tokens) for one in engines.first.traffic.served] == [(900, 800)]
