"""The test behind a verdict, and its power.

A gain is the policy's welfare minus the baseline's on the same episode. The test uses Student's 95 % interval over the episodes:
a bootstrap interval would be too narrow for so few.
"""

import numpy as np
from numpy.typing import NDArray

from wwwserve.agents.evaluation.statistics import student_quantile

Array = NDArray[np.float64]
VERDICTS = {1: "better", 0: "undecided", -1: "worse"}
MAX_POWER = 0.85
"""64 good episodes cannot rule out that one in 20 is bad, which spoils 14 % of the experiments of three episodes."""
LEVEL, CONTROL_LEVEL = 0.95, 0.9
"""Of the intervals. The question about the control is one-sided, and its interval gives false credit in at most 5 %."""
_RESAMPLES, _EXPERIMENTS = 100, 300


def _half_width(samples: Array, level: float) -> Array:
    count = samples.shape[-1]
    return np.asarray(student_quantile(count - 1, (1 + level) / 2) * samples.std(axis=-1, ddof=1) / np.sqrt(count))


def interval(samples: Array, level: float = LEVEL) -> tuple[float, float, float]:
    """Return the mean, and the ends of its interval."""
    middle, half = float(samples.mean()), float(_half_width(samples, level))
    return middle, middle - half, middle + half


def interval_text(samples: Array, level: float = LEVEL) -> str:
    middle, low, high = interval(samples, level)
    return f"{middle:+z.1f} [{low:+z.1f}, {high:+z.1f}]"


def verdicts(gains: Array, min_gain: float, level: float = LEVEL) -> NDArray[np.int64]:
    """Return a key of VERDICTS for each experiment of `gains` (..., episodes). A mean below `min_gain` counts as none."""
    means = gains.mean(axis=-1)
    is_decided = (np.abs(means) > _half_width(gains, level)) & (np.abs(means) >= min_gain)
    return np.where(is_decided, np.sign(means), 0).astype(np.int64)


def power(
    gains: Array, episodes: int, min_gain: float, control_gains: Array | None = None, baseline_episodes: int | None = None
) -> float:
    """Return a lower 95 % bound on the chance that so many episodes end in "better", also against any control.

    Experiments are drawn from resamples of the simulated gains, which are skewed. A point estimate would favour lucky samples.
    With `baseline_episodes`, the baseline runs only the first so many.
    """
    if gains.mean() <= 0.0:
        return 0.0
    random = np.random.default_rng(0)
    count = len(gains)
    shares = []
    for resample in random.choice(count, (_RESAMPLES, count)):
        experiments = random.choice(resample, (_EXPERIMENTS, episodes))
        is_better = verdicts(gains[experiments[:, :baseline_episodes]], min_gain) > 0
        if control_gains is not None:
            is_better &= verdicts(control_gains[experiments], min_gain, CONTROL_LEVEL) > 0
        shares.append(is_better.mean())
    return min(float(np.quantile(shares, 0.05)), MAX_POWER)
