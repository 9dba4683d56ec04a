"""A stream that breaks off is finished by another provider from the text that the client has, where the request allows it."""

import json
import tracemalloc
from pathlib import Path
from typing import Any

import pytest

from live_bridge.http.server import Response
from live_bridge.http.types import Request
from tests.live_bridge.api.helpers import broken, execution, job_of
from tests.live_bridge.real_nodes import ALWAYS, NEVER, Engine, broken_off, holds, running_nodes, steady, stream


def event(**choice: Any) -> bytes:
    return b"data: " + json.dumps({"choices": [{"index": 0, **choice}]}).encode() + b"\n\n"


async def test_the_next_provider_is_asked_for_the_rest() -> None:
    job = job_of(prompt="one", seed=3)
    writer, sink = await broken(job, event(text=" two"), event(text=" three")[:30], event(text=" three")[30:] + b'data: {"cho')
    assert sink.text == event(text=" two") + event(text=" three"), "a part of an event never comes"
    assert writer.resume() and json.loads(job.body) == {"stream": True, "max_tokens": 7, "prompt": "one two three", "seed": 3}
    assert (job.tokens, job.facts.most) == (0, 7)
    await execution(writer, job, event(text=" four"))
    assert writer.resume() and json.loads(job.body)["prompt"] == "one two three four" and json.loads(job.body)["max_tokens"] == 6
    await writer.give_up()
    assert (sink.heads, sink.cuts) == (1, [("executor_failed", 3)])
    writer.restore()
    assert (json.loads(job.body)["prompt"], job.tokens, job.facts.most) == ("one", 3, 9)


async def test_a_chat_is_continued_as_a_message_that_has_begun() -> None:
    job = job_of("/v1/chat/completions", messages=[{"role": "user", "content": "?"}])
    writer, _ = await broken(job, event(delta={"role": "assistant", "content": ""}), event(delta={"content": "Well"}))
    assert writer.resume()
    content = json.loads(job.body)
    assert content["messages"][1:] == [{"role": "assistant", "content": "Well"}]
    assert (content["continue_final_message"], content["add_generation_prompt"]) == (True, False)


@pytest.mark.parametrize(
    ("asked", "pieces"),
    [
        ({"prompt": "x", "logprobs": 1}, [event(text="a")]),
        ({"prompt": "x", "n": 2}, [event(text="a")]),
        ({"prompt": ["x", "y"]}, [event(text="a")]),
        ({"prompt": "x"}, []),
        ({"prompt": "x"}, [event(text="a", finish_reason="stop")]),
        ({"prompt": "x", "max_tokens": 1}, [event(text="a")]),
        ({"messages": [], "path": "/v1/chat/completions"}, [event(delta={"tool_calls": [{"index": 0}]})]),
        ({"prompt": "x"}, [b"data: {}\r\n\r\n"]),
    ],
)
async def test_what_cannot_be_continued_is_ended_as_incomplete(asked: dict[str, Any], pieces: list[bytes]) -> None:
    writer, sink = await broken(job_of(**asked), *pieces)
    assert sink.text == b"".join(pieces) and not writer.resume()


async def test_an_emoji_does_not_multiply_the_memory_of_a_prompt_or_an_answer() -> None:
    text = "x" * 200_000 + "🙂"
    job, piece = job_of(prompt=text), event(text=text)
    tracemalloc.start()
    try:
        writer, sink = await broken(job, piece)
        sink.text = b""
        held, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert held < 2 * len(text)
    assert writer.resume() and json.loads(job.body)["prompt"] == 2 * text


async def test_a_prompt_with_half_a_surrogate_pair_is_continued_without_other_escapes() -> None:
    job = job_of(prompt="\ud83d 🙂")
    writer, _ = await broken(job, event(text="ж"))
    assert writer.resume() and '"\\ud83d 🙂ж"'.encode() in job.body


async def test_long_answers_are_passed_on_and_not_held() -> None:
    pieces = [event(text="x" * 50_000)] * 30
    writer, sink = await broken(job_of(prompt="x", max_tokens=99), *pieces)
    assert sink.text == b"".join(pieces) and not writer.resume()


@pytest.mark.long
async def test_a_user_gets_a_whole_answer_though_its_provider_dies_and_each_provider_is_paid_for_its_part(tmp_path: Path) -> None:
    asked: list[Any] = []

    async def first_breaks(request: Request, response: Response) -> None:
        asked.append(json.loads(request.body))
        await (broken_off(3) if len(asked) == 1 else stream(5))(request, response)

    settings = steady() | {"api": {"resume_streams": True}}
    async with (
        Engine() as mine,
        Engine(first_breaks) as one,
        Engine(first_breaks) as other,
        running_nodes(tmp_path, [mine, one, other], policy=[ALWAYS, NEVER, NEVER], **settings) as nodes,
    ):
        code, answer, _ = await nodes.ask(0, stream=True)
    texts = [json.loads(line[6:])["choices"][0]["text"] for line in answer.decode().splitlines() if line.startswith("data: {")]
    assert (code, texts) == (200, [" t0", " t1", " t2", " t0", " t1", " t2", " t3", " t4"]) and answer.endswith(b"data: [DONE]\n\n")
    assert (asked[1]["prompt"], asked[1]["max_tokens"], len(mine.asked)) == ("hello there t0 t1 t2", 5, 0)
    held = {tokens: (paid_micro, held_micro) for held_micro, paid_micro, tokens, _ in holds(tmp_path / "n0" / "data")}
    assert held == {3: (375_000, 1_000_000), 5: (1_000_000, 1_000_000)}


async def test_an_answer_without_a_limit_is_continued_beyond_the_assumed_one() -> None:
    job = job_of(prompt="one")
    job.has_limit = False
    writer, _ = await broken(job, *[event(text=" more")] * 20)
    assert writer.resume() and job.facts.most == 9
