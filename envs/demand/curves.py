"""Demand curves for scenarios that draw their fleets: random walks, sudden steps and working days, some with idle nights."""

from functools import cache

import numpy as np

CURVES, POINTS = 768, 48


def _walk(random: np.random.Generator) -> np.ndarray:
    knots = np.exp(np.cumsum(random.normal(0.0, random.uniform(0.25, 0.8), 12)))
    return np.asarray(np.interp(np.arange(POINTS), np.arange(12) * POINTS / 12, knots, period=POINTS))


def _steps(random: np.random.Generator) -> np.ndarray:
    levels = np.repeat(random.uniform(0.3, 1.0, POINTS) ** 2, random.integers(4, 14, POINTS))[:POINTS]
    ramp = random.integers(1, 5)
    return np.asarray(np.mean([np.roll(levels, shift) for shift in range(ramp)], axis=0))


def _day(random: np.random.Generator) -> np.ndarray:
    night = random.choice([0.0, 0.03, 0.1, 0.2, 0.4])
    sine = np.sin(np.arange(POINTS) * 2.0 * np.pi / POINTS)
    daylight = np.clip(0.5 + random.uniform(0.5, 1.8) * (sine + random.uniform(-0.4, 0.2)), 0.0, 1.0)
    return np.asarray((night + (1.0 - night) * daylight) * random.uniform(0.85, 1.0, POINTS))


@cache
def drawn_curves() -> np.ndarray:
    """(CURVES, POINTS) rates whose peak is 1; always the same."""
    random = np.random.default_rng(0)
    rates = np.array([(_walk, _steps, _day)[index % 3](random) for index in range(CURVES)])
    return np.asarray(rates / rates.max(axis=1, keepdims=True))
