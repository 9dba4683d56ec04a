"""Fits the costs of a serving profile to requests that an engine has served. Uses no clock and no file.

A request's time in the engine is modelled as in market/engine_model.py: prompts are read one after the other, and then each token
takes one iteration of the batch, plus the prompts of later requests. Starts, ends and sizes suffice, so requests that are not
streamed count, too. The first token of a stream separates the cost of prefill from that of decoding.
"""

from collections.abc import Sequence
from dataclasses import replace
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
PRIOR = np.linalg.inv(np.diag([0.5, 0.7, 0.7, 1.5, 1.0]) ** 2 + np.pad(np.full((4, 4), 4.0), (0, 1)))
"""Precision of the logarithms of the factors: GPUs differ far more in all costs together than in their proportions."""
NOISE = 0.15
"""Relative error of a request beyond which it counts less: its prompt may have been cached, or its client slow."""
INDEPENDENT = 50
"""Requests of a batch share their errors, so any number of them counts as at most this many."""
TOLERANCE = 0.05
"""A measured profile stays while a fit changes its latencies by less. Otherwise noise would keep reordering equal engines."""
STEPS, DELTA = 8, 1e-3


class Served(NamedTuple):
    """A request in the engine. Incomplete answers and cached prompts only count as load on the others."""

    start_s: float
    end_s: float
    prompt_tokens: int
    output_tokens: int
    is_whole: bool  # it got one complete answer
    first_s: float = 0.0  # time of the first token of a stream; 0 = unknown
    cached_tokens: int = 0  # believed to need no prefill

    def split(self, choices: int, samples: int) -> list["Served"]:
        """Return one for each sequence that the engine runs; the `samples` of a prompt share its prefill."""
        if choices == 1:
            return [self]
        prompt = self.prompt_tokens * samples // choices
        first = self._replace(prompt_tokens=prompt, output_tokens=self.output_tokens // choices)
        further = first._replace(cached_tokens=prompt)
        return [further if index % samples else first for index in range(min(choices, MAX_BATCH))]


def fit(guess: EngineProfile, served: Sequence[Served], since_s: float = -np.inf) -> EngineProfile | None:
    """Return `guess` with the costs that explain `served` best, and their median `error`; None without a complete answer.

    since_s   from when on `served` holds all requests that were in the engine
    """
    rows = np.array(served, np.float64).reshape(-1, len(Served._fields))
    start, end, prompt, output, whole, first, cached = rows[np.argsort(rows[:, 0], kind="stable")].T
    span = np.maximum(end - start, 1e-4)
    known = (whole > 0.0) & (output > 0.0) & (cached == 0.0) & (start >= since_s)
    if not known.any():
        return None
    end = start + span
    paced = span / np.median(span[known] / output[known])
    held = prompt + 0.5 * np.where(output > 0.0, output, np.minimum(paced, output[known].max()))
    batch, kv_tokens = (_overlap(start, end, weight) / span for weight in (np.ones_like(span), held))
    cached = np.minimum(cached, prompt)
    streamed = known & (first > start) & (_latest_before(first) <= start)  # behind another prompt, it may wait for a place
    steps_to_first = 1.0 + (_latest_before(end) > start) * (0.5 + guess.async_scheduling)  # iterations under way or planned
    costs = {name: getattr(guess, name) for name in COSTS}
    costs["sequence_s"] = costs["sequence_s"] or 1e-3 * guess.weight_read_s  # no factor would move a cost of 0

    def scaled(logs: Floats) -> EngineProfile:
        return replace(guess, **{name: costs[name] * np.exp(logs[k]) for name, k in COSTS.items()})

    def errors(logs: Floats) -> Floats:
        p = scaled(logs)
        reading = (prompt - cached) * (p.token_s + 0.5 * p.prefill_attention_s * (prompt + cached)) + p.prefill_fixed_s
        reading = np.hypot(reading, p.weight_read_s) - p.weight_read_s  # beyond a plain iteration; a smooth max keeps the gradient
        total = np.cumsum(reading)
        read = total + np.maximum.accumulate(start - total + reading)  # when each prompt has been read
        later = total[np.searchsorted(start, end) - 1] - total
        later = np.minimum(later, (output - 1.0) * p.max_num_batched_tokens * p.token_s)
        step = np.maximum(p.weight_read_s, p.compute_fixed_s + p.token_s * batch) + p.sequence_s * batch + p.kv_read_s * kv_tokens
        read_s = p.http_overhead_s + read - start
        to_end = (read_s + later + output * step)[known] / span[known]
        to_first = (read_s + steps_to_first * step)[streamed] / (first - start)[streamed]
        return np.asarray(np.log(np.concatenate([to_end, to_first])))

    logs = np.zeros(len(PRIOR))
    logs[:-1] = -np.median(errors(logs))
    for _ in range(STEPS):  # Gauss-Newton with Huber's weights
        error = errors(logs)
        slopes = np.array([(errors(logs + DELTA * unit) - error) / DELTA for unit in np.eye(len(logs))])
        weighted = slopes * min(INDEPENDENT / known.sum(), 1.0) / (NOISE * np.maximum(np.abs(error), NOISE))
        change = np.linalg.solve(weighted @ slopes.T + PRIOR, weighted @ error + PRIOR @ logs)
        logs -= change / max(np.abs(change).max(), 1.0)
    to_end, to_first = np.split(np.abs(errors(logs) - errors(np.zeros_like(logs))), [known.sum()])
    if guess.provenance == "measured" and to_end.mean() < TOLERANCE and (not to_first.size or to_first.mean() < NOISE):
        logs[:] = 0.0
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
