"""An evolution strategy for positive settings under a noisy score."""

from collections.abc import Callable, Mapping

import numpy as np

Settings = Mapping[str, float]
CANDIDATES, PARENTS = 12, 5
"""In each generation."""
FIRST_SIGMA, LAST_SIGMA = 0.45, 0.15
"""Of the logarithm of each setting."""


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
