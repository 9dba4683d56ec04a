"""Reads the token counts of a request log in bounded memory, and reduces them to quantiles."""

import gc
import itertools
import json
import logging
import os
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from functools import lru_cache
from importlib import import_module
from pathlib import Path
from typing import TextIO, cast

import numpy as np

from wwwserve.envs.demand import load_generators, trace_json, trace_sessions, traces
from wwwserve.envs.demand.trace_formats import TraceFormatName
from wwwserve.envs.demand.trace_json import MAX_ROW_BYTES
from wwwserve.envs.demand.trace_requests import RELEVANT, RequestRows, Row
from wwwserve.envs.demand.trace_usage import columns_like
from wwwserve.envs.demand.traces import TraceFormat

_TAIL = (0.92, 0.93, 0.94, 0.945, 0.95, 0.955, 0.96, 0.97, 0.98, 0.99, 0.995, 0.999, 0.9999, 1.0)
SHARES = sorted([*(step / 40 for step in range(37)), 0.001, 0.01, 0.49, 0.495, 0.505, 0.51, *_TAIL])
"""Of the quantiles, which stored runs rely on. A shipped table has as many rows: padding it would change its episodes."""
MAX_TOKENS = 10_000_000
MAX_BYTES = 2_000_000_000
"""Of a log, unpacked."""
_BLOCK = 16_384
_COLUMNS = traces.COLUMNS[1:]
_NAME_COLUMNS = "name the file's columns with lengths: {log: FILE, prompt_column: NAME, output_column: NAME}"
_LOG = logging.getLogger(__name__)
_Table = tuple[list[str], dict[str, int], Iterator[Row], str]
"""The header, the columns that were found in it, the rows, and the file's separator."""
_ONLY_TOKENS = {name: index for index, name in enumerate(_COLUMNS)}
Summary = tuple[tuple[str, str], int, int, tuple[float, ...], tuple[float, ...]]
"""The names of the columns, the number of requests and of rows left out, and the quantiles of prompts and answers."""


class _LimitedText:
    """A text file that refuses to read beyond the limits. That of a row also holds for a JSON document."""

    def __init__(self, text: TextIO) -> None:
        self._text = text
        self._position = self._record_start = 0

    def seek(self, position: int) -> None:
        self._position = self._record_start = self._text.seek(position)

    def read(self, size: int) -> str:
        return self._counted(self._text.read(size))

    def readline(self, size: int) -> str:
        return self._counted(self._text.readline(size))

    def limit_each(self, rows: Iterator[Row]) -> Iterator[Row]:
        for row in rows:
            _check_size(self._position)
            self._record_start = self._position
            yield row

    def _counted(self, text: str) -> str:
        self._position += len(text)
        if self._position - self._record_start > MAX_ROW_BYTES:
            rule = f"a JSON document or a row must have at most {MAX_ROW_BYTES / 1e6:g} MB, got more"
            raise ValueError(f"{rule}; write one request on each line, as CSV or JSON Lines")
        return text


def _check_size(size: int, more_advice: str = "") -> None:
    if size > MAX_BYTES:
        raise ValueError(
            f"must have at most {MAX_BYTES / 1e9:g} GB unpacked, got at least {size:,} bytes; use a sample of its rows{more_advice}"
        )


def summarize(
    path: Path, prompt_column: str | None, output_column: str | None, format_name: TraceFormatName | None = None
) -> Summary:
    """Read a file or a shipped trace, once for each version of it.

    errors   ValueError naming file and row
    """
    status = path.stat() if path.is_file() else None
    form = TraceFormat(prompt_column=prompt_column, output_column=output_column, format=format_name)
    with traces.naming_errors(path):
        try:
            return _summarize(path, form, status and (status.st_ino, status.st_ctime_ns, status.st_size))
        except traces.MissingColumnsError as error:
            raise ValueError(f"{str(error).rpartition('; ')[0]}; {_NAME_COLUMNS}") from None


@lru_cache(maxsize=64)
def _summarize(path: Path, form: TraceFormat, _version: object) -> Summary:
    histograms = np.zeros((2, MAX_TOKENS + 1), np.int64)
    requests = answered = total = 0
    with ExitStack() as files:
        header, found, table, separator = _open(path, form, files)
        columns = {name: found[name] for name in _COLUMNS}
        labels = [header[index].strip() for index in columns.values()]
        log = RequestRows(header, table, found, form.format, is_lengths=True)
        rows = ((number, traces.pick_cells(number, row, len(header), columns)) for number, row in log)
        if gc.isenabled():
            files.callback(gc.enable)
            gc.disable()  # rows form no cycles, and looking for some would double the time
        while block := list(itertools.islice(rows, _BLOCK)):
            numbers, tokens = _answered(block, labels, separator)
            sizes = np.array([log.sizes.pop(number, 1) for number in numbers], np.int64)
            for histogram, column in zip(histograms, tokens.T, strict=True):
                np.add.at(histogram, column, sizes)
            requests += int(sizes.sum())
            answered += len(tokens)
            total += len(block)
            if total % (128 * _BLOCK) == 0:
                sys.stderr.write(f"{path}: read {total:,} rows so far\n")
    for note in log.notes():
        _LOG.warning("%s: %s", path, note)
    if not requests:
        raise ValueError(f"holds no request with {' and '.join(labels)} above 0 in its {total} rows; export the token counts, too")
    return (labels[0], labels[1]), requests, total - answered, _quantiles(histograms[0]), _quantiles(histograms[1])


def _answered(rows: list[Row], labels: list[str], separator: str) -> tuple[list[int], np.ndarray]:
    """Return the numbers and the (rows, 2) tokens of the rows that have both counts."""
    texts = {cell for _, cells in rows for cell in cells if cell.startswith("0") or not cell.isdecimal()}
    absent = {text for text in texts if traces.ZERO.fullmatch(text) or not trace_sessions.identifier(text)}
    timed = [(number, ["0", *cells]) for number, cells in rows if absent.isdisjoint(cells)]
    if not timed:
        return [], np.zeros((0, 2), int)
    tokens = traces.parse_values(timed, ["", *labels], separator)[:, 1:]
    for row, column in np.argwhere(tokens > MAX_TOKENS)[:1]:
        rule = f"must be at most {MAX_TOKENS:,}, got {tokens[row, column]:.0f}"
        raise ValueError(f"row {timed[row][0]}: {labels[column]} {rule}; correct the row or leave it out")
    return [number for number, _ in timed], tokens.round().astype(int)


def _quantiles(histogram: np.ndarray) -> tuple[float, ...]:
    """Return what `np.quantile` gives for the counted values."""
    tokens = np.flatnonzero(histogram)
    ends = histogram[tokens].cumsum()
    ranks = np.multiply(SHARES, ends[-1] - 1)
    low, high = tokens[np.searchsorted(ends, [np.floor(ranks), np.ceil(ranks)], side="right")]
    return tuple((low + (high - low) * (ranks % 1.0)).round(1).tolist())


def _open(path: Path, form: TraceFormat, files: ExitStack) -> _Table:
    if path.is_file():
        _check_size(path.stat().st_size)
        with path.open("rb") as file:
            head = file.read(4)
            if head.startswith(b"\x1f\x8b"):  # gzip ends with the unpacked size, modulo 4 GiB
                file.seek(-4, os.SEEK_END)
                _check_size(int.from_bytes(file.read(), "little"), ", or check whether the file is truncated")
            if head == b"PAR1":
                return _parquet_table(path, form, files)
    if path.suffix == traces.ARRAY_SUFFIX:
        rows = ([str(prompt), str(output)] for prompt, output in traces.map_array(path)[:, 1:3])
        return list(_COLUMNS), _ONLY_TOKENS, enumerate(rows, 1), ","
    text = _LimitedText(traces.open_text(path, files))
    header, found, cells, separator = _text_table(cast("TextIO", text), form)
    return header, found, text.limit_each(cells), separator


def _text_table(text: TextIO, form: TraceFormat) -> _Table:
    is_json = trace_json.is_json(text)
    try:
        header, rows, separator = traces.find_table(text, is_json, form, _COLUMNS)
    except traces.MissingColumnsError:
        text.seek(0)
        if not is_json or form.columns or not load_generators.MARKS.search(text.read(1 << 20)):
            raise
        return ["the load generator's prompts", "its answers"], _ONLY_TOKENS, _load_generator_rows(text), ","
    return header, traces.find_columns(header, form), rows, separator


def _load_generator_rows(text: TextIO) -> Iterator[Row]:
    requests = load_generators.token_counts(document for _, document in trace_json.records(text, lambda _: False))
    try:
        yield from enumerate(([*map(str, one)] for one in requests), 1)
    except ValueError as error:
        raise ValueError(f"{error}. If no load generator wrote the file, {_NAME_COLUMNS}") from None


def _parquet_table(path: Path, form: TraceFormat, files: ExitStack) -> _Table:
    try:
        file = files.enter_context(import_module("pyarrow.parquet").ParquetFile(path))
    except ImportError as error:
        raise ValueError(f"a parquet file needs pyarrow (pip install pyarrow), or save it as CSV: {error}") from None
    _check_size(16 * file.metadata.num_rows)
    names = file.schema_arrow.names
    found = traces.find_columns(names, form)
    is_flat = found.keys() >= set(_COLUMNS)
    header = [names[index] for index in sorted({*found.values(), *columns_like(names, RELEVANT)})] if is_flat else names
    records = (record for batch in file.iter_batches(1024, columns=header) for record in batch.to_pylist())
    rows: Iterator[Row] = enumerate(([_as_text(record[name]) for name in header] for record in records), 1)
    if not is_flat:
        rows = trace_json.with_nested_columns(header, rows)
        _, header = next(rows)
    found = traces.find_columns(header, form)
    for name in _COLUMNS:
        if name not in found:
            raise ValueError(f"needs the column {form.columns.get(name, name)}; {_NAME_COLUMNS}")
    return header, found, rows, ","


def _as_text(value: object) -> str:
    return json.dumps(value, default=str) if isinstance(value, dict) else str(value)
