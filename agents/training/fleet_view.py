"""What `agents=ppo_fleet` sees: only the entries that mean the same in a simulated fleet and on a node with peers and credit."""

import torch

from wwwserve.market.observation import AT, FLEET_TABLE

_OWN = ("committed", "powered", "starting", "since_switch", "start_time", "start_over_slo", "kv_usage", "shared_prompt", "slo")
_SEEN = [getattr(AT, name) for name in (*_OWN, *(entry.name for entry in FLEET_TABLE))]
_LOADS = [
    AT.fleet_load,
    AT.fleet_slow_load,
    AT.fleet_recent_peak,
    AT.fleet_long_peak,
    AT.fleet_fill,
    AT.fleet_fill_peak,
    AT.fleet_context,
]


def view(observations: torch.Tensor) -> torch.Tensor:
    """Add each load over the goodput of the engines ahead, which decides whether this one is needed."""
    squashed = observations[:, _LOADS].clamp(0.0, 0.99)
    loads = 0.3 * squashed / (1.0 - squashed)
    ahead = observations[:, [AT.fleet_ahead]].abs()
    slow_start = observations[:, [AT.start_time]] ** 6  # spreads the times of several minutes
    return torch.cat([observations[:, _SEEN], slow_start, loads / (loads + 0.5 * ahead + 1e-3)], dim=1)
