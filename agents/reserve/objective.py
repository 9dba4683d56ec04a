"""The markets on which a reserve is trained, and the cost that it minimises. That is the whole market's: a reserve protects all."""

from dataclasses import replace

import numpy as np

from wwwserve.agents.reserve.episode import Episode, Totals
from wwwserve.agents.training.config.settings import ReserveLearner
from wwwserve.envs.market_sampler import MarketSampler
from wwwserve.envs.scenario import Scenario
from wwwserve.envs.sim.tables import mean_requests

_DAY_HOURS, _SYNTHETIC_HOURS = (4.0, 9.0), (0.8, 1.6)
_BUSY_RPS = 4.0
"""Busier markets take long to simulate, so they are drawn less often."""
_MAX_DRAWS = 50
_MAX_MISSED = 0.3
"""Of the requests of an average minute that count, so that a few overloads do not drown all other costs."""


def draw_market(sampler: MarketSampler, settings: ReserveLearner, slot: int) -> Scenario:
    """Draw the next market of one of the `markets` that run side by side. Half keep the scenario's own target."""
    draw, hours = (sampler.synthetic, _SYNTHETIC_HOURS) if settings.is_synthetic(slot) else (sampler.recorded, _DAY_HOURS)
    for _ in range(_MAX_DRAWS):
        env = draw(slot, sampler.random.uniform(*hours))
        requests = mean_requests(env, sampler.template.profiles)
        if not requests or sampler.random.random() < (_BUSY_RPS * env.horizon_s / requests) ** 2:
            break
    if sampler.random.random() < 0.5:
        return env
    target = 1.0 - sampler.log_uniform(*(1.0 - one for one in settings.targets))
    return replace(env, limits=replace(env.limits, target_attainment=target))


class Cost:
    """Prices each minute of an episode, in minutes of all its GPUs."""

    def __init__(self, episode: Episode, settings: ReserveLearner, slot: int) -> None:
        env = episode.batch.scenario
        assert env.wave and env.limits.target_attainment
        self._episode = episode
        self._totals = episode.totals()
        miss_weight = settings.synthetic_miss_weight if settings.is_synthetic(slot) else settings.miss_weight
        miss_weight *= (0.01 / max(1.0 - env.limits.target_attainment, 1e-3)) ** 0.7
        self._weights = np.array([1.0, miss_weight, settings.start_weight])
        [shape] = env.wave.shapes
        points = (60.0 * np.arange(episode.minutes_left) * len(shape) / env.wave.period_s[0]).astype(int)
        self._average_minutes = iter(np.cumsum(shape[points % len(shape)]))  # that hold as much demand as has passed

    def of_last_minute(self) -> tuple[np.ndarray, np.ndarray]:
        """Return the cost of each copy, and its unweighted parts: GPU cost, share of requests missed, and starts per engine."""
        before, self._totals = self._totals, self._episode.totals()
        minute = Totals(*np.subtract(self._totals, before))
        usual_requests = self._totals.ended.mean() / max(next(self._average_minutes), 1.0) + 1.0
        parts = np.array([minute.gpu_cost, np.minimum(minute.missed / usual_requests, _MAX_MISSED), minute.starts])
        return self._weights @ parts, parts
