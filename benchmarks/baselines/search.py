"""Searches under a noisy score: an evolution strategy for positive settings, and a tournament of constant actions."""

from collections.abc import Callable, Mapping
from itertools import product

import numpy as np

Settings = Mapping[str, float]
CANDIDATES, PARENTS = 12, 5
"""In each generation."""
FIRST_SIGMA, LAST_SIGMA = 0.45, 0.15
"""Of the logarithm of each setting."""
LEVELS = (0, 2, 4), (0, 1, 2, 4), (0, 2, 4), range(5)
"""Of accept, forward, commit and price."""
ROUNDS = (6, 24), (32, 6), (128, 1)
"""The episodes of each round among constants, and how many remain after it."""


def best_constant(score: Callable[[str, int, int], float], *, is_quick: bool) -> str:
    """Maximise `score(policy, episodes, round)`. Each round should have new episodes."""
    constants = [f"constant:{'-'.join(map(str, levels))}" for levels in product(*LEVELS)][-2 if is_quick else 0 :]
    for draw, (episodes, kept) in enumerate(ROUNDS):
        scores = {name: score(name, 2 if is_quick else episodes, draw) for name in constants}
        constants = sorted(scores, key=scores.__getitem__, reverse=True)[:kept]
    return constants[0]


def evolve(start: Settings, score: Callable[[Settings, int], float], generations: int) -> Settings:
    """Maximise `score(settings, generation)`. Scores are only ranked within a generation, so each can have new episodes.

    The result is the mean of the last quarter of the search, to two digits. The best candidate would mostly be the luckiest.
    """

    def settings_at(point: np.ndarray) -> Settings:
        return {key: float(f"{value:.2g}") for key, value in zip(start, np.exp(point), strict=True)}

    random = np.random.default_rng(0)
    weights = np.log((PARENTS + 1) / np.arange(1, PARENTS + 1))
    centres = [np.log(list(start.values()))]
    for generation, sigma in enumerate(np.geomspace(FIRST_SIGMA, LAST_SIGMA, generations)):
        steps = sigma * random.normal(size=(CANDIDATES // 2, len(start)))
        points = centres[-1] + np.concatenate([steps, -steps])
        ranked = sorted(points, key=lambda point: -score(settings_at(point), generation))
        centres.append(np.average(ranked[:PARENTS], axis=0, weights=weights))
    return settings_at(np.mean(centres[-max(generations // 4, 1) :], axis=0))
