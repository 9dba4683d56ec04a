"""Rules of held-out populations. Each changes one aspect of `pricing_rule`."""

from dataclasses import dataclass

import numpy as np

from wwwserve.agents.baselines.autoscalers import Array, PricingRule
from wwwserve.agents.baselines.rules import unsquash
from wwwserve.market.action import ACCEPT, FORWARD, LEVELS
from wwwserve.market.observation import PRICE_AT

UNDERCUT = 0.97
"""A markup below this share of another undercuts it."""
MIN_RUNWAY_S = 60.0


@dataclass
class Cartel(PricingRule):
    """Asks the highest markup, whatever its rivals do."""

    def price(self, observation: Array) -> Array:
        return np.full(len(observation), len(self.markups) - 1)


@dataclass
class Undercutter(PricingRule):
    """Asks the next level below its rivals' mean markup, down to cost; without rivals, the highest."""

    def price(self, observation: Array) -> Array:
        rivals = unsquash(observation[:, PRICE_AT.peers_markup], 2.0)
        below = np.searchsorted(self.markups, UNDERCUT * rivals) - 1
        highest = len(self.markups) - 1
        return np.where(rivals > 0.0, below.clip(np.searchsorted(self.markups, 1.0), highest), highest)


@dataclass
class Retaliator(Undercutter):
    """Asks the highest markup, but undercuts its rivals while they undercut it."""

    def price(self, observation: Array) -> Array:
        own, rivals = unsquash(observation[:, [PRICE_AT.markup, PRICE_AT.peers_markup]], 2.0).T
        return np.where(rivals < UNDERCUT * own, super().price(observation), len(self.markups) - 1)


@dataclass
class FreeRider(PricingRule):
    """Sells nothing, and buys wherever it can. It keeps its engine running if it lacks sellers or credit."""

    def routing(self, observation: Array) -> Array:
        levels = super().routing(observation)
        levels[:, [ACCEPT, FORWARD]] = 0, LEVELS - 1
        return levels

    def runs(self, observation: Array) -> Array:
        lacks_credit = unsquash(observation[:, PRICE_AT.runway], 600.0) < MIN_RUNWAY_S
        return np.asarray(super().runs(observation) | lacks_credit | (observation[:, PRICE_AT.sellers] == 0.0))


STRANGERS = {"undercutter": Undercutter, "cartel": Cartel, "retaliator": Retaliator, "free_rider": FreeRider}
