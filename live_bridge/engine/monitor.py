"""Monitors an engine: scrapes its load periodically, tracks the age of the metrics, and detects failure and recovery."""

import asyncio
import logging
import math
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import Any

from live_bridge.api.request import InFlightRequest
from live_bridge.clock import Clock
from live_bridge.config import NodeSettings
from live_bridge.engine.adapters import ADAPTERS, Adapter, EngineLoad, detect_adapter
from live_bridge.engine.prometheus import BadMetricError, MissingMetricError
from live_bridge.engine.speed import Served
from live_bridge.http.client import HttpClient
from live_bridge.http.types import ConnectFailed, EventCounter, Headers
from wwwserve.market.engine_model import BLOCK_TOKENS

LOG = logging.getLogger(__name__)
ANSWER_BYTES = 16 * 2**20
"""Maximum size of a metrics page."""
STEP_S = 60.0
"""Market seconds that one step of an engine can take, on a CPU and with a long prompt."""
_REMEMBERED = 2048
"""Latest requests from which an engine's speed is learned."""


class Execution:
    """The task that waits for an engine's answer, and can be called back. asyncio.timeout costs several times as much."""

    __slots__ = ("_is_recalled", "_task", "start_s")
    start_s: float

    def __init__(self) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._task, self._is_recalled = task, False

    def recall(self) -> None:
        """Cancel the wait; for other tasks."""
        if not self._is_recalled:
            self._is_recalled = self._task.cancel()

    def was_recalled(self) -> bool:
        """Return whether `recall` alone has cancelled the task, which may then go on."""
        return self._is_recalled and self._task.uncancel() == 0


class EngineMonitor:
    """The latest load of the engine at one URL, and whether it answers."""

    def __init__(
        self,
        client: HttpClient,
        url: str,
        kind: str,
        clock: Clock,
        period_s: float,
        max_age_s: float,
        headers: Headers,
        count: EventCounter,
    ) -> None:
        """Take the target; only `run` and `poll` send requests.

        url         URL of the engine; clients of OpenAI name it with /v1 at the end
        kind        a key of ADAPTERS
        period_s    market s between scrapes
        max_age_s   market s after which metrics are stale
        headers     request headers, such as the engine's API key
        count       called with ok, unreachable, timeout, status, missing or bad after each scrape, and with
                    silent when /health does not answer either
        """
        self.root = url.rstrip("/").removesuffix("/v1")
        self.index = 0
        """Its place among the node's engines."""
        self.settings: NodeSettings | None = None
        """Those of a node with this one as `engine`."""
        self.is_in_service = True
        """False while the node does not expect answers: the engine is released, paused or starting."""
        self.is_removed = False
        self.models: dict[str, dict[str, Any]] = {}
        """Its latest entries of GET /v1/models by name."""
        self.stores, self.stores_until_s = False, -math.inf
        """Whether it stores responses, and until when that is believed, on the monotonic clock."""
        self.in_flight = 0
        """Requests of this node that the engine is executing."""
        self.requests = 0
        """Requests of this node that were sent to it."""
        self.executions: dict[InFlightRequest, Execution] = {}
        """Requests that it is executing, and their tasks."""
        self.served: deque[Served] = deque(maxlen=_REMEMBERED)
        self._use(ADAPTERS[kind])
        self._detects = self._is_unknown = kind == "auto"
        self.error: str | None = None
        self._client, self._clock = client, clock
        self._period_s, self.stale_s = period_s, max_age_s
        self.headers, self._count = headers, count
        self._load: EngineLoad | None = None
        self._moved_s = -math.inf  # when its token count last changed
        self._streamed = 0  # tokens in the answers under way
        self._answered_s = self._failed_s = -math.inf
        self._refused = False
        self._wake = asyncio.Event()
        self._reserved_tokens, self._turn, self._freed = 0, asyncio.Lock(), asyncio.Event()
        self.turned: Callable[[], None] = lambda: None
        """Called when the engine stops answering."""

    def _use(self, adapter: Adapter) -> None:
        self.adapter = adapter
        self.url = self.root + (adapter.load_path or adapter.models_path)
        self._health = adapter.health_path and self.root + adapter.health_path

    async def _detect(self) -> None:
        """Ask the engine what it is. While it loads its model, it may not say."""
        (metrics_status, metrics), (status, models) = [await self.ask(self.root + path) for path in ("/metrics", "/v1/models")]
        adapter = detect_adapter(metrics, models)
        self._is_unknown = adapter.load_path is None and (status != 200 or metrics_status >= 500)
        self._use(adapter)

    def context(self, model: str) -> int:
        """Return the context length of one of its models in tokens; 0 = unknown."""
        length = self.models[model].get("max_model_len")
        return length if isinstance(length, int) else 0

    @contextmanager
    def in_use(self) -> Iterator[None]:
        """Count a request that the scheduler does not know: the engine is not stopped under it."""
        self.in_flight += 1
        try:
            yield
        finally:
            self.in_flight -= 1

    def load(self) -> EngineLoad | None:
        """Return the latest load; None when it is missing or stale: then only own requests in flight count."""
        if self._load is None or self.age_s > self.stale_s or not self.alive:
            return None
        return self._load

    @property
    def shared_cache_tokens(self) -> int:
        """Return the size of the KV cache if all running requests fail when it overflows, or else 0."""
        load = self._load
        return BLOCK_TOKENS * (load.kv_blocks or 0) if load and load.fails_when_full else 0

    @asynccontextmanager
    async def room_for(self, tokens: int) -> AsyncIterator[None]:
        """Reserve a part of such a cache, in the order of arrival. What is larger than the cache runs alone."""
        async with self._turn:
            while self._reserved_tokens and self._reserved_tokens + tokens > self.shared_cache_tokens:
                self._freed.clear()
                await self._freed.wait()
        self._reserved_tokens += tokens
        try:
            yield
        finally:
            self._reserved_tokens -= tokens
            self._freed.set()

    @property
    def age_s(self) -> float:
        """Return the market s since the latest load; infinite before the first."""
        return math.inf if self._load is None else self._clock.now() - self._load.read_s

    @property
    def alive(self) -> bool:
        """Return whether the engine answers, with or without valid metrics, and is not asleep."""
        is_asleep = self._load is not None and self._load.asleep
        return not self._refused and not is_asleep and self._clock.now() - self._answered_s <= self.stale_s

    def has_spoken(self) -> bool:
        """Return whether answers of the engine have grown or ended since the last call: a busy one may neglect its monitor."""
        before, self._streamed = self._streamed, sum(job.tokens for job in self.executions)
        return before != self._streamed

    def is_at_work(self) -> bool:
        """Return whether its recent metrics show requests, and tokens for them: it may write a tool call, or think, in silence."""
        if self.adapter.load_path is None:  # without metrics: while it answers others, a request may wait in its queue
            return any(one.is_whole and self._clock.now() - one.end_s <= STEP_S for one in reversed(self.served))
        load = self.load()
        return load is not None and load.running > 0 and (load.tokens is None or self._clock.now() - self._moved_s <= STEP_S)

    def wake(self) -> None:
        """Scrape now instead of at the end of the interval: a request has just failed."""
        self._failed_s = self._clock.now()
        self._wake.set()

    @property
    def failing(self) -> bool:
        """Return whether a request has failed lately, though the engine may answer its monitor."""
        return self._clock.now() - self._failed_s <= self.stale_s

    async def run(self) -> None:
        """Monitor until cancelled."""
        told = True
        while True:
            self._wake.clear()
            await self.poll()
            if self.alive != told and self.is_in_service:
                told = self.alive
                level, what = (logging.INFO, "the engine answers") if told else (logging.WARNING, "waiting for the engine")
                LOG.log(level, what, extra={"engine": self.root, "kind": self.adapter.kind, "reason": None if told else self.error})
            try:
                async with asyncio.timeout(self._clock.to_wall_seconds(self._period_s)):
                    await self._wake.wait()
            except TimeoutError:
                continue

    async def poll(self) -> None:
        """Scrape once. Errors are counted and kept in `error`; older metrics stay until they are stale.

        If the metrics fail, /health decides whether the engine is up.
        An engine without metrics is not down.
        """
        asked_s = self._clock.now()
        try:
            if self._is_unknown:
                await self._detect()
            status, body = await self.ask(self.url)
            self._refused = False
            if status < 500:
                self._answered_s = asked_s
            else:
                await self._ask_health()
            self._note(status, body, asked_s)
        except ConnectFailed as error:
            self._failed("unreachable", str(error))
            self.gone()
        except TimeoutError:
            self._failed("timeout", f"{self.url}: no answer within {self._patience_s:g} s")
            await self._ask_health()
        except MissingMetricError as error:
            self._failed("missing", str(error))
        except BadMetricError as error:
            self._failed("bad", str(error))
        except OSError as error:
            self._failed("unreachable", str(error))
            await self._ask_health()

    @property
    def _patience_s(self) -> float:
        """Timeout (market s) of one request: two of them, one after the other, end before older metrics are stale."""
        return self.stale_s if self._health is None else max((self.stale_s - self._period_s) / 2.0, self.stale_s / 4.0)

    async def ask(self, url: str) -> tuple[int, bytes]:
        patience_s = self._clock.to_wall_seconds(self._patience_s)
        connect_timeout_s = min(patience_s, self._clock.to_wall_seconds(2 * self._period_s))
        async with asyncio.timeout(patience_s):
            with await self._client.request(
                "GET", url, self.headers, connect_timeout_s=connect_timeout_s, first_byte_timeout_s=patience_s
            ) as reply:
                return reply.status, await reply.body(ANSWER_BYTES)

    async def _ask_health(self) -> None:
        """Record a sign of life from another source than the metrics; silence means nothing."""
        if self._health is None:
            return
        asked_s = self._clock.now()
        try:
            status, _ = await self.ask(self._health)
        except ConnectFailed:
            self.gone()
        except OSError:
            self._count("silent")
        else:
            self._refused = False
            if status == 200:
                self._answered_s = asked_s

    def gone(self) -> None:
        """Record that nobody accepts connections, until a scrape is answered."""
        self._is_unknown = self._detects  # another engine may come up there
        if not self._refused:
            self._refused = True
            self.turned()

    def _note(self, status: int, body: bytes, asked_s: float) -> None:
        """Process a response; the metrics are as old as the request."""
        if self.adapter.load_path is None:
            if status >= 500:
                self._failed("status", f"{self.url}: answers {status}")
                return
        elif status != 200:
            self._failed("status", f"{self.url}: answers {status}, must answer 200; does the engine export metrics?")
            return
        else:
            load = self.adapter.load(body.decode(errors="replace"), self.url, asked_s)
            if self._load is None or (load.tokens, load.usage) != (self._load.tokens, self._load.usage):
                self._moved_s = asked_s
            self._load = load
            if load.asleep:
                self._failed("asleep", f"{self.url}: the engine is asleep; wake it with POST {self.root}/wake_up")
                return
        self.error = None
        self._count("ok")

    def _failed(self, reason: str, text: str) -> None:
        self.error = text
        if self.is_in_service:
            self._count(reason)
