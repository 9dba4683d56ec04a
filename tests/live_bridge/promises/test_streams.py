"""R1: what an engine streams arrives at the user with the same bytes, through one node and through two, when it was sent."""

import asyncio
import json
import time
from collections import Counter
from pathlib import Path

import pytest

from live_bridge.execution.answer_events import AnswerEvents
from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.request import RESPONSES, RequestInfo
from live_bridge.http.server import Response
from live_bridge.http.types import Request
from tests.live_bridge.real_nodes import (
    ALWAYS,
    EVENTS,
    NEVER,
    PATIENCE_S,
    Engine,
    RunningNodes,
    Script,
    holds,
    running_nodes,
    steady,
)
from tests.live_bridge.streams import LONG, by_seed, made

NEAR, FAR = range(10), range(10, 30)
AT_ONCE = 16
ROOMY = "h100_qwen3_8b"
"""A profile with more places than AT_ONCE: a new node with the default one declines the 15th offer."""


async def answer(nodes: RunningNodes, at: int, seed: int) -> bytes:
    """Ask node `at` for the stream of `seed`; all its bytes."""
    body = json.dumps({"prompt": str(seed), "stream": True, "max_tokens": 8}).encode()
    with await nodes.client.request("POST", nodes.urls[at] + "/v1/completions", [], body, first_byte_timeout_s=PATIENCE_S) as reply:
        assert reply.status == 200 and reply.header(b"content-type").startswith(b"text/event-stream")
        return await reply.body(1 << 24)


async def compare(nodes: RunningNodes, at: int, seeds: range) -> list[int]:
    """Ask for all streams, some at once; the seeds of those that are not what the engine has sent."""
    wrong, waiting = [], iter(seeds)

    async def user() -> None:
        for seed in waiting:
            if await answer(nodes, at, seed) != made(seed).whole:
                wrong.append(seed)

    async with asyncio.TaskGroup() as users:
        for _ in range(AT_ONCE):
            users.create_task(user())
    return wrong


@pytest.mark.promise("R1")
@pytest.mark.long
async def test_streams_arrive_byte_for_byte_through_one_node_and_through_two(tmp_path: Path) -> None:
    async with (
        Engine(by_seed) as mine,
        Engine(by_seed) as theirs,
        running_nodes(tmp_path, [mine, theirs], profile=ROOMY, policy=[ALWAYS, NEVER], **steady(initial_credit=5000)) as nodes,
    ):
        assert await compare(nodes, 1, NEAR) == []
        assert await compare(nodes, 0, FAR) == []
        assert (len(mine.asked), len(theirs.asked)) == (0, len(NEAR) + len(FAR))
    paid = holds(tmp_path / "n0" / "data")
    assert {(held_micro, paid_micro) for held_micro, paid_micro, *_ in paid} == {(1_000_000, 1_000_000)}
    assert Counter(tokens for _, _, tokens, _ in paid) == Counter(max(made(seed).tokens, 1) for seed in FAR)


@pytest.mark.promise("M6")
def test_events_are_passed_on_and_counted_alike_however_a_stream_is_cut() -> None:
    for seed in range(30):
        stream = made(seed)
        jobs = [
            InFlightRequest("1", "/v1/completions", [], b"", RequestInfo(1, 1, stream=True, model="", most=1, tier=0), 0.0)
            for _ in range(3)
        ]
        ways = [stream.pieces, [stream.whole], [bytes([byte]) for byte in stream.whole[:4000]] + [stream.whole[4000:]]]
        for job, pieces in zip(jobs, ways, strict=True):
            events = AnswerEvents(job)
            assert b"".join([*(events.feed(piece) for piece in pieces), events.finish()]) == stream.whole
        assert [job.tokens for job in jobs] == [stream.tokens] * 3


@pytest.mark.parametrize("end", [b"\n", b"\r\n"])
@pytest.mark.parametrize("size", [1, 7, 10_000])
def test_tokens_of_a_response_are_its_deltas(end: bytes, size: int) -> None:
    names = ["created", "output_text.delta", "reasoning_text.delta", "output_text.done", "completed"]
    events = [f'event: response.{name}\ndata: {{"delta": "event: a.delta\\n"}}\n\n' for name in names]
    raw = "".join(events).encode().replace(b"\n", end)
    job = InFlightRequest("1", RESPONSES, [], b"", RequestInfo(1, 1, stream=True, model="", most=1, tier=0), 0.0)
    events = AnswerEvents(job)
    assert b"".join([*(events.feed(raw[at : at + size]) for at in range(0, len(raw), size)), events.finish()]) == raw
    assert job.tokens == 2


@pytest.mark.promise("R1")
async def test_an_event_is_passed_on_when_it_is_complete_not_with_the_next(tmp_path: Path) -> None:
    """The engine sends an event only when the user has the one before: one that is held back anywhere would hold up everything."""
    pieces = [
        'data: {"text":"日"}\n\n'.encode(),
        b"data: %b\n\n" % (b"x" * LONG),
        b": ping\r\n\r\n",
        b"event: delta\r\ndata: 1\r\n\r\n",
        *[b"data: 1\n\n"] * 11,
    ]
    had = [asyncio.Event() for _ in pieces]

    async def in_step(request: Request, response: Response) -> None:
        response.start(200, EVENTS)
        for piece, event in zip(pieces, had, strict=True):
            await response.write(piece)
            await event.wait()
        response.end()

    async def listen(nodes: RunningNodes, at: int) -> None:
        body = b'{"prompt":"1","stream":true,"max_tokens":8}'
        with await nodes.client.request("POST", nodes.urls[at] + "/v1/completions", [], body) as reply:
            content = bytearray()
            for piece, event in zip(pieces, had, strict=True):
                due = len(content) + len(piece)
                while len(content) < due:
                    content += await anext(reply)
                event.set()
            assert content == b"".join(pieces)
            assert [chunk async for chunk in reply] == []

    async with (
        Engine(in_step) as mine,
        Engine(in_step) as theirs,
        running_nodes(tmp_path, [mine, theirs], policy=[ALWAYS, NEVER], **steady()) as nodes,
    ):
        for at in (1, 0):
            for event in had:
                event.clear()
            async with asyncio.timeout(PATIENCE_S):
                await listen(nodes, at)
        assert len(theirs.asked) == 2


def pace(gaps_s: float, count: int) -> Script:
    """Stream so many tokens, one each `gaps_s`, by the clock."""

    async def script(request: Request, response: Response) -> None:
        response.start(200, EVENTS)
        due_s = time.perf_counter()
        for k in range(count):
            due_s += gaps_s
            await asyncio.sleep(due_s - time.perf_counter())
            await response.write(b'data: {"choices":[{"index":0,"text":" t%d"}]}\n\n' % k)
        await response.write(b"data: [DONE]\n\n")
        response.end()

    return script


async def gaps_s(nodes: RunningNodes, url: str, streams: int) -> list[float]:
    """Read paced streams side by side; the time between two reads of each."""
    found: list[float] = []

    async def read() -> None:
        body = b'{"prompt":"1","stream":true,"max_tokens":8}'
        with await nodes.client.request("POST", f"{url}/v1/completions", [], body) as reply:
            last_s = None
            async for _ in reply:
                now_s = time.perf_counter()
                found.extend([] if last_s is None else [now_s - last_s])
                last_s = now_s

    await asyncio.gather(*(read() for _ in range(streams)))
    return found


@pytest.mark.slow
@pytest.mark.promise("R1")
def test_a_node_adds_no_more_than_5_ms_to_the_gap_between_two_pieces(tmp_path: Path) -> None:
    """The 99th percentile of 32 streams at 100 pieces a second, against the engine itself just before; the best of five rounds."""

    async def scene() -> float:
        async with Engine(pace(0.01, 100)) as engine, running_nodes(tmp_path, [engine], **steady()) as nodes:
            added = []
            for _ in range(5):
                direct, near = [sorted(await gaps_s(nodes, url, 32)) for url in (engine.url, nodes.urls[0])]
                added.append(near[int(0.99 * len(near))] - direct[int(0.99 * len(direct))])
            return min(added)

    assert asyncio.run(scene()) <= 0.005
