"""Sends requests to the node's own engines."""

import asyncio
import json
import re
import sys
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any

from live_bridge.engine.adapters import Adapter
from live_bridge.engine.monitor import EngineMonitor, Execution
from live_bridge.engine.pool import EnginePool
from live_bridge.engine.speed import Served
from live_bridge.execution.answer_events import ERROR_BYTES, NO_ANSWER, AnswerError, error_in
from live_bridge.execution.attempt import BUSY, FAILED_BEFORE_OUTPUT, INTERRUPTED, REJECTED, REROUTED, SUCCESS, UNAVAILABLE
from live_bridge.execution.job import EngineError, InFlightRequest
from live_bridge.execution.request import ALL_USAGE, RESPONSES, RequestInfo, ask_usage, passed_out, read_object, with_fields
from live_bridge.execution.usage import cached_tokens, token_counts
from live_bridge.execution.writers import Now, ResponseWriter, StreamWriter, as_sent, is_streamed
from live_bridge.http.client import ClientResponse, HttpClient
from live_bridge.http.server import error_body
from live_bridge.http.types import JSON, ConnectFailed, ConnectionBroken, Headers, HttpError, Request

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
_NO_SUCH_RESPONSE = b'{"input":"","max_output_tokens":1,"background":true,"previous_response_id":"resp_none"}'
"""An engine that stores responses finds none by this id. Any other refuses the request for another reason."""
_RESPONSE_ID = re.compile(r"[\w-]{1,200}", re.ASCII)
_STORES_S = 600.0
"""Wall-clock seconds until the engine is asked that again."""
_MOST_REFUSALS = 3
"""How often a request waits for an engine that refuses its connection, before that counts as a failed execution."""
NO_RESPONSE = EngineError(0, (502, JSON, NO_ANSWER))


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


def with_priority(body: bytes, tier: int) -> bytes:
    return with_fields(body, PRIORITY % tier)
