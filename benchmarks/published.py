"""Reads the published results in benchmarks/results, for their tables and figures."""

import json
import re
from collections.abc import Mapping
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Any

import numpy as np

from benchmarks.measure import ROOT
from wwwserve.agents.benchmark import scores
from wwwserve.agents.benchmark.run import Settings
from wwwserve.agents.benchmark.stored import read_entries
from wwwserve.agents.evaluation.metrics import FIRST_SEED, PROTOCOL_VERSION
from wwwserve.agents.evaluation.results import REFERENCES, rounded
from wwwserve.agents.evaluation.statistics import paired_difference
from wwwserve.conf import read_yaml
from wwwserve.conf.compose import configure

KEPT = ROOT / "benchmarks" / "results"
LEARNED = "ppo_general"
TUNED = "paper, tuned"
SETTINGS = ("setting-1", "setting-2", "setting-3", "setting-4")
PAPER_RANGE_S = (200.0, 450.0)
"""SLO thresholds that the paper sweeps."""

Found = Mapping[str, Any]


def commits_of(name: str) -> list[str]:
    """List the commits that a result, or the entries of a benchmark, have measured."""
    files = sorted((KEPT / name).rglob("*.json")) or [KEPT / f"{name}.json"]
    commits = [commit for file in files for commit in re.findall(r'"commit": "([0-9a-f]{40})"', file.read_text("utf-8"))]
    return list(dict.fromkeys(commits)) or [read_yaml(KEPT / "commits.yaml")[name.partition("/")[0]]]


def kept(name: str) -> dict[str, Any]:
    """Read the results of BENCHMARK/TASK, or those of a study as simulator/STUDY or live/STUDY.

    errors   ValueError when there are none, or of another protocol
    """
    path = KEPT / f"{name}.json"
    folder, _, task = name.partition("/")
    is_study = folder in {"live", "simulator"}
    command = "run its benchmark" if is_study else f"wwwserve benchmark benchmark={folder} tasks=[{task}] output=benchmarks/results"
    if (KEPT / name).is_dir() and (experiment := from_entries(KEPT / folder, task)):
        return experiment
    if not path.is_file():
        raise ValueError(f"{name}: has no results; {command}")
    results: dict[str, Any] = json.loads(path.read_text(encoding="utf-8"))
    if not is_study and results.get("protocol") != PROTOCOL_VERSION:
        raise ValueError(f"{path}: protocol must be {PROTOCOL_VERSION}, got {results.get('protocol')}; play it again: {command}")
    return results


def from_entries(folder: Path, task_name: str) -> dict[str, Any] | None:
    """Join the entries of a task in the form of TASK.json, which 0.18.0 and earlier wrote. None while an entry is missing."""
    task = settings_of(folder.name).benchmark.tasks[task_name]
    stored = {entry["name"]: entry for entry in read_entries(folder / task_name).values()}
    names = [*task.own_policies, *task.entrants]
    if not set(names) <= stored.keys():
        return None

    def differences(name: str, other: str) -> dict[str, Any]:
        ours, theirs = (stored[one]["measured"]["episodes"] for one in (name, other))
        return {key: rounded(paired_difference(np.array(ours[key]), np.array(theirs[key]))) for key in ours if key in theirs}

    entrants = {
        name: stored[name]["measured"]
        | {"set": task.of_entrant(name).set}
        | {"difference": {other: differences(name, other) for other in REFERENCES if other in names and other != name}}
        for name in names
    }
    shared = {key: entrants[names[0]][key] for key in ("horizon_s", "thresholds")}
    facts = {"title": task.question, "reported": task.reported, "seeds": len(stored[names[0]]["welfare"]), "first_seed": FIRST_SEED}
    return facts | shared | {"entrants": entrants}


@cache
def settings_of(name: str) -> Settings:
    """Of the flat price's leaderboard, only the task that the open market shares is published."""
    tasks = ["tasks=[default]"] if name == "elastic" else []
    return replace(configure(Settings, [f"benchmark={name}", *tasks], "benchmark"), output=str(KEPT))


def benchmark(name: str) -> dict[str, scores.TaskResult]:
    """Read the entries of a benchmark of conf/benchmark, by task. Old entries are published until it is played again."""
    tasks = settings_of(name).chosen_tasks
    return scores.read(KEPT / name, tasks) or scores.read(KEPT / name, tasks, old=True)
