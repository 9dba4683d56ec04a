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


def verdicts(gains: Array, min_gain: float) -> NDArray[np.int64]:
    """Return a key of VERDICTS for each experiment of `gains` (..., episodes). A mean below `min_gain` counts as none."""
    means = gains.mean(axis=-1)
    is_decided = (np.abs(means) > _half_width(gains)) & (np.abs(means) >= min_gain)
    return np.where(is_decided, np.sign(means), 0).astype(np.int64)


def power(gains: Array, episodes: int, min_gain: float) -> float:
    """Return a lower 95 % bound on the chance that so many episodes end in "better".

    Experiments are drawn from resamples of the simulated gains, which are skewed. A point estimate would favour lucky samples.
    """
    if gains.mean() <= 0.0:
        return 0.0
    random = np.random.default_rng(0)
    resamples = random.choice(gains, (_RESAMPLES, len(gains)))
    shares = [np.mean(verdicts(random.choice(one, (_EXPERIMENTS, episodes)), min_gain) > 0) for one in resamples]
    return min(float(np.quantile(shares, 0.05)), MAX_POWER)
