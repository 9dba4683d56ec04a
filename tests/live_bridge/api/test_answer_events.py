"""What a client receives of a stream, how many tokens it holds, and which errors an engine reports in it."""

import json
import random
from collections.abc import Iterable
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from openai._streaming import SSEDecoder

from live_bridge.execution.answer_events import MOST_CHOICES, AnswerEvents, error_in
from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.request import (
    ALL_USAGE,
    LAST_USAGE,
    NO_LAST_USAGE,
    NO_USAGE,
    RESPONSES,
    RequestInfo,
    ask_usage,
    estimate_prompt,
    parse_request,
)
from live_bridge.execution.usage import token_counts
from live_bridge.http.types import Request
from live_bridge.peers.delegation_client import _body_for_peer
from tests.live_bridge.streams import cuts
from wwwserve.market.engine_model import BLOCK_TOKENS

DONE = b"data: [DONE]\n\n"


def reader(usage: int = ALL_USAGE, path: str = "/v1/chat/completions") -> tuple[InFlightRequest, AnswerEvents]:
    job = InFlightRequest("1", path, [], b"", RequestInfo(1, 1, stream=True, model="", most=1, tier=0), 0.0)
    return job, AnswerEvents(job, usage)


def event(**content: Any) -> bytes:
    return b"data: %b\n\n" % json.dumps(content, separators=(",", ":")).encode()


def delta_event(text: str, tokens: int | None = None, index: int = 0, **delta: Any) -> bytes:
    usage = {} if tokens is None else {"usage": {"completion_tokens": tokens, "prompt_tokens_details": {"cached_tokens": 1}}}
    choice = {"index": index, "delta": {"content": text, **delta}, "finish_reason": None}
    return event(id="c", choices=[choice], **usage)


@pytest.mark.parametrize(
    ("usage", "wanted"),
    [
        (
            NO_USAGE,
            delta_event("one two three")
            + delta_event("x", index=1)
            + delta_event('four, "usage": {"completion_tokens": 99}')
            + DONE,
        ),
        (
            LAST_USAGE,
            delta_event("one two three")
            + delta_event("x", index=1)
            + delta_event('four, "usage": {"completion_tokens": 99}')
            + event(choices=[], usage={"completion_tokens": 6})
            + DONE,
        ),
    ],
)
def test_tokens_are_those_that_the_engine_counts_and_clients_see_only_what_they_asked_for(usage: int, wanted: bytes) -> None:
    job, events = reader(usage)
    assert events.feed(delta_event("one two three", 3)) and job.tokens == 3
    out = delta_event("one two three") + events.feed(delta_event("x", 1, index=1))
    assert job.tokens == 4, "each choice is counted for itself"
    out += events.feed(delta_event('four, "usage": {"completion_tokens": 99}', 5))
    assert job.tokens == 6
    out += events.feed(event(choices=[], usage={"completion_tokens": 6}) + DONE) + events.finish()
    assert (out, job.tokens) == (wanted, 6)


def test_without_its_counts_each_event_with_output_is_a_token_until_the_last_one_tells() -> None:
    job, events = reader()
    raw = delta_event("", role="assistant") + delta_event("a") + b": ping\n\n" + delta_event("b")
    assert events.feed(raw) == raw and job.tokens == 2
    last = event(choices=[], usage={"completion_tokens": 9})
    assert events.feed(last) == last and job.tokens == 9


def as_openai(pieces: Iterable[bytes]) -> list[tuple[str | None, Any]]:
    """Read a stream as OpenAI's client does."""
    found = SSEDecoder().iter_bytes(iter(pieces))
    return [(one.event, json.loads(one.data) if one.data.startswith("{") else one.data) for one in found]


CHUNKS = st.builds(
    lambda text, index, escaped: json.dumps(
        {"id": "c", "choices": [{"index": index, "delta": {"content": text}}]}, ensure_ascii=escaped
    ),
    st.text(min_size=1, max_size=8) | st.sampled_from(['"usage": {"completion_tokens": 9}', "data: [DONE]\n\n", "error"]),
    st.integers(0, 2),
    st.booleans(),
)


@given(
    chunks=st.lists(st.tuples(CHUNKS, st.integers(0, 5), st.sampled_from(["", ": ping\n\n", "event: x\n", ":\n"])), min_size=1),
    end=st.sampled_from(["\n", "\r\n"]),
    usage=st.sampled_from([NO_USAGE, LAST_USAGE, ALL_USAGE]),
    chance=st.randoms(use_true_random=False),
)
@pytest.mark.long
def test_openais_client_reads_the_engines_events_and_the_node_its_tokens(
    chunks: list[tuple[str, int, str]], end: str, usage: int, chance: random.Random
) -> None:
    used, raw, plain = [0, 0, 0], "", ""
    for chunk, tokens, before in chunks:
        index = json.loads(chunk)["choices"][0]["index"]
        used[index] += tokens
        counted = f'{chunk[:-1]}, "usage": {{"prompt_tokens": 1, "completion_tokens": {used[index]}}}}}'
        raw += f"{before}data: {counted}\n\n"
        plain += f"{before}data: {counted if usage == ALL_USAGE else chunk}\n\n"
    last = f'data: {{"choices": [], "usage": {{"completion_tokens": {sum(used)}}}}}\n\n'
    raw, plain = raw + last + "data: [DONE]\n\n", plain + last * (usage != NO_USAGE) + "data: [DONE]\n\n"
    sent, sizes = raw.replace("\n", end).encode(), iter(lambda: chance.choice([1, 7, 50, 4000]), 0)
    job, events = reader(usage)
    out = [events.feed(piece) for piece in cuts(sent, sizes)]
    assert as_openai([*out, events.finish()]) == as_openai([plain.encode()])
    assert job.tokens == sum(used) and events.error is None


@pytest.mark.parametrize(
    "first",
    [
        b": keep-alive\n\n",
        event(choices=[{"index": 0, "delta": {"role": "assistant", "content": ""}, "finish_reason": None}]),
        event(choices=[{"index": 0, "text": "", "logprobs": None, "finish_reason": None}]),
        b"event: response.created\n" + event(type="response.created", response={"error": None}),
    ],
    ids=["comment", "role", "no text", "created"],
)
def test_nothing_is_sent_before_the_first_output_so_that_another_engine_can_begin(first: bytes) -> None:
    job, events = reader()
    assert events.feed(first) == b"" and not events.began
    assert events.feed(event(error={"message": "dead", "code": 500}) + DONE) == b""
    assert events.error is not None and (events.error.status, events.began, job.tokens) == (500, False, 0)
    _, events = reader()
    assert events.feed(first) + events.feed(delta_event("a")) == first + delta_event("a")


def test_an_error_behind_the_first_output_ends_the_answer_there() -> None:
    job, events = reader()
    assert events.feed(delta_event("a") + delta_event("error")) == delta_event("a") + delta_event("error") and events.error is None
    assert events.feed(delta_event("b") + event(error={"message": "dead", "code": 500}) + DONE) == delta_event("b")
    assert events.error is not None and job.tokens == 3


@pytest.mark.parametrize("raw", [b"", b": ping\n\n", delta_event("")])
def test_a_stream_without_an_answer_is_an_error(raw: bytes) -> None:
    _, events = reader()
    assert events.feed(raw) + events.finish() == b""
    assert events.error is not None and events.error.status == 502


@pytest.mark.parametrize(
    ("content", "status"),
    [
        ({"error": {"message": "x", "type": "InternalServerError", "code": 500}}, 500),  # vLLM
        ({"error": {"object": "error", "message": "x", "type": "BadRequestError", "code": 400}}, 400),  # SGLang
        ({"error": {"message": "x", "type": "invalid_request_error", "code": "context_length_exceeded"}}, 400),
        ({"error": {"message": "x", "type": "exceed_context_size_error", "code": 400}}, 400),  # llama.cpp
        ({"error": "out of memory"}, 500),
        ({"object": "error", "message": "x", "code": 404}, 404),
        ({"type": "error", "code": "server_error", "message": "x"}, 500),
        ({"type": "response.failed", "response": {"error": {"code": "server_error", "message": "x"}}}, 500),
        ({"type": "response.completed", "response": {"error": None}}, None),
        ({"choices": [{"text": "error", "finish_reason": "error"}]}, None),
        (["error"], None),
    ],
)
def test_errors_are_found_in_every_form_that_engines_have(content: Any, status: int | None) -> None:
    error = error_in(json.dumps(content).encode())
    assert (error and error.status) == status
    if error is not None:
        assert json.loads(error.body)["error"]


def test_llama_cpp_writes_errors_as_a_field() -> None:
    _, events = reader()
    assert events.feed(b'error: {"code":500,"message":"x","type":"server_error"}\n\n') == b""
    assert events.error is not None and json.loads(events.error.body)["error"]["message"] == "x"


def test_a_response_is_counted_by_its_deltas_and_then_by_its_usage() -> None:
    job, events = reader(path=RESPONSES)
    events.feed(b"event: response.output_text.delta\n" + event(type="response.output_text.delta", delta="one two"))
    assert job.tokens == 1
    events.feed(
        b"event: response.completed\n" + event(type="response.completed", response={"id": "r", "usage": {"output_tokens": 2}})
    )
    assert job.tokens == 2


@pytest.mark.parametrize("options", [{}, {"stream_options": None}, {"stream_options": {"include_usage": False, "other": True}}])
def test_usage_is_asked_for_once_with_a_boolean_and_peers_get_the_size_that_was_offered(options: dict[str, Any]) -> None:
    asked = {"prompt": ["é"] * 99, "stream": True, "seed": 2**70} | options
    request = Request("POST", "/v1/completions", "", [], json.dumps(asked, indent=4).encode())
    job = InFlightRequest.of("1", request, parse_request(request, 1, 0), 0.0)
    body, _ = _body_for_peer(job, "final")
    assert json.loads(body) == asked | {"stream_options": (options.get("stream_options") or {}) | {"include_usage": True}}
    assert body.count(b"stream_options") == 1 and json.loads(body)["stream_options"]["include_usage"] is True
    assert abs(estimate_prompt("", body) - job.facts.prompt) <= BLOCK_TOKENS
    assert ask_usage(job.body, NO_USAGE, "none") == ask_usage(job.body, LAST_USAGE, "final") == (job.body, ALL_USAGE)


def test_a_stream_is_what_it_would_be_had_the_node_not_asked_for_usage() -> None:
    choices, usage = [{"finish_reason": "stop"}], {"a": {"b": {}}, "prompt_tokens": 7, "completion_tokens": 5}
    last = event(usage=usage, choices=[], system_fingerprint="v1")
    job, events = reader(NO_LAST_USAGE)
    assert events.feed(event(choices=choices) + last + DONE) == event(choices=choices, system_fingerprint="v1") + DONE
    assert (job.prompt_tokens, job.tokens) == (7, 5)
    forced = event(choices=choices, usage=usage) + last + DONE  # by vLLM's --enable-force-include-usage
    assert reader(NO_LAST_USAGE)[1].feed(forced) == forced


@pytest.mark.parametrize(
    ("path", "begun", "end"),
    [
        ("/v1/chat/completions", delta_event("a"), DONE),
        (
            "/v1/chat/completions",
            delta_event("a") + event(choices=[{"index": 1, "finish_reason": "stop"}]),
            event(choices=[{"finish_reason": "stop"}]),
        ),
        (RESPONSES, event(type="response.created") + event(type="response.output_text.delta"), event(type="response.incomplete")),
        ("/v1/messages", event(type="message_start") + event(type="content_block_delta"), event(type="message_stop")),
    ],
    ids=["done", "two choices", "responses", "messages"],
)
def test_a_stream_without_its_end_is_an_error(path: str, begun: bytes, end: bytes) -> None:
    for rest in (b"", end[:9], end):
        _, events = reader(NO_LAST_USAGE, path)
        assert events.feed(begun + rest) + events.finish() == begun + end * (rest == end)
        assert (events.error is None) == (rest == end)


def test_a_peer_cannot_fill_the_memory_with_greetings_or_choices() -> None:
    job, events = reader()
    sent = sum(len(events.feed(b": not yet" * 100 + b"\n\n")) for _ in range(1000))
    assert sent > 800_000 and len(events._held) == 0
    for index in range(5000):
        events.feed(delta_event("x", 1, index))
    assert len(events._used) == job.tokens == MOST_CHOICES


def test_the_prompt_of_a_message_includes_its_cached_tokens() -> None:
    usage = {"input_tokens": 8, "output_tokens": 1, "cache_creation_input_tokens": 92, "cache_read_input_tokens": 400}
    job, events = reader(path="/v1/messages")
    events.feed(event(type="message_start", message={"usage": usage}) + event(type="message_delta", usage={"output_tokens": 5}))
    assert (job.prompt_tokens, job.tokens) == (500, 5)
    assert token_counts(json.dumps({"usage": usage}).encode()) == (500, 1)
