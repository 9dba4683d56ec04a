"""Hand-written providers that decide between running and buying."""

import numpy as np
from numpy.typing import NDArray

from wwwserve.agents.baselines.rules import unsquash, within_mask
from wwwserve.agents.policies.policy import load
from wwwserve.market.action import ALL_TIERS, COMMIT, FORWARD, PRICE, mask_index
from wwwserve.market.market_config import OPEN_VERSION
from wwwserve.market.observation import PRICE_AT
from wwwserve.market.power import RELEASE, START


class MakeOrBuy:
    """`ppo_provider_v2`, but it runs for an hour once its purchases cost more than its engine would."""

    observation_version = OPEN_VERSION

    def reset(self, decision_interval_s: float) -> None:
        self._policy = load("ppo_provider_v2").policy
        self._policy.reset(decision_interval_s)
        self._interval_s = decision_interval_s
        self._hold_s = np.zeros(1)

    def act(self, observation: np.ndarray, mask: np.ndarray) -> NDArray[np.int64]:
        levels = np.array(self._policy.act(observation, mask))
        overpays = unsquash(observation[:, PRICE_AT.purchases], 1.0) > 1.0
        self._hold_s = np.where(overpays, 3600.0, self._hold_s - self._interval_s)
        levels[self._hold_s > 0.0, FORWARD] = 1
        levels[self._hold_s > 0.0, COMMIT] = START
        return within_mask(levels, mask)


class MarkupThreshold:
    """Sells near cost, and releases whenever it may. Among expensive peers, it runs and undercuts them."""

    observation_version = OPEN_VERSION

    def reset(self, decision_interval_s: float) -> None:
        pass

    def act(self, observation: np.ndarray, mask: np.ndarray) -> NDArray[np.int64]:
        peers_markup = unsquash(observation[:, PRICE_AT.peers_markup], 2.0)
        levels = np.tile([ALL_TIERS, 1, START, 1], (len(observation), 1))
        levels[(mask[:, mask_index(COMMIT, RELEASE)] == 1) & (peers_markup < 3.0), COMMIT] = RELEASE
        levels[peers_markup > 5.0, PRICE] = 3
        return within_mask(levels, mask)
