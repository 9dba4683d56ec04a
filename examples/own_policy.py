"""A custom policy, compared with the baselines on the same episodes.

wwwserve evaluate "policies=[examples.own_policy:Backlog,specialist,paper,random]"
"""

import numpy as np

from wwwserve.envs.spaces import noop_where_masked
from wwwserve.market.observation import AT


class Backlog:
    """Delegates while its queue is long, and accepts peers' requests while it is short."""

    def reset(self, decision_interval_s: float) -> None:
        """Start an episode; this policy has no state."""

    def act(self, observation: np.ndarray, mask: np.ndarray) -> np.ndarray:
        """Return one row of accept, forward and commit levels per provider; docs/environment.md lists the observations."""
        long = observation[:, AT.queue] > 0.5  # more than 8 requests
        levels = np.where(long[:, None], (0, 4, 0), (4, 2, 3))
        return noop_where_masked(levels, mask)
