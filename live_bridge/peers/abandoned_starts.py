"""The guard against peers that start an engine and hang up."""

import logging
from typing import NamedTuple

from live_bridge.engine.monitor import EngineMonitor

LOG = logging.getLogger(__name__)
MAX_ABANDONED_STARTS, MAX_BY_MEMBER = 2, 4
"""Starts in vain per hour: of all strangers together, since a new account would evade its own limit, and of each invited member."""
_HOUR_S = 3600.0


class _Start(NamedTuple):
    engine: EngineMonitor
    member: str  # empty for a stranger
    abandoned_s: float

    def counts(self, now: float) -> bool:
        """A start was not in vain if the engine has answered since, as when its client asks again."""
        has_answered = any(
            (one.is_whole or one.output_tokens) and one.end_s > self.abandoned_s for one in self.engine.traffic.served
        )
        return not has_answered and now - self.abandoned_s < _HOUR_S


class AbandonedStarts:
    def __init__(self) -> None:
        self._starts: list[_Start] = []

    def record(self, engine: EngineMonitor, peer: str, now: float, *, is_invited: bool) -> None:
        member = peer if is_invited else ""
        self._starts.append(_Start(engine, member, now))
        if self.forbids_start(peer, now):
            LOG.warning("too many abandoned starts: for up to an hour, %s cannot start an engine", member[:8] or "peers")

    def forbids_start(self, peer: str, now: float) -> bool:
        self._starts = [start for start in self._starts if start.counts(now)]
        members = [start.member for start in self._starts]
        return members.count("") >= MAX_ABANDONED_STARTS or members.count(peer) >= MAX_BY_MEMBER
