"""A peer's request costs no more than its offer says."""

from pathlib import Path

import orjson
import pytest

from live_bridge.execution.fields import NO_LIMIT, OTHER_ROUTE, restricted_fields
from tests.live_bridge.fake_peers import Outsider
from tests.live_bridge.real_nodes import ALWAYS, NEVER, Engine, running_nodes, steady

URL = "http://example.invalid/a"


def chat(**part) -> dict:
    return {"messages": [{"role": "user", "content": [part]}]}


@pytest.mark.parametrize(
    ("fields", "names"),
    [
        ({"logprobs": True, "top_logprobs": 20, "tools": [{"type": "function"}], "prompt_logprobs": None}, ""),
        ({"chat_template_kwargs": {"enable_thinking": False}} | chat(image_url={"url": "data:image/png;base64,AA"}), ""),
        (chat(type="tool_use", input={"url": URL, "file": "a.py"}), ""),
        (chat(type="tool_use", input={"file": "long text " * 1000}), "file"),
        ({"prompt_logprobs": 0, "chat_template": "a", "of_next_year": 1}, "prompt_logprobs chat_template of_next_year"),
        ({"chat_template_kwargs": {"chat_template": "a"}}, "chat_template_kwargs"),
        ({"echo": True, "logprobs": 0}, "prompt_logprobs"),
        ({"top_logprobs": -1, "n": "17", "priority": -1, "stop": ["a"] * 33}, "top_logprobs n priority stop"),
        ({"input": [1], "messages": []}, "messages"),
        ({"tools": [{"type": "mcp"}]}, "tools"),
        ({"tools": [{"type": "namespace", "tools": [{"type": "function"}]}], "client_metadata": {"a": "b"}}, ""),
        ({"tools": [{"type": "namespace", "tools": [{"type": "mcp"}]}, {"type": "web_search"}]}, "tools web_search"),
        ({"tools": [{"type": "web_search_preview"}], "modalities": ["audio"]}, "tools modalities"),
        ({"chat_template_kwargs": {"reasoning_effort": "high"}, "prediction": {}, "modalities": ["text"]}, ""),
        ({"prompt_cache_options": {"ttl": "30m", "mode": "explicit", "prewarm": False}}, ""),
        ({"prompt_cache_options": {"prewarm": True}}, "prompt_cache_options"),
        ({"prompt_cache_options": {"comparison_response_id": "resp_1"}}, "prompt_cache_options"),
        (chat(image_url=URL), "media_url"),
        (chat(image_url={"url": URL}, uuid="a"), "media_url uuid"),
        (chat(type="tool_result", content=[{"source": {"type": "url", "url": URL}}]), "media_url"),
        (chat(video_url=URL), "video_url media_url"),
        ({"max_completion_tokens": -1}, NO_LIMIT),
        ({"max_tokens": None, "ignore_eos": True}, f"{NO_LIMIT} ignore_eos"),
    ],
)
def test_what_an_offer_does_not_cover_is_named(fields: dict, names: str) -> None:
    assert restricted_fields("/v1/chat/completions", orjson.dumps({"max_tokens": 8} | fields)) == set(names.split())


@pytest.mark.parametrize("body", [b'{"a":' * 5000, '{"max_tokens":1}'.encode("utf-16")], ids=["deep", "utf-16"])
def test_a_body_that_cannot_be_sized_is_restricted(body: bytes) -> None:
    assert restricted_fields("/v1/completions", body) == {"unreadable_body"}


def test_documents_pass_for_reranking_but_not_their_urls() -> None:
    body = {"query": "a", "documents": {"content": [{"image_url": {"url": URL}}]}}
    assert restricted_fields("/v1/rerank", orjson.dumps(body)) == {OTHER_ROUTE, "media_url"}


@pytest.mark.parametrize(("count", "names"), [(16, []), (17, ["questions"])])
def test_a_decision_may_have_as_many_questions_as_a_chat_has_choices(count: int, names: list[str]) -> None:
    body = {"input": "a", "questions": [{"type": "predicate", "instructions": "b"}] * count}
    assert restricted_fields("/v1/decisions", orjson.dumps(body)) == {OTHER_ROUTE, *names}


async def test_restricted_fields_reach_only_an_executor_that_allows_them(tmp_path: Path) -> None:
    last = {"peers": {"allowed_fields": ["bad_words"], "require_max_tokens": True}}
    async with (
        Engine() as home,
        Engine(model="far") as far,
        running_nodes(tmp_path, [home, far], policy=[ALWAYS, NEVER], last=last, **steady()) as nodes,
    ):
        assert (await nodes.ask(model="far", bad_words=["a"]))[0] == (await nodes.ask(prompt_logprobs=1))[0] == 200
        status, answer, _ = await nodes.ask(model="far", prompt_logprobs=1, max_tokens=None)
        assert status == 400 and answer["error"]["message"].startswith("no_max_tokens, prompt_logprobs: not allowed")
        liar, executor = await Outsider.of(nodes, tmp_path / "liar"), (await nodes.get("/status", 1))["id"]
        await liar.open()
        proof, body = await liar.hold(executor), b'{"prompt":"a","max_tokens":8,"prompt_logprobs":1}'
        status, answer = await liar.work(executor, await liar.offer(executor), proof, body)
        await liar.leave()
        assert status == 400 and b"prompt_logprobs" in answer
        assert len(home.asked) == len(far.asked) == 1
