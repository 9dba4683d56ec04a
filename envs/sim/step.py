"""One step of a market: apply the agents' actions, let time pass, reward, observe. Start reading at `step_market`."""

from typing import Any

from wwwserve.envs.sim import estimator, events, front_door
from wwwserve.envs.sim.events import providers_of, time_of
from wwwserve.envs.sim.fleet_step import step_fleet
from wwwserve.envs.sim.front_door import fleet_of
from wwwserve.envs.sim.limits import limits_of
from wwwserve.envs.sim.reset import reset_network
from wwwserve.envs.sim.reward import write_rewards
from wwwserve.envs.sim.state import MARKET_DISPATCH, SimTables
from wwwserve.envs.sim.transport import run_engine
from wwwserve.envs.sim.wake import set_wake
from wwwserve.market import protocol
from wwwserve.market.action import ACCEPT, COMMIT, FORWARD, PRICE, has_price_head
from wwwserve.market.autoscaler import decide, handover
from wwwserve.market.jit import jit
from wwwserve.market.queues import NONE

PARTS = 4
"""Parts of a reward: attained, missed, change of wealth, tokens executed."""


@jit
def step_market(world: SimTables, network: int, actions: Any, observations: Any, masks: Any, rewards: Any, parts: Any) -> None:
    """The arrays are as in `step_network`."""
    apply_actions(world, network, actions)
    run_ticks(world, network)
    write_rewards(world, network, time_of(world, network), rewards, parts)
    observe(world, network, observations, masks)


@jit
def apply_actions(world: SimTables, network: int, actions: Any) -> None:
    """Put each provider's levels in force. Its owner's limits decide whether its GPU follows its level of commit."""
    now = time_of(world, network)
    for index in providers_of(world, network):
        accept = events.begin_step(world, index, actions[index, ACCEPT])
        commit = actions[index, COMMIT]
        price = actions[index, PRICE] if has_price_head(actions) else NONE
        decide.decide(fleet_of(world, network, range(index, index + 1)), index, decide.proposal_of(commit), now)
        protocol.apply_action(world, index, accept, actions[index, FORWARD], commit, now, price)
        node = world.node[index]
        handover.follow(node, node.is_outside, limits_of(world, index, node.is_outside), now)


@jit
def run_ticks(world: SimTables, network: int) -> None:
    """Let the time of one step pass. After each tick, providers reconsider the requests that wait."""
    setting, net = world.setting[0], world.net[network]
    for tick in range(net.step * setting.ticks, (net.step + 1) * setting.ticks):
        begin_s, end_s = tick * setting.tick_s, (tick + 1) * setting.tick_s
        for index in providers_of(world, network):
            events.before_tick(world, index, begin_s)
        events.run_until(world, network, end_s)
        for index in providers_of(world, network):
            events.after_tick(world, index, end_s)
            if setting.dispatch == MARKET_DISPATCH and protocol.review_queue(world, index, end_s):
                run_engine(world, index, end_s)
            set_wake(world, index)
        estimator.survey(world, network, end_s)
    net.step += 1


@jit
def observe(world: SimTables, network: int, observations: Any, masks: Any) -> None:
    now = time_of(world, network)
    for index in providers_of(world, network):
        protocol.observe(world, index, now, observations[index], masks[index])
        decide.write_mask(masks[index], fleet_of(world, network, range(index, index + 1)), index, now)


# -- a batch of markets or of fleets


@jit
def step_network(
    w: SimTables, n: int, actions: Any, observations: Any, masks: Any, rewards: Any, parts: Any, truncated: Any, final: Any
) -> None:
    """Advance network n by one control step; a network at its end is reset when the setting says so.

    actions       (networks * providers, heads) int64 levels
    observations  (networks * providers, entries) float32, written
    masks         (networks * providers, levels of all heads) int8, written
    rewards       (networks * providers,) float64, written
    parts         (networks * providers, PARTS) float64, written
    truncated     (networks,) bool, written
    final         like observations; written where an episode ends
    """
    truncated[n] = w.net[n].step + 1 >= w.net[n].end_step
    restarts = truncated[n] and w.setting[0].autoreset == 1
    seen = final if restarts else observations
    if w.setting[0].front_door == 1:
        step_fleet(w, n, actions, seen, masks, rewards, parts)
    else:
        step_market(w, n, actions, seen, masks, rewards, parts)
    if restarts:
        reset_networks(w, n, n + 1, observations, masks)


@jit
def reset_networks(w: SimTables, first: int, last: int, observations: Any, masks: Any) -> None:
    """Start new episodes in networks first .. last - 1."""
    for network in range(first, last):
        reset_network(w, network)
        if w.setting[0].front_door == 1:
            front_door.observe(w, network, 0.0, observations, masks)
        else:
            observe(w, network, observations, masks)


@jit
def step_networks(
    w: SimTables,
    first: int,
    last: int,
    actions: Any,
    observations: Any,
    masks: Any,
    rewards: Any,
    parts: Any,
    truncated: Any,
    final: Any,
    reset: bool = False,
) -> None:
    """Advance networks first .. last - 1, or `reset` them: a second entry point would compile the rules of a reset again."""
    if reset:
        reset_networks(w, first, last, observations, masks)
        return
    for network in range(first, last):
        step_network(w, network, actions, observations, masks, rewards, parts, truncated, final)
