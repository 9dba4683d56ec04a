"""Maps the settings of a learner to its training function, which is imported on demand."""

from collections.abc import Callable
from typing import TYPE_CHECKING

from wwwserve.agents.training.settings import Learner, MappoLearner

if TYPE_CHECKING:
    from wwwserve.agents.training.loop import Trained


def learner_of(settings: Learner) -> Callable[..., "Trained"]:
    """Return the training function of a learner."""
    if isinstance(settings, MappoLearner):
        from wwwserve.agents.training import mappo

        return mappo.learn
    from wwwserve.agents.training import independent, ppo
    from wwwserve.envs.sb3 import MarketVecEnv

    learn = independent.learn if getattr(settings, "independent", False) else ppo.learn
    return lambda batch, *settings_and_tracker, **run: learn(MarketVecEnv(batch), *settings_and_tracker, **run)
