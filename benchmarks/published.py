"""Reads the published results in benchmarks/results, for their tables and figures."""

import json
import re
from collections.abc import Mapping
from typing import Any

from benchmarks.measure import ROOT
from wwwserve.agents.benchmark import scores
from wwwserve.agents.benchmark.run import Settings
from wwwserve.agents.evaluation.suite import read_results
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
    """Read the results of SUITE/EXPERIMENT, or those of real engines as live/PART.

    errors   ValueError when there are none, or of another protocol
    """
    path = KEPT / f"{name}.json"
    suite, _, experiment = name.partition("/")
    if not path.is_file():
        command = "run its benchmark" if suite == "live" else f"wwwserve evaluate --suite {suite} only=[{experiment}]"
        raise ValueError(f"{name}: has no results; {command}")
    if suite in {"live", "simulator"}:
        found: dict[str, Any] = json.loads(path.read_text(encoding="utf-8"))
        return found
    return read_results(path)


def settings_of(name: str) -> Settings:
    """Of the flat price's leaderboard, only the task that the open market shares is published."""
    tasks = ["tasks=[default]"] if name == "elastic" else []
    return configure(Settings, [f"benchmark={name}", *tasks], "benchmark")


def benchmark(name: str) -> dict[str, scores.TaskResult]:
    """Read the entries of a benchmark of conf/benchmark, by task."""
    return scores.read(KEPT / name, settings_of(name).chosen_tasks)
