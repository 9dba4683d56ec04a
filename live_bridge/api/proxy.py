"""Forwards an engine's response to a client, peer or duel: streams its events, and detects answers that fail or are incomplete."""

import asyncio
import json
import re
import sys
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any, Protocol

from live_bridge.api.answer_events import ERROR_BYTES, NO_ANSWER, USED_TOKENS, AnswerError, AnswerEvents, error_in
from live_bridge.api.request import (
    ALL_USAGE,
    RESPONSES,
    EngineError,
    InFlightRequest,
    RequestInfo,
    ask_usage,
    passed_out,
    read_object,
    with_fields,
)
from live_bridge.engine.adapters import Adapter
from live_bridge.engine.monitor import EngineMonitor, Execution
from live_bridge.engine.pool import EnginePool
from live_bridge.engine.speed import Served
from live_bridge.http.client import ClientResponse, HttpClient
from live_bridge.http.server import Response, error_body
from live_bridge.http.types import JSON, ConnectFailed, ConnectionBroken, Headers, HttpError, Request, header_of
from wwwserve.market.action import TIER_NAMES

SUCCESS = "success"
"""The answer was delivered completely."""
REJECTED = "rejected"
"""The engine rejected the request (4xx). The client received its error, unless `job.failover` has withheld it."""
FAILED_BEFORE_OUTPUT = "failed_before_output"
"""The execution failed before any output: another provider may retry."""
INTERRUPTED = "interrupted"
"""The execution failed midway, and the client received an error."""
BUSY = "busy"
"""The engine has refused the request because its queue is full. Nothing was executed, and the request waits again."""
REROUTED = "rerouted"
"""The request has moved to another replica, and gets a new assignment."""
UNAVAILABLE = frozenset({402, 403, 407, 408, 429})
"""Statuses that describe an engine or its gateway, and not the request."""
_LOST_MODEL = re.compile(rb"model.{0,250}(?:not exist|not.found|not loaded)|(?:no such|unknown) model", re.IGNORECASE)
_CRASH_TEXT = b"EngineCore encountered an issue"
"""vLLM's error when it dies. The request may be the cause, so it must not visit every replica."""
_BUSY_TEXT = re.compile(rb"try again later or on a different instance|ChatCompletionStreamResponse.{0,500}'code': 503")
"""vLLM's 503 for --max-num-queued-reqs and --max-num-queued-tokens. A stream of /v1/messages only quotes its end."""
_DROPPED = "dropped"
"""A stream of /v1/responses has ended before any output, without an error. vLLM does that if it is busy or the request invalid."""
_SHORT_AND_PLAIN = b'"stream":false', b'"store":false', b'"background":false', b'"max_output_tokens":16'
MOST_BODY = 64 << 20
"""Maximum size of a page of the engine, and of text that a peer sends in one piece."""
PAGE_S = 3.0
"""Time limit (wall clock) of such a page: users wait for it."""
ASK_USAGE = b'"stream_options":{"include_usage":1,"continuous_usage_stats":1}'
"""What nodes of release 0.2.0 append to the work that they send. Strict engines refuse it."""
PRIORITY = b'"priority":%d'
"""A lower one is served first, so it is the tier."""
USAGE_BYTES = 1000
"""Maximum length of `usage` that is searched."""
_PROMPT_TOKENS = re.compile(rb'"(?:prompt|input)_tokens"\s*:\s*([0-9]{1,9})\b')
_CACHED_TOKENS = re.compile(rb'"cache_(?:creation|read)_input_tokens"\s*:\s*([0-9]{1,9})\b')
"""Anthropic's API leaves these out of `input_tokens`."""
_CACHE_HITS = re.compile(rb'"(?:cached|cache_read_input)_tokens"\s*:\s*([0-9]{1,9})\b')
_COUNT = re.compile(rb" ?([0-9]{1,9})\b")
KEEP_ALIVE = b": keep-alive\n\n"
EVENTS: Headers = [(b"content-type", b"text/event-stream; charset=utf-8"), (b"cache-control", b"no-cache")]
_NO_SUCH_RESPONSE = b'{"input":"","max_output_tokens":1,"background":true,"previous_response_id":"resp_none"}'
"""An engine that stores responses finds none by this id. Any other refuses the request for another reason."""
_RESPONSE_ID = re.compile(r"[\w-]{1,200}", re.ASCII)
_STORES_S = 600.0
"""Wall-clock seconds until the engine is asked that again."""
_MOST_REFUSALS = 3
"""How often a request waits for an engine that refuses its connection, before that counts as a failed execution."""
NO_RESPONSE = EngineError(0, (502, JSON, NO_ANSWER))
Now = Callable[[], float]
"""Returns market seconds."""


class ResponseWriter(Protocol):
    """The receiver of an answer: a client, a peer or a duel coordinator."""

    def whole(self, status: int, headers: Headers, body: bytes) -> Awaitable[None]:
        """Send a complete answer."""

    def head(self, status: int, headers: Headers) -> Awaitable[None]:
        """Start a streamed answer."""

    def write(self, chunk: bytes) -> Awaitable[None]:
        """Send a chunk; waits while the receiver is slow."""

    def end(self) -> Awaitable[None]:
        """End a complete answer."""

    def cut(self, code: str, tokens: int) -> Awaitable[None]:
        """End an incomplete answer after `tokens` tokens."""


class ClientWriter:
    """A client's connection as seen by one execution of its request: the execution that starts first answers the client."""

    _tokens_seen = -1  # at the last call of `keep_alive_if_silent`
    _prefix = b""  # of the next write: `vllm bench serve` strips the blank line that ends a comment, and would lose the answer

    def __init__(self, response: Response, job: InFlightRequest, me: str, now: Now, user: InFlightRequest | None = None) -> None:
        """Take the connection.

        job    the execution
        me     name of this node, for executions that no peer has done
        user   the client's own request, if `job` is its duplicate
        """
        self._response = response
        self._job = job
        self._me = me
        self._now = now
        self._user = user or job

    @property
    def response(self) -> Response:
        return self._response

    def for_duplicate(self, duplicate: InFlightRequest) -> "ClientWriter":
        """Allow a second execution to answer, too."""
        return ClientWriter(self._response, duplicate, self._me, self._now, self._job)

    def direct_response(self) -> Response | None:
        """Return the client's response, if this execution answers it and a write need not wait."""
        is_direct = self._user.answerer == self._job.id and not self._prefix
        return self._response if is_direct and self._response.is_writable() else None

    def _is_first(self) -> bool:
        user = self._user
        if not user.answerer:
            user.answerer, user.executor = self._job.id, self._job.executor
        return user.answerer == self._job.id

    def _headers(self, headers: Headers) -> Headers:
        """Add headers that name the executor, the service tier and, unless the engine has done so, the request."""
        more = [(b"x-served-by", (self._job.executor or self._me).encode())]
        more.append((b"x-service-tier", TIER_NAMES[self._job.facts.tier].encode()))
        if header_of(headers, b"x-request-id") is None:
            more.append((b"x-request-id", self._job.id.encode()))
        return headers + more

    async def whole(self, status: int, headers: Headers, body: bytes) -> None:
        if self._is_first():
            self._user.answered_s = self._now()
            if not self._response.started:
                self._response.send(status, self._headers(headers), body)
            elif is_streamed(headers):
                self._end_with(body)
            else:
                text = body[:ERROR_BYTES].decode(errors="replace")
                error = read_object(body[:ERROR_BYTES])
                self.fail(error if "error" in error else error_body(self._job.path, status, text, "executor_failed"))

    async def head(self, status: int, headers: Headers) -> None:
        if self._is_first() and not self._response.started:
            self._response.start(status, self._headers(headers))

    async def write(self, chunk: bytes) -> None:
        if self._user.answerer == self._job.id:
            if chunk and self._prefix:
                chunk = self._prefix + chunk
                self._prefix = b""
            await self._response.write(chunk)

    async def end(self) -> None:
        if self._user.answerer == self._job.id:
            self._user.answered_s = self._now()
            self._response.end()

    async def cut(self, code: str, tokens: int) -> None:
        """End a stream without [DONE]: with the engine's own error event, or else with one that says how many tokens came."""
        if self._user.answerer != self._job.id:
            return
        if self._job.error_event:
            self._end_with(self._job.error_event)
            return
        content = error_body(self._job.path, 502, f"the answer was interrupted after {tokens} tokens", code)
        content["error"]["tokens_delivered"] = tokens
        self.fail(content)

    def fail(self, content: dict[str, Any]) -> None:
        """End a stream with an error in the form of its API. Blank lines before it end an unfinished event."""
        if self._job.path == RESPONSES and isinstance(content["error"], dict):
            content = content["error"] | content | {"type": "error"}
        self._end_with(b"\n\nevent: error\ndata: %b\n\n" % json.dumps(content, separators=(",", ":")).encode())

    def _end_with(self, events: bytes) -> None:
        self._response.write_now(events)
        self._response.end()

    def keep_alive_if_silent(self) -> None:
        """Send a comment if no token has come since the last call."""
        is_silent, self._tokens_seen = self._tokens_seen == self._job.tokens, self._job.tokens
        if is_silent:
            self.keep_alive()

    def keep_alive(self) -> None:
        """Send a comment: proxies cut silent connections. Later errors are events."""
        response = self._response
        if response.is_writable():
            if not response.started:  # another executor may still take over
                response.start(200, [pair for pair in self._headers(EVENTS) if pair[0] != b"x-served-by"])
            response.write_now(KEEP_ALIVE)
            self._prefix = KEEP_ALIVE


class _FirstBytes:
    """Shows the beginning of an answer to a function before its receiver gets it."""

    def __init__(self, sink: ResponseWriter, show: Callable[[bytes], None]) -> None:
        self._sink, self._show = sink, show
        self._is_first = True

    def whole(self, status: int, headers: Headers, body: bytes) -> Awaitable[None]:
        self._show(body)
        return self._sink.whole(status, headers, body)

    def head(self, status: int, headers: Headers) -> Awaitable[None]:
        return self._sink.head(status, headers)

    def write(self, chunk: bytes) -> Awaitable[None]:
        if chunk and self._is_first:
            self._is_first = False
            self._show(chunk)
        return self._sink.write(chunk)

    def end(self) -> Awaitable[None]:
        return self._sink.end()

    def cut(self, code: str, tokens: int) -> Awaitable[None]:
        return self._sink.cut(code, tokens)


class StreamWriter:
    """Writes a streamed answer. Its headers wait for the first output, so that an execution that fails earlier can be retried."""

    def __init__(self, sink: ResponseWriter, job: InFlightRequest, now: Now, status: int, headers: Headers, usage: int) -> None:
        """Take the receiver, status and headers of the answer, and which token counts it gets; see AnswerEvents."""
        self._sink, self._job, self._now, self._head = sink, job, now, (status, headers)
        self._events = AnswerEvents(job, usage)
        self.began = False

    async def write(self, chunk: bytes) -> None:
        """Write the events that `chunk` completes; an empty one tells the receiver that the engine is at work.

        errors   AnswerError when the engine reports one instead of the rest
        """
        events = self._events.feed(chunk) if chunk else b""
        if events and self.began and self._events.error is None:  # as usual, and faster
            await self._sink.write(events)
        else:
            await self._write(events, is_due=not chunk)

    def write_now(self, chunk: bytes) -> bool:
        """Write a usual chunk to a client that keeps up; return False, with nothing done, where it needs `write`."""
        response = self._sink.direct_response() if type(self._sink) is ClientWriter else None
        if response is None or not self._events.is_usual(chunk):
            return False
        response.write_now(self._events.count(chunk))
        return True

    async def end(self) -> None:
        """End the answer; for errors see `write`."""
        await self._write(self._events.finish())
        await self._sink.end()

    async def _write(self, events: bytes, *, is_due: bool = False) -> None:
        if self._events.has_role and not self._job.role_s:
            self._job.role_s = self._now()
        if self._events.began and not self.began:
            self.began = self._job.is_answered = True
            self._job.first_s = self._job.first_s or self._now()
            await self._sink.head(*self._head)
        if events or (is_due and self.began):
            await self._sink.write(events)
        if self._events.error is not None:
            raise self._events.error

    async def cut(self, error: Exception) -> str:
        """End an answer that has begun and cannot be completed; return the outcome. Nobody else can do what is the user's fault."""
        is_rejected = isinstance(error, AnswerError) and error.status < 500
        if last := self._events.release():
            await self._sink.write(last)
        await self._sink.cut(REJECTED if is_rejected else "executor_failed", self._job.tokens)
        return INTERRUPTED


class EngineClient:
    def __init__(
        self,
        client: HttpClient,
        engines: EnginePool,
        headers: Headers,
        connect_timeout_s: float,
        first_byte_timeout_s: float,
        idle_timeout_s: float,
        *,
        has_priorities: bool = False,
        stream_usage: str = "final",
    ) -> None:
        """Take the engines and the headers of requests to those that have none of their own (an API key).

        has_priorities   the engine schedules by the field `priority` of a request, as vLLM can
        stream_usage     the setting engine.stream_usage
        """
        self._client = client
        self._engines = engines
        self._headers = headers
        self._connect_s = connect_timeout_s
        self._first_byte_s = first_byte_timeout_s
        self._idle_timeout_s = idle_timeout_s
        self._has_priorities = has_priorities
        self._stream_usage = stream_usage

    @property
    def adapter(self) -> Adapter:
        return self._engines.adapter

    @property
    def alive(self) -> bool:
        return self._engines.alive

    @property
    def engines(self) -> EnginePool:
        return self._engines

    async def get(self, path: str, engine: EngineMonitor | None = None) -> tuple[int, bytes]:
        """Fetch a small page of an engine.

        errors   HttpError
        """
        engine = engine or self._engines.pick()
        url, headers = engine.root + path, engine.headers or self._headers
        with await self._client.request("GET", url, headers, connect_timeout_s=PAGE_S, first_byte_timeout_s=PAGE_S) as reply:
            return reply.status, await reply.body(MOST_BODY)

    async def models(self) -> dict[str, dict[str, Any]] | None:
        """Return the engines' entries for GET /v1/models by name, each with the longest context; None if none is known.

        An engine that does not list its models now, such as a released one, keeps its former ones.
        """
        engines = self._engines.listed
        asked = [engine for engine in engines if engine.is_in_service and (engine.alive or len(engines) == 1)]
        await asyncio.gather(*(engine.read_models(self._headers) for engine in asked))
        self._engines.resolve_aliases()
        models: dict[str, dict[str, Any]] = {}
        longest: dict[str, int] = {}
        for engine in engines:
            for name, entry in engine.offered_models().items():
                if engine.context(name) > longest.get(name, -1):
                    models[name], longest[name] = entry, engine.context(name)
        return models or None

    async def post(self, path: str, body: bytes, engine: EngineMonitor | None = None) -> tuple[int, bytes]:
        """Send a request of the node itself to an engine, by default to one with its model.

        errors   HttpError
        """
        engine = engine or self._engines.pick(model=str(read_object(body).get("model", "")))
        body = _without_alias(body, engine)
        url, headers = engine.root + path, [*JSON, *(engine.headers or self._headers)]
        with (
            engine.in_use(),
            await self._client.request(
                "POST", url, headers, body, connect_timeout_s=self._connect_s, first_byte_timeout_s=self._first_byte_s
            ) as reply,
        ):
            return reply.status, await reply.body(MOST_BODY)

    async def send(self, request: Request, engine: EngineMonitor | None = None) -> ClientResponse:
        """Send a client's request as it is.

        errors   HttpError
        """
        engine = engine or self._engines.pick()
        return await self._client.request(
            request.method,
            f"{engine.root}{request.path}?{request.query}",
            request.headers + (engine.headers or self._headers),
            _without_alias(request.body, engine),
            connect_timeout_s=self._connect_s,
            first_byte_timeout_s=self._first_byte_s,
            is_at_work=engine.is_at_work,
        )

    async def holder(self, response_id: str) -> EngineMonitor | None:
        """Return the engine that stores a response, if there are several. After a restart, the node has to ask them."""
        engines = self._engines
        if len(engines.monitors) == 1 or not _RESPONSE_ID.fullmatch(response_id):
            return None
        if known := engines.holder(response_id):
            return known
        for engine in engines.listed:
            with suppress(HttpError):
                if engine.alive and (await self.get(f"{RESPONSES}/{response_id}", engine))[0] == 200:
                    return engine
        return None

    async def stores_responses(self, model: str = "") -> bool:
        """Return whether the engines store responses. Then only they can continue them, so they must execute them."""
        engine = self._engines.pick(model=model)
        if time.monotonic() >= engine.stores_until_s and engine.alive:
            engine.stores, engine.stores_until_s = True, time.monotonic() + 2 * PAGE_S  # the safe guess, until it answers
            with suppress(HttpError, TimeoutError):
                status, body = await asyncio.wait_for(self.post(RESPONSES, _NO_SUCH_RESPONSE, engine), PAGE_S)
                engine.stores, engine.stores_until_s = status == 404 and b"resp_none" in body, time.monotonic() + _STORES_S
        return engine.stores

    async def run(self, job: InFlightRequest, sink: ResponseWriter, now: Now) -> str:  # noqa: C901, PLR0912 - all endings
        """Let the engine that the scheduler has chosen execute `job` into `sink`; return the outcome, such as SUCCESS.

        With several engines, another one takes over at once from one that refuses connections, stops answering or fails.
        """
        job.executions += 1
        job.executor = ""
        pool, is_retry, refusals = self._engines, False, 0
        while True:
            engine = pool.engine_of(job)
            if job.failover and engine.faults and job.failover.steer_away(job, engine, pool):
                job.executions -= 1
                return REROUTED
            execution = _begin_execution(engine, job)
            outcome, execution.start_s = INTERRUPTED, now()
            try:
                try:
                    outcome = await (self._run_in_turn if engine.shared_cache_tokens else self._run)(engine, job, sink, now)
                finally:  # first, since dropping an engine recalls its executions
                    _end_execution(pool, engine, job, outcome, now())
            except ConnectFailed as error:
                job.failure = f"engine: {error}"
                refusals += 1  # their monitors may reach them all the same
                if pool.drop(engine) and refusals < len(pool.monitors) and pool.take_over(job, engine):
                    continue
                job.refusals += 1
                if job.refusals <= _MOST_REFUSALS:  # nobody works on it: it can wait for an engine that restarts
                    job.executions -= 1
                outcome, is_retry = FAILED_BEFORE_OUTPUT, True
            except asyncio.CancelledError:
                if not execution.was_recalled():
                    raise
                job.failure = f"engine: {engine.root} has stopped answering"
                if job.is_answered:  # its answer has begun in this very moment
                    await sink.cut("executor_failed", job.tokens)
                    return INTERRUPTED
                if pool.take_over(job, engine):
                    continue
                job.executions -= 1  # nobody works on it: to ask a peer adds no load
                return FAILED_BEFORE_OUTPUT
            finally:
                engine.in_flight -= 1
            if outcome == SUCCESS:
                return outcome
            if outcome in (FAILED_BEFORE_OUTPUT, INTERRUPTED):
                engine.wake()
            if job.engine_error:
                return self._after_error(engine, job)
            if outcome != FAILED_BEFORE_OUTPUT or is_retry or not pool.take_over(job, engine):
                return outcome
            is_retry = True
            job.executions += 1

    def _after_error(self, engine: EngineMonitor, job: InFlightRequest) -> str:
        """Try another replica; return the outcome."""
        assert job.failover and job.engine_error
        if not job.failover.retry(job, engine, self._engines):
            return REJECTED if job.engine_error.is_refusal else FAILED_BEFORE_OUTPUT
        if job.engine_errors[engine].is_refusal:  # nothing was executed
            job.executions -= 1
        return REROUTED

    def _would_mistake(self, engine: EngineMonitor, model: str) -> bool:
        """Return whether an engine would answer with another model: it may have changed while the request waited."""
        is_unlisted = bool(model and engine.models) and model not in engine.aliases
        return is_unlisted and engine.adapter.takes_other_names and not self._engines.takes_other_names

    async def _run_in_turn(self, engine: EngineMonitor, job: InFlightRequest, sink: ResponseWriter, now: Now) -> str:
        """Wait for room in a cache that must not overflow. A peer's work needs it for its limit: its forecast may be a lie."""
        facts = job.facts
        async with engine.room_for(facts.prompt + (facts.most if job.sink is None else facts.forecast)):
            engine.executions[job].start_s = now()
            return await self._run(engine, job, sink, now)

    async def _run(self, engine: EngineMonitor, job: InFlightRequest, sink: ResponseWriter, now: Now) -> str:
        """Send a dropped request again at once: an engine that is still busy then says so. The drop alone does not prove that."""
        for attempt in range(1 + _MOST_REFUSALS):
            outcome = await self._run_once(engine, job, sink, now)
            if outcome != _DROPPED:
                return outcome
            if attempt == 0 and (answer := await self._validation_error(engine, job)):
                return await _reject(job, sink, EngineError(answer[0], answer, is_outage=False))
        return FAILED_BEFORE_OUTPUT

    async def _validation_error(self, engine: EngineMonitor, job: InFlightRequest) -> tuple[int, Headers, bytes] | None:
        """Ask for the beginning of a dropped answer without a stream: only then does vLLM say that the request is invalid."""
        with suppress(HttpError, TimeoutError):
            status, body = await asyncio.wait_for(self.post(job.path, with_fields(job.body, *_SHORT_AND_PLAIN), engine), PAGE_S)
            if status in (400, 422):
                job.failure = ""
                return status, JSON, body
        return None

    async def _run_once(self, engine: EngineMonitor, job: InFlightRequest, sink: ResponseWriter, now: Now) -> str:
        body, usage = job.body, ALL_USAGE
        if job.facts.usage != ALL_USAGE and engine.adapter.counts_tokens:
            body, usage = ask_usage(body, job.facts.usage, self._stream_usage)
        if job.facts.model not in engine.models:
            if self._would_mistake(engine, job.facts.model):
                text = f"model: no {job.facts.model[:100]!r}; its engine has restarted with other models"
                answer = 404, JSON, json.dumps(error_body(job.path, 404, text, "model_not_found")).encode()
                return await _reject(job, sink, EngineError(404, answer, is_outage=False))
            body = _without_alias(body, engine)
        if self._has_priorities:
            body = with_priority(body, job.facts.tier)
        try:
            reply = await self._client.request(
                "POST",
                engine.root + job.path,
                job.headers + (engine.headers or self._headers),
                body,
                connect_timeout_s=self._connect_s,
                first_byte_timeout_s=self._first_byte_s,
                idle_timeout_s=self._idle_timeout_s,
                is_at_work=engine.is_at_work,
            )
        except ConnectFailed:
            raise
        except HttpError as error:
            job.failure = f"engine: {error}"
            return FAILED_BEFORE_OUTPUT
        del body  # a copy, which limits.max_queue_mb does not count
        if (job.facts.store or job.facts.needs_store) and job.is_pinned and len(self._engines.monitors) > 1:
            sink = _FirstBytes(sink, partial(self._engines.note_response, engine))
        with reply:
            return await forward(reply, job, sink, now, usage, engine)


def _without_alias(body: bytes, engine: EngineMonitor) -> bytes:
    """Name the model of a request as the engine lists it."""
    name = read_object(body).get("model") if engine.aliases else None
    listed = engine.aliases.get(name) if isinstance(name, str) else None
    return body if listed is None else with_fields(body, b'"model":' + json.dumps(listed).encode())


def error_of(engine: EngineMonitor, facts: RequestInfo, status: int, response: tuple[int, Headers, bytes]) -> EngineError:
    """Classify an engine's error. A 404 is an outage only if the engine denies a model that it lists."""
    if status == 404:
        is_listed = not facts.model or bool(engine.listed_name(facts.model))
        is_outage = is_listed and not facts.needs_store and bool(_LOST_MODEL.search(response[2], 0, ERROR_BYTES))
    elif status == 403:
        is_outage = b"--enable-scale-out" not in response[2]  # a route that vLLM disables by default
    else:
        is_outage = status == 401 or status in UNAVAILABLE or (status >= 500 and status != 501)
    return EngineError(status, response, is_outage)


async def _reject(job: InFlightRequest, sink: ResponseWriter, error: EngineError) -> str:
    if job.failover:
        job.engine_error = error
    else:
        await sink.whole(*error.response)
    return REJECTED


def _begin_execution(engine: EngineMonitor, job: InFlightRequest) -> Execution:
    engine.in_flight += 1
    engine.requests += 1
    job.is_answered = False
    job.role_s = 0.0
    job.engine_error = None
    execution = engine.executions[job] = Execution()
    return execution


def _end_execution(pool: EnginePool, engine: EngineMonitor, job: InFlightRequest, outcome: str, now_s: float) -> None:
    """Take a request off its engine, and record what it shows of the engine's speed and faults."""
    start_s = engine.executions.pop(job).start_s
    if outcome in (REJECTED, FAILED_BEFORE_OUTPUT):
        job.engine_errors[engine] = job.engine_error or NO_RESPONSE
    elif job.failover and (engine.faults or job.engine_errors) and (outcome == SUCCESS or (job.is_answered and job.is_complete)):
        job.failover.record_success(job, engine, pool)
    if outcome in (SUCCESS, INTERRUPTED):
        is_whole = outcome == SUCCESS and job.facts.choices == 1
        size = job.prompt_tokens or job.facts.prompt, job.tokens
        served = Served(start_s, now_s, *size, is_whole, engine.first_token_s(job), job.cached_tokens)
        engine.served.extend(served.split(job.facts.choices, job.samples))
        if is_whole:
            engine.progress.learn(job)


async def forward(
    reply: ClientResponse,
    job: InFlightRequest,
    sink: ResponseWriter,
    now: Now,
    usage: int = ALL_USAGE,
    engine: EngineMonitor | None = None,
) -> str:
    """Forward an engine's response to `sink`; for `usage` see AnswerEvents."""
    status, headers = reply.status, passed_out(reply.headers)
    stream = StreamWriter(sink, job, now, status, headers, usage) if status < 400 and is_streamed(reply.headers) else None
    try:
        if stream:
            reply.shortcut = stream.write_now
            async for chunk in reply:
                await stream.write(chunk)
            await stream.end()
            return SUCCESS
        body = await reply.body(sys.maxsize)  # the own engine is trusted, and embeddings are large
        error = error_in(body) if status < 400 else None
    except AnswerError as found:
        error = found
    except HttpError as broken:
        job.failure = f"engine: {broken}"
        if stream and not stream.began and job.path == RESPONSES and isinstance(broken, ConnectionBroken):
            return _DROPPED
        return await stream.cut(broken) if stream and stream.began else FAILED_BEFORE_OUTPUT
    answer = as_sent(error, status, headers) if error else (status, headers, body)
    if error is not None:  # what follows is as if the engine had answered with that status
        if stream and stream.began:
            job.failure = f"engine: {error}"
            return await stream.cut(error)
        status, body = error.status, error.body
    if status >= 400 and job.failover and engine:
        job.engine_error = error_of(engine, job.facts, status, answer)
    if job.engine_error or status >= 500 or status == 401:
        return _note_failure(job, status, body, answer)
    job.first_s = job.first_s or now()
    job.prompt_tokens, job.tokens = token_counts(body)
    if job.sink is None:  # a peer pays for it
        job.reported_cached = cached_tokens(body)
    if job.keep is not None:
        job.keep += body
    await sink.whole(*answer)
    return SUCCESS if status < 400 else REJECTED


def _note_failure(job: InFlightRequest, status: int, body: bytes, answer: tuple[int, Headers, bytes]) -> str:
    """Return the outcome of an engine's error that the client does not get at once."""
    if job.engine_error and job.engine_error.is_refusal:
        return REJECTED
    if _BUSY_TEXT.search(body) and (job.facts.choices == 1 or job.refusals < _MOST_REFUSALS):
        if job.facts.choices > 1:  # it may have more choices than the engine ever takes
            job.refusals += 1
        job.executions -= 1
        job.engine_error = None
        return BUSY
    if _CRASH_TEXT in body:
        job.engine_error = None
    job.failure = f"engine: status {status}: {body[:200]!r}"
    if status != 401:  # that is about the node's own key: the engine never gets those of clients
        job.error = answer
    return FAILED_BEFORE_OUTPUT


def as_sent(error: AnswerError, status: int, headers: Headers) -> tuple[int, Headers, bytes]:
    """Return the response for an error behind a status of 200: the engine's own stream, or else the error with its status."""
    return (status, headers, error.events) if error.events else (error.status, as_json(headers), error.body)


def with_priority(body: bytes, tier: int) -> bytes:
    return with_fields(body, PRIORITY % tier)


def as_json(headers: Headers) -> Headers:
    """Return the headers of a stream for an answer in one piece."""
    return [*JSON, *(pair for pair in headers if pair[0] != b"content-type")]


def is_streamed(headers: Headers) -> bool:
    return (header_of(headers, b"content-type") or b"").startswith(b"text/event-stream")


def answer_tokens(body: bytes | bytearray) -> int:
    """Return the tokens of a complete answer from its `usage`; 0 without one.

    The body is not parsed: a peer could send one that takes seconds and gigabytes.
    """
    return token_counts(body)[1]


def cached_tokens(body: bytes) -> int | None:
    """Return the prompt tokens that were cached, likewise; None if the engine does not say."""
    start = body.rfind(b'"usage":')
    cached = _CACHE_HITS.search(body, start, start + USAGE_BYTES) if start >= 0 else None
    return int(cached[1]) if cached else None


def token_counts(body: bytes | bytearray) -> tuple[int, int]:
    """Return the tokens of prompt and answer, likewise."""
    start = body.rfind(b'"usage":')
    if start < 0:
        start = body.rfind(b'"billed_units":')  # Cohere's embeddings
    if start < 0:
        return _last_count(body, b'"tokens_evaluated":'), _last_count(body, b'"tokens_predicted":')  # llama.cpp's own routes
    prompt, answer = _PROMPT_TOKENS.search(body, start, start + USAGE_BYTES), USED_TOKENS.search(body, start, start + USAGE_BYTES)
    excludes_cached = prompt and prompt[0].startswith(b'"input')
    cached = sum(map(int, _CACHED_TOKENS.findall(body, start, start + USAGE_BYTES))) if excludes_cached else 0
    return int(prompt[1]) + cached if prompt else 0, int(answer[1]) if answer else 0


def _last_count(body: bytes | bytearray, key: bytes) -> int:
    start = body.rfind(key)
    count = _COUNT.match(body, start + len(key)) if start >= 0 else None
    return int(count[1]) if count else 0
