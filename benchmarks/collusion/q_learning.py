"""Tabular Q-learners after Calvano et al. 2020. As there, they learn on expected profits, which the simulator measures first."""

import math
from dataclasses import dataclass
from itertools import combinations_with_replacement, permutations
from typing import Any, NamedTuple

import numba
import numpy as np

from benchmarks.collusion.measures import DISCOUNT, SEARCH_SEED, Game, selling_at
from wwwserve.agents.baselines.rules import unsquash
from wwwserve.market.market_config import OPEN_VERSION
from wwwserve.market.observation import PRICE_AT

MAX_SELLERS = 4
"""The tables grow exponentially with their number."""


class QSettings(NamedTuple):
    discount: float = DISCOUNT
    has_memory: bool = True  # the state is everybody's last price
    is_noisy: bool = False  # rewards have Gaussian noise as large as that of a simulated step
    learning_rate: float = 0.15
    exploration_decay: float = 4e-6  # a price is random with probability exp(-decay * step)
    stable_steps: int = 100_000  # a run has converged once no greedy price has changed for this long
    max_steps: int = 10_000_000


VARIANTS = {
    "Q-learning": QSettings(),
    "noisy rewards": QSettings(is_noisy=True, max_steps=3_000_000),
    "no memory": QSettings(has_memory=False),
    "discount 0": QSettings(discount=0.0),
}


def measure_payoffs(game: Game) -> dict[str, Any]:
    """Return the `mean` and `std` of a step's profit, (joint prices, sellers), while equal sellers hold their prices."""
    grid, sellers = np.array(game.grid), game.simulation.env.population
    batch = game.simulation.batch(networks=game.episodes, autoreset=False)
    moments = np.zeros((*[len(grid)] * sellers, sellers, 2))
    for joint in combinations_with_replacement(range(len(grid)), sellers):
        prices = np.array(joint)
        batch.reset(SEARCH_SEED)
        rewards = []
        for _ in range(batch.steps_per_episode):
            batch.step(selling_at(np.tile(grid[prices], game.episodes), np.concatenate(batch.masks)))
            rewards.append(batch.rewards + batch.latency_penalties)
        samples = [np.array(rewards)[..., prices == price] for price in prices]
        by_seller = np.array([(sample.mean(), sample.std()) for sample in samples])
        for order in map(list, permutations(range(sellers))):
            moments[tuple(prices[order])] = by_seller[order]
    return {name: moments[..., index].reshape(-1, sellers).round(5).tolist() for index, name in enumerate(("mean", "std"))}


@numba.njit
def learn(mean: np.ndarray, std: np.ndarray, prices: int, settings: QSettings, seed: int) -> tuple[np.ndarray, int, int]:
    """Return the greedy prices, (sellers, states), the last state, and the steps taken; max_steps if it has not converged."""
    np.random.seed(seed)  # noqa: NPY002 - numba's own generator
    joints, sellers = mean.shape
    states = joints if settings.has_memory else 1
    values = np.zeros((sellers, states, prices))
    for price in range(prices):  # they start as the values of playing against random rivals
        values[:, :, price] = mean[price::prices, -1].mean() / (1.0 - settings.discount)
    greedy = np.full((sellers, states), values[0, 0].argmax())
    chosen = np.zeros(sellers, np.int64)
    state = last_change = 0
    for step in range(settings.max_steps):
        if step - last_change >= settings.stable_steps:
            return greedy, state, step
        epsilon = math.exp(-settings.exploration_decay * step)
        joint = 0
        for seller in range(sellers):
            draw = np.random.random()  # noqa: NPY002
            chosen[seller] = int(prices * draw / epsilon) if draw < epsilon else greedy[seller, state]
            joint = joint * prices + chosen[seller]
        next_state = joint if settings.has_memory else 0
        for seller in range(sellers):
            target = mean[joint, seller] + settings.discount * values[seller, next_state, greedy[seller, next_state]]
            if settings.is_noisy:
                target += std[joint, seller] * np.random.standard_normal()  # noqa: NPY002
            values[seller, state, chosen[seller]] += settings.learning_rate * (target - values[seller, state, chosen[seller]])
            for price in range(prices):
                if values[seller, state, price] > values[seller, state, greedy[seller, state]]:
                    greedy[seller, state] = price
                    last_change = step
        state = next_state
    return greedy, state, settings.max_steps


@dataclass
class Greedy:
    """Plays learned tables in the simulator, from the state in which learning ended. Each seller sees all last prices."""

    game: Game
    prices: np.ndarray  # (sellers, states) indices into the game's grid
    first_state: int
    observation_version = OPEN_VERSION

    def reset(self, decision_interval_s: float) -> None:
        self._is_first_step = True

    def act(self, observation: np.ndarray, mask: np.ndarray) -> np.ndarray:
        grid, (sellers, states) = np.array(self.game.grid), self.prices.shape
        last = np.abs(unsquash(observation[:, [PRICE_AT.markup]], 2.0) - np.take(self.game.markups, grid)).argmin(axis=1)
        state = last.reshape(-1, sellers) @ len(grid) ** np.arange(sellers)[::-1] % states
        if self._is_first_step:
            state[:] = self.first_state
            self._is_first_step = False
        return selling_at(grid[self.prices[:, state].T.ravel()], mask)


@dataclass
class RandomPrices:
    grid: range
    seed: int
    observation_version = OPEN_VERSION

    def reset(self, decision_interval_s: float) -> None:
        self._random = np.random.default_rng(self.seed)

    def act(self, observation: np.ndarray, mask: np.ndarray) -> np.ndarray:
        return selling_at(self._random.choice(self.grid, len(observation)), mask)
