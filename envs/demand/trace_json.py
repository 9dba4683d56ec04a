"""Reads the requests of a JSON or JSON Lines file as rows of a table."""

import ast
import itertools
import json
import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from typing import Any, TextIO

from wwwserve.envs import memory

MAX_ROW_BYTES = 64_000_000
SMALLER = "write one request on each line, in order of time, and leave out the texts of prompts and answers"
_COPIES = 3
_BYTES_PER_VALUE = 60
"""With these two, a JSON document's text and commas give the memory that parsing it takes."""
_HEAD = 100
"""Objects whose keys make the header."""
_COMMENT = re.compile(r"^[ \t]*(#|//|```).*", re.MULTILINE)


def row_size_error(line: int) -> ValueError:
    rule = f"a row must have at most {MAX_ROW_BYTES / 1e6:g} MB, got more"
    return ValueError(f"line {line}: {rule}; look for a quote that is not closed, or {SMALLER}")


def is_json(text: TextIO) -> bool:
    return re.match(r"(.*\n)?\s*\{|\s*\[", _COMMENT.sub("", text.read(1 << 16))) is not None


def documents(text: TextIO) -> Iterator[Any]:
    """The JSON values of a file: one on each line, or one on many lines."""
    content, decoder, end, token = _COMMENT.sub("", _read_whole(text)), json.JSONDecoder(), 0, re.compile(r"\S")
    while start := token.search(content, end):
        try:
            document, end = decoder.raw_decode(content, start.start())
        except json.JSONDecodeError as error:
            raise ValueError(f"must be JSON: {_explain(error)}; correct it, or check whether the file is truncated") from None
        yield document


def _read_whole(text: TextIO) -> str:
    text.seek(0)
    limit = memory.limit_bytes()
    blocks, needed = [], 0
    while block := text.read(1 << 22):
        needed += _COPIES * len(block) + _BYTES_PER_VALUE * block.count(",")
        if needed > limit:
            raise ValueError(
                f"as one JSON document, needs more than the {limit / 1e9:,.1f} GB that this process may use; {SMALLER}"
            )
        blocks.append(block)
    return "".join(blocks)


def _explain(error: json.JSONDecodeError) -> str:
    """In East Asian code pages, the second byte of a character can be a backslash."""
    has_trail_byte = re.search(r"[^\0-\x7f]\\", error.doc[max(error.pos - 200, 0) : error.pos + 1])
    return f"{error}; save the file as UTF-8 if it is not" if has_trail_byte else str(error)


def rows(text: TextIO, has_columns: Callable[[list[str]], bool]) -> Iterator[tuple[int, list[str]]]:
    """Yield a header, which grows as later objects bring new keys, and then the numbered cells of each request.

    has_columns   whether an object with these keys is a request
    """
    return _as_table(records(text, has_columns))


def _as_table(numbered: Iterator[tuple[int, Any]]) -> Iterator[tuple[int, list[str]]]:
    first = list(itertools.islice(numbered, _HEAD))
    keys = list(dict.fromkeys(key for _, record in first if isinstance(record, dict) for key in _cells(record)))
    yield 0, keys
    known = set(keys)
    for number, record in itertools.chain(first, numbered):
        if not isinstance(record, dict):
            raise ValueError(f"row {number}: must be one JSON object, got {json.dumps(record)[:40]}")  # noqa: TRY004 - of the file
        cells = _cells(record)
        keys += [key for key in cells if key not in known]
        known.update(cells)
        yield number, [cells.get(key, "") for key in keys]


def records(text: TextIO, has_columns: Callable[[list[str]], bool]) -> Iterator[tuple[int, Any]]:
    """Number the lines of JSON Lines, which are read as needed, or the elements of an array."""
    first = None
    with suppress(json.JSONDecodeError):  # as in a document that is longer than a row
        first = json.loads(next((line for _, line in _lines(text)), ""))
    if not isinstance(first, dict) or _requests_in(first, has_columns) != [first]:
        yield from enumerate((record for document in documents(text) for record in _requests_in(document, has_columns)), 1)
        return
    for number, line in _lines(text):
        if len(line) > MAX_ROW_BYTES:
            raise row_size_error(number)
        try:
            yield number, json.loads(line)
        except json.JSONDecodeError as error:
            raise ValueError(f"row {number}: must be one JSON object: {_explain(error)}; write one request on each line") from None


def _lines(text: TextIO) -> Iterator[tuple[int, str]]:
    text.seek(0)
    lines = iter(partial(text.readline, MAX_ROW_BYTES + 1), "")
    return ((number, line) for number, line in enumerate(lines, 1) if line.strip() and not _COMMENT.match(line))


def _requests_in(document: Any, has_columns: Callable[[list[str]], bool]) -> list[Any]:
    """Return an array, the array of requests under a key of an object, or else the document alone."""
    if isinstance(document, list):
        return document
    if isinstance(document, dict) and "MetricDataResults" in document:
        with suppress(KeyError, TypeError):
            return _periods_of(document["MetricDataResults"])
    for part in document.values() if isinstance(document, dict) else ():
        if isinstance(part, list) and part and isinstance(part[0], dict):
            requests = [request for entry in part for request in _results_of(entry)]
            if any(isinstance(request, dict) and has_columns(list(_cells(request))) for request in requests[:_HEAD]):
                return requests
    return [document]


def _periods_of(metrics: Any) -> list[Any]:
    """Join the series of CloudWatch's get-metric-data by their times. A label ends with its metric, after the model's name."""
    periods: dict[tuple[str, str], dict[str, Any]] = {}
    for metric in metrics:
        model, _, name = str(metric["Label"]).rpartition(" ")
        for time, value in zip(metric["Timestamps"], metric["Values"], strict=False):
            periods.setdefault((model, time), {"timestamp": time})[name] = value
    return list(periods.values()) if any("Invocations" in period for period in periods.values()) else []


def _results_of(entry: Any) -> list[Any]:
    """Unpack a time bucket of OpenAI's or Anthropic's usage API."""
    if (
        isinstance(entry, dict)
        and (entry.get("object") == "bucket" or "ending_at" in entry)
        and isinstance(entry.get("results"), list)
    ):
        return [entry | {"results": None} | result for result in entry["results"] if isinstance(result, dict)]
    return [entry]


def with_nested_columns(header: list[str], table: Iterator[tuple[int, list[str]]]) -> Iterator[tuple[int, list[str]]]:
    """As `rows`, for a table whose cells hold objects as text."""
    return _as_table((number, dict(zip(header, map(_object_or_text, row), strict=False))) for number, row in table)


def _object_or_text(cell: str) -> Any:
    if cell.startswith("{"):
        for parse in (json.loads, ast.literal_eval):  # pandas and ClickHouse write single quotes
            with suppress(ValueError, SyntaxError, TypeError, RecursionError, MemoryError):
                return parse(cell)
    return cell


def _cells(record: dict[str, Any], prefix: str = "") -> dict[str, str]:
    """Flatten an object: nested keys are joined by points, and a null is an empty cell."""
    cells: dict[str, str] = {}
    for key, value in record.items():
        if isinstance(value, dict):
            cells |= _cells(value, f"{prefix}{key}.")
        else:
            cells[f"{prefix}{key}"] = "" if value is None else str(value)
    return cells
