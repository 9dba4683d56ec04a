"""Reads a request log of any length in blocks: a trace of docs/formats.md, or LiteLLM's spend logs."""

import csv
import gc
import itertools
import math
import re
import zlib
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from dataclasses import replace
from functools import cache, partial
from pathlib import Path
from typing import TextIO

import numpy as np

from wwwserve.agents.progress import progress_bar
from wwwserve.conf import ConfigError
from wwwserve.envs.demand import load_generators, trace_dates, trace_json, trace_sessions, traces
from wwwserve.envs.demand.trace_formats import Rule
from wwwserve.envs.demand.trace_requests import RequestRows, Row
from wwwserve.envs.demand.trace_usage import CACHE_READ, letters
from wwwserve.envs.demand.traces import TraceFormat
from wwwserve.plan import log_numbers
from wwwserve.plan.history import MAX_TOKENS, MINUTE_S, REQUEST, History, Requests, choose_model, in_order
from wwwserve.text_encoding import restore_names

_BLOCK = 16_384
_MODEL_COLUMNS = ("model_group", "model", "model_name")
"""The first that a row fills names its model; --model may name any."""
_NO_TOKENS = re.compile(r"(0+([.,]0+)?|null|none|nan|\\n)?", re.IGNORECASE)
_TRUE = {"true", "t", "1", "1.0"}
_FAILED = re.compile(r"fail.*|error|[45]\d\d", re.IGNORECASE)
_FAILURES, _UNCOUNTED = "that failed", "without prompt or output tokens"
_WARNED_SHARE, _MAX_UNCOUNTED_SHARE = 0.01, 0.05
_GATEWAY_PREFIX = re.compile(r"^(hosted_vllm|vllm|openai)/")
_CACHED_IN_JSON = re.compile(r"""(?:cached_tokens|cache_read_input_tokens)["']: ?([1-9]\d*)""")
_ISO_IN_UTC = re.compile(r"^(\d{4}-\d\d-\d\d[T ][\d:.]{5,18})(?:Z|\+00|\+00:00)?$", re.MULTILINE)
_UNIT_S = {"s": 1.0, "ms": 1e-3, "us": 1e-6, "ns": 1e-9, "days": 86_400.0}
_MOMENTS = {"latency_s": ("endTime", "end_time", "ended_at"), "ttft_s": ("completionStartTime", "completion_start_time")}
_DURATIONS = {
    "latency_s": ("latency", "e2e", "duration", "request_duration", "e2e_latency", "request_latency", "response_time"),
    "ttft_s": ("ttft", "time_to_first_token"),
}
"""Columns, whose names or cells end in a unit."""
_PLAUSIBLE_S = {"latency_s": (0.002, 0.5), "ttft_s": (0.02, 10.0)}
"""Ranges of the median latency per output token, and of the median TTFT. Only one of 14.9 and 14,900 can lie in each."""
_NO_VALUE = re.compile(r"(0+([.,]0+)?|-1?|null|none|nan?|nat|#?n/a|\\n)?", re.IGNORECASE)
_MAX_LATENCY_S = 36_000.0
_MAX_SILENCE_S = 600.0
"""An engine that answers nothing for longer, while the others have plenty to do, counts as stopped."""


class _Log:
    """A table that is read from top to bottom."""

    def __init__(self, header: list[str], separator: str, form: TraceFormat, model: str | None) -> None:
        self._header, self._separator, self._form, self._model = header, separator, form, model
        self._first: list[Row] = []  # is read again with each block, so that their times agree
        self.models, self.left_out = Counter[str](), Counter[str]()
        self.turns: list[trace_sessions.Turn] = []  # if hashes link them
        self.time_unit = ""
        self.served_names: set[str] = set()  # of the model, behind a gateway's alias
        self.identities: list[np.ndarray] = []  # of each block's requests, if they have ids
        self._engines = {"": 0}
        self._marks: dict[int, str] = {}  # the decimal mark of each column, once it is known
        self.notes: list[str] = []
        self._unread = Counter[int]()  # cells by column
        self._first_unread: dict[int, str] = {}
        self._latency_column: int | None = None

    @property
    def arrival_column(self) -> int:
        return traces.find_columns(self._header, self._form)["arrival_s"]

    @property
    def _has_dates(self) -> bool:
        return "dates" in self.time_unit

    def column(self, *names: str | None) -> int | None:
        """The index of the first of these columns that exists. The header of a JSON file grows while it is read."""
        known = [letters(restore_names(name, names)) for name in self._header]
        return next((known.index(plain) for name in names if name and (plain := letters(name)) in known), None)

    def _cells(self, rows: list[Row], index: int | None) -> list[str]:
        return [""] * len(rows) if index is None else [row[index].strip() if index < len(row) else "" for _, row in rows]

    def _without(self, rows: list[Row], index: int | None, reason: str, is_unwanted: Callable[[str], object]) -> list[Row]:
        if index is None:
            return rows
        cells = self._cells(rows, index)
        unwanted = set(filter(is_unwanted, set(cells)))
        kept = [row for row, cell in zip(rows, cells, strict=True) if cell not in unwanted] if unwanted else rows
        self.left_out[reason] += len(rows) - len(kept)
        return kept

    def _count_failed(self, rows: list[Row], status: int | None) -> int:
        return sum(count for cell, count in Counter(self._cells(rows, status)).items() if _FAILED.fullmatch(cell))

    def select(self, rows: list[Row]) -> list[Row]:
        """Keep the rows of the model that an engine has answered."""
        if columns := [index for name in _MODEL_COLUMNS if (index := self.column(name)) is not None]:
            names = list(zip(*(self._cells(rows, index) for index in columns), strict=True))
            if self._model and not self._model.isascii():
                names = [tuple(restore_names(name, [self._model]) for name in one) for one in names]
            for one, count in Counter(names).items():
                if name := self._model if self._model in one else next(filter(None, one), None):
                    self.models[name] += count
            if self._model:
                rows = [row for row, one in zip(rows, names, strict=True) if self._model in one]
                self.left_out["for other models"] += len(names) - len(rows)
        if self._form.format != "plain":
            rows = self._without(rows, self.column("cache_hit"), "from the gateway's cache", lambda cell: cell.lower() in _TRUE)
        status = self.column("status", "status_code", "response_code")
        found = traces.find_columns(self._header, self._form)
        failed = self._count_failed(rows, status)
        for name in traces.COLUMNS[1:]:
            rows = self._without(rows, found[name], _UNCOUNTED, _NO_TOKENS.fullmatch)
        failed -= self._count_failed(rows, status)  # one with tokens has loaded an engine, and stays
        self.left_out.update({_FAILURES: failed, _UNCOUNTED: -failed})
        if self.column("model_group") is not None:
            self.served_names.update(filter(None, self._cells(rows, self.column("model"))))
        return rows

    def _plain_values(self, rows: list[Row]) -> np.ndarray | None:
        """Read a later block by columns, which is several times faster. None: it needs the checks of `traces.parse_block`."""
        if not self._first or self._separator != "," or max(len(row) for _, row in rows) > len(self._header):
            return None
        found = traces.find_columns(self._header, self._form)
        times, *lengths = (self._cells(self._first + rows, found[name]) for name in traces.COLUMNS)
        try:
            seconds = _iso_seconds(times) if self._has_dates else np.array(times, float) * _UNIT_S[self._form.time_unit or "s"]
            values = np.column_stack([seconds, *(np.array(cells, float) for cells in lengths)])
        except ValueError:
            return None
        return values if ((values >= (0.0, 1.0, 1.0)) & (values < 1e12)).all() and not (values[:, 1:] % 1.0).any() else None

    def parse(self, rows: list[Row]) -> Requests:
        """Read selected rows. AmbiguousError: further rows may decide how."""
        values = self._plain_values(rows)
        if values is None:
            first = self._first or rows[:1]
            values, time_unit, self._form = traces.parse_block(self._header, first + rows, self._separator, self._form)
            self._first, self.time_unit = first, self.time_unit or time_unit
        requests = _requests(np.round(values[1:] - (values[0, 0], 0.0, 0.0), 6))
        self._read_latencies(rows, requests)
        if (engine := self.column("api_base", "upstream_host", "engine", "pod", "instance")) is not None:
            numbers = [self._engines.setdefault(cell, len(self._engines)) for cell in self._cells(rows, engine)]
            requests["engine"] = np.minimum(numbers, np.iinfo(np.int16).max)
        if (identity := self.column("request_id", "id")) is not None:
            keys = zip(rows, self._cells(rows, identity), self._cells(rows, self.arrival_column), strict=True)
            self.identities.append(np.array([hash((trace_sessions.identifier(cell) or row[0], at)) for row, cell, at in keys]))
        requests["shared_tokens"] = self._cached_tokens(rows)
        if (session := self.column(self._form.session_column, *trace_sessions.SESSION_COLUMNS)) is not None:
            requests["session"] = [hash(name) for name in map(trace_sessions.identifier, self._cells(rows, session))]
        elif (hashes := self.column("hash_ids")) is not None:
            prompts = requests["prompt_tokens"].tolist()
            self.turns += [(0, {"hash_ids": cell}, size) for cell, size in zip(self._cells(rows, hashes), prompts, strict=True)]
        return requests

    def _cached_tokens(self, rows: list[Row]) -> np.ndarray:
        """Read them from columns at any depth, or from LiteLLM's metadata; -1 = not stated."""
        tokens = np.full(len(rows), -1.0)
        for index, name in enumerate(map(letters, self._header)):
            if name.endswith("sharedtokens") or re.fullmatch(CACHE_READ, name):
                counts = log_numbers.counts(self._cells(rows, index))
                self._note_unread(rows, index, np.isnan(counts))
                tokens = np.fmax(tokens, counts)
            elif name == "metadata":
                matches = map(_CACHED_IN_JSON.search, self._cells(rows, index))
                tokens = np.fmax(tokens, [float(match[1]) if match else -1.0 for match in matches])
        return np.asarray(np.minimum(tokens, MAX_TOKENS))

    def _moments_s(self, rows: list[Row], index: int) -> np.ndarray:
        """Read dates, or numbers in the unit of the arrivals; NaN where a cell is neither."""
        cells = self._cells(rows, index)
        if not self._has_dates:
            return self._numbers(rows, index, _UNIT_S[self._form.time_unit or "s"])
        with suppress(ValueError):
            return _iso_seconds(cells)
        moments = (trace_dates.parse(cell, self._form.date_order or "month_first") for cell in cells)
        return np.array([moment.timestamp() if moment else math.nan for moment in moments])

    def _numbers(
        self, rows: list[Row], index: int, unit_s: float, plausible: Callable[[np.ndarray], bool] | None = None
    ) -> np.ndarray:
        """Read a column in seconds. If 14,900 can be two numbers, earlier rows decide, or else which of them is plausible."""
        cells = self._cells(rows, index)
        readings = log_numbers.readings(cells, unit_s)
        if len(readings) == 1:
            [self._marks[index]] = readings
        if index in self._marks:
            return readings[self._marks[index]]
        if np.array_equal(readings["."], readings[","], equal_nan=True):
            return readings["."]
        at = int(np.argmax(np.nan_to_num(readings["."]) != np.nan_to_num(readings[","])))
        usual = ["."] if self._separator != ";" and "," not in cells[at] else []
        marks = [mark for mark in readings if plausible and plausible(readings[mark])] or usual
        marks = usual if len(marks) > 1 else marks
        if not marks:
            raise traces.AmbiguousError(
                f"row {rows[at][0]}: {self._header[index]} can be {readings['.'][at]:g} s or {readings[','][at]:g} s, "
                f"got {cells[at]!r}; save it with decimal points, without thousands separators, and with commas between the columns"
            )
        [self._marks[index]] = marks
        if marks != usual:
            self.notes.append(f"In {self._header[index]}, {cells[at]!r} is read as {readings[marks[0]][at]:g} s.")
        return readings[marks[0]]

    def _note_unread(self, rows: list[Row], index: int, is_unread: np.ndarray) -> None:
        unread = list(itertools.compress(rows, is_unread))
        for (number, _), cell in zip(unread, self._cells(unread, index), strict=True):
            if not _NO_VALUE.fullmatch(cell):
                self._unread[index] += 1
                self._first_unread.setdefault(index, f"{cell[:40]!r} in row {number}")

    def unread_cells(self, requests: int) -> tuple[list[str], list[str]]:
        """Return warnings and defects. Without its latencies, a log would hide that the twin is too fast."""
        warnings: list[str] = []
        defects: list[str] = []
        for index, count in self._unread.items():
            is_defect = index == self._latency_column and count > _MAX_UNCOUNTED_SHARE * requests
            (defects if is_defect else warnings).append(
                f"{count:,} values of {self._header[index]} cannot be used, such as {self._first_unread[index]}. "
                "Write plain numbers, end the name of a duration in its unit (_s or _ms), or remove the column."
            )
        return warnings, defects

    def _read_latencies(self, rows: list[Row], requests: Requests) -> None:
        moments_s = cache(partial(self._moments_s, rows))

        def read(field: str, tokens: np.ndarray | float) -> tuple[int | None, np.ndarray]:
            def is_plausible(seconds: np.ndarray) -> bool:
                return bool(_PLAUSIBLE_S[field][0] <= np.nanmedian(seconds / tokens) <= _PLAUSIBLE_S[field][1])

            for unit, unit_s in log_numbers.SECONDS.items():
                if (index := self.column(*(f"{name}_{unit}" for name in _DURATIONS[field]))) is not None:
                    return index, self._numbers(rows, index, unit_s, is_plausible)
            if (index := self.column(*_MOMENTS[field])) is not None:
                return index, moments_s(index) - moments_s(self.arrival_column)
            index = self.column(*_DURATIONS[field])
            return index, np.full(len(rows), math.nan) if index is None else self._numbers(rows, index, math.nan, is_plausible)

        self._latency_column, latency_s = read("latency_s", requests["output_tokens"])
        ttft_column, ttft_s = read("ttft_s", 1.0)
        for index, seconds in (self._latency_column, latency_s), (ttft_column, ttft_s):
            if index is not None:
                self._note_unread(rows, index, ~((seconds >= 0.0) & (seconds < _MAX_LATENCY_S)))
        requests["latency_s"] = np.where((latency_s > 0.0) & (latency_s < _MAX_LATENCY_S), latency_s, math.nan)
        is_stream = (ttft_s > 0.0) & (ttft_s < 0.99 * requests["latency_s"])  # otherwise LiteLLM repeats the end
        requests["ttft_s"] = np.where(is_stream, ttft_s, 0.0)


def _iso_seconds(cells: list[str]) -> np.ndarray:
    """Return the Unix times of ISO dates in UTC. Raises ValueError if a cell has another form."""
    moments = _ISO_IN_UTC.findall("\n".join(cells))
    if len(moments) != len(cells):
        raise ValueError("not all cells are ISO dates in UTC")
    return np.array(moments, "datetime64[us]").astype(np.int64) / 1e6


def _requests(values: np.ndarray) -> Requests:
    requests = np.zeros(len(values), REQUEST)
    requests["arrival_s"], requests["latency_s"] = values[:, 0], math.nan
    requests["prompt_tokens"], requests["output_tokens"] = np.minimum(values[:, 1:3], MAX_TOKENS).T
    return requests


def _blocks(log: _Log, rows: Iterator[Row]) -> Iterator[Requests]:
    pending: list[Row] = []
    while block := list(itertools.islice(rows, max(_BLOCK, len(pending)))):
        pending += log.select(block)
        try:
            if pending:
                yield log.parse(pending)
            pending = []
        except traces.AmbiguousError:
            continue
    if pending:
        yield log.parse(pending)


def _invent_sessions(requests: Requests) -> None:
    """The twin caches by session. Requests that have cached tokens and no other turn form one session per size of prefix."""
    is_cached = requests["shared_tokens"] > 0
    if is_cached.any():
        _, numbers, turns = np.unique(requests["session"], return_inverse=True, return_counts=True)
        is_alone = is_cached & ((requests["session"] == 0) | (turns[numbers] == 1))
        requests["session"][is_alone] = 1 + 4.0 * np.log2(requests["shared_tokens"][is_alone])


def _running(requests: Requests) -> np.ndarray | None:
    """Count the engines in each minute by their answers. A single address says nothing, since it may be a load balancer's."""
    engines = np.unique(requests["engine"][requests["engine"] > 0])
    if len(engines) < 2:
        return None
    minutes = (requests["arrival_s"] / MINUTE_S).astype(int)
    changes = np.zeros(minutes[-1] + 2)
    for engine in engines:
        rows = np.concatenate([[0], np.flatnonzero(requests["engine"] == engine), [len(requests) - 1]])
        is_on = (np.diff(minutes[rows]) * MINUTE_S <= _MAX_SILENCE_S) | (np.diff(rows) <= 10 * len(engines))
        np.add.at(changes, minutes[rows[:-1][is_on]], 1.0)
        np.add.at(changes, minutes[rows[1:][is_on]], -1.0)
    return np.asarray(np.maximum(changes.cumsum()[: max(minutes[-1], 1)], 1.0))


def _missing_load(left_out: Counter[str], kept: int) -> tuple[list[str], list[str]]:
    """Return warnings and defects for the demand that the twin does not get."""
    warnings, defects = [], []
    for reason in (_FAILURES, _UNCOUNTED):
        share = left_out[reason] / max(kept + left_out[reason], 1)
        text = f"Requests {reason} are {100.0 * share:.0f} % of the log, and their load is missing from the twin."
        if reason == _UNCOUNTED and share > _MAX_UNCOUNTED_SHARE:
            defects.append(f"{text} Log the usage of every request; streams need stream_options.include_usage.")
        elif share > _WARNED_SHARE:
            warnings.append(text)
    return warnings, defects


def _share_prompts(requests: Requests) -> None:
    """Where a log does not say what a turn shares, it is the previous prompt of its session, unless that is longer."""
    turns = np.flatnonzero(requests["session"])
    turns = turns[np.argsort(requests["session"][turns], kind="stable")]
    sessions, prompts, stated = (requests[name][turns] for name in ("session", "prompt_tokens", "shared_tokens"))
    before = np.roll(prompts, 1)
    shared = np.where(stated >= 0, stated, np.where(before <= prompts, before, 0))
    requests["shared_tokens"] = 0
    requests["shared_tokens"][turns[1:]] = np.where(sessions[1:] == sessions[:-1], shared[1:], 0)


def _read_table(path: str, text: TextIO, form: TraceFormat, model: str | None) -> History:
    header, rows, separator = traces.find_table(text, trace_json.is_json(text), form)
    request_rows = RequestRows(header, rows, traces.find_columns(header, form), form.format)
    log, blocks = _Log(header, separator, form, model), [np.zeros(0, REQUEST)]
    raw = getattr(getattr(text, "buffer", None), "fileobj", getattr(text, "buffer", text))  # a gzipped file's own position
    with progress_bar("reading", Path(path).stat().st_size if Path(path).exists() else 1) as advance:
        position = 0
        for block in _blocks(log, iter(request_rows)):
            blocks.append(block)
            advance(raw.tell() - position)
            position = raw.tell()
    model = choose_model(path, log.models, model)
    requests = np.concatenate(blocks)
    blocks.clear()
    is_linked = len(log.turns) == len(requests) > 0
    if is_linked:
        requests["session"], requests["shared_tokens"] = trace_sessions.link(path, log.turns, None, form.block_tokens)[0].T
    is_export = request_rows.rules & (Rule.OVERLAPS | Rule.STREAMS)
    has_one_row_per_id = request_rows.has_unique_ids and not request_rows.has_attempts
    if (is_export or has_one_row_per_id) and sum(map(len, log.identities)) == len(requests) > 0:
        identities = np.concatenate(log.identities)
        if not is_export:  # the tokens must agree, too
            identities ^= (requests["prompt_tokens"].astype(np.int64) << 32) + requests["output_tokens"].astype(np.int64)
        firsts = np.unique(identities, return_index=True)[1]
        log.left_out["that repeat the id and time of another"] = len(requests) - len(firsts)
        requests = requests[np.sort(firsts)]
    requests = in_order(requests)
    traces.refuse_rounded_times(requests["arrival_s"], header[log.arrival_column], form)
    if not is_linked:
        _invent_sessions(requests)
        _share_prompts(requests)
    notes = [f"{count:,} requests {reason} are left out." for reason, count in log.left_out.items() if count]
    if not len(requests) and notes:
        raise ConfigError(f"{path}: has no request that an engine has answered: {' '.join(notes)} Export the token counts, too")
    notes.insert(0, f"Arrivals are read from {header[log.arrival_column]}, as {log.time_unit}.")
    warnings, defects = _missing_load(log.left_out, len(requests))
    unread_warnings, unread_defects = log.unread_cells(len(requests))
    notes += [f"{note}.".replace("trace_format.", "--trace-format ") for note in request_rows.notes()] + log.notes
    warnings += unread_warnings
    defects += unread_defects
    served_names = {_GATEWAY_PREFIX.sub("", name) for name in log.served_names}
    if len(served_names) > 1:
        served = ", ".join(map(repr, sorted(log.served_names)[:10]))
        warnings.append(f"{model!r} is an alias of {served}. If they are not one fleet, choose one of them with --model.")
    elif served_names:
        [model] = served_names
    return History("a request log", model, requests, notes, running=_running(requests), warnings=warnings, defects=defects)


def read(path: str, model: str | None, form: TraceFormat) -> History:
    try:
        with ExitStack() as files:
            if gc.isenabled():
                files.callback(gc.enable)
                gc.disable()  # rows form no cycles, and looking for some would double the time
            text = None if path.endswith(traces.ARRAY_SUFFIX) else traces.open_text(path, files)
            try:
                if text:
                    return _read_table(path, text, replace(form, provider_column=None, round_robin=True), model)
            except ValueError as error:
                assert text is not None
                if isinstance(error, ConfigError) or not load_generators.has_marks(text):
                    raise
    except ConfigError:
        raise
    except MemoryError:
        raise ConfigError(f"{path}: does not fit in memory; {trace_json.SMALLER}") from None
    except (OSError, EOFError, zlib.error, csv.Error, ValueError) as error:
        raise ConfigError(f"{path}: {str(error).replace('trace_format.', '--trace-format ')}") from None
    try:
        return History("a request log", choose_model(path, {}, model), in_order(_requests(traces.load(path))))
    except ValueError as error:
        raise ConfigError(str(error)) from None
