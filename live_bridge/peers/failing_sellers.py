"""Remembers which sellers keep failing this node's requests, so that it does not count on the capacity that they publish."""

import math
from collections.abc import Iterable
from dataclasses import dataclass

from live_bridge.execution.attempt import Attempt, Failure
from live_bridge.peers.directory import PeerRecord
from wwwserve.market.action import TIERS
from wwwserve.market.membership import UNRANKED

FIRST_HOLD_S, MAX_HOLD_S = 600.0, 3600.0
"""Market seconds for which a seller counts as failing. Each relapse doubles them."""
_FORGOTTEN_S = 2 * MAX_HOLD_S
_TOLERATED = 2.0
"""From this many failures on, a seller counts as failing. A restart of its engine causes one."""
_TOGETHER_S = 5.0
"""Failures within this time count as one."""
_UNPROVEN = 0.5
"""Weight of an answer that has broken off. Its request may be to blame, since nobody else has served it."""
_FORGIVEN_PER_ANSWER = 0.25


@dataclass
class _Record:
    failures: float = 0.0
    failed_s: float = -math.inf  # the one that was counted last
    hold_s: float = 0.0
    until_s: float = -math.inf


class FailingSellers:
    """Times are on the monotonic clock. `model` is the name in a request, which may be empty."""

    def __init__(self, time_scale: float = 1.0) -> None:
        self._time_scale = time_scale
        self._records: dict[tuple[str, str], _Record] = {}  # by seller and model

    def record(self, attempt: Attempt, model: str, now_s: float) -> None:
        """Take an attempt at a seller that has just ended."""
        key = attempt.peer, model
        if attempt.is_served and (record := self._records.get(key)):
            record.failures -= _FORGIVEN_PER_ANSWER
            if record.failures <= 0.0:
                del self._records[key]
        elif attempt.failure is Failure.ERROR and attempt.is_answered and not attempt.is_about_request:
            self._count(attempt, model, _UNPROVEN, now_s)

    def blame(self, attempts: Iterable[Attempt], model: str, now_s: float) -> None:
        """Take the attempts at a request that is now served. It counts once against each seller that has failed it."""
        failed = {one.peer: one for one in attempts if one.peer and one.failure and not one.is_about_request}
        for attempt in failed.values():
            self._count(attempt, model, 1.0, now_s)

    def _count(self, attempt: Attempt, model: str, weight: float, now_s: float) -> None:
        self._records = {key: one for key, one in self._records.items() if now_s - one.failed_s < _FORGOTTEN_S / self._time_scale}
        record = self._records.setdefault((attempt.peer, model), _Record())
        if abs(attempt.failed_s - record.failed_s) < _TOGETHER_S / self._time_scale:
            return
        record.failures = min(record.failures + weight, _TOLERATED)
        record.failed_s = attempt.failed_s
        if record.failures == _TOLERATED:
            if attempt.started_s >= record.until_s:
                record.hold_s = min(max(2.0 * record.hold_s, FIRST_HOLD_S), MAX_HOLD_S)
            record.until_s = now_s + record.hold_s / self._time_scale

    def is_failing(self, seller: str, models: Iterable[str], now_s: float) -> bool:
        """Return whether a seller fails requests for one of these models, or those that name none."""
        records = (self._records.get((seller, model)) for model in ("", *models))
        return any(record is not None and now_s < record.until_s for record in records)


def without_engine(row: PeerRecord) -> PeerRecord:
    """Return a seller's record as if it had no engine to offer or to start. Its users' demand stays."""
    if row.capacity and row.capacity.withdrawn:  # it offers nothing, and owes its share of the hosts' rent
        return row
    return row._replace(
        hosts=(0,) * TIERS,
        free_places=0.0,
        capacity_tps=0.0,
        capacity=row.capacity and row.capacity._replace(withdrawn=1, goodput_tps=(0.0,) * TIERS),
        bid=row.bid and row.bid._replace(standing=UNRANKED),
    )
