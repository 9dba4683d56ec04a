"""Measures all that the README and docs/results.md state about today's policies, and writes their tables.

Each study keeps its rows with a fingerprint of their settings, weights and source. So the command continues after a stop,
plays again only what has changed, and plays once what several tables share.
"""

import argparse
import shutil
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path

from benchmarks.measure import ROOT
from benchmarks.published import KEPT
from wwwserve.agents.cpus import available_cpus

TRAININGS = "policies_trained/ppo_waves", "benchmarks/served/trained/seed_1", "benchmarks/served/trained/seed_2"
SERIAL = {
    "simulator/default": ("served.default",),
    "simulator/as-trained": ("served.as_trained", *TRAININGS),
    "live/leads-node": ("quote.nodes", "--schedulers", "--policies", "ppo_node", "--episodes", "32", "--nodes", "5", "6"),
    "simulator/pooling": ("pooling",),
    "simulator/default-nodes": ("reserve", "--cases", "default nodes"),
}
"""Studies that use about one core each, the longest first, by the names of their results."""
PARALLEL = {"simulator/leaving": ("served.seat", *TRAININGS)}


def measure(result: str, folder: Path, *options: str) -> str:
    module, *arguments = (SERIAL | PARALLEL)[result]
    file = folder / f"{result}.json"
    command = [sys.executable, "-m", f"benchmarks.{module}", *arguments, *options, "--json", str(file)]
    if subprocess.run(command, cwd=ROOT, stdout=subprocess.DEVNULL, check=False).returncode:
        sys.exit(f"{result}: benchmarks.{module} has failed; the same command continues it")
    return result


def copy_results(source: Path, target: Path) -> None:
    for result in SERIAL | PARALLEL:
        (target / result).parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(source / f"{result}.json", target / f"{result}.json")


def main() -> None:
    parser = argparse.ArgumentParser("python -m benchmarks.headline", description=__doc__)
    parser.add_argument("--quick", action="store_true", help="a few episodes, and no page changes")
    is_quick = parser.parse_args().quick
    options = ["--quick"] if is_quick else []
    folder = ROOT / "runs" / ("headline-quick" if is_quick else "headline")  # the checkout stays clean while it is measured
    if not (is_quick or folder.exists()):
        copy_results(KEPT, folder)
    began_s = time.monotonic()
    finished = 0
    for studies in SERIAL, PARALLEL:
        with ThreadPoolExecutor(available_cpus()) as pool:
            for study in as_completed([pool.submit(measure, result, folder, *options) for result in studies]):
                finished += 1
                minutes = (time.monotonic() - began_s) / 60.0
                print(f"{finished} of {len(SERIAL | PARALLEL)} studies after {minutes:.0f} min: {study.result()}", flush=True)
    if not is_quick:
        copy_results(folder, KEPT)
        subprocess.run([sys.executable, "-m", "benchmarks.results"], cwd=ROOT, check=True)


if __name__ == "__main__":
    main()
