"""Measures the error of completion forecasts with known request lengths: `python -m benchmarks.forecast`."""

from typing import Any

import numpy as np
import yaml

from benchmarks.measure import ROOT, command_line, report
from wwwserve.envs import lengths
from wwwserve.market import engine_model
from wwwserve.market.jit import allocate_records, compiled, copy_into, jit

PROFILE = "a100_qwen3_8b"
LOADS = {"mixed": (("chat", "reasoning"), 0.7), "chat": (("chat",), 4.0)}
"""Name -> length tables drawn from with equal chance, and requests/s."""
CASES = (("mixed", 0.7, 256), ("mixed", 0.9, 256), ("mixed", 1.3, 256), ("mixed", 0.9, 16), ("chat", 1.0, 16), ("chat", 1.0, 256))
"""Load, factor on its rate, max_num_seqs."""


def profile_of(name: str) -> Any:
    """Read the engine's fields of a profile in conf/serving into one record."""
    values = yaml.safe_load((ROOT / "conf" / "serving" / f"{name}.yaml").read_text(encoding="utf-8"))
    table = allocate_records(engine_model.PROFILE, 1, compiled=True)
    copy_into(table, np.array([tuple(values[field] for field in engine_model.PROFILE.names or ())], engine_model.PROFILE))
    return table[0]


def workload(load: str, factor: float, count: int) -> tuple[np.ndarray, ...]:
    """Draw Poisson arrivals (s), prompt and output lengths (tokens), each of shape (count,)."""
    tables, rate = LOADS[load]
    rng = np.random.default_rng(1)
    which = rng.integers(len(tables), size=count)
    columns = [rng.exponential(1.0 / (factor * rate), count).cumsum()]
    for column in (1, 2):
        drawn = [np.interp(rng.random(count), table[:, 0], table[:, column]) for table in map(lengths.load, tables)]
        columns.append(np.choose(which, drawn).round().astype(np.int64))
    return tuple(columns)


@jit
def watch(engine, profile, requests, arrivals_s, prompts, outputs, forecasts_s):
    """Serve all requests on one engine and record the forecast for each at its arrival."""
    for i in range(len(arrivals_s)):
        engine_model.advance(engine, profile, requests, arrivals_s[i])
        forecasts_s[i] = engine_model.estimate_completion_s(
            profile,
            engine.running,
            engine.kv_tokens,
            engine.remaining_tokens,
            engine.waiting,
            engine.waiting_prompt,
            engine.waiting_output,
            prompts[i],
            outputs[i],
        )
        request = requests[i]
        request.prompt_tokens = prompts[i]
        request.output_tokens = outputs[i]
        request.forecast_tokens = outputs[i]
        engine_model.enqueue(engine, requests, i, arrivals_s[i])
    engine_model.advance(engine, profile, requests, engine_model.NEVER)


def errors(load: str, factor: float, slots: int, count: int) -> dict[str, float]:
    """Compare forecasts with latencies; returns the mean latency (s), and bias and mean absolute error as shares of it."""
    arrivals_s, prompts, outputs = workload(load, factor, count)
    profile, engine, requests = (
        profile_of(PROFILE),
        allocate_records(engine_model.ENGINE, 1, compiled=True)[0],
        allocate_records(engine_model.REQUEST, count, compiled=True),
    )
    profile["max_num_seqs"] = slots
    compiled(engine_model.reset_engine)(engine, 0.0)
    forecasts_s = np.zeros(count)
    compiled(watch)(engine, profile, requests, arrivals_s, prompts, outputs, forecasts_s)
    latency_s = requests["finish_s"] - arrivals_s + profile["http_overhead_s"]
    off = forecasts_s - latency_s
    mean = float(latency_s.mean())
    return {"latency_s": mean, "bias": float(off.mean()) / mean, "absolute": float(np.abs(off).mean()) / mean}


def main() -> None:
    """Print one line a case and the figures in JSON."""
    words = command_line("forecast", __doc__, "fewer requests").parse_args()
    figures = {}
    print(
        "| load | factor on its rate | `max_num_seqs` | mean latency, s | bias | mean absolute error |\n"
        "|---|---:|---:|---:|---:|---:|"
    )
    for load, factor, slots in CASES:
        found = errors(load, factor, slots, 300 if words.quick else 3_000)
        print(f"| {load} | {factor} | {slots} | {found['latency_s']:.1f} | {found['bias']:+.0%} | {found['absolute']:.0%} |")
        figures[f"{load} x {factor}, {slots} slots"] = found
    report("forecast", {"cases": figures}, words.json)


if __name__ == "__main__":
    main()
