"""Writes an answer to its receiver."""

from collections.abc import Awaitable, Callable
from typing import Protocol

from live_bridge.execution.answer_events import AnswerError, AnswerEvents
from live_bridge.execution.attempt import INTERRUPTED, REJECTED, Attempt
from live_bridge.execution.job import InFlightRequest
from live_bridge.http.server import Response
from live_bridge.http.types import JSON, Headers, header_of

KEEP_ALIVE = b": keep-alive\n\n"
EVENTS: Headers = [(b"content-type", b"text/event-stream; charset=utf-8"), (b"cache-control", b"no-cache")]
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


class DirectWriter:
    """A receiver whose connection can take most events without waking a task."""

    def direct_response(self) -> Response | None:
        raise NotImplementedError


class StreamWriter:
    """Writes a streamed answer. Its headers wait for the first output, so that an execution that fails earlier can be retried."""

    def __init__(
        self,
        sink: ResponseWriter,
        job: InFlightRequest,
        now: Now,
        status: int,
        headers: Headers,
        usage: int,
        *,
        is_vllm: bool = False,
    ) -> None:
        """Take the receiver, and the status and headers of the answer; for the rest, see AnswerEvents."""
        self._sink, self._attempt, self._now, self._head = sink, job.attempt, now, (status, headers)
        self._events = AnswerEvents(job, usage, is_vllm=is_vllm)
        self._direct_response: Callable[[], Response | None] = (
            sink.direct_response if isinstance(sink, DirectWriter) else lambda: None
        )
        self.began = False

    async def write(self, chunk: bytes) -> None:
        """Write the events that `chunk` completes; an empty one tells the receiver that the engine is at work.

        errors   AnswerError when the engine reports one instead of the rest, and AnswerAborted
        """
        events = self._events.feed(chunk) if chunk else b""
        if events and self.began and self._events.error is None:  # as usual, and faster
            await self._sink.write(events)
        else:
            await self._write(events, is_due=not chunk)

    def write_now(self, chunk: bytes) -> bool:
        """Write a usual chunk to a client that keeps up; return False, with nothing done, where it needs `write`."""
        response = self._direct_response()
        if response is None or not self._events.is_usual(chunk):
            return False
        event = self._events.count(chunk)
        if self._events.error is not None:
            return False
        response.write_now(event)
        return True

    async def end(self) -> None:
        """End the answer; for errors see `write`."""
        await self._write(self._events.finish())
        await self._sink.end()

    async def _write(self, events: bytes, *, is_due: bool = False) -> None:
        if self._events.has_role and not self._attempt.role_s:
            self._attempt.role_s = self._now()
        if self._events.began and not self.began:
            self.began = self._attempt.is_answered = True
            self._attempt.first_s = self._now()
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
        await self._sink.cut(REJECTED if is_rejected else "executor_failed", self._attempt.tokens)
        return INTERRUPTED


async def deliver_refusal(attempt: Attempt, sink: ResponseWriter) -> str:
    """For callers that do not retry: pass on a 4xx, which an attempt withholds; return the outcome."""
    if attempt.outcome == REJECTED and attempt.response:
        await sink.whole(*attempt.response)
    return attempt.outcome


def as_sent(error: AnswerError, status: int, headers: Headers) -> tuple[int, Headers, bytes]:
    """Return the response for an error behind a status of 200: the engine's own stream, or else the error with its status."""
    return (status, headers, error.events) if error.events else (error.status, as_json(headers), error.body)


def as_json(headers: Headers) -> Headers:
    """Return the headers of a stream for an answer in one piece."""
    return [*JSON, *(pair for pair in headers if pair[0] != b"content-type")]


def is_streamed(headers: Headers) -> bool:
    return (header_of(headers, b"content-type") or b"").startswith(b"text/event-stream")
