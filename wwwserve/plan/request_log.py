"""Reads a request log of any length in blocks: a trace of docs/traces.md, or LiteLLM's spend logs."""

import csv
import gc
import itertools
import math
import re
import zlib
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import TextIO

import numpy as np

from wwwserve.agents.progress import progress_bar
from wwwserve.conf import ConfigError
from wwwserve.envs import load_generators, trace_dates, trace_json, trace_sessions, traces
from wwwserve.envs.traces import Row, TraceFormat
from wwwserve.plan.history import MAX_TOKENS, REQUEST, History, Requests, choose_model, in_order

_BLOCK = 16_384
_MODEL_COLUMNS = ("model_group", "model", "model_name")
"""The first that a row fills names its model; --model may name any."""
_NO_TOKENS = re.compile(r"(0+([.,]0+)?|null|none|nan|\\n)?", re.IGNORECASE)
_TRUE = {"true", "t", "1", "1.0"}


class _Log:
    """A table that is read from top to bottom."""

    def __init__(self, header: list[str], separator: str, form: TraceFormat, model: str | None) -> None:
        self._header, self._separator, self._form, self._model = header, separator, form, model
        self._first: list[Row] = []  # is read again with each block, so that their times agree
        self.models, self.left_out = Counter[str](), Counter[str]()
        self.turns: list[trace_sessions.Turn] = []  # if hashes link them
        self.time_unit = ""

    def column(self, *names: str | None) -> int | None:
        """The index of the first of these columns that exists. The header of a JSON file grows while it is read."""
        known = [traces.plain_name(name) for name in self._header]
        return next((known.index(plain) for name in names if name and (plain := traces.plain_name(name)) in known), None)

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

    def select(self, rows: list[Row]) -> list[Row]:
        """Keep the rows of the model that an engine has answered."""
        if columns := [index for name in _MODEL_COLUMNS if (index := self.column(name)) is not None]:
            names = list(zip(*(self._cells(rows, index) for index in columns), strict=True))
            for one, count in Counter(names).items():
                if name := self._model if self._model in one else next(filter(None, one), None):
                    self.models[name] += count
            if self._model:
                rows = [row for row, one in zip(rows, names, strict=True) if self._model in one]
                self.left_out["for other models"] += len(names) - len(rows)
        rows = self._without(rows, self.column("cache_hit"), "from the gateway's cache", lambda cell: cell.lower() in _TRUE)
        found = traces.find_columns(self._header, self._form)
        for name in traces.COLUMNS[1:]:
            rows = self._without(rows, found[name], "without prompt or output tokens", _NO_TOKENS.fullmatch)
        return rows

    def parse(self, rows: list[Row]) -> Requests:
        """Read selected rows. AmbiguousError: further rows may decide how."""
        first = self._first or rows[:1]
        values, time_unit, self._form = traces.parse_block(self._header, first + rows, self._separator, self._form)
        self._first, self.time_unit = first, self.time_unit or time_unit
        requests = _requests(values[1:] - (values[0, 0], 0.0, 0.0))
        if (end := self.column("endTime")) is not None and (begin := self.column("startTime")) is not None:
            requests["latency_s"] = [*map(self._seconds_between, self._cells(rows, begin), self._cells(rows, end))]
        if (session := self.column(self._form.session_column, *trace_sessions.SESSION_COLUMNS)) is not None:
            requests["session"] = [hash(name) for name in map(trace_sessions.identifier, self._cells(rows, session))]
            shared = self._cells(rows, self.column("shared_tokens"))
            requests["shared_tokens"] = [min(int(cell), MAX_TOKENS) if cell.isdecimal() else -1 for cell in shared]
        elif (hashes := self.column("hash_ids")) is not None:
            prompts = requests["prompt_tokens"].tolist()
            self.turns += [(0, {"hash_ids": cell}, size) for cell, size in zip(self._cells(rows, hashes), prompts, strict=True)]
        return requests

    def _seconds_between(self, begin: str, end: str) -> float:
        first, last = (trace_dates.parse(text, self._form.date_order or "month_first") for text in (begin, end))
        return (last - first).total_seconds() if first and last and last > first else math.nan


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
    log, blocks = _Log(header, separator, form, model), [np.zeros(0, REQUEST)]
    raw = getattr(getattr(text, "buffer", None), "fileobj", getattr(text, "buffer", text))  # a gzipped file's own position
    with progress_bar("reading", Path(path).stat().st_size if Path(path).exists() else 1) as advance:
        position = 0
        for block in _blocks(log, rows):
            blocks.append(block)
            advance(raw.tell() - position)
            position = raw.tell()
    model = choose_model(path, log.models, model)
    requests = np.concatenate(blocks)
    blocks.clear()
    if len(log.turns) == len(requests) > 0:
        requests["session"], requests["shared_tokens"] = trace_sessions.link(path, log.turns, None, form.block_tokens)[0].T
    requests = in_order(requests)
    if not log.turns:
        _share_prompts(requests)
    notes = [f"{count:,} requests {reason} are left out." for reason, count in log.left_out.items() if count]
    if not len(requests) and notes:
        raise ConfigError(f"{path}: has no request that an engine has answered: {' '.join(notes)} Export the token counts, too")
    return History("a request log", model, requests, [f"Times are read as {log.time_unit}.", *notes])


def read(path: str, model: str | None, form: TraceFormat) -> History:
    try:
        with ExitStack() as files:
            files.callback(gc.enable)
            gc.disable()  # rows form no cycles, and looking for some would double the time
            text = None if path.endswith(traces.ARRAY_SUFFIX) else traces.open_text(path, files)
            try:
                if text:
                    return _read_table(path, text, replace(form, provider_column=None, round_robin=True), model)
            except ValueError as error:
                assert text is not None
                text.seek(0)
                if isinstance(error, ConfigError) or not any(map(load_generators.MARKS.search, text)):
                    raise
    except ConfigError:
        raise
    except (OSError, EOFError, zlib.error, csv.Error, ValueError) as error:
        raise ConfigError(f"{path}: {str(error).replace('trace_format.', '--trace-format ')}") from None
    try:
        return History("a request log", choose_model(path, {}, model), in_order(_requests(traces.load(path))))
    except ValueError as error:
        raise ConfigError(str(error)) from None
