"""Switches a provider between two sets of limits: its own, and those of the default provider after a handover.

agents/policies/input_drift.py decides when.
"""

from wwwserve.market.autoscaler import decide, learned
from wwwserve.market.autoscaler.reserve_state import ProviderLimits
from wwwserve.market.jit import jit
from wwwserve.market.provider import Provider


@jit
def take_limits(node: Provider, limits: ProviderLimits) -> None:
    """Put limits in force, apart from the target and the price check, which no handover changes."""
    node.headroom = limits.headroom
    node.min_headroom = limits.min_headroom
    node.uses_learned = limits.uses_learned
    node.discounts_prices = limits.discounts_prices
    node.make_or_buy = limits.make_or_buy
    node.covers_cost = limits.covers_cost
    if not learned.applies(node):
        node.is_learned = 0


@jit
def follow(node: Provider, is_outside: int, limits: ProviderLimits, now: float) -> None:
    """Call this after a decision, with the limits of whoever decides next. The engine is held until that reserve is sized."""
    if node.handed_over == is_outside:
        return
    node.handed_over = is_outside
    node.sized_s = now - learned.INTERVAL_S
    take_limits(node, limits)
    decide.hold(node, now + decide.KEEP_S)
