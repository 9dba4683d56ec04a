"""The market's demand as one provider sees it in gossip: the load now, and its growth over a cold start."""

import math

from wwwserve.market.action import TIERS
from wwwserve.market.decoding import BLOCK_TOKENS
from wwwserve.market.jit import jit
from wwwserve.market.profile import EngineProfile
from wwwserve.market.provider import Provider, up_to

IDLE_S = 600.0
"""Time without a request after which a market needs no engine, unless starts are slow."""
_FAST_S, _SLOW_S = 40.0, 160.0
"""Time constants of the two averages of demand whose difference is its trend."""
_MIN_REQUESTS = 8.0
"""Sparse demand is averaged over this many requests, within half of their deadline: a single one is no load."""
_NOISE, _TREND_GAIN, _LAG_S = 1.2, 2.6, 20.0
"""A trend counts beyond this many standard errors, and with this gain, over a start and the lag of the averages."""
_RESIDENT_S = 62.0
"""Time for which a paused conversation should stay in a KV cache."""


@jit
def is_idle(node: Provider) -> bool:
    return node.market_idle_s >= max(IDLE_S, 4.0 * node.start_s)


@jit
def is_young(node: Provider) -> bool:
    """Whether demand began so recently that its averages are unreliable."""
    return node.market_age_s < 60.0 + 0.3 * node.start_s


@jit
def _sparse_s(node: Provider) -> float:
    """The time in which _MIN_REQUESTS arrive, or 0 if that is less than the usual average covers."""
    rate = 0.0
    for tier in range(TIERS):
        rate += node.market_demand[tier] / max(node.shape_output[tier] or node.tier_output[tier], 1.0)
    rate *= max(node.fast_tps / max(node.latest_tps, 1e-9), 1.0)
    window_s = min(_MIN_REQUESTS / max(rate, 1e-9), 0.5 * node.slo_s)
    return window_s if window_s > _FAST_S else 0.0


@jit
def _average_demand(node: Provider, span_s: float) -> None:
    demand_tps = up_to(node.market_demand, TIERS - 1)
    has_arrivals = demand_tps > node.latest_tps or demand_tps > max(0.9 * node.fast_tps, 0.01)  # it rises, or it is steady
    node.market_idle_s = 0.0 if has_arrivals else node.market_idle_s + span_s
    node.latest_tps = demand_tps
    node.market_age_s = node.market_age_s + span_s if demand_tps > 0.0 and not is_idle(node) else 0.0
    age_s = max(node.market_age_s - _FAST_S, span_s, 1e-9)  # the published averages begin at 0
    sparse_s = _sparse_s(node)
    node.fast_tps += min(span_s / max(min(_FAST_S, age_s), sparse_s), 1.0) * (demand_tps - node.fast_tps)
    node.slow_tps += min(span_s / max(min(_SLOW_S, 0.5 * age_s), sparse_s), 1.0) * (demand_tps - node.slow_tps)
    node.slow_tps = min(node.slow_tps, 1.05 * node.fast_tps)  # so that a fall does not hide the next rise


@jit
def update(node: Provider, profile: EngineProfile, own_tps: float, span_s: float) -> None:
    """Write `load_tps` and `growth`; `own_tps` is the goodput of the provider's engine."""
    _average_demand(node, span_s)
    if node.market_age_s == 0.0:
        node.load_tps = node.growth = 0.0
        return
    rate = context = 0.0  # requests, and repeated tokens of conversations, per output token
    for tier in range(TIERS):
        output = node.shape_output[tier] or node.tier_output[tier]
        requests = node.market_demand[tier] / (node.latest_tps * max(output, 1.0))
        rate += requests
        context += requests * node.shape_shared[tier]
    level_tps = max(node.fast_tps, 1e-9)
    noise = _NOISE / math.sqrt(2.0 * _SLOW_S * rate * level_tps + 1.0)
    trend = (level_tps - node.slow_tps) / level_tps
    node.growth = _TREND_GAIN * max(trend - noise, 0.0) * (node.start_s + _LAG_S) / (_SLOW_S - _FAST_S)
    cached = _RESIDENT_S * context * own_tps / (BLOCK_TOKENS * profile.kv_blocks)
    load_tps = level_tps * max(cached, 1.0)
    # square-root staffing: few requests in flight vary more. Without objectives for tokens, a queue absorbs some of that
    stream_tps = own_tps / node.places
    exposure = 1.0 if node.admission else min(1.0 / max(rate * stream_tps * node.slo_s, 1e-9), 1.0)
    node.load_tps = load_tps + math.sqrt(exposure * load_tps * stream_tps)
