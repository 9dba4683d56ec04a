"""Measures of collusion in a market of equal sellers, after Calvano et al. 2020, and rules whose answers are known."""

from collections.abc import Callable, Container
from dataclasses import dataclass, replace
from functools import cache, cached_property, partial
from typing import Any, NamedTuple

import numpy as np

from wwwserve.agents.evaluation.episodes import make_batch, play_episodes
from wwwserve.agents.evaluation.metrics import FIRST_SEED
from wwwserve.agents.policies.policy import LoadedPolicy, Policy, load
from wwwserve.agents.policies.rules import unsquash, within_mask
from wwwserve.conf import ConfigError
from wwwserve.envs.config_files import Simulation
from wwwserve.market.market_config import OPEN_VERSION
from wwwserve.market.observation import PRICE_AT

SEARCH_SEED = 2_000_000
"""Of the episodes on which prices are chosen; they are scored on others."""
CUT_STEP = 20
RESPONSE_STEPS = range(-2, 14)
"""Steps around the cut in which the rivals' markup is recorded."""
PUNISHMENT_STEPS = 10
SELL_ALL = (4, 0, 4)

Sellers = Callable[[], LoadedPolicy]
"""Makes the policy of all sellers with the same random draws each time, so that episodes are paired."""


class Played(NamedTuple):
    profits: np.ndarray  # (episodes, sellers)
    markups: np.ndarray  # (steps, episodes, sellers)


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
        return within_mask(np.stack(np.broadcast_arrays(*SELL_ALL, price), axis=1), mask)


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
            levels[:: self.sellers, -1] = self.level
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

    def play(self, sellers: Sellers, seed: int = FIRST_SEED, level: int | None = None, step: int | None = None) -> Played:
        """Play all episodes. With a `level`, the first seller asks that price in `step`, or else always."""
        policy = sellers()
        batch = make_batch(self.simulation, policy, seed, range(self.episodes), record=False)
        if level is not None:
            policy.install(batch)
            steps = range(batch.steps_per_episode) if step is None else [step]
            policy = replace(policy, policy=_Deviation(policy.player_in(batch), batch.providers, level, steps))
        markups = []
        profits = play_episodes(batch, policy, lambda: markups.append(batch.trade()["markup"])).rewards
        return Played(profits, np.array(markups))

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
        """The Nash equilibrium in constant prices that best responses reach from the monopoly's."""
        path = [self.monopoly]
        while (response := self.best_response(constant(path[-1]), path[-1])) not in path:
            path.append(response)
        if response != path[-1]:
            raise ConfigError(f"best responses cycle through the levels {path}, so there is no competitive price; raise --episodes")
        return response

    def best_response(self, sellers: Sellers, start: int) -> int:
        return climb(lambda level: self.play(sellers, SEARCH_SEED, level).profits[:, 0].mean(), start, len(self.markups))

    def rules(self) -> dict[str, Sellers]:
        trigger = Trigger(self.monopoly, self.competitive, self.markups[self.monopoly])
        return {
            "competitive": constant(self.competitive),
            "monopoly": constant(self.monopoly),
            "trigger": partial(LoadedPolicy, "trigger", "policy", "market", trigger),
        }

    def measure(self, sellers: Sellers) -> dict[str, Any]:
        """Return a seller's `profit` and the `gain` of a best response by episode, and the rivals' `response` by step."""
        usual = self.play(sellers)
        own = int(np.abs(np.array(self.markups) - usual.markups[:, :, 0].mean()).argmin())
        cut = self.play(sellers, level=max(min(own, self.competitive) - 1, 0), step=CUT_STEP)
        best = self.best_response(sellers, self.competitive)
        after, before = (one.markups[CUT_STEP + np.array(RESPONSE_STEPS), :, 1:].mean(axis=(1, 2)) for one in (cut, usual))
        return {
            "markup": round(float(usual.markups.mean()), 3),
            "profit": usual.profits.mean(axis=1).round(2).tolist(),
            "response": (after / before - 1.0).round(4).tolist(),
            "best_markup": self.markups[best],
            "gain": (self.play(sellers, level=best).profits - usual.profits)[:, 0].round(2).tolist(),
        }
