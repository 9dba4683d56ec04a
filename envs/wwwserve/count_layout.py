"""Finds the times, labels and values in an export of request counts, still as text."""

import json
import re
from collections.abc import Iterator
from contextlib import ExitStack
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple

from wwwserve.envs import traces
from wwwserve.envs.traces import Row, plain_name

MAX_BYTES = 32_000_000
MAX_LINES = 1_000_000
MAX_CELLS = 5_000_000
SMALLER = "export longer bins, fewer days or fewer series"
TIME_NAME = re.compile(r"(t|time|timestamp|date|date_?time)(_utc)?|((t|time|timestamp)_)?(?P<unit>s|ms|seconds?|minutes?|hours?)")
TOTAL = re.compile(r"(grand_|sub_?)?totals?|sum|all|summe|gesamt\w*")
MISSING = frozenset({"", "-", "null", "none", "nan", "n/a", "na", "#n/a", "undefined", "no data"})
_SUMMARY = re.compile(rf"(\w+_)?({TOTAL.pattern})(_\w+)?|average|avg|mean|min(imum)?|max(imum)?")
_START_NAME = re.compile(r"(\w+_)?start(_time)?|ts|bucket|(time(stamp)?_)?(epoch|unix)\w*")
_OTHER_TIME_NAME = re.compile(rf"{TIME_NAME.pattern}|(\w+_)?(end|stop)(_time)?|(week)?day|week|month|year")
_LABEL_NAME = re.compile(r"(\w+_)?(id|code|status)|engine|gpu|instance|host|pod|port|replica|shard|table|version|series")
_REMARK_NAME = re.compile(r"(note|comment|remark)s?")


class Sheet(NamedTuple):
    time_name: str
    names: list[str]  # of the columns of values
    rows: list[Row]  # the time, and then the values
    labels: list[str]  # the series of each row in long format; otherwise ""
    separator: str


def read_sheet(path: Path, notes: list[str]) -> Sheet:
    """Read a CSV file, or the JSON answer of a monitoring API. What is skipped is added to `notes`."""
    text = _bounded_text(path)
    header, rows, separator = _from_json(text) if re.match(r'\s*\{\s*"', text) else _from_csv(text)
    if len(rows) * len(header) > MAX_CELLS:
        raise ValueError(f"must have at most {MAX_CELLS:,} cells, got {len(rows) * len(header):,}; {SMALLER}")
    for _, cells in rows:
        cells.extend([""] * (len(header) - len(cells)))
    times = _time_columns(header, rows)
    rows = _without_summaries(header, rows, times[0], notes)
    if len(rows) < 2:
        raise ValueError(f"needs at least 2 rows below its header, got {len(rows)}; export a longer time range")
    _check_columns(header, rows, times)
    others = [
        column
        for column, name in enumerate(header)
        if name
        and column not in times
        and not _OTHER_TIME_NAME.fullmatch(plain_name(name))
        and not traces.is_date(rows[0][1][column])
    ]
    numeric = [column for column in others if _has_numbers(rows, column)] or others
    values = [column for column in numeric if not _LABEL_NAME.fullmatch(plain_name(header[column]))] or numeric
    if not values:
        raise ValueError(f"needs a column of counts, got only {', '.join(header)}; call it requests")
    if skipped := [header[column] for column in numeric if column not in values]:
        notes.append(f"read {', '.join(skipped)} as labels (rename a column if it holds counts)")
    picked = [(line, [_time_of(cells, times), *(cells[column] for column in values)]) for line, cells in rows]
    keys = [column for column in others if column not in values and not _REMARK_NAME.fullmatch(plain_name(header[column]))]
    is_long = len({cells[0] for _, cells in picked}) < len(picked)
    labels = _labels(header, rows, keys, is_long)
    return Sheet(" ".join(header[column] for column in times), [header[column] for column in values], picked, labels, separator)


def _bounded_text(path: Path) -> str:
    rule = f"must have at most {MAX_BYTES // 10**6} MB, {MAX_LINES:,} lines and {MAX_CELLS:,} cells"
    if path.stat().st_size > MAX_BYTES:
        raise ValueError(f"{rule}, got {path.stat().st_size / 1e6:.1f} MB; {SMALLER}")
    with ExitStack() as files:
        text = traces.open_text(path, files).read(MAX_BYTES + 1)
    if len(text) > MAX_BYTES or text.count("\n") > MAX_LINES or max(map(text.count, ";\t,")) > MAX_CELLS:
        raise ValueError(f"{rule}, got more; {SMALLER}")
    return text


def _from_csv(text: str) -> tuple[list[str], list[Row], str]:
    """Return the header, the rows below it and the separator. A header names a time column, or else stands above the dates."""
    lines = [f"{line}\n" for line in text.split("\n")]
    for is_header in (_names_a_time, _precedes_dates):
        for separator in ";\t,":
            rows = ((line, [cell.strip() for cell in row]) for line, row in traces.csv_rows(lines, separator))
            head = list(islice(rows, 100))
            for index, (_, header) in enumerate(head[:-1]):
                # a title may say when the file was made
                if not any(map(traces.is_date, header)) and is_header(header, [cells for _, cells in head[index + 1 : index + 3]]):
                    return header, [*head[index + 1 :], *rows], separator
    raise ValueError("needs a header with a time column (time, timestamp, date or t_s) above rows of counts, as in t_s,requests")


def _names_a_time(header: list[str], _below: list[list[str]]) -> bool:
    return {bool(TIME_NAME.fullmatch(plain_name(name))) for name in header if name} == {True, False}


def _precedes_dates(header: list[str], below: list[list[str]]) -> bool:
    has_start = any(_START_NAME.fullmatch(plain_name(name)) for name in header)
    return any(header[1:]) and (has_start or all(any(map(traces.is_date, cells[: len(header)])) for cells in below))


def _from_json(text: str) -> tuple[list[str], list[Row], str]:
    try:
        points = [[str(time), str(name), str(value)] for name, series in _json_series(json.loads(text)) for time, value in series]
    except (LookupError, TypeError, AttributeError, ValueError, RecursionError):
        points = []
    if not points:
        sources = "Prometheus' query_range, Datadog's query, or CloudWatch's get-metric-data or get-metric-statistics with Sum"
        raise ValueError(f"as JSON, must be an answer with data from {sources}; save other tables as CSV")
    return ["time", "series", "value"], list(enumerate(points, 1)), ","


def _json_series(answer: dict[str, Any]) -> Iterator[tuple[str, Any]]:
    for one in answer.get("data", {}).get("result", ()):
        labels = " ".join(f"{key}={value}" for key, value in one["metric"].items() if key != "__name__")
        yield one["metric"].get("__name__", "") + (f"{{{labels}}}" if labels else ""), one["values"]
    for one in answer.get("series", ()):
        yield one["expression"], one["pointlist"]
    for one in answer.get("MetricDataResults", ()):
        yield one["Label"], zip(one["Timestamps"], one["Values"], strict=True)
    if "Datapoints" in answer:
        yield answer["Label"], [(point["Timestamp"], point["Sum"]) for point in answer["Datapoints"]]


def _time_columns(header: list[str], rows: list[Row]) -> list[int]:
    """Return the column of the time, or those of the date and of the time of day."""
    cells = rows[(len(rows) - 1) // 2][1]
    named = [column for column, name in enumerate(header) if TIME_NAME.fullmatch(plain_name(name))]
    starts = [column for column, name in enumerate(header) if _START_NAME.fullmatch(plain_name(name))]
    dates = [column for column in (*named, *starts, *range(len(header))) if traces.is_date(cells[column])]
    if not dates:
        return (named or starts or [0])[:1]
    if complete := [column for column in dates if ":" in cells[column]]:
        return complete[:1]
    clocks = [column for column in range(len(header)) if re.match(r"\d\d?:\d\d", cells[column])]
    hours = [column for column in named if plain_name(header[column]) in {"hour", "minute"}]
    numbers = [column for column in named if column not in dates]
    return [dates[0], *(clocks[:1] or hours)] if clocks or hours else (numbers or dates)[:1]


def _time_of(cells: list[str], times: list[int]) -> str:
    date, *clock = (cells[column] for column in times)
    if clock and clock[0].isdecimal():
        clock = [part.zfill(2) for part in (*clock, "0")]
    return f"{date} {':'.join(clock)}".strip()


def _without_summaries(header: list[str], rows: list[Row], time: int, notes: list[str]) -> list[Row]:
    skipped = [
        line
        for line, cells in rows
        if not cells[time][-1:].isdecimal()
        and (
            cells == header or _SUMMARY.fullmatch(plain_name(cells[time] or cells[0])) or (not cells[time] and line == rows[-1][0])
        )
    ]
    if skipped:
        notes.append(f"skipped totals or repeated headers in {len(skipped)} of the rows, first in line {skipped[0]}")
    lines = set(skipped)
    return [row for row in rows if row[0] not in lines]


def _check_columns(header: list[str], rows: list[Row], times: list[int]) -> None:
    """Refuse values without a name, except an index before the time, and series that have their own times."""
    copies = {column for column, name in enumerate(header) if name == header[times[0]]}
    for line, cells in rows:
        for column in range(times[0] + 1, len(cells)):
            if cells[column] and not (column < len(header) and header[column]):
                advice = "name the column, or put a number with a comma into quotes"
                raise ValueError(f"line {line}: column {column + 1} has no name in the header, got {cells[column]!r}; {advice}")
            if column in copies and cells[column] not in {"", cells[times[0]]}:
                raise ValueError(f"line {line}: must have one time, got also {cells[column]!r}; join the series by time")


def _has_numbers(rows: list[Row], column: int) -> bool:
    """Tell values, perhaps with a unit, from labels such as `2xx` or an address."""
    return any(re.fullmatch(r"\d[\d.,'\u2019]*([eE][+-]?\d+|[kKM%]|\w+/\w+)?(\s.*)?", cells[column]) for _, cells in rows)


def _labels(header: list[str], rows: list[Row], keys: list[int], is_long: bool) -> list[str]:
    """Name each row's series by the labels that vary, and by its metric, which says what the values are."""
    kept = []
    for column in keys:
        varies = len({cells[column] for _, cells in rows}) > 1
        if is_long if varies else plain_name(header[column]) in {"query", "metric", "name", "series"}:
            kept.append(column)
    return [" ".join(cells[column] for column in kept).strip() for _, cells in rows]
