"""Reads recorded request traces, and distributes their requests to providers; docs/formats.md describes the files."""

import csv
import gzip
import io
import itertools
import json
import logging
import math
import re
import reprlib
import sys
import zlib
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from functools import lru_cache, partial
from importlib import import_module, resources
from pathlib import Path
from typing import Annotated, Any, Literal, NamedTuple, TextIO

import numpy as np

from wwwserve.envs.demand import load_generators, trace_dates, trace_json, trace_sessions
from wwwserve.envs.demand.trace_formats import TraceFormatName
from wwwserve.envs.demand.trace_json import MAX_ROW_BYTES, row_size_error
from wwwserve.envs.demand.trace_requests import RequestRows, Row
from wwwserve.envs.demand.trace_usage import columns_like
from wwwserve.market.market_config import Range
from wwwserve.text_encoding import AS_WESTERN, is_ordered_by_ascii, restore_names, text_stream

_FOLDER = resources.files("wwwserve.envs.demand") / "data" / "traces"
COLUMNS = ("arrival_s", "prompt_tokens", "output_tokens")
PROVIDER = "provider"
"""Column with the name of the provider, or its index within its group; without it, requests are distributed in turn."""
NAMES = {
    "arrival_s": (
        "arrival_s",
        "arrival_ms",
        "arrival_days",
        "timestamp",
        "arrived_at",
        "arrival_time_us",
        "arrival_time_ns",
        "starttime",
        "start_time",
        "started_at",
        "created",
        "created_at",
    ),
    "prompt_tokens": (
        "prompt_tokens",
        "input_tokens",
        "input_length",
        "contexttokens",
        "request_tokens",
        "num_prefill_tokens",
        "input_toks",
        "context_tokens",
    ),
    "output_tokens": (
        "output_tokens",
        "completion_tokens",
        "output_length",
        "generatedtokens",
        "response_tokens",
        "num_decode_tokens",
        "output_toks",
        "generated_tokens",
    ),
    PROVIDER: (PROVIDER,),
}
"""What public traces and the APIs of engines call the columns, in small letters with _ for spaces; the first one found counts."""
_EXPORT_NAMES = {
    "arrival_s": ("createtime|(request)?createdat|starttimeunixnano", "datacreatedat|responsebodycreated(at)?"),
    "prompt_tokens": (
        "usagedetails(input|prompttokens|inputtokens)",
        "(.*usage(metadata)?|input)?(prompt|input)token(s|count)|.*llmtokencountprompt|usageinput|inputusage",
        "uncachedinputtokens|usageinputtokensnocache",
        "(data)?nativetokensprompt",
        "(data)?tokensprompt|tokensinput|ncontexttokenstotal|metricsprompttokens",
    ),
    "output_tokens": (
        "usagedetails(output|completiontokens|outputtokens)",
        "(.*usage(metadata)?|output)?(completion|output|candidates)token(s|count)|.*llmtokencountcompletion|usageoutput|outputusage",
        "(data)?nativetokenscompletion",
        "(data)?tokenscompletion|tokensoutput|ngeneratedtokenstotal|metricscompletiontokens",
    ),
}
"""Patterns for the letters of the columns of cloud APIs and tracing tools, where a file has none of NAMES."""
_OTHER_USAGE = re.compile(r"tooluseresult|total_token_usage")
"""Claude Code's result of a subagent, and Codex's running total."""
_EXPORTER_COUNTS = {
    "usagedetails_input": "prompt_tokens",
    "usage_details_input": "prompt_tokens",
    "input_inputtokencount": "prompt_tokens",
    "usagedetails_output": "output_tokens",
    "usage_details_output": "output_tokens",
    "output_outputtokencount": "output_tokens",
}
"""Langfuse and Bedrock fill these for every request, while only some rows have a `usage` in their response or metadata."""
SPREADSHEET_ERROR = re.compile(r"#([^\W\d_]/[^\W\d_]|NV|[^a-z\s,;]+[!?])[,;\t]")
"""#N/A, #REF!, #NAME? and their translations, at the beginning of a row; any other line that begins with # is a comment."""
DATE = re.compile(r"\d{4}-")
ZERO = re.compile(r"0+([.,]0+)?([eE][+-]?0+)?")
"""The token count of a failed request."""
_BLOCK = 16_384
"""Rows that are always kept; then the number doubles until they cover an episode."""
ARRAY_SUFFIX = ".npy"
"""Of a trace that NumPy has saved: COLUMNS, then session and shared tokens if it has sessions."""
_PER_SECOND = {"s": 1.0, "ms": 1e3, "us": 1e6, "ns": 1e9}
_UNITS = {"arrival_ms": "ms", "arrival_time_us": "us", "arrival_time_ns": "ns", "arrival_days": "days"}
"""Columns whose names state their unit."""
SPREADSHEET_DAYS = 36_526, 73_051
"""The years 2000 to 2099 as day numbers of a spreadsheet."""
_MAX_UNIX_S = 4.1e9
"""The year 2100. A larger number is a rescaled time, or that of a monotonic clock."""
_MAX_GAP_S = 5.0
"""A log whose mean gap is longer if read in seconds would also be an ordinary one in milliseconds."""
_COARSE_S = 5.0
"""Rounding to this step bunches requests into bursts. Mooncake's traces have a step of 3 s."""
_MIN_BURST = 3
_MIN_BUNCHED = 20
_LOG = logging.getLogger(__name__)
csv.field_size_limit(2**31 - 1)  # logs may hold whole prompts


@dataclass(frozen=True)
class TraceFormat:
    """How to read a trace; what is null is inferred from the file."""

    arrival_column: str | None = None
    prompt_column: str | None = None
    output_column: str | None = None
    provider_column: str | None = None
    session_column: str | None = None
    time_unit: Literal["s", "ms", "us", "ns", "days"] | None = None  # of numbers in the arrival column
    block_tokens: Annotated[int, Range(1, 1_000_000, "tokens")] | None = None  # that one of hash_ids stands for
    date_order: trace_dates.DateOrder | None = None  # of dates such as 05/10/2024
    round_robin: bool = False  # deal the requests in turn, even if the file has a provider column
    format: TraceFormatName | None = None  # whose rules apply to the rows; plain changes none
    exact_times: bool = False  # requests that share a round time, such as a whole minute, really arrive at once

    def __post_init__(self) -> None:
        if self.round_robin and self.provider_column:
            raise ValueError(f"provider_column must be null if round_robin is true, got {self.provider_column}; remove one of them")

    @property
    def columns(self) -> dict[str, str]:
        """The names that are given, by the keys of NAMES."""
        given = self.arrival_column, self.prompt_column, self.output_column, self.provider_column
        return {column: name for column, name in zip(NAMES, given, strict=True) if name}


class _Trace(NamedTuple):
    values: np.ndarray  # COLUMNS, then PROVIDER if the file has it; sorted by arrival
    labels: list[str]  # what the file calls them
    time_unit: str  # and how it is known
    order: np.ndarray  # index of each request in the file
    disorder_s: float = 0.0  # the most by which a request precedes one above it in the file
    providers: tuple[str, ...] = ()  # by index, if the file has names for them
    failed_rows: frozenset[int] = frozenset()  # numbers of the rows that are left out


class _Window(NamedTuple):
    """What an episode plays of a trace."""

    providers: int
    until_s: float

    def is_covered_by(self, trace: _Trace) -> bool:
        values = trace.values
        everyone = values.shape[1] == len(COLUMNS) or len(np.unique(values[:, -1])) >= self.providers
        return everyone and bool(values[-1, 0] - values[0, 0] >= self.until_s + 2.0 * trace.disorder_s)


class _Played(NamedTuple):
    dealt: list[np.ndarray]  # the rows of each provider
    longest_turn: tuple[float, int]  # of a session: its tokens and its row
    last_s: float  # as `last_arrival_s`


class AmbiguousError(ValueError):
    """The rows so far can be read in two ways; later rows may decide."""


class _UnsortedError(Exception):
    """Rows far down in a file may belong to the window, as where two logs are joined."""


class MissingColumnsError(ValueError):
    """No row of a file names the columns that are needed."""


def names() -> list[str]:
    """List the names of the traces in the folder `traces`."""
    return sorted(entry.name[:-4] for entry in _FOLDER.iterdir() if entry.name.endswith(".csv"))


def played_rows(
    path: str, count: int, until_s: float, max_context: float | None = None, form: TraceFormat | None = None
) -> list[np.ndarray]:
    """Distribute the requests of an episode to `count` providers: by the trace's column `provider`, or in turn.

    A file is read once, and summarised on stderr.

    max_context   tokens that a turn may have. If given, sessions are dealt whole, and rows end with session and shared tokens
    returns       as `load`, for each provider
    errors        as `load`; ValueError when the column names others than these providers
    """
    dealt, (tokens, row), _ = _played(path, count, until_s, max_context is not None, form)
    if max_context is not None and tokens > max_context:
        rule = f"must fit the smallest KV cache, {max_context:.0f} tokens, got {tokens:.0f}"
        raise ValueError(f"{path}: row {row}: prompt and answer {rule}; choose larger profiles, or leave the row out")
    return dealt


def last_arrival_s(path: str, count: int, until_s: float, has_sessions: bool, form: TraceFormat | None) -> float:
    """Return the time of a trace's last request, or any time from `until_s` on if the trace lasts that long."""
    return _played(path, count, until_s, has_sessions, form).last_s


def _played(path: str, count: int, until_s: float, has_sessions: bool, form: TraceFormat | None) -> _Played:
    if path.endswith(ARRAY_SUFFIX):  # `plan` writes one for each group of providers, which may all end early
        return _Played(*_array_played(path, count, until_s, has_sessions=has_sessions), until_s)
    status = Path(path).stat() if Path(path).is_file() else None
    version = status and (status.st_ino, status.st_ctime_ns, status.st_size)
    return _read_played(path, count, until_s, form or TraceFormat(), has_sessions, version)


def map_array(path: str | Path) -> np.ndarray:
    """Map an array into memory, and check its shape."""
    try:
        values: np.ndarray = np.load(path, mmap_mode="r")
    except (OSError, ValueError, EOFError) as error:
        raise ValueError(f"{path}: cannot be read: {error}") from None
    if values.dtype != np.float64 or values.shape[1:] not in {(3,), (5,)}:
        raise ValueError(f"{path}: must be float64 with 3 or 5 columns, got {values.dtype} of shape {values.shape}")
    return np.asarray(values)


def _array(path: str | Path) -> np.ndarray:
    """Map an array into memory, and check its rows."""
    values = map_array(path)
    least = np.array([0.0, 1.0, 1.0, 1.0, 0.0])[: values.shape[1]]
    is_valid = ((values >= least) & (values < 1e12)).all(axis=1) & (np.diff(values[:, 0], prepend=0.0) >= 0.0)
    if not is_valid.all():
        rule = f"must be sorted by arrival and have at least the values {least.tolist()}"
        raise ValueError(f"{path}: row {is_valid.argmin() + 1}: {rule}, got {values[is_valid.argmin()].tolist()}; correct the row")
    return values


def _array_played(path: str, count: int, until_s: float, *, has_sessions: bool) -> tuple[list[np.ndarray], tuple[float, int]]:
    """Return the first two fields of `_Played`."""
    values = _array(path)
    values = values[: np.searchsorted(values[:, 0], until_s)]
    if not has_sessions:
        return [values[k::count, :3] for k in range(count)], (0.0, 0)
    if values.shape[1] == len(COLUMNS):
        raise ValueError(f"{path}: needs 5 columns for its sessions, got 3; set sessions: false")
    tokens = np.append(0.0, values[:, 1] + values[:, 2])
    owners = values[:, 3].astype(int) % count
    return [values[owners == k] for k in range(count)], (float(tokens.max()), int(tokens.argmax()))


@lru_cache(maxsize=64)
def _read_played(path: str, count: int, until_s: float, form: TraceFormat, has_sessions: bool, _version: object) -> _Played:
    try:
        trace = _read(path, form, _Window(count, until_s))
    except _UnsortedError:
        trace = _read(path, form)
    _refuse_unknown_order(path, form, trace)
    values = trace.values
    if (first_s := values[0, 0]) >= until_s:
        _LOG.warning(
            "%s: starts at %.12g s, after arrivals_until_s = %g; playing it from its first request", path, first_s, until_s
        )
        values[:, 0] -= first_s
    played = values[:, 0] < until_s
    links, sessions, longest = np.zeros((len(values), 0)), "not read (sessions: false)", (0.0, 0)
    if has_sessions:
        turns = _turns(path, form, trace)
        links, sessions = trace_sessions.link(
            path, turns, form.session_column and plain_name(form.session_column), form.block_tokens
        )
        longest = max(zip(values[played, 1:3].sum(axis=1), (row for row, _, _ in turns), strict=False), default=longest)
    if not _is_shipped(path):
        _report(path, trace, until_s, sessions)
    if has_sessions and not _has_owners(trace, count):
        dealt = [np.hstack([values[:, :3], links])[(links[:, 0] % count == k) & played] for k in range(count)]
    else:
        # each provider keeps a row, even a late one: without rows it would skip random draws, and its episodes would change
        dealt = [mine[: max(1, int(np.searchsorted(mine[:, 0], until_s)))].copy() for mine in _deal(path, count, trace, links)]
    return _Played(dealt, longest, float(values[-1, 0]))


def _refuse_unknown_order(path: str, form: TraceFormat, trace: _Trace) -> None:
    """Providers get their requests in the order of their names, which must not depend on a code page."""
    pairs = [pair for pair in itertools.pairwise(trace.providers) if not is_ordered_by_ascii(*map(_with_padded_numbers, pair))]
    if not pairs:
        return
    unseen = {name for pair in pairs for name in pair}  # in the part of the file that is Unicode
    is_unicode = True
    with ExitStack() as files:
        for line in _lines(open_text(path, files, errors="replace")):
            is_unicode &= "\N{REPLACEMENT CHARACTER}" not in line
            unseen = {name for name in unseen if name not in line and json.dumps(name).lower() not in line.lower()}
            if not unseen:
                return
    if is_unicode:  # and has quoted a name in another way
        return
    first, second = next(pair for pair in pairs if unseen.intersection(pair))
    raise ValueError(
        f"{path}: is not Unicode, so the order of the providers {first!r} and {second!r} depends on a code page "
        "that it does not state; save it as UTF-8, or number the providers"
    )


def _report(path: str, trace: _Trace, until_s: float, sessions: str) -> None:
    """Summarise how a file was read."""
    times = trace.values[:, 0]
    played = int((times < until_s).sum())
    lines = [
        f"{path}: read {len(times)} requests, {times[0]:.6g} to {times[-1]:.6g} s; {played} are played",
        f"columns: {', '.join(f'{name} from {label}' for name, label in zip(NAMES, trace.labels, strict=False))}",
        f"time unit: {trace.time_unit}",
        f"sessions: {sessions}",
    ]
    if trace.disorder_s:
        lines.append(f"sorted: rows were out of order by up to {trace.disorder_s:.6g} s")
    if trace.providers:
        lines.append(f"providers, in order: {', '.join(trace.providers)}")
    sys.stderr.write("\n  ".join(lines) + "\n")


def refuse_rounded_times(times: np.ndarray, label: str, form: TraceFormat) -> None:
    """Refuse arrivals, in s, that rounding has bunched into bursts. The file does not say when they really were."""
    moments, requests = np.unique(times, return_counts=True)
    is_burst = requests >= _MIN_BURST
    if form.exact_times or requests[is_burst].sum() < max(_MIN_BUNCHED, len(times) / 4):
        return
    gaps_s = np.diff(moments[is_burst] if is_burst.sum() > 5 else moments)  # fewer may share a step by chance
    # a spreadsheet's day numbers give minutes with a small error, or steps such as 8.64 s
    step_s = max(np.gcd.reduce(np.rint(gaps_s * per_s).astype(np.int64)) / per_s for per_s in (1, 1000))
    if step_s >= _COARSE_S or len(moments) == 1:
        got = f"times in steps of {step_s:g} s" if step_s else "one time in all rows"
        raise ValueError(
            f"{label} must have times with seconds, got {got}, so that up to {requests.max():,} requests would arrive at once; "
            "export them with seconds and all their digits, or set trace_format.exact_times=true if these bursts are real"
        )


def _turns(path: str, form: TraceFormat, trace: _Trace) -> list[trace_sessions.Turn]:
    with ExitStack() as files:
        text = open_text(path, files)
        try:
            header, table, _ = find_table(text, trace_json.is_json(text), form)
        except ValueError:  # `_read` has accepted the file
            raise ValueError(f"{path}: sessions are not read from a load generator's results; set sessions: false") from None
        requests = RequestRows(header, table, find_columns(header, form), form.format)
        rows = list(itertools.islice((row for row in requests if row[0] not in trace.failed_rows), len(trace.order)))
    columns = [plain_name(restore_names(name, [form.session_column])) for name in header]
    return [
        (rows[i][0], dict(zip(columns, map(str.strip, rows[i][1]), strict=False)), int(prompt))
        for i, prompt in zip(trace.order, trace.values[:, 1], strict=True)
    ]


def _has_owners(trace: _Trace, count: int) -> bool:
    """Whether the file assigns requests to providers; one name in all rows, such as that of a vendor, does not."""
    return trace.values.shape[1] > len(COLUMNS) and (len(trace.providers) != 1 or count == 1)


def _deal(path: str | Path, count: int, trace: _Trace, *more: np.ndarray) -> list[np.ndarray]:
    """Distribute the COLUMNS of a trace, followed by `more` columns."""
    rows = np.hstack([trace.values[:, :3], *more])
    if not _has_owners(trace, count):
        return [rows[k::count] for k in range(count)]
    owners, whose = np.unique(trace.values[:, 3].astype(int), return_inverse=True)
    if len(owners) != count:
        got = reprlib.repr(list(trace.providers) or owners.tolist())
        advice = f"set the group's count to {len(owners)}, or trace_format.round_robin to true"
        raise ValueError(f"{path}: column {PROVIDER} must have {count} different values, one per provider, got {got}; {advice}")
    return [rows[whose == k] for k in range(count)]


def load(path: str | Path) -> np.ndarray:
    """Read a trace.

    path      a name of `names`, or a file of one of the forms in docs/formats.md
    returns   (requests, 3) float64: arrival (s, not falling), prompt tokens, output tokens (>= 1)
    errors    ValueError naming file, row, column, rule and value
    """
    return _read(path, TraceFormat()).values[:, :3]


def _read(path: str | Path, form: TraceFormat, window: _Window | None = None) -> _Trace:
    """Read a trace as `load` does. The rows after a `window` may be left out."""
    if str(path).endswith(ARRAY_SUFFIX):
        values = np.array(_array(path)[:, :3])
        return _Trace(values, list(COLUMNS), "s", np.arange(len(values)))
    source = f"envs/demand/data/traces/{path}.csv" if _is_shipped(path) else str(path)
    with naming_errors(source), ExitStack() as files:
        text = open_text(path, files)
        is_json = trace_json.is_json(text)
        try:
            header, rows, separator = find_table(text, is_json, form)
        except ValueError as error:
            if not is_json or not load_generators.has_marks(text):
                raise
            if replace(form, format=None) != TraceFormat():
                raise ValueError(f"{error}. For a load generator's results, remove trace_format") from None
        else:
            requests = RequestRows(header, rows, find_columns(header, form), form.format)
            trace = _parse(header, iter(requests), separator, form, window, is_failed=partial(_has_failed, requests))
            refuse_rounded_times(trace.values[:, 0], trace.labels[0], form)
            for note in requests.notes():
                _LOG.warning("%s: %s", source, note)
            _warn_of_failed(source, len(trace.failed_rows), len(trace.values))
            return trace
        documents = list(trace_json.documents(text))
        values, failed = load_generators.read(documents)
        _warn_of_failed(source, failed, len(values))
        labels = load_generators.keys(documents)
        time_unit = f"{load_generators.time_unit(labels[0])} (inferred from the load generator's keys)"
        return _Trace(values, labels, time_unit, np.arange(len(values)))


@contextmanager
def naming_errors(source: str | Path) -> Iterator[None]:
    """Raise the errors of reading a file as a ValueError that begins with its name."""
    try:
        yield
    except (OSError, EOFError, zlib.error) as error:
        raise ValueError(f"{source}: cannot be read: {error}") from None
    except MemoryError:
        raise ValueError(f"{source}: does not fit in memory; {trace_json.SMALLER}") from None
    except (ValueError, csv.Error) as error:
        raise ValueError(f"{source}: {error}") from None


def _has_failed(requests: RequestRows, tokens: str) -> bool:
    """A vendor's export may omit the counts of a failed request. In any other trace, that is an error."""
    return bool(ZERO.fullmatch(tokens) if tokens else requests.rules)


def _warn_of_failed(source: str, failed: int, answered: int) -> None:
    if failed:
        _LOG.warning("%s: %d of %d requests have no answer and are left out", source, failed, failed + answered)


def _parse(
    header: list[str],
    rows: Iterator[Row],
    separator: str,
    form: TraceFormat,
    window: _Window | None,
    *,
    is_failed: Callable[[str], bool] | None = None,
) -> _Trace:
    found = find_columns(header, form)
    labels = [header[i].strip() for i in found.values()]
    table: list[Row] = []
    failed: set[int] = set()

    def answered() -> Iterator[Row]:
        for number, row in rows:
            cells = pick_cells(number, row, len(header), found)
            if is_failed and (is_failed(cells[1]) or is_failed(cells[2])):
                failed.add(number)
            else:
                yield number, cells

    while True:
        wanted = max(_BLOCK, 2 * len(table))
        table += itertools.islice(answered(), wanted - len(table) if window else None)
        if not table:
            cause = f"answered request, and {len(failed)} with 0 tokens; export the token counts, too" if failed else "request"
            raise ValueError(f"holds no {cause}")
        if late := [header[i] for i in find_columns(header, form).values() if i not in found.values()]:
            raise ValueError(f"row {table[0][0]}: lacks {late[0]}, which later rows have; give it in every row or in none")
        try:
            numbered, providers = _number_providers(table)
            values = parse_values(numbered, labels, separator)
            values[:, 0], time_unit = _seconds(table, values[:, 0], labels[0], header, form)
        except AmbiguousError:
            if len(table) != wanted:
                raise
        else:
            order = np.argsort(values[:, 0], kind="stable")
            disorder_s = float((np.maximum.accumulate(values[:, 0]) - values[:, 0]).max())
            trace = _Trace(values[order], labels, time_unit, order, disorder_s, providers, frozenset(failed))
            if window is None or len(table) != wanted:
                return trace
            if window.is_covered_by(trace):
                _check_rest(window.until_s, table[order[0]], answered(), labels[0], separator, _settled(form, time_unit))
                return trace


def _check_rest(until_s: float, first: Row, rest: Iterator[Row], label: str, separator: str, form: TraceFormat) -> None:
    """Read only the times of the remaining rows, in bounded memory. Raises _UnsortedError if one may precede `until_s`."""
    while block := list(itertools.islice(rest, _BLOCK)):
        if not _are_after(until_s, [first, *block], label, separator, form):
            raise _UnsortedError


def _are_after(until_s: float, rows: list[Row], label: str, separator: str, form: TraceFormat) -> bool:
    """Whether all other rows surely arrive at least so long after the first."""
    table = [(number, [cells[0], "1", "1"]) for number, cells in rows]
    try:
        numbers = parse_values(table, [label, *COLUMNS[1:]], separator)[:, 0]
        times, _ = _seconds(table, numbers, label, [], form)
    except AmbiguousError:
        orders = () if form.date_order else trace_dates.ORDERS
        return bool(orders) and all(_are_after(until_s, rows, label, separator, replace(form, date_order=one)) for one in orders)
    except ValueError:
        return False
    return bool(times[1:].min() - times[0] >= until_s)


def _settled(form: TraceFormat, time_unit: str) -> TraceFormat:
    """Return the format in which further rows read as those did whose times `time_unit` describes."""
    unit = re.search(r"\b(s|ms|us|ns|days) \(", time_unit)
    order = next((order for order in trace_dates.ORDERS if order in time_unit), form.date_order)
    settled: dict[str, Any] = {"time_unit": unit[1] if unit else form.time_unit, "date_order": order}
    return replace(form, **settled)


def parse_block(header: list[str], rows: list[Row], separator: str, form: TraceFormat) -> tuple[np.ndarray, str, TraceFormat]:
    """Read some rows of a table that `find_table` has found.

    returns   COLUMNS in the order of the rows; how the times were read; and the format in which further rows read the same
    errors    ValueError naming the row; AmbiguousError if more rows may help
    """
    trace = _parse(header, iter(rows), separator, form, None)
    return trace.values[trace.order.argsort(), :3], trace.time_unit, _settled(form, trace.time_unit)


def _number_providers(table: list[Row]) -> tuple[list[Row], tuple[str, ...]]:
    """Replace the names in the provider column by indices, in natural order: gpu2 precedes gpu10. Also returns the names."""
    if len(table[0][1]) == len(COLUMNS):
        return table, ()
    if not any(row[-1] for _, row in table):
        return [(number, [*row[:-1], "0"]) for number, row in table], ("(empty)",)
    found = {name for _, row in table for name in row[len(COLUMNS) :] if name and not SPREADSHEET_ERROR.match(f"{name},")}
    if all(re.fullmatch(r"[+-]?\d+([.,]\d*)?([eE][+-]?\d+)?", name) for name in found):
        return table, ()
    providers = tuple(sorted(found, key=lambda name: (_with_padded_numbers(name), name)))
    indices = {name: str(index) for index, name in enumerate(providers)}
    for number, row in table:
        if row[-1] not in indices:
            raise ValueError(f"row {number}: {PROVIDER} must be a name, got {row[-1]!r}; correct the row or leave it out")
    return [(number, [*row[:-1], indices[row[-1]]]) for number, row in table], providers


def _with_padded_numbers(name: str) -> str:
    return re.sub(r"\d+", lambda digits: digits[0].zfill(20), name)


def _is_shipped(path: str | Path) -> bool:
    return str(path) in names() and not Path(path).is_file()


def open_text(path: str | Path, files: ExitStack, errors: str = AS_WESTERN) -> TextIO:
    """Open a shipped trace or a file, which may be packed by gzip, be a parquet table, and be in any usual encoding."""
    file = _FOLDER / f"{path}.csv" if _is_shipped(path) else Path(path)
    if not file.is_file():
        raise ValueError(
            f"no such trace; give one of {', '.join(names())}, or the path of a file with columns {', '.join(COLUMNS)}"
        )
    data: Any = files.enter_context(file.open("rb"))
    if data.peek(2).startswith(b"\x1f\x8b"):
        data = files.enter_context(gzip.GzipFile(fileobj=data))
    head = data.peek(4)
    if head.startswith(b"PK"):
        raise ValueError("is a workbook or a zip archive; save its table as CSV")
    if head.startswith(b"PAR1"):
        try:
            return io.StringIO(import_module("pandas").read_parquet(io.BytesIO(data.read())).to_csv(index=False))
        except ImportError as error:
            raise ValueError(
                f"a parquet file needs pandas and pyarrow (pip install pandas pyarrow), or save it as CSV: {error}"
            ) from None
    return files.enter_context(text_stream(data, errors))


def _lines(text: TextIO) -> Iterator[str]:
    """Lines from the start of a file, which is rewound when the first one is asked for."""
    text.seek(0)
    yield from iter(partial(text.readline, MAX_ROW_BYTES + 1), "")


def find_table(
    text: TextIO, is_json: bool, form: TraceFormat, columns: tuple[str, ...] = COLUMNS
) -> tuple[list[str], Iterator[Row], str]:
    """Find the row that names the columns, below a title if there is one; returns it, the rows below, and the separator."""
    needed = dict(zip(columns, columns, strict=True)) | form.columns
    best: dict[str, int] = {}
    for header, rows, separator in _possible_tables(text, is_json, lambda keys: find_columns(keys, form).keys() >= set(columns)):
        found = find_columns(header, form)
        if found.keys() >= needed.keys():
            return header, rows, separator
        best = max(best, found, key=len)
    missing = ", ".join(name for column, name in needed.items() if column not in best)
    raise MissingColumnsError(
        f"needs the columns {', '.join(needed.values())}; {missing} missing; name the file's columns in trace_format"
    )


def _possible_tables(
    text: TextIO, is_json: bool, has_columns: Callable[[list[str]], bool]
) -> Iterator[tuple[list[str], Iterator[Row], str]]:
    """Try each of the first rows as the header, and then the keys of the objects in the cells."""

    def read(separator: str) -> Iterator[Row]:
        return trace_json.rows(text, has_columns) if is_json else csv_rows(_lines(text), separator)

    separators = "," if is_json else ",;\t"
    for separator in separators:
        rows = read(separator)
        for _, header in itertools.islice(rows, 100):
            if not is_json and "usageDetails" in header:  # Langfuse's flat inputUsage omits cache_read_input_tokens
                nested = trace_json.with_nested_columns(header, _without_header(header, rows))
                yield next(nested)[1], nested, separator
                break
            yield header, _without_header(header, rows), separator
    for separator in separators:
        rows = read(separator)
        for _, header in itertools.islice(rows, 1):
            nested = trace_json.with_nested_columns(header, _without_header(header, rows))
            yield next(nested)[1], nested, separator


def _without_header(header: list[str], rows: Iterator[Row]) -> Iterator[Row]:
    """Joined files repeat their header, perhaps with a byte order mark."""
    repeats = header.copy(), [f"\ufeff{header[0]}", *header[1:]] if header else []
    return (row for row in rows if row[1] not in repeats)


def csv_rows(lines: Iterable[str], separator: str) -> Iterator[Row]:
    """Rows of a CSV file that are neither blank nor comments."""
    row_bytes = 0  # so far; above 0, a line continues a quoted cell

    def uncommented() -> Iterator[str]:
        nonlocal row_bytes
        for line in lines:
            is_comment = not row_bytes and line.startswith("#") and not SPREADSHEET_ERROR.match(line)
            row_bytes += len(line)
            if row_bytes > MAX_ROW_BYTES:
                raise row_size_error(reader.line_num + 1)
            yield "\n" if is_comment else line

    reader = csv.reader(uncommented(), delimiter=separator)
    for row in reader:
        row_bytes = 0
        if "".join(row).strip():
            yield reader.line_num, row


def find_columns(header: list[str], form: TraceFormat) -> dict[str, int]:
    """Find COLUMNS and PROVIDER in a row; where all have their exact names, capitals and public traces don't matter."""
    given = form.columns
    if not all(map(str.isascii, given.values())):
        header = [restore_names(name, given.values()) for name in header]
    if not {*COLUMNS, *given.values()} <= set(header):
        header, given = [plain_name(name) for name in header], {column: plain_name(name) for column, name in given.items()}
    index = {name: i for i, name in enumerate(header)}
    own = ["" if _OTHER_USAGE.search(name) else name for name in header]
    nested = {name.rpartition("usage_")[2]: i for i, name in enumerate(own) if "usage_" in name}  # usage.prompt_tokens
    nested |= {column: index[name] for name, column in _EXPORTER_COUNTS.items() if name in index and column not in given}
    aliases = NAMES | {column: (name,) for column, name in given.items()}
    found = {}
    for column, known in aliases.items():
        matches = [columns[name] for columns in (index, nested) for name in known if name in columns]
        if not matches and column not in given:
            matches = columns_like(own, *_EXPORT_NAMES.get(column, ()))
        if matches and not (column == PROVIDER and form.round_robin):
            found[column] = matches[0]
    return found


@lru_cache(maxsize=1024)
def plain_name(name: str) -> str:
    """Write a name in small letters, with _ for all that stands between words."""
    return re.sub(r"\W+", "_", name.strip().lower()).strip("_")


def pick_cells(number: int, row: list[str], width: int, found: dict[str, int]) -> list[str]:
    """Return the cells of the columns that were found; a row that ends early has empty ones."""
    if len(row) > width and any(re.fullmatch(r"\s*\d[\d.]*\s*", cell) for cell in row[width:]):
        raise ValueError(
            f"row {number}: has {len(row)} cells, and the header {width}; put a number with a comma into quotes, "
            "or separate the columns by semicolons"
        )
    return [row[i].strip() if i < len(row) else "" for i in found.values()]


def parse_values(table: list[Row], labels: list[str], separator: str) -> np.ndarray:
    """Read all numbers; what decimal commas, points and separated thousands mean is what fits the whole file."""
    cells = [row for _, row in table]
    if is_date(cells[0][0]):
        cells = [["0", *row[1:]] for row in cells]  # _seconds reads them
    try:
        readings = [np.fromiter(map(float, itertools.chain.from_iterable(cells)), float).reshape(len(cells), -1)]
    except ValueError:
        readings = []
    if separator != "," or not readings:
        readings = [np.array([[parse_number(cell, mark) for cell in row] for row in cells]) for mark in ".,"]
    elif (readings[0][:, 1:] != np.trunc(readings[0][:, 1:])).any():  # 1.150 tokens may be 1150
        readings.append(np.array([[parse_number(cell, ",") for cell in row] for row in cells]))
    fits = [values for values in readings if not np.isnan(values).any()]
    fits = [values for values in fits if (values[:, 1:] == np.trunc(values[:, 1:])).all()] or fits  # tokens are whole
    if len(fits) == 2 and (fits[0] != fits[1]).any():
        i, k = np.argwhere(fits[0] != fits[1])[0]
        less, more = sorted(float(values[i, k]) for values in fits)
        raise AmbiguousError(
            f"row {table[i][0]}: {labels[k]} can be {less:.12g} or {more:.12g}, got {cells[i][k]!r}; write {more:.12g}, "
            f"or separate the columns by commas and write {less:.12g}"
        )
    values = fits[0] if fits else max(readings, key=lambda one: int(np.isnan(one).argmax()))  # the one that fits more rows
    least, most = np.array([0.0, 1.0, 1.0, 0.0])[: len(labels)], np.array([1e20, 1e12, 1e12, 1e12])[: len(labels)]
    for i, k in np.argwhere(~((values >= least) & (values < most)))[:1]:
        rule = f"a number >= {least[k]:g}{'' if k else ' or a date such as 2024-05-10 09:30:00'}"
        raise ValueError(f"row {table[i][0]}: {labels[k]} must be {rule}, got {cells[i][k]!r}; correct the row or leave it out")
    return values


def parse_number(cell: str, mark: str) -> float:
    """Read a number with this decimal mark and, perhaps, separated thousands; NaN: it is none."""
    thousands = rf"[{'.,'.replace(mark, '')}\s'\u2019]"
    if re.fullmatch(rf"(\d+|[1-9]\d{{0,2}}({thousands}\d{{3}})+)([{mark}]\d+)?([eE][+-]?\d+)?", cell):
        return float(re.sub(thousands, "", cell).replace(mark, "."))
    return math.nan


def _seconds(table: list[Row], times: np.ndarray, label: str, header: list[str], form: TraceFormat) -> tuple[np.ndarray, str]:
    """Return arrivals in seconds, and how they were read. Dates, days and Unix times count from the first request."""
    if is_date(table[0][1][0]):
        return _seconds_of_dates(table, label, form.date_order)
    unit, reason = (form.time_unit, "set by trace_format") if form.time_unit else _infer_unit(table, times, label, header)
    first = times.min()
    if unit == "days":
        return np.round((times - first) * 86_400.0, 4), f"{unit} ({reason})"
    if times[0] >= 1e9 * _PER_SECOND[unit] and times.max() > 100.0 * first:
        (number, row), (other, other_row) = table[int(times.argmin())], table[int(times.argmax())]
        got = f"{row[0]!r}, and {other_row[0]!r} in row {other}"
        raise ValueError(f"row {number}: {label} must have one unit in all rows, got {got}; convert or remove some of them")
    if first >= 1e9 * _PER_SECOND[unit]:
        return np.round((times - first) / _PER_SECOND[unit], 6), f"Unix time in {unit} ({reason})"
    return times / _PER_SECOND[unit], f"{unit} ({reason})"


def _infer_unit(table: list[Row], times: np.ndarray, label: str, header: list[str]) -> tuple[str, str]:
    """Return the unit of arrival times, and the reason for it."""
    first, name, others = float(times[0]), plain_name(label), {plain_name(other) for other in header}
    is_whole, is_neutral = not (times % 1.0).any(), name not in {"arrival_s", "arrived_at"}
    if name in _UNITS:
        return _UNITS[name], "inferred from the column's name"
    if first >= 1e9:
        unit = list(_PER_SECOND)[int(math.log10(first)) // 3 - 3]
        if first < _MAX_UNIX_S * _PER_SECOND[unit]:
            return unit, "inferred from the size of the numbers"
        if is_neutral:
            raise ValueError(f"row {table[0][0]}: {label} is no Unix time, got {table[0][1][0]!r}; set trace_format.time_unit")
    if name == "timestamp" and "hash_ids" in others and is_whole:
        return "ms", "inferred from integers beside hash_ids, as in Mooncake"
    if (
        SPREADSHEET_DAYS[0] <= first < SPREADSHEET_DAYS[1]
        and not is_whole
        and (is_neutral or np.ptp(times) < 0.01 * (len(times) - 1))
    ):
        raise ValueError(
            f"row {table[0][0]}: {label} can be seconds or a spreadsheet's day number, got {table[0][1][0]!r}; "
            "call the column arrival_days, or set trace_format.time_unit"
        )
    if not is_neutral:
        return "s", "inferred from the column's name"
    if name == "timestamp" and "request_tokens" in others:
        return "s", "inferred from the columns of BurstGPT"
    is_sparse = np.ptp(times) > _MAX_GAP_S * max(len(times), 300)
    if name != "timestamp" or (is_whole and times.any()) or is_sparse:
        number, row = table[int(times.argmax())]
        raise AmbiguousError(
            f"row {number}: {label} can be in seconds or milliseconds, got {row[0]!r}; "
            "call the column arrival_s or arrival_ms, or set trace_format.time_unit"
        )
    return "s", "inferred from the fractions"


def is_date(cell: str) -> bool:
    return bool(DATE.match(cell)) or trace_dates.is_date(cell)


def _seconds_of_dates(table: list[Row], label: str, order: trace_dates.DateOrder | None) -> tuple[np.ndarray, str]:
    """Read dates in the order of day and month that fits all rows; both orders may fit if they give the same arrivals."""
    first = table[0][1][0]
    readings, misfits = {}, []
    for one in [order] if order else trace_dates.possible_orders(first):
        parsed = [trace_dates.parse(row[0], one) for _, row in table]
        if None in parsed:
            misfits.append(table[parsed.index(None)])
            continue
        dates = [date for date in parsed if date]
        start = min(dates)
        readings[one] = np.array([(date - start).total_seconds() for date in dates])
    if not readings:
        number, row = max(misfits)
        example = "2024-05-10 09:30:00" if order is None else f"2024-05-10 09:30:00, or one with the {order.replace('_', ' ')}"
        raise ValueError(f"row {number}: {label} must be a date such as {example}, got {row[0]!r}; correct the row or leave it out")
    (chosen, times), *others = readings.items()
    if any((other != times).any() for _, other in others):
        raise AmbiguousError(
            f"row {table[0][0]}: {label} can begin with the day or the month, got {first!r}; "
            "set trace_format.date_order to day_first or month_first"
        )
    if DATE.match(first):
        return times, "ISO dates (UTC by default)"
    is_ordered = not others and not first[:4].isdecimal()
    return times, f"dates ({chosen}, UTC by default)" if is_ordered else "dates (UTC by default)"
