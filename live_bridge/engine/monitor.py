"""Monitors an engine: probes whether it serves its models, scrapes its load, and tracks the age of the metrics."""

import asyncio
import logging
import math
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from live_bridge.clock import Clock
from live_bridge.config import DNS_PREFIX, NodeSettings
from live_bridge.encoding import parse_json_or_none
from live_bridge.engine.adapters import ADAPTERS, Adapter, EngineLoad, detect_adapter
from live_bridge.engine.api_check import DENIED, ApiCheck
from live_bridge.engine.canaries import Canaries
from live_bridge.engine.models import Entries, Models
from live_bridge.engine.prometheus import BadMetricError, MissingMetricError
from live_bridge.engine.shared_probe import PROBE_GAP_S, SharedProbe
from live_bridge.engine.traffic import Traffic
from live_bridge.errors import UserError
from live_bridge.execution.attempt import PROXY_STATUSES, Attempt, is_proxy_error
from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.request import ROUTES, TOKENIZING
from live_bridge.http.client import HttpClient
from live_bridge.http.connecting import AddressGuard
from live_bridge.http.types import JSON, ConnectFailed, EventCounter, Headers
from live_bridge.redaction import without_variables
from wwwserve.market.engine_model import BLOCK_TOKENS
from wwwserve.text_encoding import decode

LOG = logging.getLogger(__name__)
ANSWER_BYTES = 16 * 2**20
"""Maximum size of a metrics page."""
STEP_S = 60.0
"""Market seconds that one step of an engine can take, on a CPU and with a long prompt."""
HEALTH_S = 30.0
"""Market seconds between health checks of an engine with valid metrics and no failures. SGLang generates a token for each."""
AVOID_S = 10.0
"""Wall-clock seconds until a faulty engine is tried again."""
MODELS_S = 3.0
"""Time limit (wall clock) for the list of models: users wait for it."""
REACH_S = 1.0
"""Time limit (wall clock) for the question whether a proxy reaches its engine: a retry waits for it."""
LOST_SHARE = 0.5
"""Share of engine.silence_timeout_s after which the requests of a silent engine end."""


@dataclass
class EngineFault:
    """An engine fails requests that others serve: those for a model that have all of these features, and at least this size."""

    status: int  # 0 = no answer
    path: str  # of the first such request
    model: str  # empty = any
    features: frozenset[str] = frozenset()
    tokens: int = 0
    seen_s: float = 0.0  # on the monotonic clock
    began_s: float = 0.0  # likewise, when that first request failed

    @property
    def is_fresh(self) -> bool:
        return time.monotonic() - self.seen_s < AVOID_S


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
        self.root = _root_of(url)
        self.address: str | None = None
        """The IP address of a replica. Requests go there, and name the host of `root` in Host and for TLS."""
        self.guard = AddressGuard(self._has_fallen_silent)
        self.may_run: Callable[[], bool] = lambda: True
        """False while whatever answers at its URL is something else, and must get no request."""
        self.replica_set: object | None = None
        self.index = 0
        """Its place among the node's engines."""
        self.settings: NodeSettings | None = None
        """Those of a node with this one as `engine`."""
        self.in_service: Callable[[], bool] = lambda: True
        self.models = Models()
        self.traffic = Traffic(clock, lambda: self.adapter, lambda: self.shared_cache_tokens)
        self.canaries = Canaries(self.models)
        self.has_seller = False
        """Whether a peer can take its requests. It is only looked up while the engine fails its canaries."""
        self.api = ApiCheck(clock, max_age_s)
        self.serves, self.probed_s = False, -math.inf
        """The result of the latest probe, and when that began."""
        self.is_absent = False
        """Whether that probe found no engine at the address, not even one that is busy or loading."""
        self.is_silent = False
        """Whether it got a connection, but no answer. That says nothing about the engine's state."""
        self.lists_no_model = False
        """Whether the latest probe has found a server that is no engine."""
        self.was_asleep = False
        """By the engine's latest answer."""
        self.answered_s = -math.inf
        """When it last passed a probe or sent a token."""
        self.stores, self.stores_until_s = False, -math.inf
        """Whether it stores responses, and until when that is believed, on the monotonic clock."""
        self.omits_finish_reasons = False
        """Whether its latest complete stream had none."""
        self.on_request: Callable[[], None] = lambda: None
        self.faults: list[EngineFault] = []
        self._use(ADAPTERS[kind])
        self._detects = self._is_unknown = kind == "auto"
        self._error: str | None = None
        self._client, self._clock = client, clock
        self._period_s, self.stale_s = period_s, max_age_s
        self.headers, self._count = headers, count
        self._load: EngineLoad | None = None
        self._moved_s = -math.inf  # when its token count last changed
        self._failed_s = -math.inf
        self._health_status, self._health_asked_s = 200, clock.now()
        self._is_gone = False  # for certain, and not only silent
        self._has_proxy = False  # one has answered in its place
        self._was_alive = True  # as last logged
        self._logged_fault = ""
        self._wake = asyncio.Event()
        self._woken_s = -math.inf  # by a failure, on the monotonic clock
        self.shared_poll = SharedProbe(lambda: self.poll())  # noqa: PLW0108 - `poll` may be replaced
        """As `poll`, for requests that have failed."""
        self.is_cut_off = SharedProbe(self._is_cut_off)
        """Returns whether no engine is at the address, or behind the proxy there."""
        self.turned: Callable[[], None] = lambda: None
        """Called when the engine stops answering."""
        self.on_failure: Callable[[], None] = lambda: None
        """Called when it has failed a request, before that is retried."""

    def configure(self, settings: NodeSettings) -> None:
        """Take the node's settings with this engine as `engine`, which may have a new address."""
        self.settings, root = settings, _root_of(settings.engine.url)
        if root != self.root and settings.engine.kind != "fake":
            self.root, self._is_unknown = root, self._detects
            self.guard = AddressGuard(self._has_fallen_silent)
            self.api.recheck()
            self._use(self.adapter)

    @property
    def error(self) -> str | None:
        """What the latest probe has found wrong. /ready shows it to anybody."""
        return self._error and without_variables(self._error)

    @error.setter
    def error(self, text: str | None) -> None:
        self._error = text

    @property
    def label(self) -> str:
        return self.settings.engine.label if self.settings else self.root

    @property
    def endpoint(self) -> str:
        """What tells a replica from the others that have had its index; empty for any other engine."""
        return "" if self.replica_set is None else f"{self.root} at {self.address}"

    @property
    def is_in_service(self) -> bool:
        """False while the node does not expect answers: the engine is released, paused or starting."""
        return self.in_service()

    @property
    def acts_as_vllm(self) -> bool:
        """Whether an answer without a finish reason is an aborted one. Other servers export vLLM's metrics too."""
        is_routed = self.adapter.kind == "openai" and any(entry.get("owned_by") == "vllm" for entry in self.models.values())
        return (self.adapter.kind in ("vllm", "paced") or is_routed) and not self.omits_finish_reasons

    def _use(self, adapter: Adapter) -> None:
        self.adapter = adapter
        self.url = self.root + (adapter.load_path or adapter.models_path)
        self._health = adapter.health_path and self.root + adapter.health_path

    async def _detect(self) -> None:
        """Ask the engine what it is. While it loads its model, it may not say."""
        (status, models), (metrics_status, metrics) = [await self.ask(self.root + path) for path in ("/v1/models", "/metrics")]
        adapter = detect_adapter(metrics, models)
        self._is_unknown = adapter.load_path is None and (status != 200 or metrics_status >= 500)
        self._use(adapter)
        if metrics_status >= 500:  # it may list its models before it has loaded them
            self._health = f"{self.root}/health"

    async def read_models(self, headers: Headers | None = None) -> None:
        """Read the engine's models; if it does not list them now, the former ones stay."""
        if not self.may_run():
            return
        with suppress(OSError, ValueError, KeyError, TypeError):
            status, body = await self.ask(self.root + self.adapter.models_path, MODELS_S, headers)
            if status == 200:
                self.models.entries = self.adapter.models(body)

    def offered_models(self) -> Entries:
        """Return its models, and an entry for each alias of its settings."""
        return self.models.with_aliases(self.settings.engine.aliases if self.settings else [])

    def note_attempt(self, job: InFlightRequest) -> None:
        """Called before it gets a request."""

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

    @property
    def age_s(self) -> float:
        """Return the market s since the latest load; infinite before the first."""
        return math.inf if self._load is None else self._clock.now() - self._load.read_s

    @property
    def alive(self) -> bool:
        """Return whether the engine has served of late, with or without valid metrics: one slow probe does not count."""
        return not (self._is_gone or self.canaries.refusal) and self._clock.now() - self.answered_s <= self.stale_s

    @property
    def is_ready(self) -> bool:
        """Whether a balancer should send requests for it. Those that come nonetheless still try an engine that is alive."""
        return self.alive and not self.api.fault and not (self.canaries.have_failed and self.canaries.is_in_doubt)

    @property
    def may_finish(self) -> bool:
        """Whether its running requests may still be answered: a proxy at its limit, or a draining engine, refuses only new ones."""
        return self.alive or (
            (self._has_proxy or self.canaries.is_draining) and self._clock.now() - self.answered_s <= self.stale_s
        )

    def has_lost(self, job: InFlightRequest) -> bool:
        """Return whether a request waits in vain: for a long time, the engine has passed no probe and sent no output.

        An answer that has not begun may still come from a server that refuses connections while it drains, or from one without
        metrics, which may answer nothing while it computes.
        """
        if self.settings is None or not (job.is_answered or (self.is_silent and self.adapter.load_path)):
            return False
        silent_s = self._clock.to_wall_seconds(self.probed_s - max(self.answered_s, self.traffic.output_s))
        return silent_s > LOST_SHARE * self.settings.engine.silence_timeout_s

    def heard(self) -> None:
        """Record that the engine has just sent tokens, so it is up, even without metrics."""
        self.answered_s = self._clock.now()

    def record_speed(self, job: InFlightRequest, start_s: float | None = None) -> None:
        """Remember an attempt that has just ended. `start_s` is when it was sent, if not at its beginning."""
        if job.path in ROUTES and job.path not in TOKENIZING:
            self.traffic.record(job, start_s)
            if job.attempt.is_served:
                self.canaries.note_served(job)

    def doubt(self, error: Attempt) -> None:
        """Follow a failed attempt with canaries. Only metrics tell an engine that hangs from a slow one."""
        engine = self.settings.engine if self.settings and self.adapter.load_path else None
        limit_s = min(engine.first_byte_timeout_s, engine.idle_timeout_s) if engine else math.inf
        self.canaries.doubt(has_stalled=not error.status and error.failed_s - error.started_s >= limit_s)

    async def _send_canaries(self) -> None:
        self.heard()
        if self.canaries.refusal or self.canaries.have_failed:  # behind a Service, only a new connection leads to another pod
            self._client.retire(self.root, self.address)
        timeout_s = self._clock.to_wall_seconds(self._patience_s)
        if failure := await self.canaries.send(
            self._ask_path, timeout_s, has_key=bool(self.headers), is_idle=not self.is_at_work()
        ):
            self.error = self.root + failure

    def is_at_work(self) -> bool:
        """Return whether its recent metrics show requests, and tokens for them: it may write a tool call, or think, in silence."""
        if self.adapter.load_path is None:  # without metrics: while it answers others, a request may wait in its queue
            return any(one.is_whole and self._clock.now() - one.end_s <= STEP_S for one in reversed(self.traffic.served))
        load = self.load()
        return load is not None and load.running > 0 and (load.tokens is None or self._clock.now() - self._moved_s <= STEP_S)

    def wake(self) -> None:
        """Scrape now instead of at the end of the interval: a request has just failed."""
        self._failed_s = self._clock.now()
        if time.monotonic() - self._woken_s >= PROBE_GAP_S:
            self._woken_s = time.monotonic()
            self.interrupt()

    def interrupt(self) -> None:
        """End the current or the next `rest`."""
        self._wake.set()

    @property
    def failing(self) -> bool:
        """Return whether a request has failed lately, though the engine may answer its monitor."""
        return self._clock.now() - self._failed_s <= self.stale_s

    @property
    def is_suspect(self) -> bool:
        """Return whether it has just failed a request, or refused one that another engine has served."""
        return self.failing or any(fault.is_fresh for fault in self.faults)

    async def run(self) -> None:
        """Monitor until cancelled."""
        while True:
            await self.poll()
            await self.rest()

    async def rest(self, most_s: float = math.inf) -> None:
        """Wait until the next probe is due, for at most `most_s` market seconds."""
        self._log_change()
        with suppress(TimeoutError):
            async with asyncio.timeout(self._clock.to_wall_seconds(min(most_s, self._period_s))):
                await self._wake.wait()
        self._wake.clear()

    async def poll(self) -> None:
        """Probe once. Errors are counted and kept in `error`; older metrics stay until they are stale."""
        asked_s, serves = self._clock.now(), None
        is_silent = has_timed_out = False
        try:
            serves = await self._probe(asked_s)
            if serves and not self.canaries.refusal:
                await self._check_api()
            if serves and not self.api.fault and self.canaries.are_due:
                await self._send_canaries()
        except ConnectFailed as error:
            self._failed("unreachable", str(error))
            self.lists_no_model = False
            serves = False
            has_timed_out = isinstance(error.__context__, TimeoutError)
        except OSError as error:
            is_silent = True
            self._failed("silent", self.error or self._no_answer(error))
        if asked_s < self.probed_s:  # a later probe has ended first
            return
        self.serves, self.probed_s = bool(serves), asked_s
        self.is_absent, self.is_silent = serves is False, is_silent
        if serves:
            self._is_gone = self.lists_no_model = False
            self.heard()
        elif serves is False and not has_timed_out:  # one lost packet must not take an engine out of use
            self.canaries.reset()
            self.gone()

    async def _check_api(self) -> None:
        former = self.api.fault
        await self.api.update(self._ask_path, self.adapter.models_path, self.headers)
        if self.api.fault:
            self.error = f"{self.root} {self.api.fault}"
        elif former:
            self.error = None
            await self.read_models()

    def _has_fallen_silent(self) -> bool:
        return self._clock.now() - self.answered_s > self.stale_s

    def _log_change(self) -> None:
        alive = self.alive and not self.api.fault
        if (alive, self.api.fault) != (self._was_alive, self._logged_fault) and self.is_in_service:
            self._was_alive, self._logged_fault = alive, self.api.fault
            level, what = (logging.INFO, "the engine answers") if alive else (logging.WARNING, "waiting for the engine")
            LOG.log(level, what, extra={"engine": self.root, "kind": self.adapter.kind, "reason": None if alive else self.error})

    async def _probe(self, asked_s: float) -> bool | None:
        """Return whether the engine serves; None if it may be busy, or loading. A proxy's own answer is not the engine's.

        Valid metrics prove that it serves, unless /health denies it. Without them /health does, or else its list of models.
        """
        if self.settings and self.settings.engine.release == "sleep" and await self.is_sleeping():
            return self._note_asleep()
        if self._is_idle and self._load and self._health and (await self.ask(self._health))[0] == 200:
            self._load = self._load._replace(read_s=asked_s)
            return self._note_ok()
        trusts_health, status = True, 0
        try:
            if self._is_unknown:
                await self._detect()
            if self.adapter.load_path is not None:
                status, body = await self.ask(self.url)
                if status == 200:
                    return None if await self._is_unhealthy(asked_s) else self._note_load(body, asked_s)
                self.api.was_denied |= status in DENIED  # llama.cpp's key guards the metrics, but not the models
                self._failed("status", f"{self.url}: answers {status}, must answer 200; does the engine export metrics?")
        except ConnectFailed:
            raise
        except (MissingMetricError, BadMetricError) as error:
            self._failed("missing" if isinstance(error, MissingMetricError) else "bad", str(error))
            trusts_health = False  # a placeholder page may answer for every path
        except OSError as error:
            self._failed("timeout" if isinstance(error, TimeoutError) else "unreachable", self._no_answer(error))
        health = (await self.ask(self._health))[0] if self._health else 404
        if PROXY_STATUSES & {status, health}:  # an engine that loads or has failed gives 503 too
            await self._ask_models()
        if health >= 500:
            self.error = self.error or f"{self._health}: answers {health}"
            return None
        return (health == 200 and trusts_health and self.adapter.load_path is not None) or await self._lists_models()

    async def _is_unhealthy(self, asked_s: float) -> bool:
        """Ask /health if there is doubt or a check is due: a server may go on exporting metrics after its core has died."""
        is_in_doubt = self._health_status >= 500 or self.failing
        if self._health and (is_in_doubt or asked_s - self._health_asked_s >= HEALTH_S):
            self._health_asked_s = asked_s
            with suppress(OSError):  # a busy engine may be slow, so its last answer holds
                self._health_status, _ = await self.ask(self._health)
        if not self._health or self._health_status < 500:
            return False
        self._failed("status", f"{self._health}: answers {self._health_status}; the engine's own log says why")
        return True

    async def _ask_models(self) -> tuple[int, bytes]:
        """Fetch the list of models.

        errors   ConnectFailed, also if a proxy answers in the engine's place
        """
        url = self.root + self.adapter.models_path
        status, body = await self.ask(url)
        if is_proxy_error(status, body):
            self._has_proxy = True
            raise ConnectFailed(f"{url}: a proxy answers {status}, so it cannot reach the engine")
        return status, body

    async def _is_cut_off(self) -> bool:
        """A proxy may word its 503 like an engine, but then for the models too. Their list costs a full engine no work."""
        try:
            if (await self.ask(self.root + self.adapter.models_path, REACH_S))[0] not in PROXY_STATUSES:
                return False
        except OSError as error:
            if not isinstance(error, ConnectFailed):
                return False
        await self.poll()
        if self.serves or self.is_absent or self.is_silent:
            return self.is_absent
        with suppress(OSError):
            if (await self._ask_models())[0] in PROXY_STATUSES:
                self._has_proxy = True
                self.gone()
        return self._is_gone

    async def _lists_models(self) -> bool | None:
        url, serves = self.root + self.adapter.models_path, False
        status, body = await self._ask_models()
        if status == 200:
            with suppress(ValueError, KeyError, TypeError):
                serves = bool(self.adapter.models(body))
        elif status == 404:  # some servers have no such page
            serves = (await self.ask(f"{self.root}/health"))[0] == 200
        if not serves and status not in DENIED:  # `_check_api` explains those
            text = f"{url}: answers {status} and lists no model; is the engine running at this address?"
            self.lists_no_model = status < 500 and status != 429
            if self.lists_no_model:
                text += " Check the port in engine.url, and that its path ends at or before /v1"
            self._failed("status", f"{self.error} {text}" if self.adapter.load_path else text)
            return False if self.lists_no_model else None
        return self.adapter.load_path is not None or self._note_ok()

    async def is_sleeping(self) -> bool:
        """Return whether vLLM says that it is in sleep mode. Without an answer, its last one holds."""
        try:
            status, body = await self.ask(f"{self.root}/is_sleeping")
        except OSError as error:
            self.was_asleep &= not isinstance(error, ConnectFailed)
        else:
            if status < 500:
                self.was_asleep = parse_json_or_none(body) == {"is_sleeping": True}
        return self.was_asleep

    @property
    def _is_idle(self) -> bool:
        """Whether reading the load would only keep the engine from sleeping."""
        was_idle = self._load is not None and not self._load.running
        return self.adapter.load_wakes and was_idle and not self.traffic.in_flight and not self._is_gone

    @property
    def _patience_s(self) -> float:
        """Timeout (market s) of one request: two of them, one after the other, end before older metrics are stale."""
        return self.stale_s if self._health is None else max((self.stale_s - self._period_s) / 2.0, self.stale_s / 4.0)

    async def ask(
        self, url: str, timeout_s: float | None = None, headers: Headers | None = None, *, body: bytes = b""
    ) -> tuple[int, bytes]:
        """Fetch a page, or post `body`. `timeout_s` is on the wall clock; `headers` are for an engine without any of its own."""
        patience_s = timeout_s or self._clock.to_wall_seconds(self._patience_s)
        connect_timeout_s = timeout_s or min(patience_s, self._clock.to_wall_seconds(2 * self._period_s))
        method, headers = "GET", self.headers or headers
        if body:
            method, headers = "POST", [*JSON, *(headers or ())]
        async with asyncio.timeout(patience_s):
            with await self._client.request(
                method,
                url,
                headers,
                body,
                address=self.address,
                guard=self.guard,
                connect_timeout_s=connect_timeout_s,
                first_byte_timeout_s=patience_s,
            ) as reply:
                return reply.status, await reply.body(ANSWER_BYTES)

    async def _ask_path(self, path: str, body: bytes) -> tuple[int, bytes]:
        return await self.ask(self.root + path, body=body)

    def gone(self) -> None:
        """Record that no engine is at the address, until a probe finds one."""
        self._is_unknown = self._detects  # another engine may come up there
        self.traffic.reports_hits = False
        self.api.fault = ""
        self.api.recheck()
        if not self._is_gone:
            self._is_gone = True
            self.turned()

    def _note_load(self, body: bytes, asked_s: float) -> bool:
        """Process a page of metrics, which are as old as their request; return whether the engine is awake."""
        load = self.adapter.load(body.decode(errors="replace"), self.url, asked_s)
        if self._load is None or (load.tokens, load.usage) != (self._load.tokens, self._load.usage):
            self._moved_s = asked_s
        self._load = load
        return self._note_asleep() if load.asleep else self._note_ok()

    def _note_ok(self) -> bool:
        if not (self.api.fault or self.canaries.refusal):
            self.error = None
        self._count("ok")
        return True

    def _note_asleep(self) -> bool:
        is_managed = self.settings and self.settings.engine.release == "sleep" and not self.settings.capacity.dry_run
        advice = "" if is_managed else f"; wake it with POST {self.root}/wake_up"
        self._failed("asleep", f"{self.url}: the engine is asleep{advice}")
        return False

    def _no_answer(self, error: OSError) -> str:
        return f"{self.url}: no answer within {self._patience_s:g} s" if isinstance(error, TimeoutError) else str(error)

    def _failed(self, reason: str, text: str) -> None:
        self.error = text
        if self.is_in_service:
            self._count(reason)


def _root_of(url: str) -> str:
    return url.removeprefix(DNS_PREFIX).rstrip("/").removesuffix("/v1")


def engine_key(settings: NodeSettings) -> Headers:
    """Return headers with the engine's API key.

    errors   UserError when the key file cannot be read or holds no key
    """
    path = settings.engine.api_key_file
    if path is None:
        inherited = settings.engine.inherited_key
        return [(b"authorization", b"Bearer " + inherited)] if inherited else []
    try:
        key = decode(Path(path).read_bytes()).strip()
    except OSError as error:
        raise UserError(f"engine.api_key_file: {path}: cannot be read: {error}") from None
    if not key.isascii():
        raise UserError(f"engine.api_key_file: {path}: must hold a key of ASCII characters; remove the others")
    if not key or not key.isprintable():
        raise UserError(f"engine.api_key_file: {path}: must hold one key in one line, found {len(key.splitlines())} lines")
    return [(b"authorization", b"Bearer " + key.encode())]


def monitor_of(settings: NodeSettings, client: HttpClient, url: str, clock: Clock, count: Callable[[str], None]) -> EngineMonitor:
    engine = settings.engine
    # the interval is in wall-clock seconds, so a faster clock does not scrape more often
    metrics_interval_s, metrics_max_age_s = (
        engine.metrics_interval_s * clock.time_scale,
        engine.metrics_max_age_s * clock.time_scale,
    )
    return EngineMonitor(client, url, engine.kind, clock, metrics_interval_s, metrics_max_age_s, engine_key(settings), count)
