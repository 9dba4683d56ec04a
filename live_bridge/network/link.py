"""Many byte streams over one WebSocket. Either side opens one without a round trip, so a quote never waits for a handshake.

A binary message holds frames; a text message holds a roster. Each stream has its own window: a slow reader stalls no other.
"""

import asyncio
import struct
from collections.abc import Callable
from contextlib import suppress
from itertools import count
from typing import Any

from websockets.asyncio.connection import Connection

from live_bridge.http.client import ClientConnection
from live_bridge.network.handshake import FAILURES

HEADER = struct.Struct(">QBI")
"""Stream, kind of frame, and bytes of its payload. The caller's streams have odd numbers."""
OPEN, DATA, CREDIT, CLOSE, RETIRE, CLAIM, OBJECTION = range(7)
_NO_STREAM = 2**64 - 1
"""The number in the last three kinds. No stream has it."""
HTTP = "http"
"""Target of a stream to the member's own server. The id of a third member asks for a tunnel to it."""
WINDOW, TUNNEL_WINDOW = 512 << 10, 4 << 20
"""Bytes that may be sent ahead of the reader. A tunnel carries all streams between two members."""
CHUNK = 64 << 10
MAX_STREAMS = 1024
"""That each side may have open."""


class Stream(asyncio.Transport):
    """After `pause_reading`, its protocol still receives up to a window of bytes."""

    def __init__(self, link: Link, number: int, protocol: asyncio.Protocol, target: str) -> None:
        super().__init__()
        self._link, self.number, self._protocol = link, number, protocol
        self._target = target if number % 2 == link.side else None  # until OPEN is sent
        self._unsent = bytearray()
        self._credit = self._window = WINDOW if target == HTTP else TUNNEL_WINDOW
        self._received = 0  # since the last CREDIT
        self._is_paused = self._is_full = self._is_closing = self._is_lost = False

    def write(self, data: Any) -> None:
        if self._is_closing:
            return
        self._unsent += data
        self._link.schedule(self)
        if len(self._unsent) > CHUNK and not self._is_full:
            self._is_full = True
            self._protocol.pause_writing()

    def get_write_buffer_size(self) -> int:
        return len(self._unsent)

    def can_write_eof(self) -> bool:
        return False

    def pause_reading(self) -> None:
        self._is_paused = True

    def resume_reading(self) -> None:
        self._is_paused = False
        self._link.schedule(self)

    def is_closing(self) -> bool:
        return self._is_closing

    def close(self) -> None:
        self._is_closing = True
        self._link.schedule(self)

    def abort(self) -> None:
        self.close()
        self.lose()

    def lose(self) -> None:
        self._unsent.clear()
        if not self._is_lost:
            self._is_lost = self._is_closing = True
            asyncio.get_running_loop().call_soon(self._protocol.connection_lost, None)

    def is_retired(self) -> bool:
        return self._link.retired.is_set()

    def close_if_idle(self) -> None:
        if isinstance(self._protocol, ClientConnection) and self._protocol.is_idle():
            self.close()

    def receive(self, kind: int, payload: bytes) -> None:
        if kind == DATA:
            self._received += len(payload)
            if self._received > self._window:
                raise ValueError("a stream exceeds its window")
            if not self._is_closing:
                self._protocol.data_received(payload)
            if self._received >= CHUNK:
                self._link.schedule(self)
        elif kind == CREDIT:
            self._credit += int.from_bytes(payload[:4])
            self._link.schedule(self)
        else:
            self._link.forget(self)

    def take_frames(self) -> bytes:
        """Return what is due, with at most one CHUNK of data."""
        frames = []
        if self._target is not None:
            frames.append((OPEN, self._target.encode()))
            self._target = None
        if self._received >= CHUNK and not self._is_paused:
            frames.append((CREDIT, self._received.to_bytes(4)))
            self._received = 0
        if size := min(len(self._unsent), self._credit, CHUNK):
            frames.append((DATA, bytes(self._unsent[:size])))
            del self._unsent[:size]
            self._credit -= size
        if self._unsent:
            if self._credit:
                self._link.schedule(self)
        elif self._is_closing:
            frames.append((CLOSE, b""))
            self._link.forget(self)
        elif self._is_full:
            self._is_full = False
            self._protocol.resume_writing()
        return b"".join([HEADER.pack(self.number, kind, len(payload)) + payload for kind, payload in frames])


class Link:
    def __init__(self, socket: Connection, *, is_caller: bool, is_direct: bool) -> None:
        self.socket, self.is_direct = socket, is_direct
        self.side = int(is_caller)
        self._numbers = count(self.side, 2)
        self._streams: tuple[dict[int, Stream], ...] = {}, {}  # by the side that has opened them
        self._due: dict[Stream, None] = {}  # they take turns
        self._roster = ""
        self._wake = asyncio.Event()
        self._is_closed = False
        self._notices: dict[int, bytes] = {}  # frames of no stream by their kind, until they are sent
        self._objection: asyncio.Future[str] | None = None
        self._claiming = asyncio.Lock()
        self.claim = ""  # of the other side
        self.on_claim: Callable[[str], str] = lambda _: ""
        self.retired = asyncio.Event()  # the link will end soon: it keeps no stream open for a later request

    def open(self, target: str, protocol: asyncio.Protocol) -> None:
        """Connect `protocol` to what the other side has for `target`, or raise ConnectionError."""
        if self._is_closed or len(self._streams[self.side]) >= MAX_STREAMS:
            raise ConnectionError("the link is closed" if self._is_closed else f"the link carries {MAX_STREAMS} streams already")
        self.schedule(self._add(next(self._numbers), protocol, target))

    def _add(self, number: int, protocol: asyncio.Protocol, target: str) -> Stream:
        stream = self._streams[number % 2][number] = Stream(self, number, protocol, target)
        protocol.connection_made(stream)
        return stream

    def announce(self, roster: str) -> None:
        self._roster = roster
        self._wake.set()

    def retire(self) -> None:
        """Set `retired` on both sides."""
        if not self.retired.is_set():
            self.retired.set()
            self._notify(RETIRE)
            for stream in self._streams[self.side].values():
                stream.close_if_idle()

    def _notify(self, kind: int, payload: bytes = b"") -> None:
        self._notices[kind] = HEADER.pack(_NO_STREAM, kind, len(payload)) + payload
        self._wake.set()

    async def forward_claim(self, claim: str, patience_s: float) -> str:
        """Show the other side another run's claim to its key; return its objection, if any. A silent link is aborted."""
        async with self._claiming:
            if self._is_closed:
                return ""
            self._objection = asyncio.get_running_loop().create_future()
            self._notify(CLAIM, claim.encode())
            try:
                return await asyncio.wait_for(self._objection, patience_s)
            except TimeoutError:
                self.abort()
                return ""

    def _resolve_claim(self, objection: str) -> None:
        if self._objection and not self._objection.done():
            self._objection.set_result(objection)

    def has_streams(self) -> bool:
        return any(self._streams)

    def schedule(self, stream: Stream) -> None:
        if self._streams[stream.number % 2].get(stream.number) is stream:
            self._due[stream] = None
            self._wake.set()

    def forget(self, stream: Stream) -> None:
        del self._streams[stream.number % 2][stream.number]
        self._due.pop(stream, None)
        stream.lose()

    def abort(self) -> None:
        self._is_closed = True
        self._resolve_claim("")
        self.socket.transport.abort()
        for stream in [stream for side in self._streams for stream in side.values()]:
            self.forget(stream)

    async def run(self, accept: Callable[[str], asyncio.Protocol], on_roster: Callable[[str], None]) -> None:
        """Carry streams until the connection ends or the other side breaks a rule.

        accept   returns the protocol for the target of a stream that the other side opens
        """
        sender = asyncio.create_task(self._send())
        try:
            with suppress(*FAILURES, struct.error):
                async for message in self.socket:
                    if isinstance(message, str):
                        on_roster(message)
                    else:
                        self._receive(message, accept)
        finally:
            sender.cancel()
            self.abort()

    def _receive(self, message: bytes, accept: Callable[[str], asyncio.Protocol]) -> None:
        end = 0
        while end < len(message) and not self._is_closed:
            number, kind, size = HEADER.unpack_from(message, end)
            end += HEADER.size + size
            payload, streams = message[end - size : end], self._streams[number % 2]
            if kind == OPEN:
                if number % 2 == self.side or number in streams or len(streams) >= MAX_STREAMS:
                    raise ValueError("a stream has a wrong number, or is one too many")
                self._add(number, accept(payload.decode()), payload.decode())
            elif kind == RETIRE:
                self.retire()
            elif kind == CLAIM and OBJECTION not in self._notices:  # one signature per message, however many claims it has
                self._notify(OBJECTION, self.on_claim(payload.decode()).encode())
            elif kind == OBJECTION:
                self._resolve_claim(payload.decode())
            elif number in streams:  # otherwise this side has closed it meanwhile
                streams[number].receive(kind, payload)

    async def _send(self) -> None:
        with suppress(*FAILURES):
            while await self._wake.wait():
                if self._roster:
                    roster, self._roster = self._roster, ""
                    await self.socket.send(roster)
                message = bytearray().join(self._notices.values())
                self._notices.clear()
                while self._due and len(message) < CHUNK:
                    stream = next(iter(self._due))
                    del self._due[stream]
                    message += stream.take_frames()
                if not self._due and not self._roster:
                    self._wake.clear()
                if message:
                    await self.socket.send(message)
