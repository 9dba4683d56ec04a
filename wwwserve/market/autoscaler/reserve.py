"""The size of the reserve: the capacity that a market of providers with a target keeps running, whatever their policies do.

It comes from a formula, or from the factors of the learned reserve (learned.py). merit_order.py decides who runs.
"""

import math

from wwwserve.market.autoscaler import learned
from wwwserve.market.autoscaler.reserve_state import DISTRUST, MISS_FEEDBACK, SLOW_ENGINE_HOLD
from wwwserve.market.jit import jit
from wwwserve.market.market_config import Terms
from wwwserve.market.provider import Provider

HEADROOM = 1.1
"""Default of nodes and scenarios: goodput that runs, over the forecast demand."""
_STANDING_SHARE, _SLOW_START_S = 0.42, 300.0
"""The forecast is unreliable over long cold starts, so this share of all goodput runs anyway, and less for faster starts."""
_HYSTERESIS = 1.1
_CAUTION_PER_MINUTE, _CAUTION_S = 3.0, 200.0
"""Doublings of the reserve by a minute, or four requests, in which all miss; and the time constant with which they fade."""
_DISTRUST, _MAX_CAUTION = 2.0, 3.0
"""From the first, a provider counts on no peer: gossiped values are not verified."""
_SLOWDOWN, _SLOW_HOLD_S = 1.15, 300.0
"""An engine that proves this much slower than believed casts doubt on all goodput for this long, before any request misses."""
_KEPT_RUNWAY_S, _KEPT_SHARE = 12 * 3600.0, 0.5
"""The credit that a provider keeps for peaks: this time of its engine, but at most this share of the initial credit."""
_START_SHORTAGE = 1 / 3
"""Share of that credit which a provider with a released engine may spend."""


@jit
def record_outcome(node: Provider, missed: bool) -> None:
    """Raise the reserve for an own request that has missed, and lower it by the share that the target allows."""
    step = _CAUTION_PER_MINUTE * (missed - (1.0 - node.target)) / max(60.0 * node.rate_fast, 4.0)
    node.caution = min(max(node.caution + step, 0.0), _MAX_CAUTION)
    learned.record_outcome(node, missed)


@jit
def distrusts_peers(node: Provider) -> bool:
    return node.caution >= _DISTRUST and not node.disabled & DISTRUST


@jit
def record_credit(node: Provider, credit_micro: int, terms: Terms) -> None:
    """Write `credit_shortage`. It is 0 under the formula."""
    runway_micro = _KEPT_RUNWAY_S * node.cost_per_s * terms.miss_price_micro
    kept_micro = min(runway_micro, _KEPT_SHARE * terms.initial_credit_micro)
    is_short = node.is_learned == 1 and terms.payment_rule > 0 and credit_micro < kept_micro
    node.credit_shortage = 1.0 - credit_micro / kept_micro if is_short else 0.0


@jit
def is_short_of_credit(node: Provider) -> bool:
    """Whether a provider has to run its engine, so that the rest of its credit pays for peaks."""
    return node.credit_shortage > (_START_SHORTAGE if node.withdrawn == 1 else 0.0)


@jit
def _record_pace(node: Provider, pace_s: float, now: float) -> None:
    if pace_s > _SLOWDOWN * node.trusted_pace_s:
        if node.trusted_pace_s > 0.0:
            node.slow_until_s = now + _SLOW_HOLD_S
        node.trusted_pace_s = pace_s
    if now < node.slow_until_s and not node.disabled & SLOW_ENGINE_HOLD:
        node.caution = _MAX_CAUTION


@jit
def _target_margin(node: Provider) -> float:
    return math.pow(0.01 / max(1.0 - node.target, 1e-4), 0.1)


@jit
def _formula_tps(node: Provider, headroom: float) -> float:
    caution = 0.0 if node.disabled & MISS_FEEDBACK else node.caution
    margin = headroom * _target_margin(node) * math.pow(2.0, caution)
    standing_tps = _STANDING_SHARE * min(node.start_s / _SLOW_START_S, 1.0) ** 2 * node.total_tps
    return max(margin * node.load_tps * (1.0 + node.growth), standing_tps)


@jit
def _required_tps(node: Provider) -> float:
    """The capacity needed for the demand one cold start ahead."""
    if node.market_age_s == 0.0:
        return 0.0
    if node.is_learned == 0:
        return _formula_tps(node, node.headroom)
    learned_tps = learned.required_tps(node, _formula_tps(node, HEADROOM), _target_margin(node))
    return max(learned_tps, _formula_tps(node, node.min_headroom)) if node.min_headroom > 0.0 else learned_tps


@jit
def update(node: Provider, pace_s: float, span_s: float, now: float) -> None:
    """Write `required_tps`, below which engines start; `pace_s` is the engine's time for a reference step."""
    node.caution *= math.exp(-span_s / _CAUTION_S)
    _record_pace(node, pace_s, now)
    node.required_tps = _required_tps(node)
    node.peak_needed_tps = max(node.required_tps, node.peak_needed_tps * math.exp(-span_s / (node.start_s + 60.0)))


@jit
def kept_tps(node: Provider) -> float:
    """The capacity that must remain after a release."""
    return (learned.hysteresis(node) if node.is_learned == 1 else _HYSTERESIS) * node.peak_needed_tps
