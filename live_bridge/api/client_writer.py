"""Writes an answer to the connection of a client."""

import json
from typing import Any

from live_bridge.execution.answer_events import ERROR_BYTES
from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.request import RESPONSES, read_object
from live_bridge.execution.writers import EVENTS, KEEP_ALIVE, DirectWriter, Now, is_streamed
from live_bridge.http.server import Response, error_body
from live_bridge.http.types import Headers, header_of
from wwwserve.market.action import TIER_NAMES


class ClientWriter(DirectWriter):
    """A client's connection as seen by one execution of its request: the execution that starts first answers the client."""

    _tokens_seen = -1  # at the last call of `keep_alive_if_silent`
    _prefix = b""  # of the next write: `vllm bench serve` strips the blank line that ends a comment, and would lose the answer

    def __init__(self, response: Response, job: InFlightRequest, me: str, now: Now, user: InFlightRequest | None = None) -> None:
        """Take the connection.

        job    the execution
        me     name of this node, for executions that no peer has done
        user   the client's own request, if `job` is its duplicate
        """
        self.response = response
        self._job = job
        self._me = me
        self._now = now
        self._user = user or job

    def for_duplicate(self, duplicate: InFlightRequest) -> ClientWriter:
        """Allow a second execution to answer, too."""
        return ClientWriter(self.response, duplicate, self._me, self._now, self._job)

    def direct_response(self) -> Response | None:
        """Return the client's response, if this execution answers it and a write need not wait."""
        is_direct = self._user.answerer == self._job.id and not self._prefix
        return self.response if is_direct and self.response.is_writable() else None

    def _is_first(self) -> bool:
        user = self._user
        if not user.answerer:
            user.answerer, user.executor = self._job.id, self._job.executor
        return user.answerer == self._job.id

    def _headers(self, headers: Headers) -> Headers:
        """Add headers that name the executor, the service tier and, unless the engine has done so, the request."""
        more = [(b"x-served-by", (self._job.executor or self._me).encode())]
        more.append((b"x-service-tier", TIER_NAMES[self._job.facts.tier].encode()))
        self._user.engines_id = header_of(headers, b"x-request-id")
        if self._user.engines_id is None:
            more.append((b"x-request-id", self._job.id.encode()))
        return headers + more

    async def whole(self, status: int, headers: Headers, body: bytes) -> None:
        if self._is_first():
            self._user.answered_s = self._now()
            if not self.response.started:
                self.response.send(status, self._headers(headers), body)
            elif is_streamed(headers):
                self._end_with(body)
            else:
                text = body[:ERROR_BYTES].decode(errors="replace")
                error = read_object(body[:ERROR_BYTES])
                self.fail(error if "error" in error else error_body(self._job.path, status, text, "executor_failed"))

    async def head(self, status: int, headers: Headers) -> None:
        if self._is_first() and not self.response.started:
            self.response.start(status, self._headers(headers))

    async def write(self, chunk: bytes) -> None:
        if self._user.answerer == self._job.id:
            if chunk and self._prefix:
                chunk = self._prefix + chunk
                self._prefix = b""
            await self.response.write(chunk)

    async def end(self) -> None:
        if self._user.answerer == self._job.id:
            self._user.answered_s = self._now()
            self.response.end()

    async def cut(self, code: str, tokens: int) -> None:
        """End a stream without [DONE]: with the engine's own error event, or else with one that says how many tokens came."""
        if self._user.answerer != self._job.id:
            return
        if self._job.attempt.error_event:
            self._end_with(self._job.attempt.error_event)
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
        self.response.write_now(events)
        self.response.end()

    def keep_alive_if_silent(self) -> None:
        """Send a comment if no token has come since the last call."""
        is_silent, self._tokens_seen = self._tokens_seen == self._job.tokens, self._job.tokens
        if is_silent:
            self.keep_alive()

    def keep_alive(self) -> None:
        """Send a comment: proxies cut silent connections. Later errors are events."""
        response = self.response
        if response.is_writable():
            if not response.started:  # another executor may still take over
                response.start(200, [pair for pair in self._headers(EVENTS) if pair[0] != b"x-served-by"])
            response.write_now(KEEP_ALIVE)
            self._prefix = KEEP_ALIVE
