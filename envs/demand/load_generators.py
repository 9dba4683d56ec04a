"""Reads the per-request results of vllm bench serve, AIPerf, GuideLLM and inference-perf."""

import re
from collections.abc import Iterable, Iterator
from typing import Any, TextIO

import numpy as np

START = ("start_time", "request_start_time", "metadata.request_start_ns")
PROMPT = ("prompt_tokens", "metrics.input_sequence_length.value", "info.input_tokens", "info.request_metrics.text.input_tokens")
OUTPUT = ("output_tokens", "metrics.output_sequence_length.value", "info.output_tokens", "info.response_metrics.output_tokens")
_VLLM = ("start_times", "input_lens", "output_lens")
_FIELDS = [(*paths, name) for paths, name in zip((START, PROMPT, OUTPUT), _VLLM, strict=True)]
MARKS = re.compile(r'"(total_input_tokens|input_lens|request_start_ns|benchmarks|start_time)"\s*:')
"""Keys that occur in such results."""


def has_marks(text: TextIO) -> bool:
    text.seek(0)
    return any(map(MARKS.search, iter(lambda: text.read(1 << 22) + text.readline(1 << 22), "")))


def read(documents: Iterable[Any]) -> tuple[np.ndarray, int]:
    """Return the answered requests as a trace that starts at 0, and the number of failed ones; ValueError."""
    rows, failed = [], 0
    for number, record in enumerate((record for document in documents for record in _records(document)), 1):
        if not all(_tokens(number, record)):
            failed += 1
        else:
            rows.append([_field(number, record, paths, least) for paths, least in zip(_FIELDS, (0, 1, 1), strict=True)])
    if not rows:
        raise ValueError(f"holds no answered request, and {failed} failed ones; run the load generator again")
    trace = np.array(sorted(rows, key=lambda row: row[0]))
    trace[:, 0] = np.round(trace[:, 0] - trace[0, 0], 6)
    return trace, failed


def token_counts(documents: Iterable[Any]) -> Iterator[tuple[float, float]]:
    """Yield the prompt and output tokens of each request, which needs no start time; a failed one has a 0."""
    for number, record in enumerate((record for document in documents for record in _records(document, _VLLM[1:])), 1):
        yield _tokens(number, record)


def _tokens(number: int, record: Any) -> tuple[float, float]:
    output = 0.0 if _lookup(record, "error") else _field(number, record, _FIELDS[2], 0)
    return (_field(number, record, _FIELDS[1], 1), output) if output else (0.0, 0.0)


def keys(documents: Iterable[Any]) -> list[str]:
    """Name the keys from which `read` takes start, prompt and output."""
    records = [record for document in documents for record in _records(document)]
    return [next(path for record in records for path in paths if _lookup(record, path) is not None) for paths in _FIELDS]


def time_unit(key: str) -> str:
    return "ns" if key.endswith("_ns") else "s"


def _records(document: Any, vllm_keys: tuple[str, ...] = _VLLM) -> Iterator[Any]:
    if isinstance(document, list):  # inference-perf
        yield from document
    elif isinstance(benchmarks := _lookup(document, "benchmarks"), list):  # GuideLLM
        for benchmark in benchmarks:
            yield from _lookup(benchmark, "requests.successful") or ()
            for status in ("errored", "incomplete"):
                yield from ({"error": status} for _ in _lookup(benchmark, f"requests.{status}") or ())
    elif _lookup(document, "total_input_tokens") is not None or _lookup(document, "input_lens"):  # vLLM
        columns = [document.get(name) for name in vllm_keys]
        if not all(isinstance(column, list) and len(column) == len(columns[0]) for column in columns):
            raise ValueError(f"needs {', '.join(vllm_keys)} of every request; run `vllm bench serve --save-result --save-detailed`")
        yield from (dict(zip(vllm_keys, row, strict=True)) for row in zip(*columns, strict=True))
    else:  # a line of AIPerf
        yield document


def _lookup(value: Any, path: str) -> Any:
    for key in path.split("."):
        value = value.get(key) if isinstance(value, dict) else None
    return value


def _field(number: int, record: Any, paths: tuple[str, ...], least: int) -> float:
    for path in paths:
        if (value := _lookup(record, path)) is not None:
            if not isinstance(value, int | float) or not least <= value < 1e20:
                raise ValueError(f"request {number}: {path} must be a number >= {least}, got {value!r}; correct or remove it")
            return value / (1e9 if time_unit(path) == "ns" else 1.0)
    raise ValueError(f"request {number}: needs one of {', '.join(paths)}; docs/formats.md lists the files that are read")
