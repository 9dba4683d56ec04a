"""Rules for a node with a target for attainment. They read only the observation, so that nodes run them as they are."""

from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

from wwwserve.agents.baselines.rules import unsquash, within_mask
from wwwserve.agents.policies.interface import warn_without_market
from wwwserve.market.observation import AT, FLEET_ROUTING, FLEET_VERSION
from wwwserve.market.power import RELEASE, START

Array = NDArray[Any]
_NO_LOAD = 1e-5


def has_load(observation: Array) -> Array:
    """Return whether each engine's fleet has had requests in about the last half hour."""
    return observation[:, AT.fleet_long_peak] > _NO_LOAD


def switch(runs: Array, mask: Array) -> NDArray[np.int64]:
    """Return the levels that run or release each engine, as far as its mask allows."""
    return within_mask(np.where(runs[:, None], (*FLEET_ROUTING, START), (*FLEET_ROUTING, RELEASE)), mask)


class FloorOnly:
    """Releases whatever it may, so that only the node's floor and limits keep engines running."""

    observation_version = FLEET_VERSION
    lacks_market = False  # it has a quote function, and has not been installed

    def reset(self, decision_interval_s: float) -> None:
        """See Policy.reset; there is no state."""

    def act(self, observation: Array, mask: Array) -> NDArray[np.int64]:
        warn_without_market(self)
        return switch(self.runs(observation), mask)

    def runs(self, observation: Array) -> Array:
        return np.zeros(len(observation), bool)


@dataclass
class TargetRule(FloorOnly):
    """Runs engines in the merit order until their goodput covers the peak demand, with more headroom the slower they start.

    The defaults were chosen in `env=fleets`; starting from them, `python -m benchmarks.fleets.tune` finds none that do better.
    """

    scale: float = 1.0  # on all of the capacity; target_rule:SCALE sets it
    headroom: float = 0.9  # on the peak load, for an engine that starts at once
    slow_headroom: float = 0.6  # added for one that takes very long
    half_start_s: float = 350.0  # start time at which half of that is added
    steepness: float = 1.6  # exponent of the start time in that share
    long_share: float = 0.3  # weight of the peak of 30 minutes against that of 10
    trend: float = 1.0  # weight of a rise of the load over its mean of 5 minutes
    fill: float = 0.7  # weight of the peak of places and KV caches in use
    context: float = 0.5  # weight of the conversations that the caches have to hold
    tight: float = 0.6  # more headroom for tight objectives
    reserve: float = 0.15  # share of the fleet that is added where starts take very long
    least: float = 0.5  # share of the fleet that runs at least where starts take very long
    band: float = 0.1  # a running engine stops only at a need this share lower

    def runs(self, observation: Array) -> Array:
        return np.asarray(self.need(observation) > observation[:, AT.fleet_ahead])

    def need(self, observation: Any) -> Any:
        """Return the share of the fleet's goodput to run, as each engine sees it, for an array or a tensor."""
        load, slow, recent, long, fill = (
            unsquash(observation[:, entry], 0.3)
            for entry in (AT.fleet_load, AT.fleet_slow_load, AT.fleet_recent_peak, AT.fleet_long_peak, AT.fleet_fill_peak)
        )
        start_s = unsquash(observation[:, AT.start_time], 60.0)
        slowness = 1.0 - 1.0 / (1.0 + (start_s / self.half_start_s) ** self.steepness)
        demand = recent + self.long_share * (long - recent) + self.trend * (load - slow).clip(min=0.0) + self.fill * fill
        demand += self.context * unsquash(observation[:, AT.fleet_context], 1.0)
        headroom = self.headroom + self.slow_headroom * slowness + self.tight * observation[:, AT.tightness]
        need = (headroom * demand + self.reserve * slowness).clip(min=self.least * slowness) * has_load(observation)
        return need * self.scale * unsquash(observation[:, AT.fleet_margin], 1.0) * (1.0 + self.band * observation[:, AT.committed])


CEILING = TargetRule(2.0, 0.9, 0.6, 350.0, 1.6, 0.3, 1.0, 0.7, 0.5, 0.6, 0.15, 0.5, 0.1)
"""Twice the rule of release 0.5.0, whatever its defaults become. An export writes it on the card; older cards imply it."""


def is_surplus(observation: Any, ceiling: TargetRule = CEILING) -> Any:
    """Return whether the engines ahead of each one reach a policy's ceiling, for an array or a tensor."""
    return observation[:, AT.fleet_ahead] >= ceiling.need(observation)
