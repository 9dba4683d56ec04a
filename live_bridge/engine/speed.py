"""Fits the costs of a serving profile to requests that an engine has served. Uses no clock and no file.

A request's time in the engine is modelled as in market/engine_model.py: prompts are read one after the other, and then each token
takes one iteration of the batch, plus the prompts of later requests. Starts, ends and sizes suffice, so requests that are not
streamed count, too. The first token of a stream separates the cost of prefill from that of decoding.
"""

from collections.abc import Sequence
from dataclasses import replace
from itertools import chain
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from wwwserve.market.profile import MAX_BATCH, EngineProfile

Floats = NDArray[np.float64]

COSTS = {
    "weight_read_s": 0, "compute_fixed_s": 0, "prefill_fixed_s": 0, "token_s": 1, "prefill_attention_s": 1,
    "kv_read_s": 2, "sequence_s": 3, "http_overhead_s": 4,
}  # fmt: skip
"""Each cost, and which of the fitted factors scales it."""
_OF_FIRST_TOKEN = [COSTS["token_s"], COSTS["http_overhead_s"]]
PRIOR = np.linalg.inv(np.diag([0.5, 0.7, 0.7, 1.5, 1.0]) ** 2 + np.pad(np.full((4, 4), 4.0), (0, 1)))
"""Precision of the logarithms of the factors: GPUs differ far more in all costs together than in their proportions."""
NOISE = 0.15
"""Relative error of a request beyond which it counts less: its prompt may have been cached, or its client slow."""
INDEPENDENT = 50
"""Requests of a batch share their errors, so any number of them counts as at most this many."""
TOLERANCE = 0.05
"""A measured profile stays while a fit changes its latencies by less. Otherwise noise would keep reordering equal engines."""
CACHED_SHARE = 1 / 3
"""A prompt of which more is cached teaches nothing about prefill: a small error in its hits is a large one in the rest."""
CHANGES = ((1, 45.0, -0.5, np.inf), (3, 20.0, -0.6, 0.6), (6, 20.0, -0.25, 0.25), (40, 120.0, -0.08, 0.08))
"""The speed has changed if, of at least so many answers and seconds, three quarters have errors below, or above, these limits.

One answer can show a recovery, but no slowdown: its client may have read slowly.
"""
STEPS, DELTA = 8, 1e-3


class Measured(NamedTuple):
    """A request in the engine. One that is not whole only counts as load on the others."""

    start_s: float
    end_s: float
    prompt_tokens: int
    output_tokens: int
    is_whole: bool  # its time is that of its tokens
    first_s: float = 0.0  # time of the first token of a stream; 0 = unknown
    cached_tokens: int = 0  # reported or believed to need no prefill
    is_cache_assumed: bool = False  # `cached_tokens` are those of the turn before, which the engine may have dropped
    is_rough: bool = False  # its steps are estimated, so it teaches only where no exact answer does

    def split(self, choices: int, samples: int) -> list[Measured]:
        """Return one for each sequence that the engine runs; the `samples` of a prompt share its prefill.

        Only the last prompt has the time of the whole request, so the others count as load.
        """
        if choices == 1:
            return [self]
        prompt = self.prompt_tokens * samples // choices
        first = self._replace(prompt_tokens=prompt, output_tokens=self.output_tokens // choices, is_whole=False)
        further = first._replace(cached_tokens=prompt, is_cache_assumed=False)
        sequences = [further if index % samples else first for index in range(min(choices, MAX_BATCH))]
        if self.is_whole and samples <= choices <= MAX_BATCH:
            sequences[-samples] = first._replace(is_whole=True)
        return sequences


START, END, PROMPT, OUTPUT, WHOLE, FIRST, CACHED, CACHE_ASSUMED, ROUGH = range(len(Measured._fields))
"""The columns of `as_rows`."""


def as_rows(served: Sequence[Measured] | Floats) -> Floats:
    """Return an array with the columns of Measured, in the order of starts."""
    if isinstance(served, np.ndarray):
        values = np.pad(served, ((0, 0), (0, len(Measured._fields) - served.shape[1])))
    else:
        values = np.fromiter(chain.from_iterable(served), np.float64)
    rows = values.reshape(-1, len(Measured._fields))
    rows[:, CACHED] = np.minimum(rows[:, CACHED], rows[:, PROMPT])
    return rows[np.argsort(rows[:, 0], kind="stable")]


class Timeline:
    """Requests that have shared an engine. `known` marks the complete answers among them that started at `since_s` or later."""

    def __init__(self, rows: Floats, since_s: float) -> None:
        self._rows = rows
        start, end, prompt, output, whole, first, cached, _, _ = rows.T
        known = self.known = (whole > 0.0) & (output > 0.0) & (start >= since_s)
        span = self.span = np.maximum(end - start, 1e-4)
        self.is_cached = cached > CACHED_SHARE * prompt
        # behind another prompt, a stream may wait for a place
        self.streamed = known & ~self.is_cached & (first > start) & (_latest_before(first) <= start)
        paced = np.minimum(span / np.median(span[known] / output[known]), output[known].max()) if known.any() else output
        held = prompt + 0.5 * np.where(output > 0.0, output, paced)
        self._batch, self._kv_tokens = (_overlap(start, start + span, weight) / span for weight in (np.ones_like(span), held))
        self._finds_busy = _latest_before(start + span) > start
        self._last_joined = np.searchsorted(start, start + span) - 1

    def forecast(self, p: EngineProfile) -> tuple[Floats, Floats]:
        """Return each request's seconds to its first and to its last token, by a profile."""
        start, prompt, output, cached = (self._rows[:, column] for column in (START, PROMPT, OUTPUT, CACHED))
        reading = (prompt - cached) * (p.token_s + 0.5 * p.prefill_attention_s * (prompt + cached)) + p.prefill_fixed_s
        reading = np.hypot(reading, p.weight_read_s) - p.weight_read_s  # beyond a plain iteration; a smooth max keeps the gradient
        total = np.cumsum(reading)
        read = total + np.maximum.accumulate(start - total + reading)  # when each prompt has been read
        later = np.minimum(total[self._last_joined] - total, (output - 1.0) * p.max_num_batched_tokens * p.token_s)
        step = np.maximum(p.weight_read_s, p.compute_fixed_s + p.token_s * self._batch)
        step += p.sequence_s * self._batch + p.kv_read_s * self._kv_tokens
        steps_to_first = 1.0 + self._finds_busy * (0.5 + p.async_scheduling)  # iterations under way or planned
        read_s = p.http_overhead_s + read - start
        return read_s + steps_to_first * step, read_s + later + output * step


class Surprise(NamedTuple):
    """An answer, compared with the profile that was believed when it ended."""

    start_s: float
    end_s: float
    error: float  # logarithm of the measured time over the forecast one
    profile: EngineProfile


def since_change(surprises: Sequence[Surprise]) -> list[Surprise]:
    """Return the latest answers if they show that the engine's speed has changed, or else none."""
    for count, span_s, faster, slower in CHANGES:
        if len(surprises) >= count:
            from_s = min(surprises[-count].end_s, surprises[-1].end_s - span_s)
            latest = [one for one in surprises if one.end_s >= from_s]
            if max(sum(one.error < faster for one in latest), sum(one.error > slower for one in latest)) >= 0.75 * len(latest):
                return latest
    return []


def fit(guess: EngineProfile, served: Sequence[Measured] | Floats, since_s: float = -np.inf) -> EngineProfile | None:
    """Return `guess` with the costs that explain `served` best, and their median `error`; None without a complete answer.

    since_s   requests that started earlier only count as load on the others
    """
    if len(served) == 0:
        return None
    rows = as_rows(served)
    timeline = Timeline(rows, since_s)
    known, streamed = timeline.known, timeline.streamed
    if not known.any():
        return None
    start, first = rows[:, START], rows[:, FIRST]
    measured = np.concatenate([timeline.span[known], (first - start)[streamed]])
    is_cached = np.concatenate([timeline.is_cached[known], timeline.is_cached[streamed]])
    costs = {name: getattr(guess, name) for name in COSTS}
    costs["sequence_s"] = costs["sequence_s"] or 1e-3 * guess.weight_read_s  # no factor would move a cost of 0

    def scaled(logs: Floats) -> EngineProfile:
        return replace(guess, **{name: costs[name] * np.exp(logs[k]) for name, k in COSTS.items()})

    def errors(logs: Floats) -> Floats:
        to_first, to_end = timeline.forecast(scaled(logs))
        return np.asarray(np.log(np.concatenate([to_end[known], to_first[streamed]]) / measured))

    def solve(logs: Floats, free: list[int]) -> Floats:
        """Gauss-Newton with Huber's weights, for the factors that are `free`."""
        logs = logs.copy()
        for _ in range(STEPS):
            error = errors(logs)
            slopes = np.array([(errors(logs + DELTA * unit) - error) / DELTA for unit in np.eye(len(logs))[free]])
            weighted = slopes * min(INDEPENDENT / known.sum(), 1.0) / (NOISE * np.maximum(np.abs(error), NOISE))
            weighted[free.index(COSTS["token_s"]), is_cached] = 0.0
            change = np.linalg.solve(weighted @ slopes.T + PRIOR[np.ix_(free, free)], weighted @ error + PRIOR[free] @ logs)
            logs[free] -= change / max(np.abs(change).max(), 1.0)
            if np.abs(change).max() < DELTA:
                break
        return logs

    unchanged = np.zeros(len(PRIOR))
    logs = solve(np.append(unchanged[:-1] - np.median(errors(unchanged)), 0.0), [*range(len(PRIOR))])
    if guess.provenance == "measured":
        to_end, to_first = np.split(np.abs(errors(logs) - errors(unchanged)), [known.sum()])
        if to_end.mean() < TOLERANCE:  # late first tokens are no evidence against its costs of decoding
            logs = solve(unchanged, _OF_FIRST_TOKEN) if to_first.size and to_first.mean() >= NOISE else unchanged
    best = scaled(logs)
    values: dict[str, Any] = {
        name: float(f"{min(getattr(best, name), 10.0):.4g}") for name in COSTS
    }  # within the ranges of a profile
    values["token_s"] = min(max(values["token_s"], 1e-9), 1.0)
    median = float(np.median(np.abs(errors(logs)[: known.sum()])))
    return replace(guess, **values, provenance="measured", error=round(min(median, 10.0), 3))


def _latest_before(times: Floats) -> Floats:
    """Return for each request the latest of these times among the requests that started before it."""
    return np.maximum.accumulate(np.concatenate([[-np.inf], times[:-1]]))


def _overlap(start: Floats, end: Floats, weight: Floats) -> Floats:
    """Return for each request the integral, over its time, of the weights of all requests in the engine."""
    times = np.concatenate([start, end])
    order = np.argsort(times)
    level = np.cumsum(np.concatenate([weight, -weight])[order])
    area = np.zeros(len(times))
    area[order[1:]] = np.cumsum(level[:-1] * np.diff(times[order]))
    return area[len(start) :] - area[: len(start)]
