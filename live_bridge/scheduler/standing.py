"""Tells the operator why an engine is in the market's reserve, or is being replaced."""

import math

from wwwserve.market.autoscaler import forecast, reserve, standing
from wwwserve.market.membership import CHOSEN, SPARE, STAYS_ON
from wwwserve.market.provider import STARTING, Provider

_NAMES = {STAYS_ON: "stays_on", CHOSEN: "chosen", SPARE: "spare"}
_CHEAPEST = "the cheapest set of engines that covers the market's reserve"


def counts_on_no_peer(node: Provider) -> bool:
    """Whether its users' misses, or its credit, make it run whatever peers publish."""
    return reserve.distrusts_peers(node) or bool(node.must_start and not node.gap_s)


def standing_report(node: Provider, now: float) -> dict[str, str] | None:
    """Return an engine's part of GET /status; None unless it shares a reserve with other engines."""
    if not node.target or node.down or node.market_engines < 2 or node.standing not in _NAMES:
        return None
    return {"standing": _NAMES[node.standing], "reason": explain_standing(node, now)}


def explain_standing(node: Provider, now: float) -> str:
    if forecast.is_idle(node):
        return "the market has no demand"
    if node.withdrawn and node.gap_s:
        return "the running engines fall short of the market's reserve"
    if node.withdrawn and node.standing == CHOSEN:
        wait_s = max(math.ceil(standing.exchange_in_s(node)), 0)
        return f"it would replace engines that cost more, and starts if it is still enough in {wait_s} s"
    if node.withdrawn:
        return "other engines cover the market's reserve, and running this one instead would not clearly save rent"
    return _explain_running(node, now)


def _explain_running(node: Provider, now: float) -> str:
    if counts_on_no_peer(node) and now < node.slow_until_s:
        return "it has proved slower than its profile, so for a few minutes it counts on no peer"
    if counts_on_no_peer(node):
        return "its credit is short" if reserve.is_short_of_credit(node) else "it counts on no peer"
    if node.market_engines < 2:
        return "no other engine serves its model"
    if forecast.is_young(node):
        return "the market's demand is not known yet"
    if node.standing == STAYS_ON:
        cause = "it has kept running when the reserve did not need it" if standing.lingers(node, now) else "it stays on anyway"
        return f"{cause}, so the market's reserve counts on it first"
    if node.standing == CHOSEN:
        has_missed = reserve.floor_tps(node) >= node.needed_tps > 0.0
        return f"it is in {_CHEAPEST}" + ("; a smaller set has missed the target" if has_missed else "")
    if not node.in_reserve or node.power == STARTING:
        return f"it is not in {_CHEAPEST}"
    if node.starting_tps and node.running_tps - node.own_tps >= node.needed_tps:
        return "it is being replaced, and runs until the engines that are starting serve"
    return "the cheaper engines fall short of the market's reserve"
