"""Looks up host names, and connects to the first of their addresses that answers. No name or address holds up another."""

import asyncio
import ipaddress
import math
import socket
import threading
import time
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import Executor, Future
from functools import lru_cache, partial
from typing import Any
from weakref import WeakKeyDictionary

STAGGER_S = 0.25
"""Head start of an address over the next one (RFC 8305), and of a lookup over the name's last known addresses."""
MAX_NAMES = 4096
"""Names whose addresses are remembered."""


class _ThreadPerCall(Executor):
    """A lookup cannot be cancelled. In a pool, slow ones would take all threads, and delay the program's exit."""

    def submit[T](self, function: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        future: Future[T] = Future()
        future.set_running_or_notify_cancel()

        def run() -> None:
            try:
                future.set_result(function(*args, **kwargs))
            except Exception as error:  # noqa: BLE001 - the caller gets it
                future.set_exception(error)

        try:
            threading.Thread(target=run, name="lookup", daemon=True).start()
        except RuntimeError as error:
            raise OSError(f"no thread for a lookup: {error}") from error
        return future


def _getaddrinfo(host: str) -> list[str]:
    entries: list[Any] = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    addresses = (f"{ip}%{rest[-1]}" if rest and rest[-1] else ip for *_, (ip, _port, *rest) in entries)  # with IPv6's scope
    return list(dict.fromkeys(addresses))


class _Resolver:
    """Runs one lookup per name at a time. While a name server is slow or down, its last answer stands (RFC 8767)."""

    def __init__(self) -> None:
        self._lookups: dict[str, tuple[asyncio.Future[list[str]], float]] = {}  # with their start times
        self._known: dict[str, list[str]] = {}
        self.failures: dict[str, str] = {}  # of the names whose latest lookup has had no answer
        self._asked_s: dict[str, float] = {}  # when the latest lookup with an answer began, on the monotonic clock

    async def resolve(self, host: str, patience_s: float) -> list[str]:
        loop = asyncio.get_running_loop()
        if host not in self._lookups:
            lookup = loop.run_in_executor(_ThreadPerCall(), _getaddrinfo, host)
            lookup.add_done_callback(partial(self._record, host, time.monotonic()))
            self._lookups[host] = lookup, loop.time()
        lookup, start_s = self._lookups[host]
        if host in self._known:
            await asyncio.wait([lookup], timeout=max(start_s + patience_s - loop.time(), 0.0))
        if host not in self._known:
            await asyncio.wait([lookup])  # also if it has ended at once: `_record` must run before the next call
        return self._known.get(host) or lookup.result()

    def is_looking_up(self, host: str) -> bool:
        return host in self._lookups

    def confirmed(self, host: str, since_s: float) -> list[str]:
        """Return the addresses of a name if its latest lookup has succeeded, and began after `since_s`."""
        is_recent = host not in self.failures and self._asked_s.get(host, -math.inf) >= since_s
        return self._known.get(host, []) if is_recent else []

    def _record(self, host: str, asked_s: float, lookup: asyncio.Future[list[str]]) -> None:
        del self._lookups[host]
        error = None if lookup.cancelled() else lookup.exception()
        if lookup.cancelled():
            return
        if isinstance(error, socket.gaierror) and error.errno in (socket.EAI_AGAIN, socket.EAI_FAIL):
            remember(self.failures, host, str(error))
            return
        self.failures.pop(host, None)
        self._known.pop(host, None)
        if error is None:
            remember(self._known, host, lookup.result())
            remember(self._asked_s, host, asked_s)


_RESOLVERS: WeakKeyDictionary[asyncio.AbstractEventLoop, _Resolver] = WeakKeyDictionary()


def _resolver() -> _Resolver:
    return _RESOLVERS.setdefault(asyncio.get_running_loop(), _Resolver())


def remember[T](by_name: dict[str, T], name: str, value: T) -> None:
    """Store a value, and drop the oldest beyond MAX_NAMES."""
    by_name[name] = value
    if len(by_name) > MAX_NAMES:
        del by_name[next(iter(by_name))]


@lru_cache(MAX_NAMES)
def is_ip_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


async def resolve(host: str, patience_s: float = STAGGER_S) -> list[str]:
    """Return the IP addresses of a host; its last known ones, if it has any, once a lookup has taken `patience_s`.

    errors   OSError, UnicodeError
    """
    if is_ip_address(host):
        return [host]
    return await _resolver().resolve(host, patience_s)


def lookup_failure(host: str) -> str | None:
    """Return the error of the latest lookup if the name server has failed it. The name's addresses are then only remembered."""
    return _resolver().failures.get(host)


class AddressGuard:
    """Keeps the connections to a server that cannot prove its identity away from an address that it may have freed.

    While lookups fail or hang, only the address at which the server has stayed reachable counts. Once that is lost, a newer
    lookup must list it again.
    """

    def __init__(self, has_fallen_silent: Callable[[], bool]) -> None:
        """`has_fallen_silent` tells a server that is gone from a lost packet."""
        self._has_fallen_silent = has_fallen_silent
        self._held: str | None = None
        self._lost_s = -math.inf  # on the monotonic clock

    async def addresses(self, host: str, only: str | None, patience_s: float) -> list[str]:
        """As `resolve`, but return only those that are known to be the server's. `only` restricts them to one.

        errors   OSError, also if there is none; UnicodeError
        """
        resolver = _resolver()
        if only and (only == self._held or only in resolver.confirmed(host, self._lost_s)):
            return [only]
        listed = await resolver.resolve(host, patience_s)
        confirmed = [address for address in resolver.confirmed(host, self._lost_s) if only in (None, address)]
        if self._held and self._held in listed and (not confirmed or resolver.is_looking_up(host)):
            return [self._held]
        if not confirmed:
            raise OSError(f"another server may have its address by now, and no lookup of {host} confirms it; check DNS")
        return confirmed

    def note_connection(self, address: str) -> None:
        self._held = address

    def note_failure(self, error: Exception) -> None:
        if self._held is None or isinstance(error, ConnectionRefusedError) or self._has_fallen_silent():
            self._held = None
            self._lost_s = time.monotonic()


async def connect_first[T](
    addresses: Sequence[str], connect: Callable[[str], Awaitable[T]], close: Callable[[T], None], stagger_s: float = STAGGER_S
) -> tuple[str, T]:
    """Return the first address that `connect` reaches, and its connection. The next is tried after a failure, or `stagger_s`.

    close    ends a connection that has lost the race
    errors   that of the first address, if all fail
    """
    if len(addresses) == 1:
        return addresses[0], await connect(addresses[0])

    def discard(attempt: asyncio.Future[T]) -> None:
        if not attempt.cancelled() and attempt.exception() is None:
            close(attempt.result())

    untried = list(addresses)
    attempts: dict[asyncio.Future[T], str] = {}
    try:
        while True:
            if untried:
                address = untried.pop(0)
                attempts[asyncio.ensure_future(connect(address))] = address
            pending = [attempt for attempt in attempts if not attempt.done()]
            if not pending:
                return addresses[0], next(iter(attempts)).result()  # raises
            await asyncio.wait(pending, timeout=stagger_s if untried else None, return_when=asyncio.FIRST_COMPLETED)
            for attempt in attempts:
                if attempt.done() and attempt.exception() is None:
                    return attempts.pop(attempt), attempt.result()
    finally:
        for attempt in attempts:
            attempt.cancel()
            attempt.add_done_callback(discard)
