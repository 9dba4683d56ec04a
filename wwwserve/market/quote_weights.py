"""The built-in quote function, and the weights by which a trained policy changes it. Weights of 0 give the plain formula."""

import math
from collections.abc import Sequence
from typing import NamedTuple

from wwwserve.market.action import TIER_NAMES
from wwwserve.market.deadlines import MARGIN, SHARPNESS
from wwwserve.market.jit import hot, jit

AFFINITY = 0.5
"""Discount of the host of a conversation: a move also evicts other conversations from the next cache."""
_ROOM_CHARGE = 0.03
"""Misses: the largest discount for room in an engine. The largest charge is about 50 times that."""


class QuoteFeatures(NamedTuple):
    """What a quote function knows about a request and the provider that would execute it. All values are floats."""

    miss_chance: float  # probability that the request misses an objective here
    other_misses: float  # expected misses that it causes among the running requests; in the open market also among later ones
    first_token_s: float  # forecast time to its first token
    completion_s: float  # forecast time to its last token
    added_delay_s: float  # sum of the delays that it causes to the running requests
    cost_per_s: float  # cost of a second of latency: the market's `latency_cost` over `slo_s`
    slo_s: float  # latency objective of its service tier
    tier: float  # 0 priority, 1 default, 2 flex
    prompt_tokens: float  # length of its prompt
    cached_tokens: float  # part of the prompt that is in the prefix cache
    output_tokens: float  # forecast length of its answer
    running: float  # requests that the engine decodes
    waiting: float  # requests that wait in or before the engine
    places: float  # typical requests in a full batch
    kv_usage: float  # share of the KV cache in use
    more_urgent_here: float  # share of the engine's requests that are of a more urgent tier
    less_urgent_here: float  # share that are of a less urgent tier
    more_urgent_demand: float  # share of the market's demand that is of a more urgent tier
    less_urgent_demand: float  # share that is of a less urgent tier
    speed_rank: float  # rank of the hardware in the market, from 0 (fastest) to 1 (slowest)
    market_load: float  # demand of all users over the capacity of all providers
    credit: float  # requests like this one that the provider can pay for, at most 10,000
    is_own: float  # 1 if the provider is the request's origin
    is_warm: float  # 1 if it executed the turn before in the same conversation


class _Context(NamedTuple):
    """The terms by which the built-in quote function scales latency; each has the weight of its name."""

    latency: float
    own: float
    credit: float
    fill: float
    waiting: float
    kv_usage: float
    size_by_speed: float
    too_fast: float
    too_slow: float
    patient_by_speed: float
    urgent_by_speed: float
    patient_by_fill: float
    urgent_by_fill: float
    beside_urgent: float
    beside_patient: float
    patient: float
    urgent: float
    size_beside_urgent: float
    size_by_rank: float
    market_load: float
    at_risk: float
    tight: float
    cached: float


class TierWeights(NamedTuple):
    """The weights for the requests of one service tier."""

    miss_sharpness: float  # log of a factor on how sharply a forecast turns into the chance of a miss
    miss_margin: float  # likewise, on the forecast itself; it counts 0.3 times
    harm_sharpness: float  # the same two for a running request that another one slows
    harm_margin: float
    decline_risk: float  # log of a factor on the expected misses above which a seller declines
    room: float  # the charge for room in an engine grows with the sum of this and the following, each times its feature
    room_by_fill: float
    room_by_slowness: float
    room_by_cost: float
    room_by_other_tiers: float
    room_if_own: float
    room_by_kv_usage: float


WEIGHT_NAMES = ("miss_chance", "other_misses", "added_delay", *_Context._fields)
"""The weights that all tiers share, as logarithms of factors."""
ALL_WEIGHT_NAMES = (*WEIGHT_NAMES, *(f"{tier}_{name}" for tier in TIER_NAMES for name in TierWeights._fields))
"""A quote has all of these, or only WEIGHT_NAMES."""
_WEIGHTS, _PER_TIER = len(WEIGHT_NAMES), len(TierWeights._fields)
_MISS, _OTHER_MISSES, _DELAY, _CONTEXT = map(WEIGHT_NAMES.index, ("miss_chance", "other_misses", "added_delay", "latency"))


@hot
def weights_of_tier(weights: Sequence[float], tier: int, apply: bool) -> TierWeights:
    if not apply:
        return TierWeights(0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0)
    at = _WEIGHTS + _PER_TIER * tier
    return TierWeights(
        weights[at], weights[at + 1], weights[at + 2], weights[at + 3], weights[at + 4], weights[at + 5],
        weights[at + 6], weights[at + 7], weights[at + 8], weights[at + 9], weights[at + 10], weights[at + 11],
    )  # fmt: skip


@hot
def risk_curve(sharpness: float, margin: float) -> tuple[float, float]:
    """Turn two weights into the sharpness and margin of `deadlines.chance_on_curve`."""
    return SHARPNESS * factor(sharpness), MARGIN * factor(0.3 * margin)


@hot
def room_charge(features: QuoteFeatures, weights: TierWeights, cost_advantage: float) -> float:
    """What a request pays (misses) for the room that later ones may need; negative where it is welcome."""
    pressure = (
        weights.room
        + weights.room_by_fill * 4.0 * fill_of(features)
        + weights.room_by_slowness * (2.0 * features.speed_rank - 1.0)
        + weights.room_by_cost * 2.0 * (1.0 / max(cost_advantage, 0.2) - 1.0)
        + weights.room_by_other_tiers * 2.0 * (features.more_urgent_here + features.less_urgent_here)
        + weights.room_if_own * features.is_own
        + weights.room_by_kv_usage * 2.0 * (features.kv_usage - 0.3)
    )
    return _ROOM_CHARGE * (factor(min(2.0 * pressure, 4.0)) - 1.0)


@jit
def fill_of(features: QuoteFeatures) -> float:
    held = features.running + features.waiting
    return held / (held + features.places)


@jit
def _latency_scale(features: QuoteFeatures, weights: Sequence[float]) -> float:
    """Weigh a request's context. That has no unit of time, so that the same weights fit short chats and long reasoning."""
    patient = features.more_urgent_demand / (features.more_urgent_demand + 0.1)
    urgent = features.less_urgent_demand / (features.less_urgent_demand + 0.1)
    slow = 2.0 * features.speed_rank - 1.0
    size = 4.0 * features.output_tokens / (features.output_tokens + 1500.0) - 2.0
    fill = 2.0 * fill_of(features)
    context = _Context(
        latency=1.0,
        own=0.5 * features.is_own,
        credit=-2.0 / (1.0 + features.credit / 200.0),
        fill=fill,
        waiting=features.waiting / (features.waiting + 4.0),
        kv_usage=features.kv_usage,
        size_by_speed=size * slow * urgent,
        too_fast=4.0 * max(features.more_urgent_demand - features.speed_rank, 0.0),
        too_slow=4.0 * max(features.less_urgent_demand + features.speed_rank - 1.0, 0.0),
        patient_by_speed=patient * slow,
        urgent_by_speed=urgent * slow,
        patient_by_fill=patient * fill,
        urgent_by_fill=urgent * fill,
        beside_urgent=2.0 * features.more_urgent_here,
        beside_patient=2.0 * features.less_urgent_here,
        patient=patient,
        urgent=urgent,
        size_beside_urgent=size * features.more_urgent_here,
        size_by_rank=size * slow * patient,
        market_load=2.0 * features.market_load / (1.0 + features.market_load),
        at_risk=2.0 * features.miss_chance,
        tight=2.0 * features.completion_s / (features.completion_s + features.slo_s),
        cached=features.cached_tokens / (features.prompt_tokens + 1.0),
    )
    exponent = 0.0
    for index in range(len(context)):
        exponent += weights[_CONTEXT + index] * context[index]
    return math.exp(min(exponent, 20.0))


@jit
def factor(weight: float) -> float:
    return math.exp(weight) if weight else 1.0


@hot
def formula_cost(features: QuoteFeatures) -> float:
    """`weighted_cost` at weights of 0."""
    latency_s = features.completion_s + features.added_delay_s
    return (features.miss_chance + features.other_misses + features.cost_per_s * latency_s) * (1.0 - AFFINITY * features.is_warm)


@hot
def weighted_cost(features: QuoteFeatures, weights: Sequence[float]) -> float:
    """The built-in quote function: misses plus latency. Weights, in the order of WEIGHT_NAMES, scale latency by its context."""
    has_context = False  # most policies have none
    for index in range(_CONTEXT, _WEIGHTS):
        has_context |= weights[index] != 0.0
    scale = _latency_scale(features, weights) if has_context else 1.0
    misses = factor(weights[_MISS]) * features.miss_chance + factor(weights[_OTHER_MISSES]) * features.other_misses
    latency_s = features.completion_s + factor(weights[_DELAY]) * features.added_delay_s
    return (misses + scale * features.cost_per_s * latency_s) * (1.0 - AFFINITY * features.is_warm)
