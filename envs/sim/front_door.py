"""A network as one node: all requests enter by one front door, and the providers are the node's engines.

This connects the simulator to market/autoscaler/. As in a node, an engine treats the requests that it holds as its own.
"""

import math
from collections.abc import Sequence
from typing import Any

from wwwserve.envs.demand.sessions import remember_host
from wwwserve.envs.sim.requests import record_holder
from wwwserve.envs.sim.state import SimRequest, SimTables
from wwwserve.envs.sim.wake import set_wake
from wwwserve.market import capacity, engine_model, membership, protocol, provider
from wwwserve.market.action import ACCEPT, COMMIT, FORWARD, TIERS
from wwwserve.market.autoscaler import decide, demand, placement, reasons
from wwwserve.market.autoscaler.state import FleetState
from wwwserve.market.jit import inlined, jit
from wwwserve.market.observation import write_fleet, write_fleet_mask
from wwwserve.market.queues import NEVER, NONE
from wwwserve.market.tables import copy_record

START_MINUTES = 3.0
"""What a start costs in the reward beside its time, in minutes of an average engine: it wears, and loses the caches."""
MOST_MISS_MINUTES = 80.0
"""That the misses of an engine's users cost per minute, so that a few overloads do not drown all other rewards."""


@inlined
def fleet_of(world: SimTables, network: int, members: Sequence[int]) -> FleetState:
    """Some engines of a network, which all serve its one model."""
    record, limits = world.fleet[network], world.setting[0]
    return FleetState(world.node, world.engine, world.profile, world.request, members, (members,), None, record, limits, False)


@inlined
def _fleet(world: SimTables, network: int) -> FleetState:
    first = network * world.setting[0].providers
    return fleet_of(world, network, range(first, first + world.net[network].present))


@jit
def open_front_door(world: SimTables, network: int) -> None:
    """Begin an episode, whose weight of a dollar says how far off the worth of a miss is at first."""
    setting = world.setting[0]
    fleet = _fleet(world, network)
    copy_record(world.fleet[network], world.empty_fleet[0])
    world.fleet[network].caution = math.log2(setting.gpu_cost / world.net[network].gpu_cost) if setting.gpu_cost > 0.0 else 0.0
    world.net[network].recent_misses = 0
    total = 0.0
    for index in fleet.members:
        total += world.driver[index].dollars_per_s
    for index in fleet.members:
        node, driver = world.node[index], world.driver[index]
        node.price = driver.dollars_per_s * len(fleet.members) / total if total > 0.0 else 1.0
        node.cost_per_s = node.price / setting.miss_worth_s
        node.down = int(node.online == 0 or world.profile[index].max_num_seqs == 0)
        driver.gossip_next_s = NEVER
        set_wake(world, index)


# -- requests


@jit
def _choose(world: SimTables, network: int, request: SimRequest, now: float) -> int:
    fleet = _fleet(world, network)
    readiest = placement.readiest(fleet, fleet.members, now)
    count = 0
    for index in fleet.members:
        count += placement.readiness(world.node[index], now) == readiest
    best, least = NONE, (math.inf, math.inf)
    for index in fleet.members:
        if placement.readiness(world.node[index], now) == readiest:
            if count == 1:
                return index
            request.moved += index - request.origin
            request.origin = index
            bid = placement.bid(world, index, request, provider.up_to(world.node[index].tier_running, TIERS - 1) > 0, now)
            if best == NONE or bid < least:
                best, least = index, bid
    return best


@jit
def _hand_to(world: SimTables, host: int, index: int, now: float) -> None:
    request = world.request[index]
    request.moved += host - request.origin
    request.origin = request.executor = host
    record_holder(world, request, host)
    remember_host(world, request, host)
    protocol.enqueue(world, host, index, now, 1)
    set_wake(world, host)


@jit
def receive(world: SimTables, origin: int, index: int, now: float) -> None:
    network, request = world.node[origin].network, world.request[index]
    capacity.record_shape(world.node[origin], request)
    demand.record_arrival(world.fleet[network], request)
    _hand_to(world, _choose(world, network, request, now), index, now)


@jit
def record_end(world: SimTables, request: SimRequest, now: float) -> None:
    """Count a request that was answered or given up."""
    setting, network = world.setting[0], world.node[request.origin].network
    if setting.target_attainment > 0.0:
        demand.record_outcome(world.fleet[network], setting, request.arrival_s, request.missed == 1)
        if request.missed == 1 and demand.was_saving(world.fleet[network], request.arrival_s):
            world.driver[request.origin - request.moved].avoidable_misses += 1
    decide.keep_min_attainment(_fleet(world, network), world.net[network], request.missed == 1, now)


@jit
def steal(world: SimTables, host: int, now: float) -> None:
    fleet = _fleet(world, world.node[host].network)
    request, donor = placement.steal(fleet, host, NONE, now)
    while request != NONE:
        _hand_to(world, host, request, now)
        request, donor = placement.steal(fleet, host, donor, now)


@jit
def move_waiting(world: SimTables, network: int, now: float) -> None:
    """Move waiting requests to engines that can run them sooner."""
    fleet = _fleet(world, network)
    queued = 0
    for index in fleet.members:
        node = world.node[index]
        queued += node.queued
        while node.queued > 0:
            request = placement.evacuate(fleet, index, now)
            if request == NONE:
                break
            _hand_to(world, _choose(world, network, world.request[request], now), request, now)
        if node.queued > 0 and node.power == provider.RELEASED:
            decide.decide(fleet, index, reasons.WAITING, now)
    if queued > 0:
        for index in fleet.members:
            steal(world, index, now)


# -- engines


@jit
def tick(world: SimTables, network: int, now: float) -> None:
    """Measure the demand, start the engines that the limits ask for, and move waiting requests."""
    fleet = _fleet(world, network)
    tick_s = world.setting[0].tick_s
    fading = math.exp(-tick_s / placement.EXPERIENCE_S)
    for index in fleet.members:
        engine_model.advance(world.engine[index], world.profile[index], world.request, now)
        world.node[index].experience *= fading
    decide.relieve_queues(fleet, since_s=now - tick_s, now=now)
    if fleet.limits.target_attainment > 0.0:
        decide.keep_target(fleet, tick_s, now)
    decide.keep_min_running(fleet, now)
    move_waiting(world, network, now)


@jit
def apply_actions(world: SimTables, network: int, actions: Any, now: float) -> None:
    fleet = _fleet(world, network)
    decide.follow_policy(fleet, actions[:, COMMIT], now)
    for index in fleet.members:
        commit = decide.level_in_force(world.node[index], actions[index, COMMIT])
        protocol.apply_action(world, index, actions[index, ACCEPT], actions[index, FORWARD], commit, now)


@jit
def _survey(world: SimTables, fleet: FleetState, now: float) -> None:
    """Let each engine know the others without gossip."""
    for index in fleet.members:
        node, row = world.node[index], world.row[protocol.peer_row(world, index, index)]
        provider.estimate_capacity(node, world.profile[index])
        capacity.estimate(node, world.profile[index])
        protocol.write_heartbeat(world, index, now, 0)
        row.status = membership.DEAD if node.down == 1 else membership.ALIVE
        for other in fleet.members:
            copy_record(world.row[protocol.peer_row(world, other, index)], row)
    for index in fleet.members:
        protocol.aggregate_peers(world, index, now)


@jit
def observe(world: SimTables, network: int, now: float, observations: Any, masks: Any) -> None:
    setting = world.setting[0]
    fleet = _fleet(world, network)
    _survey(world, fleet, now)
    if setting.target_attainment > 0.0:
        demand.rank(fleet)
    for index in range(network * setting.providers, (network + 1) * setting.providers):
        protocol.observe(world, index, now, observations[index], masks[index])
        decide.write_mask(masks[index], fleet, index, now)
        if setting.target_attainment > 0.0:
            write_fleet(observations[index], fleet, index, now)
            write_fleet_mask(masks[index], world.node[index], decide.may_run(fleet, index, now))


@jit
def write_rewards(world: SimTables, network: int, rewards: Any) -> None:
    """Under a target, replace the rewards by costs in minutes of an average engine, so that all fleets have the same scale."""
    fleet = _fleet(world, network)
    step_s = world.setting[0].ticks * world.setting[0].tick_s
    miss_minutes = demand.miss_worth(fleet.demand, fleet.limits) * fleet.demand.request_s / 60.0
    for index in fleet.members:
        node, driver, terms = world.node[index], world.driver[index], world.reward_terms[index]
        minutes = world.dollars[index] / max(60.0 * driver.dollars_per_s, 1e-12)
        terms.attained = terms.wealth = terms.energy = terms.latency = world.latency_penalty[index] = 0.0
        terms.missed = -world.setting[0].slo_missed * min(miss_minutes * driver.avoidable_misses, MOST_MISS_MINUTES * step_s / 60.0)
        terms.gpu = -node.price * minutes - START_MINUTES * (node.starts - driver.starts_mark)
        driver.starts_mark, driver.avoidable_misses = node.starts, 0
        rewards[index] = terms.missed + terms.gpu
