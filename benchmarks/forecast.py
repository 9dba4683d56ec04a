"""Measures the error of completion forecasts with known request lengths: `python -m benchmarks.forecast`."""

from dataclasses import replace

import numpy as np

from benchmarks.measure import command_line, report
from wwwserve.envs.config_files import profiles
from wwwserve.envs.demand import lengths
from wwwserve.market import engine_model
from wwwserve.market.jit import allocate_records
from wwwserve.market.profile import to_record

PROFILE = "a100_qwen3_8b"
LOADS = {"mixed": (("chat", "reasoning"), 0.7), "chat": (("chat",), 4.0)}
"""Name -> length tables drawn from with equal chance, and requests/s."""
CASES = (("mixed", 0.7, 256), ("mixed", 0.9, 256), ("mixed", 1.3, 256), ("mixed", 0.9, 16), ("chat", 1.0, 16), ("chat", 1.0, 256))
"""Load, factor on its rate, max_num_seqs."""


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


def errors(load: str, factor: float, slots: int, count: int) -> dict[str, float]:
    """Serve requests on one engine; return the mean latency (s), and the bias and mean absolute error of forecasts over it."""
    arrivals_s, prompts, outputs = (column.tolist() for column in workload(load, factor, count))
    [profile] = to_record(replace(profiles({PROFILE})[PROFILE], max_num_seqs=slots))
    [engine], requests = allocate_records(engine_model.ENGINE, 1), allocate_records(engine_model.REQUEST, count)
    engine_model.reset_engine(engine, 0.0)
    forecasts_s = []
    for index, (now, prompt, output) in enumerate(zip(arrivals_s, prompts, outputs, strict=True)):
        engine_model.advance(engine, profile, requests, now)
        running = engine.running, engine.kv_tokens, engine.remaining_tokens
        waiting = engine.waiting, engine.waiting_prompt, engine.waiting_output
        forecasts_s.append(engine_model.estimate_completion_s(profile, *running, *waiting, prompt, output))
        requests[index].prompt_tokens, requests[index].output_tokens, requests[index].forecast_tokens = prompt, output, output
        engine_model.enqueue(engine, requests, index, now)
    engine_model.advance(engine, profile, requests, engine_model.NEVER)
    latency_s = np.array([request.finish_s for request in requests]) - arrivals_s + profile.http_overhead_s
    off = np.array(forecasts_s) - latency_s
    mean = float(latency_s.mean())
    return {"latency_s": mean, "bias": float(off.mean()) / mean, "absolute": float(np.abs(off).mean()) / mean}


def main() -> None:
    """Print one line a case and the figures in JSON."""
    words = command_line("forecast", __doc__, "fewer requests").parse_args()
    figures = {}
    print("| load | rate factor | `max_num_seqs` | mean latency, s | bias | mean absolute error |\n|---" + "|---:" * 5 + "|")
    for load, factor, slots in CASES:
        found = errors(load, factor, slots, 300 if words.quick else 3_000)
        print(f"| {load} | {factor} | {slots} | {found['latency_s']:.1f} | {found['bias']:+.0%} | {found['absolute']:.0%} |")
        figures[f"{load} x {factor}, {slots} slots"] = found
    report("forecast", {"cases": figures}, words.json)


if __name__ == "__main__":
    main()
