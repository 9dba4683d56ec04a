"""`/v1/responses` and `/v1/embeddings` reach the engines that have them, at home and at a peer."""

import asyncio
import json
from pathlib import Path
from typing import Any

import openai
import pytest
from openai import AsyncOpenAI

from live_bridge.duels.coordinator import answer_text, question_text
from live_bridge.http.server import Response
from live_bridge.http.types import Request
from tests.live_bridge.api.helpers import user_of
from tests.live_bridge.real_nodes import ALWAYS, EVENTS, JSON, NEVER, Engine, Script, holds, running_nodes, steady

WORDS = ("Ich", " heiße", " .delta\n")
TEXT = "".join(WORDS)
PART = {"type": "output_text", "text": TEXT, "annotations": []}
OUTPUT = {"type": "message", "id": "m1", "role": "assistant", "status": "completed", "content": [PART]}
ANSWER = {"id": "resp_1", "object": "response", "created_at": 1, "model": "stub", "status": "completed", "output": [OUTPUT]}
ANSWER |= {"usage": {"input_tokens": 5, "output_tokens": 3, "total_tokens": 8}, "error": None}
VECTORS = {"object": "list", "model": "stub", "data": [{"object": "embedding", "index": 0, "embedding": [0.5, -0.25]}]}
VECTORS |= {"usage": {"prompt_tokens": 5, "total_tokens": 5}}


def events(names: tuple[str, ...]) -> list[bytes]:
    """A stream of /v1/responses as vLLM sends it."""
    started = ANSWER | {"status": "in_progress", "output": []}
    where = {"item_id": "m1", "output_index": 0, "content_index": 0}
    content = {
        "response.created": [{"response": started}],
        "response.output_text.delta": [where | {"delta": word, "logprobs": []} for word in WORDS],
        "response.output_text.done": [where | {"text": TEXT, "logprobs": []}],
        "response.completed": [{"response": ANSWER}],
    }
    found = [(name, {"type": name, "sequence_number": 1} | event) for name in names for event in content[name]]
    return [f"event: {name}\ndata: {json.dumps(event)}\n\n".encode() for name, event in found]


NAMES = ("response.created", "response.output_text.delta", "response.output_text.done", "response.completed")


def as_vllm(names: tuple[str, ...] = NAMES) -> Script:
    async def script(request: Request, response: Response) -> None:
        if request.path.endswith("embeddings"):
            response.send(200, JSON, json.dumps(VECTORS).encode())
        elif not json.loads(request.body).get("stream"):
            response.send(200, JSON, json.dumps(ANSWER).encode())
        else:
            response.start(200, EVENTS)
            for event in events(names):
                await response.write(event)
            await asyncio.sleep(0.05)
            response.end() if names == NAMES else response.abort()

    return script


async def told(user: AsyncOpenAI) -> list[Any]:
    """All that the client makes of a response, a streamed one, and an embedding."""
    answer = await user.responses.create(model="stub", input="Wie heißt du?", max_output_tokens=8)
    assert answer.output_text == TEXT
    stream = await user.responses.create(model="stub", input="Wie heißt du?", max_output_tokens=8, stream=True)
    parts = [event.model_dump() async for event in stream]
    assert "".join(part["delta"] for part in parts if part["type"] == "response.output_text.delta") == TEXT
    vectors = await user.embeddings.create(model="stub", input="Wie heißt du?")
    assert vectors.data[0].embedding == [0.5, -0.25]
    return [answer.model_dump(), *parts, vectors.model_dump()]


@pytest.mark.promise("V2")
@pytest.mark.long
def test_responses_and_embeddings_are_those_of_the_engine_over_one_hop_and_two(tmp_path: Path) -> None:
    async def scene() -> None:
        async with (
            Engine(as_vllm()) as mine,
            Engine(as_vllm()) as theirs,
            running_nodes(tmp_path, [mine, theirs], policy=[ALWAYS, NEVER], **steady()) as nodes,
            user_of(theirs.url) as direct,
            user_of(nodes.urls[1]) as near,
            user_of(nodes.urls[0]) as far,
        ):
            assert await told(direct) == await told(near) == await told(far)
            assert (len(mine.asked), len(theirs.asked)) == (1, 10), "each node asks its engine once whether it stores responses"
            theirs.script = as_vllm(NAMES[:2])
            stream = await far.responses.create(model="stub", input="?", stream=True)
            assert [(await anext(stream)).type for _ in range(4)] == ["response.created", *["response.output_text.delta"] * 3]
            with pytest.raises(openai.APIError) as broke:
                await anext(stream)
            assert isinstance(broke.value.body, dict) and broke.value.body["tokens_delivered"] == 3

    asyncio.run(scene())
    paid = holds(tmp_path / "n0" / "data")
    assert [tokens for _, _, tokens, _ in paid] == [3, 3, 1, 3], "an embedding has no tokens, but a price"


def test_judges_read_question_and_answer_of_a_response() -> None:
    asked = {"input": [{"role": "user", "content": [{"type": "input_text", "text": "why?"}]}]}
    assert question_text(json.dumps(asked).encode()) == question_text(b'{"input": "why?"}') == "why?"
    assert answer_text(json.dumps(ANSWER).encode()) == answer_text(b"".join(events(NAMES))) == TEXT
