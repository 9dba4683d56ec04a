"""The test behind a verdict, and its power.

A gain is the policy's welfare minus the baseline's on the same episode. The test uses Student's 95 % interval over the episodes:
a bootstrap interval would be too narrow for so few.
"""

import numpy as np
from numpy.typing import NDArray

Array = NDArray[np.float64]
VERDICTS = {1: "better", 0: "undecided", -1: "worse"}
MAX_POWER = 0.85
"""64 good episodes cannot rule out that one in 20 is bad, which spoils 14 % of the experiments of three episodes."""
_RESAMPLES, _EXPERIMENTS = 100, 300


def _half_width(samples: Array) -> Array:
    from scipy.special import stdtrit

    count = samples.shape[-1]
    return np.asarray(stdtrit(count - 1, 0.975) * samples.std(axis=-1, ddof=1) / np.sqrt(count))


def interval(samples: Array) -> tuple[float, float, float]:
    """Return the mean, and the ends of its 95 % interval."""
    middle, half = float(samples.mean()), float(_half_width(samples))
    return middle, middle - half, middle + half


def interval_text(samples: Array) -> str:
    middle, low, high = interval(samples)
    return f"{middle:+z.1f} [{low:+z.1f}, {high:+z.1f}]"


def verdicts(gains: Array, min_gain: float) -> NDArray[np.int64]:
    """Return a key of VERDICTS for each experiment of `gains` (..., episodes). A mean below `min_gain` counts as none."""
    means = gains.mean(axis=-1)
    is_decided = (np.abs(means) > _half_width(gains)) & (np.abs(means) >= min_gain)
    return np.where(is_decided, np.sign(means), 0).astype(np.int64)


def power(gains: Array, episodes: int, min_gain: float) -> float:
    """Return a lower 95 % bound on the chance that so many episodes end in "better", in each row of `gains` if it has rows.

    Experiments are drawn from resamples of the simulated gains, which are skewed. A point estimate would favour lucky samples.
    """
    gains = np.atleast_2d(gains)
    if gains.mean(axis=1).min() <= 0.0:
        return 0.0
    random = np.random.default_rng(0)
    count = gains.shape[1]
    shares = []
    for resample in random.choice(count, (_RESAMPLES, count)):
        experiments = gains[:, random.choice(resample, (_EXPERIMENTS, episodes))]
        shares.append((verdicts(experiments, min_gain) > 0).all(axis=0).mean())
    return min(float(np.quantile(shares, 0.05)), MAX_POWER)
