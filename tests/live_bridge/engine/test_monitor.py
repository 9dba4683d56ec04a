"""A watched engine: news and its age, and what a node learns when the news stops, lies or comes back."""

import asyncio
import math
from collections import Counter
from collections.abc import Callable, Coroutine
from typing import Any

import pytest

from live_bridge.clock import Clock
from live_bridge.engine import monitor as monitor_module
from live_bridge.engine.api_check import NO_API, WRONG_KEY
from live_bridge.engine.monitor import EngineMonitor
from live_bridge.engine.speed import Measured
from live_bridge.http.client import HttpClient
from live_bridge.http.server import HttpServer, Response
from live_bridge.http.types import Request
from live_bridge.tools.cluster.local_cluster import reserve_ports
from tests.live_bridge.engine.helpers import VLLM, two_engines
from tests.live_bridge.engine.virtual_clock import run

PERIOD_S = 0.05
STALE_S = 0.4
MODELS = 200, b'{"data":[{"id":"m","owned_by":"llamacpp"}]}'


class Backend:
    """An engine's /metrics that does as it is told."""

    def __init__(self) -> None:
        self.status, self.text, self.hang, self.asked = 200, VLLM, False, asyncio.Condition()
        self.well: int | None = None  # what /health says for itself
        self.count, self.keys, self.paths = 0, set[bytes | None](), set[str]()
        self.pages: dict[str, tuple[int, bytes]] = {}
        self.server: HttpServer | None = None
        [self.port] = reserve_ports(1)

    async def handle(self, request: Request, response: Response) -> None:
        if request.path == "/health" and self.well is not None:
            response.send(self.well, [], b"")
            return
        self.keys.add(request.header(b"authorization"))
        self.paths.add(request.path)
        if request.path in self.pages:
            status, body = self.pages[request.path]
            response.send(status, [], body)
            return
        async with self.asked:
            self.count += 1
            self.asked.notify_all()
        if self.hang:
            await asyncio.Event().wait()
        response.send(self.status, [], self.text.encode())

    async def up(self) -> None:
        self.server = HttpServer(self.handle)
        self.port = await self.server.listen("127.0.0.1", self.port)

    def down(self) -> None:
        assert self.server is not None
        self.server.close()

    async def polls(self, more: int) -> None:
        """Wait until it has been asked so many times more, and the answers have been taken."""
        async with self.asked:
            goal = self.count + more
            await self.asked.wait_for(lambda: self.count >= goal)
        await asyncio.sleep(0.01)


Scenario = Callable[[Backend, EngineMonitor, Counter[str]], Coroutine[Any, Any, None]]


def watched(scenario: Scenario, kind: Any = "vllm", time_scale: float = 1.0) -> None:
    """Run a scenario with an engine that is up, watched, and read once."""

    async def main() -> None:
        backend, client, counts = Backend(), HttpClient(), Counter[str]()
        await backend.up()
        monitor = EngineMonitor(
            client,
            f"http://127.0.0.1:{backend.port}/",
            kind,
            Clock(time_scale, asyncio.get_running_loop().time),
            PERIOD_S * time_scale,
            STALE_S * time_scale,
            [(b"authorization", b"Bearer engine-key")],
            lambda event: counts.update([event]),
        )
        assert (monitor.load(), monitor.age_s, monitor.alive) == (None, math.inf, False)
        await monitor.poll()
        watching = asyncio.create_task(monitor.run())
        try:
            async with asyncio.timeout(10):
                await scenario(backend, monitor, counts)
        finally:
            watching.cancel()
            backend.down()
            await client.close()

    run(main())  # over real sockets, in virtual time


async def until(true: Callable[[], bool]) -> None:
    while not true():
        await asyncio.sleep(0.005)


@pytest.mark.parametrize("time_scale", [1.0, 20.0])
def test_a_healthy_engine_is_read_again_and_again(time_scale: float) -> None:
    async def scenario(backend: Backend, monitor: EngineMonitor, counts: Counter[str]) -> None:
        first = monitor.load()
        assert first is not None and first.running == 3
        backend.text = two_engines(VLLM)
        await backend.polls(2)
        second = monitor.load()
        assert second is not None and (second.running, second.waiting) == (15, 35)
        assert second.read_s > first.read_s
        assert monitor.alive and monitor.error is None
        assert 0.0 <= monitor.age_s <= STALE_S * time_scale
        assert counts["ok"] >= 3 and len(counts) == 1
        assert backend.keys == {b"Bearer engine-key"} and backend.paths == {"/metrics", "/v1/models"}

    watched(scenario, time_scale=time_scale)


@pytest.mark.parametrize(
    ("spoil", "reason", "text"),
    [
        (lambda backend: setattr(backend, "status", 404), "status", "answers 404"),
        (
            lambda backend: setattr(backend, "text", VLLM.replace("kv_cache_usage", "kv_use")),
            "missing",
            "has no vllm:kv_cache_usage",
        ),
        (lambda backend: setattr(backend, "text", VLLM.replace(" 3.0", " NaN")), "bad", "got nan"),
        (lambda backend: setattr(backend, "text", two_engines(VLLM).replace(" 12.0", " -1")), "bad", "got -1"),
        (lambda backend: setattr(backend, "text", ""), "missing", "is this a vLLM server"),
    ],
)
def test_an_engine_that_answers_without_readable_metrics_is_alive_and_never_idle(
    spoil: Callable[[Backend], None], reason: str, text: str
) -> None:
    async def scenario(backend: Backend, monitor: EngineMonitor, counts: Counter[str]) -> None:
        backend.pages["/v1/models"] = MODELS
        spoil(backend)
        await until(lambda: monitor.load() is None)
        assert monitor.age_s > STALE_S
        assert monitor.alive
        assert monitor.error is not None and text in monitor.error and monitor.url in monitor.error
        assert counts[f"{reason}"] > 2
        backend.status, backend.text = 200, VLLM
        await backend.polls(2)
        assert monitor.load() is not None and monitor.error is None

    watched(scenario)


@pytest.mark.parametrize("kind", ["auto", "vllm", "llamacpp", "openai"])
@pytest.mark.parametrize(("status", "text"), [(404, "404 page not found"), (200, "<h1>Starting</h1>"), (302, ""), (502, "")])
def test_the_answer_of_a_proxy_is_not_taken_for_the_engine(kind: str, status: int, text: str) -> None:
    async def scenario(backend: Backend, monitor: EngineMonitor, counts: Counter[str]) -> None:
        backend.pages, backend.well = {"/v1/models": MODELS}, 200
        await until(lambda: monitor.serves)
        backend.pages, backend.well, backend.status, backend.text = {}, None, status, text
        await until(lambda: not monitor.alive)
        assert not monitor.serves and monitor.error

    watched(scenario, kind)


def test_an_engine_that_lists_its_models_while_it_loads_does_not_serve_yet() -> None:
    async def scenario(backend: Backend, monitor: EngineMonitor, counts: Counter[str]) -> None:
        backend.pages, backend.status = {"/v1/models": (200, b'{"data":[{"id":"m"}]}')}, 503
        monitor.gone()
        await backend.polls(6)
        assert not monitor.alive
        backend.status = 200
        await until(lambda: monitor.alive and monitor.adapter.kind == "vllm")

    watched(scenario, "auto")


def test_the_slots_of_llama_server_are_read_only_while_it_works_so_that_it_can_sleep() -> None:
    async def scenario(backend: Backend, monitor: EngineMonitor, counts: Counter[str]) -> None:
        backend.text = '[{"is_processing": false, "n_ctx": 4096}]'
        await until(lambda: monitor.load() is not None)
        backend.paths.clear()
        await asyncio.sleep(3 * STALE_S)
        assert backend.paths == {"/health"} and monitor.load() is not None
        with monitor.traffic.in_use():
            await until(lambda: "/slots" in backend.paths)

    watched(scenario, "llamacpp")


def test_a_sleeping_engine_is_not_alive_until_somebody_wakes_it() -> None:
    async def scenario(backend: Backend, monitor: EngineMonitor, counts: Counter[str]) -> None:
        backend.text = VLLM + 'vllm:engine_sleep_state{engine="0",sleep_state="awake"} 0.0\n'
        await until(lambda: not monitor.alive)
        assert monitor.load() is None and counts["asleep"] and "/wake_up" in str(monitor.error)
        backend.text = backend.text.replace(" 0.0\n", " 1.0\n")
        await until(lambda: monitor.alive and monitor.error is None)

    watched(scenario)


def test_a_probe_without_an_answer_does_not_wake_a_sleeping_engine():
    async def scenario(backend, monitor, counts):
        backend.pages["/is_sleeping"] = 200, b'{"is_sleeping": true}'
        assert await monitor.is_sleeping()
        backend.pages, backend.hang = {}, True
        assert await monitor.is_sleeping()
        backend.down()
        assert not await monitor.is_sleeping()

    watched(scenario)


def test_an_engine_is_at_work_while_it_has_requests_and_makes_tokens_for_them(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(monitor_module, "STEP_S", 4 * PERIOD_S)
    counted = "\nvllm:generation_tokens_total 7.0\n"

    async def scenario(backend: Backend, monitor: EngineMonitor, counts: Counter[str]) -> None:
        assert monitor.is_at_work(), "it does not say how many tokens it makes"
        backend.text = VLLM + counted
        await backend.polls(2)
        assert monitor.is_at_work()
        await until(lambda: not monitor.is_at_work())
        assert monitor.alive and monitor.load() is not None
        backend.text = VLLM + counted.replace("7", "8")
        await until(monitor.is_at_work)
        backend.text = backend.text.replace(" 3.0", " 0.0")
        await until(lambda: not monitor.is_at_work())

    watched(scenario)


def test_an_engine_that_hangs_is_neither_alive_nor_idle_once_its_metrics_are_stale() -> None:
    async def scenario(backend: Backend, monitor: EngineMonitor, counts: Counter[str]) -> None:
        backend.hang = True
        await backend.polls(1)
        assert monitor.load() is not None
        await until(lambda: monitor.load() is None and not monitor.alive)
        assert counts["timeout"] > 0
        assert "no answer within 0.175 s" in str(monitor.error)
        assert counts["silent"] > 0

    watched(scenario)


def test_an_engine_whose_front_says_504_dies_only_by_and_by() -> None:
    async def scenario(backend: Backend, monitor: EngineMonitor, counts: Counter[str]) -> None:
        backend.status = 504
        await backend.polls(2)
        assert monitor.alive
        await until(lambda: not monitor.alive)
        assert monitor.load() is None
        assert counts["status"] > 2

    watched(scenario)


@pytest.mark.parametrize("spoil", [lambda backend: setattr(backend, "hang", True), lambda backend: setattr(backend, "status", 500)])
@pytest.mark.promise("R7")
def test_a_healthy_engine_is_not_called_down_because_its_metrics_hang_or_fail(spoil: Callable[[Backend], None]) -> None:
    async def scenario(backend: Backend, monitor: EngineMonitor, counts: Counter[str]) -> None:
        backend.well = 200
        spoil(backend)
        await until(lambda: monitor.load() is None)
        loop = asyncio.get_running_loop()
        end_s = loop.time() + 3 * STALE_S
        while loop.time() < end_s:
            assert monitor.alive, monitor.error
            await asyncio.sleep(0.01)
        assert monitor.load() is None and monitor.age_s > STALE_S  # well, and not idle
        assert counts["timeout"] + counts["status"] > 2 and counts["silent"] == 0
        backend.well = 503  # its engine has died behind the server
        await until(lambda: not monitor.alive)

    watched(scenario)


def test_a_dead_engine_is_reported_at_once_and_only_once() -> None:
    async def scenario(backend: Backend, monitor: EngineMonitor, counts: Counter[str]) -> None:
        told: list[bool] = []
        monitor.turned = lambda: told.append(monitor.alive)
        backend.down()
        await until(lambda: counts["unreachable"] > 2)
        assert told == [False]
        await backend.up()
        await until(lambda: monitor.alive)
        backend.down()
        await until(lambda: len(told) == 2)

    watched(scenario)


@pytest.mark.promise("R4")
def test_a_dead_engine_is_seen_at_once_and_a_revived_one_within_two_periods() -> None:
    async def scenario(backend: Backend, monitor: EngineMonitor, counts: Counter[str]) -> None:
        backend.down()
        await until(lambda: counts["unreachable"] > 0)
        assert not monitor.alive and monitor.load() is None
        assert monitor.age_s <= STALE_S  # not for want of news: nobody is there
        await backend.up()
        loop = asyncio.get_running_loop()
        back_s = loop.time()
        await until(lambda: monitor.alive and monitor.load() is not None)
        assert loop.time() - back_s <= 2 * PERIOD_S + 0.1

    watched(scenario)


def test_a_failed_request_makes_the_monitor_look_at_once() -> None:
    async def scenario(backend: Backend, monitor: EngineMonitor, counts: Counter[str]) -> None:
        slow = EngineMonitor(
            monitor._client, f"http://127.0.0.1:{backend.port}", "vllm", monitor._clock, 60.0, 120.0, [], lambda event: None
        )
        watching = asyncio.create_task(slow.run())
        await until(lambda: slow.alive)
        backend.down()
        assert slow.alive
        slow.wake()
        await until(lambda: not slow.alive)
        watching.cancel()

    watched(scenario)


def test_an_engine_without_metrics_is_only_asked_whether_it_is_there() -> None:
    async def scenario(backend: Backend, monitor: EngineMonitor, counts: Counter[str]) -> None:
        backend.pages["/v1/models"] = MODELS
        backend.paths.clear()
        await monitor.poll()
        assert backend.paths == {"/v1/models"}
        assert monitor.alive and monitor.load() is None
        backend.down()
        await until(lambda: not monitor.alive)

    watched(scenario, kind="openai")


@pytest.mark.parametrize(("end_s", "is_whole", "is_at_work"), [(0.0, True, True), (-99.0, True, False), (0.0, False, False)])
def test_an_engine_without_metrics_is_at_work_while_it_completes_answers(end_s: float, is_whole: bool, is_at_work: bool) -> None:
    monitor = EngineMonitor(HttpClient(), "http://127.0.0.1:1", "openai", Clock(), 1.0, 5.0, [], lambda _: None)
    monitor.traffic.served.append(Measured(-100.0, end_s, 1, 1, is_whole))
    assert monitor.is_at_work() == is_at_work


@pytest.mark.parametrize(
    ("metrics", "models", "others", "fault"),
    [
        pytest.param(200, 401, 401, WRONG_KEY, id="vLLM"),
        pytest.param(401, 200, 401, WRONG_KEY, id="llama.cpp"),
        pytest.param(404, 404, 404, NO_API, id="another service"),
        pytest.param(200, 403, 400, "", id="hidden models"),
        pytest.param(403, 200, 400, "", id="hidden metrics"),
        pytest.param(200, 404, 422, "", id="no list of models"),
    ],
)
def test_a_healthy_server_that_takes_no_request_is_not_ready(metrics: int, models: int, others: int, fault: str) -> None:
    async def scenario(backend: Backend, monitor: EngineMonitor, counts: Counter[str]) -> None:
        backend.well, backend.status = 200, others
        backend.pages = {"/metrics": (metrics, VLLM.encode()), "/v1/models": (models, MODELS[1])}
        monitor.headers = [(b"authorization", b"Bearer another")]
        await monitor.poll()
        assert (monitor.alive, monitor.is_ready, monitor.api.fault) == (True, not fault, fault)
        backend.status, backend.pages = 200, {"/v1/models": MODELS}
        await until(lambda: monitor.is_ready and monitor.error is None)

    watched(scenario)
