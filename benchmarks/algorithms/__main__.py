"""Trains and scores standard algorithms. It continues the file of --json; start it once for each core."""

import os
import subprocess
import sys
from pathlib import Path

from benchmarks.algorithms.design import QUICK, TASKS, Budget
from benchmarks.algorithms.jobs import FOLDER, REFERENCES, RULES, Job, all_jobs, read
from benchmarks.measure import ROOT, command_line
from wwwserve.agents.training.stored.run_state import locked
from wwwserve.conf import ConfigError

PYTHONS = {"benchmarl": ROOT / ".venv-torchrl/bin/python", "rllib": ROOT / ".venv-ray/bin/python"}
"""By trainer. The others run in this environment."""
ENVIRONMENT = {
    "PYTHONPATH": str(ROOT),
    "OMP_NUM_THREADS": "1",
    "RAY_ENABLE_AUTO_CONNECT": "0",  # RLlib learns in one process, and must start no cluster
    "RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER": "0",  # on any system, Ray then uses the loopback address
    "RAY_USAGE_STATS_ENABLED": "0",
}


def is_running(folder: Path) -> bool:
    try:
        with locked(folder):
            return False
    except ConfigError:
        return True


def run(job: Job, path: Path, folder: Path, *, quick: bool) -> bool:
    """Do a job in a process of its own, and return whether it has succeeded."""
    trainer = "" if job.algorithm in {RULES, REFERENCES} else TASKS[job.task].algorithms[job.algorithm].trainer
    python = PYTHONS.get(trainer, Path(sys.executable))
    if not python.exists():
        print(f"{job.name}: needs {python}; run `make adapters`", file=sys.stderr)
        return False
    command = [str(python), "-m", "benchmarks.algorithms.worker", job.name, str(path), str(folder), *(["quick"] if quick else [])]
    log = folder / job.name / "log.txt"
    log.parent.mkdir(parents=True, exist_ok=True)
    with log.open("wb") as output:
        status = subprocess.run(command, env=os.environ | ENVIRONMENT, stdout=output, stderr=output, check=False).returncode
    print(f"{job.name}: failed; see {log}" if status else f"done: {job.name}", file=sys.stderr)
    return status == 0


def main() -> None:
    args = command_line("algorithms", __doc__, "one seed of a few steps").parse_args()
    budget, folder = (QUICK, FOLDER / "quick") if args.quick else (Budget(), FOLDER)
    path = args.json or folder / "results.json"
    succeeded: dict[Job, bool] = {}
    while True:
        results = read(path)
        missing = (job for job in all_jobs(budget) if job not in succeeded and not job.is_done(budget, results))
        job = next((job for job in missing if job.inputs(budget, results) and not is_running(folder / job.name)), None)
        if job is None:
            break
        succeeded[job] = run(job, path, folder, quick=args.quick)
    sys.exit(0 if all(succeeded.values()) else 1)


if __name__ == "__main__":
    main()
