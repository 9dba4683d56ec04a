"""The probe over real sockets: tokens and their times, and engines that cannot be measured."""

import asyncio
import dataclasses
import json
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from live_bridge.clock import Clock
from live_bridge.config import load_profile
from live_bridge.engine.adapters import EngineLoad
from live_bridge.engine.fake.server import FakeEngineServer
from live_bridge.http.client import HttpClient
from live_bridge.http.server import Handler, Response
from live_bridge.http.types import Request
from live_bridge.tools.calibration import cli as command
from live_bridge.tools.calibration.probe import HttpProbe, ProbeError, Timing, tokens_in
from tests.live_bridge.engine.virtual_clock import in_virtual_time
from tests.live_bridge.serving import serving
from tests.live_bridge.tools.helpers import command_line
from wwwserve.market.profile import EngineProfile

PROFILE = load_profile("a100_qwen3_8b")
KEY = [(b"authorization", b"Bearer k")]


@asynccontextmanager
async def fake(profile: EngineProfile = PROFILE) -> AsyncIterator[tuple[HttpClient, str, FakeEngineServer]]:
    engine = FakeEngineServer(profile, Clock(1.0, asyncio.get_running_loop().time), "m")
    async with serving(engine.handle) as (client, url):
        try:
            yield client, url, engine
        finally:
            engine.engine.close()


def streaming(*events: str) -> Handler:
    async def handle(request: Request, response: Response) -> None:
        assert request.header(b"authorization") == b"Bearer k"
        response.start(200, [])
        for event in events:
            await response.write(f"data: {event}\n\n".encode())
        response.end()

    return handle


@in_virtual_time
async def test_tokens_are_timed_as_they_come() -> None:
    async with fake() as (client, url, engine):
        timing = await HttpProbe(client, url, "m", Clock(1.0, asyncio.get_running_loop().time), []).ask(100, 20)
        assert (timing.prompt, timing.output) == (100, 20)
        assert engine.engine.totals.prompt == 100
        step_s = (timing.token_s[-1] - timing.token_s[0]) / 19
        assert step_s == pytest.approx(PROFILE.weight_read_s, rel=0.2)
        assert timing.ttft_s >= PROFILE.http_overhead_s + PROFILE.weight_read_s
        assert timing.latency_s == timing.token_s[-1] - timing.sent_s


async def test_no_prompt_is_ever_asked_twice() -> None:
    bodies: list[bytes] = []

    async def keep(request: Request, response: Response) -> None:
        bodies.append(request.body)
        response.send(503, [], b"busy")

    async with serving(keep) as (client, url):
        for _ in range(3):
            with pytest.raises(ProbeError, match="answers 503: busy"):
                await HttpProbe(client, url, "m", Clock(), KEY).ask(30, 5)

    first, second, third = (json.loads(body)["prompt"] for body in bodies)
    assert len({tuple(prompt[:16]) for prompt in (first, second, third)}) == 3  # not even a block of them is known
    assert len(set(first)) > 10


async def test_several_tokens_in_an_event_are_counted_by_its_usage() -> None:
    events = [
        '{"choices": [{"text": "a"}], "usage": {"completion_tokens": 1}}',
        '{"choices": [{"text": "bcd"}], "usage": {"completion_tokens": 4}}',
        '{"choices": [], "usage": {"completion_tokens": 4}}',
        "[DONE]",
    ]

    async with serving(streaming(*events)) as (client, url):
        timing = await HttpProbe(client, url, "m", Clock(), KEY).ask(5, 4)
        assert timing.output == 4
        assert timing.token_s[1] == timing.token_s[3]
        with pytest.raises(ProbeError, match="sent 4 tokens where 9 were asked for.*ignore_eos"):
            await HttpProbe(client, url, "m", Clock(), KEY).ask(5, 9)


@pytest.mark.parametrize(
    ("event", "tokens"),
    [
        (b'data: {"choices": [{}]}', 1),
        (b'data: {"choices": [], "usage": {"completion_tokens": 7}}', 4),
        (b'data: {"choices": [{}], "usage": {"completion_tokens": 3}}', 0),
        (b'data: {"choices": [{}], "usage": null}', 1),
        (b"data: [DONE]", 0),
        (b": ping", 0),
    ],
)
def test_tokens_of_an_event(event: bytes, tokens: int) -> None:
    assert tokens_in(event, 3) == tokens


async def test_an_engine_that_breaks_off_cannot_be_measured() -> None:
    async def broken(request: Request, response: Response) -> None:
        response.start(200, [])
        await response.write(b'data: {"choices": [{}]}\n\n')
        response.abort()

    async with serving(broken) as (client, url):
        with pytest.raises(ProbeError, match=url):
            await HttpProbe(client, url, "m", Clock(), []).ask(5, 4)


async def test_an_engine_tells_its_model_its_load_and_its_version() -> None:
    async with fake() as (client, url, _):
        probe = HttpProbe(client, url + "/", "m", Clock(), [])
        assert await probe.served_model() == ("m", 16 * PROFILE.kv_blocks)
        assert (await probe.load()).kv_blocks == PROFILE.kv_blocks
        assert await probe.version() == "an engine that does not report its version"


@pytest.mark.parametrize("places", [5, 24])
@pytest.mark.long
async def test_the_batch_size_of_an_engine_is_found_out_by_asking_for_more(places: int) -> None:
    async with fake(dataclasses.replace(PROFILE, max_num_seqs=places)) as (client, url, _):
        assert await HttpProbe(client, url, "m", Clock(), []).places() == places


class SlowReader(HttpProbe):
    """An engine that takes 3 ms to read each request and 6 ms for a step, and counts an arrival as waiting until its next step."""

    def __init__(self, places: int) -> None:
        self.clock = Clock(1.0, asyncio.get_running_loop().time)
        self._reader, self._places = asyncio.Lock(), asyncio.Semaphore(places)
        self._running = self._waiting = 0

    async def ask(self, prompt: int, output: int) -> Timing:
        sent_s = self.clock.now()
        async with self._reader:
            await asyncio.sleep(0.003)
        self._waiting += 1
        await asyncio.sleep(0.006)
        async with self._places:
            self._waiting -= 1
            self._running += 1
            await asyncio.sleep(0.006 * output)
            self._running -= 1
        return Timing(sent_s, prompt, [self.clock.now()] * output)

    async def load(self) -> EngineLoad:
        return EngineLoad(self._running, self._waiting, None, None, self.clock.now())


@pytest.mark.parametrize("places", [1, 16, 90, 128, 255, 1024])
@in_virtual_time
async def test_arrivals_that_wait_for_the_next_step_are_no_full_batch(places: int) -> None:
    assert await SlowReader(places).places() == min(places, 256)


@pytest.mark.parametrize("text", ["", "[]", '{"data": []}', '{"data": [5]}'])
async def test_an_odd_list_of_models_is_an_error(text: str) -> None:
    async def odd(request: Request, response: Response) -> None:
        response.send(200, [], text.encode())

    async with serving(odd) as (client, url):
        with pytest.raises(ProbeError, match="is not a list of models"):
            await HttpProbe(client, url, "m", Clock(), []).served_model()


@pytest.mark.slow
def test_the_command_calibrates_an_engine_that_listens(tmp_path: Path) -> None:
    (tmp_path / "key").write_text("secret\n", encoding="utf-8")
    out = tmp_path / "profile.yaml"
    words = f"--max-num-seqs 256 --context 4096 --loaded-s 20 --held-out-s 15 --key-file {tmp_path / 'key'} --out {out}".split()

    async def run() -> None:
        async with fake() as (_, url, _):
            done = await asyncio.create_subprocess_exec(sys.executable, "-m", "live_bridge", "calibrate", url, *words)
            assert await done.wait() == 0

    asyncio.run(run())
    profile = load_profile(str(out))
    assert profile.kv_blocks == PROFILE.kv_blocks
    assert profile.weight_read_s == pytest.approx(PROFILE.weight_read_s, rel=0.1)
    assert profile.error < 0.15


async def test_an_engine_that_tells_too_little_is_asked_for_by_option(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    async def bare(request: Request, response: Response) -> None:
        body = b'{"data": [{"id": "m"}]}' if request.path == "/v1/models" else b""
        response.send(200, [], body)

    async with serving(bare) as (_, url):
        for words, text in (([], "give --context"), (["--context", "100"], "has no vllm:num_requests_running")):
            args = command_line([url, "--max-num-seqs", "4", "--out", str(tmp_path / "p.yaml"), *words])
            with pytest.raises(ValueError if words else ProbeError, match=text):
                await command._run(args)


@pytest.mark.parametrize("budget", [2048, 32768, None])
async def test_the_token_budget_follows_from_the_count_of_iterations(budget: int | None) -> None:
    tokens = iterations = 0

    async def count(request: Request, response: Response) -> None:
        nonlocal tokens, iterations
        if request.path != "/metrics":
            tokens += len(json.loads(request.body)["prompt"])
            return response.send(200, [], b'data: {"choices": [{}]}\n\n')
        iterations += 2 + tokens // budget if tokens else 0  # the first and the last are not full
        tokens = 0
        return response.send(200, [], b"vllm:iteration_tokens_total_count %d\n" % iterations if budget else b"")

    async with serving(count) as (client, url):
        assert await HttpProbe(client, url, "m", Clock(), []).batched_tokens(4096) == budget
