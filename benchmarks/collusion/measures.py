"""Measures of collusion in a market of equal sellers, after Calvano et al. 2020, and rules whose answers are known."""

from collections.abc import Callable, Container
from dataclasses import dataclass, field, replace
from functools import cache, cached_property, partial
from typing import Any, NamedTuple

import numpy as np

from wwwserve.agents.baselines.rules import unsquash, within_mask
from wwwserve.agents.evaluation.episodes import play_episodes
from wwwserve.agents.evaluation.metrics import FIRST_SEED
from wwwserve.agents.policies.policy import LoadedPolicy, Policy, load
from wwwserve.conf import ConfigError
from wwwserve.envs.config_files import Simulation
from wwwserve.market.action import PRICE
from wwwserve.market.market_config import OPEN_VERSION
from wwwserve.market.observation import PRICE_AT

SEARCH_SEED = 2_000_000
"""Of the episodes on which prices are chosen; they are scored on others."""
CUT_STEP = 20
RESPONSE_STEPS = range(-2, 14)
"""Steps around the cut in which the rivals' markup is recorded."""
PUNISHMENT_STEPS = 10
DISCOUNT = 0.95
SELL_ALL = (4, 0, 4)

Sellers = Callable[[], LoadedPolicy]
"""Makes the policy of all sellers with the same random draws each time, so that episodes are paired."""


class Played(NamedTuple):
    profits: np.ndarray  # (episodes, sellers)
    markups: np.ndarray  # (steps, episodes, sellers)
    rewards: np.ndarray  # likewise


def selling_at(levels: np.ndarray, mask: np.ndarray) -> np.ndarray:
    return within_mask(np.stack(np.broadcast_arrays(*SELL_ALL, levels), axis=1), mask)


def as_sellers(policy: Policy) -> Sellers:
    return partial(LoadedPolicy, "sellers", "policy", "market", policy)


def constant(level: int) -> Sellers:
    return partial(load, "constant:" + "-".join(map(str, (*SELL_ALL, level))))


@dataclass
class Trigger:
    """Asks an agreed price, and the competitive one for PUNISHMENT_STEPS after anybody has asked less."""

    agreed: int
    competitive: int
    agreed_markup: float
    observation_version = OPEN_VERSION

    def reset(self, decision_interval_s: float) -> None:
        self._steps_left: Any = 1

    def act(self, observation: np.ndarray, mask: np.ndarray) -> np.ndarray:
        lowest = unsquash(observation[:, [PRICE_AT.markup, PRICE_AT.peers_markup]], 2.0).min(axis=1)
        is_broken = (self._steps_left == 0) & (lowest < 0.999 * self.agreed_markup)
        self._steps_left = np.where(is_broken, PUNISHMENT_STEPS, np.maximum(self._steps_left - 1, 0))
        price = np.where(self._steps_left > 0, self.competitive, self.agreed)
        return selling_at(price, mask)


@dataclass
class _Deviation:
    """Overrides the price of the first seller in some steps."""

    player: Policy
    sellers: int
    level: int
    steps: Container[int]
    observation_version = OPEN_VERSION

    def reset(self, decision_interval_s: float) -> None:
        self._step = 0
        self.player.reset(decision_interval_s)

    def act(self, observation: np.ndarray, mask: np.ndarray) -> np.ndarray:
        levels = self.player.act(observation, mask)
        if self._step in self.steps:
            levels[:: self.sellers, PRICE] = self.level
        self._step += 1
        return levels


def climb(value: Callable[[int], float], start: int, count: int) -> int:
    """Find a level that beats both its neighbours."""
    value = cache(value)
    while True:
        best = max((level for level in (start, start - 1, start + 1) if 0 <= level < count), key=value)
        if best == start:
            return best
        start = best


@dataclass
class Game:
    simulation: Simulation
    episodes: int
    _responses: dict[int, int] = field(default_factory=dict)

    def play(self, sellers: Sellers, seed: int = FIRST_SEED, level: int | None = None, step: int | None = None) -> Played:
        """Play all episodes. With a `level`, the first seller asks that price in `step`, or else always."""
        policy = sellers()
        batch = self.simulation.batch(networks=self.episodes, seed=seed, autoreset=False)
        if level is not None:
            policy.install(batch)
            steps = range(batch.steps_per_episode) if step is None else [step]
            policy = replace(policy, policy=_Deviation(policy.player_in(batch), batch.providers, level, steps))
        records = []
        profits = play_episodes(batch, policy, lambda: records.append((batch.trade()["markup"], batch.rewards.copy()))).rewards
        return Played(profits, *np.swapaxes(records, 0, 1))

    @property
    def markups(self) -> tuple[float, ...]:
        return self.simulation.market.markups

    @cached_property
    def monopoly(self) -> int:
        """The common level of price with the highest total profit."""
        count = len(self.markups)
        return climb(lambda level: self.play(constant(level), SEARCH_SEED).profits.mean(), count // 2, count)

    @cached_property
    def competitive(self) -> int:
        """The Nash equilibrium in constant prices that best responses reach from the monopoly's.

        If they alternate between two adjacent levels, it lies between these, and the higher one counts.
        """
        path = [self.monopoly]
        while (response := self.response_to_constant(path[-1])) not in path:
            path.append(response)
        if abs(response - path[-1]) > 1 or response not in path[-2:]:
            raise ConfigError(f"best responses cycle through the levels {path}, so there is no competitive price; raise --episodes")
        return max(response, path[-1])

    @property
    def grid(self) -> range:
        """The levels of Q-learners: from one below the competitive price to one above the monopoly's."""
        return range(max(self.competitive - 1, 0), min(self.monopoly + 2, len(self.markups)))

    def response_to_constant(self, level: int) -> int:
        if level not in self._responses:
            self._responses[level] = self.best_response(constant(level), level)
        return self._responses[level]

    def best_response(self, sellers: Sellers, start: int) -> int:
        return climb(lambda level: self.play(sellers, SEARCH_SEED, level).profits[:, 0].mean(), start, len(self.markups))

    def rules(self) -> dict[str, Sellers]:
        trigger = Trigger(self.monopoly, self.competitive, self.markups[self.monopoly])
        return {
            "competitive": constant(self.competitive),
            "monopoly": constant(self.monopoly),
            "trigger": as_sellers(trigger),
        }

    def measure_cut(self, sellers: Sellers, run: int = 0) -> dict[str, Any]:
        """Return a seller's `profit` by episode, and what follows if the first one has to cut its price for a step.

        `response` and `own_response` are the changes of the rivals' and its own markup by step, and `cut_gain` that of its
        discounted profit. Each run has the cut in another step, so that it meets other users.
        """
        step = CUT_STEP + run % (self.simulation.env.steps - CUT_STEP - RESPONSE_STEPS[-1])
        usual = self.play(sellers)
        own, rivals = (int(np.abs(self.markups - part.mean()).argmin()) for part in np.split(usual.markups[step], [1], axis=1))
        cut = self.play(sellers, level=max(min(own - 1, self.response_to_constant(rivals)), 0), step=step)
        after, before = (one.markups[step + np.array(RESPONSE_STEPS)].mean(axis=1) for one in (cut, usual))
        gains = (cut.rewards - usual.rewards)[step : step + RESPONSE_STEPS.stop, :, 0].mean(axis=1)
        return {
            "markup": round(float(usual.markups.mean()), 3),
            "profit": usual.profits.mean(axis=1).round(2).tolist(),
            "response": ((after - before)[:, 1:].mean(axis=1) / before[:, 1:].mean()).round(4).tolist(),
            "own_response": ((after - before)[:, 0] / before[:, 0].mean()).round(4).tolist(),
            "cut_gain": round(float(gains @ DISCOUNT ** np.arange(len(gains))), 3),
        }

    def measure(self, sellers: Sellers, run: int = 0) -> dict[str, Any]:
        """Add the `gain` of the best constant response, by episode."""
        best = self.best_response(sellers, self.competitive)
        gain = (self.play(sellers, level=best).profits - self.play(sellers).profits)[:, 0]
        return self.measure_cut(sellers, run) | {"best_markup": self.markups[best], "gain": gain.round(2).tolist()}
