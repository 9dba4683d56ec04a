"""The learning curve: the welfare of a policy in training on fixed episodes, beside that of baselines."""

from collections.abc import Sequence

from wwwserve.agents.evaluation.episodes import make_batch, play_episodes
from wwwserve.agents.policies.export import ActorPolicy, actor_of
from wwwserve.agents.policies.policy import LoadedPolicy, load
from wwwserve.agents.training.loop import Trained
from wwwserve.agents.training.tracker import Tracker
from wwwserve.envs.config_files import Simulation

SEED = 3_000_000
"""Of the episodes; neither training nor the evaluation uses it."""
POINTS = 10


class LearningCurve:
    """Logs `curve/welfare`, and the constant `curve/BASELINE`, whenever it is called with a policy."""

    def __init__(
        self, simulation: Simulation, episodes: int, baselines: Sequence[str], interval_s: float, tracker: Tracker
    ) -> None:
        self._simulation, self._episodes, self._interval_s, self._tracker = simulation, episodes, interval_s, tracker
        self._baselines = {f"curve/{name}": self._welfare(load(name, seed=SEED)) for name in baselines}

    def __call__(self, trained: Trained) -> None:
        player = ActorPolicy(actor_of(trained.policy, "learner"), SEED, self._interval_s)
        welfare = self._welfare(LoadedPolicy("learner", "policy", "market", player))
        self._tracker.log({"curve/welfare": welfare, **self._baselines}, trained.steps)

    def _welfare(self, policy: LoadedPolicy) -> float:
        market = make_batch(self._simulation, policy, SEED, range(self._episodes), record=False)
        return float(play_episodes(market, policy).rewards.sum(axis=1).mean())
