"""Latency of the policies in policies_trained/: `python -m benchmarks.policy [--quick] [--json PATH]`.

Each gets one observation at a time, as in a node.
"""

import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

import numpy as np

from benchmarks.measure import ROOT, command_line, report, show
from wwwserve.agents.policies.policy import OnnxPolicy
from wwwserve.agents.policies.registry import CARD_FILE, FOLDER
from wwwserve.market.observation import SIZE_BY_VERSION


def latency_us(call: Callable[[], object], count: int) -> dict[str, float]:
    call()
    taken = []
    for _ in range(count):
        start_ns = time.perf_counter_ns()
        call()
        taken.append((time.perf_counter_ns() - start_ns) / 1e3)
    return {"p50": float(np.percentile(taken, 50)), "p99": float(np.percentile(taken, 99))}


def latencies(folder: Path, count: int) -> dict[str, dict[str, float]]:
    sampling, greedy = OnnxPolicy(folder), OnnxPolicy(folder, sample_seed=None)
    sampling.lacks_market = greedy.lacks_market = False  # only their time is measured
    observation = np.random.default_rng(0).random((1, SIZE_BY_VERSION[greedy.observation_version]), np.float32)
    mask = np.ones_like(greedy.logits(observation), np.int8)
    calls: dict[str, Callable[[], object]] = {
        "ONNX forward": partial(greedy.logits, observation),
        "act, greedy": partial(greedy.act, observation, mask),
        "act, drawn": partial(sampling.act, observation, mask),
    }
    return {name: latency_us(call, count) for name, call in calls.items()}


def main() -> None:
    args = command_line("policy", __doc__, "fewer repeats").parse_args()
    folders = [card.parent for card in sorted((ROOT / FOLDER).glob(f"[!.]*/{CARD_FILE}"))]
    figures = {folder.name: latencies(folder, 2_000 if args.quick else 20_000) for folder in folders}
    rows = [
        (policy, call, f"{latency['p50']:.1f}", f"{latency['p99']:.1f}")
        for policy, calls in figures.items()
        for call, latency in calls.items()
    ]
    show("One observation", ("policy", "call", "p50, us", "p99, us"), rows)
    report("policy", {"trained_us": figures}, args.json)


if __name__ == "__main__":
    main()
