"""Writes scores in the raw format of marl-eval: environment -> task -> algorithm -> run -> step and absolute metrics.

marl-eval needs the same metrics at every step of an environment. A learning curve has only welfare, on episodes of its own, so it
is a second environment. The format has no place for a remark, so the name of a task says under which limits it was played.
"""

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import ArrayLike

FILE = "marl_eval.json"
RESULTS, LEARNING, BASELINES = "wwwserve", "wwwserve_learning", "wwwserve_baselines"
"""The environments."""
Curve = Sequence[tuple[int, float]]
"""Agent-steps, and the welfare after them."""


class Training(NamedTuple):
    """What marl-eval calls a run. A rule counts as one, of no steps."""

    agent_steps: int
    metrics: Mapping[str, ArrayLike]  # by episode; nan or None: no value


type Tasks[Run] = Mapping[str, Mapping[str, Sequence[Run]]]
"""By task and algorithm."""


def task_name(scenario: str, limits: Mapping[str, Any] | None, *, is_served: bool = False) -> str:
    """Name a scenario, and how it was played. `limits` are its own; `is_served` = each policy had those of its card."""
    if is_served:
        return f"{scenario} served as trained"
    return f"{scenario} under its limits" if limits and limits.get("target_attainment") else scenario


def learning_curve(run: Path) -> Curve:
    """Read it from a run's folder; empty if the run has none."""
    from wwwserve.agents.evaluation.plots import WELFARE_CURVE, read_curves  # loads matplotlib

    points = dict(read_curves(run / "metrics.csv").get(WELFARE_CURVE, ()))  # a resumed run may repeat a point
    return [(int(steps), welfare) for steps, welfare in sorted(points.items())]


def marl_eval(tasks: Tasks[Training], curves: Tasks[Curve] | None = None) -> dict[str, Any]:
    """Return the content of FILE.

    marl-eval needs the same runs, steps and metrics for every algorithm, and no comma in its name. So each keeps as many runs and
    points as the one with the fewest, and only the metrics that have a value in all episodes.
    """
    tasks = _equally_many(tasks)
    everyone = [training.metrics for training in _runs(tasks)]
    names = [name for name in everyone[0] if all(np.isfinite(np.asarray(one.get(name), float)).all() for one in everyone)]

    def final(training: Training) -> dict[str, Any]:
        return _run_of([(training.agent_steps, {name: np.asarray(training.metrics[name], float).tolist() for name in names})])

    content = {RESULTS: _nested(tasks, final)}
    learners = {
        f"{task} learning curve": learned
        for task, algorithms in (curves or {}).items()
        if (learned := {name: runs for name, runs in algorithms.items() if all(runs)})
    }
    if learners:
        kept = _equally_many(learners)
        count = min(map(len, _runs(kept)))
        content[LEARNING] = _nested(kept, lambda curve: _run_of(_thinned(curve, count)))
    return content


def _runs[Run](tasks: Tasks[Run]) -> list[Run]:
    return [run for algorithms in tasks.values() for runs in algorithms.values() for run in runs]


def _equally_many[Run](tasks: Tasks[Run]) -> Tasks[Run]:
    count = min(len(runs) for algorithms in tasks.values() for runs in algorithms.values())
    return {task: {name: runs[:count] for name, runs in algorithms.items()} for task, algorithms in tasks.items()}


def _thinned(curve: Curve, count: int) -> list[tuple[int, dict[str, list[float]]]]:
    """Choose points evenly, and always the last."""
    indices = np.linspace(len(curve) - 1, 0, count).round().astype(int)[::-1]
    return [(curve[index][0], {"welfare": [curve[index][1]]}) for index in indices]


def _run_of(steps: Sequence[tuple[int, Mapping[str, Any]]]) -> dict[str, Any]:
    logged = {f"step_{index}": {"step_count": count, **scores} for index, (count, scores) in enumerate(steps)}
    return logged | {"absolute_metrics": dict(steps[-1][1])}


def _nested[Run](tasks: Tasks[Run], run_of: Callable[[Run], dict[str, Any]]) -> dict[str, Any]:
    return {
        task: {
            name.replace(",", ";"): {f"run_{index}": run_of(run) for index, run in enumerate(runs)}
            for name, runs in algorithms.items()
        }
        for task, algorithms in tasks.items()
    }
