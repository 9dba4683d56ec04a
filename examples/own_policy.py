"""A custom policy, compared with the baselines on the same episodes.

wwwserve evaluate "policies=[examples.own_policy:Backlog,tuned_autoscaler,always_on]"
"""

import numpy as np

from wwwserve import AT, noop_where_masked


class Backlog:
    """Delegates and raises its price while its queue is long, sells while it is short, and releases its GPU when demand is low."""

    observation_version = 5  # without this, a policy neither sets prices nor releases its GPU

    def reset(self, decision_interval_s: float) -> None:
        """Start an episode; this policy has no state."""

    def act(self, observation: np.ndarray, mask: np.ndarray) -> np.ndarray:
        """Return one row of accept, forward, commit and price levels per provider; see docs/environment.md."""
        long = observation[:, AT.queue] > 0.5  # more than 8 requests
        levels = np.where(long[:, None], (0, 4, 4, 3), (4, 1, 4, 2))
        if observation.shape[1] > AT.slow_load_cheaper:  # older markets have only entries 0 to 72
            levels[observation[:, AT.slow_load_cheaper] < 0.4, 2] = 0  # cheaper peers could serve all demand in half their time
        heads = mask.shape[1] // 5  # older markets have no price
        return noop_where_masked(levels[:, :heads], mask)
