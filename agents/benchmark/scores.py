"""Reads the entries of a benchmark, and estimates their scores with intervals over trainings and episodes."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path

import numpy as np

from wwwserve.agents.benchmark.stored import Entry, difference, read_entries
from wwwserve.agents.benchmark.task import Task
from wwwserve.agents.evaluation import statistics
from wwwserve.agents.evaluation.results import SCALE
from wwwserve.agents.evaluation.statistics import Array, Estimate
from wwwserve.agents.policies.registry import has_quote_weights
from wwwserve.conf import ConfigError


@dataclass(frozen=True)
class TaskResult:
    """All entries of a task."""

    task: Task
    entries: Mapping[str, list[Entry]]  # of a policy one, of a learner one for each seed

    @property
    def learners(self) -> list[str]:
        return [name for name, entries in self.entries.items() if "seed" in entries[0]]

    @property
    def with_learned_quote(self) -> list[str]:
        """Entries up to 0.12.0 do not say so, but the card of a named policy does."""
        by_card = self.entries.keys() - self.learners if self.task.simulation.market.quote_peers else ()
        return [
            name
            for name, entries in self.entries.items()
            if any(entry.get("learned_quote", name in by_card and has_quote_weights(name)) for entry in entries)
        ]

    def column(self, name: str, key: str = "welfare") -> Array:
        """One value of all entries of a name: (trainings, ...)."""
        return np.array([entry[key] for entry in self.entries[name]], float)

    def score(self, welfare: Array) -> Estimate | None:
        """Put the welfare of (trainings, episodes) on the scale; None where the episodes are too few to tell its ends apart."""
        return statistics.on_scale(welfare, *(self.column(name)[0] for name in SCALE))

    def curve(self, name: str) -> list[Estimate | None]:
        """A learner's score after each part of its trainings, on the first episodes, with intervals over the trainings alone."""
        welfare = self.column(name, "curve")  # (trainings, parts, episodes)
        zero, one = (self.column(end)[:, : welfare.shape[2]].mean(axis=1) for end in SCALE)
        return [statistics.on_scale(part[:, None], zero, one) for part in welfare.mean(axis=2).T]

    def effort(self, name: str) -> Array:
        """The share of others' requests that got full effort: (trainings,)."""
        return 1.0 - self.column(name, "careless") / np.maximum(self.column(name, "hosted"), 1.0)


def full_name(facts: Entry, stored: Iterable[Entry]) -> str:
    """Return the longest name under which a policy is stored: beside a namesake, `mine` becomes `monday/mine`."""
    key = "inputs" if "inputs" in facts else "settings"  # the digest that covers its files
    same = [entry["name"] for entry in stored if entry[key] == facts[key] and entry["name"].endswith(f"/{facts['name']}")]
    return str(max(same, key=len, default=facts["name"]))


def read(folder: Path, tasks: Mapping[str, Task], listed: Collection[str] = (), *, old: bool = False) -> dict[str, TaskResult]:
    """Read each policy under one name, and each seed once. Populations and the `listed` policies keep their names.

    old       read the old entries in place of the others
    returns   only tasks that have entries
    """
    results = {}
    for name, task in tasks.items():
        entries: dict[str, list[Entry]] = defaultdict(list)
        stored = list(read_entries(folder / name, old=old).values())
        for entry in stored:
            is_renamed = full_name(entry, stored) != entry["name"]
            if is_renamed and entry["name"] not in {*listed, *task.population, *task.own_policies}:
                continue
            runs = entries[entry["name"]]
            if runs and (entry["settings"] != runs[0]["settings"] if old else difference(entry, runs[0])):
                raise ConfigError(f"{folder / name}: the entries of {entry['name']} were made with different settings; delete them")
            if all(run.get("seed") != entry.get("seed") for run in runs):
                runs.append(entry)
        if len({entry["others"] for entry in stored if "others" in entry}) > 1:
            raise ConfigError(f"{folder / name}: the entries are of different populations; delete it, or set output=FOLDER")
        if stored:
            results[name] = TaskResult(replace(task, episodes=len(stored[0]["welfare"])) if old else task, dict(entries))
    return results
