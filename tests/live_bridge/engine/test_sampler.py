"""What running requests and an engine's metrics prove."""

import json
from types import SimpleNamespace

import pytest

from live_bridge.api.answer_events import AnswerEvents
from live_bridge.api.request import MESSAGES, InFlightRequest, RequestInfo
from live_bridge.engine.adapters import EngineLoad
from live_bridge.engine.progress import StreamProgress
from live_bridge.engine.sampler import ProgressSampler

TEXT = " abc" * 16


def job(name, *, stream=True, path="/v1/completions", **state):
    return InFlightRequest(name, path, [], b"", RequestInfo(100, 100, stream, "m", 1000, 2), 0.0, **state)


def sampler_of(*jobs, load=None):
    executions = {one: SimpleNamespace(start_s=0.0) for one in jobs}
    return ProgressSampler(SimpleNamespace(index=0, executions=executions, progress=StreamProgress(), load=lambda: load))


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
