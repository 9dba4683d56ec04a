"""Measures the elastic market and writes benchmarks/results/simulator/elastic-PART.json."""

import argparse
from pathlib import Path

from benchmarks.elastic import experiments, game, tune
from benchmarks.published import KEPT
from wwwserve.agents.git_info import source
from wwwserve.atomic_io import write_results

PARTS = experiments.PARTS | {"deviation": game.deviation, "schelling": game.schelling}


def main() -> None:
    parser = argparse.ArgumentParser("python -m benchmarks.elastic", description=__doc__)
    parts = parser.add_subparsers(dest="part", required=True)
    tuning = parts.add_parser("tune", help=tune.__doc__)
    tuning.add_argument(
        "names", nargs="*", help="autoscalers, constant or clock_only (default: all); or a benchmark, for its constants"
    )
    tuning.add_argument("--trials", type=int, default=16, help="for each setting of an autoscaler")
    parts.add_parser("curve", help=experiments.curve.__doc__).add_argument("run", type=Path, help="folder of a training run")
    for name, measure in PARTS.items():
        parts.add_parser(name, help=measure.__doc__)
    given = parser.parse_args()
    if given.part == "tune":
        tune.main(given.names, given.trials)
        return
    measured = experiments.curve(given.run) if given.part == "curve" else PARTS[given.part]()
    path = KEPT / "simulator" / f"elastic-{given.part}.json"
    write_results(path, {"commit": source().commit, **measured})
    print(f"wrote {path}")


if __name__ == "__main__":
    main()
