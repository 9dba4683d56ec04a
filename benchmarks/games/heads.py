"""Holds one head of trained policies at a constant level, for all providers or for a few who deviate."""

from collections.abc import Sequence
from typing import Any

import numpy as np

from benchmarks.games.search import SEARCH_SEED, TEST_SEED, best_of
from wwwserve import Simulation, load, mix_policies
from wwwserve.agents.evaluation.episodes import make_batch, play_episodes
from wwwserve.agents.evaluation.statistics import Array
from wwwserve.market.action import ACTION_NAMES, LEVELS, OPEN_ACTION_NAMES

EPISODES = 64
ROUNDS = (8, 2), (12, 1)


def heads_of(simulation: Simulation) -> tuple[str, ...]:
    return OPEN_ACTION_NAMES if simulation.market.payment else ACTION_NAMES


def welfare(simulation: Simulation, policy: str, suffix: str, seed: int, episodes: range) -> Array:
    """Return the welfare of each episode if all providers hold the levels of `suffix`, such as :x-1-x."""
    loaded = load(policy + suffix, seed=seed)
    market = make_batch(simulation, loaded, seed, episodes, record=False)
    return np.asarray(play_episodes(market, loaded).unshaped_rewards.sum(axis=1))


def deviator_reward(simulation: Simulation, policy: str, suffix: str, seed: int, episodes: range) -> Array:
    """Return the mean reward of every third provider in each episode, if only these hold the levels of `suffix`."""
    providers = simulation.env.population
    deviators = range(0, providers, 3)
    mixed = mix_policies(load(policy, seed=seed), dict.fromkeys(deviators, load(policy + suffix, seed=seed)), providers)
    market = make_batch(simulation, mixed, seed, episodes, record=False)
    rewards = play_episodes(market, mixed).unshaped_rewards[:, deviators]
    is_present = np.array(deviators) < market.present()[:, None]
    return np.asarray(rewards.mean(axis=1, where=is_present))


SCOPES = {"all": welfare, "deviators": deviator_reward}


def score(simulation: Simulation, policies: Sequence[str], scope: str, suffix: str = "") -> list[list[float]]:
    """Score each policy in each test episode."""
    return [SCOPES[scope](simulation, policy, suffix, TEST_SEED, range(EPISODES)).round().tolist() for policy in policies]


def hold(simulation: Simulation, policies: Sequence[str], scope: str, head: str) -> dict[str, Any]:
    """Choose one level for all policies, each of which plays its own episodes of the search, and score it."""

    def suffix(level: int) -> str:
        return ":" + "-".join(str(level) if name == head else "x" for name in heads_of(simulation))

    def total(level: int, episodes: range) -> float:
        seeded = enumerate(policies, SEARCH_SEED)
        return float(np.sum([SCOPES[scope](simulation, policy, suffix(level), seed, episodes) for seed, policy in seeded]))

    best = best_of(range(LEVELS), total, ROUNDS)
    return {"level": best, "scores": score(simulation, policies, scope, suffix(best))}
