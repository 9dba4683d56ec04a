"""Measures `wwwserve plan` for its README.md, and prints them as JSON."""

import argparse
import json
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np

from benchmarks.measure import report
from benchmarks.plan import latency, logs, prometheus, round_trip, safety
from wwwserve.plan import node_folder
from wwwserve.plan.cli import TRAIN_S


def through_prometheus(folder: Path) -> dict[str, Any]:
    """Plan for the history of a round trip from the node's folder, and from a Prometheus."""
    history, fleet = node_folder.read(folder / "history", None)
    times_s = np.arange(0.0, history.span_s + 15.0, 15.0)
    answered = history.requests[np.isfinite(history.requests["latency_s"])]
    lines = prometheus.samples(answered, times_s, time.time() - times_s[-1] - 60.0, 'model_name="m"')
    start = f"--start-s={np.mean([engine.profile.start_s for engine in fleet.engines])}"
    flags = [f"--config={folder / 'always_on.yaml'}", start]
    with prometheus.serving(folder, lines) as url:
        scraped = logs.plan(url, folder / "from-prometheus", *flags)
    return {"node": logs.plan(str(folder / "history"), folder / "from-node", *flags), "prometheus": scraped}


def main() -> None:
    parser = argparse.ArgumentParser("python -m benchmarks.plan", description=__doc__)
    choices = ["latency", "quantised", "safety", "round-trip", "prometheus", "scale", "train"]
    parser.add_argument("experiment", choices=choices, help="prometheus follows round-trip")
    parser.add_argument("folder", type=Path, help="for histories and plans")
    parser.add_argument("--vllm", metavar="MODEL", help="round-trip: real engines, with a model of benchmarks.live.make_model")
    parser.add_argument("--days", type=float, default=7.0, help="scale: of the history (default: %(default)g)")
    parser.add_argument("--format", choices=["csv", "npy"], default="csv", help="scale: of the log (default: %(default)s)")
    parser.add_argument("--seconds", type=float, default=TRAIN_S, help="train: of learning (default: %(default)g)")
    parser.add_argument("--fleets", nargs="+", default=logs.FLEETS, help="train: names in benchmarks/fleets/scenarios")
    parser.add_argument("--json", type=Path, metavar="PATH", help="keep the result here too")
    args = parser.parse_args()
    folder = args.folder.absolute()
    folder.mkdir(parents=True, exist_ok=True)
    experiments: dict[str, Callable[[], dict[str, Any]]] = {
        "latency": lambda: {gpu: latency.errors(folder, gpu) for gpu in latency.RUNS},
        "quantised": lambda: latency.quantised_errors(folder),
        "safety": lambda: safety.run(folder),
        "round-trip": lambda: round_trip.run(folder, args.vllm),
        "prometheus": lambda: through_prometheus(folder),
        "scale": lambda: logs.scale(folder, args.days, args.format),
        "train": lambda: {name: logs.train(folder, name, args.seconds) for name in args.fleets},
    }
    figures = experiments[args.experiment]()
    print(json.dumps(figures, indent=2))
    if args.json:
        report(f"plan {args.experiment}", {"figures": figures}, args.json)


if __name__ == "__main__":
    main()
