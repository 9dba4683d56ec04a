"""Request lengths as quantile tables: shipped in the folder `lengths`, read from a request log, or fitted to four numbers."""

import os
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache
from importlib import resources
from pathlib import Path
from statistics import NormalDist
from typing import Annotated

import numpy as np

from wwwserve.conf import suggest, validate
from wwwserve.envs.demand import trace_lengths, traces
from wwwserve.envs.demand.trace_formats import TraceFormatName
from wwwserve.envs.demand.trace_lengths import MAX_TOKENS, SHARES
from wwwserve.market.market_config import Range

FOLDER = resources.files("wwwserve.envs.demand") / "data" / "lengths"
Tokens = Annotated[float, Range(1.0, MAX_TOKENS, "tokens")]
_NUMBERS = ("prompt_median", "prompt_p95", "output_median", "output_p95")


@dataclass(frozen=True)
class StoredLog:
    """What a run has read from a request log, and stores in its place. You need not write these keys."""

    name: str  # name of the log's file
    columns: tuple[str, str]  # columns from which the tokens of prompts and answers were read
    requests: int  # number of requests with an answer
    left_out: int  # rows without prompt or output tokens
    prompt_quantiles: tuple[Tokens, ...]  # prompt tokens at fixed shares of the requests
    output_quantiles: tuple[Tokens, ...]  # output tokens at the same shares

    def __post_init__(self) -> None:
        for key in ("prompt_quantiles", "output_quantiles"):
            tokens = list(getattr(self, key))
            if len(tokens) != len(SHARES) or tokens != sorted(tokens):
                raise ValueError(f"{key} must be {len(SHARES)} sorted numbers, got {tokens}; set lengths to the log again")


@dataclass(frozen=True)
class Lengths:
    """Your own lengths: four numbers, or a request log."""

    prompt_median: Tokens | None = None  # median tokens of a prompt, in a lognormal distribution
    prompt_p95: Tokens | None = None  # 95th percentile of a prompt's tokens
    output_median: Tokens | None = None  # median tokens of an answer, before max_tokens cuts it
    output_p95: Tokens | None = None  # 95th percentile of an answer's tokens; it may exceed max_tokens
    log: str | None = None  # a file in any format of traces; `lengths: FILE` is short for it
    prompt_column: str | None = None  # the log's column of prompt tokens; null = found by its name
    output_column: str | None = None  # the log's column of output tokens; null = found by its name
    stored: StoredLog | None = None
    format: TraceFormatName | None = None  # whose rules apply to the log's rows; null = found by its signature

    def __post_init__(self) -> None:
        stated = [key for key in _NUMBERS if getattr(self, key) is not None]
        if self.log is not None:
            if stated:
                raise ValueError(f"log must be null where {stated[0]} is set, got {self.log}; set the log or the numbers to null")
            return
        if self.prompt_column or self.output_column or self.format:
            raise ValueError("log is missing; name the file that prompt_column, output_column and format describe")
        if self.stored and not stated:
            return
        for key in _NUMBERS:
            if key not in stated:
                raise ValueError(f"{key} is missing; give all of {', '.join(_NUMBERS)}, or a log")
        for part in ("prompt", "output"):
            median, p95 = getattr(self, f"{part}_median"), getattr(self, f"{part}_p95")
            if p95 < median:
                raise ValueError(f"{part}_p95 must be >= {part}_median = {median:g}, got {p95:g}; check their order")
        object.__setattr__(self, "stored", None)  # numbers override the log of a stored scenario


def names() -> list[str]:
    """List the shipped tables, in alphabetical order."""
    return sorted(entry.name[:-4] for entry in FOLDER.iterdir() if entry.name.endswith(".csv"))


def resolve(given: str | Path | Mapping[str, object] | Lengths) -> str | Lengths:
    """Return the setting `lengths` in a form that needs no file of the user's.

    errors   ValueError that begins with the key
    """
    if isinstance(given, str) and given in names():
        return given
    if isinstance(given, Mapping):
        given = validate(Lengths, dict(given), "lengths.{}".format)
    if not isinstance(given, Lengths):
        given = Lengths(log=str(given))
    if given.log is None:
        return given
    path = Path(os.path.expanduser(given.log))  # noqa: PTH111 - never raises
    if not os.path.isfile(path) and given.log not in traces.names():  # noqa: PTH113 - never raises
        if path.suffix or path.parent.name:
            advice = "correct the path, or use what a run has stored with env=RUN/config.yaml or env=POLICY/card.yaml"
            raise ValueError(f"lengths names no file: {given.log}; {advice}")
        raise ValueError(f"lengths names no length table: {given.log}; {suggest(given.log, names())}")
    try:
        summary = trace_lengths.summarize(path, given.prompt_column, given.output_column, given.format)
    except ValueError as error:
        raise ValueError(f"lengths cannot be used: {error}") from None
    return Lengths(stored=StoredLog(path.name, *summary))


def load(name: str | Lengths) -> np.ndarray:
    """Return the table of a name in `names`, or of resolved lengths.

    returns   (rows, 3) float64: p (share of requests, from 0 to 1, rising), prompt tokens, output tokens (quantiles, >= 1)
    """
    if isinstance(name, str):
        return _read(name).copy()
    if name.stored:
        return np.column_stack([SHARES, name.stored.prompt_quantiles, name.stored.output_quantiles])
    numbers = [getattr(name, key) for key in _NUMBERS]
    return np.column_stack([SHARES, _lognormal(*numbers[:2]), _lognormal(*numbers[2:])])


def played_table(lengths: str | Lengths, max_tokens: int) -> np.ndarray:
    """Return the table for the simulator, which rounds its draws down and computes capacity from the table's means."""
    table = load(lengths)
    if isinstance(lengths, Lengths):
        table[:, 1:] += 0.5
        table[:, 2] = np.minimum(table[:, 2], max_tokens)
    return table


def describe(lengths: Lengths) -> str:
    source = "lognormal, as stated"
    if log := lengths.stored:
        source = f"{log.requests:,} requests of {log.name} ({', '.join(log.columns)})"
        if log.left_out:
            source += f", leaving out {log.left_out:,} rows without prompt or output tokens"
    prompts, outputs = ("median {:.0f}, p95 {:.0f}".format(*median_and_p95(tokens)) for tokens in load(lengths).T[1:])
    omitted = "drawn independently, without their correlation or changes over time"
    return f"{source}; prompt tokens: {prompts}; output tokens: {outputs}; {omitted}"


def median_and_p95(quantiles: np.ndarray) -> np.ndarray:
    return np.asarray(np.interp([0.5, 0.95], SHARES, quantiles))


def _lognormal(median: float, p95: float) -> np.ndarray:
    z_score = NormalDist().inv_cdf
    exponents = [z_score(share) / z_score(0.95) for share in np.clip(SHARES, 1e-5, 1.0 - 1e-5)]
    return np.asarray(np.clip(median * np.power(p95 / median, exponents), 1.0, MAX_TOKENS).round(3))


@cache
def _read(name: str) -> np.ndarray:
    lines = (FOLDER / f"{name}.csv").read_text(encoding="utf-8").splitlines()
    _header, *rows = (line for line in lines if not line.startswith("#"))
    return np.loadtxt(rows, delimiter=",")
