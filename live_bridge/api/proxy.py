"""Forwards an engine's response to a client, peer or duel: streams its events, and detects answers that fail or are incomplete."""

import asyncio
import sys
from collections.abc import Awaitable, Callable
from typing import Any, Protocol

import orjson

from live_bridge.api.answer_events import USED_TOKENS, AnswerError, AnswerEvents, error_in
from live_bridge.api.request import ALL_USAGE, InFlightRequest, passed_out, with_fields
from live_bridge.engine.monitor import EngineMonitor, Execution
from live_bridge.engine.pool import EnginePool
from live_bridge.http.client import ClientResponse, HttpClient
from live_bridge.http.server import Response
from live_bridge.http.types import JSON, ConnectFailed, Headers, HttpError, header_of
from wwwserve.market.action import TIER_NAMES

SUCCESS = "success"
"""The answer was delivered completely."""
REJECTED = "rejected"
"""The engine rejected the request (4xx), and the client received its error."""
FAILED_BEFORE_OUTPUT = "failed_before_output"
"""The execution failed before any output: another provider may retry."""
INTERRUPTED = "interrupted"
"""The execution failed midway, and the client received an error."""
MOST_BODY = 64 << 20
"""Maximum size of a page of the engine, and of text that a peer sends in one piece."""
PAGE_S = 3.0
"""Time limit (wall clock) of such a page: users wait for it."""
ASK_USAGE = b'"stream_options":{"include_usage":1,"continuous_usage_stats":1}'
"""Asks vLLM and SGLang to count the tokens in each event of a stream. Peers compare the length of a body with the prompt that they
were offered, and allow for 16 tokens, or 64 bytes.
"""
PRIORITY = b'"priority":%d'
"""A lower one is served first, so it is the tier."""
USAGE_BYTES = 1000
"""Maximum length of `usage` that is searched."""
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

    def for_duplicate(self, duplicate: InFlightRequest) -> "ClientWriter":
        """Allow a second execution to answer, too."""
        return ClientWriter(self._response, duplicate, self._me, self._now, self._job)

    def direct_response(self) -> Response | None:
        """Return the client's response, if this execution answers it and a write need not wait."""
        return self._response if self._user.answerer == self._job.id and self._response.is_writable() else None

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
            self._response.send(status, self._headers(headers), body)

    async def head(self, status: int, headers: Headers) -> None:
        if self._is_first():
            self._response.start(status, self._headers(headers))

    async def write(self, chunk: bytes) -> None:
        if self._user.answerer == self._job.id:
            await self._response.write(chunk)

    async def end(self) -> None:
        if self._user.answerer == self._job.id:
            self._user.answered_s = self._now()
            self._response.end()

    async def cut(self, code: str, tokens: int) -> None:
        """Send an error event without [DONE] to a streaming client. Blank lines before it end an unfinished event."""
        if self._user.answerer != self._job.id:
            return
        event = orjson.dumps(
            {
                "error": {
                    "message": f"the answer broke off after {tokens} tokens",
                    "type": "server_error",
                    "code": code,
                    "tokens_delivered": tokens,
                }
            }
        )
        await self._response.write(b"\n\nevent: error\ndata: " + event + b"\n\n")
        self._response.end()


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
    ) -> None:
        """Take the engines and the headers of every request to them (their API key).

        has_priorities   the engine schedules by the field `priority` of a request, as vLLM can
        """
        self._client = client
        self._engines = engines
        self._headers = headers
        self._connect_s = connect_timeout_s
        self._first_byte_s = first_byte_timeout_s
        self._idle_timeout_s = idle_timeout_s
        self._has_priorities = has_priorities

    async def get(self, path: str) -> tuple[int, bytes]:
        """Fetch a small page of the engine.

        errors   HttpError
        """
        url = self._engines.pick(b"").root + path
        with await self._client.request("GET", url, self._headers, connect_timeout_s=PAGE_S, first_byte_timeout_s=PAGE_S) as reply:
            return reply.status, await reply.body(MOST_BODY)

    async def models(self) -> dict[str, dict[str, Any]] | None:
        """Return the engine's entries for GET /v1/models by name; None if it does not list them now."""
        adapter = self._engines.adapter
        try:
            status, body = await self.get(adapter.models_path)
            return adapter.models(body) if status == 200 else None
        except (HttpError, ValueError, KeyError, TypeError):
            return None

    async def post(self, path: str, body: bytes) -> tuple[int, bytes]:
        """Send a request of the node itself to the engine.

        errors   HttpError
        """
        headers = [*JSON, *self._headers]
        url = self._engines.pick(body).root + path
        with await self._client.request(
            "POST", url, headers, body, connect_timeout_s=self._connect_s, first_byte_timeout_s=self._first_byte_s
        ) as reply:
            return reply.status, await reply.body(MOST_BODY)

    async def run(self, job: InFlightRequest, sink: ResponseWriter, now: Now) -> str:
        """Let the engine execute `job` into `sink`; return SUCCESS, REJECTED, FAILED_BEFORE_OUTPUT or INTERRUPTED.

        With several engines, another one takes over at once from one that refuses connections, stops answering or fails.
        """
        job.executions += 1
        job.executor = ""
        refused: set[EngineMonitor] = set()
        is_retry = False
        while True:
            engine = self._engines.pick(job.body)
            engine.in_flight += 1
            job.is_answered = False
            execution = engine.executions[job] = Execution()
            try:
                try:
                    outcome = await self._run(engine, job, sink, now)
                finally:  # first, since dropping an engine recalls its executions
                    del engine.executions[job]
            except ConnectFailed as error:
                job.failure = f"engine: {error}"
                if self._engines.drop(engine) and engine not in refused:  # its monitor may reach it all the same
                    refused.add(engine)
                    continue
                outcome = FAILED_BEFORE_OUTPUT
            except asyncio.CancelledError:
                if not execution.was_recalled():
                    raise
                job.failure = f"engine: {engine.root} has stopped answering"
                if job.is_answered:  # its answer has begun in this very moment
                    await sink.cut("executor_failed", job.tokens)
                    return INTERRUPTED
                if self._engines.alive:
                    continue
                job.executions -= 1  # nobody works on it: to ask a peer adds no load
                return FAILED_BEFORE_OUTPUT
            finally:
                engine.in_flight -= 1
            if outcome in (FAILED_BEFORE_OUTPUT, INTERRUPTED):
                engine.wake()
            if outcome != FAILED_BEFORE_OUTPUT or is_retry or not self._engines.healthy:
                return outcome
            is_retry = True
            job.executions += 1

    async def _run(self, engine: EngineMonitor, job: InFlightRequest, sink: ResponseWriter, now: Now) -> str:
        usage, fields = ALL_USAGE, []
        if self._has_priorities:
            fields.append(PRIORITY % job.facts.tier)
        if engine.adapter.counts_tokens and job.facts.usage != ALL_USAGE:
            usage = job.facts.usage
            fields.append(ASK_USAGE)
        try:
            reply = await self._client.request(
                "POST",
                engine.root + job.path,
                job.headers + self._headers,
                with_fields(job.body, *fields) if fields else job.body,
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
        with reply:
            return await forward(reply, job, sink, now, usage)


async def forward(reply: ClientResponse, job: InFlightRequest, sink: ResponseWriter, now: Now, usage: int = ALL_USAGE) -> str:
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
        return await stream.cut(broken) if stream and stream.began else FAILED_BEFORE_OUTPUT
    if error is not None:  # what follows is as if the engine had answered with that status
        if stream and stream.began:
            job.failure = f"engine: {error}"
            return await stream.cut(error)
        status, headers, body = error.status, as_json(headers), error.body
    is_refused = status == 401  # the node's own key: the engine never gets those of clients
    if status >= 500 or is_refused:
        job.failure = f"engine: status {status}: {body[:200]!r}"
        if not is_refused:
            job.error = status, headers, body
        return FAILED_BEFORE_OUTPUT
    job.first_s = job.first_s or now()
    job.tokens = answer_tokens(body)
    if job.keep is not None:
        job.keep += body
    await sink.whole(status, headers, body)
    return SUCCESS if status < 400 else REJECTED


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
    start = body.rfind(b'"usage":')
    found = USED_TOKENS.search(body, start, start + USAGE_BYTES) if start >= 0 else None
    return int(found[1]) if found else 0
