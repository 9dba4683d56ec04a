"""Gives each simulated provider the limits of a trading node (scenario.OwnerLimits)."""

import math
from typing import Any

from wwwserve.envs.sim.front_door import fleet_of
from wwwserve.envs.sim.state import ProviderSpec, SimRequest, SimTables
from wwwserve.market.autoscaler import decide, handover, make_or_buy, reserve
from wwwserve.market.autoscaler.reserve_state import ProviderLimits
from wwwserve.market.jit import jit

_LEARNING_ANSWERS = 2
"""Answers over which a provider learns its engine's speed. This stands in for the fit of a node."""


@jit
def limits_of(world: SimTables, index: int, is_handed_over: int) -> ProviderLimits:
    return world.limits[2 * (index - world.node[index].first) + is_handed_over]


@jit
def set_limits(world: SimTables, index: int, spec: ProviderSpec) -> None:
    node, setting = world.node[index], world.setting[0]
    node.admission = setting.admission
    for choice in range(spec.class_first, spec.class_first + spec.class_count):
        kind = world.kind[world.choice[choice]]
        if kind.ttft_s + kind.tpot_s > 0.0:
            node.admission = setting.admission_with_objectives
            node.tier_tpot_s[kind.tier] = kind.tpot_s * (1.0 - world.net[node.network].strictness)
    if setting.front_door == 0:
        limits = limits_of(world, index, 0)
        node.target = limits.target
        node.checks_prices = limits.checks_prices
        handover.take_limits(node, limits)


@jit
def record_end(world: SimTables, origin: int, missed: bool, now: float) -> None:
    """Count an own request that was answered or given up."""
    node = world.node[origin]
    if node.target > 0.0:
        reserve.record_outcome(node, missed)
        decide.keep_min_attainment(fleet_of(world, node.network, range(origin, origin + 1)), world.driver[origin], missed, now)


@jit
def record_answer(world: SimTables, request: SimRequest, bill_micro: int) -> None:
    origin = request.origin
    make_or_buy.record_answer(world.node[origin], world.terms[0], world.profile[origin], request, request.output_tokens, bill_micro)


@jit
def learn_speed(world: SimTables, index: int) -> None:
    """After an answer, move a provider's profile towards its engine, whose true speed stays the same."""
    engine = world.engine[index]
    profile: Any = world.profile[index]  # a record, unlike its frozen class
    if world.setting[0].learn_profile == 0 or abs(engine.slowdown) < 1e-3:
        return
    factor = math.pow(1.0 + engine.slowdown, 1.0 / _LEARNING_ANSWERS)
    engine.slowdown = (1.0 + engine.slowdown) / factor - 1.0
    profile.weight_read_s *= factor
    profile.compute_fixed_s *= factor
    profile.token_s *= factor
    profile.sequence_s *= factor
    profile.kv_read_s *= factor
    profile.prefill_fixed_s *= factor
    profile.prefill_attention_s *= factor
