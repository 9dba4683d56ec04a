"""Reads a PostgreSQL URL as libpq does. asyncpg would send the options that it does not know to the server, which refuses them.

Errors never quote the URL, or a part of it that could belong to a badly encoded password.
"""

import configparser
import logging
import os
import re
import socket
import ssl
from pathlib import Path
from typing import NamedTuple
from urllib.parse import unquote, unquote_plus

_URL = re.compile(
    r"postgres(?:ql)?://(?:(?P<user>[^:@/?]*)(?::(?P<password>[^@/]*))?@)?"
    r"(?P<hosts>[^/?]*)(?:/(?P<dbname>[^?]*))?(?:\?(?P<query>.*))?"
)
_ENCODING_HINT = "in a password or name, write @ as %40, / as %2F and & as %26"
_ENVIRONMENT = {
    "host": "PGHOST",
    "port": "PGPORT",
    "connect_timeout": "PGCONNECT_TIMEOUT",
    "target_session_attrs": "PGTARGETSESSIONATTRS",
}
_CHOICES = {
    "target_session_attrs": ("any", "read-write", "primary", "read-only", "standby", "prefer-standby"),
    "load_balance_hosts": ("disable", "random"),
    "channel_binding": ("prefer", "disable"),
    "gssencmode": ("prefer", "disable"),
    "gssdelegation": ("0",),
    "sslcertmode": ("allow",),
    "sslcompression": ("0",),
    "sslsni": ("1",),
    "min_protocol_version": ("3.0",),
    "max_protocol_version": ("3.0", "3.2", "latest"),
}
"""Supported values; the first is the default."""
_UNSUPPORTED = ("require_auth", "requirepeer", "requiressl", "sslcrldir", "sslkeylogfile", "oauth_", "scram_")
"""Options, or their prefixes, that asyncpg cannot honour."""
_TCP_OPTIONS = {
    "keepalives_idle": "TCP_KEEPIDLE",
    "keepalives_interval": "TCP_KEEPINTVL",
    "keepalives_count": "TCP_KEEPCNT",
    "tcp_user_timeout": "TCP_USER_TIMEOUT",
}
_LOG = logging.getLogger(__name__)


class Host(NamedTuple):
    name: str  # or the folder of a Unix socket; empty = the default socket
    port: int

    def __str__(self) -> str:
        return f"{self.name or 'the local server'} port {self.port}"


class PostgresUrl(NamedTuple):
    hosts: list[Host]
    target_session_attrs: str
    shuffle_hosts: bool
    connect_timeout_s: int  # 0 = not set
    socket_options: list[tuple[int, int, int]]  # arguments of setsockopt
    driver_options: dict[str, str]  # login, TLS and server settings
    option_names: list[str]  # without address and login; for error messages


def parse_url(dsn: str) -> PostgresUrl:
    """Parse a URL, with defaults from its service file and the environment.

    errors   ValueError, which names the option
    """
    options = _split(dsn)
    if "service" in options:
        service = _read_service(options.pop("service"))
        options = service | options
    options = {key: os.environ[name] for key, name in _ENVIRONMENT.items() if os.environ.get(name)} | options
    for key, value in options.items():
        if key.startswith(_UNSUPPORTED):
            raise ValueError(f"the option {key} is not supported; remove it, and authenticate the server by sslmode=verify-full")
        if key in _CHOICES and value not in _CHOICES[key]:
            raise ValueError(f"{key}={value} is not supported; use {' or '.join(_CHOICES[key])}")
    option_names = [key for key in options if key not in ("host", "port", "user", "password", "dbname")]
    choices = {key: options.pop(key, values[0]) for key, values in _CHOICES.items()}
    if "fallback_application_name" in options:
        options.setdefault("application_name", options.pop("fallback_application_name"))
    if options.get("client_encoding") == "auto":
        del options["client_encoding"]
    if options.get("sslrootcert") == "system":
        if options.setdefault("sslmode", "verify-full") != "verify-full":
            raise ValueError(f"sslrootcert=system needs sslmode=verify-full, got {options['sslmode']}")
        paths = ssl.get_default_verify_paths()
        options["sslrootcert"] = paths.cafile or paths.openssl_cafile
    if options.pop("search_path", "") or "search_path" in options.get("options", ""):
        _LOG.warning("ledger.dsn: search_path does not move the ledger's tables; give each network a database of its own")
    return PostgresUrl(
        hosts=_pop_hosts(options),
        target_session_attrs=choices["target_session_attrs"],
        shuffle_hosts=choices["load_balance_hosts"] == "random",
        connect_timeout_s=_pop_number(options, "connect_timeout"),
        socket_options=_pop_socket_options(options),
        driver_options=options,
        option_names=option_names,
    )


def _split(dsn: str) -> dict[str, str]:
    """Return the parts of a URL under their libpq keywords.

    Unlike in libpq, the query overrides no other part, and its + is a space: URLs of release 0.10.0 must reach the same database.
    """
    url = _URL.fullmatch(dsn.strip())
    if url is None:
        raise ValueError("the address must be a URL such as postgresql://USER@HOST/NAME?OPTION=VALUE")
    parts = url.groupdict("")
    if "@" in parts["hosts"] or ("@" in parts["dbname"] and (parts["password"] or not parts["user"])):
        raise ValueError(f"the URL has an @ in its host or database; {_ENCODING_HINT}")
    options = {key: unquote(parts[key]) for key in ("user", "password", "dbname")}
    names, ports = zip(*map(_split_address, parts["hosts"].split(",")), strict=True)
    options["host"] = unquote(",".join(names))
    options["port"] = ",".join(ports) if any(ports) else ""
    given = {key: value for key, value in options.items() if value}
    for pair in filter(None, parts["query"].split("&")):
        key, equals, value = pair.partition("=")
        if not equals or "@" in key:
            name = "an option" if "password=" in parts["query"] or "@" in parts["query"] else f"the option {key}"
            raise ValueError(f"{name} must have the form OPTION=VALUE; {_ENCODING_HINT}")
        if pair == "ssl=true":
            options["sslmode"] = "require"
        else:
            options[unquote(key)] = unquote_plus(value)
        if key.endswith("password") and "+" in value:
            _LOG.warning("ledger.dsn: + in the option %s is read as a space; write a plus sign as %%2B", key)
        if key in given and options[key] != given[key]:
            _LOG.warning("ledger.dsn: the option %s is ignored, since the URL has that part before its ?; remove one", key)
    return {key: value for key, value in options.items() if value} | given


def _split_address(address: str) -> tuple[str, str]:
    """Split NAME:PORT or [IPV6]:PORT. The port is empty if there is none, as in a bare IPv6 address."""
    if address.startswith("["):
        name, _, port = address[1:].partition("]")
        return name, port.removeprefix(":")
    if address.count(":") != 1 or address.startswith("/"):
        return address, ""
    name, port = address.split(":")
    return name, port


def _read_service(name: str) -> dict[str, str]:
    file = Path(os.environ.get("PGSERVICEFILE", "~/.pg_service.conf")).expanduser()
    services = configparser.ConfigParser(interpolation=None)
    try:
        services.read(file)
        return dict(services[name])
    except (configparser.Error, KeyError):
        raise ValueError(f"service={name} needs a section [{name}] of OPTION=VALUE lines in {file}") from None


def _pop_hosts(options: dict[str, str]) -> list[Host]:
    if "hostaddr" in options:
        if options.get("sslmode") == "verify-full":
            raise ValueError("hostaddr is not supported with sslmode=verify-full; name the server by host alone")
        options["host"] = options.pop("hostaddr")
    addresses = options.pop("host", "").split(",")
    ports = options.pop("port", "").split(",")
    if len(ports) == 1:
        ports *= len(addresses)
    if len(ports) != len(addresses):
        raise ValueError(f"port must be one number, or one for each host, got {len(ports)} for {len(addresses)}")
    hosts = []
    for address, listed_port in zip(addresses, ports, strict=True):
        name, port = _split_address(address)
        port = port or listed_port or "5432"
        if not (port.isdecimal() and 0 < int(port) < 65536):
            raise ValueError(f"port must be a number from 1 to 65535; {_ENCODING_HINT}")
        hosts.append(Host(name, int(port)))
    return hosts


def _pop_number(options: dict[str, str], key: str, default: str = "0") -> int:
    text = options.pop(key, default)
    if re.fullmatch(r"-?\d{1,9}", text) is None:
        raise ValueError(f"{key} must be a whole number of up to 9 digits, got {text!r}")
    return max(0, int(text))


def _pop_socket_options(options: dict[str, str]) -> list[tuple[int, int, int]]:
    socket_options = [(socket.SOL_SOCKET, socket.SO_KEEPALIVE, _pop_number(options, "keepalives", "1"))]
    for key, constant in _TCP_OPTIONS.items():
        value = _pop_number(options, key)
        if value and hasattr(socket, constant):  # libpq also skips those that the system lacks
            socket_options.append((socket.IPPROTO_TCP, getattr(socket, constant), value))
    return socket_options
