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
_COUNTS_REQUESTS = re.compile(r"(seconds|request_\w+_tokens)_count\b|(?i:^(token|price|memory|bucket|queue)[\W_]*requests$)")
"""The count of a histogram, or the requests to a service that is named like a quantity."""
_PER_S = re.compile(r"\b(i?rate|[rq]ps|(per|reqs?|requests) (s|sec|second))\b")
_PER_MINUTE = re.compile(r"\b([rq]pm|(per|reqs?|requests) (m|min|minute))\b|\bi?rate\b.* 60$|^60 .*rate\b")
_PER_BIN = re.compile(r"\b(increase|delta|per bin|as count)\b")
_COUNTER = re.compile(r"\w total\b|(seconds|tokens) count\b|cumul|counter")
_COUNTER_HINT = re.compile(rf"{_COUNTER.pattern}|\b(lifetime|cum|so far|to date|since)\b")
_MAX_RAMP_S = 3 * HOUR_S
_MANY_RISES = 240
SEVERALFOLD = 3.0
"""A file looks odd if its two readings differ by this factor."""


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
    name = words(metric)
    is_metric = re.search(r"\w[:(]\w", metric) or (is_beside_requests and "requests" not in name)
    return bool(_COUNTS_REQUESTS.search(metric)) or not (_QUANTITY_WORD if is_metric else _QUANTITY).search(name)


def is_gauge(metric: str) -> bool:
    """Tell a bare quantity, such as `running` or `gpu_memory`, from the name of a service."""
    unqualified = _QUALIFIER.sub("", " " + re.sub(rf"\b({_GAUGE})\b", "queue", words(metric)))
    return bool(_BARE_QUANTITY.fullmatch(unqualified)) and not _COUNTS_REQUESTS.search(metric)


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
    """Prometheus drops the name in both rate() and increase()."""
    return words(metric) in {"", "value"} and step_s >= SEVERALFOLD and bool((column % 1.0 > 0.0).any())


def names_counter(sheet: Sheet, metric: str) -> bool:
    """Whether the name or the format says that rising values are a counter."""
    return (sheet.is_json and not sheet.omits_zeros) or bool(_COUNTER_HINT.search(words(metric)))


def kind_of(sheet: Sheet, metric: str, column: np.ndarray, step_s: float) -> Kind:
    """Tell a cumulative counter, which falls only at restarts, from counts per bin, which may rise in a ramp."""
    values = column[~np.isnan(column)]
    changes = np.diff(values)
    rises = changes[changes > 0.0]
    falls = np.flatnonzero(changes < 0.0)
    if _COUNTER.search(words(metric)) and len(rises) >= 2 + 5 * len(falls):
        return "counters"
    needed_rises = 3 if len(rises) == len(changes) else 4 + 2 * len(falls)
    if len(rises) < needed_rises or "count(*)" in metric.lower():
        return "counts"
    if len(rises) >= 24 + 30 * len(falls):
        is_long = len(column) * step_s > (DAY_S if mentions_requests(metric) else _MAX_RAMP_S) and not sheet.omits_zeros
        slows = (np.diff(rises) < -1.0).any()
        is_irregular = np.ptp(rises) > 0.0 and (np.diff(changes) < -1.0).any()
        has_hint = values[0] > 1000.0 * rises.mean() or (is_long and "total" in words(metric))
        is_noisy = _is_uneven(rises) and _keeps_outliers(values)
        if names_counter(sheet, metric) or (is_long and slows) or (is_irregular and has_hint) or is_noisy:
            return "counters"
    is_suspect = not len(falls) or _may_have_restarts(values, rises, falls)
    return "ambiguous" if is_suspect and values.sum() >= SEVERALFOLD * rises.sum() else "counts"


def scatters_like_counts(column: np.ndarray) -> bool:
    """Measured counts scatter by their square root, and the next bin undoes an outlier. A counter does neither."""
    values = column[~np.isnan(column)]
    changes = np.diff(values)
    changes = changes[changes >= 0.0]  # without restarts
    bends = np.diff(changes)
    if len(bends) < 10:
        return False
    scatter = np.sqrt(bends.var() / (6.0 * values.mean()))  # 1 for Poisson counts
    return bool(0.5 < scatter < 1.5 and bends.var() > 2.4 * changes.var())  # 3 times for counts, and 2 for a counter


def _may_have_restarts(values: np.ndarray, rises: np.ndarray, falls: np.ndarray) -> bool:
    """A restart is one steep fall after many rises. A sum over replicas does not fall to 0."""
    depth = np.median(values[falls] - values[falls + 1]) / np.median(rises)
    if depth <= 2.0 or (np.diff(falls) == 1).sum() > len(falls) // 5:
        return False
    are_rare = len(rises) >= 10 * len(falls)
    return bool(np.median(values[falls + 1]) <= 1.5 * np.median(rises) or (are_rare and depth > 4.0) or depth > 100.0)


def _is_uneven(rises: np.ndarray) -> bool:
    """Tell whether a rise repeatedly speeds up and slows down, by more than rounding explains."""
    bends = np.diff(rises)
    return bool(np.count_nonzero(np.diff(np.sign(bends[np.abs(bends) > 1.0]))) >= 4)


def _keeps_outliers(values: np.ndarray) -> bool:
    """Counts scatter by their square root, and the next bin undoes an outlier. A counter scatters less, and keeps it."""
    changes = np.diff(values)
    changes = changes[changes > -np.median(changes)]  # without restarts
    bends = np.diff(changes)
    ratio = bends.var() / changes.var()  # 3 for counts, and at most 2 for a counter
    if len(changes) > _MANY_RISES or ratio > max(2.5, 2.0 + 6.0 / np.sqrt(len(changes))):  # 3 standard errors
        return bool(ratio <= 2.5)
    scatter = np.sqrt((bends**2).mean() / (6.0 * values.mean()))  # 1 for Poisson counts
    may_be_jitter = ratio > 2.5 and np.median(np.abs(bends)) <= 4.0 and values[0] < 100.0 * changes.mean()
    return not (may_be_jitter or (scatter > 0.5 and ratio > 2.2))


def kind_in_0_11(sheet: Sheet, metric: str, column: np.ndarray, step_s: float) -> Kind:
    """As `kind_of`, for the stored runs of 0.11.0. It took more of the long rises for counters."""
    values = column[~np.isnan(column)]
    changes = np.diff(values)
    rises = changes[changes > 0.0]
    if len(rises) < 24 + 30 * (changes < 0.0).sum() or "count(*)" in metric.lower() or _COUNTER.search(words(metric)):
        return kind_of(sheet, metric, column, step_s)
    span_s = len(column) * step_s
    has_hint = names_counter(sheet, metric) or "total" in words(metric).split()
    has_many_rises = len(rises) > _MANY_RISES and span_s > _MAX_RAMP_S
    is_long = span_s > (DAY_S if mentions_requests(metric) else _MAX_RAMP_S) and not sheet.omits_zeros
    if (sheet.is_json and not sheet.omits_zeros) or values[0] > 1000.0 * rises.mean():
        return "counters"
    if (is_long or has_many_rises) and (has_hint or (np.diff(rises) < -1.0).any()):
        return "counters"
    if not _is_uneven(rises):
        return "counts"
    changes = changes[changes > -np.median(changes)]
    bends = np.diff(changes)
    scatter = np.sqrt((bends**2).mean() / (6.0 * values.mean()))
    return "counts" if bends.var() > 2.5 * changes.var() and 0.6 < scatter < 1.4 else "counters"
