"""Recorded requests, whatever their source, and their division into an earlier and a later part."""

import math
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

import numpy as np
from numpy.typing import NDArray

from wwwserve.conf import ConfigError

REQUEST = np.dtype(
    [
        ("arrival_s", "f8"),
        ("prompt_tokens", "i4"),
        ("output_tokens", "i4"),
        ("session", "i8"),  # any number; 0 = none
        ("shared_tokens", "i4"),  # with the turn before
        ("latency_s", "f4"),  # NaN = unknown
        ("tier", "i1"),  # index of TIER_NAMES
    ]
)
Requests = NDArray[Any]
DAY_S = 86_400.0
MIN_SPAN_S, MIN_REQUESTS = 1200.0, 100
MAX_TOKENS = 2**31 - 1
_WORK_PER_S = 3.0
"""Requests that take as long to simulate as a second without any."""
_TUNING_WORK, _SCORING_WORK = 1e6, 2e6
"""Most requests of a part, its seconds counted by _WORK_PER_S. Of a longer one, whole days are sampled."""


@dataclass(frozen=True)
class History:
    """`requests` are sorted by arrival, and the first arrives at 0."""

    source: str  # its kind, without an address
    model: str | None
    requests: Requests
    notes: list[str] = field(default_factory=list)  # what was left out or assumed
    smooth: Requests | None = None  # if arrivals are not recorded: the same rates without bursts, which `requests` have

    @property
    def span_s(self) -> float:
        return float(self.requests["arrival_s"][-1])


@dataclass(frozen=True)
class Part:
    """Periods of a history, joined without gaps."""

    periods: list[tuple[float, float]]  # begin and end, in s of the history
    whole_s: float  # from which the periods are sampled

    @property
    def span_s(self) -> float:
        return sum(end - begin for begin, end in self.periods)

    def of(self, requests: Requests) -> Requests:
        pieces, passed_s = [], 0.0
        for begin, end in self.periods:
            first, last = np.searchsorted(requests["arrival_s"], (begin, end))
            pieces.append(requests[first:last].copy())
            pieces[-1]["arrival_s"] = pieces[-1]["arrival_s"] - begin + passed_s
            passed_s += end - begin
        return np.concatenate(pieces)

    def __str__(self) -> str:
        if math.isclose(self.span_s, self.whole_s):
            return duration(self.span_s)
        return f"a sample of {duration(self.span_s)} out of {duration(self.whole_s)}, with the busiest day"


def in_order(requests: Requests) -> Requests:
    """Sort requests, and count time from the first."""
    if (np.diff(requests["arrival_s"]) < 0.0).any():
        requests = requests[np.argsort(requests["arrival_s"], kind="stable")]
    if len(requests):
        requests["arrival_s"] -= requests["arrival_s"][0]
    return requests


def in_tier(history: History, tier: int) -> History:
    """Give all requests one tier."""
    for requests in (history.requests, history.smooth):
        if requests is not None:
            requests["tier"] = tier
    return replace(history, notes=[*history.notes, "All requests have the same objectives."])


def choose_model(place: str, counts: Mapping[str, float], wanted: str | None) -> str | None:
    """Return the wanted model, or the only one; `counts` are the requests of each."""
    if wanted in counts or (wanted is None and len(counts) <= 1):
        return wanted or next(iter(counts), None)
    listed = ", ".join(f"{name!r} ({counts[name]:,.0f})" for name in sorted(counts, key=lambda name: -counts[name])[:10])
    if not counts:
        raise ConfigError(f"{place}: names no models, so it has no requests for {wanted!r}; leave out --model")
    cause = "has requests for several models" if wanted is None else f"has no requests for the model {wanted!r}"
    raise ConfigError(f"{place}: {cause}; choose one with --model: {listed}")


def divide(place: str, history: History) -> tuple[Part, Part]:
    """Return the earlier half, for tuning and training, and the later one, for scoring."""
    count = len(history.requests)
    span_s = history.span_s if count else 0.0
    if span_s < MIN_SPAN_S or count < MIN_REQUESTS:
        rule = f"at least {duration(MIN_SPAN_S)} and {MIN_REQUESTS} requests, got {duration(span_s)} and {count}"
        raise ConfigError(f"{place}: the history is too short: it needs {rule}; record for longer, best for a week")
    if span_s > 1000.0 * DAY_S:
        raise ConfigError(f"{place}: the history must be at most 1000 days, got {duration(span_s)}; check its first and last time")
    arrivals = np.ascontiguousarray(history.requests["arrival_s"])
    middle_s = span_s / 2.0
    earlier = int(np.searchsorted(arrivals, middle_s))
    if min(earlier, count - earlier) < MIN_REQUESTS / 4:
        rule = f"must have at least {MIN_REQUESTS // 4} requests, got {earlier} and {count - earlier}"
        raise ConfigError(f"{place}: each half of the history's {duration(span_s)} {rule}; leave out stray early or late requests")
    return _sample(arrivals, 0.0, middle_s, _TUNING_WORK), _sample(arrivals, middle_s, span_s + 1e-3, _SCORING_WORK)


def _sample(arrivals: NDArray[np.float64], begin_s: float, end_s: float, max_work: float) -> Part:
    """Choose days at equal steps from the busiest to the quietest. Whole days join at the same time of day."""
    whole_s = end_s - begin_s
    work = np.diff(np.searchsorted(arrivals, (begin_s, end_s)))[0] + _WORK_PER_S * whole_s
    if work <= max_work or whole_s <= DAY_S:
        return Part([(begin_s, end_s)], whole_s)
    edges = begin_s + DAY_S * np.arange(int(whole_s / DAY_S) + 1)
    by_load = np.argsort(-np.diff(np.searchsorted(arrivals, edges)), kind="stable")
    count = max(int(max_work / work * whole_s / DAY_S), 1)
    days = np.sort(by_load[np.linspace(0, len(by_load) - 1, count).round().astype(int)])
    return Part([(float(edges[day]), float(edges[day + 1])) for day in days], whole_s)


def rates(requests: Requests, bin_s: float, span_s: float) -> NDArray[np.float64]:
    """Requests per s in each bin; the last one may be shorter."""
    edges = np.append(np.arange(0.0, max(span_s - bin_s / 2.0, 1e-9), bin_s), span_s)
    return np.asarray(np.diff(np.searchsorted(requests["arrival_s"], edges)) / np.diff(edges))


def duration(seconds: float) -> str:
    for unit, size, least in (("days", DAY_S, 2.0), ("hours", 3600.0, 2.0), ("minutes", 60.0, 2.0)):
        if seconds >= least * size:
            return f"{seconds / size:.3g} {unit}"
    return f"{seconds:.3g} s"
