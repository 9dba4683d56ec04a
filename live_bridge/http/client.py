"""An HTTP/1.1 client with streaming responses, a pool of idle connections, and time limits for slow servers."""

import asyncio
import contextlib
import socket
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from typing import Self, cast

import httptools

from live_bridge.http.connecting import STAGGER_S, AddressGuard, connect_first, is_ip_address, remember, resolve
from live_bridge.http.types import (
    BODILESS,
    ConnectFailed,
    ConnectionBroken,
    Headers,
    HttpError,
    ParsedUrl,
    TimedOut,
    TooLarge,
    header_bytes,
    header_of,
    parse_url,
)

SWEEP_S = 0.05
"""Interval of the timer that checks deadlines."""
HEADER_BYTES = 65536
"""Limit of a response's head, and of what may arrive between two pieces of its body."""
AHEAD_BYTES = 65536
"""Read ahead of the caller; the rest stays with the server."""
KEPT_S = 4.0
"""Lifetime of an idle connection. uvicorn, and so vLLM, closes one after 5 s, and a request that is sent meanwhile is lost."""
MAX_AGE_S = 25.0
"""An older connection gets no further request: its name, or the Service at its address, may lead to another server by now."""
KEPT = 512
"""Limit of idle connections to one server."""
UNUSED_S = 1.0
"""A new connection without a request is closed this long after its time to connect: its caller was cancelled meanwhile."""
KEEPALIVE = {"TCP_KEEPIDLE": 5, "TCP_KEEPALIVE": 5, "TCP_KEEPINTVL": 5, "TCP_KEEPCNT": 3}
"""A silent connection fails after 20 s if the server's host is cut off or has forgotten it; a slow server's kernel still answers.
The second option is the first on macOS."""
NEVER = float("inf")
LENGTHS = frozenset({b"content-length", b"transfer-encoding"})
"""Headers that say where a body ends."""
WITH_BODY = frozenset({"PATCH", "POST", "PUT"})
SAFE_METHODS = frozenset({"GET", "HEAD", "OPTIONS"})
"""Methods that change nothing (RFC 9110, 9.2.1), and so may be sent twice."""

Route = tuple[str, str | None, tuple[str, ...]]
"""Origin, IP address and its fallbacks: requests with the same ones share connections."""


class ClientResponse:
    """A server's response, whose body may still be arriving. Iterate over it or call `body`; close it if you do not read it all."""

    __slots__ = ("_line", "buffered", "done", "error", "headers", "method", "pieces", "shortcut", "status", "url", "waiter")

    def __init__(self, line: ClientConnection, method: str, url: str) -> None:
        self.status = 0  # until the head has arrived
        self.headers: Headers = []
        self.method, self.url = method, url
        self._line: ClientConnection | None = line  # None once the response is complete
        self.pieces: list[bytes] = []  # of the body, not yet read by the caller
        self.buffered = 0  # their bytes
        self.done = False  # complete, or failed with `error`
        self.error: HttpError | None = None
        self.waiter: asyncio.Future[None] | None = None
        self.shortcut: Callable[[bytes], bool] | None = None
        """Is offered a piece for which the caller waits; if it takes it, the caller sleeps on. Waking costs more than a token."""

    def header(self, name: bytes) -> bytes | None:
        """Find the first header of this name (lower case)."""
        return header_of(self.headers, name)

    async def body(self, limit_bytes: int) -> bytes:
        """Read the whole body.

        errors   TooLarge, and the connection is closed; Broken, TimedOut
        """
        if self.done and self.error is None and self.buffered <= limit_bytes:  # it has arrived with the head, as is usual
            pieces, self.pieces, self.buffered = self.pieces, [], 0
            return b"".join(pieces)
        found, size = [], 0
        async for piece in self:
            size += len(piece)
            if size > limit_bytes:
                self.close()
                raise TooLarge(f"{self.url}: the answer is longer than {limit_bytes} bytes")
            found.append(piece)
        return b"".join(found)

    def __aiter__(self) -> AsyncIterator[bytes]:
        return self

    async def __anext__(self) -> bytes:
        """Return what has arrived since the last call; empty only when nothing has, and the server is at work.

        errors   Broken when the connection ended too early, TimedOut when the server fell silent
        """
        while not self.pieces:
            if self.error is not None:
                raise self.error
            if self.done:
                raise StopAsyncIteration
            loop = asyncio.get_running_loop() if self.waiter is None else self.waiter.get_loop()  # the first makes a system call
            self.waiter = loop.create_future()
            await self.waiter
        pieces = self.pieces
        self.pieces, self.buffered = [], 0
        if self._line is not None:
            self._line.resume_reading()
        return pieces[0] if len(pieces) == 1 else b"".join(pieces)

    def close(self) -> None:
        """Close the connection if the response is incomplete, so that the server stops working on it."""
        connection = self._line
        if connection is not None:
            self.finish(ConnectionBroken(f"{self.url}: closed by us before the answer was complete"))
            connection.transport.abort()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        if not self.done:
            self.close()

    def finish(self, error: HttpError | None = None) -> None:
        """Mark the response as complete, or as failed; called by the connection."""
        if not self.done:
            self.done, self.error, self._line = True, error, None
            self.wake()

    def wake(self) -> None:
        """Let the caller look at what there is; called by the connection."""
        if self.waiter is None or self.waiter.done():
            return
        is_offered = not self.done and len(self.pieces) == 1 and self.buffered <= AHEAD_BYTES
        if is_offered and self.shortcut is not None and self.shortcut(self.pieces[0]):
            self.pieces, self.buffered = [], 0
        else:
            self.waiter.set_result(None)


class ClientConnection(asyncio.Protocol):
    """A connection to a server; carries one request at a time."""

    def __init__(self, client: HttpClient, route: Route, connect_timeout_s: float = 0.0) -> None:
        self._client = client
        self._unused_s = connect_timeout_s + UNUSED_S  # in a burst, its caller may get its turn late
        self.route = route
        self.loop = asyncio.get_running_loop()  # which makes a system call each time
        self.expires_s = self.loop.time() + MAX_AGE_S
        self.url = ""  # of the last request
        self.response_began = False  # a byte has arrived since
        self.deadline_s = self._idle_s = NEVER
        self._reply: ClientResponse | None = None  # the response that is expected
        self._reading_paused = False
        self._parser = httptools.HttpResponseParser(self)
        self._reset()

    def _reset(self) -> None:
        self._headers: Headers = []
        self._header_bytes = 0
        self._overhead = 0  # bytes received since the last piece of a body
        self._ends_with_connection = False  # the response has no other end
        self._keep_alive = False

    def send(
        self,
        reply: ClientResponse,
        request: tuple[bytes, bytes],
        first_byte_timeout_s: float,
        idle_s: float,
        is_at_work: Callable[[], bool] = lambda: False,
    ) -> None:
        """Send a request. The response's body must begin within `first_byte_timeout_s`, and then must not pause for `idle_s`."""
        loop = self.loop
        self._is_at_work = is_at_work
        self._reply, self.url, self.response_began = reply, reply.url, False
        self.deadline_s, self._idle_s = loop.time() + first_byte_timeout_s, idle_s
        loop.call_soon(self._write, reply, request)  # not at once: an event that is logged by call_soon comes first

    def _write(self, reply: ClientResponse, request: tuple[bytes, bytes]) -> None:
        if self._reply is reply:  # else the caller has been cancelled meanwhile
            self.transport.writelines(request)

    # -- callbacks of asyncio

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)
        self._client.add(self)
        self.deadline_s = self.loop.time() + self._unused_s

    def data_received(self, data: bytes) -> None:
        """Parse, then wake the caller once for all that has arrived."""
        reply = self._reply
        if reply is None:
            self.transport.abort()  # there was no request
            return
        self.response_began = True
        self._overhead += len(data)
        try:
            self._parser.feed_data(data)
            if self._overhead > HEADER_BYTES:
                raise self._broken(f"more than {HEADER_BYTES} bytes came without a piece of its body")
        except ConnectionBroken as error:
            self._fail(error)
        except (httptools.HttpParserError, httptools.HttpParserUpgrade) as error:
            cause = error.__context__
            if isinstance(error, httptools.HttpParserCallbackError) and not isinstance(cause, ConnectionBroken):
                raise
            self._fail(cause if isinstance(cause, ConnectionBroken) else self._broken("the response is not HTTP/1.1"))
        if self._reply is None:  # complete or failed, which has woken the caller
            self._release()
        else:
            reply.wake()

    def eof_received(self) -> bool:
        """Complete a response that ends with its connection."""
        if self._reply is not None and self._ends_with_connection:
            self._reply.finish()
            self._reply = None
        return False

    def connection_lost(self, error: Exception | None) -> None:
        """Fail the request that is under way."""
        self._reading_paused = False
        self._fail(self._broken(f"the connection ended before the answer was complete{f' ({error})' if error else ''}"))
        self._client.remove(self)

    # -- callbacks of httptools

    def on_message_begin(self) -> None:
        """Reject a response without a request."""
        if self._reply is None:
            raise self._broken("unexpected data after the response")

    def on_header(self, name: bytes, value: bytes) -> None:
        """Store a header or a trailer."""
        self._header_bytes += len(name) + len(value) + 4
        if self._header_bytes > HEADER_BYTES:
            raise self._broken(f"its head is longer than {HEADER_BYTES} bytes")
        name = name.lower()
        value = value.rstrip(b" \t")
        if name == b"transfer-encoding" and value.lower() != b"chunked":
            raise self._broken("its transfer coding is not chunked")
        self._headers.append((name, value))

    def on_headers_complete(self) -> None:
        """Hand over the head; skip that of an interim response (1xx)."""
        reply = self._reply
        status = self._parser.get_status_code()
        if status == 101:
            raise self._broken("unexpected protocol upgrade")
        if reply is None or status < 200:
            return
        self._keep_alive = self._parser.should_keep_alive()
        if not self._keep_alive:
            self._ends_with_connection = status not in BODILESS and not any(name in LENGTHS for name, _ in self._headers)
        reply.status, reply.headers = status, self._headers
        self._headers = []  # trailers are dropped
        if reply.method == "HEAD":  # httptools expects a body
            self._keep_alive = False
            self.on_message_complete()

    def on_body(self, body: bytes) -> None:
        """Store a piece of the body; stop reading when the caller is far behind."""
        reply = self._reply
        if reply is None:
            return
        reply.pieces.append(body)
        reply.buffered += len(body)
        self._overhead = 0
        if reply.buffered <= AHEAD_BYTES:
            self.deadline_s = self._client.now_s + self._idle_s
        elif not self._reading_paused:
            self._reading_paused = True
            self.deadline_s = NEVER  # the caller is slow, not the server
            self.transport.pause_reading()

    def on_message_complete(self) -> None:
        """Complete the response, unless it was an interim one."""
        reply = self._reply
        if reply is not None and reply.status:
            self._reply = None
            reply.finish()
        else:
            self._reset()

    # -- the rest

    def is_idle(self) -> bool:
        return self._reply is None

    def resume_reading(self) -> None:
        """Go on after the caller has read what was buffered."""
        if self._reading_paused:
            self._reading_paused = False
            self.deadline_s = self._client.now_s + self._idle_s
            self.transport.resume_reading()

    def on_deadline(self) -> None:
        """Fail the request that is under way, and close; unless the server is at work on it."""
        if self._reply is not None and self._is_at_work():
            self.deadline_s = self._client.now_s + self._idle_s
            if self._reply.status:
                self._reply.pieces.append(b"")
                self._reply.wake()
            return
        if self._reply is not None:
            self._fail(TimedOut(f"{self.url}: the answer {'has stalled' if self._reply.status else 'has not begun in time'}"))
        self.transport.abort()
        self._client.remove(self)  # uvloop does not call connection_lost when a cancelled connect had succeeded

    def _release(self) -> None:
        """Return to the pool, or close."""
        reusable = self._keep_alive and not self.transport.get_write_buffer_size() and not self.transport.is_closing()
        self._reset()
        if reusable:
            self.resume_reading()
            self._client.keep(self)
        else:
            self.transport.abort()

    def _fail(self, error: HttpError) -> None:
        reply, self._reply = self._reply, None
        self._keep_alive = False
        if reply is not None:
            reply.finish(error)

    def _broken(self, reason: str) -> ConnectionBroken:
        return ConnectionBroken(f"{self.url}: {reason}")


class HttpClient:
    """Sends requests. Use it as `async with Client() as client`, or close it in the end."""

    def __init__(self, trust: ssl.SSLContext | None = None) -> None:
        """Prepare; `trust` verifies servers' certificates, None = by the system's authorities."""
        self._trust = trust
        self._lines: set[ClientConnection] = set()
        self._idle: dict[Route, list[ClientConnection]] = {}
        self._reached: dict[str, str] = {}  # by origin: the address that answered when an earlier one did not
        self._timer: asyncio.TimerHandle | None = None
        self.now_s = 0.0  # time of the event loop when the timer last ran
        self._closed = False

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *error: object) -> None:
        await self.close()

    async def request(
        self,
        method: str,
        url: str,
        headers: Headers | None = None,
        body: bytes = b"",
        *,
        address: str | None = None,
        fallbacks: tuple[str, ...] = (),
        guard: AddressGuard | None = None,
        connect_timeout_s: float = 5.0,
        first_byte_timeout_s: float | None = None,
        idle_timeout_s: float | None = None,
        is_at_work: Callable[[], bool] = lambda: False,
    ) -> ClientResponse:
        """Send a request and wait for the head of the response. Redirects are not followed. Times are seconds of real time.

        url                    http or https
        address                IP address to connect to; the URL's host is then only used for Host and SNI
        fallbacks              further IP addresses, in case `address` does not answer
        guard                  chooses among the addresses of a host name, unless a certificate proves the server's identity
        connect_timeout_s      limit for connecting
        first_byte_timeout_s   limit from sending to the first byte of the response's body, not of its head: vLLM sends the head
                               of a stream long before the first token; None = no limit
        idle_timeout_s         limit between two pieces of the body; None = first_byte_timeout_s
        is_at_work             asked when one of these two has passed: if the server is at work all the same, the caller gets an
                               empty piece, and the wait goes on for idle_timeout_s
        errors                 ConnectFailed, ConnectionBroken, TimedOut
        """
        parsed = parse_url(url)
        request = _head(method, parsed, headers or [], len(body)), body
        route = parsed.origin, address, fallbacks
        connection = self._take(route)
        while True:
            fresh = connection is None
            if connection is None:
                connection = await self._connect(parsed, route, url, connect_timeout_s, guard)
            reply = ClientResponse(connection, method, url)
            idle_s = idle_timeout_s or first_byte_timeout_s or NEVER
            connection.send(reply, request, first_byte_timeout_s or NEVER, idle_s, is_at_work)
            try:
                while not reply.status and not reply.done:
                    reply.waiter = connection.loop.create_future()
                    await reply.waiter
            except asyncio.CancelledError:
                reply.close()
                raise
            if reply.status or reply.error is None:
                return reply
            if fresh or connection.response_began or method not in SAFE_METHODS or isinstance(reply.error, TimedOut):
                raise reply.error
            connection = None  # the server closed the idle connection while we sent: try once more with a new one

    async def close(self) -> None:
        """Close all connections; requests under way fail with Broken."""
        self._closed = True
        for connection in list(self._lines):
            connection.transport.abort()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(UNUSED_S):
                while self._lines:
                    await asyncio.sleep(0.001)
        self._lines.clear()
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    async def _connect(
        self, parsed: ParsedUrl, route: Route, url: str, connect_timeout_s: float, guard: AddressGuard | None
    ) -> ClientConnection:
        if self._closed:
            raise ConnectFailed(f"{url}: the client has been closed")
        secure = parsed.scheme == "https"
        if secure and self._trust is None:
            self._trust = ssl.create_default_context()
        connect: Callable[[str], Awaitable[tuple[asyncio.Transport, ClientConnection]]] = partial(
            asyncio.get_running_loop().create_connection,
            lambda: ClientConnection(self, route, connect_timeout_s),
            port=parsed.port,
            ssl=self._trust if secure else None,
            server_hostname=parsed.host if secure else None,
        )
        if secure or is_ip_address(parsed.host):
            guard = None
        addresses: list[str] = []
        patience_s = min(STAGGER_S, connect_timeout_s / 4)
        try:
            async with asyncio.timeout(connect_timeout_s):
                if guard:
                    addresses = await guard.addresses(parsed.host, route[1], patience_s)
                else:
                    addresses = [route[1], *route[2]] if route[1] else await resolve(parsed.host, patience_s)
                reached = self._reached.get(parsed.origin)
                addresses = sorted(addresses, key=lambda address: address != reached)
                stagger_s = min(STAGGER_S, connect_timeout_s / (2 * len(addresses)))
                reached, (transport, connection) = await connect_first(addresses, connect, lambda lost: lost[0].abort(), stagger_s)
        except (OSError, UnicodeError) as error:
            if guard and addresses:
                guard.note_failure(error)
            if isinstance(error, TimeoutError):
                raise ConnectFailed(f"{url}: no connection within {connect_timeout_s:g} s") from None
            raise ConnectFailed(f"{url}: no connection: {error}") from error
        if guard:
            guard.note_connection(reached)
        if reached != addresses[0]:
            remember(self._reached, parsed.origin, reached)
        if not transport.is_closing():
            with contextlib.suppress(OSError):  # it has been reset already
                probe_when_silent(transport.get_extra_info("socket"))
        return connection

    def retire(self, url: str, address: str | None = None) -> None:
        """Send no further request over the open connections to a server. Those under way finish."""
        server = parse_url(url).origin, address
        for line in [line for line in self._lines if line.route[:2] == server]:
            line.expires_s = self.now_s
            if line in self._idle.get(line.route, ()):
                line.transport.abort()

    def _take(self, route: Route) -> ClientConnection | None:
        """Take the idle connection that was used last, so that the others can expire."""
        idle = self._idle.get(route)
        while idle:
            connection = idle.pop()
            if not connection.transport.is_closing():
                return connection
        return None

    def _sweep(self) -> None:
        loop = asyncio.get_running_loop()
        self.now_s = loop.time()
        for connection in [one for one in self._lines if one.deadline_s <= self.now_s]:
            connection.on_deadline()
        self._idle = {route: idle for route, idle in self._idle.items() if idle}
        self._timer = loop.call_later(SWEEP_S, self._sweep) if self._lines else None

    # -- called by connections

    def add(self, line: ClientConnection) -> None:
        self._lines.add(line)
        if self._timer is None:
            self._sweep()

    def keep(self, line: ClientConnection) -> None:
        """Put a connection into the pool, or close it when it is too old or the pool is full."""
        idle = self._idle.setdefault(line.route, [])
        if self._closed or len(idle) >= KEPT or self.now_s >= line.expires_s:
            line.transport.abort()
            return
        line.deadline_s = self.now_s + KEPT_S
        idle.append(line)

    def remove(self, line: ClientConnection) -> None:
        self._lines.discard(line)
        idle = self._idle.get(line.route, [])
        if line in idle:
            idle.remove(line)


def probe_when_silent(connection: socket.socket, limit_s: int = 20) -> None:
    """Let the kernel end a connection whose other host has acknowledged nothing for `limit_s`."""
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for option, value in KEEPALIVE.items():
        if hasattr(socket, option):
            connection.setsockopt(
                socket.IPPROTO_TCP, getattr(socket, option), value if option == "TCP_KEEPCNT" else value * limit_s // 20
            )
    if hasattr(socket, "TCP_USER_TIMEOUT"):  # there are no probes while sent data is unacknowledged
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, limit_s * 1000)


def _head(method: str, parsed: ParsedUrl, headers: Headers, length: int) -> bytes:
    return b"%b %b HTTP/1.1\r\n%b%b%b\r\n" % (
        method.encode("ascii"),
        parsed.target,
        b"" if header_of(headers, b"host") is not None else parsed.host_line,
        header_bytes(headers),
        b"content-length: %d\r\n" % length if length or method in WITH_BODY else b"",
    )
