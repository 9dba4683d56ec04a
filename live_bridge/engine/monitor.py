"""Monitors an engine: probes whether it serves its models, scrapes its load, and tracks the age of the metrics."""

import asyncio
import json
import logging
import math
import time
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from live_bridge.clock import Clock
from live_bridge.config import DNS_PREFIX, NodeSettings
from live_bridge.encoding import parse_json_or_none
from live_bridge.engine.adapters import ADAPTERS, Adapter, EngineLoad, detect_adapter
from live_bridge.engine.cache_hits import cached_part
from live_bridge.engine.progress import StreamProgress
from live_bridge.engine.prometheus import BadMetricError, MissingMetricError
from live_bridge.engine.shared_probe import PROBE_GAP_S, SharedProbe
from live_bridge.engine.speed import Measured
from live_bridge.errors import UserError
from live_bridge.execution.aborts import has_aborted_choice, is_drain_error
from live_bridge.execution.attempt import CANCELLED, FAILED_BEFORE_OUTPUT, PROXY_STATUSES, REJECTED, is_proxy_error
from live_bridge.execution.canary import short_canary
from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.request import EMBEDDINGS, PATHS, READING, ROUTES, TOKENIZING, with_fields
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
_REMEMBERED = 2048
"""Latest requests from which an engine's speed is learned."""
HEALTH_S = 30.0
"""Market seconds between health checks of an engine with valid metrics and no failures. SGLang generates a token for each."""
AVOID_S = 10.0
"""Wall-clock seconds until a faulty engine is tried again."""
MODELS_S = 3.0
"""Time limit (wall clock) for the list of models: users wait for it."""
REACH_S = 1.0
"""Time limit (wall clock) for the question whether a proxy reaches its engine: a retry waits for it."""
DOUBT_S = 60.0
"""Wall-clock seconds for which a failed request can keep an engine unready. Only users can show that its canaries are wrong."""
_MAX_CANARIES = 32
DENIED = 401, 403
_NO_SUCH_ROUTE = 404, 405, 501
_USUAL_ROUTES = "/v1/chat/completions", "/v1/completions", EMBEDDINGS, "/v1/rerank", "/v1/audio/transcriptions"
"""All under /v1, since vLLM's key leaves routes such as /rerank open."""
NO_KEY = "wants an API key, and the node has none for it; set engine.api_key_file, and reload"
WRONG_KEY = "refuses the node's API key; put the engine's key into engine.api_key_file, and reload"
NO_API = "has no OpenAI-compatible API at engine.url; check its port, and that its path ends at or before /v1"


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


@dataclass
class EngineFault:
    """An engine fails requests that others serve: those for a model that have all of these features, and at least this size."""

    status: int  # 0 = no answer
    path: str  # of the first such request
    model: str  # empty = any
    features: frozenset[str] = frozenset()
    tokens: int = 0
    seen_s: float = 0.0  # on the monotonic clock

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
        self.models: dict[str, dict[str, Any]] = {}
        """Its latest entries of GET /v1/models by name."""
        self.aliases: dict[str, str] = {}
        """Further names of its models, each with the name that the engine gets instead."""
        self.serves, self.probed_s = False, -math.inf
        """The result of the latest probe, and when that began."""
        self.is_absent = False
        """Whether that probe found no engine at the address, not even one that is busy or loading."""
        self.is_silent = False
        """Whether it got a connection, but no answer. That says nothing about the engine's state."""
        self.is_draining = False
        """Whether it refuses new requests because it is shutting down. It still passes probes, and finishes running requests."""
        self.fails_canary = False
        """Whether it passes probes, but fails a trivial request of each kind that it has served."""
        self.setup_fault = ""
        """Why it takes no request, although it passes probes: NO_KEY, WRONG_KEY or NO_API. It names no address."""
        self.lists_no_model = False
        """Whether the latest probe has found a server that is no engine."""
        self.was_asleep = False
        """By the engine's latest answer."""
        self.answered_s = -math.inf
        """When it last passed a probe or sent a token."""
        self.stores, self.stores_until_s = False, -math.inf
        """Whether it stores responses, and until when that is believed, on the monotonic clock."""
        self.in_flight = 0
        """Requests of this node that the engine is executing."""
        self.requests = 0
        """Requests of this node that were sent to it."""
        self.executions: dict[InFlightRequest, Execution] = {}
        """Requests that it is executing, and their tasks."""
        self.served: deque[Measured] = deque(maxlen=_REMEMBERED)
        self.hit_share = 0.0
        """Share of its latest prompts' tokens that were cached."""
        self._reports_hits = False  # its `usage` has shown one, so a 0 there is no placeholder
        self.omits_finish_reasons = False
        """Whether its latest complete stream had none."""
        self.on_request: Callable[[], None] = lambda: None
        self.faults: list[EngineFault] = []
        self.progress = StreamProgress()
        self._use(ADAPTERS[kind])
        self._detects = self._is_unknown = kind == "auto"
        self._error: str | None = None
        self._client, self._clock = client, clock
        self._period_s, self.stale_s = period_s, max_age_s
        self.headers, self._count = headers, count
        self._load: EngineLoad | None = None
        self._moved_s = -math.inf  # when its token count last changed
        self._streamed = 0  # tokens in the answers under way
        self._failed_s = -math.inf
        self._health_status, self._health_asked_s = 200, clock.now()
        self._is_gone = False  # for certain, and not only silent
        self._has_proxy = False  # one has answered in its place
        self._was_alive = True  # as last logged
        self._logged_fault = ""
        self._checked_headers: Headers | None = None  # with which its API was last checked; None = a check is due
        self._checked_s = -math.inf
        self._was_denied = False  # on another page than the list of models
        self._wake = asyncio.Event()
        self._woken_s = -math.inf  # by a failure, on the monotonic clock
        self._canaries: dict[tuple[str, str, bool], bytes] = {}  # by path, model and `stream` of served requests; latest last
        self._drain_canary = ("", b"")  # path and body; each probe sends it while the engine drains
        self._doubted_until_s = -math.inf  # on the monotonic clock
        self.shared_poll = SharedProbe(lambda: self.poll())  # noqa: PLW0108 - `poll` may be replaced
        """As `poll`, for requests that have failed."""
        self.is_cut_off = SharedProbe(self._is_cut_off)
        """Returns whether no engine is at the address, or behind the proxy there."""
        self._reserved_tokens, self._turn, self._freed = 0, asyncio.Lock(), asyncio.Event()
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
            self.recheck_api()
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

    def listed_name(self, model: str) -> str:
        """Return the engine's name for a model or an alias; empty if it has none."""
        return model if model in self.models else self.aliases.get(model, "")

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
                self.models = self.adapter.models(body)

    def offered_models(self) -> dict[str, dict[str, Any]]:
        """Return `models`, and an entry for each alias of its settings."""
        named = self.settings.engine.aliases if self.settings else []
        named = [*named, *(f"{alias}:{lora}" for alias in named for lora in self.models)]
        entries = {alias: self.models.get(self.aliases[alias], {"object": "model"}) for alias in named if alias in self.aliases}
        return self.models | {alias: entry | {"id": alias} for alias, entry in entries.items()}

    def context(self, model: str) -> int:
        """Return the context length of one of its models in tokens; 0 = unknown."""
        length = self.models.get(self.aliases.get(model, model), {}).get("max_model_len")
        return length if isinstance(length, int) else 0

    def note_attempt(self, job: InFlightRequest) -> None:
        """Called before it gets a request."""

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
        """Return whether the engine has served of late, with or without valid metrics: one slow probe does not count."""
        return not (self._is_gone or self.is_draining) and self._clock.now() - self.answered_s <= self.stale_s

    @property
    def is_ready(self) -> bool:
        """Whether a balancer should send requests for it. Those that come nonetheless still try an engine that is alive."""
        return self.alive and not self.setup_fault and not (self.fails_canary and self._is_doubted)

    @property
    def _is_doubted(self) -> bool:
        return time.monotonic() < self._doubted_until_s

    @property
    def may_finish(self) -> bool:
        """Whether its running requests may still be answered: a proxy at its limit, or a draining engine, refuses only new ones."""
        return self.alive or ((self._has_proxy or self.is_draining) and self._clock.now() - self.answered_s <= self.stale_s)

    def heard(self) -> None:
        """Record that the engine has just sent tokens, so it is up, even without metrics."""
        self.answered_s = self._clock.now()

    def has_spoken(self) -> bool:
        """Return whether answers of the engine have grown or ended since the last call: a busy one may neglect its monitor."""
        before, self._streamed = self._streamed, sum(job.tokens for job in self.executions)
        return before != self._streamed

    def first_token_s(self, job: InFlightRequest) -> float:
        """Return when the engine generated the first token of a stream, which may be long before its first output; 0 = unknown."""
        if job.attempt.role_s and self.adapter.role_follows_prefill:
            return job.attempt.role_s
        return job.first_s if job.is_answered and not job.may_hide_tokens else 0.0

    def cached_tokens(self, job: InFlightRequest, prompt_tokens: int) -> tuple[int, bool]:
        """Return the cached tokens of a prompt, and whether they are only assumed."""
        reported = job.attempt.reported_cached
        if reported or (reported == 0 and self._reports_hits):
            return reported, False
        return cached_part(job, prompt_tokens), True

    def record_speed(self, job: InFlightRequest, start_s: float | None = None) -> None:
        """Remember the time and size of an attempt that has just ended. `start_s` is when it was sent, if not at its beginning."""
        attempt, facts, now = job.attempt, job.facts, self._clock.now()
        if attempt.outcome in (REJECTED, FAILED_BEFORE_OUTPUT) or job.path not in ROUTES or job.path in TOKENIZING:
            return
        if start_s is None:
            start_s = now - (time.monotonic() - attempt.started_s) * self._clock.time_scale
        if attempt.reported_cached:
            self._reports_hits = True
        prompt = attempt.prompt_tokens or job.expected_prompt
        output, is_exact = self._output_tokens(job)
        is_whole = attempt.is_served or (attempt.outcome == CANCELLED and output > 0)
        served = Measured(
            start_s, now, prompt, output, is_whole, self.first_token_s(job), *self.cached_tokens(job, prompt), not is_exact
        )
        self.served.extend(served.split(facts.choices, job.samples))
        if attempt.is_served and facts.choices == 1:
            self.progress.learn(job)
        if attempt.is_served:
            self._end_doubt()
            kind = job.path, self.aliases.get(facts.model, facts.model), facts.stream
            self._canaries[kind] = self._canaries.pop(kind, b"") or self._canary_like(job)
            if len(self._canaries) > _MAX_CANARIES:
                del self._canaries[next(iter(self._canaries))]

    def _canary_like(self, job: InFlightRequest) -> bytes:
        fields = [b'"stream":true'] if job.facts.stream else []
        if name := self.aliases.get(job.facts.model):
            fields.append(b'"model":' + json.dumps(name).encode())
        return with_fields(short_canary(job), *fields)

    def _base_models(self, names: Iterable[str]) -> set[str]:
        """Return the weights behind these names, without adapters. vLLM lists all names of a model with the same `root`."""
        entries = {name: self.models[name] for name in names if name in self.models}
        return {str(entry.get("root") or name) for name, entry in entries.items() if not entry.get("parent")}

    @property
    def _may_drain(self) -> bool:
        """A server with several models is a gateway, which passes on the shutdown of a single backend."""
        return len(self._base_models(self.models)) <= 1

    def note_draining(self, job: InFlightRequest) -> bool:
        """Take the engine out of use, since it has refused a request with the error of a shutdown. Return False for a gateway."""
        if not self._may_drain:
            return False
        canaries = [(path, body) for (path, _, _), body in reversed(self._canaries.items()) if path in PATHS]
        if job.path in PATHS or (job.path in ROUTES and not canaries):
            canaries = [(job.path, self._canary_like(job))]
        if canaries:
            self.is_draining = True
            self._drain_canary = canaries[0]
        return True

    def doubt(self) -> None:
        """Let the next probes find out whether the engine serves anybody: it has failed a request that nobody has served.

        A model that has had no request counts as working, since a canary could load it, or use the wrong route.
        """
        has_served_all = self._base_models(model for _, model, _ in self._canaries) == self._base_models(self.models)
        if has_served_all and any(path in PATHS for path, _, _ in self._canaries):  # a canary may not suit other routes
            self.fails_canary = self.fails_canary and self._is_doubted
            self._doubted_until_s = time.monotonic() + DOUBT_S

    def _end_doubt(self) -> None:
        self.fails_canary = False
        self._doubted_until_s = -math.inf

    async def _send_canaries(self) -> None:
        """Stop at the first that does not fail. An engine that drains or is broken fails at once, so a slow one is serving."""
        self.heard()
        if self.is_draining or self.fails_canary:  # behind a Service, only a new connection leads to another pod
            self._client.retire(self.root, self.address)
        served = [(path, body) for (path, _, _), body in reversed(self._canaries.items())]
        try:
            async with asyncio.timeout(self._clock.to_wall_seconds(self._patience_s)):
                for path, body in [self._drain_canary] if self.is_draining else served:
                    if not await self._is_canary_failed(path, body):
                        self._end_doubt()
                        return
                    if self.is_draining:
                        return
            self.fails_canary = True
        except TimeoutError:
            self.is_draining = False
            self._end_doubt()

    async def _is_canary_failed(self, path: str, body: bytes) -> bool:
        """Also update `is_draining` and `error`."""
        status, answer = await self.ask(self.root + path, body=body)
        is_aborted, is_refused = has_aborted_choice(path, answer), is_drain_error(status, answer)
        self.is_draining = self._may_drain and (is_refused or (self.is_draining and is_aborted))
        if self.is_draining:
            self._drain_canary = path, body
            self.error = f"{self.root}: the engine is shutting down, and takes no new requests"
        elif is_aborted or is_refused or status == 500 or (status == 401 and self.headers):
            what = "aborts" if is_aborted else f"answers {status} to"
            self.error = f"{self.root}{path}: {what} a request for one token; the engine's own log says why"
        else:
            return False
        return True

    def _output_tokens(self, job: InFlightRequest) -> tuple[int, bool]:
        """Return the tokens of an answer, and whether they tell its steps exactly. Reading a prompt takes one step."""
        attempt = job.attempt
        if not attempt.is_served:
            return (self.progress.tokens(job) if job.facts.stream else attempt.tokens), False
        if attempt.tokens:  # several choices take as long as the longest, which is known only if all have reached the limit
            return attempt.tokens, job.facts.choices == 1 or (job.has_limit and attempt.tokens >= job.facts.most)
        if job.facts.needs_store:  # it may run in the background
            return 0, False
        if job.path == EMBEDDINGS or job.path in READING or (attempt.prompt_tokens and not attempt.text_tokens):
            return job.facts.choices, attempt.prompt_tokens > 0
        return attempt.text_tokens, False

    def is_at_work(self) -> bool:
        """Return whether its recent metrics show requests, and tokens for them: it may write a tool call, or think, in silence."""
        if self.adapter.load_path is None:  # without metrics: while it answers others, a request may wait in its queue
            return any(one.is_whole and self._clock.now() - one.end_s <= STEP_S for one in reversed(self.served))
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
            if serves and not self.is_draining:
                await self._check_api()
            if serves and not self.setup_fault and (self.is_draining or self._is_doubted):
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
            self.is_draining = False
            self._end_doubt()
            self.gone()

    def recheck_api(self, *, was_denied: bool = False) -> None:
        """Let the next probe check the API. `was_denied` is a reason not to rely on the list of models, which may be open."""
        self._checked_headers = None
        self._was_denied |= was_denied

    async def _check_api(self) -> None:
        """Update `setup_fault`. /health and /metrics say nothing about that: vLLM's key guards neither."""
        headers, former = self.headers, self.setup_fault
        if headers != self._checked_headers or (former and self._clock.now() - self._checked_s >= self.stale_s):
            with suppress(OSError):  # the next probe tries again
                self.setup_fault = await self._find_setup_fault()
                self._checked_headers, self._checked_s = headers, self._clock.now()
        if self.setup_fault:
            self.error = f"{self.root} {self.setup_fault}"
        elif former:
            self.error = None
            await self.read_models()

    async def _find_setup_fault(self) -> str:
        """A server may hide its models, and still serve. So empty requests decide, which it refuses without any work."""
        status, _ = await self.ask(self.root + self.adapter.models_path)
        if status in (*DENIED, *_NO_SUCH_ROUTE):
            self._was_denied = False
        elif not self._was_denied:
            return ""
        statuses = set()
        for path in _USUAL_ROUTES:
            status, _ = await self.ask(self.root + path, body=b"{}")
            if status not in (*DENIED, *_NO_SUCH_ROUTE):
                self._was_denied = False
                return ""
            statuses.add(status)
        if not statuses.isdisjoint(DENIED):
            return self.key_fault
        return "" if self._was_denied else NO_API

    @property
    def key_fault(self) -> str:
        """What it means if the engine answers 401."""
        return WRONG_KEY if self.headers else NO_KEY

    def _has_fallen_silent(self) -> bool:
        return self._clock.now() - self.answered_s > self.stale_s

    def _log_change(self) -> None:
        alive = self.alive and not self.setup_fault
        if (alive, self.setup_fault) != (self._was_alive, self._logged_fault) and self.is_in_service:
            self._was_alive, self._logged_fault = alive, self.setup_fault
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
                self._was_denied |= status in DENIED  # llama.cpp's key guards the metrics, but not the models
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
        return self.adapter.load_wakes and was_idle and not self.in_flight and not self._is_gone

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

    def gone(self) -> None:
        """Record that no engine is at the address, until a probe finds one."""
        self._is_unknown = self._detects  # another engine may come up there
        self._reports_hits = False
        self.setup_fault = ""
        self.recheck_api()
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
        if not self.setup_fault:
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
