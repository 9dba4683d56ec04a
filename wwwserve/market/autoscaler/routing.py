"""What the reserve forces on a provider's policy beside running: the tiers that it hosts, and how it routes after misses."""

from collections.abc import MutableSequence

from wwwserve.market.action import ACCEPT, ALL_TIERS, COMMIT, FORWARD, LEVELS, PRICE, TIERS, level_count, mask_index, middle_price
from wwwserve.market.autoscaler.reserve_state import FORCED_ROUTING
from wwwserve.market.jit import hot, jit
from wwwserve.market.membership import Member
from wwwserve.market.pricing import has_expensive_peers
from wwwserve.market.provider import SERVING, Provider, up_to

_USED_TIER_SHARE = 0.001
_CAUTIOUS = 0.25
_URGENT_BAND = 1.25
"""A cautious provider hosts all tiers if its own would change with this factor more or less urgent demand."""


@jit
def is_used(node: Provider, tier: int) -> bool:
    return node.market_demand[tier] >= _USED_TIER_SHARE * node.latest_tps


@hot
def sells(node: Provider, row: Member) -> bool:
    """Whether a peer takes a tier that has demand."""
    for tier in range(TIERS):
        if row.hosts[tier] == 1 and is_used(node, tier):
            return row.withdrawn == 0
    return False


@jit
def is_cautious(node: Provider) -> bool:
    """Whether the rules of `always_on` override the policy."""
    return node.caution >= _CAUTIOUS and not node.disabled & FORCED_ROUTING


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
    return level > 0 and is_used(node, level - 1) and up_to(node.must_host, TIERS - 1) == node.must_host[level - 1]


@jit
def _keep_level(mask: MutableSequence[int], head: int, count: int, kept: int) -> None:
    if count > 0 and mask[mask_index(head, kept)] == 1:
        for level in range(count):
            mask[mask_index(head, level)] = int(level == kept)


@jit
def write_mask(mask: MutableSequence[int], node: Provider) -> None:
    may_refuse_to_buy = has_expensive_peers(node) and node.power == SERVING and not is_cautious(node)
    if not may_refuse_to_buy:
        mask[mask_index(FORWARD, 0)] = 1 - mask[mask_index(FORWARD, 1)]
    for level in range(LEVELS):
        mask[mask_index(ACCEPT, level)] = int(may_accept(node, level))
    if is_cautious(node) and node.in_reserve == 1 and node.withdrawn == 0:
        # the levels of `always_on`: others steer requests away from the best quote
        prices = level_count(PRICE, len(mask))
        _keep_level(mask, FORWARD, LEVELS, 1)
        _keep_level(mask, COMMIT, LEVELS, LEVELS - 1)
        _keep_level(mask, PRICE, prices, middle_price(prices))


@jit
def keep_selling(node: Provider) -> None:
    """Let a provider in the reserve host the tiers that it must, even before its next decision."""
    if node.in_reserve == 1 and node.paper_rules == 0:
        hosts_nothing = up_to(node.hosts, TIERS - 1) == 0
        for tier in range(TIERS):
            node.hosts[tier] = 1 if hosts_nothing else max(node.hosts[tier], node.must_host[tier])
