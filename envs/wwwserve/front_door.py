"""A network as one node: all requests enter by one front door, and the providers are the node's engines.

This drives the rules of market/placement.py, guard.py and fleet.py in the order of live_bridge/scheduler/placement.py. As there,
an engine treats the requests that it holds as its own.
"""

import math
from typing import Any

from wwwserve.envs.sessions import remember_host
from wwwserve.envs.state import SimRequest, SimTables
from wwwserve.envs.workload import set_wake
from wwwserve.market import capacity, engine_model, fleet, guard, membership, placement, power, protocol, provider
from wwwserve.market.action import LEVELS, TIERS
from wwwserve.market.jit import jit
from wwwserve.market.observation import write_fleet, write_fleet_mask
from wwwserve.market.queues import NEVER, NONE, drop_queue
from wwwserve.market.tables import copy_record

START_MINUTES = 3.0
"""What a start costs in the reward beside its time, in minutes of an average engine: it wears, and loses the caches."""
MOST_MISS_MINUTES = 80.0
"""That the misses of an engine's users cost per minute, so that a few overloads do not drown all other rewards."""


@jit
def _engines(world: SimTables, network: int) -> tuple[int, int]:
    first = network * world.setting[0].providers
    return first, first + world.net[network].present


@jit
def open_front_door(world: SimTables, network: int) -> None:
    """Begin an episode, whose weight of a dollar says how far off the worth of a miss is at first."""
    setting = world.setting[0]
    first, last = _engines(world, network)
    copy_record(world.fleet[network], world.empty_fleet[0])
    world.fleet[network].caution = math.log2(setting.gpu_cost / world.net[network].gpu_cost) if setting.gpu_cost > 0.0 else 0.0
    world.net[network].recent_misses = 0
    total = 0.0
    for index in range(first, last):
        total += world.driver[index].dollars_per_s
    for index in range(first, last):
        node, driver = world.node[index], world.driver[index]
        node.price = driver.dollars_per_s * (last - first) / total if total > 0.0 else 1.0
        node.cost_per_s = node.price / setting.miss_worth_s
        node.down = int(node.online == 0 or world.profile[index].max_num_seqs == 0)
        driver.gossip_next_s, driver.starts_mark, driver.avoidable_misses = NEVER, 0, 0
        set_wake(world, index)


# -- requests


@jit
def _choose(world: SimTables, network: int, request: SimRequest, now: float) -> int:
    first, last = _engines(world, network)
    readiest, count = placement.IS_DOWN + 1, 0
    for index in range(first, last):
        readiness = placement.readiness(world.node[index])
        if readiness < readiest:
            readiest, count = readiness, 0
        count += readiness == readiest
    best, least = NONE, (math.inf, math.inf)
    for index in range(first, last):
        node = world.node[index]
        if placement.readiness(node) == readiest:
            bid = node.token_cost, 0.0
            if count > 1 and readiest < placement.IS_RELEASED:
                request.moved += index - request.origin
                request.origin = index
                bid = placement.bid(world, index, request, provider.up_to(node.tier_running, TIERS - 1) > 0, now)
            if best == NONE or bid < least:
                best, least = index, bid
    return best


@jit
def _hand_to(world: SimTables, host: int, index: int, now: float) -> None:
    request = world.request[index]
    request.moved += host - request.origin
    request.origin = request.executor = host
    remember_host(world, request, host)
    protocol.enqueue(world, host, index, now, 1)
    set_wake(world, host)


@jit
def receive(world: SimTables, origin: int, index: int, now: float) -> None:
    network, request = world.node[origin].network, world.request[index]
    capacity.record_shape(world.node[origin], request)
    fleet.record_arrival(world.fleet[network], request)
    _hand_to(world, _choose(world, network, request, now), index, now)


@jit
def record_end(world: SimTables, request: SimRequest, now: float) -> None:
    """Count a request that was answered or given up."""
    setting, network = world.setting[0], world.node[request.origin].network
    if setting.target_attainment > 0.0:
        fleet.record_outcome(world.fleet[network], setting, request.arrival_s, request.missed == 1)
        if request.missed == 1 and fleet.was_saving(world.fleet[network], request.arrival_s):
            world.driver[request.origin - request.moved].avoidable_misses += 1
    if guard.record_outcome(world.net[network], setting, request.missed == 1):
        first, last = _engines(world, network)
        for index in range(first, last):
            guard.commit(world.node[index], now, setting.all_on_s)


@jit
def _evacuate(world: SimTables, host: int, now: float) -> None:
    """Move the queue of an engine that cannot work to readier ones."""
    node = world.node[host]
    first, last = _engines(world, node.network)
    for other in range(first, last):
        while node.queue_head != NONE and placement.readiness(world.node[other]) < placement.readiness(node):
            index = node.queue_head
            drop_queue(world, host, index, NONE)
            _hand_to(world, _choose(world, node.network, world.request[index], now), index, now)


@jit
def _has_room(world: SimTables, host: int) -> bool:
    return world.node[host].queued == 0 and world.engine[host].waiting == 0


@jit
def steal(world: SimTables, host: int, now: float) -> None:
    """Let an engine with room and no queue take waiting requests from the longest queues."""
    node = world.node[host]
    first, last = _engines(world, node.network)
    visited = (math.inf, 0)
    while _has_room(world, host) and placement.readiness(node) == placement.IS_SERVING:
        longest = (0.0, 0)
        for other in range(first, last):
            place = (float(world.node[other].queued), -other)
            if longest < place < visited:
                longest = place
        if longest[0] == 0.0:
            return
        visited, other = longest, -longest[1]
        previous, index, passed = NONE, world.node[other].queue_head, 0
        while index != NONE and passed < protocol.REVIEWED and _has_room(world, host):
            following = world.request[index].next
            if placement.leaves_to_others(node, world.request[index].tier):
                previous = index
                passed += 1
            else:
                drop_queue(world, other, index, previous)
                _hand_to(world, host, index, now)
            index = following


# -- engines


@jit
def _start(world: SimTables, index: int, now: float) -> bool:
    if index != NONE:
        guard.start(world.node[index], now)
    return index != NONE


@jit
def tick(world: SimTables, network: int, now: float) -> None:
    """Measure the demand, start the engines that the limits ask for, and move waiting requests."""
    setting, demand, nodes = world.setting[0], world.fleet[network], world.node
    first, last = _engines(world, network)
    fading = math.exp(-setting.tick_s / placement.EXPERIENCE_S)
    for index in range(first, last):
        engine_model.advance(world.engine[index], world.profile[index], world.request, now)
        nodes[index].experience *= fading
        if nodes[index].queue_head != NONE and world.request[nodes[index].queue_head].arrival_s <= now - setting.tick_s:
            _start(world, guard.next_for_queue(nodes, first, last), now)
    if setting.target_attainment > 0.0:
        fleet.tick(world, first, last, demand, setting, setting.tick_s, now)
        while _start(world, fleet.next_for_floor(nodes, first, last, demand, setting), now):
            pass
        _start(world, fleet.next_for_exchange(world, first, last, demand, setting, now), now)
    while _start(world, guard.next_for_minimum(nodes, first, last, setting), now):
        pass
    move_waiting(world, network, now)


@jit
def move_waiting(world: SimTables, network: int, now: float) -> None:
    """Move waiting requests to engines that can run them sooner."""
    first, last = _engines(world, network)
    queued = 0
    for index in range(first, last):
        node = world.node[index]
        queued += node.queued
        if node.queued > 0 and placement.readiness(node) >= placement.IS_STARTING:
            _evacuate(world, index, now)
            if node.queued > 0 and node.power == provider.RELEASED:
                guard.start(node, now)
    if queued > 0:
        for index in range(first, last):
            steal(world, index, now)


@jit
def _may_release(world: SimTables, index: int, now: float) -> bool:
    setting, network = world.setting[0], world.node[index].network
    first, last = _engines(world, network)
    if guard.is_held(world.node[index], setting, now) or not guard.is_spare(world.node, first, last, index, setting):
        return False
    return fleet.keeps_floor(world.node, first, last, index, world.fleet[network], setting)


@jit
def apply_actions(world: SimTables, network: int, actions: Any, now: float) -> None:
    """Put a decision in force, and of its releases those that the limits permit."""
    setting = world.setting[0]
    first, last = _engines(world, network)
    for index in range(first, last):
        level = actions[index, 2]
        is_release = level == power.RELEASE and world.node[index].releasable == 1 and world.node[index].withdrawn == 0
        protocol.apply_action(world, index, actions[index, 0], actions[index, 1], level + is_release, now)
    visited = (math.inf, 0)
    while True:
        highest = (-1.0, 0)
        for index in range(first, last):
            row = world.row[protocol.peer_row(world, index, index)]
            place = (fleet.release_priority(world.node[index], row, setting), -index)
            if actions[index, 2] == power.RELEASE and world.node[index].withdrawn == 0 and highest < place < visited:
                highest = place
        if highest[0] < 0.0:
            return
        visited, index = highest, -highest[1]
        if _may_release(world, index, now):
            protocol.apply_action(world, index, actions[index, 0], actions[index, 1], power.RELEASE, now)


@jit
def _survey(world: SimTables, first: int, last: int, now: float) -> None:
    """Let each engine know the others without gossip."""
    for index in range(first, last):
        node, row = world.node[index], world.row[protocol.peer_row(world, index, index)]
        provider.estimate_capacity(node, world.profile[index])
        capacity.estimate(node, world.profile[index])
        protocol.write_heartbeat(world, index, now, 0)
        row.status = membership.DEAD if node.down == 1 else membership.ALIVE
        for other in range(first, last):
            copy_record(world.row[protocol.peer_row(world, other, index)], row)
    for index in range(first, last):
        protocol.aggregate_peers(world, index, now)


@jit
def observe(world: SimTables, network: int, now: float, observations: Any, masks: Any) -> None:
    setting, demand = world.setting[0], world.fleet[network]
    first, last = _engines(world, network)
    _survey(world, first, last, now)
    if setting.target_attainment > 0.0:
        fleet.rank(world, first, last, demand, setting)
    for index in range(first, first + setting.providers):
        node = world.node[index]
        protocol.observe(world, index, now, observations[index], masks[index])
        if node.online == 1 and node.withdrawn == 0 and not _may_release(world, index, now):
            masks[index, 2 * LEVELS + power.RELEASE] = 0
        if setting.target_attainment > 0.0:
            write_fleet(observations[index], world, first, last, index, demand, setting, now)
            write_fleet_mask(masks[index], node, fleet.may_start(node, demand))


@jit
def write_rewards(world: SimTables, network: int, rewards: Any) -> None:
    """Under a target, replace the rewards by costs in minutes of an average engine, so that all fleets have the same scale."""
    demand = world.fleet[network]
    first, last = _engines(world, network)
    step_s = world.setting[0].ticks * world.setting[0].tick_s
    miss_minutes = fleet.miss_worth(demand, world.setting[0]) * demand.request_s / 60.0
    for index in range(first, last):
        node, driver, terms = world.node[index], world.driver[index], world.reward_terms[index]
        minutes = world.dollars[index] / max(60.0 * driver.dollars_per_s, 1e-12)
        terms.attained = terms.wealth = terms.energy = terms.latency = world.latency_penalty[index] = 0.0
        terms.missed = -world.setting[0].slo_missed * min(miss_minutes * driver.avoidable_misses, MOST_MISS_MINUTES * step_s / 60.0)
        terms.gpu = -node.price * minutes - START_MINUTES * (node.starts - driver.starts_mark)
        driver.starts_mark, driver.avoidable_misses = node.starts, 0
        rewards[index] = terms.missed + terms.gpu
