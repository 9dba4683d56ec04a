"""`live_bridge calibrate URL`: measure a real engine, write its serving profile, and report the error of the fitted model.

A sweep of the idle engine gives initial coefficients. With a run under load they are refined through market/engine_model.py.
A second run validates them.
"""

import argparse
import json
import sys
import time
from collections.abc import Callable
from datetime import datetime
from pathlib import Path
from typing import Any, NamedTuple, get_args

from live_bridge.clock import Clock
from live_bridge.engine.adapters import ADAPTERS
from live_bridge.engine.prometheus import MetricsError
from live_bridge.event_loop import run_loop
from live_bridge.http.client import HttpClient
from live_bridge.http.types import Headers
from live_bridge.redaction import without_secrets
from live_bridge.tools.calibration import load_test
from live_bridge.tools.calibration.load_test import LatencySummary, TimedRequest
from live_bridge.tools.calibration.probe import MIN_BATCHED_TOKENS, MOST_PLACES, HttpProbe, Probe, ProbeError
from live_bridge.tools.calibration.sweep import Coefficients, Limits, decode_step, fit, measure, run_together
from live_bridge.tools.single_engine import refuse_replica_sets
from wwwserve.market.profile import EngineProfile

DRIFT = 0.1
"""Maximum change of the decode step during the measurement; a larger one makes the results invalid."""
MAX_FITTED = 1000
"""Requests of the fitted run. The fit simulates them a thousand times, and a fast GPU serves a hundred per second."""
ERRORS = {"latency": "latency", "first_token": "first token", "capacity": "capacity"}
"""The held-out errors, and their headings."""
MEANINGS = {
    "weight_read_s": "s, floor of an iteration",
    "compute_fixed_s": "s, fixed part of a compute-bound iteration",
    "token_s": "s per token computed",
    "sequence_s": "s per decoding request",
    "kv_read_s": "s per KV token read by decoding requests",
    "prefill_fixed_s": "s added by any prefill",
    "prefill_attention_s": "s per prefill token x context token",
    "http_overhead_s": "s per request outside the engine",
    "kv_blocks": "16-token blocks",
    "max_num_seqs": "requests running at once",
    "max_num_batched_tokens": "tokens an iteration may compute",
    "quality": "log-odds against the mean opponent; not measured here",
    "provenance": "measured | derived | roofline",
    "error": "share, expected error of an iteration time",
}


class Plan(NamedTuple):
    """The load of the calibration runs."""

    share: float  # share of the engine's capacity
    loaded_s: float
    held_out_s: float
    mean_prompt: float  # tokens
    mean_output: float
    seed: int


class FitReport(NamedTuple):
    """One run: measured values, predicted values, and their relative errors."""

    requests: int
    measured: LatencySummary
    predicted: LatencySummary
    error: LatencySummary


class Calibration(NamedTuple):
    cost: Coefficients
    limits: Limits
    idle_error: float  # mean relative error of the idle sweep
    fit_loss: float
    rate: float  # requests per s of the runs
    drift: float  # relative change of the decode step from start to end
    fitted: FitReport
    held_out: FitReport
    burst: FitReport  # the makespan measures the engine's capacity
    fitted_s: tuple[float, float]  # when the fitted run began and ended, s since 1970

    @property
    def errors(self) -> dict[str, float]:
        """The held-out errors, as predicted over measured minus 1, by the keys of ERRORS."""
        seen = self.held_out.error
        return {
            "latency": max(seen.latency_mean_s, seen.latency_p50_s, seen.latency_p99_s, key=abs),
            "first_token": seen.ttft_mean_s,
            "capacity": 1.0 / (1.0 + self.burst.error.makespan_s) - 1.0,
        }

    @property
    def error(self) -> float:
        """The largest held-out error of a duration. That of the capacity would be at most 1 for any underestimate."""
        return max(abs(self.errors["latency"]), abs(self.errors["first_token"]), abs(self.burst.error.makespan_s))


async def calibrate(probe: Probe, limits: Limits, plan: Plan, tell: Callable[[str], None]) -> Calibration:
    """Measure, fit and validate.

    errors   ProbeError
    """
    prefills, decodes = await measure(probe, limits, tell)
    idle, idle_error = fit(prefills, decodes)
    tell(f"idle sweep: mean error {idle_error:.1%}")
    batch = min(limits.max_num_seqs, 8)
    before = await decode_step(probe, batch, 128)
    rate = plan.share * load_test.capacity_rps(idle, limits, plan.mean_prompt, plan.mean_output)
    tell(f"loaded run: {rate:.2f} requests/s for {min(plan.loaded_s, MAX_FITTED / rate):.0f} s")
    begun_s = time.time()
    training = await load_test.load(probe, _draw(plan, rate, plan.loaded_s, limits, 1)[:MAX_FITTED])
    fitted_s = (begun_s, time.time())
    limits = load_test.with_scheduling(idle, limits, training)
    cost, loss = load_test.fit(idle, limits, decodes, training)
    tell(f"fitted {len(training)} requests; held-out run: {plan.held_out_s:g} s")
    judged = await load_test.load(probe, _draw(plan, rate, plan.held_out_s, limits, 2))
    size = TimedRequest(0.0, round(plan.mean_prompt), round(plan.mean_output))
    burst = await load_test.load(probe, [size] * min(4 * limits.max_num_seqs, 256))
    after = await decode_step(probe, batch, 128)
    fitted, held_out, full = (FitReport(len(run), *load_test.compare(cost, limits, run)) for run in (training, judged, burst))
    return Calibration(cost, limits, idle_error, loss, rate, after.step_s / before.step_s - 1.0, fitted, held_out, full, fitted_s)


def _draw(plan: Plan, rate: float, span_s: float, limits: Limits, number: int) -> list[TimedRequest]:
    requests = load_test.poisson(rate, span_s, plan.mean_prompt, plan.mean_output, limits, 1000 * plan.seed + number)
    return requests or [TimedRequest(0.0, round(plan.mean_prompt), round(plan.mean_output))]  # a short run of a slow engine


def _clamped(name: str, value: float) -> float:
    """Return the nearest value that a profile can state: a fit on a busy host may leave that range."""
    _, allowed = get_args(EngineProfile.__annotations__[name])
    return float(min(max(value, allowed.low), allowed.high))


def profile_text(found: Calibration, quality: float, title: str, source: str) -> str:
    """Return a calibration in the format of conf/serving/*.yaml."""
    values: dict[str, Any] = {name: float(f"{_clamped(name, value):.4g}") for name, value in found.cost._asdict().items()}
    values |= {name: getattr(found.limits, name) for name in ("kv_blocks", "max_num_seqs", "max_num_batched_tokens")}
    error = _clamped("error", found.error)
    values |= {"quality": quality, "provenance": "measured", "error": float(f"{error:.2g}")}
    lines = [f"{f'{name}: {values[name]}':<31} # {meaning}" for name, meaning in MEANINGS.items()]
    if found.limits.async_scheduling:
        lines.append(f"{'async_scheduling: 1':<31} # an iteration is planned when the one before it starts")
    return "\n".join([f"# {title}", *lines, f"source: {json.dumps(source)}"]) + "\n"


def report_text(found: Calibration) -> str:
    """Return a table of the errors."""
    rows = [("", "measured", "rules", "error")]
    for name, run in (("fitted", found.fitted), ("held out", found.held_out), ("burst", found.burst)):
        rows.append((f"{name}, {run.requests} requests", "", "", ""))
        for field, measured, predicted, error in zip(LatencySummary._fields, run.measured, run.predicted, run.error, strict=True):
            rows.append((f"  {field}", f"{measured:.4f}", f"{predicted:.4f}", f"{error:+.1%}"))
    table = [f"{name:<24}{measured:>10}{predicted:>10}{error:>9}" for name, measured, predicted, error in rows]
    seen = found.held_out.error
    first = f"time to first token, held out: mean {seen.ttft_mean_s:+.1%}, p50 {seen.ttft_p50_s:+.1%}, p99 {seen.ttft_p99_s:+.1%}"
    errors = ", ".join(f"{ERRORS[key]} {error:+.1%}" for key, error in found.errors.items())
    return "\n".join([*table, first, f"held-out errors: {errors}", f"decode step from beginning to end: {found.drift:+.1%}"])


def report_json(found: Calibration, source: str) -> dict[str, Any]:
    runs = {
        name: {"requests": run.requests, **{part: getattr(run, part)._asdict() for part in ("measured", "predicted", "error")}}
        for name, run in (("fitted", found.fitted), ("held_out", found.held_out), ("burst", found.burst))
    }
    numbers = {name: getattr(found, name) for name in ("idle_error", "fit_loss", "rate", "drift", "fitted_s", "error", "errors")}
    return {"source": source, "cost": found.cost._asdict(), "limits": found.limits._asdict(), **numbers, "runs": runs}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("url", help="of the engine")
    parser.add_argument("--engine", default="vllm", choices=ADAPTERS, help="its kind (default: %(default)s)")
    parser.add_argument("--max-num-seqs", type=int, help="as passed to the engine, per rank (default: measured)")
    parser.add_argument(
        "--max-num-batched-tokens", type=int, help="as passed to the engine (default: measured on vLLM, otherwise 2048)"
    )
    parser.add_argument("--kv-blocks", type=int, help="16-token KV blocks, for an engine that does not report them")
    parser.add_argument("--context", type=int, help="tokens of prompt and answer, for an engine that does not report them")
    parser.add_argument("--model", help="model to request (default: the first that it serves)")
    parser.add_argument("--key-file", type=Path, help="file with the engine's API key")
    parser.add_argument("--out", type=Path, default=Path("profile.yaml"), help="profile to write (default: %(default)s)")
    parser.add_argument("--report", type=Path, help="JSON report to write")
    parser.add_argument("--title", help="first line of the profile: which model on which hardware")
    parser.add_argument("--quality", type=float, default=0.0, help="answer quality, for duels (default: %(default)s)")
    parser.add_argument("--load", type=float, default=0.6, help="share of the capacity in the runs (default: %(default)s)")
    parser.add_argument("--loaded-s", type=float, default=90.0, help="seconds of the fitted run (default: %(default)s)")
    parser.add_argument("--held-out-s", type=float, default=60.0, help="seconds of the held-out run (default: %(default)s)")
    parser.add_argument("--mean-prompt", type=float, default=120.0, help="tokens (default: %(default)s)")
    parser.add_argument("--mean-output", type=float, default=80.0, help="tokens (default: %(default)s)")
    parser.add_argument("--seed", type=int, default=0, help="seed for arrivals and lengths, not prompts (default: %(default)s)")


def run(args: argparse.Namespace) -> int:
    """Run the calibration; return 1 when the engine cannot be measured, or has changed during the measurement."""
    refuse_replica_sets("command line: url", args.url)
    try:
        found, source = run_loop(_run(args))
    except (ProbeError, MetricsError, OSError) as error:
        sys.stderr.write(f"live_bridge calibrate: {without_secrets(str(error))}\n")
        return 1
    title = args.title or f"Measured at {without_secrets(args.url)}"
    args.out.write_text(profile_text(found, args.quality, title, source), encoding="utf-8")
    if args.report is not None:
        args.report.write_text(json.dumps(report_json(found, source), indent=1) + "\n", encoding="utf-8")
    sys.stdout.write(f"{report_text(found)}\nwrote {args.out}: an error of {found.error:.1%} at most on the held-out run\n")
    if abs(found.drift) > DRIFT:
        sys.stderr.write(
            f"live_bridge calibrate: the decode step changed by {found.drift:+.0%} while it was measured, more than {DRIFT:.0%}; "
            "repeat it on an otherwise idle host\n"
        )
        return 1
    return 0


def _tell(text: str) -> None:
    sys.stdout.write(f"{without_secrets(text)}\n")
    sys.stdout.flush()


async def _run(args: argparse.Namespace) -> tuple[Calibration, str]:
    async with HttpClient() as client:
        headers: Headers = []
        if args.key_file is not None:
            headers = [(b"authorization", b"Bearer " + args.key_file.read_bytes().strip())]
        probe = HttpProbe(client, args.url, args.model or "", Clock(), headers, args.engine)
        served, max_context = await probe.served_model()
        probe.model = probe.model or served
        context, kv_blocks = args.context or max_context, args.kv_blocks
        if context is None:
            raise ProbeError(f"{args.url}/v1/models: does not report max_model_len; give --context")
        if kv_blocks is None:
            kv_blocks = (await probe.load()).kv_blocks
        if kv_blocks is None:
            raise ProbeError(f"{args.url}: does not report the size of its KV cache; give --kv-blocks from the engine's log")
        max_num_seqs = min(
            args.max_num_seqs * await probe.ranks() if args.max_num_seqs else await probe.places(context), MOST_PLACES
        )
        if args.max_num_seqs and not await run_together(probe, max_num_seqs):
            max_num_seqs = min(max_num_seqs, await probe.places(context))
        batched_tokens = args.max_num_batched_tokens or await probe.batched_tokens(context)
        if batched_tokens is None:
            _tell(f"{args.url}: does not count its iterations; assuming --max-num-batched-tokens {MIN_BATCHED_TOKENS}")
        limits = Limits(kv_blocks, max_num_seqs, batched_tokens or MIN_BATCHED_TOKENS, context)
        plan = Plan(args.load, args.loaded_s, args.held_out_s, args.mean_prompt, args.mean_output, args.seed)
        _tell(f"{args.url}: {limits}")
        found = await calibrate(probe, limits, plan, _tell)
        version = await probe.version()
    day = datetime.now().astimezone().date().isoformat()
    runs = f"idle sweep, {found.fitted.requests} requests at {args.load:g} of capacity, judged on {found.held_out.requests} others"
    return found, f"live_bridge calibrate on {day}: {version}, model {probe.model}; {runs}"
