"""A schedule of capacity that is known in advance: with the coming load, a yardstick for policies."""

import numpy as np

from wwwserve.agents.baselines.fleet_rules import Array, FloorOnly
from wwwserve.agents.baselines.rules import unsquash
from wwwserve.market.observation import AT


class Schedule(FloorOnly):
    """Runs a share of the goodput that is known in advance for each step, (episodes, steps), and starts engines in time for it."""

    def __init__(self, shares: Array) -> None:
        self._shares = shares

    def reset(self, decision_interval_s: float) -> None:
        self._interval_s, self._step = decision_interval_s, 0

    def runs(self, observation: Array) -> Array:
        start_s = unsquash(observation[:, AT.start_time], 60.0).reshape(len(self._shares), -1)
        first, self._step = max(self._step - round(120.0 / self._interval_s), 0), self._step + 1
        last = self._step + np.ceil((start_s + 120.0) / self._interval_s).astype(int)  # the measured load lags by a minute
        peaks = np.maximum.accumulate(self._shares[:, first : last.max()], axis=1)
        needed = np.take_along_axis(peaks, np.minimum(last - first, peaks.shape[1]) - 1, axis=1)
        return np.asarray(needed.ravel() > observation[:, AT.fleet_ahead])
