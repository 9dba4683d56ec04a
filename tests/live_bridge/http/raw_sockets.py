"""A bare HTTP client and a bare server for tests: bytes out, bytes in, and answers read by rules of their own."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import NamedTuple

from live_bridge.http.server import Handler, HttpServer, Response
from live_bridge.http.types import LIMITS, Limits, Request

HOST = "127.0.0.1"
SOON_S = 60.0
"""A limit for faults: however busy the machine is, nothing here takes that long."""
GET = b"GET / HTTP/1.1\r\nhost: a\r\n\r\n"
HEAD = b"POST / HTTP/1.1\r\nhost: a\r\n"
OK = b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok"
CHUNKED = HEAD + b"transfer-encoding: chunked\r\n\r\n"


def post(body: bytes) -> bytes:
    return HEAD + b"content-length: %d\r\n\r\n%b" % (len(body), body)


def chunked(*pieces: bytes) -> bytes:
    return b"".join(b"%x\r\n%b\r\n" % (len(piece), piece) for piece in pieces) + b"0\r\n\r\n"


async def until(true: Callable[[], bool]) -> float:
    """Let the loop turn until something is so; returns the sum of the pauses (s), which a busy machine does not increase."""
    loop = asyncio.get_running_loop()
    limit_s, paused_s = loop.time() + SOON_S, 0.0
    while not true():
        assert loop.time() < limit_s, "it has not come to be"
        await asyncio.sleep(0.001)
        paused_s += 0.001
    return paused_s


async def settled[Value](value: Callable[[], Value]) -> Value:
    """Wait until a value has not changed for 50 ms; returns it."""
    before, now = None, value()
    while before != now:
        await asyncio.sleep(0.05)
        before, now = now, value()
    return now


class Answer(NamedTuple):
    status: int
    headers: dict[str, str]
    body: bytes
    whole: bool


class Wire:
    """One connection."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer

    def say(self, *pieces: bytes) -> None:
        for piece in pieces:
            if not self.writer.is_closing():  # otherwise uvloop raises, and asyncio warns
                self.writer.write(piece)

    async def head(self) -> tuple[int, dict[str, str]]:
        text = await asyncio.wait_for(self.reader.readuntil(b"\r\n\r\n"), SOON_S)
        first, *lines = text.decode("latin-1").split("\r\n")[:-2]
        headers = dict(line.lower().split(": ", 1) for line in lines)
        assert first.startswith("HTTP/1.1 ") and len(headers) == len(lines), text
        return int(first.split(" ")[1]), headers

    async def answer(self) -> Answer:
        """Read an answer whose end its head tells."""
        status, headers = await self.head()
        if "transfer-encoding" not in headers:
            body = await asyncio.wait_for(self.reader.readexactly(int(headers.get("content-length", 0))), SOON_S)
            return Answer(status, headers, body, whole=True)
        pieces = []
        with contextlib.suppress(asyncio.IncompleteReadError, ConnectionResetError):
            while not pieces or pieces[-1]:
                pieces.append(await self.chunk())
        return Answer(status, headers, b"".join(pieces), whole=bool(pieces) and not pieces[-1])

    async def chunk(self) -> bytes:
        size = int(await asyncio.wait_for(self.reader.readuntil(b"\r\n"), SOON_S), 16)
        data = await asyncio.wait_for(self.reader.readexactly(size + 2), SOON_S)
        assert data[-2:] == b"\r\n"
        return data[:-2]

    async def ended(self) -> bytes:
        """What comes until the other side ends the connection."""
        try:
            return await asyncio.wait_for(self.reader.read(), SOON_S)
        except ConnectionResetError, BrokenPipeError:  # a write has met the end first
            return b""

    def stop_reading(self) -> None:
        self.writer.transport.pause_reading()

    def read_on(self) -> None:
        self.writer.transport.resume_reading()

    def leave(self) -> None:
        self.writer.transport.abort()


class ServerUnderTest:
    """A server under test, what its handler was asked, and what it counted."""

    def __init__(self, handler: Handler, limits: Limits) -> None:
        self.asked: list[Request] = []
        self.counts: list[str] = []
        self.server = HttpServer(self._handle, limits, self.counts.append)
        self._handler = handler
        self.port = 0
        self.wires: list[Wire] = []

    async def _handle(self, request: Request, response: Response) -> None:
        self.asked.append(request)
        await self._handler(request, response)

    async def wire(self) -> Wire:
        self.wires.append(Wire(*await asyncio.open_connection(HOST, self.port)))
        return self.wires[-1]

    async def ask(self, *pieces: bytes) -> Answer:
        wire = await self.wire()
        wire.say(*pieces)
        return await wire.answer()

    @property
    def url(self) -> str:
        return f"http://{HOST}:{self.port}/"


async def echo(request: Request, response: Response) -> None:
    response.send(200, [(b"content-type", b"text/plain")], request.body)


@asynccontextmanager
async def front(handler: Handler = echo, limits: Limits = LIMITS) -> AsyncIterator[ServerUnderTest]:
    """Serve for the length of a test."""
    one = ServerUnderTest(handler, limits)
    one.port = await one.server.listen(HOST, 0)
    try:
        yield one
    finally:
        for wire in one.wires:
            wire.leave()
        one.server.close()
        await until(lambda: one.server.connections == 0)


@asynccontextmanager
async def backend(talk: Callable[[Wire], Awaitable[None]]) -> AsyncIterator[tuple[str, list[Wire]]]:
    """A server that says on each connection what a test wants it to say; yields its URL and the connections it has seen."""
    seen: list[Wire] = []
    tasks: list[asyncio.Task[None]] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        seen.append(Wire(reader, writer))
        tasks.append(asyncio.current_task())
        try:
            await talk(seen[-1])
        except asyncio.CancelledError, ConnectionError, asyncio.IncompleteReadError:
            pass
        finally:
            writer.transport.abort()

    server = await asyncio.start_server(serve, HOST, 0)
    try:
        yield f"http://{HOST}:{server.sockets[0].getsockname()[1]}/", seen
    finally:
        server.close()
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def request_head(wire: Wire) -> bytes:
    """The head of a request, and its body read away."""
    head = await wire.reader.readuntil(b"\r\n\r\n")
    for line in head.lower().split(b"\r\n"):
        if line.startswith(b"content-length:"):
            await wire.reader.readexactly(int(line.partition(b":")[2]))
    return head


def answering(sent, *, end=False):
    """A backend that answers every request alike, and then ends the connection if it is to."""

    async def talk(wire):
        while True:
            await request_head(wire)
            wire.say(sent)
            if end:
                wire.writer.write_eof()

    return talk


async def fetch(client, url, method="GET", **words):
    reply = await client.request(method, url, **words)
    return reply.status, await reply.body(2**24)
