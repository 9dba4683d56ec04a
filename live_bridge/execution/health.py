"""What recent attempts show about each executor."""

import math
from collections.abc import Iterable
from dataclasses import dataclass

from live_bridge.execution.attempt import Attempt, Executor, Failure

FAILING_S = 10.0
"""Seconds for which an executor counts as failing, unless it answers sooner."""
MAX_OUTAGES = 7
"""An executor is avoided for 2 ** outages seconds."""
_FORGIVEN_PER_ANSWER = 0.25
_FORGOTTEN_S = 600.0


@dataclass
class _Record:
    failed_s: float = -math.inf
    is_failing: bool = False
    outages: float = 0.0
    outage_s: float = -math.inf  # when the latest one was counted


class Health:
    """All times are on the monotonic clock."""

    def __init__(self) -> None:
        self._records: dict[Executor, _Record] = {}

    def record(self, attempt: Attempt, now_s: float) -> None:
        if attempt.failure and not attempt.is_request_fault and attempt.failure in (Failure.ERROR, Failure.UNREACHABLE):
            self._records = {key: one for key, one in self._records.items() if now_s - one.failed_s < _FORGOTTEN_S}
            failing = self._records.setdefault(attempt.executor, _Record())
            failing.failed_s = now_s
            failing.is_failing = True
            if not attempt.status:  # an error with a status may be the request's
                self.count_outage(attempt, now_s)
        elif (record := self._records.get(attempt.executor)) and (attempt.is_served or attempt.is_refusal):
            record.is_failing = False
            if attempt.is_served:
                record.outages = max(record.outages - _FORGIVEN_PER_ANSWER, 0.0)

    def excuse(self, attempts: Iterable[Attempt]) -> None:
        """The request has turned out to be at fault."""
        for attempt in attempts:
            if record := self._records.get(attempt.executor):
                record.is_failing = False

    def count_outage(self, attempt: Attempt, now_s: float) -> None:
        """All attempts that were open when an outage was counted belong to that one."""
        record = self._records.get(attempt.executor)
        if record and attempt.started_s > record.outage_s:
            record.outages = min(record.outages + 1.0, MAX_OUTAGES)
            record.outage_s = now_s

    def is_healthy(self, executor: Executor, now_s: float) -> bool:
        record = self._records.get(executor)
        return record is None or not record.is_failing or now_s - record.failed_s > FAILING_S

    def is_avoided(self, executor: Executor, now_s: float) -> bool:
        record = self._records.get(executor)
        return record is not None and record.is_failing and now_s - record.outage_s < 2.0**record.outages
