"""An HTTP/1.1 server with streaming responses, back-pressure, and time limits for slow clients."""

import asyncio
import logging
import os
import re
import socket
import traceback
from collections import deque
from collections.abc import Callable, Collection, Coroutine
from email.utils import formatdate
from enum import Enum
from functools import partial
from http import HTTPStatus
from ssl import SSLContext
from typing import Any, cast

import orjson

from live_bridge.http.client import probe_when_silent
from live_bridge.http.parser import SLICE_BYTES, Refusal, RequestParser
from live_bridge.http.types import BODILESS, JSON, LIMITS, EventCounter, Headers, Limits, Request, header_bytes, header_of

HELD_BYTES = 65536
"""Read from a client while its last request is handled; the rest stays in the kernel, and a disconnect is noticed late."""
LINGER_S = 2.0
"""How long the server discards what a rejected client still sends: closing at once would reset the connection (RST), and the
client would never read the reason."""
SWEEPS = 10
"""Checks of all deadlines within the shortest limit; at least one a second."""
DRAIN_POLL_S = 0.01
_GONE_S = 130
"""A client whose host acknowledges nothing for this long is disconnected, and its request cancelled. No multiple of the
client's limit: with both ends probing at the same moments, a few of 14,000 sound connections timed out."""
BACKLOG = 4096
MAX_ID_BYTES = 200
"""Part of a client's x-request-id that is kept."""
NEVER = float("inf")
STATUS_LINES = {int(status): f"HTTP/1.1 {int(status)} {status.phrase}\r\n".encode() for status in HTTPStatus}
_ANTHROPIC_PATH = "/v1/messages"
_ANTHROPIC_ERRORS = {
    401: "authentication_error",
    402: "billing_error",
    403: "permission_error",
    404: "not_found_error",
    413: "request_too_large",
}
_REFUSAL_HEADERS = {401: [(b"www-authenticate", b"Bearer")], 429: [(b"retry-after", b"1")]}
LOG = logging.getLogger(__name__)


_COMMENT = re.compile(rb"(?m)^:.*(\n(?!\r?\n))?")


class Response:
    """The response to one request. After the client has disconnected all methods do nothing; the handler is being cancelled."""

    __slots__ = (
        "_chunked", "_fixed", "_http_1_0", "_keep_alive", "_line_start", "_no_body", "connection", "drops_comments", "ended",
        "path", "request_id", "started", "status",
    )  # fmt: skip

    def __init__(
        self, connection: Connection, method: str, asked: Headers | None = None, *, keep_alive: bool, http_1_0: bool
    ) -> None:
        """Prepare the response to a request with the headers `asked`."""
        self.connection = connection
        self._keep_alive, self._http_1_0 = keep_alive, http_1_0
        self._no_body = method == "HEAD"
        self._chunked = False
        self.path = ""  # of the request: it decides the format of errors
        self._fixed = fixed_headers(asked or [], connection.server.origins)  # instead of a handler's of the same name
        self.request_id = ""  # its x-request-id, unless the client or the handler sets one
        self.status = 0  # once it has started
        self.started = False  # the head has been written
        self.ended = False  # complete or aborted
        self.drops_comments = False  # of server-sent events
        self._line_start = b""  # the first byte of an unfinished line, if it drops comments

    def send(self, status: int, headers: Headers, body: bytes) -> None:
        """Send a complete response, with Content-Length."""
        head = self._head(status, headers)
        if self.ended:
            return
        self.ended = True
        if self.drops_comments:
            body = self._without_comments(body)
        if status in BODILESS:
            data = head + b"\r\n"
        else:
            data = b"%bcontent-length: %d\r\n\r\n%b" % (head, len(body), b"" if self._no_body else body)
        self.connection.transport.write(data)
        self.connection.response_ended(keep_alive=self._keep_alive)

    def start(self, status: int, headers: Headers) -> None:
        """Start a response of unknown length."""
        self._no_body = self._no_body or status in BODILESS
        self._chunked = not self._http_1_0 and not self._no_body
        self._keep_alive = self._keep_alive and (self._chunked or self._no_body)  # else closing marks the end of the body
        head = self._head(status, headers)
        if not self.ended:
            self.connection.transport.write(head + (b"transfer-encoding: chunked\r\n\r\n" if self._chunked else b"\r\n"))

    async def write(self, data: bytes) -> bool:
        """Send a piece of the body; waits while the client reads too slowly, and returns whether it did."""
        return self.write_now(data) and not self.is_writable() and await self.connection.writable.wait()

    def is_writable(self) -> bool:
        """Return whether the client reads fast enough."""
        return self.connection.writable.is_set()

    def write_now(self, data: bytes) -> bool:
        """Send a piece of the body without waiting; return whether anything was sent."""
        if not self.started:
            raise RuntimeError("write: the response has not been started")
        if self.drops_comments:
            data = self._without_comments(data)
        if not data or self._no_body or self.ended:
            return False
        self.connection.transport.write(b"%x\r\n%b\r\n" % (len(data), data) if self._chunked else data)
        return True

    def end(self) -> None:
        if not self.started:
            raise RuntimeError("end: the response has not been started")
        if self.ended:
            return
        self.ended = True
        if self._chunked:
            self.connection.transport.write(b"0\r\n\r\n")
        self.connection.response_ended(keep_alive=self._keep_alive)

    def abort(self) -> None:
        """Close the connection, so that the client notices that the response is incomplete."""
        if not self.ended:
            self.ended = True
            self.connection.abort()

    def _without_comments(self, data: bytes) -> bytes:
        """A comment that is a whole event leaves two blank lines, so it still keeps the connection alive."""
        sent = self._line_start
        text = sent + data
        self._line_start = text.rpartition(b"\n")[2][:1]
        return _COMMENT.sub(b"", text).removeprefix(sent)

    def _head(self, status: int, headers: Headers) -> bytes:
        if self.started:
            raise RuntimeError("send: the response has been started already")
        if self.drops_comments:
            self.drops_comments = (header_of(headers, b"content-type") or b"").startswith(b"text/event-stream")
        if self._fixed:
            names = {name for name, _ in self._fixed}
            headers = [*(pair for pair in headers if pair[0] not in names), *self._fixed]
        if self.request_id and header_of(headers, b"x-request-id") is None:
            headers = [*headers, (b"x-request-id", self.request_id.encode())]
        if self.path.startswith(_ANTHROPIC_PATH):
            headers = _with_anthropic_id(headers)
        text = header_bytes(headers)
        self.started = True
        self.status = status
        server = self.connection.server
        self._keep_alive = self._keep_alive and not server.draining
        line = STATUS_LINES.get(status) or b"HTTP/1.1 %d \r\n" % status
        if self._keep_alive and not self._http_1_0:
            return line + text + server.date
        return line + text + server.date + (b"connection: keep-alive\r\n" if self._keep_alive else b"connection: close\r\n")


Handler = Callable[[Request, Response], Coroutine[Any, Any, None]]
"""Answers one request. It is cancelled when the client disconnects before the response has ended."""


class Phase(Enum):
    """What a connection waits for; each phase has its own deadline."""

    IDLE = "the next request"
    HEAD = "the rest of a head"
    BODY = "the rest of a body"
    HANDLER = "the handler, which has no deadline"
    CLOSING = "the client, to read the last response and disconnect"


class Connection(asyncio.Protocol):
    """A client's connection; handles requests one at a time. A client that half-closes counts as disconnected, as in nginx."""

    def __init__(self, server: HttpServer) -> None:
        self.server = server
        self.deadline_s = NEVER
        self.writable = asyncio.Event()  # cleared while the client reads too slowly
        self.writable.set()
        self._phase = Phase.HEAD
        self._response: Response | None = None  # being written
        self._task: asyncio.Task[None] | None = None  # its handler
        self._pipelined: deque[Callable[[], None]] = deque()  # what to do for the requests that were parsed behind it
        self._unparsed = bytearray()  # received behind those
        self._reading_paused = False
        self._discarding = False  # ignore all further input
        self._progress = 0  # bytes received, or left to write, when the deadline was set
        self._arriving = 0  # bytes of an incomplete body that the server has counted
        self._has_key: bool | None = None  # the request of that body; None until its head is checked

    # -- callbacks of asyncio

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Register, or reject the client when there are too many."""
        self.transport = cast("asyncio.Transport", transport)
        self._parser = RequestParser(self.server.limits, self._on_request)
        self._set_deadline()
        if not self.server.add(self):
            self._reject(
                Refusal(
                    503,
                    "connections_full",
                    f"more than {self.server.limits.max_connections} connections (limits.max_connections); try again later",
                )
            )
            self.transport.close()  # no lingering: that would hold even more connections

    def data_received(self, data: bytes) -> None:
        """Parse, or keep the data for later while a request is handled."""
        if self._discarding:
            return
        if self._phase is not Phase.HANDLER:
            self._parse(data)
            return
        self._unparsed += data
        if len(self._unparsed) > HELD_BYTES and not self._reading_paused:
            self._reading_paused = True
            self.transport.pause_reading()

    def eof_received(self) -> bool:
        """Cancel the handler; data that has been written is still sent."""
        self._disconnect("client_left")
        return False

    def connection_lost(self, error: Exception | None) -> None:
        """Cancel the handler."""
        self._disconnect("client_left")
        self.server.remove(self)

    def pause_writing(self) -> None:
        """Make Response.write wait."""
        self.writable.clear()
        self._set_deadline()

    def resume_writing(self) -> None:
        """Let Response.write go on."""
        self.writable.set()
        self._set_deadline()
        if self._phase is Phase.HANDLER and self._response is None:
            self._next_request()

    # -- requests

    def _parse(self, data: bytes) -> None:
        """Parse until a request is complete; keep the rest."""
        try:
            for start in range(0, len(data), SLICE_BYTES):
                if self._response is not None:
                    self._unparsed += data[start:]
                    break
                self._parser.feed(data[start : start + SLICE_BYTES])
                if self._arriving or self._parser.in_body:
                    self._count_body()
            if self._parser.in_body and self._has_key is None and self._response is None:
                self._check_head()
        except Refusal as refusal:
            self._reject(refusal)
        if self._response is None and not self._discarding:
            self._await_client()

    def _check_head(self) -> None:
        """Decide whether to wait for the rest of a large body. Raises Refusal."""
        if max(self._parser.body_bytes, self._parser.content_length) > SLICE_BYTES:
            self._set_arriving(0)
            self._has_key = self.server.check_head(self._parser.path, self._parser.headers)
            self._count_body()

    def _set_arriving(self, size: int) -> None:
        if self._has_key is False:
            self.server.keyless_bytes += size - self._arriving
        else:
            self.server.body_bytes += size - self._arriving
        self._arriving = size

    def _count_body(self) -> None:
        """Count the body so far in the memory of all requests. Small ones always pass, such as those of peers and monitoring.

        errors   Refusal
        """
        server, size = self.server, self._parser.body_bytes
        whole, limit = max(size, self._parser.content_length), server.limits.max_queue_bytes
        self._set_arriving(size if whole > SLICE_BYTES else 0)
        held = server.body_bytes + (server.keyless_bytes if self._has_key is False else 0)
        if whole > SLICE_BYTES and held - size + whole > limit:
            advice = "send a smaller body, or raise the limit" if whole > limit else "try again later"
            raise Refusal(429, "queue_full", f"requests would hold more than {limit} bytes (limits.max_queue_mb); {advice}")

    def _drop_body(self) -> None:
        self._parser.drop_body()
        self._set_arriving(0)

    def _on_request(self, request: Request, keep_alive: bool, http_1_0: bool) -> None:
        if self._has_key is not None:
            self._set_arriving(0)
            self._has_key = None
        keep_alive = keep_alive and self.server.limits.keepalive_timeout_s > 0.0
        response = Response(self, request.method, request.headers, keep_alive=keep_alive, http_1_0=http_1_0)
        response.path = request.path
        if self._response is None:
            self._handle(request, response)
        else:
            self._pipelined.append(partial(self._handle, request, response))

    def _handle(self, request: Request, response: Response) -> None:
        self._response = response
        self._phase = Phase.HANDLER
        self._set_deadline()
        self._task = self.server.start_handler(request, response)

    def _reject(self, refusal: Refusal) -> None:
        """Send an error after the responses to earlier requests, and ignore all further input."""
        self._discarding = True
        self._unparsed.clear()
        self._drop_body()
        self.server.count(refusal.code)
        if self._response is None:
            self._send_error(refusal)
        else:
            self._pipelined.append(partial(self._send_error, refusal))

    def _send_error(self, refusal: Refusal) -> None:
        response = Response(self, "GET", self._parser.headers, keep_alive=False, http_1_0=False)
        response.path = self._parser.target.decode("latin-1")
        send_error(response, refusal.status, refusal.message, refusal.code, _REFUSAL_HEADERS.get(refusal.status))

    def response_ended(self, *, keep_alive: bool) -> None:
        """Go on to the next request, or close."""
        self._response = self._task = None
        if not keep_alive:  # the client may still be sending (RFC 9112, 9.6)
            self._discarding = True
        if not keep_alive or self.server.draining:
            self._close()
        elif self.writable.is_set():  # else resume_writing goes on: responses that nobody reads would fill the memory
            self._next_request()

    def _next_request(self) -> None:
        if self._pipelined:
            self._pipelined.popleft()()
            return
        if self._unparsed:
            data = bytes(self._unparsed)
            self._unparsed.clear()
            self._parse(data)
        elif self._discarding:
            self._close()
        else:
            self._await_client()
        if self._reading_paused and len(self._unparsed) <= HELD_BYTES:
            self._reading_paused = False
            self.transport.resume_reading()

    # -- deadlines

    def _await_client(self) -> None:
        """Enter the phase that fits what the client has to send next."""
        if self._parser.in_body:
            phase = Phase.BODY
            if self._parser.wants_continue():
                self.transport.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        elif self._parser.in_head or self._phase is Phase.HEAD:  # a new connection must send a head within header_timeout_s
            phase = Phase.HEAD
        else:
            phase = Phase.IDLE
        if phase is not self._phase:
            self._phase = phase
            self._set_deadline()

    def _set_deadline(self) -> None:
        limits = self.server.limits
        if self._phase is Phase.CLOSING or not self.writable.is_set():
            self._progress = self.transport.get_write_buffer_size()
            span_s = limits.body_timeout_s if self._progress else LINGER_S
        elif self._phase is Phase.HANDLER:
            self.deadline_s = NEVER
            return
        elif self._phase is Phase.IDLE:
            span_s = limits.keepalive_timeout_s
        elif self._phase is Phase.HEAD:
            span_s = limits.header_timeout_s
        else:
            self._progress = self._parser.body_bytes
            span_s = limits.body_timeout_s
        self.deadline_s = self.server.now_s() + span_s

    def on_deadline(self) -> None:
        """Give a client that made progress more time; reject or disconnect the others."""
        limits = self.server.limits
        if self._phase is Phase.CLOSING or not self.writable.is_set():
            if 0 < self.transport.get_write_buffer_size() < self._progress:
                self._set_deadline()
                return
            if self._phase is not Phase.CLOSING:
                self.server.count("slow_reader")
            self.transport.abort()
        elif self._phase is Phase.BODY:
            if self._parser.body_bytes - self._progress >= limits.body_timeout_s * limits.min_body_bytes_s:
                self._set_deadline()
            else:
                self._reject(Refusal(408, "slow_body", f"the body arrives at less than {limits.min_body_bytes_s} bytes a second"))
        elif self._phase is Phase.HEAD and self._parser.in_head:
            self._reject(
                Refusal(408, "slow_header", f"the head has taken more than {limits.header_timeout_s:g} s (limits.header_timeout_s)")
            )
        else:
            self._close()

    # -- closing

    def close_if_idle(self) -> None:
        """Close, unless a request has begun."""
        if self._phase is Phase.IDLE or (self._phase is Phase.HEAD and not self._parser.in_head):
            self._close()

    def abort(self) -> None:
        """Close at once, without sending what has been written."""
        self._response = self._task = None
        self.transport.abort()

    def cut(self) -> None:
        """Close at once and cancel the handler."""
        self._disconnect("cut")
        self.transport.abort()

    def _close(self) -> None:
        """Close after all data has been sent. A client that may still be sending gets LINGER_S to read the response."""
        if self._phase is Phase.CLOSING:
            return
        self._phase = Phase.CLOSING
        self._set_deadline()
        if self._discarding and self.transport.can_write_eof():
            self.transport.write_eof()
            if self._reading_paused:
                self.transport.resume_reading()
        else:
            self._discarding = True
            self.transport.close()

    def _disconnect(self, event: str) -> None:
        """Drop all requests and cancel the handler; `event` is counted if one was running."""
        self._discarding = True
        self._unparsed.clear()
        self._drop_body()
        self._pipelined.clear()
        response, task = self._response, self._task
        self._response = self._task = None
        if response is not None and task is not None:
            response.ended = True
            self.server.count(event)
            task.cancel()
        self.writable.set()
        if self._phase is not Phase.CLOSING:
            self._phase = Phase.CLOSING
            self._set_deadline()


class HttpServer:
    """Accepts connections, runs a handler for each request, and checks the deadlines of all connections with one timer."""

    def __init__(
        self, handler: Handler, limits: Limits = LIMITS, count: EventCounter = lambda _: None, origins: Collection[str] = ()
    ) -> None:
        """Prepare; `listen` starts.

        count   receives the name of each event: client_left, handler_failed, slow_reader, cut, drain_cut, and the `code` of
                each request that the server rejects itself
        origins  websites whose scripts may read responses, such as https://chat.example.org; "*" = all
        """
        self.origins = frozenset(origin.encode() for origin in origins)
        self._handler = handler
        self.limits = limits
        self.count = count
        self.draining = False  # close each connection after its next response
        self.date = b""  # the header Date, updated by the timer
        self._connections: set[Connection] = set()
        self._handlers: dict[asyncio.Task[None], tuple[Request, Response]] = {}
        self.body_bytes = 0  # of all requests that arrive or are handled
        self.keyless_bytes = 0  # of those that arrive without a key, which never displace the others
        self.check_head: Callable[[str, Headers], bool] = lambda _path, _headers: True
        """Returns whether a request with a large, incomplete body has a key, or raises Refusal."""
        self._listeners: list[asyncio.Server] = []
        self._timer: asyncio.TimerHandle | None = None
        self._period_s = min(1.0, min(limits.header_timeout_s, limits.body_timeout_s, limits.keepalive_timeout_s) / SWEEPS)

    @property
    def connections(self) -> int:
        return len(self._connections)

    def open(self) -> None:
        """Get ready for connections that others have accepted, such as those over members' links."""
        self._loop = asyncio.get_running_loop()
        if self._timer is None:
            self._sweep()

    async def listen(self, host: str, port: int, tls: SSLContext | None = None) -> int:
        """Accept connections; port 0 chooses a free one. Returns the port."""
        return await self._accept(tls, host=host, port=port)

    def duplicate_sockets(self) -> list[socket.socket]:
        """Return copies of the listening sockets. After `close`, new clients queue on them until another server adopts them."""
        return [socket.socket(fileno=os.dup(one.fileno())) for listener in self._listeners for one in listener.sockets]

    async def adopt(self, sockets: list[socket.socket], tls: SSLContext | None) -> int:
        """As `listen`, on the sockets of an earlier server."""
        ports = [await self._accept(tls, sock=one) for one in sockets]
        return ports[0]

    async def _accept(self, tls: SSLContext | None, **where: Any) -> int:
        self.open()
        listener = await self._loop.create_server(
            lambda: Connection(self),
            ssl=tls,
            backlog=BACKLOG,
            ssl_handshake_timeout=self.limits.header_timeout_s if tls else None,
            **where,
        )
        for listening in listener.sockets:  # connections inherit the options
            probe_when_silent(listening, _GONE_S)
        self._listeners.append(listener)
        return int(listener.sockets[0].getsockname()[1])

    async def drain(self, timeout_s: float) -> None:
        """Stop accepting connections, let running handlers finish within `timeout_s`, then close everything."""
        self._stop_listening()
        try:
            async with asyncio.timeout(timeout_s):
                while self._handlers:
                    await asyncio.sleep(DRAIN_POLL_S)
                for connection in list(self._connections):
                    connection.close_if_idle()
                while self._connections:
                    await asyncio.sleep(DRAIN_POLL_S)
        except TimeoutError:
            self.count("drain_cut")
        self.close()

    def close(self) -> None:
        """Close all connections now and cancel all handlers."""
        self._stop_listening()
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        for connection in list(self._connections):
            connection.cut()
        for task in list(self._handlers):
            task.cancel()

    def _stop_listening(self) -> None:
        self.draining = True
        for listener in self._listeners:
            listener.close()
        self._listeners.clear()

    def _sweep(self) -> None:
        now_s = self._loop.time()
        self.date = b"date: %b\r\n" % formatdate(usegmt=True).encode()
        for connection in [one for one in self._connections if one.deadline_s <= now_s]:
            connection.on_deadline()
        self._timer = self._loop.call_later(self._period_s, self._sweep)

    # -- called by connections

    def add(self, connection: Connection) -> bool:
        """Register a connection; returns False when there are too many."""
        self._connections.add(connection)
        return len(self._connections) <= self.limits.max_connections

    def remove(self, connection: Connection) -> None:
        self._connections.discard(connection)

    def now_s(self) -> float:
        """Time of the event loop."""
        return self._loop.time()

    def start_handler(self, request: Request, response: Response) -> asyncio.Task[None]:
        task = self._loop.create_task(self._handler(request, response))
        self._handlers[task] = request, response
        self.body_bytes += len(request.body)
        task.add_done_callback(self._handler_done)
        return task

    def _handler_done(self, task: asyncio.Task[None]) -> None:
        """Send a 500, or abort the stream, when the handler failed or returned without a complete response."""
        request, response = self._handlers.pop(task)
        self.body_bytes -= len(request.body)
        if task.cancelled():
            response.abort()
            return
        error = task.exception()
        if error is None and response.ended:
            return
        self.count("handler_failed")
        response.request_id = response.request_id or new_request_id()
        ids = log_ids(response.request_id, (request.header(b"x-request-id") or b"")[:MAX_ID_BYTES])
        LOG.error("%s %s: %s", request.method, request.path, failure(error), extra=ids)
        if response.started:
            response.abort()
        elif not response.ended:
            send_error(response, 500, "the server failed to answer this request", "handler_failed")


def fixed_headers(asked: Headers, origins: Collection[bytes]) -> Headers:
    """Return headers of every response to a request, errors included: the client's own id for it, and CORS."""
    request_id = header_of(asked, b"x-request-id")
    found = [] if request_id is None else [(b"x-request-id", request_id)]
    if not origins:
        return found
    found.append((b"vary", b"origin"))
    origin = header_of(asked, b"origin")
    if origin and (origin in origins or b"*" in origins):
        found += [(b"access-control-allow-origin", origin), (b"access-control-expose-headers", b"*")]
        method, names = (header_of(asked, b"access-control-request-" + part) for part in (b"method", b"headers"))
        if method:  # the browser asks before it sends the request
            found += [(b"access-control-allow-methods", method), (b"access-control-allow-headers", names or b"*")]
            found.append((b"access-control-max-age", b"7200"))
    return found


def _with_anthropic_id(headers: Headers) -> Headers:
    """Anthropic's clients read the id from `request-id`."""
    request_id = header_of(headers, b"x-request-id")
    return [*headers, (b"request-id", request_id)] if request_id and header_of(headers, b"request-id") is None else headers


def new_request_id() -> str:
    """Return an id for an error whose handler has not named the request."""
    return os.urandom(8).hex()


def log_ids(request_id: str, client_id: bytes) -> dict[str, str | None]:
    """Return the fields by which a line of the log names its request, as /requests does."""
    return {"request": request_id, "client_id": client_id.decode(errors="replace") or None}


def send_error(response: Response, status: int, message: str, code: str, more: Headers | None = None) -> None:
    """Send an error in the JSON format of OpenAI's API, or of Anthropic's on its routes; `more` are further headers."""
    if isinstance(response, Response) and not response.request_id:
        response.request_id = new_request_id()
    response.send(status, [*JSON, *(more or [])], orjson.dumps(error_body(getattr(response, "path", ""), status, message, code)))


def error_body(path: str, status: int, message: str, code: str) -> dict[str, Any]:
    kind = "rate_limit_error" if status == 429 else "invalid_request_error" if status < 500 else "server_error"
    if not path.startswith(_ANTHROPIC_PATH):
        return {"error": {"message": message, "type": kind, "param": None, "code": code}}
    kind = _ANTHROPIC_ERRORS.get(status, kind if status < 500 else "api_error")
    return {"type": "error", "error": {"type": kind, "message": message, "code": code}}


def failure(error: BaseException | None) -> str:
    """Describe an error by type and place. Its text may quote a prompt, and is left out."""
    if error is None:
        return "the handler returned without a complete response"
    frames = [f"{frame.filename}:{frame.lineno}" for frame in traceback.extract_tb(error.__traceback__)[-3:]]
    return f"{type(error).__name__} at {', '.join(frames)}"
