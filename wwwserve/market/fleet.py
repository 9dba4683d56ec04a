"""One owner's engines under a target for attainment: their demand, the worth of a miss, and the capacity that must run.

Loads and capacities are shares of the goodput of all engines, `world.node[first:last]`, so that they mean the same in any fleet.
A miss is worth a multiple of what a request costs to serve, which a slow feedback loop adjusts to the measured attainment.
"""

import math
from collections.abc import Sequence
from typing import Annotated, Protocol

from wwwserve.market import capacity, guard
from wwwserve.market.action import TIERS
from wwwserve.market.decoding import BLOCK_TOKENS, Engine
from wwwserve.market.engine_model import decode_s, prefill_s
from wwwserve.market.guard import HOUR_S, Limits
from wwwserve.market.jit import dtype_of, jit
from wwwserve.market.membership import Member
from wwwserve.market.profile import EngineProfile
from wwwserve.market.provider import RELEASED, STARTING, Provider, Shapes, up_to
from wwwserve.market.queues import NONE, Request

TARGET_ATTAINMENT = 0.99
FLOOR_HEADROOM = 1.2
"""Defaults of nodes and scenarios. The floor is this multiple of the peak load of the last RECENT_MINUTES."""
FAST_S, SLOW_S = 60.0, 300.0
RECENT_MINUTES, MINUTES = 10, 30
"""Windows of the peaks."""
USUAL_WORTH = 200.0
"""Of a miss, in requests, at the default target."""
IDLE_WORTH_S = 5.0
"""Of a miss, in s of an average engine, without requests whose cost could be counted."""
CAUTION_RANGE = -2.0, 4.0
"""Doublings by which the feedback loop may change the worth of a miss."""
_AIM = 0.5
"""Share of the allowed misses that the loop steers to: they come in bursts, so that aiming at all would often miss the target."""
_MARGIN_EXPONENT = 0.2
"""Of the worth of a miss in the floor: 32x the worth doubles it."""
_EXCESS_MISSES = 5.0
"""Beyond the allowed ones, with all engines serving, that show a target to be out of reach. One is forgotten each minute."""
_EXCHANGE_SAVING = 0.15
"""Share of its price that exchanging the last running engine must save."""


class Fleet(Shapes):
    age_s: float
    arrivals: Annotated[list[int], TIERS]  # since the last tick
    tier_rate: Annotated[list[float], TIERS]  # requests per s, averaged over SLOW_S
    hourly_rate: float  # requests per s, averaged over an hour
    idle_s: float  # since the last request
    ttft_s: float  # objective of the latest request that had one
    load: float  # averaged over FAST_S
    slow_load: float
    fill: float  # share of all engines' places or KV caches that requests need, averaged over FAST_S
    context: float  # prompt tokens of conversations that arrive in a minute, over all KV caches
    minute: int
    minute_loads: Annotated[list[float], MINUTES]  # the highest `load` of each minute, a ring
    minute_fills: Annotated[list[float], MINUTES]
    recent_peak: float  # of `load`, in RECENT_MINUTES
    long_peak: float  # in MINUTES
    fill_peak: float  # of `fill`, in RECENT_MINUTES
    request_s: float  # time of an average engine that a request takes at full goodput
    caution: float  # doublings of the worth of a miss
    miss_share: float  # averaged over the requests of about SLOW_S
    saving_s: float  # until when an engine was not serving
    excess_misses: float
    is_unreachable: int  # 1: attainment is below the target although all engines serve


FLEET = dtype_of(Fleet)


class Engines(Protocol):
    """The tables of a world that these rules read."""

    node: Sequence[Provider]
    engine: Sequence[Engine]
    profile: Sequence[EngineProfile]


# -- demand


@jit
def record_arrival(fleet: Fleet, request: Request) -> None:
    capacity.record_shape(fleet, request)
    fleet.arrivals[request.tier] += 1
    fleet.idle_s = 0.0
    if request.ttft_slo_s > 0.0:
        fleet.ttft_s = request.ttft_slo_s


@jit
def has_demand(fleet: Fleet, within_s: float) -> bool:
    return up_to(fleet.shape_count, TIERS - 1) > 0 and fleet.idle_s < within_s


@jit
def is_in_use(fleet: Fleet) -> bool:
    return has_demand(fleet, 60.0 * RECENT_MINUTES)


@jit
def may_start(node: Provider, fleet: Fleet) -> bool:
    """Whether a policy may commit an engine: not a withdrawn one without demand."""
    return node.withdrawn == 0 or is_in_use(fleet)


@jit
def _mix(fleet: Fleet, tier: int) -> float:
    """Share of a tier in the recent requests."""
    total: float = up_to(fleet.tier_rate, TIERS - 1)
    return fleet.tier_rate[tier] / total if total > 0.0 else 0.0


@jit
def _requests_per_s(fleet: Fleet, profile: EngineProfile) -> float:
    """The goodput of an engine for the recent mix of requests."""
    each_s = 0.0
    for tier in range(TIERS):
        if fleet.shape_count[tier] > 0:
            output = max(fleet.shape_output[tier], 1.0)
            tps = capacity.goodput_tps(
                profile, fleet.shape_prompt[tier], fleet.shape_shared[tier], output, fleet.shape_budget_s[tier]
            )
            each_s += _mix(fleet, tier) * output / max(tps, 1e-9)
    return 1.0 / each_s if each_s > 0.0 else 1.0


@jit
def _share_out(world: Engines, first: int, last: int, fleet: Fleet) -> float:
    """Write each engine's share of the goodput; returns the requests per s of all."""
    total, count = 0.0, 0
    for index in range(first, last):
        node = world.node[index]
        node.share = 0.0 if node.down == 1 else _requests_per_s(fleet, world.profile[index])
        total += node.share
        count += 1 - node.down
    total = max(total, 1e-9)
    for index in range(first, last):
        world.node[index].share /= total
    fleet.request_s = max(count, 1) / total
    return total


@jit
def _measure_fill(world: Engines, first: int, last: int, fleet: Fleet, weight: float) -> None:
    requests = places = tokens = held = conversations = 0.0
    for index in range(first, last):
        node, engine, profile = world.node[index], world.engine[index], world.profile[index]
        if node.down == 0:
            requests += node.queued + up_to(node.tier_running, TIERS - 1)
            tokens += engine.kv_tokens + engine.waiting_prompt + up_to(node.tier_queued_prompt, TIERS - 1)
            places += profile.max_num_seqs
            held += BLOCK_TOKENS * profile.kv_blocks
    for tier in range(TIERS):
        conversations += 60.0 * fleet.tier_rate[tier] * fleet.shape_shared[tier]
    fleet.fill += weight * (max(requests / max(places, 1.0), tokens / max(held, 1.0)) - fleet.fill)
    fleet.context = conversations / max(held, 1.0)


@jit
def _record_peaks(fleet: Fleet) -> None:
    """The first minute counts only while it lasts: its averages rest on few requests, and on assumed answer lengths."""
    minute = int(fleet.age_s / 60.0)
    if fleet.minute == 0:
        fleet.minute_loads[0] = fleet.minute_fills[0] = 0.0
    for passed in range(max(fleet.minute, minute - MINUTES) + 1, minute + 1):
        fleet.minute_loads[passed % MINUTES] = fleet.minute_fills[passed % MINUTES] = 0.0
    fleet.minute = minute
    fleet.minute_loads[minute % MINUTES] = max(fleet.minute_loads[minute % MINUTES], fleet.load)
    fleet.minute_fills[minute % MINUTES] = max(fleet.minute_fills[minute % MINUTES], fleet.fill)
    fleet.recent_peak = fleet.long_peak = fleet.fill_peak = 0.0
    for age in range(MINUTES):
        slot = (minute + MINUTES - age) % MINUTES
        fleet.long_peak = max(fleet.long_peak, fleet.minute_loads[slot])
        if age < RECENT_MINUTES:
            fleet.recent_peak = fleet.long_peak
            fleet.fill_peak = max(fleet.fill_peak, fleet.minute_fills[slot])


@jit
def tick(world: Engines, first: int, last: int, fleet: Fleet, limits: Limits, span_s: float, now: float) -> None:
    """Advance the averages by `span_s`, and tell each engine what its time costs in misses."""
    fleet.age_s += span_s
    fleet.idle_s += span_s
    fast, slow = min(span_s / min(FAST_S, fleet.age_s), 1.0), min(span_s / min(SLOW_S, fleet.age_s), 1.0)
    rate = up_to(fleet.arrivals, TIERS - 1) / span_s
    for tier in range(TIERS):
        fleet.tier_rate[tier] += slow * (fleet.arrivals[tier] / span_s - fleet.tier_rate[tier])
        fleet.arrivals[tier] = 0
    load = rate / _share_out(world, first, last, fleet)
    fleet.load += fast * (min(load, 100.0) - fleet.load)
    fleet.slow_load += slow * (min(load, 100.0) - fleet.slow_load)
    fleet.hourly_rate += min(span_s / min(HOUR_S, fleet.age_s), 1.0) * (rate - fleet.hourly_rate)
    _measure_fill(world, first, last, fleet, fast)
    _record_peaks(fleet)
    fleet.excess_misses = max(fleet.excess_misses - span_s / 60.0, 0.0)
    if fleet.excess_misses == 0.0:
        fleet.is_unreachable = 0
    miss_s = miss_worth(fleet, limits) * fleet.request_s if is_in_use(fleet) else IDLE_WORTH_S
    for index in range(first, last):
        node = world.node[index]
        node.cost_per_s = node.price / miss_s
        if node.down == 0 and not guard.is_serving(node):
            fleet.saving_s = now + 2.0 * span_s  # beyond the next tick: a request may come and go before it


# -- the target


@jit
def _allowed_misses(limits: Limits) -> float:
    return max(1.0 - limits.target_attainment, 1e-4)


@jit
def miss_worth(fleet: Fleet, limits: Limits) -> float:
    """In requests. At first, the misses that the loop aims at are together worth as much as all requests cost."""
    return math.pow(2.0, fleet.caution) / (_AIM * _allowed_misses(limits))


@jit
def margin(fleet: Fleet, limits: Limits) -> float:
    """Factor on the capacity to run, which follows the worth of a miss."""
    return math.pow(miss_worth(fleet, limits) / USUAL_WORTH, _MARGIN_EXPONENT)


@jit
def was_saving(fleet: Fleet, arrival_s: float) -> bool:
    """Whether an engine has not been serving since a request arrived. Otherwise more engines would not have prevented its miss."""
    return arrival_s <= fleet.saving_s


@jit
def record_outcome(fleet: Fleet, limits: Limits, arrival_s: float, missed: bool) -> None:
    """Run the feedback loop: an hour in which misses exceed the aim by the allowed share doubles their worth.

    A miss while all engines were serving counts only as a sign that the target is out of reach.
    """
    allowed = _allowed_misses(limits)
    fleet.miss_share += (missed - fleet.miss_share) / max(SLOW_S * up_to(fleet.tier_rate, TIERS - 1), 20.0)
    if not was_saving(fleet, arrival_s):
        fleet.excess_misses = min(max(fleet.excess_misses + missed - allowed, 0.0), 2.0 * _EXCESS_MISSES)
        if fleet.excess_misses >= _EXCESS_MISSES:
            fleet.is_unreachable = 1
        if missed:
            return
    step = (missed - _AIM * allowed) / max(allowed * HOUR_S * fleet.hourly_rate, 2.0)
    fleet.caution = min(max(fleet.caution + step, CAUTION_RANGE[0]), CAUTION_RANGE[1])


# -- the capacity that must run


@jit
def floor(fleet: Fleet, limits: Limits) -> float:
    """The share of the goodput below which no policy can go."""
    if limits.target_attainment == 0.0 or not is_in_use(fleet):
        return 0.0
    return math.inf if fleet.is_unreachable == 1 else limits.floor_headroom * margin(fleet, limits) * fleet.recent_peak


@jit
def keeps_floor(nodes: Sequence[Provider], first: int, last: int, index: int, fleet: Fleet, limits: Limits) -> bool:
    """Whether the other serving engines cover the floor."""
    others = 0.0
    for other in range(first, last):
        if other != index and guard.is_serving(nodes[other]):
            others += nodes[other].share
    return others >= floor(fleet, limits)


@jit
def committed_share(nodes: Sequence[Provider], first: int, last: int) -> float:
    total = 0.0
    for index in range(first, last):
        if guard.is_committed(nodes[index]):
            total += nodes[index].share
    return total


@jit
def next_for_floor(nodes: Sequence[Provider], first: int, last: int, fleet: Fleet, limits: Limits) -> int:
    """The engine to start while the committed ones do not cover the floor, or NONE."""
    return guard.next_to_start(nodes, first, last) if committed_share(nodes, first, last) < floor(fleet, limits) else NONE


@jit
def tightness(fleet: Fleet, profile: EngineProfile) -> tuple[float, float]:
    """Shares of its objectives that a typical uncached request takes on an idle engine: for decoding, and for the prefill."""
    whole = first_token = 0.0
    for tier in range(TIERS):
        if _mix(fleet, tier) > 0.01:
            prompt, output = fleet.shape_prompt[tier], fleet.shape_output[tier]
            whole = max(whole, output * decode_s(profile, 1.0, prompt) / max(fleet.shape_budget_s[tier], 1e-3))
            first_token = max(
                first_token, prefill_s(profile, 0.0, prompt) / (fleet.ttft_s or max(fleet.shape_budget_s[tier], 1e-3))
            )
    return whole, first_token


@jit
def cheapest_sufficient(world: Engines, first: int, last: int, fleet: Fleet, limits: Limits) -> int:
    """The engine of the lowest price that easily serves the long peak alone, or NONE. Slow starts need more room."""
    best = NONE
    for index in range(first, last):
        node = world.node[index]
        needed = (3.0 + node.start_s / 100.0) * margin(fleet, limits) * max(fleet.long_peak, fleet.context / 4.0)
        is_cheaper = best == NONE or (node.price, node.withdrawn) < (world.node[best].price, world.node[best].withdrawn)
        if node.down == 0 and node.share >= needed and is_cheaper and max(tightness(fleet, world.profile[index])) < 0.6:
            best = index
    return best


@jit
def next_for_exchange(world: Engines, first: int, last: int, fleet: Fleet, limits: Limits, now: float) -> int:
    """The cheaper engine to start in place of the only committed one, or NONE. It then stands first, and the other is spare."""
    only = NONE
    for index in range(first, last):
        if guard.is_committed(world.node[index]):
            if only != NONE:
                return NONE
            only = index
    if only == NONE or limits.min_running > 1 or not has_demand(fleet, HOUR_S) or guard.is_held(world.node[only], limits, now):
        return NONE
    best = cheapest_sufficient(world, first, last, fleet, limits)
    is_worthwhile = best != NONE and world.node[best].price < (1.0 - _EXCHANGE_SAVING) * world.node[only].price
    return best if is_worthwhile and not guard.has_started(world.node[best], 1, now) else NONE


@jit
def _place(node: Provider, index: int, sufficient: int) -> tuple[int, float, int]:
    stage = node.releasable + (node.power == STARTING)  # first those that cannot be released
    if node.withdrawn == 1:
        stage = 3 + (node.power == RELEASED)
    return stage, 0.0 if index == sufficient else guard.token_price(node), index


@jit
def rank(world: Engines, first: int, last: int, fleet: Fleet, limits: Limits) -> None:
    """Write the goodput ahead of each engine in the merit order: those that run, then the others, each by the cost of work."""
    sufficient = cheapest_sufficient(world, first, last, fleet, limits)
    for index in range(first, last):
        node = world.node[index]
        node.ahead = 0.0
        for other in range(first, last):
            if _place(world.node[other], other, sufficient) < _place(node, index, sufficient):
                node.ahead += world.node[other].share


@jit
def release_priority(node: Provider, row: Member, limits: Limits) -> float:
    """Where not all engines may be released that a policy wants to, the highest go first."""
    return node.ahead if limits.target_attainment > 0.0 else row.token_cost
