"""The event loop that markets and fleets share: arrivals, messages, engines, gossip and churn, in order of time."""

from wwwserve.envs.demand.sessions import NEXT_TURN, recall_host
from wwwserve.envs.demand.workload import draw_request, next_arrival_s
from wwwserve.envs.sim import buyers, front_door
from wwwserve.envs.sim.central import schedule
from wwwserve.envs.sim.membership import gossip_round, join_or_crash, reclaim_lost
from wwwserve.envs.sim.requests import expire_deadlines, fail_request, open_request
from wwwserve.envs.sim.state import MARKET_DISPATCH, SimTables
from wwwserve.envs.sim.transport import deliver, run_engine
from wwwserve.envs.sim.wake import first_awake, rank_all, set_wake
from wwwserve.market import capacity, ledger, power, protocol, provider
from wwwserve.market.autoscaler import decide
from wwwserve.market.jit import jit
from wwwserve.market.queues import NONE, USER, alloc_request, pop_message

CARELESS_LEVELS = (2, 4)
"""Levels of accept that host the tier of the level before them, and answer with little effort, where a scenario allows it."""


@jit
def providers_of(world: SimTables, network: int) -> range:
    count = world.setting[0].providers
    return range(network * count, (network + 1) * count)


@jit
def time_of(world: SimTables, network: int) -> float:
    """The time of a network between two steps, in seconds since its episode began."""
    return world.net[network].step * world.setting[0].ticks * world.setting[0].tick_s


@jit
def begin_step(world: SimTables, index: int, accept: int) -> int:
    """Clear a provider's latency and set its effort; returns the level of accept that selects its tiers."""
    world.latency[index] = 0.0
    if world.setting[0].low_effort == 0:
        return accept
    world.driver[index].careless = 1 if accept in CARELESS_LEVELS else 0
    return accept - world.driver[index].careless


@jit
def _on_arrival(w: SimTables, g: int, session: int, now: float) -> None:
    """Handle the arrival of an own request at provider g: the next turn of a session, or (0) the next of its arrival process."""
    n = w.node[g].network
    net = w.net[n]
    if net.free_head == NONE:  # the free slots are those at the table's end that no request has used yet
        net.free_head = (n + 1) * w.setting[0].requests - net.free
        w.request[net.free_head].next = NONE
    r = alloc_request(w, n, 0)
    request = w.request[r]
    request.kind = USER
    request.origin = g
    request.executor = g
    request.session = session
    draw_request(w, g, request, now)
    recall_host(w, request)
    request.buyer = 1 if buyers.is_buyer(w, g) else 0
    if request.buyer == 0:
        provider.record_arrival(w.node[g], request.prompt_tokens, request.forecast_tokens, request.tier)
    open_request(w, g, r, now)
    if net.free == 0:
        # The last slot stays free: a request that would take it is refused, which counts as a failure.
        fail_request(w, r)
    elif request.buyer == 1:
        buyers.shop(w, r, now)
    elif w.setting[0].front_door == 1:
        front_door.receive(w, g, r, now)
    elif w.setting[0].dispatch == MARKET_DISPATCH:
        protocol.receive_request(w, g, r, now)
    else:
        capacity.record_shape(w.node[g], request)
        schedule(w, g, r, now)


@jit
def _on_message(world: SimTables, network: int) -> int:
    """Handle the earliest message of a network; returns the provider that got it. A session ends if its provider is offline."""
    message = world.event[network * world.setting[0].events]
    if message.kind != NEXT_TURN:
        return int(deliver(world, network))
    origin, session, now = message.peer, message.request, message.time_s
    pop_message(world, network)
    if world.node[origin].online == 1:
        _on_arrival(world, origin, session, now)
    return origin


@jit
def _on_wake(w, g):
    """Handle the next event of provider g: engine, arrival, gossip round, or churn."""
    driver = w.driver[g]
    now = w.wake[g]
    if w.node[g].engine_next_s <= now:
        experience = w.node[g].experience
        run_engine(w, g, now)
        if w.node[g].experience > experience:  # behind a front door, it has answered a request
            front_door.steal(w, g, now)
    elif driver.arrival_next_s <= now:
        _on_arrival(w, g, 0, now)
        driver.arrival_next_s = next_arrival_s(w, g, now)
    elif driver.gossip_next_s <= now:
        gossip_round(w, g, now)
    else:
        join_or_crash(w, g, now)


@jit
def run_until(world: SimTables, network: int, until: float) -> None:
    """Handle all events of a network before `until` (s), in order of time."""
    setting, net = world.setting[0], world.net[network]
    earliest_message = network * setting.events
    rank_all(world, network)
    while True:
        index = first_awake(world, network)
        soonest = world.wake[index]
        if net.events > 0 and world.event[earliest_message].time_s <= soonest:
            if world.event[earliest_message].time_s >= until:
                return
            index = _on_message(world, network)
        elif soonest < until:
            _on_wake(world, index)
        else:
            return
        set_wake(world, index)


@jit
def before_tick(world: SimTables, index: int, now: float) -> None:
    """Update the rules, the engine's state and the stake of a provider before a tick, and pay for its engine, if it is online."""
    account = world.account[index]
    ledger.release_unbonded(account, now)
    if world.node[index].online == 0:
        return
    node, driver, tick_s = world.node[index], world.driver[index], world.setting[0].tick_s
    was_starting = node.power == provider.STARTING
    if node.target > 0.0:
        decide.keep_reserve(front_door.fleet_of(world, node.network, range(index, index + 1)), index, now)
    if node.releasable == 1:
        power.update(node, world.engine[index], now)
    change = protocol.before_tick(world, index, now, tick_s)
    if was_starting and node.power != provider.STARTING:
        decide.keep_after_start(node, world.setting[0], now)
        run_engine(world, index, now)
        set_wake(world, index)
    driver.always_on_dollars += tick_s * driver.dollars_per_s
    if node.power != provider.RELEASED:
        driver.dollars += tick_s * driver.dollars_per_s
    if change > 0:
        ledger.stake(account, change)
    else:
        ledger.unstake(account, -change, now + world.terms[0].unbonding_period_s)


@jit
def after_tick(world: SimTables, index: int, now: float) -> None:
    """Update the deadlines and averages of a provider after a tick."""
    expire_deadlines(world, index, now)
    provider.tick(world.node[index], world.setting[0].tick_s)
    if world.node[index].online == 0:
        reclaim_lost(world, index, now)
