"""One step of a fleet: the providers are the engines of one node, and nobody trades."""

from typing import Any

from wwwserve.envs.sim import estimator, events, front_door
from wwwserve.envs.sim.events import providers_of, time_of
from wwwserve.envs.sim.reward import write_rewards
from wwwserve.envs.sim.state import SimTables
from wwwserve.envs.sim.transport import run_engine
from wwwserve.envs.sim.wake import set_wake
from wwwserve.market.action import ACCEPT
from wwwserve.market.jit import jit


@jit
def step_fleet(world: SimTables, network: int, actions: Any, observations: Any, masks: Any, rewards: Any, parts: Any) -> None:
    """The arrays are as in `step.step_network`."""
    setting = world.setting[0]
    for index in providers_of(world, network):
        events.begin_step(world, index, actions[index, ACCEPT])
    front_door.apply_actions(world, network, actions, time_of(world, network))
    _run_ticks(world, network)
    now = time_of(world, network)
    write_rewards(world, network, now, rewards, parts)
    if setting.target_attainment > 0.0:
        front_door.write_rewards(world, network, rewards)
    front_door.observe(world, network, now, observations, masks)


@jit
def _run_ticks(world: SimTables, network: int) -> None:
    setting, net = world.setting[0], world.net[network]
    first = network * setting.providers
    for tick in range(net.step * setting.ticks, (net.step + 1) * setting.ticks):
        begin_s, end_s = tick * setting.tick_s, (tick + 1) * setting.tick_s
        for index in range(first, first + net.present):
            events.before_tick(world, index, begin_s)
        front_door.move_waiting(world, network, begin_s)
        events.run_until(world, network, end_s)
        for index in range(first, first + net.present):
            events.after_tick(world, index, end_s)
            if world.node[index].queued > 0:
                run_engine(world, index, end_s)
            set_wake(world, index)
        estimator.survey(world, network, end_s)
        front_door.tick(world, network, end_s)
    net.step += 1
