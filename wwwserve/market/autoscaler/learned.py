"""The learned reserve: its history, the inputs of its network, and the meaning of the outputs.

Once a minute, a network (wwwserve/reserve_model.py) chooses a multiple of the recent load, a multiple of the formula, and a
hysteresis. The larger multiple is the reserve, which so follows the demand between two queries.
The constants here only scale inputs and outputs. Trained weights depend on them, so a change needs a new VERSION.
"""

import math
from collections.abc import MutableSequence, Sequence

from wwwserve.market.action import TIERS
from wwwserve.market.autoscaler import forecast
from wwwserve.market.autoscaler.reserve_state import LOAD_WINDOWS_S, OUTCOME_WINDOWS_S, OUTPUT_NAMES, PEAK_WINDOWS_S
from wwwserve.market.jit import jit
from wwwserve.market.provider import Provider

VERSION = 1
INTERVAL_S = 60.0
MIN_HISTORY_S, MAX_GAP_S = 600.0, 3600.0
"""The formula applies until the history is this long. After such a gap, it starts again."""
OUTPUT_RANGE = -5.0, 8.0
LOAD, FORMULA, HYSTERESIS = range(len(OUTPUT_NAMES))
INPUT_NAMES = (
    *("load", "trend_1m", "trend_4m", "trend_15m", "growth", "spread", "rise", "peak_30m", "peak_4h", "new_history"),
    *("utilization", "running", "engines", "kv_usage", "wait", "peer_latency", "load_over_demand"),
    *("missed_2m", "missed_15m", "missed_2h", "utilization_over_missed", "caution", "requests", "target"),
    *("start_time", "slo", "output", "prompt", "shared_prompt", "minor_tiers", "has_admission", "goodput_over_capacity"),
    *(f"{name}_scale" for name in OUTPUT_NAMES),
)


@jit
def engine_tps(node: Provider) -> float:
    """The goodput of an average engine."""
    return node.total_tps / node.market_engines


@jit
def _utilization(node: Provider) -> float:
    return min(node.load_tps / max(node.running_tps, 1e-9), 3.0)


# -- history


@jit
def record_outcome(node: Provider, missed: bool) -> None:
    for window in range(len(OUTCOME_WINDOWS_S)):
        node.recent_ended[window] += 1.0
        node.recent_missed[window] += missed
    if missed:
        node.missed_utilization += _utilization(node)


@jit
def _weight(node: Provider, window_s: float) -> float:
    """Of the newest entry in a moving average, which is a plain mean while the history is shorter than its window."""
    return min(node.unrecorded_s / min(window_s, max(node.history_s, 1e-9)), 1.0)


@jit
def record_market(node: Provider, usage: float, wait_s: float, span_s: float) -> None:
    """Add a survey to the history; `usage` is the sum over the engines that sell, and `wait_s` their mean."""
    node.unrecorded_s += span_s
    if forecast.is_young(node):
        node.is_learned = 0
        return
    node.history_s = 0.0 if node.unrecorded_s > MAX_GAP_S else node.history_s + span_s
    load = node.mean_load
    for window, window_s in enumerate(LOAD_WINDOWS_S):
        load[window] += _weight(node, window_s) * (node.load_tps / engine_tps(node) - load[window])
    for window, window_s in enumerate(PEAK_WINDOWS_S):
        node.peak_load[window] = max(load[0], node.peak_load[window] * math.exp(-node.unrecorded_s / window_s))
    node.peak_rise = max(load[1] - load[2], node.peak_rise * math.exp(-node.unrecorded_s / PEAK_WINDOWS_S[-1]))
    node.load_spread += _weight(node, LOAD_WINDOWS_S[-1]) * (abs(load[0] - load[2]) - node.load_spread)
    node.mean_usage += _weight(node, LOAD_WINDOWS_S[0]) * (usage - node.mean_usage)
    node.mean_wait_s += _weight(node, LOAD_WINDOWS_S[0]) * (min(wait_s, node.slo_s) - node.mean_wait_s)
    for window, window_s in enumerate(OUTCOME_WINDOWS_S):
        decay = math.exp(-node.unrecorded_s / window_s)
        node.recent_ended[window] *= decay
        node.recent_missed[window] *= decay
    node.missed_utilization *= math.exp(-node.unrecorded_s / OUTCOME_WINDOWS_S[-1])
    node.unrecorded_s = 0.0


@jit
def has_history(node: Provider) -> bool:
    return node.history_s >= MIN_HISTORY_S and not forecast.is_young(node)


@jit
def applies(node: Provider) -> bool:
    return node.target > 0.0 and node.uses_learned == 1


@jit
def is_due(node: Provider, now: float) -> bool:
    return applies(node) and node.market_engines > 0 and now >= node.sized_s + INTERVAL_S - 1e-6


# -- inputs, in the order of INPUT_NAMES


@jit
def _log_ratio(engines: float, reference: float) -> float:
    return math.log((engines + 0.05) / (reference + 0.05))


@jit
def _demand_inputs(node: Provider) -> tuple[float, ...]:
    load = node.mean_load
    return (
        3.0 * load[1] / node.market_engines - 1.5,
        6.0 * _log_ratio(load[0], load[1]),
        6.0 * _log_ratio(load[1], load[2]),
        4.0 * _log_ratio(load[2], load[3]),
        3.0 * math.log1p(node.growth),
        math.log(10.0 * node.load_spread / (load[2] + 0.05) + 0.1),
        math.log(5.0 * node.peak_rise / (load[2] + 0.05) + 0.1),
        4.0 * _log_ratio(node.peak_load[0], load[1]) - 0.5,
        2.0 * _log_ratio(node.peak_load[1], load[1]) - 0.5,
        3.0 * math.exp(-node.history_s / LOAD_WINDOWS_S[-1]),
    )


@jit
def _supply_inputs(node: Provider) -> tuple[float, ...]:
    running = node.running_tps / engine_tps(node)
    return (
        3.0 * _log_ratio(node.mean_load[1], running) + 1.0,
        1.5 * _log_ratio(running, 3.0),
        1.5 * math.log(node.market_engines / 5.0),
        4.0 * node.mean_usage / max(running, 1.0) - 1.5,
        0.7 * math.log1p(500.0 * node.mean_wait_s / node.slo_s),
        math.log(5.0 * node.delegated_ratio + 0.05),
        2.0 * math.log((node.load_tps + 1e-3) / (node.fast_tps + 1e-3)) - 0.5,
    )


@jit
def _outcome_inputs(node: Provider) -> tuple[float, ...]:
    allowed = max(1.0 - node.target, 1e-3)
    missed, ended = node.recent_missed, node.recent_ended
    return (
        math.log1p(100.0 * missed[0] / (ended[0] + 10.0)),
        math.log1p(200.0 * missed[1] / (ended[1] + 20.0)),
        math.log1p(400.0 * missed[2] / (ended[2] + 40.0)),
        3.0 * (_utilization(node) * missed[2] - node.missed_utilization) / (missed[2] + 0.001 * ended[2] + 2.0),
        node.caution,
        0.7 * math.log1p(ended[1]) - 4.0,
        math.log(0.01 / min(allowed, 0.05)),
    )


@jit
def _workload_inputs(node: Provider) -> tuple[float, ...]:
    total = output = prompt = shared = goodput_tps = major = 1e-9
    for tier in range(TIERS):
        demand_tps = node.market_demand[tier]
        total += demand_tps
        output += demand_tps * (node.shape_output[tier] or node.tier_output[tier])
        prompt += demand_tps * node.shape_prompt[tier]
        shared += demand_tps * node.shape_shared[tier]
        goodput_tps += demand_tps * node.goodput_tps[tier]
        major = max(major, demand_tps)
    return (
        math.log((node.start_s + 20.0) / 150.0),
        math.log(node.slo_s / 120.0),
        math.log(output / total / 400.0),
        0.6 * math.log(prompt / total / 2000.0 + 0.01),
        2.0 * shared / prompt,
        4.0 * (1.0 - major / total),
        0.5 if node.admission else -0.5,
        2.0 * math.log(goodput_tps / total / max(node.capacity_tps, 1.0)) + 1.0,
    )


@jit
def write_inputs(out: MutableSequence[float], node: Provider) -> None:
    """They come from gossip and from the provider's own measurements alone."""
    scales = 4.0 * node.scale[LOAD], 4.0 * node.scale[FORMULA], 4.0 * node.scale[HYSTERESIS]
    inputs = _demand_inputs(node) + _supply_inputs(node) + _outcome_inputs(node) + _workload_inputs(node) + scales
    for index, value in enumerate(inputs):
        out[index] = min(max(value, -4.0), 4.0)


# -- outputs


@jit
def apply_outputs(node: Provider, outputs: Sequence[float], now: float) -> None:
    """Move the factors halfway to those of the outputs. Without history, or if an output is invalid, the formula applies."""
    node.sized_s = now
    is_valid = has_history(node) and len(outputs) == len(OUTPUT_NAMES)
    for output in outputs:
        is_valid = is_valid and math.isfinite(output)
    node.is_learned = int(is_valid)
    for index in range(len(outputs) if is_valid else 0):
        output = min(max(outputs[index], OUTPUT_RANGE[0]), OUTPUT_RANGE[1])
        node.scale[index] += 0.5 * (0.2 * output - node.scale[index])


@jit
def required_tps(node: Provider, formula_tps: float, target_margin: float) -> float:
    load_tps = node.mean_load[1] * engine_tps(node)
    return max(math.exp(node.scale[LOAD]) * target_margin * load_tps, 0.6 * math.exp(2.0 * node.scale[FORMULA]) * formula_tps)


@jit
def hysteresis(node: Provider) -> float:
    return 1.0 + 0.15 * math.exp(3.0 * node.scale[HYSTERESIS])
