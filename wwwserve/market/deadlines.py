"""What one more request costs an engine: deadlines that are expected to be missed because of it, its own included."""

import math
from typing import Any

from wwwserve.market import engine_model, provider
from wwwserve.market.decoding import ORDER_BITS
from wwwserve.market.jit import jit
from wwwserve.market.queues import NONE, USER

SHARPNESS = 6.0
"""How fast the chance to be in time falls around the moment at which the time needed is the time left."""
MARGIN = 1.1
"""The time needed is taken so much longer: more requests will join the batch."""
FAR = 6.0
"""Where the logistic function is as good as flat."""
LEAST_LEFT = 0.25
"""Share of its forecast that a running answer is taken to have left at least, when it has outrun the rest."""


@jit
def chance_in_time(needed_s: float, left_s: float) -> float:
    return chance_on_curve(needed_s, left_s, SHARPNESS, MARGIN)


@jit
def chance_on_curve(needed_s: float, left_s: float, sharpness: float, margin: float) -> float:
    """Chance to be in time: the logistic function, cut off where it is 0 or 1."""
    late = sharpness * (margin * needed_s / left_s - 1.0)
    return 1.0 / (1.0 + math.exp(min(max(late, -30.0), 30.0)))


@jit
def chance_lost(needed_s: float, later_s: float, left_s: float) -> float:
    return chance_lost_on_curve(needed_s, later_s, left_s, SHARPNESS, MARGIN)


@jit
def chance_lost_on_curve(needed_s: float, later_s: float, left_s: float, sharpness: float, margin: float) -> float:
    """By how much the chance to be in time falls where a little of the time needed is new: `later_s`."""
    late = sharpness * (margin * needed_s / left_s - 1.0)
    if abs(late) > FAR:
        return 0.0
    chance = 1.0 / (1.0 + math.exp(late))
    return chance * (1.0 - chance) * sharpness * margin * later_s / left_s


@jit
def steps_left(engine, position, other, omniscient):
    """Tokens that the request `other`, at `position` of the engine's heap, has still to make: in truth, or by its forecast."""
    if omniscient:
        return (engine.finish[position] >> ORDER_BITS) - engine.iteration
    made = other.generated if engine.observed == 1 else engine.iteration - other.joined + other.generated
    return max(other.forecast_tokens - made, LEAST_LEFT * other.forecast_tokens)


@jit
def expected_losses(w, q, request, way_s, now, omniscient):
    """Deadlines that `request` is expected to cost in the engine of provider q, which has been advanced to `now`.

    Each request in the batch becomes later by what one more decode costs.

    way_s        to provider q and back (s)
    omniscient   1: with the true lengths of all answers; 0: with forecasts, as a provider knows them
    """
    node = w.node[q]
    engine = w.engine[q]
    profile = w.profile[q]
    output = request.output_tokens if omniscient else request.forecast_tokens
    held = engine.running + engine.waiting + node.queued
    tokens = engine.kv_tokens + request.prompt_tokens + 0.5 * output
    before_s = engine_model.decode_s(profile, max(held, 1.0), engine.kv_tokens)
    after_s = engine_model.decode_s(profile, held + 1.0, tokens)
    done_s = way_s + provider.local_completion(node, engine, profile, request.prompt_tokens, output, request.tier)
    losses = 1.0 - chance_in_time(done_s, max(request.deadline_s - now, 0.1))
    for position in range(engine.running):
        index = engine.heap[position]
        if index != NONE and w.request[index].kind == USER:
            other = w.request[index]
            steps = steps_left(engine, position, other, omniscient)
            losses += chance_lost(steps * after_s, steps * (after_s - before_s), max(other.deadline_s - now, 0.05))
    return losses


@jit
def meets_token_objectives(ttft_s: Any, latency_s: Any, output_tokens: Any, ttft_slo_s: Any, tpot_slo_s: Any) -> Any:
    """Whether an answer, or each of an array, meets its TTFT and TPOT objectives; 0 stands for none.

    source   `vllm bench serve --goodput`: TPOT is (latency - TTFT) / (output tokens - 1), and 0 for a single token
    """
    is_fluent = (tpot_slo_s == 0.0) | (output_tokens <= 1) | (latency_s <= ttft_s + tpot_slo_s * (output_tokens - 1))
    return is_fluent & ((ttft_slo_s == 0.0) | (ttft_s <= ttft_slo_s))
