"""What `agents=ppo_fleet` sees: only the entries that mean the same in a simulated fleet and on a node with peers and credit."""

import torch

from wwwserve.agents.baselines.fleet_rules import TargetRule, is_surplus
from wwwserve.market.observation import AT, FLEET_TABLE

_OWN = ("starting", "since_switch", "start_time", "start_over_slo", "kv_usage", "shared_prompt", "slo")
_FLEET = [entry.name for entry in FLEET_TABLE if entry.name not in {"fleet_price", "fleet_misses"}]
"""Recent misses include those that no engine would prevent. The node's feedback loop answers them, through `fleet_margin`."""
_DETAILS = [getattr(AT, name) for name in (*_OWN, *_FLEET)]
_BASICS = [AT.committed, AT.powered, AT.fleet_price]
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
    """Add each load, and the rule's need, over the goodput of the engines ahead, which decides whether this one is needed.

    An engine beyond the ceiling sees little else than that, since it is released once the policy is trained.
    """
    squashed = observations[:, _LOADS].clamp(0.0, 0.99)
    need = TargetRule().need(observations.clamp(0.0, 1.0))[:, None]
    loads = torch.cat([0.3 * squashed / (1.0 - squashed), 0.5 * need], dim=1)
    ahead = observations[:, [AT.fleet_ahead]].abs()
    slow_start = observations[:, [AT.start_time]] ** 6  # spreads the times of several minutes
    details = torch.cat([observations[:, _DETAILS], slow_start, loads / (loads + 0.5 * ahead + 1e-3)], dim=1)
    surplus = is_surplus(observations.clamp(0.0, 1.0))[:, None].float()
    return torch.cat([surplus, observations[:, _BASICS], (1.0 - surplus) * details], dim=1)
