"""Recorded requests, whatever their source, and the parts of them on which policies are tuned and compared."""

import json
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
        ("ttft_s", "f2"),  # 0 = unknown
        ("engine", "i2"),  # that answered, from 1; 0 = unknown
        ("tier", "i1"),  # index of TIER_NAMES
    ]
)
Requests = NDArray[Any]
MINUTE_S, HOUR_S, DAY_S = 60.0, 3600.0, 86_400.0
NODE = "a node's data folder"
MIN_SPAN_S, MIN_REQUESTS = 1200.0, 100
MAX_TOKENS = 2**31 - 1
_WORK_PER_S = 3.0
"""Requests that take as long to simulate as a second without any."""
_TUNING_WORK, _SCORING_WORK = 5e5, 1e6
"""Most requests of a part, its seconds counted by _WORK_PER_S. Of a longer one, whole days are sampled."""
_PROMPT_WEIGHT = 0.2
"""Rough engine time of a prompt token, relative to an output token."""
_MIN_GROWTH = 0.1


@dataclass(frozen=True)
class Series:
    """Selects the series of one fleet in Prometheus."""

    prefix: str = "vllm:"
    labels: dict[str, str] = field(default_factory=dict)
    tenant: str = ""  # the header X-Scope-OrgID; other headers may be secrets

    def of(self, metric: str) -> str:
        matchers = ",".join(f"{label}={json.dumps(value, ensure_ascii=False)}" for label, value in self.labels.items())
        return f"{self.prefix}{metric}{{{matchers}}}"


@dataclass(frozen=True)
class History:
    """`requests` are sorted by arrival, and the first arrives at 0."""

    source: str  # its kind, without an address
    model: str | None
    requests: Requests
    notes: list[str] = field(default_factory=list)  # what was left out or assumed
    smooth: Requests | None = None  # if arrivals are not recorded: the same rates without bursts, which `requests` have
    running: NDArray[np.float64] | None = None  # engines that really ran in each minute; None = unknown
    cost_share: float | None = None  # of always on, if the source says which engines those were
    series: Series | None = None  # if the source is Prometheus
    warnings: list[str] = field(default_factory=list)
    defects: list[str] = field(default_factory=list)  # each rules out a recommendation
    kv_tokens: int | None = None  # of the smallest KV cache that the engines have reported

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

    @property
    def is_whole(self) -> bool:
        return math.isclose(self.span_s, self.whole_s)

    def of(self, requests: Requests) -> Requests:
        pieces, passed_s = [], 0.0
        for begin, end in self.periods:
            first, last = np.searchsorted(requests["arrival_s"], (begin, end))
            pieces.append(requests[first:last].copy())
            pieces[-1]["arrival_s"] = pieces[-1]["arrival_s"] - begin + passed_s
            passed_s += end - begin
        return np.concatenate(pieces)

    def overlap_s(self, other: Part) -> float:
        return sum(max(min(end, last) - max(begin, first), 0.0) for begin, end in self.periods for first, last in other.periods)

    def __str__(self) -> str:
        return f"all {duration(self.span_s)}" if self.is_whole else f"{duration(self.span_s)} out of {duration(self.whole_s)}"


@dataclass(frozen=True)
class Growth:
    """A rise of the load from the first period of a history to the last."""

    ratio: float
    period_s: float
    distance_s: float  # between the periods

    def seconds_until(self, share: float) -> float:
        """Return when the load is higher by this share, if it keeps its relative pace."""
        return self.distance_s * math.log1p(share) / math.log(self.ratio)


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
    """Return the hardest hours, for tuning, and typical days, for comparing costs. Of a short history, both are the whole."""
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
    whole_s = span_s + 1e-3
    work = count + _WORK_PER_S * whole_s
    if work <= _TUNING_WORK or whole_s <= 1.5 * DAY_S:
        whole = Part([(0.0, whole_s)], whole_s)
        return whole, whole
    days = int(whole_s / DAY_S)
    tuned, scored = (min(max(int(limit / work * days), 1), days) for limit in (_TUNING_WORK, _SCORING_WORK))
    load = load_by_minute(history.requests)
    return Part(_peak_days(load, tuned, whole_s), whole_s), Part(_typical_days(load, scored, days), whole_s)


def training_part(history: History) -> Part:
    return Part([(0.0, history.span_s / 2.0)], history.span_s)


def load_by_minute(requests: Requests) -> NDArray[np.float64]:
    """Rough work, in output tokens."""
    tokens = requests["output_tokens"] + _PROMPT_WEIGHT * requests["prompt_tokens"]
    return np.bincount((requests["arrival_s"] / MINUTE_S).astype(int), tokens).astype(np.float64)


def _peak_days(load: NDArray[np.float64], count: int, whole_s: float) -> list[tuple[float, float]]:
    """Choose the days with the busiest quarters of an hour: from the quietest time of day until two hours after the peak."""
    peaks = np.convolve(load, np.ones(15), "same")
    by_day = np.pad(peaks, (0, -len(peaks) % 1440)).reshape(-1, 1440)
    firsts = np.unique([0, *range(by_day.max(axis=0).argmin(), len(peaks), 1440)])
    edges = [*(MINUTE_S * firsts).tolist(), whole_s]
    busiest = np.argsort(-np.maximum.reduceat(peaks, firsts), kind="stable")
    enough = np.searchsorted(np.diff(edges)[busiest].cumsum(), (count - 0.5) * DAY_S)  # the first and last day are shorter
    peaks_s = [begin_s + MINUTE_S * int(day.argmax()) for begin_s, day in zip(edges, np.split(peaks, firsts[1:]), strict=False)]
    return [(edges[day], min(peaks_s[day] + 2.0 * HOUR_S, edges[day + 1])) for day in sorted(busiest[: enough + 1])]


def _typical_days(load: NDArray[np.float64], count: int, days: int) -> list[tuple[float, float]]:
    """Choose days with requests at equal steps from the quietest to the busiest."""
    totals = load[: 1440 * days].reshape(days, -1).sum(axis=1)
    by_load = np.argsort(totals, kind="stable")[np.count_nonzero(totals == 0.0) :]
    chosen = np.unique(by_load[((np.arange(count) + 0.5) * len(by_load) / count).astype(int)])
    return [(DAY_S * day, DAY_S * (day + 1)) for day in chosen.tolist()]


def growth_of(history: History) -> Growth | None:
    """Compare whole weeks or days where the history has them, since load has such cycles. None: no rise beyond chance."""
    span_s = history.span_s
    cycle_s = next((cycle_s for cycle_s in (7.0 * DAY_S, DAY_S) if span_s >= 1.9 * cycle_s), span_s / 3.0)
    minutes = int(cycle_s * max(span_s // (2.0 * cycle_s), 1.0) / MINUTE_S)
    load = load_by_minute(history.requests)[:-1]
    ratio = float(load[-minutes:].sum() / load[:minutes].sum())
    period_s = MINUTE_S * minutes
    noise = 4.0 / math.sqrt(len(history.requests) * period_s / span_s)
    return Growth(ratio, period_s, span_s - period_s) if ratio > 1.0 + max(_MIN_GROWTH, noise) else None


def with_more_load(requests: Requests, share: float) -> Requests:
    """Repeat this share of the requests, each among its nearest neighbours, so that bursts grow as the mean does."""
    rng, count = np.random.default_rng(0), len(requests)
    repeated = np.linspace(0, count - 1, round(share * count)).astype(int)
    more = requests[repeated]
    more["arrival_s"] = np.interp(repeated + rng.uniform(-10.0, 10.0, len(more)), np.arange(count), requests["arrival_s"])
    more = more[np.argsort(more["arrival_s"])]
    return np.insert(requests, np.searchsorted(requests["arrival_s"], more["arrival_s"]), more)


def redrawn(requests: Requests, seed: int) -> Requests:
    """Give each run of 100 requests new arrivals within its time: the same traffic with other luck."""
    edges_s = np.append(requests["arrival_s"][::100], requests["arrival_s"][-1])
    runs = np.arange(len(requests)) // 100
    others = requests.copy()
    others["arrival_s"] = np.random.default_rng(seed).uniform(edges_s[runs], edges_s[runs + 1])
    return in_order(others)


def rates(requests: Requests, bin_s: float, span_s: float) -> NDArray[np.float64]:
    """Requests per s in each bin; the last one may be shorter."""
    edges = np.append(np.arange(0.0, max(span_s - bin_s / 2.0, 1e-9), bin_s), span_s)
    return np.asarray(np.diff(np.searchsorted(requests["arrival_s"], edges)) / np.diff(edges))


def percent(share: float) -> str:
    """Round down, so that a share below the target never looks like it."""
    return f"{math.floor(1e4 * share + 1e-6) / 100.0:.2f} %"


def duration(seconds: float) -> str:
    for unit, size, least in (("days", DAY_S, 2.0), ("hours", HOUR_S, 2.0), ("minutes", MINUTE_S, 2.0)):
        if seconds >= least * size:
            return f"{seconds / size:.3g} {unit}"
    return f"{seconds:.3g} s"
