"""Reads a CSV file of request counts per time bin, as spreadsheets and Grafana save it; docs/scenarios.md describes the files."""

import csv
import re
import zlib
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

import numpy as np

from wwwserve.envs import trace_dates, traces
from wwwserve.envs.traces import Row

DAY_S = 86_400
_TIME_NAME = re.compile(r"(t|time|timestamp|date|date_?time)(_utc)?|((t|time|timestamp)_)?(?P<unit>s|ms|seconds?|minutes?|hours?)")
_UNITS_S = {"s": 1.0, "ms": 1e-3, "second": 1.0, "minute": 60.0, "hour": 3600.0}
_FORMATTED = re.compile(r"(?P<number>.*?)\s*(?P<prefix>[kKM]|Mil)?\s*((req|ops|c)/(?P<per>s|m|min))?", re.DOTALL)
"""A value with one of Grafana's units, such as `1.2 K` or `35 req/s`."""
_PREFIXES = {None: 1.0, "k": 1e3, "K": 1e3, "M": 1e6, "Mil": 1e6}
_JITTER = 0.1
"""Share of a bin by which a row may be early or late."""


class CountTable(NamedTuple):
    columns: tuple[str, ...]
    step_s: float
    counts: np.ndarray  # (bins, columns), in order of time


def read_counts(path: Path) -> CountTable:
    """Read a file with a time column, and one column of counts for each source of demand.

    errors   ValueError naming file, line, column, rule and value
    """
    try:
        with ExitStack() as files:
            header, rows, separator = _find_table(traces.open_text(path, files).readlines())
        times = _seconds(rows, header[0])
        order = np.argsort(times, kind="stable")
        rows = [rows[index] for index in order]
        step_s = _bin_length_s(rows, times[order])
        return CountTable(tuple(header[1:]), step_s, _counts(rows, header[1:], separator, step_s))
    except (OSError, EOFError, zlib.error) as error:
        raise ValueError(f"{path}: cannot be read: {error}") from None
    except (ValueError, csv.Error) as error:
        raise ValueError(f"{path}: {error}") from None


def _find_table(lines: list[str]) -> tuple[list[str], list[Row], str]:
    """Return the header, the rows below it and the separator. The time column comes first."""
    for separator in ";\t,":
        rows = [(line, [cell.strip() for cell in row]) for line, row in traces.csv_rows(lines, separator)]
        for index, (_, header) in enumerate(rows[:100]):
            times = [column for column, name in enumerate(header) if _TIME_NAME.fullmatch(traces.plain_name(name))]
            others = [column for column, name in enumerate(header) if name and column not in times]
            if times and others and not traces.is_date(header[others[0]]):  # a title may say when the file was made
                others = [column for column in others if _has_numbers(rows[index + 1 :], column)] or others
                labels, *cells = (_pick(row, header, times, others) for row in rows[index:])
                if len(cells) < 2:
                    raise ValueError(f"needs at least 2 rows below its header, got {len(cells)}; export a longer time range")
                return labels, [(line, row) for (line, _), row in zip(rows[index + 1 :], cells, strict=True)], separator
    raise ValueError("needs a header with a time column (time, timestamp, date or t_s) and a column of counts, as in t_s,requests")


def _has_numbers(rows: list[Row], column: int) -> bool:
    """Tell counts from remarks."""
    return any(row[column][:1].isdecimal() for _, row in rows if column < len(row))


def _pick(row: Row, header: list[str], times: list[int], others: list[int]) -> list[str]:
    """Return the time, which may span a date and a time column, and the counts. An unnamed index before them is skipped."""
    line, cells = row
    for column, cell in enumerate(cells):
        if cell and column > times[0] and not (column < len(header) and header[column]):
            advice = "name the column, or put a number with a comma into quotes"
            raise ValueError(f"line {line}: column {column + 1} has no name in the header, got {cell!r}; {advice}")
    cells = cells + [""] * len(header)
    return [" ".join(cells[column] for column in times), *(cells[column] for column in others)]


def _seconds(rows: list[Row], label: str) -> np.ndarray:
    """Read the times. Of two ways to read dates or numbers, the one that fits more rows, and then gives equal bins, is right."""
    cells = [row[0] for _, row in rows]
    has_dates = any(map(traces.is_date, cells[:2]))
    if has_dates:
        dates = [[trace_dates.parse(cell, order) for cell in cells] for order in trace_dates.possible_orders(cells[0])]
        readings = [np.array([date.timestamp() if date else np.nan for date in reading]) for reading in dates]
    else:
        readings = [np.array([traces.parse_number(cell, mark) for cell in cells]) for mark in ".,"]
    times = min(readings, key=lambda reading: (np.isnan(reading).sum(), np.ptp(np.diff(np.sort(reading)))))
    if np.isnan(times).any():
        line, row = rows[int(np.isnan(times).argmax())]
        rule = "a date such as 2024-05-10 09:30:00" + ("" if has_dates else " or a number >= 0")
        raise ValueError(f"line {line}: {label} must be {rule}, got {row[0]!r}; correct the row or remove it")
    return times if has_dates else times * _unit_s(rows[0], label, times)


def _unit_s(first: Row, label: str, times: np.ndarray) -> float:
    name = _TIME_NAME.fullmatch(traces.plain_name(label))
    if name and name["unit"]:
        return _UNITS_S.get(name["unit"]) or _UNITS_S[name["unit"].removesuffix("s")]
    if times[0] >= 1e9:  # Unix time in s, ms, us or ns
        return 1000.0 ** (3 - int(np.log10(times[0])) // 3)
    if traces.SPREADSHEET_DAYS[0] <= times[0] < traces.SPREADSHEET_DAYS[1] and (times % 1.0).any():
        return DAY_S
    raise ValueError(f"line {first[0]}: {label} has no unit, got {first[1][0]!r}; call the column t_s, t_ms, minute or hour")


def _bin_length_s(rows: list[Row], times: np.ndarray) -> float:
    steps = np.diff(times)
    if not steps.all():
        index = int(steps.argmin())
        line, row = rows[index + 1]
        advice = "keep one row per bin and one column per series, and write times in UTC, with seconds"
        raise ValueError(f"line {line}: repeats the time of line {rows[index][0]}, {row[0]!r}; {advice}")
    step_s = float(np.quantile(steps, 0.5, method="lower"))
    for index in np.flatnonzero(np.abs(steps - step_s) > _JITTER * step_s)[:1]:
        line, row = rows[index + 1]
        problem = f"a gap of {steps[index] - step_s:.6g} s" if steps[index] > step_s else f"a bin of {steps[index]:.6g} s"
        advice = "give each bin one row, with 0 if it had no requests, and write times in UTC"
        raise ValueError(f"line {line}: rows must be {step_s:.6g} s apart, got {problem} before {row[0]!r}; {advice}")
    if not 1.0 - _JITTER <= step_s <= DAY_S:
        raise ValueError(f"line {rows[1][0]}: a bin must last 1 s to a day, got {step_s:.6g} s; export with another interval")
    return round(float(steps.mean()), 1)


def _counts(rows: list[Row], labels: list[str], separator: str, step_s: float) -> np.ndarray:
    """Read the counts with the decimal mark that fits the whole file."""
    readings = [np.array([[_count(cell, mark, step_s) for cell in row[1:]] for _, row in rows]) for mark in ".,"]
    counts, other = sorted(readings, key=lambda reading: np.isnan(reading).sum())
    for index, column in np.argwhere(~np.isfinite(counts))[:1]:
        line, row = rows[index]
        advice = "correct it, or write 0 if the bin had no requests"
        raise ValueError(f"line {line}: {labels[column]} must be a number >= 0, got {row[column + 1]!r}; {advice}")
    if separator != "," and not np.isnan(other).any() and (counts != other).any():
        index, column = np.argwhere(counts != other)[0]
        line, row = rows[index]
        choices = f"{counts[index, column]:.12g} or {other[index, column]:.12g}"
        advice = "save it without thousands separators, or with commas between the columns"
        raise ValueError(f"line {line}: {labels[column]} can be {choices}, got {row[column + 1]!r}; {advice}")
    if not counts.any():
        raise ValueError("must have a count above 0, got none; export a time range with requests")
    return counts


def _count(cell: str, mark: str, step_s: float) -> float:
    if cell.isdecimal():
        return float(cell)
    parts = _FORMATTED.fullmatch(cell)
    assert parts, "the pattern matches any text"
    periods = {None: 1.0, "s": step_s}.get(parts["per"], step_s / 60.0)
    return traces.parse_number(parts["number"], mark) * _PREFIXES[parts["prefix"]] * periods
