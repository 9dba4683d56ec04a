"""Parses the requests of a connection with httptools, and rejects what is malformed, ambiguous or too large. Knows no socket."""

import re
from collections.abc import Callable
from functools import lru_cache

import httptools

from live_bridge.http.types import Headers, Limits, Request

SLICE_BYTES = 16384
"""Callers feed at most this much at a time, so that few pipelined requests are parsed before the first of them is handled."""
CHUNK_BYTES = 16
"""Allowed overhead of a chunk, on average; a client that sends more keeps the parser busy with nothing."""
CHECKED = frozenset({b"content-length", b"expect", b"host", b"transfer-encoding"})
ABSOLUTE = re.compile("https?://[^/?]*", re.IGNORECASE)


class Refusal(ValueError):  # noqa: N818 - it says what happened
    """A request that the server rejects itself; `code` is its name in metrics and in the response."""

    def __init__(self, status: int, code: str, message: str) -> None:
        super().__init__(message)
        self.status, self.code, self.message = status, code, message


class RequestParser:
    """Parser of one connection's requests."""

    def __init__(self, limits: Limits, on_request: Callable[[Request, bool, bool], None]) -> None:
        """Start at the beginning of a connection.

        on_request   called for each complete request, with two flags: keep the connection alive, and HTTP/1.0
        """
        self._limits, self._on_request = limits, on_request
        self._parser = httptools.HttpRequestParser(self)
        self._reset()

    def _reset(self) -> None:
        self.target = b""
        self.headers: Headers = []
        self._body = bytearray()  # not a list of pieces: tiny chunks would take far more memory than they hold
        self._received = 0  # bytes of the head, or since its end; those that share a slice with what came before do not count
        self.content_length = self._hosts = self._chunks = self._trailer_bytes = 0
        self.in_body = self._expects_continue = self._chunked = False

    @property
    def in_head(self) -> bool:
        """Whether part of a head has arrived."""
        return not self.in_body and self._received > 0

    @property
    def body_bytes(self) -> int:
        return len(self._body)

    def feed(self, data: bytes) -> None:
        """Parse.

        errors   Refusal: the connection cannot be used any more
        """
        while data:
            data = self._feed(data)

    def _feed(self, data: bytes) -> bytes:
        """Parse; return what has to be parsed anew."""
        self._received += len(data)
        try:
            self._parser.feed_data(data)
        except httptools.HttpParserUpgrade as pause:
            return self._without_upgrade() + data[pause.args[0] :]
        except httptools.HttpParserCallbackError as error:
            if isinstance(error.__context__, Refusal):
                raise error.__context__ from None
            raise
        except httptools.HttpParserError:
            raise _bad("this is not HTTP/1.1") from None
        limit = self._limits.max_header_bytes
        if self._received > limit:  # a head without end, or chunks that are mostly overhead
            if not self.in_body:
                self._check_head(self._received)
            elif self._received - len(self._body) - CHUNK_BYTES * self._chunks > limit + SLICE_BYTES:
                raise _bad("the chunks hold less data than overhead")
        return b""

    def _without_upgrade(self) -> bytes:
        """Begin the request again without its wish for another protocol, which a server may ignore (RFC 9110, 7.8).

        httptools stops behind such a head, and would take the body for the other protocol. Java's client sends one with each POST.
        """
        lines = [b"%b %b HTTP/%b" % (self._method.encode(), self.target, self._parser.get_http_version().encode())]
        lines += [name + b": " + value for name, value in self.headers if name != b"upgrade"]
        self._parser = httptools.HttpRequestParser(self)
        self._reset()
        return b"\r\n".join([*lines, b"", b""])

    def wants_continue(self) -> bool:
        """Whether the client waits for `100 Continue` before it sends the body; True once."""
        wants = self._expects_continue and not self._body and not self._http_1_0
        self._expects_continue = False
        return wants

    # -- callbacks of httptools

    def drop_body(self) -> None:
        self._body = bytearray()

    def on_url(self, url: bytes) -> None:
        """Store a piece of the target."""
        self.target += url

    def on_header(self, name: bytes, value: bytes) -> None:
        """Store a header, or drop a trailer."""
        if self.in_body:
            self._trailer_bytes += len(name) + len(value) + 4
            self._check_head(self._trailer_bytes)
            return
        name = name.lower()
        value = value.rstrip(b" \t")
        if name in CHECKED:
            self._check_header(name, value)
        self.headers.append((name, value))

    def on_headers_complete(self) -> None:
        """Check the head as a whole."""
        version = self._parser.get_http_version()
        self._http_1_0 = version == "1.0"
        if version != "1.1" and not self._http_1_0:
            raise Refusal(505, "bad_request", f"HTTP/{version} is not supported, HTTP/1.1 is")
        if self._received > self._limits.max_header_bytes - SLICE_BYTES:  # else it is within the limit in any case
            self._check_head(sum(len(name) + len(value) + 4 for name, value in self.headers) + len(self.target))
        self._check_body(self.content_length)
        if self._hosts != 1 and (self._hosts or not self._http_1_0):
            raise _bad("a request needs exactly one Host header")
        if self._http_1_0 and self._chunked:
            raise _bad("HTTP/1.0 has no transfer codings")
        self._method = self._parser.get_method().decode()
        if self._method == "CONNECT":
            raise Refusal(501, "bad_request", "this is not a proxy")
        self.path, self._query = split_target(self.target, self._method)
        self._keep_alive = self._parser.should_keep_alive()
        self.in_body = True
        self._received = 0

    def on_chunk_header(self) -> None:
        self._chunks += 1

    def on_body(self, body: bytes) -> None:
        self._body += body
        self._check_body(len(self._body))

    def on_message_complete(self) -> None:
        """Hand over the request, unless `feed` is about to begin it again."""
        if self._parser.should_upgrade():
            return
        request = Request(self._method, self.path, self._query, self.headers, bytes(self._body))
        self._reset()
        self._on_request(request, self._keep_alive, self._http_1_0)

    # -- rules

    def _check_header(self, name: bytes, value: bytes) -> None:
        if name == b"host":
            self._hosts += 1
        elif name == b"content-length":
            if not value.isdigit():
                raise _bad("Content-Length must be a number")
            self.content_length = int(value)
        elif name == b"expect":
            if value.lower() != b"100-continue":
                raise Refusal(417, "bad_request", "the only supported expectation is 100-continue")
            self._expects_continue = True
        elif value.lower() != b"chunked":
            raise _bad("the only supported transfer coding is chunked")
        else:
            self._chunked = True

    def _check_head(self, size: int) -> None:
        if size > self._limits.max_header_bytes:
            raise Refusal(
                431, "header_too_large", f"the head is longer than {self._limits.max_header_bytes} bytes (limits.max_header_kb)"
            )

    def _check_body(self, size: int) -> None:
        if size > self._limits.max_body_bytes:
            raise Refusal(
                413, "body_too_large", f"the body is longer than {self._limits.max_body_bytes} bytes (limits.max_body_mb)"
            )


@lru_cache(maxsize=256)
def split_target(target: bytes, method: str) -> tuple[str, str]:
    """Split the target of a request into path and query; drops scheme and host.

    errors   Refusal
    """
    text = target.decode("ascii")
    if absolute := ABSOLUTE.match(text):
        text = "/" + text[absolute.end() :].removeprefix("/")
    if not text.startswith("/") and (text, method) != ("*", "OPTIONS"):
        raise _bad("the target must be a path")
    if "#" in text:
        raise _bad("the target must not hold a fragment")
    path, _, query = text.partition("?")
    return path, query


def _bad(message: str) -> Refusal:
    return Refusal(400, "bad_request", message)
