"""What a node reads off a request: sizes, whether it is streamed; and which requests no engine need see."""

import asyncio
import json
import subprocess
import sys
import time
from typing import Any
from unittest.mock import AsyncMock, Mock

import orjson
import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic import TypeAdapter, ValidationError

from live_bridge.api.auth import ApiKey, TokenBucket
from live_bridge.api.completions import CompletionsHandler
from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.request import (
    EMBEDDINGS,
    FORECAST_HEADER,
    MOST_TOKENS,
    RESPONSES,
    BadRequestError,
    RequestInfo,
    is_true,
    parse_request,
    passed_in,
    passed_out,
    whole_number,
    with_fields,
)
from live_bridge.http.types import Headers, Request
from live_bridge.peers.delegation_server import Offer, _facts
from live_bridge.scheduler.events import RequestArrived
from live_bridge.scheduler.state_machine import Scheduler
from tests.live_bridge.schedulers import NEVER, PATIENT, SLOW, URGENT, context, engine_client_with, runner_of, scheduler

DEFAULT = 1024
CHAT = "/v1/chat/completions"
BETWEEN = 1
SETTINGS = {"api.default_max_tokens": DEFAULT, "peers.max_retries": 0}


def request(body: Any, headers: Headers | None = None, path: str = "/v1/completions") -> Request:
    raw = body if isinstance(body, bytes) else orjson.dumps(body)
    return Request("POST", path, "", headers or [], raw)


def facts(body: Any, headers: Headers | None = None, path: str = "/v1/completions") -> RequestInfo:
    return parse_request(request(body, headers, path), DEFAULT, PATIENT)


def refusal(provider: Scheduler, body: Any, user: ApiKey | None = None) -> tuple[int, Headers, dict[str, Any]]:
    """Send a request to a node that refuses it; returns status, headers and error, and nothing is left of the request."""
    runner, sent, nobody, before = runner_of(provider), Mock(started=False, _path=""), Mock(), dict(provider.slots)
    gateway = CompletionsHandler(context(SETTINGS, runner=runner), nobody, nobody, Mock(own={}, sellers=lambda _: {}))
    asyncio.run(gateway.answer(request(body), sent, user))
    [(status, headers, answer)] = [call.args for call in sent.send.call_args_list]
    assert (runner.jobs, provider.slots) == ({}, before)
    return status, headers, orjson.loads(answer)["error"]


def test_a_request_that_says_nothing_is_forecast_by_the_default() -> None:
    assert facts({}) == RequestInfo(1, DEFAULT, stream=False, model="", most=DEFAULT, tier=PATIENT)


@pytest.mark.parametrize(
    ("named", "tier"),
    [
        *(("priority", URGENT), ("fast", URGENT), ("default", BETWEEN), ("flex", PATIENT)),
        *((other, PATIENT) for other in ("auto", None, "scale", "gold", ["priority"], 7)),
    ],
)
def test_a_request_is_of_the_service_tier_that_it_names_or_of_the_nodes(named: Any, tier: int) -> None:
    assert facts({"service_tier": named}).tier == tier


@pytest.mark.parametrize(("named", "tier"), [("default", PATIENT), ("priority", URGENT)])
def test_a_service_tier_that_is_not_offered_is_served_as_the_nodes(named: str, tier: int) -> None:
    """By a node whose users have no objective for `default`."""
    runner, tiers = runner_of(scheduler(peers=())), []

    async def run(job: InFlightRequest, *_: object) -> None:
        tiers.append(job.facts.tier)
        job.attempt.outcome = "success"

    engine = engine_client_with(run)
    nobody = Mock()
    gateway = CompletionsHandler(context(SETTINGS, runner=runner), engine, nobody, Mock(own={}, context=lambda _: 0))
    asyncio.run(gateway.answer(request({"prompt": "hi", "service_tier": named}), Mock()))
    assert tiers == [tier]


@pytest.mark.promise("R15")
def test_a_request_that_is_rejected_says_when_to_send_it_again_and_costs_no_tokens() -> None:
    busy = scheduler(policy=NEVER, profile=SLOW, max_waiting=1)
    for k in range(4):
        busy.handle(RequestArrived(f"r{k}", PATIENT, 10, 10), 0.0)
    user = ApiKey(b"digest", "alice", 0, None, revoked=False, tokens=TokenBucket(60))
    for tokens in (50, 1000):  # the second one needs a full bucket
        status, headers, error = refusal(busy, {"prompt": "hello", "max_tokens": tokens}, user)
        assert (status, dict(headers)[b"retry-after"], error["type"], error["code"]) == (
            429,
            b"1",
            "rate_limit_error",
            "overloaded",
        )
        assert "limits.max_waiting is 1" in error["message"]
    assert user.tokens and user.tokens.take(20, time.monotonic()) == 0.0
    status, headers, error = refusal(busy, {"prompt": "hello", "max_tokens": 50}, user)
    assert (status, error["type"], error["code"]) == (429, "rate_limit_error", "key_tokens")
    assert 10 <= int(dict(headers)[b"retry-after"]) <= 20 and "60 tokens per minute" in error["message"]


@pytest.mark.parametrize(("stream", "left"), [(True, 970.0), (False, -1010.0)])
def test_a_request_that_is_cancelled_costs_what_was_streamed_or_all_that_it_reserved(stream: bool, left: float) -> None:
    user, nobody = ApiKey(b"digest", "alice", 0, None, revoked=False, tokens=TokenBucket(1000)), Mock()
    began = asyncio.Event()

    async def run(job: InFlightRequest, *_: object) -> None:
        job.tokens = 20 * stream
        began.set()
        await asyncio.Event().wait()

    async def scene() -> None:
        engine = engine_client_with(run)
        gateway = CompletionsHandler(
            context(SETTINGS, runner=runner_of(scheduler())), engine, nobody, Mock(own={}, context=lambda _: 0)
        )
        asked = request({"prompt": "hi", "stream": stream, "max_tokens": 2000})
        task = asyncio.create_task(gateway.answer(asked, Mock(), user))
        await began.wait()
        task.cancel()
        await asyncio.wait((task,))

    asyncio.run(scene())
    assert user.tokens and user.tokens._left == pytest.approx(left, abs=10.0)


def test_a_prompt_of_token_ids_is_counted() -> None:
    assert facts({"prompt": list(range(77))}).prompt == 77


@pytest.mark.parametrize(("path", "name"), [(CHAT, "messages"), (RESPONSES, "input")])
def test_token_ids_beside_a_chat_hide_nothing_of_it(path: str, name: str) -> None:
    assert facts({"prompt": [1], name: [{"role": "user", "content": "x" * 4000}]}, path=path).prompt > 1000


@pytest.mark.parametrize("prompt", ["x" * 400, ["x" * 200, "y" * 197]])
def test_a_prompt_of_text_is_a_token_for_each_four_bytes(prompt: Any) -> None:
    assert facts({"prompt": prompt}).prompt == len(orjson.dumps({"prompt": prompt})) // 4


def test_letters_that_a_client_escapes_count_as_those_that_it_does_not() -> None:
    content = {"prompt": "\u0436" * 400}
    assert facts(json.dumps(content).encode()).prompt == facts(json.dumps(content, ensure_ascii=False).encode()).prompt == 203
    assert facts({"prompt": "\\usepackage" * 100}).prompt == len(orjson.dumps({"prompt": "\\usepackage" * 100})) // 4


def test_a_chat_is_counted_with_all_its_messages() -> None:
    messages = [{"role": "user", "content": "x" * 1000}, {"role": "assistant", "content": "y" * 1000}]
    assert 500 < facts({"messages": messages}, path=CHAT).prompt < 520


@pytest.mark.parametrize(
    "part",
    [
        {"type": "image_url", "image_url": {"url": "x" * 400_000}},
        {"type": "image_url", "image_url": "https://example.org/a.png"},
        {"type": "input_audio", "input_audio": {"data": "x" * 400_000, "format": "wav"}},
        {"type": "image_embeds", "image_embeds": "x" * 400_000},
        {"type": "image_embeds", "image_embeds": {"image_embeds": "x" * 400_000, "image_grid_thw": "x" * 40}},
    ],
)
def test_a_file_in_a_message_counts_alike_whatever_its_size(part: Any) -> None:
    content = [{"type": "text", "text": "x" * 400}, part]
    assert 1100 < facts({"messages": [{"role": "user", "content": content}]}, path=CHAT).prompt < 1150


@pytest.mark.parametrize(
    "item",
    [
        {"role": "user", "content": [{"type": "input_image", "image_url": "x" * 400_000}]},
        {"type": "function_call_output", "call_id": "1", "output": [{"type": "input_image", "image_url": "x" * 400_000}]},
        {"type": "computer_call_output", "call_id": "1", "output": {"type": "computer_screenshot", "image_url": "x" * 400_000}},
    ],
)
def test_a_file_counts_alike_wherever_it_is(item: Any) -> None:
    assert 1000 < facts({"input": [{"role": "user", "content": "hi"}, item]}, path=RESPONSES).prompt < 1060
    assert 1000 < facts({"prompt_embeds": "x" * 400_000}).prompt < 1010


@pytest.mark.parametrize(
    ("body", "forecast"),
    [
        ({"max_tokens": 7}, 7),
        ({"max_completion_tokens": 9}, 9),
        ({"max_completion_tokens": 9, "max_tokens": 7}, 9),
        ({"max_tokens": None}, DEFAULT),
        ({"max_tokens": 7, "n": 3}, 21),
        ({"n": 3}, 3 * DEFAULT),
        ({"max_tokens": 7, "n": None}, 7),
        ({"max_tokens": 0, "echo": True}, 1),  # the prompt alone: what an engine makes of that is its own business
        ({"max_completion_tokens": 1, "max_tokens": 9}, 9),  # which one counts is the engine's business
        ({"max_tokens": 7, "n": 3, "prompt": ["a", "b"]}, 42),
        ({"max_tokens": 7, "prompt": [1, 2, 3]}, 7),
        ({"max_tokens": MOST_TOKENS}, MOST_TOKENS),
        ({"max_tokens": MOST_TOKENS + 1, "n": 3}, MOST_TOKENS),
        *(({"max_tokens": content}, 256) for content in (256.0, "256", "256.0", " 256 ")),
        *(({"max_tokens": content}, DEFAULT) for content in (-1, 7.5, "many", [1], {}, float("inf"), "nan")),
        *(({"max_tokens": 7, "n": content}, 7) for content in (-1, [2], {}, "x")),
        ({"max_tokens": 7, "n": "2"}, 14),
    ],
)
def test_the_forecast_is_what_may_come_at_most(body: Any, forecast: int) -> None:
    assert facts(body).forecast == forecast


def test_an_answer_of_responses_is_limited_by_its_own_field() -> None:
    assert facts({"input": "why?", "max_output_tokens": 9, "max_tokens": 7}, path=RESPONSES).forecast == 9
    assert facts({"input": "why?"}, path=RESPONSES).forecast == DEFAULT


@pytest.mark.parametrize("name", ["previous_response_id", "background"])
def test_a_peer_cannot_use_the_stored_responses_of_a_node(name: str) -> None:
    offer = Offer("id", PATIENT, 5, 5, 1.0, 5, 0)
    assert [type(_facts(request({name: value}, path=RESPONSES), offer)) for value in ("resp_1", None)] == [str, RequestInfo]


def test_an_image_in_a_message_counts_as_one_file() -> None:
    image = {"type": "image", "source": {"type": "base64", "media_type": "image/png", "data": "A" * 100_000}}
    assert 1000 < facts({"messages": [{"content": [image]}]}, path="/v1/messages").prompt < 1050


@pytest.mark.parametrize(
    ("settings", "tier", "is_patient"),
    [
        *(({}, "auto", True), ({}, "default", True), ({}, "flex", False), ({"slo_s.priority": 9}, None, True)),
        *(({"slo_s": {"flex": 9}}, None, False), ({"service_tier": "flex"}, None, False)),
        ({"slo_s.flex": 9, "limits.reject_late": False}, None, True),
    ],
)
@pytest.mark.promise("R15")
async def test_a_request_has_a_deadline_only_if_somebody_asked_for_one(settings: Any, tier: str | None, is_patient: bool) -> None:
    lines: list[Any] = []
    node = context(settings, runner=runner_of(scheduler(peers=()), write=lines.append))
    engine = engine_client_with(AsyncMock(side_effect=lambda job, *_: setattr(job.attempt, "outcome", "success")))
    await CompletionsHandler(node, engine, Mock(), Mock(own={}, context=lambda _: 0)).answer(
        request({"service_tier": tier}), Mock()
    )
    assert RequestArrived(*lines[0][1][1:]).is_patient == is_patient


def test_an_embedding_is_its_input_and_one_step() -> None:
    assert facts({"input": list(range(77)), "max_tokens": 500}, path=EMBEDDINGS)[:2] == (77, 1)
    assert facts({"input": ["x" * 200, "y" * 200]}, path=EMBEDDINGS)[:2] == (104, 1)


def test_a_client_that_knows_better_is_believed() -> None:
    assert facts({"max_tokens": 500}, [(FORECAST_HEADER, b"33")])[1:5:3] == (33, 500)


@pytest.mark.parametrize("hint", [b"", b"0", b"-1", b"3.5", b"many", b"1" * 9, b"\xb2", b"1e3", b" 7"])
def test_a_forecast_that_is_no_number_of_tokens_is_refused(hint: bytes) -> None:
    with pytest.raises(BadRequestError, match=r"x-expected-output-tokens: must be an integer in \[1, 10000000\]"):
        facts({}, [(FORECAST_HEADER, hint)])


@pytest.mark.parametrize(
    ("given", "stream"),
    [
        *((given, True) for given in (True, "true", "True", "on", 1, 1.0, "1")),
        *((given, False) for given in (False, None, "false", "no", 0, "maybe", 2, [1])),
    ],
)
def test_a_stream_is_one_when_it_is_asked_for(given: Any, stream: bool) -> None:
    assert facts({"stream": given}).stream is stream


NUMBERS = st.integers() | st.floats() | st.booleans() | st.none() | st.text("0123456789.-+ _ex", max_size=8) | st.text(max_size=4)


@given(NUMBERS | NUMBERS.map(str))
@pytest.mark.long
def test_numbers_and_flags_are_read_as_engines_read_them(given: Any) -> None:
    """Python's engines take a request by pydantic."""
    for kind, read in ((int, whole_number), (bool, is_true)):
        try:
            expected = TypeAdapter(kind).validate_python(given)
        except ValidationError:
            continue
        assert read(given) == pytest.approx(expected, rel=1e-9)


@pytest.mark.parametrize(("given", "model"), [("a/b", "a/b"), (None, ""), (["a"], ""), (7, "")])
def test_the_model_is_named(given: Any, model: str) -> None:
    assert facts({"model": given}).model == model


NO_OBJECT = (b"", b"{", b"NaN", b"\xff", b"[]", b"null", b'"x"', b"[" * 100_000, b'{"a": 1} b', b"{}")


@pytest.mark.parametrize("body", NO_OBJECT)
def test_what_no_engine_can_read_is_the_engines_to_refuse(body: bytes) -> None:
    found = facts(body)
    assert (found.stream, found.model, found.most) == (False, "", DEFAULT)
    assert with_fields(body, b'"priority":1') == body


@pytest.mark.parametrize("odd", ["NaN", "Infinity", "1e999", '"\\ud83d"'])
def test_what_engines_read_is_read(odd: str) -> None:
    assert facts(f'{{"max_tokens": 7, "stream": true, "odd": {odd}}}'.encode())[1:3] == (7, True)


@given(st.binary(max_size=64) | st.recursive(st.none() | st.integers() | st.text(), st.lists).map(lambda x: str(x).encode()))
def test_whatever_is_sent_is_read(body: bytes) -> None:
    found = facts(body)
    assert found.prompt >= 1 and found.forecast >= 1


def test_an_engine_gets_json_and_no_headers_of_one_hop() -> None:
    sent = [
        (b"content-type", b"application/x-www-form-urlencoded"),
        (b"connection", b"Upgrade, HTTP2-Settings,x-one"),
        (b"http2-settings", b"AAEA"),
        (b"x-one", b"1"),
        (b"x-two", b"2"),
    ]
    assert passed_in(sent) == [(b"content-type", b"application/json"), (b"x-two", b"2")]
    assert passed_in([]) == [(b"content-type", b"application/json")]
    answered = [(b"connection", b"x-one"), (b"x-one", b"1"), (b"access-control-allow-origin", b"*"), (b"x-two", b"2")]
    assert passed_out(answered) == [(b"x-two", b"2")]


@pytest.mark.long
@pytest.mark.linux
def test_a_large_body_is_parsed_under_a_memory_limit() -> None:
    program = """
import re, resource
from live_bridge.execution.request import with_fields
body = b'{"prompt":"%b"}' % (b"a" * (32 << 20))
used = int(re.search(r"VmData:\\s*(\\d+)", open("/proc/self/status").read())[1]) << 10
resource.setrlimit(resource.RLIMIT_DATA, (used + 4 * len(body),) * 2)
assert with_fields(body, b'"n":1').endswith(b'a","n":1}')
"""
    subprocess.run([sys.executable, "-c", program], check=True)
