"""Streams the live dashboard to browsers. A slow browser loses old snapshots and never delays the node."""

import asyncio
import base64
import hashlib
import math
import re
import time
from collections import deque
from collections.abc import Callable, Sequence
from importlib import resources
from typing import Any

import orjson

from live_bridge.http.server import Response, send_error
from live_bridge.http.types import Headers, Request
from live_bridge.observability.labels import label_tables
from wwwserve.market.action import PRICE_LEVELS

PAGE_PATH = "/"
EVENTS_PATH = "/dashboard/events"
MAX_VIEWERS = 64
HELD = 2
"""Maximum number of queued snapshots per browser."""
SILENCE_S = 4.0
"""Wall-clock seconds between keep-alive comments, by which both sides detect a dead connection; less than the page's DEAD_MS."""
HERE = b": here\n\n"
BYE = b"event: bye\ndata: {}\n\n"
EVENT_HEADERS: Headers = [
    (b"content-type", b"text/event-stream; charset=utf-8"),
    (b"cache-control", b"no-store"),
    (b"x-accel-buffering", b"no"),
    (b"x-content-type-options", b"nosniff"),
]


class _Viewer:
    """The queue of one browser."""

    __slots__ = ("gets_bye", "news", "over", "waiting")

    def __init__(self) -> None:
        self.waiting: deque[bytes] = deque(maxlen=HELD)
        self.news = asyncio.Event()
        self.over = self.gets_bye = False

    def offer(self, event: bytes) -> None:
        self.waiting.append(event)
        self.news.set()

    def end(self) -> None:
        self.over = True
        self.news.set()

    async def next(self) -> bytes | None:
        """Wait for the next event, or HERE after SILENCE_S without one; None at the end of the stream."""
        if not self.waiting and not self.over:
            self.news.clear()
            try:
                async with asyncio.timeout(SILENCE_S):
                    await self.news.wait()
            except TimeoutError:
                return HERE
        return self.waiting.popleft() if self.waiting else None


class DashboardStream:
    """The latest snapshot and the connected browsers."""

    def __init__(self) -> None:
        self._viewers: set[_Viewer] = set()
        self._latest: bytes | None = None
        self._unwatched: Callable[[], dict[str, Any]] | None = None  # makes the snapshot for the next browser
        self._serial = 0
        self._polled_s = -math.inf
        self._closed = False
        self.set_labels(has_quotes=False)
        self._page = (resources.files("live_bridge.observability") / "dashboard.html").read_bytes()
        self._tag = b'"%s"' % hashlib.sha256(self._page).hexdigest()[:32].encode()
        self._page_headers: Headers = [
            (b"content-type", b"text/html; charset=utf-8"),
            (b"cache-control", b"no-cache"),
            (b"etag", self._tag),
            (b"content-security-policy", content_policy(self._page)),
            (b"x-content-type-options", b"nosniff"),
            (b"referrer-policy", b"no-referrer"),
        ]

    @property
    def is_watched(self) -> bool:
        return bool(self._viewers) or time.monotonic() < self._polled_s + SILENCE_S

    def set_labels(self, *, has_quotes: bool, may_release: bool = False, markups: Sequence[float] = PRICE_LEVELS) -> None:
        labels = label_tables(has_quotes=has_quotes, may_release=may_release, markups=markups)
        self._words = b"event: words\ndata: %b\n\n" % orjson.dumps(labels)

    def publish(self, snapshot: dict[str, Any]) -> None:
        """Send a snapshot to all browsers, and keep it for new ones. Never waits.

        errors   TypeError for a value that JSON cannot represent
        """
        self._serial += 1
        self._latest = b"id: %d\ndata: %b\n\n" % (self._serial, orjson.dumps(snapshot))
        for viewer in self._viewers:
            viewer.offer(self._latest)

    def publish_if_watched(self, snapshot: Callable[[], dict[str, Any]]) -> None:
        """Make and publish a snapshot, or leave that until a browser comes: its cost grows with the network."""
        self._unwatched = snapshot
        if self.is_watched:
            self.publish(snapshot())

    async def handle(self, request: Request, response: Response) -> None:
        """Handle GET and HEAD for EVENTS_PATH and PAGE_PATH. With the query `once`, the events end after the latest snapshot."""
        if request.path == EVENTS_PATH and request.method == "HEAD":
            response.send(200, EVENT_HEADERS, b"")
        elif request.path == EVENTS_PATH:
            await self._stream(response, is_poll=request.query == "once")
        elif request.header(b"if-none-match") == self._tag:
            response.send(304, self._page_headers, b"")
        else:
            response.send(200, self._page_headers, self._page)

    async def _stream(self, response: Response, *, is_poll: bool) -> None:
        if self._closed or (len(self._viewers) >= MAX_VIEWERS and not is_poll):
            why = "this node is stopping" if self._closed else f"{MAX_VIEWERS} browsers watch already"
            send_error(response, 503, why, "busy", [(b"retry-after", b"5")])
            return
        if self._unwatched is not None and not self.is_watched:
            self.publish(self._unwatched())
        if is_poll:
            self._polled_s = time.monotonic()
            response.send(200, EVENT_HEADERS, self._words + (self._latest or b""))
            return
        viewer = _Viewer()
        if self._latest is not None:
            viewer.offer(self._latest)
        self._viewers.add(viewer)
        try:
            response.start(200, EVENT_HEADERS)
            await response.write(self._words)
            while (event := await viewer.next()) is not None:
                await response.write(event)
            if viewer.gets_bye:
                await response.write(BYE)
            response.end()
        finally:
            self._viewers.discard(viewer)

    def disconnect(self) -> None:
        """End every stream without BYE, so that browsers reconnect and their keys are checked again."""
        for viewer in self._viewers:
            viewer.end()
        self._viewers.clear()

    def close(self) -> None:
        """End every stream after its queued events: the node is shutting down."""
        self._closed = True
        for viewer in self._viewers:
            viewer.gets_bye = True
        self.disconnect()


def content_policy(page: bytes) -> bytes:
    """Return the content security policy: only the page's own script and style, by their hashes, and connections to this node."""

    def hashes(tag: bytes) -> bytes:
        bodies = re.findall(rb"<%b>(.*?)</%b>" % (tag, tag), page, re.DOTALL)
        return b" ".join(b"'sha256-" + base64.b64encode(hashlib.sha256(body).digest()) + b"'" for body in bodies)

    return (
        b"default-src 'none'; connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
        b"script-src " + hashes(b"script") + b"; style-src " + hashes(b"style")
    )
