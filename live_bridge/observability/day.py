"""Demand and running engines over the last day, for the dashboard, in bounded memory."""

from collections import deque
from itertools import pairwise
from typing import NamedTuple

DAY_S = 86_400.0
MAX_POINTS = 144
MIN_INTERVAL_S = 10.0


class Totals(NamedTuple):
    """Sums since the start of the node. Points can be dropped without losing anything from the means between the others."""

    at_s: float
    requests: int
    engine_s: float  # for which engines have run


class DayHistory:
    def __init__(self) -> None:
        self._points: deque[Totals] = deque()
        self._interval_s = MIN_INTERVAL_S

    def add(self, totals: Totals) -> None:
        """The interval between points doubles until they span a day."""
        points = self._points
        if points and totals.at_s - points[-1].at_s < self._interval_s:
            return
        points.append(totals)
        while totals.at_s - points[0].at_s > DAY_S:
            points.popleft()
        if len(points) > MAX_POINTS:
            self._points, self._interval_s = deque([*points][::2]), 2.0 * self._interval_s

    def series(self) -> dict[str, list[float]]:
        """Return the end of each interval, with its requests per minute and its mean number of running engines."""
        steps = [(last.at_s - first.at_s, first, last) for first, last in pairwise(self._points)]
        return {
            "t": [round(last.at_s, 1) for _, _, last in steps],
            "demand": [round(60.0 * (last.requests - first.requests) / span_s, 2) for span_s, first, last in steps],
            "engines": [round((last.engine_s - first.engine_s) / span_s, 2) for span_s, first, last in steps],
        }
