"""The size of the reserve: the capacity that a market of providers with a target keeps running, whatever their policies do.

It comes from a formula, or from the factors of the learned reserve (learned.py). Both rest on the engines' profiles, so
measured misses set a floor under them. merit_order.py decides who runs.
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
_DOUBLING_START_S = 80.0
"""That share is capped at twice the recent peak load for a start of this length, and at much more for slower ones."""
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
_AIM = 0.7
"""Share of the allowed misses beyond which a set of engines counts as too slow."""
_EXCESS_MISSES, _EXCESS_S = 3.0, 2400.0
"""That takes this many misses beyond the aim, plus those that the target allows in this time: a surge is no proof."""
_SPARED_MISSES, _FLOOR_S = 12.0, 8 * 3600.0
"""The set is tried again once the local users have missed this much less than the aim, or after this time."""
_MIN_AGE_S = 1800.0
"""Of the market's demand, before which misses only raise `caution`: its averages do not tell the usual load yet."""
_SMALL_SET = 2.5
"""The most goodput of a set that is blamed, as a multiple of the largest engine."""
_SERVING_S = 300.0
"""A miss is blamed on the smallest set that has served in this time."""
_FLOOR_STEP, _FLOOR_HYSTERESIS = 0.5, 1.2
"""The floor exceeds that set by this share of an engine. Engines start when it is this many times what runs."""
_LOAD_DROP, _MAX_OVER_LOAD = 1.4, 4.0
"""The floor follows a load that has fallen by the first factor. Beyond the second, it asks only for the largest engine."""


@jit
def record_serving(node: Provider, serving_tps: float, now: float) -> None:
    if serving_tps <= 1.1 * node.least_serving_tps or now > node.least_serving_s + _SERVING_S:
        node.least_serving_tps = serving_tps
        node.least_serving_s = now


@jit
def _raise_floor(node: Provider) -> None:
    engine_tps = learned.engine_tps(node)
    load_tps = max(node.mean_load[1] * engine_tps, 1e-9)
    floor_tps = node.least_serving_tps + _FLOOR_STEP * min(node.least_serving_tps, engine_tps)
    floor_tps = min(floor_tps, max(_MAX_OVER_LOAD * load_tps, 0.8 * node.largest_tps))
    node.miss_floor_tps = max(node.miss_floor_tps, floor_tps)
    node.floor_over_load = max(node.floor_over_load, _LOAD_DROP * floor_tps / load_tps)
    node.floor_until_s = node.reserve_s + _FLOOR_S


@jit
def _is_too_slow(node: Provider) -> bool:
    """Whether to blame misses on a few engines whose profiles promise enough. In other cases, `caution` is the remedy."""
    serving_tps = node.least_serving_tps
    seems_enough = serving_tps > node.mean_load[1] * learned.engine_tps(node)
    is_small = serving_tps < min(_SMALL_SET * node.largest_tps, 0.9 * node.total_tps)
    return seems_enough and is_small and node.market_age_s > _MIN_AGE_S


@jit
def _count_excess(node: Provider, missed: bool) -> None:
    allowed = 1.0 - node.target
    proof = _EXCESS_MISSES + allowed * node.rate_slow * _EXCESS_S
    node.excess_misses = max(node.excess_misses + missed - _AIM * allowed, -_SPARED_MISSES)
    node.judged_misses = min(node.judged_misses, max(node.excess_misses, 0.0))
    if node.excess_misses == -_SPARED_MISSES:
        node.floor_until_s = 0.0
    elif node.excess_misses > node.judged_misses + proof:
        node.judged_misses = node.excess_misses = min(node.excess_misses, 3.0 * proof)
        if _is_too_slow(node):
            _raise_floor(node)


@jit
def record_outcome(node: Provider, missed: bool) -> None:
    """Raise the reserve for an own request that has missed, and lower it by the share that the target allows."""
    step = _CAUTION_PER_MINUTE * (missed - (1.0 - node.target)) / max(60.0 * node.rate_fast, 4.0)
    node.caution = min(max(node.caution + step, 0.0), _MAX_CAUTION)
    learned.record_outcome(node, missed)
    if node.target > 0.0 and node.market_engines > 0 and not node.disabled & MISS_FEEDBACK:
        _count_excess(node, missed)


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
    peak_tps = max(node.load_tps, node.peak_load[-1] * learned.engine_tps(node))
    jump_tps = (1.0 + (node.start_s / _DOUBLING_START_S) ** 2) * peak_tps
    return max(margin * node.load_tps * (1.0 + node.growth), min(standing_tps, jump_tps))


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
def floor_tps(node: Provider) -> float:
    """The highest floor that misses have set, here or at a peer."""
    return max(node.miss_floor_tps, node.peers_floor_tps) if node.market_age_s > 0.0 else 0.0


@jit
def update(node: Provider, pace_s: float, span_s: float, now: float) -> None:
    """Write `required_tps`, below which engines start, and `needed_tps`; `pace_s` is the engine's time for a reference step."""
    node.caution *= math.exp(-span_s / _CAUTION_S)
    _record_pace(node, pace_s, now)
    if now >= node.floor_until_s:
        node.floor_over_load = 0.0
    node.miss_floor_tps = min(node.miss_floor_tps, node.floor_over_load * node.mean_load[2] * learned.engine_tps(node))
    forecast_tps = _required_tps(node)
    node.peak_needed_tps = max(forecast_tps, node.peak_needed_tps * math.exp(-span_s / (node.start_s + 60.0)))
    hysteresis = learned.hysteresis(node) if node.is_learned == 1 else _HYSTERESIS
    node.required_tps = max(forecast_tps, floor_tps(node) / _FLOOR_HYSTERESIS)
    node.needed_tps = max(hysteresis * node.peak_needed_tps, floor_tps(node))
