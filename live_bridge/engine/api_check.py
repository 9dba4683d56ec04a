"""Checks that an engine has an OpenAI-compatible API, and takes the node's key. vLLM's key guards neither /health nor /metrics."""

import math
from collections.abc import Awaitable, Callable
from contextlib import suppress

from live_bridge.clock import Clock
from live_bridge.execution.request import EMBEDDINGS
from live_bridge.http.types import Headers

Ask = Callable[[str, bytes], Awaitable[tuple[int, bytes]]]
"""Fetches a path of the engine, or posts a body that is not empty. Returns the status and the answer."""
DENIED = 401, 403
_NO_SUCH_ROUTE = 404, 405, 501
_USUAL_ROUTES = "/v1/chat/completions", "/v1/completions", EMBEDDINGS, "/v1/rerank", "/v1/audio/transcriptions"
"""All under /v1, since vLLM's key leaves routes such as /rerank open."""
NO_KEY = "wants an API key, and the node has none for it; set engine.api_key_file, and reload"
WRONG_KEY = "refuses the node's API key; put the engine's key into engine.api_key_file, and reload"
NO_API = "has no OpenAI-compatible API at engine.url; check its port, and that its path ends at or before /v1"


def key_fault(headers: Headers) -> str:
    """Say what it means if the engine answers 401 to these headers."""
    return WRONG_KEY if headers else NO_KEY


class ApiCheck:
    def __init__(self, clock: Clock, retry_s: float) -> None:
        self.fault = ""
        """Why the engine takes no request, although it passes probes: NO_KEY, WRONG_KEY or NO_API. It names no address."""
        self.was_denied = False
        """On another page than the list of models, which may be open."""
        self._clock = clock
        self._retry_s = retry_s
        self._checked_headers: Headers | None = None  # None = a check is due
        self._checked_s = -math.inf

    def recheck(self, *, was_denied: bool = False) -> None:
        """Let the next probe check the API."""
        self._checked_headers = None
        self.was_denied |= was_denied

    async def update(self, ask: Ask, models_path: str, headers: Headers) -> None:
        if headers != self._checked_headers or (self.fault and self._clock.now() - self._checked_s >= self._retry_s):
            with suppress(OSError):  # the next probe tries again
                self.fault = await self._find_fault(ask, models_path, headers)
                self._checked_headers = headers
                self._checked_s = self._clock.now()

    async def _find_fault(self, ask: Ask, models_path: str, headers: Headers) -> str:
        """A server may hide its models, and still serve. So empty requests decide, which it refuses without any work."""
        status, _ = await ask(models_path, b"")
        if status in (*DENIED, *_NO_SUCH_ROUTE):
            self.was_denied = False
        elif not self.was_denied:
            return ""
        statuses = set()
        for path in _USUAL_ROUTES:
            status, _ = await ask(path, b"{}")
            if status not in (*DENIED, *_NO_SUCH_ROUTE):
                self.was_denied = False
                return ""
            statuses.add(status)
        if not statuses.isdisjoint(DENIED):
            return key_fault(headers)
        return "" if self.was_denied else NO_API
