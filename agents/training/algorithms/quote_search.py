"""Learns the weights of the quote function by evolution strategies, while a trained policy sets the levels.

All providers of a network share the weights, so the search maximises their total reward.
source   Salimans et al. 2017 (arXiv 1703.03864): mirrored perturbations; here both of a pair meet the same users
"""

import copy
from collections.abc import Iterator, Sequence

import numpy as np
from numpy.typing import NDArray

from wwwserve.agents.policies.policy import Policy, Sampling
from wwwserve.agents.training.config.settings import QuoteSearch
from wwwserve.envs.batch import BatchedMarket
from wwwserve.envs.config_files import Simulation
from wwwserve.market.action import TIER_NAMES, head_sizes
from wwwserve.market.quote_function import QuoteFunction
from wwwserve.market.quote_weights import WEIGHT_NAMES, TierWeights

_DECAY = 0.02
"""Pull towards 0, relative to a step, so that weights that do not matter do not drift."""


def paired_markets(given: Sequence[Simulation], pairs: int, threads: int) -> list[BatchedMarket]:
    return [one.batch(networks=2 * pairs, copies=2, autoreset=False, threads=threads) for one in given]


def generation_count(markets: Sequence[BatchedMarket], steps: int) -> int:
    """Return how many generations fit into `steps` agent-steps."""
    return steps * len(markets) // sum(market.rewards.size * market.steps_per_episode for market in markets)


def search(
    markets: Sequence[BatchedMarket], levels: Policy, start: QuoteFunction, settings: QuoteSearch, steps: int, seed: int
) -> QuoteFunction:
    """Improve the weights of `start` for about `steps` agent-steps."""
    results = list(generations(markets, levels, start, settings, range(generation_count(markets, steps)), seed))
    return results[-1][0] if results else start


def generations(
    markets: Sequence[BatchedMarket], levels: Policy, start: QuoteFunction, settings: QuoteSearch, numbers: range, seed: int
) -> Iterator[tuple[QuoteFunction, float]]:
    """Yield the quote after each generation, and the mean reward of a step in it. A search can continue from any of them.

    markets   from `paired_markets`; generations take them in turn
    numbers   of the generations that are left
    """
    is_searched = _searched_weights(markets, start)
    weights = np.array(start.all_weights[: len(is_searched)])
    for number in numbers:
        market, own_seed = markets[number % len(markets)], 2**32 + (seed << 20) + number
        noise = np.random.default_rng(own_seed).normal(size=(settings.pairs, len(weights))) * is_searched
        for network, direction in enumerate(np.stack([noise, -noise], axis=1).reshape(-1, len(weights))):
            market.set_quote(QuoteFunction(tuple(weights + settings.sigma * direction)), networks=[network])
        returns = _returns(market, levels.with_seed(own_seed) if isinstance(levels, Sampling) else levels, own_seed)
        gains = returns[::2] - returns[1::2]
        gains = np.sign(gains) * np.sqrt(np.abs(gains))  # so that one large network does not decide alone
        gradient = gains @ noise / (settings.pairs * np.sqrt(np.mean(gains**2)) + 1e-9)
        step = settings.learning_rate * (1.0 - number / numbers.stop) * (gradient - _DECAY * weights * is_searched)
        weights = (weights + step).round(4)
        yield QuoteFunction(tuple(weights.tolist())), float(returns.mean()) / (market.providers * market.steps_per_episode)


def _searched_weights(markets: Sequence[BatchedMarket], start: QuoteFunction) -> NDArray[np.bool_]:
    """Mark the shared weights, and in the open market those of each tier that has demand. The others stay as they are."""
    shared = np.ones(len(WEIGHT_NAMES), bool)
    if not markets[0].terms.payment:
        return np.pad(shared, (0, len(start.weights) - len(shared)))
    envs = [market.scenario for market in markets]
    tiers = {env.workloads[name].service_tier for env in envs for group in env.providers for name in group.workloads}
    return np.concatenate([shared, np.repeat([tier in tiers for tier in TIER_NAMES], len(TierWeights._fields))])


def _returns(market: BatchedMarket, levels: Policy, seed: int | None = None) -> NDArray[np.float64]:
    """Play an episode; returns the total reward of each network. Both of a pair draw their levels with the same noise."""
    market.reset(seed)
    levels.reset(market.scenario.decision_interval_s)
    players = [(slice(None), levels)]  # a central rule reads the whole batch
    if isinstance(levels, Sampling):
        players = [(slice(0, None, 2), levels), (slice(1, None, 2), copy.deepcopy(levels))]
    total, heads = np.zeros(market.networks), len(head_sizes(market.masks.shape[-1]))
    actions = np.zeros((*market.rewards.shape, heads), np.int64)
    for _ in range(market.steps_per_episode):
        for side, player in players:
            chosen = player.act(np.concatenate(market.observations[side]), np.concatenate(market.masks[side]))
            actions[side] = chosen.reshape(-1, market.providers, heads)
        market.step(actions)
        total += market.rewards.sum(axis=1)
    return total
