"""The reward of a provider in drawn markets; benchmarks/preset/provider_v3.yaml explains its weights."""

import numpy as np
from numpy.typing import NDArray

from wwwserve.agents.training.config.settings import DrawnMarkets
from wwwserve.envs.batch import BatchedMarket
from wwwserve.envs.market_sampler import HOUR_S
from wwwserve.market.market_config import MICRO

TERMS = "reward_wealth", "reward_missed", "reward_gpu", "reward_shaping"
_UNDERCUT = 0.7
"""Share of the peers' markup that is always fair: it covers the next price level below it."""


def overcharge(markup: NDArray[np.float64], peers_markup: NDArray[np.float64], fair_markup: float) -> NDArray[np.float64]:
    """Return the factor by which a seller asks more than is fair, or else 1."""
    return np.maximum(markup / np.maximum(fair_markup, _UNDERCUT * peers_markup), 1.0)


class ShapedReward:
    """Prices each step of one episode, in units of the cost of a provider's running GPU."""

    terms: NDArray[np.float64]  # (TERMS, networks, providers), which add up to the last rewards

    def __init__(self, batch: BatchedMarket, settings: DrawnMarkets) -> None:
        self.batch, self._settings = batch, settings
        self._gpu_cost = batch.world.net["gpu_cost"][:, None]
        cost_per_s = self._gpu_cost * batch.world.driver["dollars_per_s"].reshape(batch.rewards.shape)
        # Rewards stay unscaled where a GPU is free or absent.
        self._cost_per_s = np.where(cost_per_s > 0.0, cost_per_s, 1.0 / batch.scenario.decision_interval_s)
        self._last_totals = self._totals()

    def _totals(self) -> NDArray[np.float64]:
        world = self.batch.world
        return np.reshape([world.node["starts"], world.driver["revenue_micro"] / MICRO], (2, *self.batch.rewards.shape))

    def of_last_step(self) -> NDArray[np.float64]:
        """Short credit is priced in now, since the day on which it runs out lies beyond the discount's horizon."""
        batch, settings, weights = self.batch, self._settings, self.batch.scenario.reward
        before, self._last_totals = self._last_totals, self._totals()
        starts, revenue = self._last_totals - before
        parts = batch.named_parts()
        node = batch.world.node.reshape(starts.shape)
        hours = batch.world.account["credit_micro"].reshape(starts.shape) / (MICRO * HOUR_S * self._cost_per_s)
        shortage = np.exp(-hours / settings.short_hours)
        own_excess = overcharge(node["markup"], node["peers_markup"], settings.fair_markup)
        peers_excess = np.maximum(node["peers_markup"] / settings.expensive_markup, 1.0)

        earned = weights.credit * peers_excess * (parts["wealth"] - revenue + revenue / own_excess)
        misses = settings.miss_weight * (weights.slo_met + weights.slo_missed) * parts["missed"]
        gpu = settings.gpu_weight * self._gpu_cost * parts["dollars"] + 60.0 * settings.start_weight * starts * self._cost_per_s
        wealth = (1.0 + settings.short_premium * shortage) * earned

        exposure = np.maximum(peers_excess - 2.0, 0.0)
        penalties = settings.release_weight * exposure * node["withdrawn"] + settings.overcharge_weight * np.log(own_excess)
        unit = self._cost_per_s * batch.scenario.decision_interval_s
        self.terms = np.array([wealth / unit, -misses / unit, -gpu / unit, -penalties])
        return np.asarray((wealth - misses - gpu) / unit - penalties)
