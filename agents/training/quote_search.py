"""Learns the weights of the quote function by evolution strategies, while a trained policy sets the levels.

All providers of a network share the weights, so the search maximises their total reward.
source   Salimans et al. 2017 (arXiv 1703.03864): mirrored perturbations; here both of a pair meet the same users
"""

import copy
import itertools
from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray

from wwwserve.agents.policies.export import ActorPolicy, actor_of
from wwwserve.agents.policies.policy import Policy
from wwwserve.agents.progress import progress_bar
from wwwserve.agents.training.batches import simulations
from wwwserve.agents.training.loop import Trained
from wwwserve.agents.training.run_settings import RunSettings
from wwwserve.agents.training.settings import QuoteSearch
from wwwserve.envs.batch import BatchedMarket
from wwwserve.market.action import head_sizes
from wwwserve.market.quote_function import QuoteFunction

_DECAY = 0.02
"""Pull towards 0, relative to a step, so that weights that do not matter do not drift."""


def learn_quote(run: RunSettings, trained: Trained, threads: int) -> QuoteFunction:
    settings, start = run.quote_search, run.first_quote()
    if settings is None or not settings.share or not run.market.quote_peers:
        return start
    given = simulations(run.training_env, run.market, run.mixture if settings.mixture is None else settings.mixture)
    markets = [
        one.batch(networks=2 * settings.pairs, seed=2**32 + run.seed, copies=2, autoreset=False, threads=threads) for one in given
    ]
    levels = ActorPolicy(actor_of(trained.policy, "quote_search"), run.seed)
    return search(markets, levels, start, settings, int(settings.share * trained.steps), run.seed)


def search(
    markets: Sequence[BatchedMarket], levels: Policy, start: QuoteFunction, settings: QuoteSearch, steps: int, seed: int
) -> QuoteFunction:
    """Improve the weights of `start` for about `steps` agent-steps.

    markets   one for each scenario, with 2 x `settings.pairs` networks in copies of 2; generations take them in turn
    """
    random, weights = np.random.default_rng(seed), np.array(start.weights)
    generations = steps * len(markets) // sum(market.rewards.size * market.steps_per_episode for market in markets)
    with progress_bar("quote search", generations) as advance:
        for generation, market in zip(range(generations), itertools.cycle(markets)):
            noise = random.normal(size=(settings.pairs, len(weights)))
            for network, direction in enumerate(np.stack([noise, -noise], axis=1).reshape(-1, len(weights))):
                market.set_quote(QuoteFunction(tuple(weights + settings.sigma * direction)), networks=[network])
            returns = _returns(market, levels)
            gains = returns[::2] - returns[1::2]
            gains = np.sign(gains) * np.sqrt(np.abs(gains))  # so that one large network does not decide alone
            gradient = gains @ noise / (settings.pairs * np.sqrt(np.mean(gains**2)) + 1e-9)
            weights += settings.learning_rate * (1.0 - generation / generations) * (gradient - _DECAY * weights)
            advance()
    return QuoteFunction(tuple(weights.round(4).tolist()))


def _returns(market: BatchedMarket, levels: Policy) -> NDArray[np.float64]:
    """Play the next episode; returns the total reward of each network. Both of a pair draw their levels with the same noise."""
    market.reset()
    levels.reset(market.scenario.decision_interval_s)
    total, rows, twins = np.zeros(market.networks), market.rewards.size // 2, (levels, copy.deepcopy(levels))
    heads = len(head_sizes(market.masks.shape[-1]))
    actions = np.zeros((*market.rewards.shape, heads), np.int64)
    for _ in range(market.steps_per_episode):
        for side, twin in enumerate(twins):
            chosen = twin.act(market.observations[side::2].reshape(rows, -1), market.masks[side::2].reshape(rows, -1))
            actions[side::2] = chosen.reshape(-1, market.providers, heads)
        market.step(actions)
        total += market.rewards.sum(axis=1)
    return total
