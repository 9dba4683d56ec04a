"""The `openai` Python client, as users have it, gets from a node what it gets from the engine itself, over one hop and two."""

import asyncio
from collections import Counter
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import pytest

from tests.live_bridge.api.helpers import MESSAGES, TOKENS, as_vllm, user_of
from tests.live_bridge.real_nodes import (
    ALWAYS,
    NEVER,
    PATIENCE_S,
    Engine,
    broken_off,
    running_nodes,
    silent,
    status,
    steady,
    stream,
)

if TYPE_CHECKING:  # it takes a second to load, which only these tests need wait for
    from openai import AsyncOpenAI

PARAMETERS = {"type": "object", "properties": {"q": {"type": "string"}}}
TOOLS = [{"type": "function", "function": {"name": "look_up", "parameters": PARAMETERS}}]


class Ask(NamedTuple):
    """What a user asks for."""

    chat: bool
    fields: dict[str, Any]


EXTRA = {"extra_body": {"top_k": 5, "ignore_eos": True, "guided": {"x": [1.5, None]}}, "seed": 7, "temperature": 0.0}
WHOLE = [
    Ask(True, {}),
    Ask(True, {"logprobs": True, "top_logprobs": 2}),
    Ask(True, {"n": 3, "logprobs": True}),
    Ask(True, {"tools": TOOLS, "tool_choice": "auto"} | EXTRA),
    Ask(False, {}),
    Ask(False, {"logprobs": 1, "n": 2}),
    Ask(False, {"prompt": [5, 6, 7]} | EXTRA),
]
ASKS = [
    Ask(ask.chat, ask.fields | more)
    for ask in WHOLE
    for more in ({}, {"stream": True}, {"stream": True, "stream_options": {"include_usage": True}})
]


async def begin(user: "AsyncOpenAI", ask: Ask) -> Any:
    """Ask, as the client's documentation has it."""
    if ask.chat:
        return await user.chat.completions.create(**{"model": "stub", "messages": MESSAGES, "max_tokens": 8} | ask.fields)
    return await user.completions.create(**{"model": "stub", "prompt": "Es war", "max_tokens": 8} | ask.fields)


async def told(user: "AsyncOpenAI", ask: Ask) -> list[Any]:
    """All that the client makes of the answer."""
    from openai import AsyncStream

    answer = await begin(user, ask)
    if isinstance(answer, AsyncStream):
        return [event.model_dump() async for event in answer]
    return [answer.model_dump()]


def check_that_all_was_told(ask: Ask, answers: list[Any]) -> None:
    """See that the scripted engine has given what was asked for, so that equal answers are not equally empty."""
    pieces = [choice for answer in answers for choice in answer["choices"]]
    content = [choice.get("text") or (choice.get("message") or choice.get("delta") or {}).get("content") or "" for choice in pieces]
    wanted = ask.fields.get("n", 1)
    assert "".join(content) == "".join(TOKENS) * wanted or Counter("".join(content)) == Counter("".join(TOKENS) * wanted)
    assert {choice["index"] for choice in pieces} == set(range(wanted))
    assert all(bool(choice["logprobs"]) == bool(ask.fields.get("logprobs")) for choice in pieces)
    if "tools" in ask.fields:
        assert "look_up" in str(pieces)
    sent = answers[0]["asked"]
    fields = {name: value for name, value in ask.fields.items() if name not in {"extra_body", "stream_options"}}
    assert sent.items() >= fields.items()
    assert sent.items() >= ask.fields.get("extra_body", {}).items()
    assert bool(answers[-1].get("usage")) == ("stream_options" in ask.fields or "stream" not in ask.fields)


@pytest.mark.promise("S3", "V2")
@pytest.mark.long
async def test_the_client_gets_from_a_node_what_it_gets_from_the_engine(tmp_path: Path) -> None:
    async with (
        Engine(as_vllm) as mine,
        Engine(as_vllm) as theirs,
        running_nodes(tmp_path, [mine, theirs], policy=[ALWAYS, NEVER], peers={"allowed_fields": ["guided"]}, **steady()) as nodes,
        user_of(theirs.url) as direct,
        user_of(nodes.urls[1]) as near,
        user_of(nodes.urls[0]) as far,
    ):
        for ask in ASKS:
            answers = [await told(user, ask) for user in (direct, near, far)]
            check_that_all_was_told(ask, answers[0])
            assert answers[0] == answers[1] == answers[2]
        assert (len(mine.asked), len(theirs.asked)) == (0, 3 * len(ASKS))
        keys = Counter(request.header(b"authorization") for request in theirs.asked)
        assert keys == {b"Bearer sk-secret": len(ASKS), None: 2 * len(ASKS)}  # a user's key stays at the node
        assert sum(request.header(b"accept-encoding") is not None for request in theirs.asked) == len(ASKS)
        listed, [model] = (await far.models.list()).data, (await direct.models.list()).data
        assert [one.model_dump().items() >= model.model_dump().items() for one in listed] == [True]
        answers = [await begin(user, ASKS[0]) for user in (direct, near, far)]
        assert {answer._request_id for answer in answers} == {"of-the-engine"}
        await asyncio.to_thread(of_the_plain_client, nodes.urls[0])


def of_the_plain_client(url: str) -> None:
    """The same without asyncio."""
    from openai import OpenAI

    with OpenAI(base_url=f"{url}/v1", api_key="sk-secret", max_retries=0, timeout=PATIENCE_S) as user:
        events = user.chat.completions.create(model="stub", messages=MESSAGES, stream=True)
        assert "".join(event.choices[0].delta.content or "" for event in events) == "".join(TOKENS)
        assert user.completions.create(model="stub", prompt="Es war").choices[0].text == "".join(TOKENS)


async def leave(user: "AsyncOpenAI", engine: Engine) -> None:
    """Leave a stream in the middle, and an answer before it has come."""
    left = engine.left
    engine.script = stream(9, hold=asyncio.Event(), after=2)
    events = await begin(user, Ask(False, {"stream": True}))
    assert (await anext(events)).choices[0].text == " t0"
    await events.close()
    await engine.until(lambda: engine.left == left + 1)
    engine.script = silent
    task = asyncio.create_task(begin(user, Ask(True, {})))
    await engine.until(lambda: engine.running == 1)
    task.cancel()
    await engine.until(lambda: engine.left == left + 2)


async def fail(user: "AsyncOpenAI", engine: Engine, far: bool) -> None:
    """Have the engine refuse, fail, and break off: each is the error that the client has for it."""
    import openai

    for code, kind in ((400, openai.BadRequestError), (422, openai.UnprocessableEntityError), (429, openai.RateLimitError)):
        engine.script = status(code, b'{"error":{"message":"nein","param":"n","code":"c7","type":"t"}}')
        with pytest.raises(kind) as refused:
            await begin(user, Ask(True, {}))
        assert (refused.value.body, refused.value.status_code) == (
            {"message": "nein", "param": "n", "code": "c7", "type": "t"},
            code,
        )
    engine.script = broken_off(2)
    events = await begin(user, Ask(False, {"stream": True}))
    assert [(await anext(events)).choices[0].text for _ in range(2)] == [" t0", " t1"]
    with pytest.raises(openai.APIError) as broke:
        await anext(events)
    assert isinstance(broke.value.body, dict)
    assert (broke.value.code, broke.value.body["tokens_delivered"]) == ("executor_failed", 2)
    if not far:
        engine.script = status(500)
        with pytest.raises(openai.InternalServerError) as failed:
            await begin(user, Ask(True, {}))
        assert (failed.value.status_code, failed.value.body) == (500, {"message": "as told"})


@pytest.mark.promise("V2")
@pytest.mark.long
async def test_a_client_that_leaves_or_is_failed_sees_what_it_would_see_at_the_engine(tmp_path: Path) -> None:
    async with (
        Engine() as mine,
        Engine() as theirs,
        running_nodes(tmp_path, [mine, theirs], policy=[ALWAYS, NEVER], **steady()) as nodes,
    ):
        mine.script = lambda request, response: theirs.script(request, response)  # noqa: PLW0108 - it changes
        for at in (1, 0):
            async with user_of(nodes.urls[at]) as user:
                await leave(user, theirs)
                await fail(user, theirs, far=at == 0)
        assert mine.executions == 2 + 3, "the 429 and 500 of the peer's own users, and what the peer has refused"
