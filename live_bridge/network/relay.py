"""Tunnels between members that cannot reach each other. They run their own TLS inside, so a relay copies ciphertext."""

import asyncio
import time
from collections import defaultdict
from contextlib import suppress
from typing import cast

from live_bridge.network.link import CHUNK, Link

TUNNEL = "tunnel"
"""Target of the stream from a relay to the member that is called."""


class Quota:
    """A rate of bytes, with a burst of one second."""

    def __init__(self, bytes_s: float) -> None:
        self._bytes_s, self._paid_s = bytes_s, 0.0

    def spend(self, size: int) -> float:
        """Count bytes; return the seconds to wait before more."""
        now_s = time.monotonic()
        self._paid_s = max(self._paid_s, now_s - 1.0) + size / self._bytes_s
        return max(self._paid_s - now_s, 0.0)


class Pipe(asyncio.Protocol):
    """Copies between its transport and that of `other`, with back-pressure. They may be connected in any order."""

    def __init__(self, other: Pipe | None = None) -> None:
        self.other: Pipe = other or Pipe(self)
        self.quota: Quota | None = None  # of what this end receives
        self.transport: asyncio.Transport | None = None
        self.early = bytearray()
        self.is_full = self._is_throttled = self.is_closed = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)
        if self.is_closed:
            self.transport.abort()
            return
        self.transport.write(bytes(self.early))
        self.early.clear()
        self.other.regulate()

    def data_received(self, data: bytes) -> None:
        if self.other.transport is None:
            self.other.early += data
            self.regulate()
        elif not self.other.transport.is_closing():
            self.other.transport.write(data)
        if self.quota and self.quota.spend(len(data)) and not self._is_throttled:
            self._throttle(self.quota)

    def _throttle(self, quota: Quota) -> None:
        wait_s = quota.spend(0)
        self._is_throttled = wait_s > 0.0 and not self.is_closed
        if self._is_throttled:
            asyncio.get_running_loop().call_later(max(wait_s, 0.01), self._throttle, quota)
        self.regulate()

    def pause_writing(self) -> None:
        self.is_full = True
        self.other.regulate()

    def resume_writing(self) -> None:
        self.is_full = False
        self.other.regulate()

    def regulate(self) -> None:
        if self.transport is None or self.transport.is_closing():
            return
        if self._is_throttled or self.other.is_full or self.other.transport is None:
            self.transport.pause_reading()
        else:
            self.transport.resume_reading()

    def connection_lost(self, error: Exception | None) -> None:
        self.is_closed = self.other.is_closed = True
        if self.other.transport is not None:
            self.other.transport.close()

    def abort(self) -> None:
        for end in (self, self.other):
            end.is_closed = True
            if end.transport is not None:
                end.transport.abort()


class Relay:
    """Grants each member one tunnel to each other member, and `bytes_s` for all that it sends; 0 = no tunnels."""

    def __init__(self, bytes_s: float) -> None:
        self.is_on = bytes_s > 0.0
        self._quotas: defaultdict[str, Quota] = defaultdict(lambda: Quota(bytes_s))
        self._tunnels: dict[tuple[str, str], Pipe] = {}

    def has_tunnels(self) -> bool:
        return not all(pipe.is_closed for pipe in self._tunnels.values())

    def connect(self, caller: str, target: str, link: Link | None) -> Pipe:
        """Return the caller's end of a tunnel over the link to `target`; a refusal is an end that closes at once."""
        pipe = Pipe()
        if self.is_on and link and link.is_direct and caller != target and self._quotas[caller].spend(0) < 1.0:
            self._quotas[caller].spend(CHUNK)  # for the handshake that it costs the target
            if former := self._tunnels.get((caller, target)):
                former.abort()
            self._tunnels[caller, target] = pipe
            pipe.quota, pipe.other.quota = self._quotas[caller], self._quotas[target]
            with suppress(ConnectionError):
                link.open(TUNNEL, pipe.other)
                return pipe
        pipe.abort()
        return pipe
