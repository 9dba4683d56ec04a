"""The learning curve: the welfare of a policy in training on fixed episodes, beside that of baselines."""

from collections.abc import Sequence
from dataclasses import replace

from wwwserve.agents.evaluation.scoring import score
from wwwserve.agents.export.lineup import playable
from wwwserve.agents.policies.policy import LoadedPolicy, load
from wwwserve.agents.training.algorithms.loop import Trained
from wwwserve.agents.training.reporting.tracker import Tracker
from wwwserve.envs.config_files import Simulation
from wwwserve.market.quote_function import QuoteFunction

SEED = 3_000_000
"""Of the episodes; neither training nor the evaluation uses it."""
POINTS = 10
"""Of a whole run, and of its first DENSE_STEPS, in which most is learned."""
DENSE_STEPS = 1_000_000
MAX_DENSITY = 50
"""Points are at least this part of a run apart, since closer ones cost time and show nothing new."""
RECORDED_POINTS = 4
"""Of a whole run under recorded demand, whose episodes last a day."""
SHORT_RUN_POINTS = 2


class LearningCurve:
    """Logs `curve/welfare`, and the constant `curve/BASELINE`, when it is called with a policy and a point is due."""

    def __init__(
        self,
        simulation: Simulation,
        episodes: int,
        baselines: Sequence[str],
        interval_s: float,
        tracker: Tracker,
        steps: int = 0,
        quote: QuoteFunction | None = None,
        points: int | None = None,
    ) -> None:
        """`steps` are the agent-steps of the whole run; without them, every call logs a point. `points` are evenly spaced."""
        self._points = points
        self._quote = quote or QuoteFunction()
        self._steps, self._due = steps, 0
        self._simulation, self._episodes, self._interval_s, self._tracker = simulation, episodes, interval_s, tracker
        self._baselines = {f"curve/{name}": self._welfare(load(name, seed=SEED)) for name in baselines}

    def __call__(self, trained: Trained) -> None:
        if trained.steps < self._due:
            return
        span = min(self._steps, DENSE_STEPS) if trained.steps < DENSE_STEPS else self._steps
        spacing = max(self._steps // self._points if self._points else span // POINTS, self._steps // MAX_DENSITY, 1)
        self._due = min((trained.steps // spacing + 1) * spacing, self._steps)
        self.log(playable(trained.policy, SEED, self._interval_s), trained.steps)

    def log(self, policy: LoadedPolicy, steps: int) -> None:
        self._tracker.log({"curve/welfare": self._welfare(replace(policy, quote=self._quote)), **self._baselines}, steps)

    def _welfare(self, policy: LoadedPolicy) -> float:
        return float(score(self._simulation, policy, range(self._episodes), SEED).welfare.mean())
