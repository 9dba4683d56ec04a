"""Demand that rises and falls for a whole network."""

from collections.abc import Sequence

from wwwserve.envs.sim.constants import STEP_S
from wwwserve.envs.sim.state import SimNetwork, SimTables
from wwwserve.market.jit import jit
from wwwserve.market.queues import EPISODE
from wwwserve.market.rng import uniform


@jit
def _between(bounds: Sequence[float], share: float) -> float:
    return bounds[0] + share * (bounds[1] - bounds[0])


@jit
def draw_wave(world: SimTables, network: SimNetwork) -> None:
    """Draw the wave of a new episode."""
    setting = world.setting[0]
    network.wave_level = _between(setting.wave_level, uniform(network.key, EPISODE, 1))
    network.wave_depth = _between(setting.wave_depth, uniform(network.key, EPISODE, 2))
    network.wave_period_s = _between(setting.wave_period_s, uniform(network.key, EPISODE, 3))
    network.wave_phase = setting.wave_any_phase * uniform(network.key, EPISODE, 4)
    network.wave_first = setting.wave_points * setting.wave_rows * int(setting.wave_curves * uniform(network.key, EPISODE, 5))


@jit
def wave_factor(world: SimTables, network: SimNetwork, now: float, provider: int = 0) -> float:
    """The factor on the arrival rate of a provider, by its index in the network, at a time."""
    points = world.setting[0].wave_points
    place = points * (STEP_S * int(now / STEP_S) / network.wave_period_s + network.wave_phase)
    first = network.wave_first + points * min(provider, world.setting[0].wave_rows - 1)
    here, there = world.wave[first + int(place) % points], world.wave[first + (int(place) + 1) % points]
    return network.wave_level * (1.0 + network.wave_depth * (here + (place - int(place)) * (there - here) - 1.0))
