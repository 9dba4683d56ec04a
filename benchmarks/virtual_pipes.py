"""Connections between the clients and servers of one loop, in memory. They carry the same bytes as TCP, without system calls."""
# mypy: disable-error-code="override"

import asyncio
from collections.abc import Callable
from contextvars import Context
from typing import Any

from benchmarks.virtual_loop import ThreadlessLoop

ProtocolFactory = Callable[[], asyncio.Protocol]


class Pipe(asyncio.Transport):
    """One end of a connection. Buffers have no limit, so a writer never waits."""

    peer: Pipe

    def __init__(self, protocol: asyncio.Protocol, extra: dict[str, Any]) -> None:
        super().__init__(extra)
        self.protocol = protocol
        self._loop = asyncio.get_running_loop()
        self._context = Context()  # the writer's context variables must not reach the reader
        self._unread: list[bytes] = []
        self._is_eof_unread = self._has_sent_eof = False
        self._is_paused = self._is_closed = self._is_scheduled = False

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if data and not self._has_sent_eof:
            self.peer.feed_data(bytes(data))

    def can_write_eof(self) -> bool:
        return True

    def write_eof(self) -> None:
        if not self._has_sent_eof:
            self._has_sent_eof = True
            self.peer.feed_eof()

    def get_write_buffer_size(self) -> int:
        return 0

    def pause_reading(self) -> None:
        self._is_paused = True

    def resume_reading(self) -> None:
        self._is_paused = False
        self._schedule()

    def is_closing(self) -> bool:
        return self._is_closed

    def close(self) -> None:
        if not self._is_closed:
            self._is_closed = True
            self.write_eof()
            self._loop.call_soon(self.protocol.connection_lost, None, context=self._context)

    abort = close

    def feed_data(self, data: bytes) -> None:
        self._unread.append(data)
        self._schedule()

    def feed_eof(self) -> None:
        self._is_eof_unread = True
        self._schedule()

    def _schedule(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            self._loop.call_soon(self._read, context=self._context)

    def _read(self) -> None:
        self._is_scheduled = False
        if self._is_paused or self._is_closed:
            return
        if self._unread:
            data = b"".join(self._unread)
            self._unread.clear()
            if self._is_eof_unread:
                self._schedule()
            self.protocol.data_received(data)
        elif self._is_eof_unread:
            self._is_eof_unread = False
            if not self.protocol.eof_received():
                self.close()


class PipeLoop(ThreadlessLoop):
    """Servers still bind their ports, but only this loop can connect to them, and without TLS."""

    has_sockets = False

    def __init__(self) -> None:
        super().__init__()
        self._servers: dict[int, tuple[asyncio.Server, ProtocolFactory]] = {}

    async def create_server(self, factory: ProtocolFactory, *args: Any, **options: Any) -> asyncio.Server:
        server = await super().create_server(factory, *args, **options)
        self._servers[server.sockets[0].getsockname()[1]] = server, factory
        return server

    async def create_connection(self, factory: ProtocolFactory, host: str, port: int, **_: Any) -> tuple[Pipe, asyncio.Protocol]:
        server, accept = self._servers.get(port, (None, factory))
        if server is None or not server.is_serving():
            raise ConnectionRefusedError(f"no server of this process listens on {host}:{port}")
        extra = {"socket": server.sockets[0], "peername": (host, port), "sockname": (host, port)}
        near, far = Pipe(factory(), extra), Pipe(accept(), extra)
        near.peer, far.peer = far, near
        for pipe in (near, far):
            pipe.protocol.connection_made(pipe)
        return near, near.protocol
