"""A provider in the open market: its markup, and what it knows of its rivals."""

import math
from collections.abc import Sequence

from wwwserve.market import capacity
from wwwserve.market.action import ALL_TIERS, MARKUP_S, PRICE_LEVELS, TIERS
from wwwserve.market.autoscaler.reserve_state import ON
from wwwserve.market.jit import jit
from wwwserve.market.membership import ALIVE, Member, serves
from wwwserve.market.provider import Provider, up_to

MAX_COST_ADVANTAGE = 5.0
"""Gossiped costs are not verified, so they move a provider's asks by at most this factor."""
IDLE_RATE = 1e-4
"""Requests per s below which a tier has no users; the average falls that low three minutes after a single request."""
_UNUSED_TIER_SHARE = 0.001
_MAX_LOAD = 100.0
_EXPENSIVE_MARKUP = 5.0
"""Halfway between the two highest of PRICE_LEVELS."""


@jit
def move_markup(
    node: Provider, level: int, now: float, markups: Sequence[float] = PRICE_LEVELS, markup_s: float = MARKUP_S
) -> None:
    """Move the markup towards a level of price, by the time since the last decision."""
    if markup_s == 0.0:
        node.markup = markups[level]
        return
    share = 1.0 - math.exp(-max(now - node.decision_s, 0.0) / markup_s)
    node.markup *= math.pow(markups[level] / node.markup, share)


@jit
def effective_accept(node: Provider, level: int) -> int:
    """Nobody can specialise in a tier without demand, so such a level hosts all tiers."""
    if 0 < level < ALL_TIERS and node.market_demand[level - 1] <= _UNUSED_TIER_SHARE * up_to(node.market_demand, TIERS - 1):
        return ALL_TIERS
    return level


@jit
def survey(
    node: Provider,
    rows: Sequence[Member],
    first_row: int,
    providers: int,
    self_index: int,
    markup_range: tuple[float, float] = (PRICE_LEVELS[0], PRICE_LEVELS[-1]),
) -> None:
    """Average the costs and markups of the model's committed hosts by their capacity, after `capacity.survey`."""
    own_cost = node.token_cost * node.lot
    costs = own_cost * node.capacity_tps
    total_tps = node.capacity_tps
    markups = selling_tps = 0.0
    for tier in range(TIERS):
        node.sellers[tier] = 0
    for peer in range(providers):
        row = rows[first_row + peer]
        is_selling = row.status == ALIVE and row.withdrawn == 0 and row.capacity_tps >= 1.0
        if peer == self_index or not is_selling or not serves(row.model, node.model):
            continue
        if row.token_cost > 0.0:
            costs += row.token_cost * row.capacity_tps
            total_tps += row.capacity_tps
        markups += min(max(row.markup, markup_range[0]), markup_range[1]) * row.capacity_tps
        selling_tps += row.capacity_tps
        for tier in range(TIERS):
            node.sellers[tier] += row.hosts[tier]
    advantage = costs / max(total_tps * node.token_cost, 1e-15)
    node.cost_advantage = min(max(advantage, 1.0 / MAX_COST_ADVANTAGE), MAX_COST_ADVANTAGE)
    node.peers_markup = markups / selling_tps if selling_tps > 0.0 else 0.0
    node.market_load = min(capacity.load(node.market_demand, node.committed_tps, node.goodput_tps, 1.0), _MAX_LOAD)


@jit
def has_expensive_peers(node: Provider) -> bool:
    """Whether gossip shows high prices to a buyer that judges neither asks nor bills."""
    if node.checks_prices == 1 or node.make_or_buy == ON:
        return False
    return node.is_learned == 1 and node.peers_markup >= _EXPENSIVE_MARKUP


@jit
def fewest_sellers(node: Provider) -> float:
    """The fewest peers that host a tier in which own users need the engine's model; infinite without such users."""
    fewest = math.inf
    for tier in range(TIERS):
        if node.tier_rate[tier] > IDLE_RATE and serves(node.model, node.named_model):
            fewest = min(fewest, node.sellers[tier])
    return fewest
