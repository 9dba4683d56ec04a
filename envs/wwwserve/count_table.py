"""Reads requests per time bin, as monitoring tools and spreadsheets export them; docs/scenarios.md describes the files."""

import csv
import re
import zlib
from collections import defaultdict
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

import numpy as np

from wwwserve.envs import traces
from wwwserve.envs.count_bins import DAY_S as DAY_S  # noqa: PLC0414 - programs import it from here
from wwwserve.envs.count_bins import HOUR_S, assign_bins
from wwwserve.envs.count_layout import MAX_CELLS, MISSING, SMALLER, TOTAL, Sheet, read_sheet

_FORMATTED = re.compile(r"(?P<number>.*?)\s*(?P<prefix>[kKM]|Mil)?\s*((req|ops|c)/(?P<per>s|m|min))?", re.DOTALL)
"""A value with one of Grafana's units, such as `1.2 K` or `35 req/s`."""
_PREFIXES = {None: 1.0, "k": 1e3, "K": 1e3, "M": 1e6, "Mil": 1e6}
_OTHER_QUANTITY = re.compile(
    r"\b(tokens?|toks?|tpm|latency|duration|ttft|tpot|ms|seconds|response time|p(50|75|90|95|99)|quantile|bucket"
    r"|bytes|cost|spend|usd|price|percent|pct|ratio|util|utilization|cpu|memory"
    r"|errors?|failed|failures|throttles|running|waiting|queue|replicas|gpus|active|unique)\b"
)
_REQUESTS = re.compile(r"\b(requests?|invocations|hits|calls|[rq]ps)\b")
_PER_S = re.compile(r"\b(i?rate|[rq]ps|(per|reqs?|requests) (s|sec|second))\b")
_PER_MINUTE = re.compile(r"\b([rq]pm|(per|reqs?|requests) (m|min|minute))\b|\bi?rate\b.* 60$|^60 .*rate\b")
_WINDOW = re.compile(r"increase\(.*\[(\d+)([smhd])\]")
_WINDOW_UNITS_S = {"s": 1, "m": 60, "h": HOUR_S, "d": DAY_S}
_SPARSE_SHARE = 0.2
"""A series that lacks this share of the bins that others have is one that omits its zeros."""


class CountTable(NamedTuple):
    columns: tuple[str, ...]
    step_s: float
    counts: np.ndarray  # (bins, columns), in order of time
    is_filled: np.ndarray  # (bins, columns); the file has no value there
    requests: tuple[int, ...]  # the columns that count requests, without totals
    summary: str  # what was read, skipped and filled in
    long_gap: str  # describes the first gap that is too long to fill, and counts as 0; "" = none


def read_counts(path: Path) -> CountTable:
    """Read a file with a time column, and a column or a label for each source of demand.

    errors   ValueError naming file, line, column, rule and value
    """
    notes: list[str] = []
    try:
        return _table_of(read_sheet(path, notes), notes)
    except (OSError, EOFError, zlib.error) as error:
        raise ValueError(f"{path}: cannot be read: {error}") from None
    except (ValueError, csv.Error) as error:
        raise ValueError(f"{path}: {error}") from None


def _table_of(sheet: Sheet, notes: list[str]) -> CountTable:
    series = defaultdict(list)
    for index, label in enumerate(sheet.labels):
        series[label].append(index)
    bins, step_s = assign_bins(sheet, [np.array(rows) for rows in series.values()], notes)
    names = [label if label and len(sheet.names) == 1 else f"{label} {name}".strip() for label in series for name in sheet.names]
    # beside a column that says what it holds, a label only names a client
    metrics = [name if _is_described(name) else f"{name} {label}".strip() for label in series for name in sheet.names]
    length = int(bins.max()) + 1
    if length * len(names) > MAX_CELLS:
        size = f"{length:,} bins of {len(names):,} series"
        raise ValueError(f"must have at most {MAX_CELLS:,} cells, got {size}; check its first and last time, or {SMALLER}")
    values = _values(sheet, step_s)
    counts = np.full((length, len(names)), np.nan)
    for block, rows in zip(np.hsplit(counts, len(series)), series.values(), strict=True):
        block[bins[rows]] = values[rows]
    requests = _request_columns(names, metrics, counts, notes)
    is_reported = ~np.isnan(counts[:, requests or slice(None)]).all(axis=1)
    long_gap = _first_long_gap(sheet, bins, is_reported, step_s)
    has_unit = [
        any("/" in row[column] and row[column][0].isdecimal() for _, row in sheet.rows) for column in range(1, len(sheet.names) + 1)
    ]
    unscaled = ["" if is_scaled else metric for metric, is_scaled in zip(metrics, has_unit * len(series), strict=True)]
    _scale_rates(counts, names, unscaled, step_s, notes)
    is_filled = _fill(counts, is_reported, _counters(names, metrics, counts, requests, notes), step_s, notes)
    if not counts.any():
        raise ValueError("must have a count above 0, got none; export a time range with requests")
    read = f"read {length * step_s / HOUR_S:.4g} h in bins of {step_s:g} s, with the columns {_listed(names)}"
    return CountTable(tuple(names), step_s, counts, is_filled, tuple(requests), "; ".join([read, *notes]), long_gap)


def _listed(names: Iterable[str], limit: int = 8) -> str:
    names = list(names)
    return ", ".join(names[:limit]) + (f" and {len(names) - limit} more" if len(names) > limit else "")


def _words(metric: str) -> str:
    """Split a name or a query into lowercase words, without its label selectors."""
    spaced = re.sub(r"\{[^{}]*\}|(?<=[a-z])(?=[A-Z])", " ", metric).replace("%", " percent ")
    return traces.plain_name(spaced).replace("_", " ")


def _is_other_quantity(metric: str) -> bool:
    is_histogram_count = re.search(r"(seconds|request_\w+_tokens)_count\b", metric)
    return bool(_OTHER_QUANTITY.search(_words(metric))) and not is_histogram_count


def _is_described(name: str) -> bool:
    return _is_other_quantity(name) or bool(_REQUESTS.search(_words(name)))


def _request_columns(names: list[str], metrics: list[str], counts: np.ndarray, notes: list[str]) -> list[int]:
    kept = [column for column, metric in enumerate(metrics) if not _is_other_quantity(metric)]
    if others := [name for name, metric in zip(names, metrics, strict=True) if _is_other_quantity(metric)]:
        notes.append(f"left out as not requests, unless env.recorded.columns names them: {_listed(others)}")
    half = np.nansum(counts[:, kept], axis=1) / 2.0
    totals = [column for column in kept if any(map(TOTAL.fullmatch, _words(names[column]).split()))]
    for column in totals if len(totals) < len(kept) else ():
        if np.isclose(np.nan_to_num(counts[:, column]), half, rtol=0.01).mean() > 0.9:
            notes.append(f"left out {names[column]}, the sum of the others")
            kept.remove(column)
            break
    unclear = [names[column] for column in kept if not _is_described(metrics[column])]
    if 0 < len(unclear) < len(kept):
        notes.append(f"counted {_listed(unclear)} as requests too (otherwise set env.recorded.columns)")
    return kept


def _scale_rates(counts: np.ndarray, names: list[str], metrics: list[str], step_s: float, notes: list[str]) -> None:
    """Convert the columns whose metric names a period to requests per bin, in place."""
    readings = defaultdict(list)
    for name, metric, column in zip(names, metrics, counts.T, strict=True):
        if period_s := _period_s(metric):
            column[:] *= step_s / period_s
            readings[f"{period_s} s"].append(name)
        elif metric and not _is_other_quantity(metric) and (column % 1.0 > 0.0).any():
            readings["bin despite fractions (if they are per s, add rps to the name)"].append(name)
    notes.extend(f"read {_listed(columns)} as counts per {period}" for period, columns in readings.items())


def _period_s(metric: str) -> int | None:
    if window := _WINDOW.search(metric):
        return int(window[1]) * _WINDOW_UNITS_S[window[2]]
    if re.search(r"\brate\([^[]*$", metric):  # without a range, it is no PromQL, and its unit is unknown
        return None
    if _PER_MINUTE.search(_words(metric)):
        return 60
    return 1 if _PER_S.search(_words(metric)) else None


def _counters(names: list[str], metrics: list[str], counts: np.ndarray, requests: list[int], notes: list[str]) -> set[int]:
    """Find the cumulative columns. They fall only at a restart, and need less evidence if their name suggests a counter."""
    counters, idle = set(), set()
    for column, metric in enumerate(metrics):
        if _period_s(metric) or re.search(r"\b(increase|delta|per bin)\b", _words(metric)):
            continue
        changes = np.diff(counts[~np.isnan(counts[:, column]), column])
        rises = np.count_nonzero(changes > 0.0)
        falls = np.count_nonzero(changes < 0.0)
        is_named = re.search(r"\w total\b|seconds count\b|cumul|counter", _words(metric))
        if rises >= (2 + 5 * falls if is_named else 24 + 30 * falls):
            counters.add(column)
        elif not falls:
            idle.add(column)
    if counters.intersection(requests):
        counters |= idle
    if counters:
        listed = _listed(names[column] for column in sorted(counters))
        notes.append(f"read the increases of the cumulative counters {listed} (if one is no counter, add per_bin to its name)")
    return counters


def _gaps(is_known: np.ndarray) -> list[list[int]]:
    """List the first bin and the end of each run of unknown bins."""
    return np.flatnonzero(np.diff(is_known, prepend=True, append=True)).reshape(-1, 2).tolist()


def _is_short(bins: int, step_s: float) -> bool:
    return bins * step_s <= HOUR_S


def _first_long_gap(sheet: Sheet, bins: np.ndarray, is_reported: np.ndarray, step_s: float) -> str:
    for first, end in _gaps(is_reported):
        if not _is_short(end - first, step_s):
            line, row = sheet.rows[int(np.argmax(bins == max(first - 1, 0)))]
            return f"line {line}: a gap may last 1 h, got {(end - first) * step_s / HOUR_S:.4g} h after {row[0]!r}"
    return ""


def _fill(counts: np.ndarray, is_reported: np.ndarray, counters: set[int], step_s: float, notes: list[str]) -> np.ndarray:
    """Replace NaN and cumulative values in place. Returns the bins that were filled in during the life of each series.

    A gap repeats the value before it, since the one after it may belong to a test day.
    """
    is_filled = np.isnan(counts)
    estimated = 0
    for index, column in enumerate(counts.T):
        is_known = ~is_filled[:, index]
        known = np.flatnonzero(is_known)
        is_sparse = len(known) and len(known) < (1.0 - _SPARSE_SHARE) * is_reported[known[0] : known[-1] + 1].sum()
        if index in counters:
            restarts = known[:-1][np.diff(column[known]) < 0.0]
            is_filled[restarts, index] = True
            estimated += len(restarts)
            _to_increases(column, known)
        for first, end in _gaps(is_known):
            is_inner = first > 0 and end < len(column)
            if not is_inner and is_reported[first:end].any():
                is_filled[first:end, index] = ~is_reported[first:end]
            elif is_inner and index in counters:
                estimated += end - first
            elif _is_short(end - first, step_s) and not is_sparse and len(known):
                column[first:end] = column[first - 1 if first else end]
                estimated += end - first
    if estimated:
        notes.append(f"filled in {estimated} of the values from their neighbours")
    if zeros := np.isnan(counts).sum():
        notes.append(f"filled in 0 for {zeros} of the values, where a series is absent")
    np.nan_to_num(counts, copy=False)
    return np.asarray(is_filled)


def _to_increases(column: np.ndarray, known: np.ndarray) -> None:
    """Spread each increase up to the next sample, in place. The last bin repeats the one before.

    So does a bin with a restart: a sum over pods does not fall to 0, so its next value is no increase.
    """
    if len(known) < 2:
        column[known] = 0.0
        return
    rates = np.diff(column[known]) / np.diff(known)
    for restart in np.flatnonzero(rates < 0.0):
        rates[restart] = rates[restart - 1] if restart else 0.0
    column[known[0] : known[-1]] = np.repeat(rates, np.diff(known))
    column[known[-1]] = rates[-1]


def _values(sheet: Sheet, step_s: float) -> np.ndarray:
    """Read the values with the decimal mark that fits the whole file; NaN where one is missing."""
    rows, labels = sheet.rows, sheet.names
    cells = [cell for _, row in rows for cell in row[1:]]
    shape = len(rows), len(labels)
    readings = [np.fromiter((_count(cell, mark, step_s) for cell in cells), float).reshape(shape) for mark in ".,"]
    counts, other = sorted(readings, key=lambda reading: np.isnan(reading).sum())
    is_needed = np.fromiter((cell.lower() not in MISSING for cell in cells), bool).reshape(shape)
    is_needed &= [not _is_other_quantity(label) for label in labels]
    for index, column in np.argwhere(is_needed & ~np.isfinite(counts))[:1]:
        line, row = rows[index]
        advice = "correct it, or leave the cell empty"
        raise ValueError(f"line {line}: {labels[column]} must be a number >= 0, got {row[column + 1]!r}; {advice}")
    differs = is_needed & (counts != other)
    if sheet.separator != "," and np.isnan(other).sum() == np.isnan(counts).sum() and differs.any():
        index, column = np.argwhere(differs)[0]
        line, row = rows[index]
        choices = f"{counts[index, column]:.12g} or {other[index, column]:.12g}"
        advice = "save it without thousands separators, or with commas between the columns"
        raise ValueError(f"line {line}: {labels[column]} can be {choices}, got {row[column + 1]!r}; {advice}")
    return counts


def _count(cell: str, mark: str, step_s: float) -> float:
    if cell.isdecimal():
        return float(cell)
    parts = _FORMATTED.fullmatch(cell)
    assert parts, "the pattern matches any text"
    periods = {None: 1.0, "s": step_s}.get(parts["per"], step_s / 60.0)
    return traces.parse_number(parts["number"], mark) * _PREFIXES[parts["prefix"]] * periods
