"""Follows the engines of an episode's nodes: their states over time, and what decided each start and release."""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field

from live_bridge.clock import Clock
from live_bridge.http.types import HttpError
from live_bridge.tools.cluster.local_cluster import NodeState
from live_bridge.tools.traffic.replay import Nodes

POLL_S = 1.0
KINDS = {"starts_by": "start", "releases_by": "release"}


@dataclass
class Timeline:
    states: list[tuple[float, int, str]] = field(default_factory=list)  # from this time, this engine has this state
    changes: list[tuple[float, int, str, str]] = field(default_factory=list)  # time, engine, a value of KINDS, and the decider
    _latest: Sequence[NodeState] = ()

    async def watch(self, nodes: Nodes, clock: Clock, until_s: float) -> None:
        while True:
            with suppress(HttpError):  # the episode notices a crash
                self.record(await nodes.states(), clock.now())
            if clock.now() >= until_s:
                return
            await clock.sleep(min(POLL_S, until_s - clock.now()))

    def record(self, states: Sequence[NodeState], now_s: float) -> None:
        for engine, (before, now) in enumerate(zip(self._latest or states, states, strict=True)):
            if not self._latest or now.engine_state != before.engine_state:
                self.states.append((round(now_s, 1) if self._latest else 0.0, engine, now.engine_state))
            for name, count in now.counters.items():
                counter, _, decider = name.partition(".")
                if counter in KINDS:
                    self.changes += [(round(now_s, 1), engine, KINDS[counter], decider)] * (count - before.counters.get(name, 0))
        self._latest = states
