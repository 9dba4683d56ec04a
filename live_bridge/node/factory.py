"""Builds the parts of a node that depend on its settings: engine, ledger, HTTP, keys, certificates."""

import asyncio
import errno
import logging
import os
import ssl
import time
from collections.abc import Callable
from dataclasses import replace
from hashlib import sha256
from pathlib import Path
from typing import NamedTuple

from live_bridge.api.auth import ApiKeys
from live_bridge.clock import Clock
from live_bridge.config import QUOTES_MARK, NodeSettings, is_pool
from live_bridge.errors import SettingsError, UnreachableError, UserError
from live_bridge.execution.tracer import NO_TRACER, Tracer
from live_bridge.http.client import HttpClient
from live_bridge.http.server import HttpServer
from live_bridge.http.types import ConnectFailed, Limits
from live_bridge.identity import Identity
from live_bridge.ledger.api import LedgerApi
from live_bridge.ledger.chain import ChainError
from live_bridge.ledger.client import LedgerClient
from live_bridge.ledger.local import Ledger, open_ledger, start_ledger
from live_bridge.ledger.replacement import make_way_for_settings
from live_bridge.ledger.store import StoreError
from live_bridge.node_plan import NodePlan
from live_bridge.observability import json_logs
from wwwserve.atomic_io import remove_leftovers
from wwwserve.packages import install_command

KB, MB = 1024, 1 << 20
LOG = logging.getLogger(__name__)
TRACING = ("OTEL_EXPORTER_OTLP_ENDPOINT", "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "OTEL_TRACES_EXPORTER")
"""Standard environment variables of OpenTelemetry; traces are exported when one is set."""
LEDGER_PATIENCE_S = 30.0
INCARNATION_FILE = "incarnation"
_EPOCH_S = 1_735_689_600
"""The year 2025. The seconds since then fit into the 31 bits of an incarnation for 60 years."""


class LedgerHandle(NamedTuple):
    """A node's connection to its ledger."""

    ledger: Ledger
    url: str  # URL for other nodes; empty for an embedded ledger
    routes: LedgerApi | None  # the ledger, when it is embedded in this node


def prepare_data_dir(settings: NodeSettings, data_dir: Path) -> None:
    """Create the node's data folder and set up logging.

    errors   UserError when a new folder or the log file cannot be used
    """
    try:
        json_logs.configure(settings.log.level, Path(settings.log.file) if settings.log.file else None)
    except OSError as error:
        text = f"log.file: {settings.log.file}: cannot be written: {error.strerror}"
        if error.errno not in (errno.ENOSPC, errno.EDQUOT, errno.EROFS):
            raise UserError(f"{text}; name another file") from None
        json_logs.configure(settings.log.level, None)
        LOG.warning("%s; this run logs to standard error", text)
    try:
        data_dir.mkdir(0o700, parents=True, exist_ok=True)
        if not (data_dir / "node.key").exists():
            (data_dir / QUOTES_MARK).touch()
    except OSError as error:
        raise UserError(f"data_dir: {data_dir}: cannot be written: {error.strerror}; name another folder") from None
    remove_litter(data_dir)


def remove_litter(data_dir: Path) -> None:
    """Delete the temporary files that killed nodes and commands have left in a data folder and its subfolders."""
    for folder in (data_dir, *data_dir.glob("*/")):
        remove_leftovers(folder)


def tracer_for(node_id: str, clock: Clock) -> Tracer:
    """Return a tracer that writes spans only if the environment asks for them."""
    is_off = os.environ.get("OTEL_TRACES_EXPORTER") == "none" or os.environ.get("OTEL_SDK_DISABLED", "").lower() == "true"
    if any(os.environ.get(name) for name in TRACING) and not is_off:
        try:
            from live_bridge.observability import tracing
        except ModuleNotFoundError as error:
            LOG.warning("no traces: a package is missing; %s", install_command(str(error.name)), extra={"reason": str(error)})
        else:
            tracing.start(node_id)
            return tracing.SpanTracer(clock)
    return NO_TRACER


def limits_of(settings: NodeSettings) -> Limits:
    limits = settings.limits
    return Limits(
        max_header_bytes=limits.max_header_kb * KB,
        max_body_bytes=limits.max_body_mb * MB,
        header_timeout_s=limits.header_timeout_s,
        body_timeout_s=limits.body_timeout_s,
        keepalive_timeout_s=limits.keepalive_timeout_s,
        max_connections=limits.max_connections,
        max_queue_bytes=limits.max_queue_mb * MB,
    )


def certificates(settings: NodeSettings) -> tuple[ssl.SSLContext | None, ssl.SSLContext]:
    """Return the server's TLS context (None without a certificate) and the client's, which trusts the system's and peers' CAs.

    errors   UserError for an unusable file
    """
    return server_certificate(settings), authorities(settings)


def server_certificate(settings: NodeSettings) -> ssl.SSLContext | None:
    tls = settings.tls
    if tls.cert_file is None:
        return None
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    try:
        server.load_cert_chain(tls.cert_file, tls.key_file)
    except OSError as error:
        raise UserError(f"tls: {tls.cert_file}: cannot be used: {error}; correct tls.cert_file and tls.key_file") from None
    return server


def authorities(settings: NodeSettings) -> ssl.SSLContext:
    trust = ssl.create_default_context()
    if settings.tls.ca_file is not None:
        try:
            trust.load_verify_locations(settings.tls.ca_file)
        except OSError as error:
            raise UserError(f"tls: {settings.tls.ca_file}: cannot be used: {error}; correct tls.ca_file in --config") from None
    return trust


def api_keys(settings: NodeSettings) -> ApiKeys | None:
    """Read the file of API keys, if the settings name one.

    errors   ApiKeysError
    """
    path = settings.api.keys_file
    return ApiKeys(Path(path), settings.offered_tiers) if path else None


async def ledger_of(
    settings: NodePlan, client: HttpClient, data_dir: Path, joined: str | None, count: Callable[[str], None]
) -> LedgerHandle:
    """Connect to the network's ledger, or create one.

    joined   URL of the ledger that the bootstrap peer uses; None for a node that joins no network
    errors   UserError when the ledger does not answer or its identity has changed
    """
    url = settings.ledger.url or joined
    try:
        if is_pool(settings.terms):  # nothing is paid: each node has a ledger of its own, all with the same id
            private = replace(settings, ledger=replace(settings.ledger, storage="memory"))
            identity = Identity(sha256(f"pool {settings.network}".encode()).digest())
            return LedgerHandle(await start_ledger(private, identity, time.time, count), "", None)
        if url is not None:
            ledger = await LedgerClient.connect(client, url, network=settings.network, patience_s=LEDGER_PATIENCE_S)
            ledger.is_witness = lambda: True
            return LedgerHandle(ledger, url, None)
        own = replace(settings, data_dir=str(data_dir))
        make_way_for_settings(own)
        local = await open_ledger(own, time.time, count)
        return LedgerHandle(local, "", LedgerApi(local, count))
    except (StoreError, ChainError) as error:
        is_advertised = joined is not None and settings.ledger.url is None and isinstance(error.__cause__, ConnectFailed)
        advice = "; the node to join names this address: start the ledger, or correct `advertise` or `ledger.url` of that node"
        if url is not None and error.__cause__:
            raise UnreachableError(f"ledger: {error}{advice if is_advertised else ''}") from None
        raise ledger_error(error) from None


def ledger_error(error: StoreError | ChainError) -> UserError:
    """Classify the reason why a ledger does not open."""
    text = f"ledger: {error}"
    if isinstance(error.__cause__, (ConnectionError, TimeoutError)):
        return UnreachableError(text)
    if isinstance(error, ChainError) or str(error).startswith("ledger.dsn"):
        return SettingsError(text)
    return UserError(text)


def next_incarnation(data_dir: Path, unix_s: float = 0.0) -> int:
    """Return the number of this start, which `Storage` writes: peers prefer messages of the latest start.

    unix_s   the number follows this clock, so that a node that is restored from any copy outranks its earlier runs
    """
    path = data_dir / INCARNATION_FILE
    try:
        last = int(path.read_bytes()) if path.exists() else 0
    except OSError, ValueError:
        LOG.warning("%s: is damaged, so the clock alone numbers this start", path)
        last = 0
    return max(last + 1, int(unix_s - _EPOCH_S) if unix_s - _EPOCH_S < 2e9 else 0)


async def close_server(server: HttpServer | None) -> None:
    if server is not None:
        server.close()
        await asyncio.sleep(0)
