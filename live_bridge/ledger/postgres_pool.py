"""Adds to psycopg's pool what libpq lacks: a timeout for silent servers, and a check that the primary has not been replaced."""

import asyncio
import logging
import os
import re
from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Any
from urllib.parse import quote, unquote_plus

import psycopg
from psycopg import pq, waiting
from psycopg.abc import PQGen
from psycopg.conninfo import conninfo_attempts_async, conninfo_to_dict, make_conninfo
from psycopg_pool import AsyncConnectionPool, PoolTimeout

SILENCE_S = 10.0
"""Wall-clock seconds without an answer after which a server counts as lost."""
GRACE_S = 3.0
"""Wall-clock seconds to wait for the other hosts once one is usable: one of them may have replaced it."""
FAULTS = (psycopg.Error, OSError)
_URL = re.compile(r"(postgres(?:ql)?://(?:[^:@/?]*(?::(?![^@]*password=)[^@/]*)?@)?[^@?]*)(?:\?(.*))?")
"""A URL before and after its ?. The first part has no @ but the one that ends the login."""
_ENCODING_HINT = "in a password or name, write @ as %40, / as %2F, & as %26 and % as %25"
_REFUSAL = re.compile("authentication failed|no password|pg_hba|does not exist|not found|invalid|unrecognized|unsupported|syntax")
"""A wrong option, login or database, which waiting does not fix. libpq gives no error code for a failed connection."""
_TIMELINE = "SELECT system_identifier, left(pg_walfile_name(pg_current_wal_lsn()), 8) FROM pg_control_system()"
_LOG = logging.getLogger(__name__)
logging.getLogger("psycopg.pool").setLevel(logging.ERROR)  # it warns of each attempt; the ledger reports an outage once


def parse_url(dsn: str) -> dict[str, Any]:
    """Return libpq's options for a URL. Refuse a URL that may have led release 0.17.0 to another database.

    errors   ValueError, which quotes nothing that could belong to a badly encoded password
    """
    url = _URL.fullmatch(dsn.strip())
    if url is None:
        raise ValueError(f"the address must be a URL such as postgresql://USER@HOST/NAME?OPTION=VALUE; {_ENCODING_HINT}")
    address, query = url.groups("")
    try:
        before_query = conninfo_to_dict(address)
        # in stored settings, + is a space, unlike in libpq
        pairs = ("=".join(quote(unquote_plus(part)) for part in pair.split("=", 1)) for pair in query.split("&"))
        options = conninfo_to_dict(f"{address}?{'&'.join(pairs)}")
    except (psycopg.ProgrammingError, ValueError) as error:
        option = re.search(r'query parameter: "(\w+)"$', str(error))
        cause = f"the option {option[1]} is not valid" if option and "password" not in query else "the URL is not valid"
        raise ValueError(f"{cause}; use psql's options as OPTION=VALUE, and options=-cNAME=VALUE; {_ENCODING_HINT}") from None
    for parsed in (before_query, options):
        if not str(parsed.get("port", "")).strip(","):  # hosts without ports must not hide the port of a service or PGPORT
            parsed.pop("port", None)
    for key, value in before_query.items():
        if options.get(key) != value:
            raise ValueError(f"the URL has one {key} before its ? and another after it; remove the second")
    if not re.fullmatch(r"[\d,]*", str(options.get("port", ""))):
        raise ValueError(f"port must be a number; {_ENCODING_HINT}")
    if any(re.fullmatch(r"[^:/]+:\d+", host) for host in str(options.get("host", "")).split(",")):  # libpq would skip that host
        raise ValueError("the option host must not have a port; write host=A,B&port=1,2")
    options = {key: value for key, value in options.items() if value}
    for key, variable in (("hostaddr", "PGHOSTADDR"), ("service", "PGSERVICE")):
        if os.environ.get(variable) and key not in options:
            raise ValueError(f"{variable} could redirect the URL; unset it, or give the URL the option {key}")
    return options


def _with_defaults(options: dict[str, Any]) -> dict[str, Any]:
    """Have libpq add the service file and the environment: psycopg sees no hosts in a service file. Blocks to resolve a name."""
    started = pq.PGconn.connect_start(make_conninfo(**options).encode())
    merged = {option.keyword.decode(): option.val.decode() for option in started.info if option.val}
    started.finish()
    return merged | options


def describe_fault(error: BaseException) -> str:
    if isinstance(error, TimeoutError):
        return "timed out"
    text = " ".join(str(error).split()) or type(error).__name__
    if "unsupported startup parameter" in text:
        return f"{text} (the pooler refuses it: remove it from the URL, or add it to PgBouncer's ignore_startup_parameters)"
    if "statement pooling" in text:
        return f"{text} (set PgBouncer's pool_mode to session or transaction)"
    return text


class Connection(psycopg.AsyncConnection[Any]):
    extra_wait_s = 0.0  # added to SILENCE_S, for slow statements

    async def wait(self, gen: PQGen[Any], interval: float = 0.1, timeout: float | None = None) -> Any:
        """Close the connection on silence or cancellation. psycopg would ask the server to cancel, and wait for its answer."""
        try:
            async with asyncio.timeout(SILENCE_S + self.extra_wait_s):
                return await waiting.wait_async(gen, self.fileno(), interval, timeout)
        except TimeoutError, asyncio.CancelledError:
            await self.close()
            raise

    async def executemany(self, query: str, rows: Iterable[Sequence[Any]]) -> None:
        await self.cursor().executemany(query, rows)

    async def fetch(self, query: str, *args: Any) -> list[Any]:
        cursor = await self.execute(query, args)
        return await cursor.fetchall()

    async def fetchrow(self, query: str, *args: Any) -> Any:
        cursor = await self.execute(query, args)
        return await cursor.fetchone()


class FailoverPool:
    """Probes all hosts at once for each new connection. libpq would take the first writable one, even if it was replaced."""

    def __init__(self, size: int, *, must_write: bool) -> None:
        self._must_write = must_write
        self._options: dict[str, Any] = {}
        self._latest_timelines: dict[int, int] = {}  # by cluster; a timeline grows with each promotion
        self._fault = ""  # why the latest selection found no server
        self._tasks: set[asyncio.Task[Any]] = set()  # cancelled by `close`
        self._pool = AsyncConnectionPool(
            self._select_for_pool,
            connection_class=Connection,
            # prepared statements do not outlive a transaction behind a pooler; the raw cursor takes $1, $2, ...
            kwargs={"autocommit": True, "prepare_threshold": None, "cursor_factory": psycopg.AsyncRawCursor},
            configure=self._check,
            check=AsyncConnectionPool.check_connection,
            min_size=1,
            max_size=size,
            reconnect_timeout=SILENCE_S / 2,  # bounds the backoff; the next request starts again
            name="ledger",
            open=False,
        )

    async def open(self, dsn: str) -> None:
        """Find a server.

        errors   ValueError if the URL is wrong or all hosts refuse it, else ConnectionError
        """
        options = await asyncio.to_thread(_with_defaults, parse_url(dsn))
        if self._must_write:
            if options.get("target_session_attrs") in ("read-only", "standby"):
                raise ValueError(f"target_session_attrs={options['target_session_attrs']} cannot keep a ledger; use read-write")
            options["target_session_attrs"] = "any"  # `_check` asks the server itself, and not a pooler's cached parameters
        has_several_hosts = "," in options.get("host", "") + options.get("hostaddr", "")
        if has_several_hosts or options.get("connect_timeout", "0") == "0":
            options["connect_timeout"] = round(SILENCE_S)
        self._options = options | {"client_encoding": "utf8"}
        await self._select()
        await self._pool.open()
        if has_several_hosts:
            self._tasks.add(asyncio.create_task(self._watch_promotions()))

    @asynccontextmanager
    async def acquire(self) -> AsyncIterator[Connection]:
        """Lend a connection. If the block fails, the connection is dropped, which rolls back without waiting for the server."""
        db = await self._connection()
        try:
            yield db
        except BaseException as error:
            await db.close()
            if isinstance(error, FAULTS):
                await self._pool.drain()  # the other connections lead to the same server
            raise
        finally:
            db.extra_wait_s = 0.0
            await self._pool.putconn(db)

    async def _connection(self) -> Connection:
        """Wait for a connection, but no longer once a selection has found no server."""
        for _ in range(20):
            with suppress(PoolTimeout):
                return await self._pool.getconn(SILENCE_S / 10)
            if self._fault:
                break
        raise ConnectionError(self._fault or "timed out")

    async def close(self) -> None:
        for task in self._tasks:
            task.cancel()
        await self._pool.close()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _select_for_pool(self) -> str:
        worker = asyncio.current_task()
        assert worker is not None
        self._tasks.add(worker)  # the pool would let it wait for a silent host after closing
        try:
            host = await self._select()
        except (ConnectionError, ValueError) as error:
            self._fault = str(error)
            raise
        self._fault = ""
        return host

    async def _select(self) -> str:
        """Return the connection string of the first usable host; fails like `open`."""
        probes = {host: asyncio.create_task(self._probe(host)) for host in await self._hosts()}
        try:
            for finished in asyncio.as_completed(probes.values()):
                if not isinstance(await finished, Exception):
                    break
            await asyncio.wait(probes.values(), timeout=GRACE_S)
            results = {host: probe.result() for host, probe in probes.items() if probe.done()}
        finally:
            for probe in probes.values():
                probe.cancel()
        reasons = []
        for host, result in results.items():
            reason = describe_fault(result) if isinstance(result, Exception) else self._replacement_reason(*result)
            if not reason:
                return host
            options = conninfo_to_dict(host)
            reasons.append(f"{options.get('host', options.get('hostaddr', 'localhost'))} port {options.get('port')}: {reason}")
        raise (ValueError if all(map(_REFUSAL.search, reasons)) else ConnectionError)("; ".join(reasons))

    async def _hosts(self) -> list[str]:
        """Return a connection string for each address of each host."""
        try:
            return [make_conninfo("", **attempt) for attempt in await conninfo_attempts_async(self._options)]
        except psycopg.OperationalError as error:
            raise (ConnectionError if "resolve" in str(error) else ValueError)(str(error)) from None

    async def _watch_promotions(self) -> None:
        """Leave a primary that still answers although it has been replaced: what it stores from then on is lost."""
        while True:
            await asyncio.sleep(SILENCE_S / 2)
            with suppress(ConnectionError):
                await asyncio.gather(*map(self._probe, await self._hosts()))

    async def _probe(self, host: str) -> tuple[int, int] | Exception:
        """Return the cluster and timeline of a host, or why it cannot be used."""
        try:
            async with await Connection.connect(host, autocommit=True) as db:
                return await self._timeline(db)
        except FAULTS as error:
            return error

    async def _check(self, db: Connection) -> None:
        """Check a new connection again: its address may lead to another server than a moment ago."""
        try:
            reason = self._replacement_reason(*await self._timeline(db))
            if reason:
                raise ConnectionError(reason)
        except FAULTS:
            await db.close()
            raise

    async def _timeline(self, db: Connection) -> tuple[int, int]:
        """Return the server's cluster and timeline, or zeros if unknown. After a promotion, drop the pool's connections."""
        is_standby, is_read_only = await db.fetchrow("SELECT pg_is_in_recovery(), current_setting('transaction_read_only')::bool")
        if self._must_write and is_read_only:
            raise ConnectionError(f"is a read-only {'standby' if is_standby else 'primary'}, but the ledger must write")
        if is_standby:
            return 0, 0
        try:
            cluster, digits = await db.fetchrow(_TIMELINE)
        except psycopg.ProgrammingError, psycopg.NotSupportedError, psycopg.errors.ObjectNotInPrerequisiteState:
            return 0, 0  # a managed service may withhold these functions
        timeline = int(digits, 16)
        if timeline > self._latest_timelines.setdefault(cluster, timeline):
            self._latest_timelines[cluster] = timeline
            _LOG.warning(
                "ledger: PostgreSQL at %s port %s was promoted; keep the former primary stopped", db.info.host, db.info.port
            )
            if not self._pool.closed:
                await self._pool.drain()
        return cluster, timeline

    def _replacement_reason(self, cluster: int, timeline: int) -> str:
        latest = self._latest_timelines.get(cluster, 0)
        if timeline >= latest:
            return ""
        return (
            f"is a former primary (timeline {timeline}, replaced by {latest}); "
            "make it a standby, or restart the ledger if you have restored it on purpose"
        )
