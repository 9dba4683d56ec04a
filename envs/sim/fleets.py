"""Scenarios in which each episode draws a fleet (scenario.Draw): one group, its size, hardware, objectives and start time."""

import math
from collections.abc import Sequence

from wwwserve.envs.sim.state import ProviderSpec, SimNetwork, SimTables
from wwwserve.market import capacity
from wwwserve.market.jit import jit
from wwwserve.market.profile import EngineProfile
from wwwserve.market.queues import EPISODE, SETUP, next_uniform
from wwwserve.market.rng import uniform

_GROUP, _COUNT, _SLACK, _PERIOD, _START, _CALM, _MIXED, _HARDWARE = range(7, 15)
"""Draws of an episode's stream, after those of every scenario. The last takes two."""
_MIXED_SHARE = 0.4
"""Of the fleets that draw two profiles."""


@jit
def _draw(network: SimNetwork, what: int) -> float:
    return float(uniform(network.key, EPISODE, what))


@jit
def _log_between(bounds: Sequence[float], share: float) -> float:
    return bounds[0] * math.pow(bounds[1] / bounds[0], share)


@jit
def spec_of(world: SimTables, index: int) -> ProviderSpec:
    node = world.node[index]
    return world.spec[world.net[node.network].group if world.setting[0].drawn_groups > 0 else index - node.first]


@jit
def draw_fleet(world: SimTables, network: SimNetwork) -> None:
    """Draw what the engines of a new episode have in common. Small fleets and short periods are the most frequent."""
    setting = world.setting[0]
    network.group = int(setting.drawn_groups * _draw(network, _GROUP))
    most = world.spec[network.group].group_count
    network.present = round(
        _log_between((min(setting.min_providers, most) + 0.0, most + 0.0), math.pow(_draw(network, _COUNT), 0.7))
    )
    network.strictness = 1.0 - _log_between(setting.slack, _draw(network, _SLACK))
    if setting.wave_points > 0:
        network.wave_period_s = _log_between(setting.wave_period_s, math.pow(_draw(network, _PERIOD), 2.0))


@jit
def profile_of(world: SimTables, index: int) -> int:
    """The profile of an engine: the fleet's one, or its two in turn."""
    network, spec = world.net[world.node[index].network], spec_of(world, index)
    kind = (index - world.node[index].first) % 2 if _draw(network, _MIXED) < _MIXED_SHARE else 0
    return int(world.choice[spec.profile_first + int(spec.profile_count * _draw(network, _HARDWARE + kind))])


@jit
def start_s_of(world: SimTables, index: int) -> float:
    """The start time of an engine: within a third of the fleet's."""
    bounds = spec_of(world, index).start_s
    usual_s = _log_between((max(bounds[0], 1.0), max(bounds[1], 1.0)), _draw(world.net[world.node[index].network], _START))
    return usual_s * (1.0 + (2.0 * float(next_uniform(world, index, SETUP)) - 1.0) / 3.0)


@jit
def is_calm(network: SimNetwork) -> bool:
    """Whether an episode has no bursts."""
    return _draw(network, _CALM) < 0.5


@jit
def goodput_rps(profile: EngineProfile, prompt: float, output: float, slo_s: float) -> float:
    """Requests per s that are a load of 1 in the unit `share_of_goodput`."""
    return capacity.goodput_tps(profile, prompt, 0.0, output, capacity.BUDGET * slo_s) / output
