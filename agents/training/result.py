"""What a training run returns."""

import math
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from wwwserve.agents.evaluation import metrics

if TYPE_CHECKING:
    from wwwserve.agents.evaluation.results import Evaluation

METRICS = "metrics.csv"


@dataclass(frozen=True)
class Result:
    name: str
    folder: Path  # of the run
    policy: Path | None  # folder of the exported policy; None without training
    agent_steps: int
    wall_s: float  # of learning
    subject: str  # name of the run's policy in `evaluation`
    evaluation: "Evaluation"
    metric: str = "slo_attainment"  # of `score`

    @property
    def score(self) -> float:
        """What a sweeper maximises: the `sweep_metric` of the run's policy, negated if lower is better; nan if it has no value."""
        estimate = self.evaluation.estimate(self.subject, self.metric)
        if estimate is None:
            return math.nan
        return -estimate.point if metrics.METRICS[self.metric].direction == "lower" else estimate.point

    def artifact_name(self, kind: str, resumed_steps: int | None) -> str:
        """A checkpoint that was only exported again must not become the latest version of the run's artifact."""
        return f"{kind}-{self.name}" + (f"-step-{resumed_steps}" if resumed_steps == self.agent_steps else "")
