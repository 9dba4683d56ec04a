"""Decides from its name and its values whether a series holds counts, a cumulative counter, a rate or another quantity."""

import re
from typing import Literal

import numpy as np

from wwwserve.envs.demand.count_bins import DAY_S, HOUR_S
from wwwserve.envs.demand.count_layout import Sheet
from wwwserve.envs.demand.traces import plain_name

Kind = Literal["counts", "counters", "ambiguous"]
UNITS_S = {"s": 1, "m": 60, "min": 60, "h": HOUR_S, "d": DAY_S, "rates": 1, "rates_per_minute": 60}
_MEASURE = (
    r"(tokens|bytes|latency|duration|ttft|tpot|p(50|75|90|95|99)|utilization|usd)\b.*|toks?|tpm|ms|seconds|response time|quantile"
    r"|cost|spend|percent|pct|ratio|util|cpu|errors?|failed|failures|throttles|replicas|gpus"
)
_STATE = "running|waiting|active|unique|failed|error"
_GAUGE = "pending|queued|swapped|in ?flight|concurrent|concurrency|connections|temperature|watts|vram|mem|cache usage|batch size"
_QUANTITY_WORD = re.compile(rf"\b({_MEASURE}|{_STATE}|token|bucket|price|memory|queue)\b")
_SUFFIX = r" (total|count|sum|bucket|avg|mean|max|rate|depth|length|size|usage|used|users|cores|in|out|per \w+|s|[mg]b|\d\w*)"
_QUANTITY = re.compile(rf"\b({_MEASURE}|({_STATE}) requests|requests ({_STATE})|{_QUANTITY_WORD.pattern}{_SUFFIX})({_SUFFIX})*$")
"""A name says what it measures at its end: `latency_ms` and `queue_depth` are quantities, `ms_teams` is none."""
_QUALIFIER = re.compile(
    rf"({_SUFFIX}| (value|num|number|of|min|median|average|peak|current|now|len|time|wait|delay|load|free|available|allocated|limit"
    r"|ready|desired|rss|perc|[kmg]i?b|eur|throughput|input|output|prompt|kv|vllm|sglang|celsius|heap|n"
    r"|(req|request|job|task|seq|sequence|session|stream|client|visitor|worker|thread|slot|gpu|pod|node|host|engine|instance)s?\d*))\b"
)
"""Words that do not turn a quantity into the name of a service, as in `num_running_jobs`."""
_BARE_QUANTITY = re.compile(rf"( {_QUANTITY_WORD.pattern})++|.*(?<!long) (running|waiting)")
_SERVICE = re.compile(r"\b(service|svc|api|app|bot|agent|assistant|teams?|queue)$")
_REQUESTS = re.compile(r"\b(requests?|invocations|hits|calls|[rq]ps)\b")
_PER_S = re.compile(r"\b(i?rate|[rq]ps|(per|reqs?|requests) (s|sec|second))\b")
_PER_MINUTE = re.compile(r"\b([rq]pm|(per|reqs?|requests) (m|min|minute))\b|\bi?rate\b.* 60$|^60 .*rate\b")
_PER_BIN = re.compile(r"\b(increase|delta|per bin|as count)\b")
_COUNTER = re.compile(r"\w total\b|(seconds|tokens) count\b|cumul|counter")
_COUNTER_HINT = re.compile(r"\b(total|lifetime|cum|so far|to date|since)\b")
_SCRAPE_INTERVALS_S = (5, 10, 15, 20, 30, 60)
_MAX_RAMP_S = 3 * HOUR_S
_MAX_RAMP_RISES = 240
SEVERALFOLD = 3.0
"""An ambiguous file is refused if its two readings differ by this factor."""


def words(metric: str) -> str:
    """Split a name or a query into lowercase words, without its label selectors."""
    spaced = re.sub(r"\{[^{}]*\}|(?<=[a-z])(?=[A-Z])", " ", metric).replace("%", " percent ")
    return plain_name(spaced).replace("_", " ")


def mentions_requests(metric: str) -> bool:
    return bool(_REQUESTS.search(words(metric)))


def mentions_quantity(metric: str) -> bool:
    return bool(_QUANTITY_WORD.search(words(metric)))


def counts_requests(metric: str, is_beside_requests: bool) -> bool:
    """In a query, or beside a column of requests, any word of a name can identify another quantity."""
    if re.search(r"(seconds|request_\w+_tokens)_count\b", metric):  # of a histogram
        return True
    name = words(metric)
    is_metric = re.search(r"\w[:(]\w", metric) or (is_beside_requests and "requests" not in name)
    if re.fullmatch(r"(token|price|memory|bucket|queue) requests", name):  # to a service of that name
        return True
    unqualified = _QUALIFIER.sub("", " " + re.sub(rf"\b({_GAUGE})\b", "queue", name))
    return not ((_QUANTITY_WORD if is_metric else _QUANTITY).search(name) or _BARE_QUANTITY.fullmatch(unqualified))


def may_be_gauge(metric: str) -> bool:
    """A name such as `memory_arena` or `price_lookup` fits both a gauge and a service."""
    return mentions_quantity(metric) and not (mentions_requests(metric) or _SERVICE.search(words(metric)) or "_count" in metric)


def period_s(metric: str, step_s: float) -> float | None:
    """Return the time over which a value counts requests, if its name says so."""
    if window := re.search(r"increase\(.*\[(\d+)([smhd])\]", metric):
        return int(window[1]) * UNITS_S[window[2]]
    name = words(re.sub(r"\brate\((?!.*\[)", "", metric))  # without a range, it is no PromQL, and its unit is unknown
    periods_s = {_PER_MINUTE: 60, _PER_S: 1, _PER_BIN: step_s}
    return next((length_s for pattern, length_s in periods_s.items() if pattern.search(name)), None)


def may_be_rate(metric: str, column: np.ndarray, step_s: float) -> bool:
    """Prometheus drops the name in both rate() and increase(). The latter extrapolates whole numbers by one scrape interval."""
    values = column[column > 0.0]
    if words(metric) not in {"", "value"} or step_s < SEVERALFOLD or not len(values):
        return False
    observed = [values * (1.0 - scrape_s / step_s) for scrape_s in (0, *_SCRAPE_INTERVALS_S) if scrape_s < step_s]
    return not any((np.abs(counts - np.rint(counts).clip(min=1.0)) < 0.05).mean() > 0.9 for counts in observed)


def kind_of(sheet: Sheet, metric: str, column: np.ndarray, step_s: float) -> Kind:
    """Tell a cumulative counter, which falls only at restarts, from counts per bin, which may rise in a ramp."""
    values = column[~np.isnan(column)]
    changes = np.diff(values)
    rises = changes[changes > 0.0]
    falls = np.flatnonzero(changes < 0.0)
    name = words(metric)
    if _COUNTER.search(name) and len(rises) >= 2 + 5 * len(falls):
        return "counters"
    if len(rises) < 4 + 2 * len(falls) or "count(*)" in metric.lower():
        return "counts"

    is_monitoring_answer = sheet.is_json and not sheet.omits_zeros
    has_hint = is_monitoring_answer or bool(_COUNTER_HINT.search(name) or _COUNTER.search(name))
    if len(rises) >= 24 + 30 * len(falls):
        span_s = len(column) * step_s
        has_many_rises = len(rises) > _MAX_RAMP_RISES and span_s > _MAX_RAMP_S
        is_long = span_s > (DAY_S if mentions_requests(metric) else _MAX_RAMP_S) and not sheet.omits_zeros
        slows = (np.diff(rises) < -1.0).any()
        starts_high = values[0] > 1000.0 * rises.mean()
        if is_monitoring_answer or starts_high or ((is_long or has_many_rises) and (slows or has_hint)):
            return "counters"
        if _is_uneven(rises):
            return _kind_by_noise(values, "counters" if has_hint else "ambiguous")
        if has_many_rises and not len(falls):
            return "ambiguous"
    is_suspect = _may_have_restarts(values, has_hint) if len(falls) else has_hint or _may_be_short_counter(values)
    return "ambiguous" if is_suspect and values.sum() >= SEVERALFOLD * rises.sum() else "counts"


def _may_have_restarts(values: np.ndarray, has_hint: bool) -> bool:
    """A restart is one steep fall after many rises. A sum over replicas does not fall to 0."""
    changes = np.diff(values)
    rises = changes[changes > 0.0]
    falls = np.flatnonzero(changes < 0.0)
    depth = np.median(-changes[falls]) / np.median(rises)
    if depth <= 2.0 or (np.diff(falls) == 1).sum() > len(falls) // 5:
        return False
    are_rare = len(rises) >= 10 * len(falls)
    if np.median(values[falls + 1]) <= np.median(rises) and (has_hint or (are_rare and len(falls) > 1)):
        return True
    return bool(((are_rare and depth > 4.0) or depth > 100.0) and (has_hint or _is_uneven(rises)))


def _may_be_short_counter(values: np.ndarray) -> bool:
    """Tell whether values that never fall are too steady for measured counts, and too uneven for a planned ramp."""
    changes = np.diff(values)
    if values[0] > 100.0 * changes.max() and (np.ptp(changes) > 1.0 or values[0] > 1000.0 * changes.max()):
        return True
    return len(changes) >= 16 and _is_uneven(changes[changes > 0.0]) and _kind_by_noise(values, "ambiguous") != "counts"


def _is_uneven(rises: np.ndarray) -> bool:
    """Tell whether a rise repeatedly speeds up and slows down, by more than rounding explains."""
    bends = np.diff(rises)
    return bool(np.count_nonzero(np.diff(np.sign(bends[np.abs(bends) > 1.0]))) >= 4)


def _kind_by_noise(values: np.ndarray, undecided: Kind) -> Kind:
    """Counts scatter by their square root, and the next bin undoes an outlier. A counter scatters less, and keeps it."""
    changes = np.diff(values)
    changes = changes[changes > -np.median(changes)]  # without restarts
    bends = np.diff(changes)
    scatter = np.sqrt((bends**2).mean() / (6.0 * values.mean()))  # 1 for Poisson counts
    reverts = bends.var() > 2.5 * changes.var()  # the ratio is 3 for counts, and at most 2 for a counter
    if reverts and 0.6 < scatter < 1.4:
        return "counts"
    if len(changes) > _MAX_RAMP_RISES or bends.var() < changes.var():
        return "counters"
    may_be_jitter = reverts and np.median(np.abs(bends)) <= 4.0 and values[0] < 100.0 * changes.mean()
    return undecided if may_be_jitter or (scatter > 0.5 and bends.var() > 2.2 * changes.var()) else "counters"
