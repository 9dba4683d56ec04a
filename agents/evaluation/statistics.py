"""Statistics over seeds, with 95% intervals: mean, interquartile mean, ratios, probability of improvement.

Point estimates are those of rliable (Agarwal et al. 2021, arXiv 2108.13264), and so are the intervals from MANY_SEEDS on:
percentiles of a stratified bootstrap. With fewer seeds these are too narrow, so the intervals are Student's.
`python -m benchmarks.false_winners` measures how often each interval errs.

A score matrix has shape (seeds, tasks). Statistics work on the last two axes, so that one call computes all resamples.
"""

import math
from collections.abc import Callable, Sequence
from functools import lru_cache
from typing import NamedTuple

import numpy as np
from numpy.typing import ArrayLike, NDArray

from wwwserve.agents.evaluation.metrics import LEVEL, RESAMPLES, TRIM

Array = NDArray[np.float64]
Statistic = Callable[[Array], Array]
BOUNDS = 50.0 * (1.0 - LEVEL), 50.0 * (1.0 + LEVEL)
"""Percentiles of the resamples at which an interval begins and ends."""
MANY_SEEDS = 100
"""From here on, bootstrap percentiles are less than 2% too narrow. Unlike Student's interval, they follow skewed scores."""


class Estimate(NamedTuple):
    """A point estimate and its interval."""

    point: float
    low: float
    high: float


def cell(estimate: Sequence[float] | None, form: str) -> str:
    """Write an estimate and its interval for a table; a dash where there is none."""
    return "-" if estimate is None else f"{estimate[0]:{form}} [{estimate[1]:{form}}, {estimate[2]:{form}}]"


def iqm(scores: Array) -> Array:
    """Average the middle half of all scores: a quarter of them is cut off at each end, seeds and tasks together.

    scores   (..., seeds, tasks)
    returns  (...)
    """
    flat = scores.reshape(*scores.shape[:-2], -1)
    cut = int(TRIM * flat.shape[-1])
    kept = np.sort(flat, axis=-1)[..., cut:-cut] if cut else flat
    return np.asarray(kept.mean(axis=-1))


def mean(scores: Array) -> Array:
    """Average all scores; (..., seeds, tasks) -> (...)."""
    return np.asarray(scores.mean(axis=(-2, -1)))


def improvement(x: Array, y: Array) -> Array:
    """Average over tasks the share of pairs of seeds in which x beats y; a tie counts one half (Mann-Whitney's U).

    x, y     (..., seeds, tasks); the numbers of seeds may differ
    returns  (...) in [0, 1]
    """
    wins = np.sign(x[..., :, None, :] - y[..., None, :, :]).mean(axis=(-3, -2))
    return np.asarray((0.5 + 0.5 * wins).mean(axis=-1))


def student_quantile(degrees: float, probability: float = (1.0 + LEVEL) / 2) -> float:
    from scipy.special import stdtrit  # a node imports this module, and has no SciPy

    return float(stdtrit(degrees, probability))


def standard_error(values: Array) -> float:
    return float(values.std(ddof=1) / math.sqrt(len(values)))


def margin_of_error(values: Array, probability: float = (1.0 + LEVEL) / 2) -> float:
    """Return half the width of Student's interval of the mean; infinite for a single value.

    probability  that the true mean lies above the interval's lower end
    """
    if len(values) < 2:
        return math.inf
    return student_quantile(len(values) - 1, probability) * float(values.std(ddof=1)) / math.sqrt(len(values))


def estimate(scores: ArrayLike, statistic: Statistic = iqm, *, resamples: int = RESAMPLES, seed: int = 0) -> Estimate:
    """Estimate a statistic and its interval.

    scores     (seeds, tasks), or (seeds,) for one task; at least 2 seeds, all finite
    statistic  (..., seeds, tasks) -> (...)
    seed       of the resampling
    errors     ValueError for fewer than 2 seeds or scores that are not finite
    """
    matrix = _matrix(scores, "scores")
    point = float(statistic(matrix))
    if statistic is mean and len(matrix) < MANY_SEEDS:
        return _around(point, margin_of_error(matrix.mean(axis=1)))
    draws = statistic(matrix.take(_stratified_indices(*matrix.shape, resamples, seed)))
    return from_resamples(point, draws, len(matrix))


@lru_cache(1)
def _stratified_indices(seeds: int, tasks: int, resamples: int, seed: int) -> NDArray[np.int64]:
    """Draw seeds within each task, as flat indices of a score matrix: (resamples, seeds, tasks)."""
    return tasks * np.random.default_rng(seed).integers(seeds, size=(resamples, seeds, tasks)) + np.arange(tasks)


def paired_difference(
    x: ArrayLike, y: ArrayLike, statistic: Statistic = iqm, *, resamples: int = RESAMPLES, seed: int = 0
) -> Estimate:
    """Estimate a statistic of the paired differences x - y, seed by seed.

    x, y    same shape, (seeds, tasks) or (seeds,); row i of both was played on the same seed
    errors  ValueError when the shapes differ, and as in `estimate`
    """
    first, second = _matrix(x, "x"), _matrix(y, "y")
    if first.shape != second.shape:
        raise ValueError(f"paired_difference: x and y must hold the same seeds and tasks, got {first.shape} and {second.shape}")
    return estimate(first - second, statistic, resamples=resamples, seed=seed)


def crossed(scores: ArrayLike, statistic: Statistic = iqm, *, resamples: int = RESAMPLES, seed: int = 0) -> Estimate:
    """Estimate a statistic where training runs and episodes are both samples. The interval includes the variance of both.

    scores  (trainings, episodes), at least 2 trainings, all finite
    errors  as in `estimate`
    """
    return _cross([_matrix(scores, "scores")], resamples, seed, statistic)


def crossed_difference(x: ArrayLike, y: ArrayLike, *, resamples: int = RESAMPLES, seed: int = 0) -> Estimate:
    """Estimate the difference of two interquartile means, as `crossed`: trainings drawn apart, episodes in common.

    x, y    (trainings, episodes); column i of both was played on the same seed, the numbers of trainings may differ
    errors  ValueError when the numbers of episodes differ, and as in `estimate`
    """
    first, second = _matrix(x, "x"), _matrix(y, "y")
    if first.shape[1] != second.shape[1]:
        raise ValueError(f"crossed_difference: x has {first.shape[1]} episodes and y {second.shape[1]}; play both on the same")
    return _cross([first, second], resamples, seed)


def mean_over_runs(scores: Array) -> Estimate:
    """Estimate the mean of (runs, episodes). With several runs, the interval includes the spread between them."""
    return crossed(scores, mean) if len(scores) > 1 else estimate(scores[0], mean)


def difference_over_runs(x: Array, y: Array) -> Estimate:
    """Estimate the difference of two such means. Episodes are paired, and runs are not."""
    by_episodes = paired_difference(x.mean(axis=0), y.mean(axis=0), mean)
    margins = [margin_of_error(runs.mean(axis=1)) for runs in (x, y) if len(runs) > 1]
    return _around(by_episodes.point, (by_episodes.high - by_episodes.low) / 2, *margins)


def _cross(matrices: list[Array], resamples: int, seed: int, statistic: Statistic = iqm) -> Estimate:
    """Estimate the statistic of one matrix, or that of the first less that of the second."""
    random = np.random.default_rng(seed)
    episodes = matrices[0].shape[1]
    columns = random.integers(episodes, size=(resamples, episodes))
    point = 0.0
    by_episodes = np.zeros(resamples)
    margins = []
    for sign, matrix in zip((1.0, -1.0), matrices, strict=False):
        rows = random.integers(len(matrix), size=(resamples, len(matrix)))
        point += sign * float(statistic(matrix))
        by_episodes += sign * statistic(matrix[:, columns].swapaxes(0, 1))
        margins.append(_bootstrap_margin(statistic(matrix[rows]), len(matrix)))
    return _around(point, *margins, _bootstrap_margin(by_episodes, episodes))


def probability_of_improvement(x: ArrayLike, y: ArrayLike, *, resamples: int = RESAMPLES, seed: int = 0) -> Estimate:
    """Estimate the probability that a seed of x scores higher than a seed of y on a task drawn at random.

    x, y    (seeds, tasks) or (seeds,), the same tasks; resampled independently of each other
    errors  ValueError when the numbers of tasks differ, and as in `estimate`
    """
    first, second = _matrix(x, "x"), _matrix(y, "y")
    if first.shape[1] != second.shape[1]:
        raise ValueError(
            f"probability_of_improvement: x has {first.shape[1]} tasks and y {second.shape[1]}; give both the same tasks"
        )
    if min(len(first), len(second)) < MANY_SEEDS:
        return _improvement_of_few_seeds(first, second)
    draws = np.zeros(1 + resamples)
    counts = _counts_by_task(*first.shape, len(second), resamples, seed)
    for x_task, y_task, (mine, theirs) in zip(first.T, second.T, counts, strict=True):
        # A resample only repeats seeds: each x beats as many of y as were drawn below it, and half of those equal to it.
        order = np.argsort(y_task)
        below = np.pad(theirs[order].cumsum(axis=0), ((1, 0), (0, 0)))
        beaten = below[np.searchsorted(y_task[order], x_task)] + below[np.searchsorted(y_task[order], x_task, "right")]
        draws += (mine * beaten).sum(axis=0) / (2 * first.size * len(second))
    return _percentiles(float(draws[0]), draws[1:])


def _improvement_of_few_seeds(x: Array, y: Array) -> Estimate:
    """Return Wilson's interval, scaled to the variance of Mann-Whitney's U between equals.

    A bootstrap would find no variance when every x beats every y, which few seeds often do by chance.
    """
    point = float(improvement(x, y))
    seeds = len(x) + len(y)
    weight = student_quantile(seeds - 2) ** 2 * (seeds + 1) / (3 * x.size * len(y))
    centre = (point + weight / 2) / (1 + weight)
    margin = math.sqrt(weight * point * (1 - point) + weight**2 / 4) / (1 + weight)
    return Estimate(point, float(np.clip(centre - margin, 0.0, point)), float(np.clip(centre + margin, point, 1.0)))


@lru_cache(1)  # a report compares hundreds of pairs of the same size
def _counts_by_task(x_seeds: int, tasks: int, y_seeds: int, resamples: int, seed: int) -> list[list[Array]]:
    """Draw how often each seed of x and of y counts, (seeds, 1 + resamples); the first column is the sample itself."""
    random = np.random.default_rng(seed)
    return [[np.vstack([np.ones(n), _drawn(n, resamples, random)]).T.copy() for n in (x_seeds, y_seeds)] for _ in range(tasks)]


def ratio_of_means(x: ArrayLike, y: ArrayLike, *, resamples: int = RESAMPLES, seed: int = 0) -> Estimate | None:
    """Estimate mean(x) / mean(y) over seeds that both have played; None where in a resample x is below 0, or y not above it.

    x, y    (seeds,), the same seeds
    errors  as in `paired_difference`
    """
    first, second = _matrix(x, "x"), _matrix(y, "y")
    if first.shape != second.shape or first.shape[1] != 1:
        raise ValueError(
            f"ratio_of_means: x and y must have shape (seeds,) and hold the same seeds, got {np.shape(x)} and {np.shape(y)}"
        )
    rows = np.random.default_rng(seed).integers(len(first), size=(resamples, len(first)))
    over, under = first[rows, 0].mean(axis=1), second[rows, 0].mean(axis=1)
    if min(over.min(), first.mean()) < 0 or min(under.min(), second.mean()) <= 0:
        return None
    return from_resamples(float(first.mean() / second.mean()), over / under, len(first))


def on_scale(x: ArrayLike, zero: ArrayLike, one: ArrayLike, *, resamples: int = RESAMPLES, seed: int = 0) -> Estimate | None:
    """Estimate mean(x - zero) / mean(one - zero) over seeds that all have played; None where `one` isn't above `zero`.

    x          (seeds,), or (trainings, seeds): the interval then includes the variance between trainings, as in `crossed`
    zero, one  (seeds,), the same seeds
    """
    gain, whole = np.atleast_2d(np.subtract(x, zero, dtype=float)), np.subtract(one, zero, dtype=float)
    seeds = _drawn(len(whole), resamples, np.random.default_rng(seed))
    under = seeds @ whole
    if min(under.min(), whole.mean()) <= 0:
        return None
    point = float(gain.mean() / whole.mean())
    by_seeds = seeds @ gain.mean(axis=0) / under
    if len(gain) == 1:
        return from_resamples(point, by_seeds, len(whole))
    return _around(point, margin_of_error(gain.mean(axis=1) / whole.mean()), _bootstrap_margin(by_seeds, len(whole)))


def band(curves: ArrayLike, *, resamples: int = RESAMPLES, seed: int = 0) -> tuple[Array, Array, Array]:
    """Give the interquartile mean over seeds of a curve, and its interval, at every point on its own.

    curves   (seeds, points); at least 2 seeds, all finite
    returns  point, low, high, each (points,)
    errors   as in `estimate`
    """
    point, low, high = np.array([estimate(column, resamples=resamples, seed=seed) for column in _matrix(curves, "curves").T]).T
    return point, low, high


def _matrix(scores: ArrayLike, name: str) -> Array:
    """Check a score matrix and give it its two axes."""
    matrix = np.asarray(scores, np.float64)
    matrix = matrix[:, None] if matrix.ndim == 1 else matrix
    if matrix.ndim != 2 or matrix.shape[0] < 2 or matrix.shape[1] < 1:
        raise ValueError(f"{name} must have shape (seeds, tasks) with at least 2 seeds, got {np.shape(scores)}; run more seeds")
    if not np.isfinite(matrix).all():
        row, column = np.argwhere(~np.isfinite(matrix))[0]
        raise ValueError(f"{name} must be finite, got {matrix[row, column]} at seed {row}, task {column}; leave that metric out")
    return matrix


def _drawn(seeds: int, resamples: int, random: np.random.Generator) -> Array:
    """Draw how often each seed stands in a resample: (resamples, seeds)."""
    rows = random.integers(seeds, size=(resamples, seeds))
    counts = np.zeros((resamples, seeds))
    np.add.at(counts, (np.arange(resamples)[:, None], rows), 1.0)
    return counts


def from_resamples(point: float, draws: Array, seeds: int) -> Estimate:
    """Return the interval of a statistic from its values on bootstrap resamples of so many seeds."""
    return _percentiles(point, draws) if seeds >= MANY_SEEDS else _around(point, _bootstrap_margin(draws, seeds))


def _bootstrap_margin(draws: Array, samples: int) -> float:
    """Return Student's margin of error from the resamples of a statistic. An axis with a single sample counts as fixed."""
    if samples == 1:
        return 0.0
    return student_quantile(samples - 1) * math.sqrt(samples / (samples - 1)) * float(np.std(draws - draws[0]))


def _around(point: float, *margins: float) -> Estimate:
    """Combine the margins of independent sources of error. Unlike Welch's interval, this holds for two training runs."""
    margin = math.hypot(*margins)
    return Estimate(point, point - margin, point + margin)


def _percentiles(point: float, draws: Array) -> Estimate:
    low, high = np.percentile(draws, BOUNDS)
    return Estimate(point, float(low), float(high))
