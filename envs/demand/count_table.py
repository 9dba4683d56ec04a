"""Reads requests per time bin, as monitoring tools and spreadsheets export them; docs/formats.md describes the files."""

import re
from collections import defaultdict
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

import numpy as np

from wwwserve.conf import suggest
from wwwserve.conf.count_format import CountFormat
from wwwserve.envs.demand import count_kinds, traces
from wwwserve.envs.demand.count_bins import HOUR_S, assign_bins
from wwwserve.envs.demand.count_kinds import UNITS_S
from wwwserve.envs.demand.count_layout import MAX_CELLS, MISSING, SMALLER, Sheet, read_sheet
from wwwserve.envs.demand.count_sums import without_named_total, without_sums

KEY = "env.recorded"
_FORMATTED = re.compile(r"(?P<number>.*?)\s*(?P<prefix>[kKM]|Mil)?\s*((req|ops|c)/(?P<per>s|m|min))?", re.DOTALL)
"""A value with one of Grafana's units, such as `1.2 K` or `35 req/s`."""
_PREFIXES = {None: 1.0, "k": 1e3, "K": 1e3, "M": 1e6, "Mil": 1e6}
_SPARSE_SHARE = 0.2
"""A series that lacks this share of its bins is one that omits its zeros."""
_BUSY_COUNT = 10
"""With this many requests per bin, no bin is empty by chance."""


class CountTable(NamedTuple):
    columns: tuple[str, ...]  # the series that play
    step_s: float
    counts: np.ndarray  # (bins, columns), in order of time
    is_filled: np.ndarray  # (bins, columns); the file has no value there
    summary: str  # what was read, and the setting that changes each assumption
    unit_error: str = ""  # set if only the shape of the demand is certain, and not its size


def read_counts(path: Path, stated: CountFormat | None = None, key: str = KEY, *, plays_sums: bool = False) -> CountTable:
    """Read a file with a time column, and a column or a label for each source of demand. Messages call `stated` by `key`.

    plays_sums   leave out only a sum with a name such as Total, as releases up to 0.18.0 did
    errors       ValueError naming file, line, column, rule and value
    """
    with traces.naming_errors(path):
        if stated and stated.values == "0.11.0":
            return _read(path, replace(stated, values=None), key, count_kinds.kind_in_0_11, plays_sums=plays_sums)
        return _read(path, stated or CountFormat(), key, count_kinds.kind_of, plays_sums=plays_sums)


def _read(path: Path, stated: CountFormat, key: str, kind_of: Callable[..., count_kinds.Kind], *, plays_sums: bool) -> CountTable:
    notes: list[str] = []
    sheet = read_sheet(path, stated, key, notes)
    series = defaultdict(list)
    for index, label in enumerate(sheet.labels):
        series[label].append(index)
    bins, step_s = assign_bins(sheet, [np.array(rows) for rows in series.values()], stated.gaps, key, notes)
    names = [label if label and len(sheet.names) == 1 else f"{label} {name}".strip() for label in series for name in sheet.names]
    # beside a column that says what it holds, a label only names a client
    described = {name for name in sheet.names if count_kinds.mentions_quantity(name) or count_kinds.mentions_requests(name)}
    metrics = [name if name in described else f"{name} {label}".strip() for label in series for name in sheet.names]
    length = int(bins.max()) + 1
    counts = _empty_table(length, len(names))
    named = {column for column, metric in enumerate(metrics) if count_kinds.mentions_requests(metric)}
    requests = [column for column, metric in enumerate(metrics) if count_kinds.counts_requests(metric, bool(named))]
    requests = [column for column in requests if not count_kinds.is_gauge(metrics[column])] or requests
    chosen = requests if stated.columns is None else _stated_columns(stated.columns, names, sheet.names * len(series))
    if not chosen:
        raise ValueError(
            f"needs a column that counts requests, got none among {_listed([sheet.time_name, *names])}; set {key}.columns=[NAME]"
        )
    values = _values(sheet, [column % len(sheet.names) for column in chosen], None if stated.values else step_s)
    for block, rows in zip(np.hsplit(counts, len(series)), series.values(), strict=True):
        block[bins[rows]] = values[rows]
    assumed = defaultdict(list)  # the series of each assumption and its setting
    if stated.columns is None:
        chosen = _without_gauges(chosen, metrics, counts)
        chosen = without_named_total(chosen, names, counts) if plays_sums else without_sums(chosen, names, counts, key)
        chosen = _without_subsets(chosen, sheet.names * len(series))
        assumed["left out {} as totals or other quantities", "columns"] = np.delete(names, chosen).tolist()
        assumed["read {} as requests", "columns"] = [names[column] for column in chosen if column not in named]

    is_reported = ~np.isnan(counts[:, requests + chosen]).all(axis=1)
    gaps = stated.gaps or ("zero" if sheet.omits_zeros else None)
    _check_gaps(sheet, bins, _gap_lengths(is_reported) * step_s / HOUR_S, stated, key)

    is_filled = np.isnan(counts)
    has_unit = [any("/" in row[at] and row[at][0].isdecimal() for _, row in sheet.rows) for at in range(1, len(sheet.names) + 1)]
    kinds = {index: kind_of(sheet, metrics[index], counts[:, index], step_s) for index in {*requests, *chosen}}
    has_counters = any(kinds[index] == "counters" and not count_kinds.period_s(metrics[index], step_s) for index in requests)
    unit_error = ""
    for index in dict.fromkeys(chosen):
        column = counts[:, index]
        if stated.values:
            period_s: float | None = UNITS_S.get(stated.values)
            is_counter = stated.values == "counters"
        else:
            period_s = step_s if has_unit[index % len(has_unit)] else count_kinds.period_s(metrics[index], step_s)
            is_idle_counter = has_counters and not (np.diff(column[~np.isnan(column)]) < 0.0).any()
            is_ambiguous = not period_s and kinds[index] == "ambiguous"
            is_counter = not period_s and (is_idle_counter or kinds[index] == "counters" or (is_ambiguous and has_counters))
            if is_ambiguous and not is_counter:
                _refuse_possible_counter(sheet, metrics[index], names[index], column, key)
                assumed["took the rise of {} for growing demand, not for a counter", "values=counters"].append(names[index])
            if not (period_s or is_counter) and count_kinds.may_be_rate(metrics[index], column, step_s):
                unit_error = f"{names[index]} has fractions and no unit, so its size is unknown; set {key}.values=counts or rates"
            reading = "cumulative counters" if is_counter else f"counts per {period_s or step_s:g} s"
            assumed[f"read {{}} as {reading}", "values to counts, counters or rates"].append(names[index])
        column *= step_s / (period_s or step_s)
        if is_counter and not is_filled[:, index].all():
            _to_increases(column)
        _fill_gaps(column, gaps, is_reported, step_s, stated.zero_gaps)
    if missing := is_filled[:, chosen].sum():
        zeros = np.isnan(counts[:, chosen]).sum()
        advice = "" if stated.gaps else f" (otherwise set {key}.gaps to zero or previous)"
        notes.append(f"filled in {missing - zeros} missing values from their neighbours, and {zeros} with 0{advice}")
    counts = np.nan_to_num(counts.take(chosen, axis=1))
    if not counts.any():
        raise ValueError("must have a count above 0, got none; export a time range with requests")
    notes += [f"{text.format(_listed(some))} (otherwise set {key}.{setting})" for (text, setting), some in assumed.items() if some]
    played = [names[index] for index in chosen]
    read = f"read {length * step_s / HOUR_S:.4g} h in bins of {step_s:g} s, with the columns {_listed(played)}"
    return CountTable(tuple(played), step_s, counts, is_filled[:, chosen], "; ".join([read, *notes]), unit_error)


def _empty_table(bins: int, series: int) -> np.ndarray:
    if bins * series > MAX_CELLS:
        size = f"{bins:,} bins of {series:,} series"
        raise ValueError(f"must have at most {MAX_CELLS:,} cells, got {size}; check its first and last time, or {SMALLER}")
    return np.full((bins, series), np.nan)


def _listed(names: list[str], limit: int = 8) -> str:
    return ", ".join(names[:limit]) + (f" and {len(names) - limit} more" if len(names) > limit else "")


def _stated_columns(wanted: tuple[str, ...], names: list[str], headers: list[str]) -> list[int]:
    """A name selects a series, or all labelled series below that header."""
    if not wanted:
        raise ValueError("columns must name at least one, or be null for all, got []")
    for name in wanted:
        if name not in names + headers:
            raise ValueError(f"has no column {name}; {suggest(name, names)}")
    return [column for name in wanted for column in range(len(names)) if name in (names[column], headers[column])]


def _without_subsets(columns: list[int], headers: list[str]) -> list[int]:
    """A usage export counts its successful requests a second time, beside all requests."""
    words = {column: count_kinds.words(headers[column]) for column in columns}
    if not any(re.fullmatch(r"((api|total|num|model) )*requests|request count", name) for name in words.values()):
        return columns
    return [column for column in columns if not re.fullmatch(r"(total )?(success(ful)?|cached) requests", words[column])]


def _without_gauges(columns: list[int], metrics: list[str], counts: np.ndarray) -> list[int]:
    """A column whose name fits both a gauge and a service is a gauge if it has fractions, and the services have none."""
    certain = [column for column in columns if not count_kinds.may_be_gauge(metrics[column])]
    has_fractions = np.count_nonzero(counts % 1.0 > 0.0, axis=0)
    return [column for column in columns if not has_fractions[column]] if certain and not has_fractions[certain].any() else columns


def _refuse_possible_counter(sheet: Sheet, metric: str, name: str, column: np.ndarray, key: str) -> None:
    """Refuse a rising series, unless only counts per bin fit its name, its format and its values."""
    if count_kinds.names_counter(sheet, metric) or not count_kinds.scatters_like_counts(column):
        increases = column.copy()
        _to_increases(increases)
        readings = f"a cumulative counter of {np.nansum(increases):,.0f} requests, or counts per bin of {np.nansum(column):,.0f}"
        raise ValueError(f"{name} can be {readings}; set {key}.values=counters, counts or rates")


def _gap_lengths(is_known: np.ndarray) -> np.ndarray:
    """Return the length of the gap in which each bin lies, or 0."""
    runs = is_known.cumsum()
    return np.where(is_known, 0, np.bincount(runs, ~is_known)[runs])


def _check_gaps(sheet: Sheet, bins: np.ndarray, gap_hours: np.ndarray, stated: CountFormat, key: str) -> None:
    if gap_hours.max() > 1.0 and not (stated.gaps or stated.zero_gaps or sheet.omits_zeros):
        line, row = sheet.rows[int(np.argmax(bins == gap_hours.argmax() - 1))]
        advice = f"set {key}.gaps=zero or previous, or {key}.zero_gaps=true if only the long gaps had no requests"
        raise ValueError(f"line {line}: a gap may last 1 h, got {gap_hours.max():.4g} h after {row[0]!r}; {advice}")


def _omits_zeros(column: np.ndarray, is_reported: np.ndarray, step_s: float, zero_gaps: bool) -> bool:
    """Tell a series that has no value for an empty bin from one whose short gaps are missed samples."""
    known = np.flatnonzero(~np.isnan(column))
    spans = np.diff(known)
    before_gaps = column[known[:-1][spans > 1]]
    if not len(before_gaps):
        return False
    life = slice(known[0], known[-1] + 1)
    is_expected = _gap_lengths(is_reported) * step_s <= HOUR_S
    is_stated = zero_gaps and is_expected.all()  # without a long gap, the setting may mean the short ones
    if len(known) < (1.0 - _SPARSE_SHARE) * is_reported[life].sum():
        return True
    if (column == 0.0).sum() > (1 if is_stated else 0):  # the export writes its zeros
        return False
    present = len(known) / is_expected[life].sum()
    is_busy = np.median(before_gaps) >= _BUSY_COUNT
    if present >= 1.0 - _SPARSE_SHARE:
        return bool(is_stated and not is_busy and np.nanmin(column) == 1.0)
    are_outages = len(before_gaps) <= 2 or np.median(spans[spans > 1]) <= 3
    return not (is_busy and are_outages and present > 0.5)


def _fill_gaps(column: np.ndarray, gaps: str | None, is_reported: np.ndarray, step_s: float, zero_gaps: bool) -> None:
    """Repeat the value before a gap, in place, since the one after it may belong to a test day. What stays NaN counts as 0."""
    is_known = ~np.isnan(column)
    if gaps == "zero" or not is_known.any() or (not gaps and _omits_zeros(column, is_reported, step_s, zero_gaps)):
        return
    seen = is_known.cumsum()
    is_inner = is_known | ((seen > 0) & (seen < seen[-1]))
    lengths, shared_lengths = _gap_lengths(is_known), _gap_lengths(is_reported)
    is_missed_sample = (lengths * step_s <= HOUR_S) & (is_inner | (lengths == shared_lengths))
    np.copyto(column, column[is_known][np.maximum(seen - 1, 0)], where=gaps == "previous" or is_missed_sample)


def _to_increases(column: np.ndarray) -> None:
    """Spread each increase up to the next sample, in place. The last bin repeats the one before.

    So does a bin with a restart: a sum over pods does not fall to 0, so its next value is no increase.
    """
    known = np.flatnonzero(~np.isnan(column))
    spans = np.diff(known, append=known[-1] + 1)
    rates = np.diff(column[known], append=-1.0) / spans
    for restart in np.flatnonzero(rates < 0.0):
        rates[restart] = rates[restart - 1] if restart else 0.0
    column[known[0] : known[-1] + 1] = np.repeat(rates, spans)


def _values(sheet: Sheet, needed: list[int], step_s: float | None) -> np.ndarray:
    """Read the values with the decimal mark that fits the whole file; NaN where one is missing. Without `step_s`, ignore units."""
    rows, labels = sheet.rows, sheet.names
    cells = [cell for _, row in rows for cell in row[1:]]
    shape = len(rows), len(labels)
    readings = [np.fromiter((_count(cell, mark, step_s) for cell in cells), float).reshape(shape) for mark in ".,"]
    counts, other = sorted(readings, key=lambda reading: np.isnan(reading).sum())
    is_needed = np.fromiter((cell.lower() not in MISSING for cell in cells), bool).reshape(shape)
    is_needed &= np.isin(range(len(labels)), needed)
    for index, column in np.argwhere(is_needed & ~np.isfinite(counts))[:1]:
        line, row = rows[index]
        raise ValueError(f"line {line}: {labels[column]} must be a number >= 0, got {row[column + 1]!r}; correct or empty the cell")
    differs = is_needed & (counts != other)
    if sheet.separator != "," and np.isnan(other).sum() == np.isnan(counts).sum() and differs.any():
        index, column = np.argwhere(differs)[0]
        line, row = rows[index]
        choices = f"{counts[index, column]:.12g} or {other[index, column]:.12g}"
        advice = "save it without thousands separators, or with commas between the columns"
        raise ValueError(f"line {line}: {labels[column]} can be {choices}, got {row[column + 1]!r}; {advice}")
    return counts


def _count(cell: str, mark: str, step_s: float | None) -> float:
    if cell.isdecimal():
        return float(cell)
    parts = _FORMATTED.fullmatch(cell)
    assert parts, "the pattern matches any text"
    periods = step_s / UNITS_S[parts["per"]] if step_s and parts["per"] else 1.0
    return traces.parse_number(parts["number"], mark) * _PREFIXES[parts["prefix"]] * periods
