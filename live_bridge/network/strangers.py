"""Bounds the memory of callers that have yet to prove who they are.

TLS takes a buffer of 256 kB for each connection before its first byte. So the port accepts plain TCP, and TLS starts only for
connections that have a place here.
"""

import asyncio
import socket
import ssl
from collections import Counter
from collections.abc import Callable, Coroutine
from contextlib import suppress
from functools import partial
from typing import Any, cast

from websockets.asyncio.server import ServerConnection

from live_bridge.network.handshake import TIMEOUT_S

MAX_STRANGERS = 128


class Caller(ServerConnection):
    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.settled = asyncio.Event()  # it is a member, or gone

    def connection_lost(self, exc: Exception | None) -> None:
        self.settled.set()
        super().connection_lost(exc)


class _Accepted(asyncio.Protocol):
    """Takes the socket of a new connection from the event loop, before anything is read."""

    def __init__(self, take: Callable[[socket.socket, str], None]) -> None:
        self._take = take

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        with suppress(OSError):  # no file descriptor is free
            if peer := transport.get_extra_info("peername"):
                self._take(transport.get_extra_info("socket").dup(), peer[0])
        cast("asyncio.Transport", transport).abort()


class Strangers:
    """When all places are taken, the host that holds the most loses its oldest: one host cannot keep the others out."""

    def __init__(self, tls: ssl.SSLContext, spawn: Callable[[Coroutine[Any, Any, None]], asyncio.Task[Any]]) -> None:
        self._tls, self._spawn = tls, spawn
        self._hosts: dict[socket.socket, str] = {}

    def create_connection(self, *args: Any, **kwargs: Any) -> asyncio.Protocol:
        """For the argument of that name of `websockets.serve`, without `ssl`. Its handler gets a `Caller`."""
        return _Accepted(partial(self._admit, partial(Caller, *args, **kwargs)))

    def _admit(self, make_caller: Callable[[], Caller], sock: socket.socket, host: str) -> None:
        self._hosts[sock] = host
        if len(self._hosts) > MAX_STRANGERS:
            places = Counter(self._hosts.values())
            oldest = max(self._hosts, key=lambda one: places[self._hosts[one]])
            del self._hosts[oldest]
            with suppress(OSError):
                oldest.shutdown(socket.SHUT_RDWR)
        self._spawn(self._secure(make_caller, sock)).add_done_callback(lambda _: self._release(sock))

    async def _secure(self, make_caller: Callable[[], Caller], sock: socket.socket) -> None:
        if sock in self._hosts:  # in a burst, it may have lost its place already
            with suppress(OSError):
                caller = make_caller()
                await asyncio.get_running_loop().connect_accepted_socket(
                    lambda: caller, sock.dup(), ssl=self._tls, ssl_handshake_timeout=TIMEOUT_S, ssl_shutdown_timeout=1.0
                )
                await caller.settled.wait()

    def _release(self, sock: socket.socket) -> None:
        self._hosts.pop(sock, None)
        sock.close()
