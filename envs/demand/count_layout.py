"""Finds the times, labels and values in an export of request counts, still as text."""

import json
import re
from collections.abc import Iterator
from contextlib import ExitStack
from itertools import islice, product
from pathlib import Path
from typing import Any, NamedTuple

from wwwserve.conf.count_format import CountFormat
from wwwserve.envs.demand import traces
from wwwserve.envs.demand.trace_requests import Row
from wwwserve.envs.demand.traces import plain_name
from wwwserve.text_encoding import restore_names

MAX_BYTES = 128_000_000
MAX_LINES = 3_000_000
MAX_CELLS = 20_000_000
SMALLER = "export longer bins, fewer days or fewer series"
TIME_NAME = re.compile(r"(t|time|timestamp|date|date_?time)(_utc)?|((t|time|timestamp)_)?(?P<unit>s|ms|seconds?|minutes?|hours?)")
TOTAL = re.compile(r"(grand_|sub_?)?totals?|sum|all|summe|gesamt\w*")
MISSING = frozenset({"", "-", "null", "none", "nan", "n/a", "na", "#n/a", "undefined", "no data"})
_SUMMARY = re.compile(rf"(\w+_)?({TOTAL.pattern})(_\w+)?|average|avg|mean|min(imum)?|max(imum)?")
_START_NAME = re.compile(r"(\w+_)?start(_time)?|ts|bucket|(time(stamp)?_)?(epoch|unix)\w*")
_OTHER_TIME = re.compile(rf"({TIME_NAME.pattern}|\w*(end|stop)_time|end|stop|(week)?day|week|month|year) |\w+_(end|stop) \d{{10}}")
"""Matches a column's name, a space and its first value."""
_LABEL_NAME = re.compile(r"(\w+_)?(id|code|status)|engine|gpu|instance|host|pod|port|replica|shard|table|version|series")
_ROLE_NAME = re.compile(
    r"(\w+_)?(id|value|count|requests?|invocations|hits|calls|[rq]ps)|\w+(?<!grand)_total\w*|status(_code)?|port"
)
"""A header with such a name lists the fields of a record, and not services."""
_OMITS_ZEROS = re.compile(r'"(MetricDataResults|Datapoints)"|^Label,|\bbin\(|(?i:count)\(\*\)')
_REMARK_NAME = re.compile(r"(note|comment|remark)s?")


class Sheet(NamedTuple):
    time_name: str
    names: list[str]  # of the columns of values
    rows: list[Row]  # the time, and then the values
    labels: list[str]  # the series of each row in long format; otherwise ""
    separator: str
    omits_zeros: bool  # CloudWatch and SQL's count(*) have no row for a bin without requests
    is_json: bool


def read_sheet(path: Path, stated: CountFormat, key: str, notes: list[str]) -> Sheet:
    """Read a CSV file, or the JSON answer of a monitoring API. What is skipped is added to `notes`."""
    with ExitStack() as files:
        text = traces.open_text(path, files).read(MAX_BYTES + 1)
    if len(text) > MAX_BYTES or text.count("\n") > MAX_LINES or max(map(text.count, ";\t,")) > MAX_CELLS:
        raise ValueError(f"must have at most {MAX_BYTES // 10**6} MB, {MAX_LINES:,} lines and {MAX_CELLS:,} cells; {SMALLER}")
    text = restore_names(text, [stated.time_column, *(stated.label_columns or ()), *(stated.columns or ())])
    is_json = bool(re.match(r'\s*\{\s*"', text))
    header, rows, separator = _from_json(text) if is_json else _from_csv(text, stated.time_column, key)
    if len(rows) * len(header) > MAX_CELLS:
        raise ValueError(f"must have at most {MAX_CELLS:,} cells, got {len(rows) * len(header):,}; {SMALLER}")
    if unknown := {stated.time_column, *(stated.label_columns or ())} - {None, *header}:
        raise ValueError(f"{key}.time_column and label_columns must be among {', '.join(header)}, got {unknown.pop()}")
    for _, cells in rows:
        cells.extend([""] * (len(header) - len(cells)))
    times = [header.index(stated.time_column)] if stated.time_column else _time_columns(header, rows)
    rows = _without_summaries(header, rows, times[0], notes)
    if len(rows) < 2:
        raise ValueError(f"needs at least 2 rows below its header, got {len(rows)}; export a longer time range")
    _check_columns(header, rows, times)
    values, keys = _values_and_labels(header, rows, times, stated)
    unused = [column for column, name in enumerate(header) if name and column not in times + values]
    if skipped := [header[column] for column in unused if _has_numbers(rows[:1], column)]:
        notes.append(f"read {', '.join(skipped)} as labels or times (otherwise set {key}.columns)")
    picked = [(line, [_time_of(cells, times), *(cells[column] for column in values)]) for line, cells in rows]
    labels = [" ".join(cells[column] for column in keys).strip() for _, cells in rows]
    omits_zeros = bool(_OMITS_ZEROS.search(text if is_json else ",".join(header)))
    time_name = " ".join(header[column] for column in times)
    return Sheet(time_name, [header[column] for column in values], picked, labels, separator, omits_zeros, is_json)


def _values_and_labels(header: list[str], rows: list[Row], times: list[int], stated: CountFormat) -> tuple[list[int], list[int]]:
    """Return the columns of values, and those that name a series: the labels that vary, and the metric."""
    names = {column: plain_name(name) for column, name in enumerate(header) if name and column not in times}
    first = rows[0][1]
    others = [at for at, name in names.items() if not (_OTHER_TIME.match(f"{name} {first[at]}") or traces.is_date(first[at]))]
    numeric = [column for column in others if _has_numbers(rows, column)] or others
    keys = [column for column in others if column not in numeric and not _REMARK_NAME.fullmatch(names[column])]
    if stated.label_columns is not None:
        keys = [header.index(name) for name in stated.label_columns]
    elif len(numeric) > 1 and (any(map(_ROLE_NAME.fullmatch, names.values())) or _distinct(rows, times + keys) < 0.75 * len(rows)):
        keys = sorted(keys + [column for column in numeric if _LABEL_NAME.fullmatch(names[column])])
    values = {column for column in names if header[column] in (stated.columns or ())} | (set(numeric) - set(keys))
    is_long = stated.label_columns or _distinct(rows, times) < len(rows)
    metrics = [column for column in names if names[column] in {"query", "metric", "name", "series"}]
    keys = [column for column in keys if (is_long if _distinct(rows, [column]) > 1 else column in metrics)]
    return sorted(values), [column for column in keys if column not in values]


def _distinct(rows: list[Row], columns: list[int]) -> int:
    return len({tuple(cells[column] for column in columns) for _, cells in rows})


def _from_csv(text: str, time_column: str | None, key: str) -> tuple[list[str], list[Row], str]:
    """Return the header, the rows below it and the separator. A header names a time column, or else stands above the dates."""
    lines = [f"{line}\n" for line in text.split("\n")]
    for is_named, separator in product((True, False), ";\t,"):
        rows = ((line, [cell.strip() for cell in row]) for line, row in traces.csv_rows(lines, separator))
        head = list(islice(rows, 100))
        for index, (_, header) in enumerate(head[:-1]):
            pattern = TIME_NAME if is_named else _START_NAME
            kinds = {name == time_column or bool(pattern.fullmatch(plain_name(name))) for name in header if name}
            has_dates = all(any(map(traces.is_date, cells[: len(header)])) for _, cells in head[index + 1 : index + 3])
            is_header = kinds == {True, False} or (not is_named and has_dates and any(header[1:]))
            if is_header and not any(map(traces.is_date, header)):  # a title may say when the file was made
                return header, [*head[index + 1 :], *rows], separator
    raise ValueError(f"needs a header with a time column above rows of counts, as in t_s,requests; or set {key}.time_column")


def _from_json(text: str) -> tuple[list[str], list[Row], str]:
    try:
        points = [[str(time), str(name), str(value)] for name, series in _json_series(json.loads(text)) for time, value in series]
    except LookupError, TypeError, AttributeError, ValueError, RecursionError:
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
    skipped = {
        line
        for line, cells in rows
        if not cells[time][-1:].isdecimal()
        if cells == header or _SUMMARY.fullmatch(plain_name(cells[time] or cells[0])) or (not cells[time] and line == rows[-1][0])
    }
    if skipped:
        notes.append(f"skipped totals or repeated headers in {len(skipped)} of the rows, first in line {min(skipped)}")
    return [row for row in rows if row[0] not in skipped]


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
