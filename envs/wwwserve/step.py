"""One control step of a network: apply the agents' actions, let time pass event by event and tick by tick, reward, observe."""

from typing import Any

from wwwserve.envs import buyers, front_door
from wwwserve.envs.central import schedule
from wwwserve.envs.membership import gossip_round, join_or_crash, reclaim_lost
from wwwserve.envs.requests import expire_deadlines, fail_request, open_request
from wwwserve.envs.reset import reset_network
from wwwserve.envs.reward import write_rewards
from wwwserve.envs.sessions import NEXT_TURN, recall_host
from wwwserve.envs.state import MARKET_DISPATCH, SimTables
from wwwserve.envs.transport import deliver, run_engine
from wwwserve.envs.workload import draw_request, next_arrival_s, set_wake
from wwwserve.market import capacity, ledger, power, protocol, provider
from wwwserve.market.action import LEVELS, MASK_SIZE
from wwwserve.market.autoscaler import decide
from wwwserve.market.jit import jit
from wwwserve.market.queues import NONE, USER, alloc_request, pop_message

CARELESS_LEVELS = (2, 4)
"""Levels of accept that host the tier of the level before them, and answer with little effort, where a scenario allows it."""
PARTS = 4
"""Parts of a reward: attained, missed, change of wealth, tokens executed."""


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
def _first_awake(wake, first, providers):
    """The provider with the earliest event."""
    best = first
    soonest = wake[first]
    for g in range(first + 1, first + providers):
        when = wake[g]
        best = g if when < soonest else best
        soonest = min(when, soonest)
    return best


@jit
def _run_until(w, n, until):
    """Handle all events of network n before `until` (s), in order of time."""
    setting = w.setting[0]
    first = n * setting.providers
    net = w.net[n]
    while True:
        g = _first_awake(w.wake, first, net.present)
        soonest = w.wake[g]
        if net.events > 0 and w.event[n * setting.events].time_s <= soonest:
            if w.event[n * setting.events].time_s >= until:
                return
            g = _on_message(w, n)
        elif soonest < until:
            _on_wake(w, g)
        else:
            return
        set_wake(w, g)


@jit
def _before_tick(w: SimTables, g: int, now: float) -> None:
    """Update the rules, the engine's state and the stake of provider g before a tick, and pay for its engine, if it is online."""
    account = w.account[g]
    ledger.release_unbonded(account, now)
    if w.node[g].online == 0:
        return
    node, driver, tick_s = w.node[g], w.driver[g], w.setting[0].tick_s
    was_starting = node.power == provider.STARTING
    if node.target > 0.0:
        decide.keep_reserve(front_door.fleet_of(w, node.network, range(g, g + 1)), g, now)
    if node.releasable == 1:
        power.update(node, w.engine[g], now)
    change = protocol.before_tick(w, g, now, tick_s)
    if was_starting and node.power != provider.STARTING:
        decide.keep_after_start(node, w.setting[0], now)
        run_engine(w, g, now)
        set_wake(w, g)
    driver.always_on_dollars += tick_s * driver.dollars_per_s
    if node.power != provider.RELEASED:
        driver.dollars += tick_s * driver.dollars_per_s
    if change > 0:
        ledger.stake(account, change)
    else:
        ledger.unstake(account, -change, now + w.terms[0].unbonding_period_s)


@jit
def _after_tick(w, g, now):
    """Update the deadlines, averages and waiting requests of provider g after a tick."""
    setting = w.setting[0]
    expire_deadlines(w, g, now)
    provider.tick(w.node[g], setting.tick_s)
    if w.node[g].online == 0:
        reclaim_lost(w, g, now)
    if setting.front_door == 1:
        if w.node[g].queued > 0:
            run_engine(w, g, now)
    elif setting.dispatch == MARKET_DISPATCH and protocol.review_queue(w, g, now):
        run_engine(w, g, now)
    set_wake(w, g)


@jit
def _observe(w, n, now, observations, masks):
    """Write the observations and action masks of network n."""
    providers = w.setting[0].providers
    if w.setting[0].front_door == 1:
        front_door.observe(w, n, now, observations, masks)
        return
    for g in range(n * providers, (n + 1) * providers):
        protocol.observe(w, g, now, observations[g], masks[g])
        decide.write_mask(masks[g], front_door.fleet_of(w, n, range(g, g + 1)), g, now)


@jit
def _apply_actions(world: SimTables, network: int, actions: Any, now: float) -> None:
    setting = world.setting[0]
    for index in range(network * setting.providers, (network + 1) * setting.providers):
        world.latency[index] = 0.0
        accept = actions[index, 0]
        if setting.low_effort == 1:
            world.driver[index].careless = 1 if accept in CARELESS_LEVELS else 0
            accept -= world.driver[index].careless
        if setting.front_door == 0:
            alone = front_door.fleet_of(world, network, range(index, index + 1))
            decide.decide(alone, index, decide.proposal_of(actions[index, 2]), now)
            price = actions[index, 3] if actions.shape[1] > 3 else NONE
            protocol.apply_action(world, index, accept, actions[index, 1], actions[index, 2], now, price)
    if setting.front_door == 1:
        front_door.apply_actions(world, network, actions, now)


@jit
def step_network(
    w: SimTables, n: int, actions: Any, observations: Any, masks: Any, rewards: Any, parts: Any, truncated: Any, final: Any
) -> None:
    """Advance network n by one control step; a network at its end is reset when the setting says so.

    actions       (networks * providers, heads) int64 levels
    observations  (networks * providers, OBSERVATION_SIZE) float32, written
    masks         (networks * providers, levels of all heads) int8, written
    rewards       (networks * providers,) float64, written
    parts         (networks * providers, 4) float64, written
    truncated     (networks,) bool, written
    final         like observations; written where an episode ends
    """
    setting = w.setting[0]
    net = w.net[n]
    first = n * setting.providers
    last = first + (net.present if setting.front_door == 1 else setting.providers)
    first_tick = net.step * setting.ticks
    _apply_actions(w, n, actions, first_tick * setting.tick_s)
    for tick in range(first_tick, first_tick + setting.ticks):
        for g in range(first, last):
            _before_tick(w, g, tick * setting.tick_s)
        if setting.front_door == 1:
            front_door.move_waiting(w, n, tick * setting.tick_s)
        _run_until(w, n, (tick + 1) * setting.tick_s)
        for g in range(first, last):
            _after_tick(w, g, (tick + 1) * setting.tick_s)
        if setting.front_door == 1:
            front_door.tick(w, n, (tick + 1) * setting.tick_s)
    until = (first_tick + setting.ticks) * setting.tick_s
    write_rewards(w, n, until, rewards, parts)
    if setting.front_door == 1 and setting.target_attainment > 0.0:
        front_door.write_rewards(w, n, rewards)
    net.step += 1
    truncated[n] = net.step >= net.end_step
    if truncated[n] and setting.autoreset == 1:
        _observe(w, n, until, final, masks)
        reset_network(w, n)
        until = 0.0
    _observe(w, n, until, observations, masks)


@jit
def step_networks(w, first, last, actions, observations, masks, rewards, parts, truncated, final):
    """Advance networks first .. last - 1 by one control step; arrays as in `step_network`."""
    for n in range(first, last):
        step_network(w, n, actions, observations, masks, rewards, parts, truncated, final)


@jit
def reset_networks(w, first, last, observations, masks):
    """Start new episodes in networks first .. last - 1."""
    for n in range(first, last):
        reset_network(w, n)
        _observe(w, n, 0.0, observations, masks)


@jit
def _level_exists(masks: Any, head: int, level: int) -> bool:
    count: int = LEVELS if head * LEVELS < MASK_SIZE else masks.shape[1] - MASK_SIZE
    return 0 <= level < count


@jit
def replace_masked(masks: Any, actions: Any, replaced: Any) -> None:
    """Do what `spaces.noop_where_masked` does in place, and write for each row whether it has changed."""
    for row in range(actions.shape[0]):
        replaced[row] = False
        for head in range(actions.shape[1]):
            if _level_exists(masks, head, actions[row, head]) and masks[row, head * LEVELS + actions[row, head]] == 0:
                level = 0
                while _level_exists(masks, head, level) and masks[row, head * LEVELS + level] == 0:
                    level += 1
                actions[row, head] = level
                replaced[row] = True


@jit
def first_illegal_action(masks: Any, actions: Any) -> int:
    """Index of the first row whose action is out of range or masked, -1 when there is none."""
    for g in range(actions.shape[0]):
        for head in range(actions.shape[1]):
            level = actions[g, head]
            if not _level_exists(masks, head, level) or masks[g, head * LEVELS + level] == 0:
                return g
    return -1
