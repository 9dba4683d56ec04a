"""Which quote a node has, and what keeps a learned one from working as in its training."""

from collections.abc import Callable, Mapping
from typing import Any

from live_bridge.scheduler.view import SchedulerView
from wwwserve.market import membership
from wwwserve.market.action import TIER_NAMES
from wwwserve.market.quote_weights import weights_of_tier

_LISTED = 8
_NO_DEMAND = 0.001
"""Share of the market's tokens below which a tier counts as missing; a moving average never reaches 0."""


def quote_status(view: SchedulerView, name_of: Callable[[str], str], card: Mapping[str, Any]) -> dict[str, Any]:
    """`card` is that of the policy. A quote from drawn markets has also met markets that lack a tier."""
    needs_tiers = not (card.get("config") or {}).get("drawn_markets")
    alive = view.peers_with_status(membership.ALIVE)
    peers = [peer for peer in alive if view.forces_formula(peer)]
    tiers = _missing_tiers(view) if needs_tiers and len(peers) < len(alive) else []
    warnings = []
    if peers:
        names = ", ".join(map(name_of, peers[:_LISTED])) + (f" and {len(peers) - _LISTED} more" if peers[_LISTED:] else "")
        warnings.append(
            f"the formula replaces the learned quote whenever one of these peers bids: {names}; "
            "their operators can serve this node's policy, or another with a quote by tier"
        )
    if tiers:
        warnings.append(
            f"the learned quote was trained with {' and '.join(tiers)} requests, which this market now lacks, so it may "
            "prefer slower engines; if that lasts, train on this market's demand, or append +formula to the policy's name"
        )
    return {"kind": str(view.quote().kind), "formula_peers": peers, "missing_tiers": tiers, "warnings": warnings}


def _missing_tiers(view: SchedulerView) -> list[str]:
    """A search leaves the weights of a tier without demand at 0."""
    weights = view.quote().all_weights
    demand = [max(engine.node.market_demand[tier] for engine in view.engines()) for tier in range(len(TIER_NAMES))]
    trained = [tier for tier in range(len(TIER_NAMES)) if any(weights_of_tier(weights, tier, True))]
    return [TIER_NAMES[tier] for tier in trained if demand[tier] < _NO_DEMAND * sum(demand)]
