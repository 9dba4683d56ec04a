"""Policies without a network: constant levels, hand-written rules and random actions."""

from collections.abc import Callable, Sequence
from functools import partial

import numpy as np

from wwwserve.agents.baselines.rules import within_mask
from wwwserve.agents.policies.adapters import without_release
from wwwserve.agents.policies.interface import (
    HEADS,
    Actions,
    Sampling,
    allowed_levels,
    best_levels,
    check_price_level,
    head_count,
    warn_without_market,
)
from wwwserve.agents.policies.price_head import at_fixed_markup, has_prices
from wwwserve.agents.policies.registry import PolicyError
from wwwserve.market.action import LEVELS, NOOP, PRICE, level_count


class ConstantPolicy:
    """Takes the same levels at every decision; a masked level becomes the lowest allowed one."""

    observation_version = 3
    lacks_market = False  # it depends on the market or has a quote function, and has not been installed

    def __init__(self, name: str, levels: Sequence[int] = NOOP, *, releases: bool = True) -> None:
        """Take levels of accept, forward, commit and, if given, price, and whether commit level 0 may release a GPU.

        errors  PolicyError for levels that do not exist
        """
        whole = all(isinstance(level, int | np.integer) and level >= 0 for level in levels)
        if len(levels) not in (HEADS, HEADS + 1) or not whole or max(levels[:HEADS]) >= LEVELS:
            raise PolicyError(
                f"{name}: levels must be {HEADS} integers in [0, {LEVELS - 1}] (accept, forward, commit), got {list(levels)}; "
                "a fourth may set the price"
            )
        self.name = name
        self.levels = tuple(int(level) for level in levels)
        self._releases = releases

    def reset(self, decision_interval_s: float) -> None:
        """See Policy.reset; there is no state."""

    def act(self, observation: np.ndarray, mask: np.ndarray) -> Actions:
        warn_without_market(self)
        if has_prices(observation) and len(self.levels) == HEADS:
            return at_fixed_markup(partial(ConstantPolicy.act, self), observation, mask)
        return self._act(observation, mask) if self._releases else without_release(self._act, observation, mask)

    def _act(self, observation: np.ndarray, mask: np.ndarray) -> Actions:
        allowed = allowed_levels(mask, len(observation), head_count(observation))
        check_price_level(self.name, self.levels[: allowed.shape[1]], level_count(PRICE, mask.shape[1]))
        return within_mask(np.asarray(self.wanted(observation))[..., : allowed.shape[1]], allowed)

    def wanted(self, observation: np.ndarray) -> Actions:
        """Levels for all rows, before masking."""
        return np.array(self.levels, np.int64)


class MarketRules(ConstantPolicy):
    """Stands in for rules that the market itself plays, since they need what no observation holds."""

    def __init__(self, name: str, way: str) -> None:
        """Take how a loop of one's own lets the market play them."""
        super().__init__(name, releases=False)
        self._way = way

    def act(self, observation: np.ndarray, mask: np.ndarray) -> Actions:
        """Raise PolicyError: idle levels would be scored as those of the rules."""
        raise PolicyError(
            f"{self.name}: these rules run inside the market and produce no actions: {self._way}, "
            "or use wwwserve.play or wwwserve.evaluate"
        )


class RulePolicy(ConstantPolicy):
    """Applies a hand-written rule; a masked level becomes 0."""

    def __init__(self, name: str, rule: Callable[[np.ndarray, float], Actions]) -> None:
        """Take a rule of wwwserve.agents.baselines.rules: observation, and s since the episode began -> levels."""
        super().__init__(name, releases=False)
        self.rule = rule
        self._control_s = 0.0
        self.state = 0.0  # s since the start of the episode

    def reset(self, decision_interval_s: float) -> None:
        self._control_s, self.state = decision_interval_s, 0.0

    def wanted(self, observation: np.ndarray) -> Actions:
        """See ConstantPolicy.wanted; advances the time."""
        levels = self.rule(observation, self.state)
        self.state += self._control_s
        return levels


class UniformPolicy(Sampling):
    """Samples each head uniformly from its allowed levels."""

    observation_version = 3
    lacks_market = False  # it has a quote function, and has not been installed
    _skipped_networks = 0.0

    def __init__(self, seed: int) -> None:
        """Take the seed of the draws; equal seeds and inputs give equal actions."""
        self.name = "random"
        self.state = 0  # draws so far: all that is remembered from one answer to the next
        self._seed = seed

    def reset(self, decision_interval_s: float) -> None:
        """See Policy.reset: nothing is remembered, and the draws go on."""

    def act(self, observation: np.ndarray, mask: np.ndarray) -> Actions:
        """See Policy.act; drawn at random."""
        warn_without_market(self)
        allowed = allowed_levels(mask, len(observation), head_count(observation))
        self.state += 1
        skipped = round(self._skipped_networks * len(allowed))
        draws = np.random.default_rng((self._seed, self.state)).random((skipped + len(allowed), *allowed.shape[1:]))
        return best_levels(draws[skipped:], allowed)

    def seek(self, networks: float, decisions: int) -> None:
        """See LoadedPolicy.seek."""
        self._skipped_networks, self.state = networks, decisions
