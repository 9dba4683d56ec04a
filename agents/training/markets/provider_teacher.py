"""The teacher from which `ppo_provider_v2` starts: `ppo_provider`, corrected by hand-written rules."""

from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from wwwserve.agents.baselines.rules import unsquash, within_mask
from wwwserve.agents.policies.policy import load
from wwwserve.market.action import ACCEPT, ALL_TIERS, COMMIT, FORWARD, PRICE, mask_index
from wwwserve.market.capacity import TREND_S
from wwwserve.market.market_config import OPEN_VERSION
from wwwserve.market.observation import AT
from wwwserve.market.power import RELEASE, START


@dataclass
class ProviderTeacher:
    """Under a target it releases whenever it may. Without one, it keeps a reserve of its own where starts are slow."""

    slow_start_s: float = 125.0
    max_load: float = 0.7  # of the cheaper peers, at the end of a start
    all_on_start_s: float = 1200.0  # a share of the start time over this of all engines always runs
    max_price: int = 1  # level: high asks make buyers without a target risk misses
    few_providers: float = 20.0
    short_tokens: float = 600.0
    observation_version = OPEN_VERSION

    def __post_init__(self) -> None:
        self._policy = load("ppo_provider", seed=0).policy

    def reset(self, decision_interval_s: float) -> None:
        self._policy.reset(decision_interval_s)

    def act(self, observation: np.ndarray, mask: np.ndarray) -> NDArray[np.int64]:
        levels = np.array(self._policy.act(observation, mask))
        has_target = (observation[:, AT.own_demand_risk] == 0.0) & (observation[:, AT.load_slow] > 0.0)
        levels[has_target & (mask[:, mask_index(COMMIT, RELEASE)] == 1), COMMIT] = RELEASE
        is_exposed = ~has_target & (unsquash(observation[:, AT.start_time], 60.0) > self.slow_start_s)
        levels[is_exposed & self._is_needed(observation), COMMIT] = START
        levels[is_exposed, PRICE] = np.minimum(levels[is_exposed, PRICE], self.max_price)
        self._pool_short_answers(levels, observation, ~has_target & ~is_exposed)
        return within_mask(levels, mask)

    def _pool_short_answers(self, levels: NDArray[np.int64], observation: np.ndarray, applies: NDArray[np.bool_]) -> None:
        """In a small market, short answers gain nothing from specialists, and high asks for them keep idle engines running."""
        peers = unsquash(observation[:, AT.peers_alive], 8.0) + unsquash(observation[:, AT.peers_withdrawn], 4.0)
        is_small = applies & (peers < self.few_providers)
        is_short = is_small & (unsquash(observation[:, AT.output], 1_000.0) < self.short_tokens)
        levels[is_short, ACCEPT] = ALL_TIERS
        levels[is_short, FORWARD] = 1
        levels[is_short, PRICE] = np.minimum(levels[is_short, PRICE], self.max_price)

    def _is_needed(self, observation: np.ndarray) -> NDArray[np.bool_]:
        start_s = unsquash(observation[:, AT.start_time], 60.0)
        cheaper_load = unsquash(np.maximum(observation[:, AT.load_cheaper], observation[:, AT.slow_load_cheaper]), 0.7)
        growth = np.clip(unsquash(observation[:, AT.trend], 1.0), 1.0, 2.0) ** (start_s / TREND_S)
        max_load = np.where(observation[:, AT.committed] > 0.0, 0.7 * self.max_load, self.max_load)
        is_in_reserve = (cheaper_load * growth > max_load) | (observation[:, AT.cost_rank] < start_s / self.all_on_start_s)
        return np.asarray(is_in_reserve | (observation[:, AT.starting] > 0.0))
