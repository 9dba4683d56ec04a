"""Maps the settings of a learner to its training function, which is imported on demand."""

from typing import TYPE_CHECKING, Any, Protocol, Unpack

from wwwserve.agents.training.config.settings import Learner, MappoLearner, SB3Learner
from wwwserve.agents.training.reporting.tracker import Tracker

if TYPE_CHECKING:
    from wwwserve.agents.training.algorithms.loop import LoopOptions, Trained
    from wwwserve.envs.mixture import TrainingBatch


class LearnFunction(Protocol):
    def __call__(
        self, batch: "TrainingBatch", settings: Any, tracker: Tracker, /, *, seed: int, **options: "Unpack[LoopOptions]"
    ) -> "Trained":
        """Train in a batch that has not been stepped; `settings` are of the learner's own subclass of Learner."""


def learner_of(settings: Learner) -> LearnFunction:
    if isinstance(settings, MappoLearner):
        from wwwserve.agents.training.algorithms import mappo

        return mappo.learn
    from wwwserve.agents.training.algorithms import independent, ppo
    from wwwserve.envs.sb3 import MarketVecEnv

    if isinstance(settings, SB3Learner) and settings.independent:
        return independent.learn
    return lambda batch, settings, tracker, **options: ppo.learn(MarketVecEnv(batch), settings, tracker, **options)
