"""Who keeps the market's reserve running.

Each provider compares the reserve with the goodput that peers publish. All see the same merit order, so they agree without
messages on who has to run, and on who starts next.
"""

from collections.abc import Sequence

from wwwserve.market.action import TIERS
from wwwserve.market.autoscaler import forecast, learned, reserve
from wwwserve.market.autoscaler.reserve_state import ORDER_REVERSAL
from wwwserve.market.autoscaler.routing import is_used
from wwwserve.market.jit import jit
from wwwserve.market.membership import ALIVE, Member, serves
from wwwserve.market.profile import EngineProfile
from wwwserve.market.provider import DRAINING, Provider

_TIER_COVER = 0.25
"""Share of a tier's demand that the cheapest sellers have to host. The others may specialise."""
_TURN_S, _GOSSIP_S = 80.0, 10.0
"""The merit order is reversed every _TURN_S, and news takes _GOSSIP_S to spread."""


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
def _sells(node: Provider, row: Member) -> bool:
    """Whether a peer takes a tier that has demand."""
    for tier in range(TIERS):
        if row.hosts[tier] == 1 and is_used(node, tier):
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
        node.must_host[tier] = int(is_used(node, tier) and cheaper_tps < _TIER_COVER * node.market_demand[tier])
        is_covered = is_covered and (sellers > 0 or node.must_host[tier] == 0)
    return is_covered


@jit
def _is_needed(node: Provider, needed_tps: float, cheaper_tps: float, costlier_tps: float, now: float) -> bool:
    """Whether the sellers ahead in the merit order fall short. Those behind do not count, since they may release at any moment.

    While nobody switches, the order is reversed in turns, so that a cheap engine can stop beside costly ones that never do.
    """
    if node.disabled & ORDER_REVERSAL:
        return cheaper_tps < needed_tps
    turn, elapsed_s = divmod(now - node.settled_s, _TURN_S)
    if elapsed_s > _TURN_S - _GOSSIP_S:
        return min(cheaper_tps, costlier_tps) < needed_tps
    return (costlier_tps if turn % 2 == 1 else cheaper_tps) < needed_tps


@jit
def _pressure(node: Provider, rows: Sequence[Member], peers: range) -> tuple[float, float]:
    """The KV caches that sellers use together, and their mean wait (s)."""
    usage = wait_s = sellers = 0.0
    for index in peers:
        row = rows[index]
        if _is_rival(node, row) and _sells(node, row):
            sellers += 1.0
            usage += row.usage
            wait_s += row.wait_s
    return usage, wait_s / max(sellers, 1.0)


@jit
def _sum_goodput(node: Provider, rows: Sequence[Member], peers: range, own_row: int) -> tuple[float, float, float, float]:
    """Write the totals. Returns the goodput of cheaper and costlier sellers, of running peers, and of those next to start."""
    mine = rows[own_row]
    own_tps = node.total_tps = max(_mixed_tps(node, mine), 1e-9)
    node.market_engines = 1
    cheaper_tps = costlier_tps = expected_tps = standby_tps = 0.0
    for index in peers:
        row = rows[index]
        if index == own_row or not _is_rival(node, row):
            continue
        tps = _mixed_tps(node, row)
        node.total_tps += tps
        node.market_engines += 1
        if _sells(node, row):
            expected_tps += tps
            cheaper_tps += tps * (row.token_cost < mine.token_cost)
            costlier_tps += tps * (row.token_cost > mine.token_cost)
        elif row.withdrawn == 0 and row.usage == 0.0 and 0.0 < row.wait_s <= 1.5 * node.start_s:  # it is starting
            expected_tps += tps
        elif row.withdrawn == 0 or row.token_cost < mine.token_cost:
            standby_tps += tps
    node.running_tps = expected_tps if node.withdrawn == 1 else expected_tps + own_tps
    return cheaper_tps, costlier_tps, expected_tps, standby_tps


@jit
def survey(
    node: Provider, profile: EngineProfile, rows: Sequence[Member], peers: range, own_row: int, can_pay: bool, now: float
) -> None:
    """Write whether a provider's engine is part of the reserve, and whether it has to start."""
    own_tps = max(_mixed_tps(node, rows[own_row]), 1e-9)
    cheaper_tps, costlier_tps, expected_tps, standby_tps = _sum_goodput(node, rows, peers, own_row)
    usage, wait_s = _pressure(node, rows, peers)
    span_s = now - node.reserve_s
    node.reserve_s = now
    forecast.update(node, profile, own_tps, span_s)
    learned.record_market(node, usage, wait_s, span_s)
    reserve.update(node, rows[own_row].pace_s, span_s, now)

    if node.peers_withdrawn + node.withdrawn != node.released_seen:
        node.released_seen = node.peers_withdrawn + node.withdrawn
        node.settled_s = now
    is_alone = reserve.distrusts_peers(node) or (not can_pay and node.rate_fast > 1e-4)
    is_covered = _cover_tiers(node, rows, peers, own_row)
    is_short = not is_covered or _is_needed(node, reserve.kept_tps(node), cheaper_tps, costlier_tps, now)
    node.in_reserve = int(not forecast.is_idle(node) and (is_alone or forecast.is_young(node) or is_short))
    # those ahead get time to close a gap, and the longer it stays open, the more providers step in
    gap_tps = node.required_tps - expected_tps
    node.gap_s = node.gap_s + span_s if gap_tps > 0.0 else 0.0
    is_next = node.power == DRAINING or standby_tps < gap_tps + max(gap_tps, own_tps) * (node.gap_s // _GOSSIP_S)
    node.must_start = int(not forecast.is_idle(node) and (is_alone or (gap_tps > 0.0 and is_next)))
