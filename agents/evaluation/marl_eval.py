"""Writes scores in the raw format of marl-eval: environment -> task -> algorithm -> run -> step and absolute metrics."""

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import ArrayLike

FILE = "marl_eval.json"


class Training(NamedTuple):
    """What marl-eval calls a run. A rule counts as one, of no steps."""

    agent_steps: int
    metrics: Mapping[str, ArrayLike]  # by episode; nan or None: no value


def marl_eval(tasks: Mapping[str, Mapping[str, Sequence[Training]]]) -> dict[str, Any]:
    """Take trainings by task and algorithm.

    marl-eval needs the same runs and metrics for every algorithm, and no comma in its name. So each keeps as many runs as the
    one with the fewest, and only the metrics that have a value in all episodes.
    """
    groups = [trainings for algorithms in tasks.values() for trainings in algorithms.values()]
    count = min(map(len, groups))
    everyone = [training.metrics for trainings in groups for training in trainings[:count]]
    names = [name for name in everyone[0] if all(np.isfinite(np.asarray(one.get(name), float)).all() for one in everyone)]

    def run_of(training: Training) -> dict[str, Any]:
        scores = {name: np.asarray(training.metrics[name], float).tolist() for name in names}
        return {"step_0": {"step_count": training.agent_steps, **scores}, "absolute_metrics": scores}

    return {
        "wwwserve": {
            task: {
                name.replace(",", ";"): {f"run_{index}": run_of(training) for index, training in enumerate(trainings[:count])}
                for name, trainings in algorithms.items()
            }
            for task, algorithms in tasks.items()
        }
    }
