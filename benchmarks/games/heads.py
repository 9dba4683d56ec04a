"""Holds one head of trained policies at a constant level, for all providers or for a few who deviate."""

from collections.abc import Sequence
from typing import Any

import numpy as np

from benchmarks.games.search import SEARCH_SEED, TEST_SEED, best_of
from wwwserve import Simulation, load
from wwwserve.agents.evaluation import scoring
from wwwserve.agents.evaluation.statistics import Array
from wwwserve.market.action import ACTION_NAMES, LEVELS, OPEN_ACTION_NAMES

EPISODES = 64
ROUNDS = (8, 2), (12, 1)


def heads_of(simulation: Simulation) -> tuple[str, ...]:
    return OPEN_ACTION_NAMES if simulation.market.payment else ACTION_NAMES


def welfare(simulation: Simulation, policy: str, suffix: str, seed: int, episodes: range) -> Array:
    """Return the welfare of each episode if all providers hold the levels of `suffix`, such as :x-1-x."""
    return np.asarray(scoring.score(simulation, load(policy + suffix, seed=seed), episodes, seed).unshaped_rewards.sum(axis=1))


def deviator_reward(simulation: Simulation, policy: str, suffix: str, seed: int, episodes: range) -> Array:
    """Return the mean reward of every third provider in each episode, if only these hold the levels of `suffix`."""
    deviators = range(0, simulation.env.population, 3)
    others, deviator = (load(name, seed=seed) for name in (policy, policy + suffix))
    played = scoring.score(simulation, others, episodes, seed, own=dict.fromkeys(deviators, deviator))
    return np.asarray(played.unshaped_rewards[:, deviators].mean(axis=1, where=played.is_present[:, deviators]))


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
