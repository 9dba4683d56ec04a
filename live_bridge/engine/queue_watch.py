"""Notices a lasting queue for capacity inside an engine that the node's estimate does not explain."""

import math

from live_bridge.engine.adapters import EngineLoad

LASTING_S = 10.0
"""Market seconds that a queue must last: prompts also wait briefly for their prefill."""
REMEMBERED_S = 300.0
"""Market seconds for which the engine's batch then counts as its largest, unless it shows room for more."""


class QueueWatch:
    def __init__(self) -> None:
        self.waiting = 0
        """Requests in a lasting queue."""
        self.places = 0
        """Requests that the engine should get at once; 0 = as its profile says. A few then wait, which shows it full."""
        self._since_s = math.inf
        self._until_s = 0.0

    def update(self, load: EngineLoad | None, *, holds_requests: bool, foreseen: int = 0) -> None:
        """Take the engine's metrics, whether requests wait for it in the node, and how many the node expects to wait inside."""
        if load is None:
            self.waiting = self.places = 0
            self._since_s = math.inf
            return
        brief = 1 + load.running // 10
        is_queueing = load.running > 0 and load.blocking > (0 if self.waiting else foreseen + brief)
        self._since_s = min(self._since_s, load.read_s) if is_queueing else math.inf
        self.waiting = load.blocking if load.read_s >= self._since_s + LASTING_S else 0
        has_room = load.blocking == 0 and (holds_requests or load.running >= self.places)
        if self.waiting:
            self.places = load.running + brief + 1
            self._until_s = load.read_s + REMEMBERED_S
        elif has_room or load.read_s >= self._until_s:
            self.places = 0
