"""The reserve: the capacity that a market of providers with a target keeps running, whatever their policies do.

Each provider forecasts the market's demand for the end of its own start, and compares it with the goodput that peers publish.
All see the same merit order, so they agree without messages on who has to run, and on who starts next.
"""

import math
from collections.abc import Sequence

from wwwserve.market.action import ALL_TIERS, TIERS
from wwwserve.market.decoding import BLOCK_TOKENS
from wwwserve.market.jit import jit
from wwwserve.market.membership import ALIVE, Member, serves
from wwwserve.market.profile import EngineProfile
from wwwserve.market.provider import DRAINING, Provider, up_to

HEADROOM = 1.1
"""Default of nodes and scenarios: goodput that runs, over the forecast demand."""
IDLE_S = 600.0
"""Time without a request after which a market needs no engine, unless starts are slow."""
_FAST_S, _SLOW_S = 40.0, 160.0
"""Time constants of the two averages of demand whose difference is its trend."""
_NOISE, _TREND_GAIN, _LAG_S = 1.2, 2.6, 20.0
"""A trend counts beyond this many standard errors, and with this gain, over a start and the lag of the averages."""
_RESIDENT_S = 62.0
"""Time for which a paused conversation should stay in a KV cache."""
_STANDING_SHARE, _SLOW_START_S = 0.42, 300.0
"""No trend foresees a slow start's end, so this share of all goodput runs anyway, and less for faster starts."""
_HYSTERESIS = 1.1
_TIER_COVER = 0.25
"""Share of a tier's demand that the cheapest sellers have to host. The others may specialise."""
_USED_TIER_SHARE = 0.001
_TURN_S, _GOSSIP_S = 80.0, 10.0
"""The merit order is reversed every _TURN_S, and news takes _GOSSIP_S to spread."""
_CAUTION_PER_MINUTE, _CAUTION_S = 3.0, 200.0
"""Doublings of the reserve by a minute, or four requests, in which all miss; and the time constant with which they fade."""
_DISTRUST, _MAX_CAUTION = 2.0, 3.0
"""From the first, a provider counts on no peer: gossiped values are not verified."""
_CAUTIOUS = 0.25
_URGENT_BAND = 1.25
"""A cautious provider hosts all tiers if its own would change with this factor more or less urgent demand."""
_SLOWDOWN, _SLOW_HOLD_S = 1.15, 300.0
"""An engine that proves this much slower than believed casts doubt on all goodput for this long, before any request misses."""


@jit
def is_idle(node: Provider) -> bool:
    return node.market_idle_s >= max(IDLE_S, 4.0 * node.start_s)


@jit
def is_cautious(node: Provider) -> bool:
    """Whether the rules of `always_on` override the policy."""
    return node.caution >= _CAUTIOUS


@jit
def record_outcome(node: Provider, missed: bool) -> None:
    """Raise the reserve for an own request that has missed, and lower it by the share that the target allows."""
    step = _CAUTION_PER_MINUTE * (missed - (1.0 - node.target)) / max(60.0 * node.rate_fast, 4.0)
    node.caution = min(max(node.caution + step, 0.0), _MAX_CAUTION)


@jit
def _record_pace(node: Provider, pace_s: float, now: float) -> None:
    if pace_s > _SLOWDOWN * node.trusted_pace_s:
        if node.trusted_pace_s > 0.0:
            node.slow_until_s = now + _SLOW_HOLD_S
        node.trusted_pace_s = pace_s
    if now < node.slow_until_s:
        node.caution = _MAX_CAUTION


@jit
def _average_demand(node: Provider, span_s: float) -> None:
    demand_tps = up_to(node.market_demand, TIERS - 1)
    has_arrivals = demand_tps > node.latest_tps or demand_tps > max(0.9 * node.fast_tps, 0.01)  # it rises, or it is steady
    node.market_idle_s = 0.0 if has_arrivals else node.market_idle_s + span_s
    node.latest_tps = demand_tps
    node.market_age_s = node.market_age_s + span_s if demand_tps > 0.0 and not is_idle(node) else 0.0
    age_s = max(node.market_age_s - _FAST_S, span_s, 1e-9)  # the published averages begin at 0
    node.fast_tps += min(span_s / min(_FAST_S, age_s), 1.0) * (demand_tps - node.fast_tps)
    node.slow_tps += min(span_s / min(_SLOW_S, 0.5 * age_s), 1.0) * (demand_tps - node.slow_tps)
    node.slow_tps = min(node.slow_tps, 1.05 * node.fast_tps)  # so that a fall does not hide the next rise
    node.caution *= math.exp(-span_s / _CAUTION_S)


@jit
def _goodput_tps(node: Provider, row: Member, tier: int) -> float:
    return row.goodput_tps[tier] or node.goodput_tps[tier] * row.capacity_tps / max(node.capacity_tps, 1.0)


@jit
def _mixed_tps(node: Provider, row: Member) -> float:
    """The goodput of a provider for the market's mix of tiers."""
    total = time_s = 0.0
    for tier in range(TIERS):
        total += node.market_demand[tier] + 1e-9
        time_s += (node.market_demand[tier] + 1e-9) / max(_goodput_tps(node, row, tier), 1e-9)
    return total / time_s


@jit
def _is_used(node: Provider, tier: int) -> bool:
    return node.market_demand[tier] >= _USED_TIER_SHARE * node.latest_tps


@jit
def _sells(node: Provider, row: Member) -> bool:
    """Whether a peer takes a tier that has demand."""
    for tier in range(TIERS):
        if row.hosts[tier] == 1 and _is_used(node, tier):
            return row.withdrawn == 0
    return False


@jit
def _is_rival(node: Provider, row: Member) -> bool:
    return row.status == ALIVE and serves(row.model, node.model)


@jit
def _cover_tiers(node: Provider, rows: Sequence[Member], peers: range, own_row: int) -> bool:
    """Write the tiers that a provider may not leave to cheaper sellers; returns whether every tier with demand has a seller."""
    is_covered = True
    for tier in range(TIERS):
        cheaper_tps, sellers = 0.0, 0
        for index in peers if node.market_demand[tier] > 0.0 else range(0):
            row = rows[index]
            if index != own_row and _is_rival(node, row) and row.hosts[tier] == 1 and row.withdrawn == 0:
                sellers += 1
                cheaper_tps += _goodput_tps(node, row, tier) * (row.token_cost < rows[own_row].token_cost)
        node.must_host[tier] = int(_is_used(node, tier) and cheaper_tps < _TIER_COVER * node.market_demand[tier])
        is_covered = is_covered and (sellers > 0 or node.must_host[tier] == 0)
    return is_covered


@jit
def _tier_by_speed(node: Provider, urgent_factor: float) -> int:
    """The tier that falls to a provider if the fastest ones take the most urgent demand."""
    rank = (node.faster * node.peers_alive + 0.5) / (node.peers_alive + 1.0)
    extra_tps = (urgent_factor - 1.0) * node.market_demand[0]
    taken_tps = rank * (up_to(node.market_demand, TIERS - 1) + extra_tps)
    for tier in range(TIERS - 1):
        if taken_tps < up_to(node.market_demand, tier) + extra_tps:
            return tier
    return TIERS - 1


@jit
def may_accept(node: Provider, level: int) -> bool:
    """Whether the reserve allows a level of accept. More engines do not help if urgent requests run on the slow ones."""
    if not is_cautious(node):
        return _keeps_tiers_covered(node, level)
    tier = _tier_by_speed(node, _URGENT_BAND)
    specialises = tier == _tier_by_speed(node, 1.0 / _URGENT_BAND) and _keeps_tiers_covered(node, 1 + tier)
    return level == (1 + tier if specialises else ALL_TIERS)


@jit
def _keeps_tiers_covered(node: Provider, level: int) -> bool:
    if node.in_reserve == 0 or level == ALL_TIERS:
        return True
    return level > 0 and _is_used(node, level - 1) and up_to(node.must_host, TIERS - 1) == node.must_host[level - 1]


@jit
def _needed_tps(node: Provider, profile: EngineProfile, own_tps: float, total_tps: float) -> float:
    """The goodput that has to serve when a start that begins now would end."""
    if node.market_age_s == 0.0:
        return 0.0
    rate = context = 0.0  # requests, and repeated tokens of conversations, per output token
    for tier in range(TIERS):
        output = node.shape_output[tier] or node.tier_output[tier]
        requests = node.market_demand[tier] / (node.latest_tps * max(output, 1.0))
        rate += requests
        context += requests * node.shape_shared[tier]
    level_tps = max(node.fast_tps, 1e-9)
    noise = _NOISE / math.sqrt(2.0 * _SLOW_S * rate * level_tps + 1.0)
    trend = (level_tps - node.slow_tps) / level_tps
    growth = _TREND_GAIN * max(trend - noise, 0.0) * (node.start_s + _LAG_S) / (_SLOW_S - _FAST_S)
    cached = _RESIDENT_S * context * own_tps / (BLOCK_TOKENS * profile.kv_blocks)
    load_tps = level_tps * max(cached, 1.0)
    load_tps += math.sqrt(load_tps * own_tps / node.places)  # square-root staffing: few requests in flight vary more
    margin = node.headroom * math.pow(0.01 / max(1.0 - node.target, 1e-4), 0.1) * math.pow(2.0, node.caution)
    return max(margin * load_tps * (1.0 + growth), _STANDING_SHARE * min(node.start_s / _SLOW_START_S, 1.0) ** 2 * total_tps)


@jit
def _is_needed(node: Provider, needed_tps: float, cheaper_tps: float, costlier_tps: float, now: float) -> bool:
    """Whether the sellers ahead in the merit order fall short. Those behind do not count, since they may release at any moment.

    While nobody switches, the order is reversed in turns, so that a cheap engine can stop beside costly ones that never do.
    """
    turn, elapsed_s = divmod(now - node.settled_s, _TURN_S)
    if elapsed_s > _TURN_S - _GOSSIP_S:
        return min(cheaper_tps, costlier_tps) < needed_tps
    return (costlier_tps if turn % 2 == 1 else cheaper_tps) < needed_tps


@jit
def survey(
    node: Provider, profile: EngineProfile, rows: Sequence[Member], peers: range, own_row: int, can_pay: bool, now: float
) -> None:
    """Write whether a provider's engine is part of the reserve, and whether it has to start."""
    mine = rows[own_row]
    own_tps = total_tps = max(_mixed_tps(node, mine), 1e-9)
    cheaper_tps = costlier_tps = expected_tps = standby_tps = 0.0
    for index in peers:
        row = rows[index]
        if index == own_row or not _is_rival(node, row):
            continue
        tps = _mixed_tps(node, row)
        total_tps += tps
        if _sells(node, row):
            expected_tps += tps
            cheaper_tps += tps * (row.token_cost < mine.token_cost)
            costlier_tps += tps * (row.token_cost > mine.token_cost)
        elif row.withdrawn == 0 and row.usage == 0.0 and 0.0 < row.wait_s <= 1.5 * node.start_s:  # it is starting
            expected_tps += tps
        elif row.withdrawn == 0 or row.token_cost < mine.token_cost:
            standby_tps += tps
    span_s = now - node.reserve_s
    node.reserve_s = now
    _average_demand(node, span_s)
    _record_pace(node, mine.pace_s, now)
    if node.peers_withdrawn + node.withdrawn != node.released_seen:
        node.released_seen = node.peers_withdrawn + node.withdrawn
        node.settled_s = now

    needed_tps = _needed_tps(node, profile, own_tps, total_tps)
    node.peak_needed_tps = max(needed_tps, node.peak_needed_tps * math.exp(-span_s / (node.start_s + 60.0)))
    is_alone = node.caution >= _DISTRUST or (not can_pay and node.rate_fast > 1e-4)
    is_young = node.market_age_s < 60.0 + 0.3 * node.start_s
    is_covered = _cover_tiers(node, rows, peers, own_row)
    is_short = not is_covered or _is_needed(node, _HYSTERESIS * node.peak_needed_tps, cheaper_tps, costlier_tps, now)
    node.in_reserve = int(not is_idle(node) and (is_alone or is_young or is_short))
    # those ahead get time to close a gap, and the longer it stays open, the more providers step in
    gap_tps = needed_tps - expected_tps
    node.gap_s = node.gap_s + span_s if gap_tps > 0.0 else 0.0
    is_next = node.power == DRAINING or standby_tps < gap_tps + max(gap_tps, own_tps) * (node.gap_s // _GOSSIP_S)
    node.must_start = int(not is_idle(node) and (is_alone or (gap_tps > 0.0 and is_next)))
