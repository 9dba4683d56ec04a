"""Checks a trained policy in a live market: 8 nodes with fake engines play a whole wave of demand, beside the simulator.

python -m benchmarks.trading     about 16 minutes on two idle cores; writes benchmarks/results/live/trading-fake.json
"""

import argparse
import json
import sys
import tempfile
from pathlib import Path
from typing import Any

from benchmarks.published import KEPT
from live_bridge import cli
from wwwserve.agents.atomic_io import write_results

ARGS = (
    *("--policies", "ppo_selfish,merit_order,always_on"),
    *("--nodes", "8", "--time-scale", "8"),
    "env.wave.period_s=[2400,2400]",
)
"""Of `live_bridge compare`. The wave's period is the length of the episode."""


def summarise(report: dict[str, Any]) -> dict[str, Any]:
    """Reduce the content of compare.json to what is published: everything but the single requests."""
    kept = ("rewards", "dollars", "starts", "audit", "punctuality", "ruled")
    policies = {
        name: {
            "lines": {line["metric"]: line for line in policy["lines"]},
            "replays": policy["replays"],
            "plays": [{key: play[key] for key in kept} for play in policy["plays"]],
        }
        for name, policy in report["policies"].items()
    }
    about = {key: report[key] for key in ("when", "host", "source", "seed", "horizon_s", "requests", "verdict")}
    return about | {"args": ARGS, "policies": policies}


def main() -> int:
    """Run the comparison and publish its summary; return the exit status of `live_bridge compare`."""
    parser = argparse.ArgumentParser("python -m benchmarks.trading", description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--keep", type=Path, metavar="FOLDER", help="for compare.json and compare.png (default: none is kept)")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as scratch:
        file = (args.keep or Path(scratch)) / "compare.json"
        status = cli.main(["compare", "--out", str(file.parent), *ARGS])
        if status in (0, 1):
            summary = summarise(json.loads(file.read_text(encoding="utf-8")))
            write_results(KEPT / "live" / "trading-fake.json", summary)
    return status


if __name__ == "__main__":
    sys.exit(main())
