"""Types that the HTTP server and client share: headers, requests, limits, errors and URLs. Knows no socket."""

from collections.abc import Callable
from functools import lru_cache
from typing import NamedTuple
from urllib.parse import urlsplit

Headers = list[tuple[bytes, bytes]]
"""Names in lower case, in the order in which they arrived."""
EventCounter = Callable[[str], None]
"""Receives the name of each event that a metric counts."""

FRAMING = frozenset({b"connection", b"content-length", b"date", b"keep-alive", b"transfer-encoding"})
"""Headers that server and client write themselves; those that a caller passes are dropped."""
BODILESS = frozenset({204, 304})
"""Status codes whose responses have no body."""


class Limits(NamedTuple):
    """What one client may send, and how slowly; seconds of real time."""

    max_header_bytes: int = 32768
    max_body_bytes: int = 8 * 2**20
    header_timeout_s: float = 10.0  # from the first byte of a head to its last
    body_timeout_s: float = 30.0  # in each such window a body must grow by min_body_bytes_s a second, and a slow reader must read
    min_body_bytes_s: int = 1000
    keepalive_timeout_s: float = 75.0
    max_connections: int = 4096
    max_queue_bytes: int = 2**30  # of the bodies of all requests that arrive or are handled


LIMITS = Limits()


JSON: Headers = [(b"content-type", b"application/json")]


class HttpError(OSError):
    """A request to another server failed; the text names the URL and the reason."""


class ConnectFailed(HttpError):  # noqa: N818 - it says what happened
    """No connection: refused, not resolved, not trusted, or too slow. Nothing was sent."""


class ConnectionBroken(HttpError):  # noqa: N818 - it says what happened
    """The connection ended before the response was complete, or the server sent something else than HTTP.

    The server may have acted on the request.
    """


class TimedOut(HttpError):  # noqa: N818 - it says what happened
    """The response did not begin in time, or stalled; the server may have acted on the request."""


class TooLarge(HttpError):  # noqa: N818 - it says what happened
    """The body of a response is longer than the caller accepts."""


class Request:
    """One complete request."""

    __slots__ = ("body", "headers", "method", "path", "query")

    def __init__(self, method: str, path: str, query: str, headers: Headers, body: bytes) -> None:
        """Store the parts of a request.

        path    as sent, before the first '?'; begins with '/', or is '*'
        query   as sent, after the first '?'
        body    within the limits, chunks joined
        """
        self.method, self.path, self.query, self.headers, self.body = method, path, query, headers, body

    def header(self, name: bytes) -> bytes | None:
        """Find the first header of this name (lower case)."""
        return header_of(self.headers, name)


class ParsedUrl(NamedTuple):
    """The parts of a URL that a client needs."""

    scheme: str
    host: str
    port: int
    origin: str  # scheme, host and port
    host_line: bytes  # the header Host
    target: bytes  # path and query


@lru_cache(maxsize=1024)
def parse_url(url: str) -> ParsedUrl:
    """Parse a URL.

    errors   ValueError that names it
    """
    parts = urlsplit(url)
    if parts.scheme not in {"http", "https"} or not parts.hostname or "@" in parts.netloc or not url.isascii():
        raise ValueError(f"{url!r}: must be http://HOST[:PORT]/... or https://..., in ASCII, without a user")
    if not url.isprintable() or " " in url:
        raise ValueError(f"{url!r}: holds a space or a control character; quote it")
    target = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
    port = parts.port or (443 if parts.scheme == "https" else 80)
    origin = f"{parts.scheme}://{parts.hostname}:{port}"
    return ParsedUrl(parts.scheme, parts.hostname, port, origin, b"host: %b\r\n" % parts.netloc.encode(), target.encode())


def header_of(headers: Headers, name: bytes) -> bytes | None:
    """Find the first header of this name (lower case)."""
    for known, value in headers:
        if known == name:
            return value
    return None


def header_bytes(headers: Headers) -> bytes:
    """Serialize headers, without those of FRAMING.

    errors   ValueError when a name or value would inject a header
    """
    lines = [name + b": " + value for name, value in headers if name not in FRAMING]
    lines.append(b"")
    text = b"\r\n".join(lines)
    if len(text) - len(text.translate(None, b"\r\n\0")) != 2 * (len(lines) - 1):  # more than the line breaks just written
        raise ValueError("headers: a name or value holds a line break or NUL")
    return text
