"""One owner's engines under a target for attainment: their demand, the worth of a miss, and the capacity that must run.

Loads and capacities are shares of the goodput of all its engines, so that they mean the same in any fleet.
A miss is worth a multiple of what a request costs to serve, which a slow feedback loop adjusts to the measured attainment.
"""

import math
from collections.abc import Sequence

from wwwserve.market import capacity, pricing
from wwwserve.market.action import TIERS
from wwwserve.market.autoscaler import forecast, state
from wwwserve.market.autoscaler.state import HOUR_S, MINUTES, RECENT_MINUTES, FleetDemand, FleetState, Limits
from wwwserve.market.decoding import BLOCK_TOKENS
from wwwserve.market.engine_model import decode_s, prefill_s
from wwwserve.market.jit import jit
from wwwserve.market.membership import ALIVE, Member, serves
from wwwserve.market.profile import EngineProfile
from wwwserve.market.provider import RELEASED, STARTING, Provider, up_to
from wwwserve.market.queues import NONE, Request

TARGET_ATTAINMENT = 0.99
FLOOR_HEADROOM = 1.2
"""Defaults of nodes and scenarios. The floor is this multiple of the peak load of the last RECENT_MINUTES."""
FAST_S, SLOW_S = 60.0, 300.0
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
MAX_CAUTION_TO_BUY = 1.0
"""Peers count as capacity until misses have doubled their worth: what they publish is not verified."""
_FULL = 0.99
"""KV usage from which a peer has no room."""
NO_DEMAND_TPS = 0.001


# -- demand


@jit
def record_arrival(demand: FleetDemand, request: Request) -> None:
    capacity.record_shape(demand, request)
    demand.arrivals[request.tier] += 1
    demand.idle_s = 0.0
    if request.ttft_slo_s > 0.0:
        demand.ttft_s = request.ttft_slo_s


@jit
def has_demand(demand: FleetDemand, within_s: float) -> bool:
    return up_to(demand.shape_count, TIERS - 1) > 0 and demand.idle_s < within_s


@jit
def is_in_use(demand: FleetDemand) -> bool:
    return has_demand(demand, 60.0 * RECENT_MINUTES)


@jit
def _mix(demand: FleetDemand, tier: int) -> float:
    """Share of a tier in the recent requests."""
    total: float = up_to(demand.tier_rate, TIERS - 1)
    return demand.tier_rate[tier] / total if total > 0.0 else 0.0


@jit
def _requests_per_s(demand: FleetDemand, profile: EngineProfile, hit_share: float) -> float:
    """The goodput of an engine for the recent mix of requests."""
    each_s = 0.0
    for tier in range(TIERS):
        if demand.shape_count[tier] > 0:
            output = max(demand.shape_output[tier], 1.0)
            cached = max(demand.shape_shared[tier], hit_share * demand.shape_prompt[tier])
            tps = capacity.goodput_tps(profile, demand.shape_prompt[tier], cached, output, demand.shape_budget_s[tier])
            each_s += _mix(demand, tier) * output / max(tps, 1e-9)
    return 1.0 / each_s if each_s > 0.0 else 1.0


@jit
def _share_out(fleet: FleetState) -> float:
    """Write each engine's share of the goodput; returns the requests per s of all."""
    total, count = 0.0, 0
    for index in fleet.members:
        node = fleet.node[index]
        node.share = 0.0 if node.down == 1 else _requests_per_s(fleet.demand, fleet.profile[index], node.hit_share)
        total += node.share
        count += 1 - node.down
    total = max(total, 1e-9)
    for index in fleet.members:
        fleet.node[index].share /= total
    fleet.demand.request_s = max(count, 1) / total
    return total


@jit
def _measure_fill(fleet: FleetState, weight: float) -> None:
    demand = fleet.demand
    requests = places = tokens = held = conversations = 0.0
    for index in fleet.members:
        node, engine, profile = fleet.node[index], fleet.engine[index], fleet.profile[index]
        if node.down == 0:
            requests += node.queued + up_to(node.tier_running, TIERS - 1)
            tokens += engine.kv_tokens + engine.waiting_prompt + up_to(node.tier_queued_prompt, TIERS - 1)
            places += profile.max_num_seqs
            held += BLOCK_TOKENS * profile.kv_blocks
    for tier in range(TIERS):
        conversations += 60.0 * demand.tier_rate[tier] * demand.shape_shared[tier]
    demand.fill += weight * (max(requests / max(places, 1.0), tokens / max(held, 1.0)) - demand.fill)
    demand.context = conversations / max(held, 1.0)


@jit
def _record_peaks(demand: FleetDemand) -> None:
    """The first minute counts only while it lasts: its averages rest on few requests, and on assumed answer lengths."""
    minute = int(demand.age_s / 60.0)
    if demand.minute == 0:
        demand.minute_loads[0] = demand.minute_fills[0] = 0.0
    for passed in range(max(demand.minute, minute - MINUTES) + 1, minute + 1):
        demand.minute_loads[passed % MINUTES] = demand.minute_fills[passed % MINUTES] = 0.0
    demand.minute = minute
    demand.minute_loads[minute % MINUTES] = max(demand.minute_loads[minute % MINUTES], demand.load)
    demand.minute_fills[minute % MINUTES] = max(demand.minute_fills[minute % MINUTES], demand.fill)
    demand.recent_peak = demand.long_peak = demand.fill_peak = 0.0
    for age in range(MINUTES):
        slot = (minute + MINUTES - age) % MINUTES
        demand.long_peak = max(demand.long_peak, demand.minute_loads[slot])
        if age < RECENT_MINUTES:
            demand.recent_peak = demand.long_peak
            demand.fill_peak = max(demand.fill_peak, demand.minute_fills[slot])


@jit
def tick(fleet: FleetState, span_s: float, now: float) -> None:
    """Advance the averages by `span_s`, and tell each engine what its time costs in misses."""
    demand = fleet.demand
    demand.age_s += span_s
    demand.idle_s += span_s
    fast, slow = min(span_s / min(FAST_S, demand.age_s), 1.0), min(span_s / min(SLOW_S, demand.age_s), 1.0)
    rate = up_to(demand.arrivals, TIERS - 1) / span_s
    for tier in range(TIERS):
        demand.tier_rate[tier] += slow * (demand.arrivals[tier] / span_s - demand.tier_rate[tier])
        demand.arrivals[tier] = 0
    load = rate / _share_out(fleet)
    demand.load += fast * (min(load, 100.0) - demand.load)
    demand.slow_load += slow * (min(load, 100.0) - demand.slow_load)
    demand.hourly_rate += min(span_s / min(HOUR_S, demand.age_s), 1.0) * (rate - demand.hourly_rate)
    _measure_fill(fleet, fast)
    _record_peaks(demand)
    demand.excess_misses = max(demand.excess_misses - span_s / 60.0, 0.0)
    if demand.excess_misses == 0.0:
        demand.is_unreachable = 0
    miss_s = miss_worth(demand, fleet.limits) * demand.request_s if is_in_use(demand) else IDLE_WORTH_S
    for index in fleet.members:
        node = fleet.node[index]
        if not fleet.is_provider:
            node.cost_per_s = node.price / miss_s
        if node.down == 0 and not state.is_serving(node):
            demand.saving_s = now + 2.0 * span_s  # beyond the next tick: a request may come and go before it


# -- the target


@jit
def _allowed_misses(limits: Limits) -> float:
    return max(1.0 - limits.target_attainment, 1e-4)


@jit
def miss_worth(demand: FleetDemand, limits: Limits) -> float:
    """In requests. At first, the misses that the loop aims at are together worth as much as all requests cost."""
    return math.pow(2.0, demand.caution) / (_AIM * _allowed_misses(limits))


@jit
def margin(demand: FleetDemand, limits: Limits) -> float:
    """Factor on the capacity to run, which follows the worth of a miss."""
    return math.pow(miss_worth(demand, limits) / USUAL_WORTH, _MARGIN_EXPONENT)


@jit
def was_saving(demand: FleetDemand, arrival_s: float) -> bool:
    """Whether an engine has not been serving since a request arrived. Otherwise more engines would not have prevented its miss."""
    return arrival_s <= demand.saving_s


@jit
def record_outcome(demand: FleetDemand, limits: Limits, arrival_s: float, missed: bool) -> None:
    """Run the feedback loop: an hour in which misses exceed the aim by the allowed share doubles their worth.

    A miss while all engines were serving counts only as a sign that the target is out of reach.
    """
    allowed = _allowed_misses(limits)
    demand.miss_share += (missed - demand.miss_share) / max(SLOW_S * up_to(demand.tier_rate, TIERS - 1), 20.0)
    if not was_saving(demand, arrival_s):
        demand.excess_misses = min(max(demand.excess_misses + missed - allowed, 0.0), 2.0 * _EXCESS_MISSES)
        if demand.excess_misses >= _EXCESS_MISSES:
            demand.is_unreachable = 1
        if missed:
            return
    step = (missed - _AIM * allowed) / max(allowed * HOUR_S * demand.hourly_rate, 2.0)
    demand.caution = min(max(demand.caution + step, CAUTION_RANGE[0]), CAUTION_RANGE[1])


# -- the capacity that must run


def sellers_among(peers: Sequence[Member], model: int) -> list[Member]:
    return [row for row in peers if row.status == ALIVE and not row.withdrawn and row.usage < _FULL and serves(row.model, model)]


def peers_share(fleet: FleetState, sellers: Sequence[Member]) -> float:
    """The capacity of the peers that take a fleet's tiers, over its own. Their load is not deducted: it includes the fleet's."""
    own_tps = sum(fleet.node[index].capacity_tps for index in fleet.members if fleet.node[index].down == 0)
    tiers = [tier for tier in range(TIERS) if fleet.demand.tier_rate[tier] > pricing.IDLE_RATE or fleet.demand.arrivals[tier]]
    is_covered = all(any(row.hosts[tier] for row in sellers) for tier in tiers)
    if not own_tps or not is_covered or fleet.demand.caution >= MAX_CAUTION_TO_BUY:
        return 0.0
    return sum(row.capacity_tps for row in sellers if any(row.hosts[tier] for tier in tiers)) / own_tps


@jit
def floor(fleet: FleetState) -> float:
    """The share of the goodput below which no policy can go."""
    demand = fleet.demand
    if not state.has_floor(fleet) or not is_in_use(demand):
        return 0.0
    needed = fleet.limits.floor_headroom * margin(demand, fleet.limits) * demand.recent_peak
    return math.inf if demand.is_unreachable == 1 else needed - demand.peers_share


@jit
def has_no_demand(fleet: FleetState, node: Provider) -> bool:
    """Under a target, no policy starts an engine without demand. A provider's has seen no idle market, and keeps none either."""
    if fleet.limits.target_attainment == 0.0:
        return False
    if node.target > 0.0:
        return forecast.is_idle(node)
    if fleet.is_provider and up_to(node.market_demand, TIERS - 1) > NO_DEMAND_TPS:
        return False
    if node.withdrawn == 1:
        return not is_in_use(fleet.demand)
    return fleet.is_provider and fleet.demand.idle_s >= 60.0 * RECENT_MINUTES


@jit
def keeps_floor(fleet: FleetState, index: int) -> bool:
    """Whether the other serving engines cover the floor."""
    others = 0.0
    for other in fleet.members:
        if other != index and state.is_serving(fleet.node[other]):
            others += fleet.node[other].share
    return others >= floor(fleet)


@jit
def committed_share(fleet: FleetState) -> float:
    total = 0.0
    for index in fleet.members:
        if state.is_committed(fleet.node[index]):
            total += fleet.node[index].share
    return total


@jit
def tightness(demand: FleetDemand, profile: EngineProfile) -> tuple[float, float]:
    """Shares of its objectives that a typical uncached request takes on an idle engine: for decoding, and for the prefill."""
    whole = first_token = 0.0
    for tier in range(TIERS):
        if _mix(demand, tier) > 0.01:
            prompt, output = demand.shape_prompt[tier], demand.shape_output[tier]
            whole = max(whole, output * decode_s(profile, 1.0, prompt) / max(demand.shape_budget_s[tier], 1e-3))
            first_token = max(
                first_token, prefill_s(profile, 0.0, prompt) / (demand.ttft_s or max(demand.shape_budget_s[tier], 1e-3))
            )
    return whole, first_token


@jit
def cheapest_sufficient(fleet: FleetState) -> int:
    """The engine of the lowest price that easily serves the long peak alone, or NONE. Slow starts need more room."""
    demand = fleet.demand
    best = NONE
    for index in fleet.members:
        node = fleet.node[index]
        needed = (3.0 + node.start_s / 100.0) * margin(demand, fleet.limits) * max(demand.long_peak, demand.context / 4.0)
        is_cheaper = best == NONE or (node.price, node.withdrawn) < (fleet.node[best].price, fleet.node[best].withdrawn)
        if node.down == 0 and node.share >= needed and is_cheaper and max(tightness(demand, fleet.profile[index])) < 0.6:
            best = index
    return best


@jit
def _place(node: Provider, index: int, sufficient: int) -> tuple[int, float, int]:
    stage = node.releasable + (node.power == STARTING)  # first those that cannot be released
    if node.withdrawn == 1:
        stage = 3 + (node.power == RELEASED)
    return stage, 0.0 if index == sufficient else state.token_price(node), index


@jit
def rank(fleet: FleetState) -> None:
    """Write the goodput ahead of each engine in the merit order: those that run, then the others, each by the cost of work."""
    sufficient = cheapest_sufficient(fleet)
    for index in fleet.members:
        node = fleet.node[index]
        node.ahead = 0.0
        for other in fleet.members:
            if _place(fleet.node[other], other, sufficient) < _place(node, index, sufficient):
                node.ahead += fleet.node[other].share
