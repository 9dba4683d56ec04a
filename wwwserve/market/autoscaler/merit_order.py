"""Who keeps the market's reserve running.

Each provider publishes its standing (standing.py). All see the same merit order, by standing and then by the cost of a token,
so they agree without messages on who has to run, and on who starts next. An engine may stop only if those ahead of it serve.
"""

from collections.abc import Sequence
from typing import NamedTuple

from wwwserve.market.action import TIERS
from wwwserve.market.autoscaler import forecast, learned, reserve, standing
from wwwserve.market.autoscaler.cheapest_set import Candidate
from wwwserve.market.autoscaler.routing import is_used, sells
from wwwserve.market.capacity import goodput_of, is_rival, mixed_goodput
from wwwserve.market.jit import hot, jit
from wwwserve.market.membership import UNRANKED, Member
from wwwserve.market.profile import EngineProfile
from wwwserve.market.provider import DRAINING, SERVING, Provider

_TIER_COVER = 0.25
"""Share of a tier's demand that the first sellers have to host. The others may specialise."""
_GOSSIP_S = 10.0
"""Time that news takes to spread."""
_FEW_PEERS = 3
"""Among more running ones, it is too unlikely that the standings of all change before that."""


class Supply(NamedTuple):
    """The peers of a provider, as goodput for the market's mix of tiers."""

    selling_tps: float
    ahead_tps: float  # of sellers that are ahead in the merit order
    unranked_tps: float  # of sellers that publish no standing
    standby_tps: float  # of those that are asked to start before this provider
    usage: float  # KV caches that the sellers use together
    wait_s: float  # their mean


@hot
def _is_ahead(node: Provider, row: Member, mine: Member) -> bool:
    theirs = standing.of_peer(node, row)
    return theirs < node.standing or (theirs == node.standing and row.token_cost < mine.token_cost)


@jit
def _cover_tiers(node: Provider, rows: Sequence[Member], peers: range, own_row: int) -> bool:
    """Write the tiers that a provider may not leave to those ahead; returns whether every tier with demand has a seller."""
    is_covered = True
    for tier in range(TIERS):
        ahead_tps, sellers = 0.0, 0
        for index in peers if node.market_demand[tier] > 0.0 else range(0):
            row = rows[index]
            if index != own_row and is_rival(node, row) and row.hosts[tier] == 1 and row.withdrawn == 0:
                sellers += 1
                ahead_tps += goodput_of(node, row, tier) * _is_ahead(node, row, rows[own_row])
                if ahead_tps >= _TIER_COVER * node.market_demand[tier]:
                    break
        node.must_host[tier] = int(is_used(node, tier) and ahead_tps < _TIER_COVER * node.market_demand[tier])
        is_covered = is_covered and (sellers > 0 or node.must_host[tier] == 0)
    return is_covered


@jit
def _sum_up(node: Provider, rows: Sequence[Member], peers: range, own_row: int) -> Supply:
    """Also write the totals of the market."""
    mine = rows[own_row]
    node.own_tps = node.total_tps = node.largest_tps = max(mixed_goodput(node, mine), 1e-9)
    node.market_engines = 1
    node.starting_tps = node.peers_needed_tps = node.peers_floor_tps = 0.0
    selling_tps = ahead_tps = unranked_tps = standby_tps = usage = wait_s = sellers = 0.0
    for index in peers:
        row = rows[index]
        if index == own_row or not is_rival(node, row):
            continue
        tps = mixed_goodput(node, row)
        node.total_tps += tps
        node.largest_tps = max(node.largest_tps, tps)
        node.market_engines += 1
        node.peers_needed_tps = max(node.peers_needed_tps, row.needed_tps)
        node.peers_floor_tps = max(node.peers_floor_tps, row.miss_floor_tps)
        if sells(node, row):
            selling_tps += tps
            ahead_tps += tps * _is_ahead(node, row, mine)
            unranked_tps += tps * (row.standing == UNRANKED)
            sellers += 1.0
            usage += row.usage
            wait_s += row.wait_s
        elif row.withdrawn == 0 and row.usage == 0.0 and 0.0 < row.wait_s <= 1.5 * node.start_s:
            node.starting_tps += tps
        elif row.withdrawn == 0 or _is_ahead(node, row, mine):
            standby_tps += tps
    node.running_tps = selling_tps + node.starting_tps + (1 - node.withdrawn) * node.own_tps
    return Supply(selling_tps, ahead_tps, unranked_tps, standby_tps, usage, wait_s / max(sellers, 1.0))


@jit
def survey(
    node: Provider,
    profile: EngineProfile,
    rows: Sequence[Member],
    scratch: Sequence[Candidate],
    peers: range,
    own_row: int,
    can_pay: bool,
    now: float,
) -> None:
    """Write whether a provider's engine is part of the reserve, and whether it has to start."""
    supply = _sum_up(node, rows, peers, own_row)
    span_s = now - node.reserve_s
    node.reserve_s = now
    forecast.update(node, profile, node.own_tps, span_s)
    learned.record_market(node, supply.usage, supply.wait_s, span_s)
    reserve.record_serving(node, supply.selling_tps + (node.power == SERVING) * node.own_tps, now)
    reserve.update(node, rows[own_row].pace_s, span_s, now)

    gap_tps = node.required_tps - supply.selling_tps - node.starting_tps
    lacks_credit = not can_pay and node.rate_fast > 1e-4
    former = node.standing
    standing.watch_unranked(node, supply.unranked_tps, span_s)
    if standing.is_due(node, gap_tps, now):
        standing.choose(node, rows, scratch, peers, own_row, now)
    standing.update(node, lacks_credit, span_s, now)
    if node.standing != former:
        supply = _sum_up(node, rows, peers, own_row)

    is_alone = reserve.distrusts_peers(node) or lacks_credit
    is_covered = _cover_tiers(node, rows, peers, own_row)
    others_tps = supply.selling_tps if standing.lingers(node, now) else supply.ahead_tps
    is_short = not is_covered or others_tps < node.needed_tps
    node.in_reserve = int(not forecast.is_idle(node) and (is_alone or forecast.is_young(node) or is_short))
    if node.withdrawn == 0:
        may_disagree = node.peers_alive <= _FEW_PEERS or supply.unranked_tps > 0.0 or standing.lingers(node, now)
        node.needs_notice = int(may_disagree and node.market_engines > 1 and node.required_tps > 0.0)
    # those ahead get time to close a gap, and the longer it stays open, the more providers step in
    node.gap_s = node.gap_s + span_s if gap_tps > 0.0 else 0.0
    is_next = node.power == DRAINING or supply.standby_tps < gap_tps + max(gap_tps, node.own_tps) * (node.gap_s // _GOSSIP_S)
    node.must_start = int(not forecast.is_idle(node) and (is_alone or (gap_tps > 0.0 and is_next)))
