"""A connection pool that follows the primary among the hosts of a PostgreSQL URL.

asyncpg's own pool waits for a silent server to confirm a rollback or a disconnect, and never gets past it to the next host.
"""

import asyncio
import logging
import random
import socket
from collections import deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any, NamedTuple
from urllib.parse import urlencode

import asyncpg

from live_bridge.ledger.postgres_url import Host, PostgresUrl

SILENCE_S = 10.0
"""Wall-clock seconds without an answer after which a server counts as lost."""
GRACE_S = 3.0
"""Wall-clock seconds to wait for the other hosts once one is usable: one of them may have replaced it."""
FAULTS = (asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError, OSError)
"""Errors of a lost connection; the driver reports some of them as the third."""
_REFUSALS = (
    ValueError,
    asyncpg.DataError,
    asyncpg.InvalidAuthorizationSpecificationError,
    asyncpg.InvalidCatalogNameError,
    asyncpg.SyntaxOrAccessError,
)
"""Errors of a wrong option, login or database, which waiting does not fix."""
_POOLER_REFUSAL = "unsupported startup parameter"
_ROLE = "SELECT pg_is_in_recovery(), current_setting('transaction_read_only') = 'on', pg_backend_pid()"
_TIMELINE = "SELECT system_identifier, left(pg_walfile_name(pg_current_wal_lsn()), 8) FROM pg_control_system()"
_LOG = logging.getLogger(__name__)


class Server(NamedTuple):
    host: Host
    is_standby: bool
    is_read_only: bool
    is_pooler: bool
    cluster: int  # shared by a primary and its standbys; 0 = unknown
    timeline: int  # grows with each promotion; 0 = unknown


def describe_fault(error: BaseException) -> str:
    if isinstance(error, TimeoutError):
        return "timed out"
    text = " ".join(str(error).split()) or type(error).__name__
    if _POOLER_REFUSAL in text:
        return f"{text} (the pooler refuses it: remove it from the URL, or add it to PgBouncer's ignore_startup_parameters)"
    if "statement pooling" in text:
        return f"{text} (set PgBouncer's pool_mode to session or transaction)"
    return text


class FailoverPool:
    """Keeps connections to one server. After any fault, it probes all hosts at once and selects a server again."""

    def __init__(self, url: PostgresUrl, size: int, *, must_write: bool) -> None:
        if must_write and url.target_session_attrs in ("read-only", "standby"):
            raise ValueError(f"target_session_attrs={url.target_session_attrs} cannot keep a ledger; use read-write")
        self._url = url
        self._target = "read-write" if must_write else url.target_session_attrs
        self._connect_timeout_s = url.connect_timeout_s or SILENCE_S
        if len(url.hosts) > 1:  # a silent host must not delay the next probe of a standby
            self._connect_timeout_s = min(self._connect_timeout_s, SILENCE_S)
        self._slots = asyncio.Semaphore(size)
        self._idle: deque[Any] = deque()
        self._busy: set[Any] = set()
        self._server: Server | None = None
        self._selection: asyncio.Task[Server] | None = None
        self._watcher: asyncio.Task[None] | None = None
        self._latest_timelines: dict[int, int] = {}
        self._is_closed = False

    async def server(self) -> Server:
        """Return the selected server. Concurrent callers share one selection.

        errors   ClientConfigurationError if all hosts refuse the URL, else ConnectionError; both give each host's reason
        """
        if self._is_closed:
            raise ConnectionError("is closed")
        if any(db.is_closed() for db in self._idle):
            self._deselect()
        if self._server is not None:
            return self._server
        if self._selection is None or self._selection.done():
            self._selection = asyncio.create_task(self._select())
            self._selection.add_done_callback(lambda task: task.cancelled() or task.exception())  # all callers may have left
        selection = self._selection
        await asyncio.wait([selection])
        if selection.cancelled():
            raise ConnectionError("is closed")
        return selection.result()

    @asynccontextmanager
    async def acquire(self) -> AsyncIterator[Any]:
        """Lend a connection. If the block fails, the connection is dropped, which rolls back without waiting for the server."""
        server = await self.server()
        async with self._slots:
            db = None
            try:
                self._require_selected(server)
                if self._idle:
                    db = self._idle.popleft()
                else:
                    db, _ = await self._connect(server.host, cache_statements=not server.is_pooler)
                    self._require_selected(server)
                self._busy.add(db)
                yield db
                if server is self._server:
                    self._idle.append(db)
            except FAULTS as error:
                if server is self._server:
                    self._deselect(abort=isinstance(error, TimeoutError))
                raise
            except AttributeError:  # how asyncpg fails if a connection is aborted between two steps of a statement
                self._require_selected(server)
                raise
            finally:
                self._busy.discard(db)
                if db is not None and db not in self._idle:
                    db.terminate()

    async def close(self) -> None:
        self._is_closed = True
        self._deselect(abort=True)
        for task in filter(None, (self._selection, self._watcher)):
            task.cancel()
            await asyncio.wait([task])

    def _require_selected(self, server: Server) -> None:
        if server is not self._server:
            raise ConnectionError(f"lost the connection to {server.host}")

    def _deselect(self, *, abort: bool = False) -> None:
        """Drop idle connections, and with `abort` also those in use."""
        self._server = None
        while self._idle:
            self._idle.pop().terminate()
        if abort:
            for db in self._busy:
                db.terminate()

    async def _select(self) -> Server:
        hosts = list(self._url.hosts)
        if self._url.shuffle_hosts:
            random.shuffle(hosts)
        probes = [asyncio.create_task(self._probe(host)) for host in hosts]
        try:
            pending = set(probes)
            while pending and not any(probe.done() and isinstance(probe.result(), Server) for probe in probes):
                _, pending = await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
            await asyncio.wait(probes, timeout=GRACE_S)
            results = {host: probe.result() for host, probe in zip(hosts, probes, strict=True) if probe.done()}
        finally:
            for probe in probes:
                probe.cancel()
        servers = [result for result in results.values() if isinstance(result, Server) and not self._rejection_reason(result)]
        if not servers:
            raise _selection_error({host: result for host, result in results.items() if isinstance(result, Exception)})
        prefers_standby = self._target == "prefer-standby"
        self._server = next((server for server in servers if server.is_standby == prefers_standby), servers[0])
        if len(hosts) > 1:
            _LOG.info("ledger: uses PostgreSQL at %s", self._server.host)
            self._watcher = self._watcher or asyncio.create_task(self._watch_promotions())
        return self._server

    async def _watch_promotions(self) -> None:
        """Leave a primary that still answers although it has been replaced: what it stores from then on is lost."""
        while True:
            await asyncio.sleep(SILENCE_S / 2)
            if self._server is not None:
                await asyncio.gather(*(self._probe(host) for host in self._url.hosts if host != self._server.host))
            if self._server is not None and self._rejection_reason(self._server):
                _LOG.warning("ledger: PostgreSQL at %s was replaced by a promoted standby; keep it stopped", self._server.host)
                self._deselect(abort=True)

    async def _probe(self, host: Host) -> Server | Exception:
        """Return the server at a host, or why it cannot be used."""
        try:
            db, server = await self._connect(host, cache_statements=False)
        except (*FAULTS, ValueError) as error:
            return error
        db.terminate()
        return server

    async def _connect(self, host: Host, *, cache_statements: bool) -> tuple[Any, Server]:
        """Connect to a host, if its server is usable. Prepared statements do not outlive a transaction behind a pooler."""
        async with asyncio.timeout(self._connect_timeout_s):
            db = await asyncpg.connect(
                f"postgresql://?{urlencode(self._url.driver_options)}",
                host=host.name,
                port=host.port,
                target_session_attrs="any",
                timeout=None,
                command_timeout=SILENCE_S,
                statement_cache_size=100 if cache_statements else 0,
            )
            try:
                _set_socket_options(db, self._url)
                server = await _inspect(db, host)
            except BaseException:
                db.terminate()
                raise
        self._latest_timelines[server.cluster] = max(server.timeline, self._latest_timelines.get(server.cluster, 0))
        reason = self._rejection_reason(server)
        if reason:
            db.terminate()
            raise ConnectionError(reason)
        return db, server

    def _rejection_reason(self, server: Server) -> str:
        latest = self._latest_timelines[server.cluster]
        if server.timeline < latest:
            return (
                f"is a former primary (timeline {server.timeline}, replaced by {latest}); "
                "make it a standby, or restart the ledger if you have restored it on purpose"
            )
        matches = {
            "read-write": not server.is_read_only,
            "read-only": server.is_read_only,
            "primary": not server.is_standby,
            "standby": server.is_standby,
        }
        if matches.get(self._target, True):
            return ""
        role = f"{'read-only' if server.is_read_only else 'writable'} {'standby' if server.is_standby else 'primary'}"
        return f"is a {role}, but target_session_attrs={self._target} is required"


def _selection_error(faults: dict[Host, Exception]) -> Exception:
    reasons = "; ".join(f"{host}: {describe_fault(fault)}" for host, fault in faults.items())
    is_refused = all(isinstance(fault, _REFUSALS) or _POOLER_REFUSAL in str(fault) for fault in faults.values())
    return asyncpg.ClientConfigurationError(reasons) if is_refused else ConnectionError(reasons)


def _set_socket_options(db: Any, url: PostgresUrl) -> None:
    sock = db._transport.get_extra_info("socket")  # noqa: SLF001 - asyncpg has no option for keepalives
    if sock is not None and sock.family != socket.AF_UNIX:
        for option in url.socket_options:
            sock.setsockopt(*option)


async def _inspect(db: Any, host: Host) -> Server:
    await db.execute("BEGIN")  # keeps a pooler on one server connection
    is_standby, is_read_only, pid = await db.fetchrow(_ROLE)
    server = Server(host, is_standby, is_read_only, is_pooler=pid != db.get_server_pid(), cluster=0, timeline=0)
    if not is_standby:
        # a managed service may withhold these functions
        with suppress(asyncpg.SyntaxOrAccessError, asyncpg.FeatureNotSupportedError, asyncpg.ObjectNotInPrerequisiteStateError):
            cluster, timeline = await db.fetchrow(_TIMELINE)
            server = server._replace(cluster=cluster, timeline=int(timeline, 16))
    await db.execute("ROLLBACK")
    return server
