"""What works against an engine works through one node and through two, with the same result: SmolLM2 on real engines."""

import asyncio
import json
import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import AsyncExitStack, contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import httpx
import pytest

from benchmarks.gateway import servers
from benchmarks.live.engines import download
from live_bridge.api.engine_routes import CLOSED, PASSED
from live_bridge.execution.request import PATHS, ROUTES
from tests.live_bridge.real_nodes import ALWAYS, NEVER, PATIENCE_S, running_nodes, steady
from tests.live_bridge.streams import events_of
from tests.live_bridge.vllm.servers import CLIENTS, FOLDER, PYTHON, ROOT, reason_to_skip, serving

pytestmark = [pytest.mark.live, pytest.mark.promise("V2")]
MODEL = "HuggingFaceTB/SmolLM2-135M-Instruct"
CHAT, TEXT, RESPONSES, MESSAGES = "/v1/chat/completions", "/v1/completions", "/v1/responses", "/v1/messages"
TALK = [{"role": "user", "content": "Name a city."}]
USUAL: dict[str, dict[str, Any]] = {
    CHAT: {"messages": [{"role": "system", "content": "Hi"}, *TALK], "max_tokens": 4, "temperature": 0},
    TEXT: {"prompt": "Paris is", "max_tokens": 4, "temperature": 0},
    RESPONSES: {"instructions": "Hi", "input": "Name a city.", "max_output_tokens": 4, "temperature": 0, "store": False},
    MESSAGES: {"system": "Hi", "messages": TALK, "max_tokens": 4, "temperature": 0},
}
SCHEMA = {"type": "object", "properties": {"a": {"type": "boolean"}}, "required": ["a"], "additionalProperties": False}
FUNCTION = {"name": "f", "parameters": SCHEMA}
ON = {"include_usage": True}
EITHER_WAY = {
    "chat": (CHAT, {}),
    "chat n": (CHAT, {"n": 2, "temperature": 1, "seed": 1}),
    "chat logprobs": (CHAT, {"logprobs": True, "top_logprobs": 2}),
    "chat tool": (
        CHAT,
        {
            "tools": [{"type": "function", "function": FUNCTION}],
            "tool_choice": {"type": "function", "function": {"name": "f"}},
            "max_tokens": 12,
        },
    ),
    "chat schema": (CHAT, {"response_format": {"type": "json_schema", "json_schema": {"name": "s", "schema": SCHEMA}}}),
    "chat wrong": (CHAT, {"messages": 7}),
    "chat too long": (CHAT, {"max_tokens": 99_999}),
    "text": (TEXT, {}),
    "text echo": (TEXT, {"echo": True, "logprobs": 1}),
    "text wrong": (TEXT, {"temperature": -1}),
    "responses": (RESPONSES, {}),
    "responses tool": (RESPONSES, {"tools": [{"type": "function", **FUNCTION}]}),
    "responses wrong": (RESPONSES, {"previous_response_id": "resp_0"}),
    "messages": (MESSAGES, {}),
    "messages tool": (
        MESSAGES,
        {"tools": [{"name": "f", "input_schema": SCHEMA}], "tool_choice": {"type": "tool", "name": "f"}, "max_tokens": 12},
    ),
    "messages wrong": (MESSAGES, {"max_tokens": 0}),
}
CASES: dict[str, tuple[str, dict[str, Any] | None]] = {
    **EITHER_WAY,
    **{f"{name} stream": (path, more | {"stream": True}) for name, (path, more) in EITHER_WAY.items()},
    "chat usage": (CHAT, {"stream": True, "stream_options": ON}),
    "chat no usage": (CHAT, {"stream": True, "stream_options": {"include_usage": False}}),
    "chat all usage": (CHAT, {"stream": True, "stream_options": ON | {"continuous_usage_stats": True}}),
    "chat usage wrong": (CHAT, {"stream": True, "stream_options": {"include_usage": "maybe"}}),
    "text usage": (TEXT, {"stream": True, "stream_options": ON}),
    "batch": (f"{CHAT}/batch", USUAL[CHAT] | {"messages": [TALK]}),
    "invocations": ("/invocations", USUAL[TEXT] | {"stream": True}),
    "count": (f"{MESSAGES}/count_tokens?beta=true", {"messages": TALK}),
    "tokenize": ("/tokenize", {"prompt": "Paris is"}),
    "detokenize": ("/detokenize", {"tokens": [100, 200]}),
    "version": ("/version", None),
    "stored wrong": (f"{RESPONSES}/resp_0", None),
    "embeddings wrong": ("/v1/embeddings", {"input": "a"}),  # for this model
}
CHATS = ["chat", "chat stream", "chat usage", "chat no usage", "chat schema stream", "chat wrong stream"]
BY_ROUTE = [name for name in CASES if not {"n", "logprobs", "tool", "schema", "echo", "usage"} & set(name.split())]
"""Without the cases that differ from another only by fields of the request."""
VARYING = {"id", "item_id", "call_id", "request_id", "created", "created_at", "completed_at", "timings"}
"""Ids and times."""


@pytest.fixture(scope="module")
def model() -> Path:
    if reason := reason_to_skip():
        pytest.skip(reason)
    return Path(download(MODEL, PYTHON))


@contextmanager
def three_ways(url: str, folder: Path, kind: str = "auto", *, lacks_model: bool = False) -> Iterator[list[str]]:
    """URLs of an engine, of a node before it, and of a node that sends all its work to that one, or lacks the model."""
    settings = steady(initial_credit=5000)
    settings["engine"] |= {"kind": kind, "metrics_interval_s": 2.0}  # each reading takes CPU time from the engine
    settings["peers"] = {"allowed_fields": ["prompt_logprobs"]}  # for "text echo"
    settings |= {"policy": [NEVER, NEVER], "last": {"engine": {"kind": "fake"}}} if lacks_model else {"policy": [ALWAYS, NEVER]}
    with asyncio.Runner() as runner:
        stack = AsyncExitStack()
        nodes = running_nodes(folder, [SimpleNamespace(url=url)] * 2, **settings)
        try:
            urls = runner.run(stack.enter_async_context(nodes)).urls
            yield [url, *(urls if lacks_model else reversed(urls))]
        finally:
            runner.run(stack.aclose())


@pytest.fixture(scope="module")
def vllm(model: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[str]]:
    folder = tmp_path_factory.mktemp("smollm")
    words = ["--max-model-len", "512", "--max-num-batched-tokens", "512", "--no-enable-prefix-caching"]
    words += ["--enable-auto-tool-choice", "--tool-call-parser", "hermes"]
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("VLLM_ENABLE_RESPONSES_API_STORE", "1")
        patch.setenv("VLLM_SERVER_DEV_MODE", "1")  # so that it lists the routes that administer it
        with serving(model, folder / "engine.log", words) as url:
            patch.undo()
            with three_ways(url, folder) as urls:
                yield urls


def parsed(text: str) -> Any:
    text = re.sub(r"<dict of \d+ items>", "<dict>", text)  # an error counts the request's fields, and a seller adds its cache salt
    try:
        return json.loads(text, object_hook=lambda fields: fields | dict.fromkeys(VARYING & fields.keys()))
    except ValueError:
        return text


def ask(url: str, path: str, more: dict[str, Any] | None) -> httpx.Response:
    body = None if more is None else {"model": "m"} | USUAL.get(path, {}) | more
    return httpx.request("GET" if more is None else "POST", url + path, json=body, timeout=2 * PATIENCE_S)


def result(reply: httpx.Response) -> tuple[int, str | None, list[Any]]:
    events = [(event.name, parsed(event.data)) for event in events_of(reply.content)]
    return reply.status_code, reply.headers.get("content-type"), events or [parsed(reply.text)]


def by_choice(event: Any) -> int:
    match event:
        case (_, {"choices": [{"index": index}]}):
            return index
    return 1000


def compare(urls: list[str], path: str, more: dict[str, Any] | None) -> httpx.Response:
    """Assert that all ways give the same result; return the response through two nodes."""
    for _ in range(8):  # on a busy machine vLLM joins tokens into one event
        replies = [ask(url, path, more) for url in urls]
        direct, one, two = results = [result(reply) for reply in replies]
        for *_, events in results if "n" in (more or {}) else ():  # choices take turns as they happen to
            events.sort(key=by_choice)
        if direct == one == two or not (more or {}).get("stream"):
            break
    assert one == direct
    assert two == direct
    if path in PATHS and replies[0].is_success:
        assert replies[2].headers["x-served-by"] == replies[1].headers["x-served-by"], "it was delegated"
    return replies[2]


@pytest.mark.parametrize("name", CASES)
def test_vllm_answers_alike_directly_and_through_nodes(vllm: list[str], name: str) -> None:
    reply = compare(vllm, *CASES[name])
    assert reply.is_error == ("wrong" in name or "too long" in name), reply.text


def test_each_route_of_vllm_is_passed_or_closed_on_purpose(vllm: list[str]) -> None:
    paths = ask(vllm[0], "/openapi.json", None).json()["paths"]
    listed = {(method.upper(), path) for path, methods in paths.items() for method in methods}
    own = {*(("POST", path) for path in PATHS), *(("GET", path) for path in ("/health", "/metrics", "/v1/models"))}
    assert {path for _, path in listed - own - set(PASSED)} - CLOSED == set()
    for method, path in PASSED:  # most refuse an empty request, or this model
        compare(vllm, path.format(response_id="resp_0"), {} if method == "POST" else None)
    assert "/sleep" in paths and ask(vllm[1], "/sleep", {}).status_code == 403


@pytest.mark.parametrize("names", [BY_ROUTE, pytest.param(CASES, marks=pytest.mark.slow)], ids=["by route", "all cases"])
def test_every_route_answers_alike_when_only_a_peer_serves_the_model(vllm: list[str], tmp_path: Path, names) -> None:
    cases = [CASES[name] for name in names if CASES[name][1] is not None and not name.startswith("responses wrong")]
    with three_ways(vllm[0], tmp_path, lacks_model=True) as urls:
        for path, more in (*cases, *((path, {}) for path in ROUTES)):
            compare(urls, path, more)
        assert ask(urls[2], *CASES["responses wrong"]).status_code == 400, "peers store no response"


def test_a_stored_response_is_read_and_continued_at_the_node_that_was_asked(vllm: list[str]) -> None:
    first = ask(vllm[2], RESPONSES, {"store": True})
    second = ask(vllm[2], RESPONSES, {"previous_response_id": first.json()["id"]})
    assert first.headers["x-served-by"] == second.headers["x-served-by"] == ask(vllm[2], "/status", None).json()["id"]
    assert second.json()["usage"]["input_tokens"] > first.json()["usage"]["total_tokens"]
    assert compare(vllm, f"{RESPONSES}/{first.json()['id']}", None).json() == first.json()


@pytest.mark.parametrize("client", ["openai-chat", "anthropic", "openai-agents"])
def test_a_client_gets_the_same_text_each_way(vllm: list[str], client: str) -> None:
    if not CLIENTS.exists():
        pytest.skip(f"{CLIENTS} does not exist; `make clients` makes it")
    words = [CLIENTS, FOLDER / "chat.py", client, ",".join(vllm), "m"]
    lines = subprocess.run(words, stdout=subprocess.PIPE, text=True, timeout=4 * PATIENCE_S, check=True).stdout.splitlines()
    assert len(lines) >= 6 and lines == lines[: len(lines) // 3] * 3


@pytest.mark.parametrize("kind", ["auto", pytest.param("vllm", marks=pytest.mark.slow)])
def test_chats_are_alike_behind_vllm_router(vllm: list[str], tmp_path: Path, kind: str) -> None:
    with servers.server("vllm-router", vllm[0]) as router, three_ways(router.url, tmp_path, kind) as urls:
        for name in CHATS if kind == "vllm" else CHATS[:2]:
            assert compare(urls, *CASES[name]).is_error == ("wrong" in name)


def test_llama_server_is_detected_and_chats_are_alike(model: Path, tmp_path: Path) -> None:
    program = shutil.which("llama-server", path=f"{ROOT / '.venv-llama' / 'bin'}{os.pathsep}{os.environ['PATH']}")
    if program is None or not CLIENTS.exists():
        pytest.skip("needs llama-server and the package gguf; `make llama clients` installs them")
    subprocess.run([CLIENTS, FOLDER / "make_gguf.py", model, tmp_path / "m.gguf"], check=True)
    args = [program, "-m", str(tmp_path / "m.gguf"), "--alias", "m", "--port", "{port}", "-c", "1024", "-np", "2", "-t", "1"]
    with servers.running(args) as server, three_ways(server.url, tmp_path) as urls:
        for name in CHATS:
            assert compare(urls, CHAT, CASES[name][1] | {"cache_prompt": False}).is_error == ("wrong" in name)
        assert "Paris" in ask(urls[1], TEXT, {"model": "any name", "prompt": "The capital of France is"}).text
    events = (tmp_path / "n1" / "data" / "event_log.jsonl").read_text()
    assert '["EngineSize",64,512,0]' in events and '{"max_num_seqs":2}' in events, "as its slots say"
    (tmp_path / "m.gguf").unlink()
