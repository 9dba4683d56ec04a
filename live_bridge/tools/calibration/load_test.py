"""Loads an engine, simulates the same requests with `wwwserve.market.engine_model`, and fits the model to the measurements."""

import asyncio
import math
from collections.abc import Sequence
from typing import Any, NamedTuple

import numpy as np

from live_bridge.tools.calibration.probe import Probe, Timing
from live_bridge.tools.calibration.sweep import Coefficients, Decode, Limits
from wwwserve.market import engine_model
from wwwserve.market.jit import allocate_records

FITTED = ("weight_read_s", "token_s", "sequence_s", "kv_read_s", "prefill_fixed_s", "http_overhead_s")
EVALUATIONS = 500
SHARES = (0.0, 0.1, 0.25, 0.5, 0.75)
NEARNESS = 0.005
"""Regularisation: loss for changing a coefficient by a factor of e from its idle value, so that unidentified ones stay."""


class TimedRequest(NamedTuple):
    """One request of a run."""

    at_s: float
    prompt: int
    output: int


class LatencySummary(NamedTuple):
    """Latencies of a run (s)."""

    latency_mean_s: float
    latency_p50_s: float
    latency_p99_s: float
    ttft_mean_s: float
    ttft_p50_s: float
    ttft_p99_s: float
    makespan_s: float


def poisson(rate: float, span_s: float, mean_prompt: float, mean_output: float, limits: Limits, seed: int) -> list[TimedRequest]:
    """Draw requests at `rate` per second for `span_s`, with exponentially distributed lengths within the context."""
    rng = np.random.default_rng(seed)
    asks = []
    at_s = float(rng.exponential(1.0 / rate))
    while at_s < span_s:
        prompt = min(4 + int(rng.exponential(mean_prompt - 4.0)), limits.context // 2)
        output = min(2 + int(rng.exponential(mean_output - 2.0)), limits.context // 2 - 2)
        asks.append(TimedRequest(at_s, prompt, output))
        at_s += float(rng.exponential(1.0 / rate))
    return asks


def capacity_rps(cost: Coefficients, limits: Limits, mean_prompt: float, mean_output: float) -> float:
    """Return the requests per second that the engine can just sustain, by its coefficients."""
    size = mean_prompt + mean_output
    batch = max(min(float(limits.max_num_seqs), 16.0 * limits.kv_blocks / size), 1.0)
    profile = record_of(cost, limits)
    step_s = engine_model.decode_s(profile, batch, batch * (mean_prompt + 0.5 * mean_output))
    return float(1.0 / (mean_output * step_s / batch + cost.token_s * mean_prompt + cost.prefill_fixed_s))


async def load(probe: Probe, asks: Sequence[TimedRequest]) -> list[Timing]:
    """Send each request at its time, whether or not earlier ones have been answered."""
    begin_s = probe.clock.now()

    async def one(ask: TimedRequest) -> Timing:
        await probe.clock.sleep(begin_s + ask.at_s - probe.clock.now())
        return await probe.ask(ask.prompt, ask.output)

    return list(await asyncio.gather(*(one(ask) for ask in asks)))


def record_of(cost: Coefficients, limits: Limits) -> Any:
    """Return the PROFILE record of coefficients and limits."""
    record = allocate_records(engine_model.PROFILE, 1)[0]
    for name, value in {**cost._asdict(), **limits._asdict()}.items():
        if name != "context":
            setattr(record, name, value)
    return record


def predict(cost: Coefficients, limits: Limits, run: Sequence[Timing]) -> tuple[np.ndarray, np.ndarray]:
    """Return the predicted time to first token and latency (s) of each request."""
    order = sorted(range(len(run)), key=lambda at: run[at].sent_s)
    requests = allocate_records(engine_model.REQUEST, len(run))
    engine = allocate_records(engine_model.ENGINE, 1)[0]
    profile = record_of(cost, limits)
    engine_model.reset_engine(engine, 0.0)
    for at in order:
        timing, request = run[at], requests[at]
        request.prompt_tokens, request.output_tokens, request.forecast_tokens = timing.prompt, timing.output, timing.output
        engine_model.advance(engine, profile, requests, timing.sent_s)
        engine_model.enqueue(engine, requests, at, timing.sent_s)
    engine_model.advance(engine, profile, requests, engine_model.NEVER)
    sent = np.array([timing.sent_s for timing in run])
    first = np.array([request.first_token_s for request in requests])
    last = np.array([request.finish_s for request in requests])
    return first - sent + cost.http_overhead_s, last - sent + cost.http_overhead_s


def with_scheduling(cost: Coefficients, limits: Limits, run: Sequence[Timing]) -> Limits:
    """Choose the scheduling that explains the first tokens of a run: planning ahead delays them only while the engine is busy."""
    measured_s = np.array([timing.ttft_s for timing in run])

    def error(candidate: Limits) -> float:
        return min(float(np.abs(np.log(predict(one, candidate, run)[0] / measured_s)).mean()) for one in _splits(cost))

    return min(limits._replace(async_scheduling=0), limits._replace(async_scheduling=1), key=error)


def _splits(cost: Coefficients) -> list[Coefficients]:
    overhead_s = cost.http_overhead_s
    return [cost._replace(prefill_fixed_s=share * overhead_s, http_overhead_s=(1.0 - share) * overhead_s) for share in SHARES]


def fit(cost: Coefficients, limits: Limits, decodes: Sequence[Decode], run: Sequence[Timing]) -> tuple[Coefficients, float]:
    """Fit the coefficients to a run under load and to batches that only decode; return them and the remaining loss.

    cost     as fitted on the idle engine
    method   Nelder-Mead on logarithms; loss = mean |log| error of latency, and half of that of the time to first token and of the
             decode steps: under load alone, small batches are rare, and their cost would be a guess. A lone
             request does not show which part of its prefill's cost is its own (http_overhead_s) and which is everybody's
             (prefill_fixed_s): several shares are tried first
    """
    from scipy.optimize import minimize

    latency = np.log([timing.latency_s for timing in run])
    ttft = np.log([timing.ttft_s for timing in run])
    decode = np.log([row.step_s for row in decodes])
    idle = _logarithms(cost)

    def loss(point: np.ndarray) -> float:
        moved = _moved(cost, point)
        first, last = predict(moved, limits, run)
        profile = record_of(moved, limits)
        steps = [engine_model.decode_s(profile, row.batch, row.kv_tokens) for row in decodes]
        error = np.mean(np.abs(np.log(last) - latency)) + 0.5 * np.mean(np.abs(np.log(first) - ttft))
        error += 0.5 * np.mean(np.abs(np.log(steps) - decode))
        return float(error + NEARNESS * np.mean(np.abs(point - idle)))

    point = min(map(_logarithms, _splits(cost)), key=loss)
    for edge in (0.2, 0.1):  # restart with a new simplex after the first one has converged
        corners = np.vstack([point, point + edge * np.eye(len(point))])
        options = {"initial_simplex": corners, "maxfev": EVALUATIONS, "fatol": 1e-5, "xatol": np.inf}
        found = minimize(loss, point, method="Nelder-Mead", options=options)
        point = found.x
    return _moved(cost, point), float(found.fun)


def _logarithms(cost: Coefficients) -> np.ndarray:
    found: np.ndarray = np.log(np.maximum([getattr(cost, name) for name in FITTED], floors(cost)))
    return found


def _moved(cost: Coefficients, point: np.ndarray) -> Coefficients:
    """Return the coefficients at `point`; the fixed part of a compute-bound iteration scales with the floor."""
    values = dict(zip(FITTED, np.exp(np.minimum(point, 2.0)).tolist(), strict=True))
    return cost._replace(**values, compute_fixed_s=values["weight_read_s"] * cost.compute_fixed_s / cost.weight_read_s)


def floors(cost: Coefficients) -> np.ndarray:
    """Return the start value of a coefficient that was 0 on the idle engine: negligible, but free to grow."""
    least = {
        "weight_read_s": 1e-6,
        "token_s": 1e-9,
        "sequence_s": 0.002 * cost.weight_read_s,
        "kv_read_s": 1e-6 * cost.weight_read_s,
        "prefill_fixed_s": 0.02 * cost.weight_read_s,
        "http_overhead_s": 1e-4,
    }
    return np.array([least[name] for name in FITTED])


def figures(sent_s: np.ndarray, ttft_s: np.ndarray, latency_s: np.ndarray) -> LatencySummary:
    """Summarise a run, measured or predicted."""
    p50, p99 = np.quantile(latency_s, (0.5, 0.99)).tolist()
    first_p50, first_p99 = np.quantile(ttft_s, (0.5, 0.99)).tolist()
    makespan_s = float((sent_s + latency_s).max() - sent_s.min())
    return LatencySummary(float(latency_s.mean()), p50, p99, float(ttft_s.mean()), first_p50, first_p99, makespan_s)


def compare(cost: Coefficients, limits: Limits, run: Sequence[Timing]) -> tuple[LatencySummary, LatencySummary, LatencySummary]:
    """Return measured and predicted values of a run, and their relative errors."""
    sent = np.array([timing.sent_s for timing in run])
    measured = figures(sent, np.array([t.ttft_s for t in run]), np.array([t.latency_s for t in run]))
    predicted = figures(sent, *predict(cost, limits, run))
    error = LatencySummary(
        *((guess - truth) / truth if truth > 0.0 else math.inf for guess, truth in zip(predicted, measured, strict=True))
    )
    return measured, predicted, error
