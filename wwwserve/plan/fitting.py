"""Fits the twin's engines to the latencies of the earlier half of a history, and checks them against those of the later half."""

import heapq
import math
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from live_bridge.engine import speed
from wwwserve.conf import ConfigError
from wwwserve.hardware import roofline
from wwwserve.market.engine_model import BLOCK_TOKENS
from wwwserve.market.profile import EngineProfile
from wwwserve.plan.candidates import all_on, balanced
from wwwserve.plan.fleet import Fleet, Objective
from wwwserve.plan.history import MINUTE_S, NODE, History, Requests, load_by_minute
from wwwserve.plan.twin import Twin

Array = NDArray[np.float64]
TOLERATED_ERROR = 0.25
_MIN_FACTOR, _MAX_FACTOR = 2 / 3, 3.0
"""On a profile's costs. A larger gap means a wrong description, and speed at light load proves little about capacity."""
_ERROR_AT_BOUND = 0.1
"""Remaining error beyond which a bound counts as having stopped a fit."""
_MAX_GATEWAY_S = 1.0
_MIN_LATENCIES, _WINDOW_REQUESTS = 20, 2000
_WINDOW_S, _MAX_WINDOW_S = 600.0, 6 * 3600.0
_STEPS = 6


@dataclass(frozen=True)
class Fit:
    fleet: Fleet
    factor: float = 1.0  # the twin's typical latency after the fit, over that before; 1 = not fitted
    latencies_s: dict[str, tuple[float, float]] = field(default_factory=dict)  # by statistic: in the twin, and recorded
    has_hit_bound: bool = False  # the recorded latencies ask for a larger change than a fit may make

    @property
    def is_too_fast(self) -> bool:
        return any(twin < (1.0 - TOLERATED_ERROR) * real for twin, real in self.latencies_s.values())

    @property
    def is_too_slow(self) -> bool:
        return any(twin > (1.0 + TOLERATED_ERROR) * real for twin, real in self.latencies_s.values())


@dataclass(frozen=True)
class _Window:
    requests: Requests  # those around the compared ones only load the engines, and have no latency
    engines: int | None  # that ran; None = all

    @property
    def is_compared(self) -> NDArray[np.bool_]:
        return np.asarray(np.isfinite(self.requests["latency_s"]))


def _window(history: History, rows: NDArray[Any], middle: int) -> _Window:
    """Compare some of `rows`, around the one at `middle`, for as long as the same number of engines ran."""
    arrivals = history.requests["arrival_s"]
    middle_s = arrivals[rows[middle]]
    distance_s = np.abs(arrivals[rows] - middle_s)
    is_near = (np.abs(np.arange(len(rows)) - middle) <= _WINDOW_REQUESTS / 2) & (distance_s <= _MAX_WINDOW_S / 2.0)
    rows = rows[is_near | (distance_s <= _WINDOW_S / 2.0)]
    engines = None
    if history.running is not None:
        counts = np.maximum(history.running.take((arrivals[rows] / MINUTE_S).astype(int), mode="clip").round().astype(int), 1)
        engines = int(np.bincount(counts).argmax())
        rows = rows[counts == engines]
    margin_s = 2.0 * np.percentile(history.requests["latency_s"][rows], 99)
    first, last = np.searchsorted(arrivals, (arrivals[rows[0]] - margin_s, arrivals[rows[-1]] + margin_s + 1.0))
    requests = history.requests[first:last].copy()
    requests["arrival_s"] -= arrivals[first]
    is_load = ~np.isin(np.arange(first, last), rows)
    requests["latency_s"][is_load] = math.nan
    requests["ttft_s"][is_load] = 0.0
    return _Window(requests, engines)


def _windows(history: History, rows: NDArray[Any]) -> list[_Window]:
    """Choose the busiest time of these rows, and one of median load."""
    load = np.convolve(load_by_minute(history.requests), np.ones(5))[2:]
    by_load = np.argsort(load[(history.requests["arrival_s"][rows] / MINUTE_S).astype(int)])
    return [_window(history, rows, int(middle)) for middle in (by_load[-1], by_load[len(rows) // 2])]


def _engine_of_each(requests: Requests, ends_s: Array, count: int) -> NDArray[Any]:
    """Where the log names no engines, assume that each request went to the least busy one."""
    if len(np.unique(requests["engine"])) > 1:
        return np.asarray(requests["engine"])
    in_flight = [0] * count
    ending: list[tuple[float, int]] = []
    engines = []
    for arrival_s, end_s in zip(requests["arrival_s"].tolist(), ends_s.tolist(), strict=True):
        while ending and ending[0][0] <= arrival_s:
            in_flight[heapq.heappop(ending)[1]] -= 1
        engines.append(in_flight.index(min(in_flight)))
        in_flight[engines[-1]] += 1
        heapq.heappush(ending, (end_s, engines[-1]))
    return np.array(engines)


def _served(requests: Requests, ends_s: Array, profile: EngineProfile, offset_s: float) -> list[speed.Measured]:
    """`speed.fit` knows no queue, so a request starts here when one engine's batch and KV cache have room for it."""
    served = []
    running: list[tuple[float, float]] = []  # end and tokens
    start_s = held = 0.0
    columns = requests[["arrival_s", "prompt_tokens", "output_tokens", "shared_tokens", "latency_s", "ttft_s"]].tolist()
    for (arrival_s, prompt, output, cached, latency_s, ttft_s), end_s in zip(columns, ends_s.tolist(), strict=True):
        start_s = max(start_s, arrival_s)
        while running and (len(running) >= profile.max_num_seqs or held + prompt > BLOCK_TOKENS * profile.kv_blocks):
            freed_s, tokens = heapq.heappop(running)
            start_s = max(start_s, freed_s)
            held -= tokens
        start_s = min(start_s, arrival_s + ttft_s if ttft_s else end_s)
        heapq.heappush(running, (end_s, prompt + output / 2.0))
        held += prompt + output / 2.0
        first_s = offset_s + arrival_s + ttft_s if ttft_s and start_s == arrival_s else 0.0
        is_whole = math.isfinite(latency_s) and start_s < end_s
        served.append(speed.Measured(offset_s + start_s, offset_s + end_s, prompt, output, is_whole, first_s, cached))
    return served


class Fitter:
    def __init__(self, scratch: Path, history: History) -> None:
        if history.smooth is not None:  # invented bursts would explain latency that slow engines have caused
            history = replace(history, requests=history.smooth)
        self._scratch, self._history = scratch, history
        rows = np.flatnonzero(history.requests["latency_s"] > 0.0)
        halves = np.array_split(rows, 2)
        self._earlier, self._later = (_windows(history, half) if len(rows) >= _MIN_LATENCIES else [] for half in halves)

    def _replay(self, fleet: Fleet, window: _Window) -> Array:
        count = window.engines or len(fleet.engines)
        fleet = replace(fleet, engines=[fleet.engines[number * len(fleet.engines) // count] for number in range(count)])
        span_s = float(window.requests["arrival_s"][-1] + 10.0 * np.nanpercentile(window.requests["latency_s"], 99)) + MINUTE_S
        policy = all_on()
        if self._history.source != NODE:  # a plain balancer knows no objectives
            policy = balanced(1.0, count)
            fleet = replace(fleet, objectives=dict.fromkeys(fleet.objectives, Objective(min(span_s, 1e5))))
        return Twin(self._scratch, fleet, window.requests, span_s).latencies(policy)

    def _pairs(self, fleet: Fleet, windows: list[_Window]) -> Array:
        """Return the latencies in the twin and the recorded ones, (2, requests)."""
        return np.hstack([np.array([self._replay(fleet, one), one.requests["latency_s"]])[:, one.is_compared] for one in windows])

    def _with_fitted_costs(self, fleet: Fleet) -> Fleet:
        """Fit the proportions of the costs to the busiest engine of each window."""
        guess = fleet.engines[0].profile
        served: list[speed.Measured] = []
        for window in self._earlier:
            requests = window.requests
            ends_s = requests["arrival_s"] + np.where(window.is_compared, requests["latency_s"], self._replay(fleet, window))
            engines = _engine_of_each(requests, ends_s, window.engines or len(fleet.engines))
            own = engines == np.bincount(engines).argmax()
            served += _served(requests[own], ends_s[own], guess, max((one.end_s for one in served), default=0.0))
        fitted = speed.fit(guess, served) or guess
        costs: dict[str, Any] = {name: getattr(fitted, name) for name in speed.COSTS}
        return replace(fleet, engines=[replace(one, profile=replace(one.profile, **costs)) for one in fleet.engines])

    def _scaled(self, fleet: Fleet, described: Fleet) -> Fleet:
        """Scale all costs until the twin, with its queues and preemptions, has the recorded latencies."""
        low, high = _MIN_FACTOR, _MAX_FACTOR
        factor = 1.0
        for _ in range(_STEPS):
            pairs = self._pairs(_within_limits(fleet.slowed(factor), described), self._earlier)
            twin, real = np.minimum(pairs, np.percentile(pairs, 99, axis=1, keepdims=True)).mean(axis=1)  # without stalls
            error = math.log(twin / real)
            if abs(error) < 0.01:
                break
            low, high = (low, factor) if error > 0.0 else (factor, high)
            factor *= math.exp(-0.7 * error)  # latency grows faster than the costs do
            if not low < factor < high:
                factor = math.sqrt(low * high)
        return _within_limits(fleet.slowed(factor), described)

    def check(self, fleet: Fleet) -> Fit:
        if not self._later:
            return Fit(fleet)
        pairs = self._pairs(fleet, self._later)
        statistics = {"mean": pairs.mean(axis=1)}
        if self._history.smooth is None:
            statistics = {"median": np.median(pairs, axis=1), "p95": np.percentile(pairs, 95, axis=1)}
        return Fit(fleet, 1.0, {name: (float(twin), float(real)) for name, (twin, real) in statistics.items()})

    def fit(self, described: Fleet) -> Fit:
        """A fit that does not explain the later half is dropped, unless only the description errs on the unsafe side."""
        described = _with_experts_at_peak(described, self._history)
        before = self.check(described)
        if not self._earlier or all(engine.is_learned for engine in described.engines):
            return before
        fleet = described
        if self._history.smooth is None and len({engine.hardware for engine in fleet.engines}) == 1:
            fleet = self._with_fitted_costs(self._scaled(fleet, described))
        after = self.check(self._scaled(fleet, described))
        has_hit_bound = _has_hit_bound(after, described)
        if after.is_too_fast or (after.is_too_slow and not before.is_too_fast):
            return replace(before, has_hit_bound=has_hit_bound)
        statistic = next(iter(after.latencies_s))
        factor = after.latencies_s[statistic][0] / before.latencies_s[statistic][0]
        return replace(after, factor=factor, has_hit_bound=has_hit_bound)


def _with_experts_at_peak(fleet: Fleet, history: History) -> Fleet:
    """Time described experts at the batch size of the busiest minute. Every other size overstates its cost, so take the fastest."""
    requests = history.requests
    minutes = (requests["arrival_s"] / MINUTE_S).astype(int)
    peak = requests[minutes == np.bincount(minutes, requests["output_tokens"]).argmax()]
    outputs = peak["output_tokens"].astype(float)
    work = {
        "sequence_s": outputs.sum(),
        "kv_read_s": outputs @ (peak["prompt_tokens"] + outputs / 2.0),
        "prefill_fixed_s": len(peak),
        "token_s": (peak["prompt_tokens"] - peak["shared_tokens"]).sum(),
    }

    def iterations(costs: dict[str, float]) -> float:
        spare_s = MINUTE_S * len(fleet.engines) - sum(costs[name] * amount for name, amount in work.items())
        return float(spare_s / costs["weight_read_s"])

    best: dict[str, dict[str, Any]] = {}
    for hardware in filter(roofline.is_description, {engine.hardware for engine in fleet.engines}):
        with suppress(ConfigError):  # a node's folder may name a model that only its own host has
            best[hardware] = max(roofline.costs_by_batch(hardware), key=iterations, default={})
    engines = [
        one if one.is_learned else replace(one, profile=replace(one.profile, **best.get(one.hardware, {}))) for one in fleet.engines
    ]
    return replace(fleet, engines=engines)


def _has_hit_bound(fit: Fit, described: Fleet) -> bool:
    twin, real = next(iter(fit.latencies_s.values()))
    bound = _MIN_FACTOR if twin > real else _MAX_FACTOR
    fitted, given = (fleet.engines[0].profile.weight_read_s for fleet in (fit.fleet, described))
    return abs(twin / real - 1.0) > _ERROR_AT_BOUND and math.isclose(fitted, bound * given, rel_tol=0.05)


def _within_limits(fleet: Fleet, described: Fleet) -> Fleet:
    engines = []
    for engine, given in zip(fleet.engines, described.engines, strict=True):
        costs: dict[str, Any] = {}
        for name in speed.COSTS:
            cost = getattr(given.profile, name)
            highest = cost + _MAX_GATEWAY_S if name == "http_overhead_s" else _MAX_FACTOR * cost
            costs[name] = min(max(getattr(engine.profile, name), _MIN_FACTOR * cost), highest)
        engines.append(replace(engine, profile=replace(engine.profile, **costs)))
    return replace(fleet, engines=engines)
