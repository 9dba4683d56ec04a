"""What running requests and an engine's metrics prove."""

import asyncio
import json
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from live_bridge.clock import Clock
from live_bridge.engine.adapters import ADAPTERS, EngineLoad
from live_bridge.engine.monitor import EngineMonitor
from live_bridge.engine.sampler import ProgressSampler
from live_bridge.engine.speed import Measured
from live_bridge.execution.answer_events import AnswerEvents
from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.request import MESSAGES, RESPONSES, parse_request
from live_bridge.execution.writers import StreamWriter
from live_bridge.http.types import Request

TEXT = " abc" * 16


def job(name, *, stream=True, path="/v1/completions", fields=None, **state):
    body = json.dumps({"stream": stream} | (fields or {})).encode()
    made = InFlightRequest(name, path, [], body, parse_request(Request("POST", path, "", [], body), 1000, 2), 0.0)
    for key, value in state.items():
        setattr(made, key, value)
    return made


def sampler_of(*jobs, load=None, kind="vllm"):
    monitor = EngineMonitor(None, "http://engine", kind, Clock(), 1.0, 5.0, [], lambda _: None)
    monitor.traffic.executions = {one: SimpleNamespace(start_s=0.0) for one in jobs}
    monitor.load = lambda: load
    return ProgressSampler(monitor)


@pytest.mark.parametrize(
    ("path", "content"),
    [
        ("/v1/completions", {"choices": [{"text": TEXT}]}),
        ("/v1/chat/completions", {"choices": [{"delta": {"reasoning": TEXT, "content": None}}]}),
        (MESSAGES, {"type": "content_block_delta", "delta": {"type": "text_delta", "text": TEXT}}),
    ],
)
def test_events_of_several_tokens_do_not_look_slow_before_any_answer_has_ended(path, content):
    stream = job("a", path=path, is_answered=True)
    events, sampler = AnswerEvents(stream), sampler_of(stream)
    gains = []
    for now in range(3):
        events.feed(f"data: {json.dumps(content)}\n\n".encode())
        gains.append(sampler.sample(now).tokens)
    assert gains == [None, 16, 16]


def test_a_peer_that_reads_slowly_does_not_make_the_engine_look_slow():
    own = job("own", is_answered=True, sink=object())
    sampler = sampler_of(own, job("theirs", is_answered=True))
    sampler.sample(0.0)
    own.tokens += 50
    assert sampler.sample(1.0).tokens == 50


def test_without_streams_the_metrics_show_speed_and_waiting_prompts():
    load = EngineLoad(2, 1, 0.1, None, read_s=1.0, tokens=100.0)
    sampler = sampler_of(*(job(name, stream=False) for name in "abc"), load=load)
    assert sampler.sample(1.0).last_read == "b"
    sampler.monitor.load = lambda: load._replace(read_s=2.0, tokens=160.0)
    assert sampler.sample(2.0).tokens == 30
    sampler.monitor.load = lambda: load._replace(read_s=3.0, tokens=160.0)
    assert sampler.sample(3.0).tokens is None


def test_without_metrics_a_silent_stream_is_no_lasting_evidence():
    sampler = sampler_of(job("a"), job("b", is_answered=True), job("c"))
    assert [sampler.sample(now).last_read for now in (0.5, 2.0)] == ["b", "c"]


@pytest.mark.parametrize(
    ("fields", "events"), [({"tools": [{}]}, 2), ({"include_reasoning": False}, 2), ({"n": 4}, 2), ({}, 0)], ids=str
)
def test_the_counter_overrides_a_stream_that_withholds_tokens(fields, events):
    stream = job("a", fields=fields, is_answered=True, sink=object())
    load = EngineLoad(4, 0, 0.1, None, read_s=1.0, tokens=0.0)
    sampler = sampler_of(stream, load=load)
    sampler.sample(1.0)
    stream.tokens += events
    sampler.monitor.load = lambda: load._replace(read_s=2.0, tokens=200.0)
    assert sampler.sample(2.0).tokens == 50


def test_without_a_counter_paused_streams_and_ended_choices_are_no_lag():
    stream = job("a", fields={"n": 2}, is_answered=True)
    AnswerEvents(stream).feed(b'data: {"choices":[{"index":1,"text":"a","finish_reason":"stop"}]}\n\n')
    sampler = sampler_of(stream, job("paused", is_answered=True))
    sampler.sample(0.0)
    stream.tokens += 50
    assert [sampler.sample(now).tokens for now in (1.0, 2.0)] == [50, None]


def test_prompts_in_the_counter_of_sglang_are_no_progress():
    gauges = "sglang:num_running_reqs 1\nsglang:num_queue_reqs 0\nsglang:token_usage 0.1\n"
    page = gauges + 'sglang:realtime_tokens_total{mode="decode"} %d\nsglang:realtime_tokens_total{mode="prefill_compute"} %d\n'
    sampler = sampler_of(job("a", stream=False), load=ADAPTERS["sglang"].load(page % (0, 0), "", 1.0))
    sampler.sample(1.0)
    sampler.monitor.load = lambda: ADAPTERS["sglang"].load(page % (30, 5000), "", 2.0)
    assert sampler.sample(2.0).tokens == 30


def test_the_metrics_count_sequences_and_not_requests():
    jobs = [job(name, stream=False, fields={"prompt": ["x", "y"], "n": 2}) for name in "abc"]
    assert sampler_of(*jobs, load=EngineLoad(8, 4, 0.1, None, read_s=1.0)).sample(1.0).last_read == "b"


def test_choices_load_the_engine_side_by_side_and_share_their_prefill():
    sequences = Measured(0.0, 1.0, 200, 40, False).split(choices=4, samples=2)
    assert [(one.prompt_tokens, one.cached_tokens, one.output_tokens) for one in sequences] == [(100, 0, 10), (100, 100, 10)] * 2


ROLE, CONTENT = ({"choices": [{"delta": delta}]} for delta in ({"role": "assistant"}, {"content": "a"}))


@pytest.mark.parametrize(
    ("kind", "path", "events", "first_token_s"),
    [
        ("vllm", "/v1/chat/completions", [ROLE, CONTENT], 1.0),
        ("vllm", MESSAGES, [{"type": "message_start"}, {"type": "content_block_delta"}], 1.0),
        ("vllm", RESPONSES, [{"type": "response.created"}, {"type": "response.output_text.delta"}], 0.0),
        ("sglang", "/v1/chat/completions", [ROLE, CONTENT], 0.0),
    ],
)
def test_hidden_reasoning_is_not_timed_as_prefill(kind, path, events, first_token_s):
    stream = job("a", path=path, fields={"include_reasoning": False})
    times_s = []
    writer = StreamWriter(AsyncMock(), stream, lambda: times_s[-1], 200, [], stream.facts.usage)
    for now, event in zip((1.0, 9.0), events, strict=True):
        times_s.append(now)
        asyncio.run(writer.write(f"data: {json.dumps(event)}\n\n".encode()))
    assert (sampler_of(kind=kind).monitor.traffic.first_token_s(stream), stream.first_s) == (first_token_s, 9.0)


@pytest.mark.parametrize(("has_priorities", "overtaken"), [(False, []), (True, ["flex"])])
def test_a_token_of_an_urgent_request_does_not_prove_that_earlier_prompts_were_read(has_priorities, overtaken):
    urgent = {"service_tier": "priority"}
    sampler = sampler_of(job("flex"), job("first", fields=urgent), job("second", fields=urgent, is_answered=True))
    sampler.monitor.settings = SimpleNamespace(engine=SimpleNamespace(priority_scheduling=has_priorities))
    progress = sampler.sample(0.5)
    assert (progress.last_read, progress.overtaken) == ("second", overtaken)
