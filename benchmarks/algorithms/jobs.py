"""The jobs of the study, and the file of their results. A job is done if the file has a result of the same inputs."""

import fcntl
import json
import os
from collections.abc import Iterator
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from benchmarks.algorithms.design import TASKS, Budget
from wwwserve.atomic_io import write_results

FOLDER = Path("runs/algorithms")
RULES, REFERENCES, SEARCH = "rules", "references", "search"

Results = dict[str, Any]
"""By the name of a job: its `inputs`, its commit, and what it has measured."""


@dataclass(frozen=True)
class Job:
    """Scores the rules or the references of a task, searches the learning rate of an algorithm, or trains and scores one seed."""

    task: str
    algorithm: str  # or RULES, or REFERENCES
    part: str = ""  # SEARCH, or the seed

    @property
    def name(self) -> str:
        return "/".join(filter(None, (self.task, self.algorithm, self.part)))

    def inputs(self, budget: Budget, results: Results) -> dict[str, Any] | None:
        """Return the settings that decide the result; None while the search is missing. The code is not among them."""
        task = TASKS[self.task]
        inputs = {"version": task.version, "rule": task.rule, **asdict(budget)}
        del inputs["seeds"]
        if self.algorithm == REFERENCES:
            inputs["full_training"] = task.full_training
        elif self.algorithm != RULES:
            algorithm = task.algorithms[self.algorithm]
            inputs |= {"team_share": task.team_share, "heads": algorithm.heads, "settings": algorithm.settings}
            if self.part == SEARCH:
                inputs["rates"] = algorithm.searched_rates
        if self.part.isdecimal():
            search = Job(self.task, self.algorithm, SEARCH)
            if not search.is_done(budget, results):
                return None
            inputs["rate"] = results[search.name]["rate"]
        return dict(json.loads(json.dumps(inputs)))

    def is_done(self, budget: Budget, results: Results) -> bool:
        return self.name in results and results[self.name]["inputs"] == self.inputs(budget, results)


def all_jobs(budget: Budget) -> Iterator[Job]:
    """In rounds, so that a study that is stopped early lacks seeds rather than algorithms."""
    yield from (Job(task, RULES) for task in TASKS)
    yield from (Job(name, REFERENCES) for name, task in TASKS.items() if task.full_training)
    for parts in ((SEARCH, "0"), *([str(seed)] for seed in range(1, budget.seeds))):
        yield from (Job(name, algorithm, part) for name, task in TASKS.items() for algorithm in task.algorithms for part in parts)


def read(path: Path) -> Results:
    return dict(json.loads(path.read_bytes())) if path.exists() else {}


def store(path: Path, job: Job, result: dict[str, Any]) -> None:
    """Add a result, while other processes may add theirs."""
    path.parent.mkdir(parents=True, exist_ok=True)
    folder = os.open(path.parent, os.O_RDONLY)
    try:
        fcntl.flock(folder, fcntl.LOCK_EX)
        write_results(path, dict(sorted((read(path) | {job.name: result}).items())))
    finally:
        os.close(folder)
