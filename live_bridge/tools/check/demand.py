"""The scenario of a check: lengths, objectives and rates follow from the engines' profiles."""

import math
from bisect import bisect
from collections.abc import Mapping
from statistics import fmean, harmonic_mean
from typing import Any

from wwwserve.agents.policies.serving_setup import ELASTIC_INTERVAL_S
from wwwserve.market import capacity
from wwwserve.market.engine_model import BLOCK_TOKENS, decode_s
from wwwserve.market.profile import EngineProfile

MEAN_PROMPT, MAX_PROMPT = 90, 600
"""Tokens, in the length table `reasoning`."""
LENGTHS = {"priority": (1 / 16, 1 / 8, 1 / 4), "flex": (1 / 4, 1 / 2, 1)}
"""Answers of each service tier, as shares of the longest."""
MIN_LONGEST, MAX_LONGEST = 16, 1448
"""Tokens of the longest answer. Most answers of that table are longer, so they are cut to their share of it."""
MIN_CONTEXT = MAX_PROMPT + MIN_LONGEST
SLACK = 2.0
"""A tier's objective, over the time of its longest answer on the slowest engine with half a batch."""
DEADLINE_SHARE = 1 / 6
"""The longest objective, as a share of an episode."""
LOW, HIGH = 0.1, 0.7
"""Demand in the middle and at both ends of an episode, as a share of what all engines can answer in time."""
DAY = [round(1 + math.cos(2 * math.pi * hour / 24), 3) for hour in range(24)]
"""The shape of the demand, from one day's peak to the next. It is the same for all engines and policies."""


def scenario(
    profiles: Mapping[str, EngineProfile], context: int, horizon_s: float, workload_s: float | None = None
) -> dict[str, Any]:
    """Return a scenario with one provider for each profile; `context` is the engines' shortest context length.

    The requests fit an episode of `workload_s`, by default this one.
    """

    def objective_s(tokens: int) -> float:
        return SLACK * max(_answer_s(profile, tokens) for profile in profiles.values())

    lengths = range(MIN_LONGEST, min(MAX_LONGEST, context - MAX_PROMPT) + 1)
    longest = lengths[max(bisect(lengths, DEADLINE_SHARE * (workload_s or horizon_s), key=objective_s) - 1, 0)]
    workloads: dict[str, dict[str, Any]] = {}
    for tier, shares in LENGTHS.items():
        answers = [round(share * longest) for share in shares]
        common = {"lengths": "reasoning", "slo_s": round(objective_s(max(answers)), 2), "service_tier": tier}
        workloads |= {f"{tier}_{tokens}": common | {"max_tokens": tokens} for tokens in answers}
    providers = []
    for name, profile in profiles.items():
        rate = round(harmonic_mean([_goodput_rps(profile, one["max_tokens"], one["slo_s"]) for one in workloads.values()]), 3)
        demand = {"unit": "requests_per_s", "schedule": [[horizon_s, rate, rate]]}
        providers.append({"count": 1, "profiles": [name], "regions": ["lab"], "workloads": list(workloads), "demand": demand})
    level, depth = (HIGH + LOW) / 2, (HIGH - LOW) / (HIGH + LOW)
    return {
        "defaults": ["_base", "_lab"],
        "name": "check",
        "horizon_s": horizon_s,
        "arrivals_until_s": horizon_s,
        "decision_interval_s": ELASTIC_INTERVAL_S,
        "mix_s": 10,
        "wave": {"level": [level] * 2, "depth": [depth] * 2, "period_s": [horizon_s] * 2, "curves": [DAY]},
        "workloads": workloads,
        "providers": providers,
    }


def varied_wave(episode_s: float, *, is_steep: bool) -> dict[str, list[float]]:
    """Return the waves of a training: each episode draws its level, depth, period and phase. Steep ones nearly fill all engines."""
    if is_steep:
        return {"level": [0.35, 0.5], "depth": [0.65, 0.95], "period_s": [0.6 * episode_s, 1.3 * episode_s]}
    return {"level": [0.32, 0.45], "depth": [0.65, 0.9], "period_s": [0.8 * episode_s, 1.3 * episode_s]}


def mean_rps(scenario: Mapping[str, Any]) -> float:
    """Return the requests per second of an average provider, over an episode."""
    return float((HIGH + LOW) / 2 * fmean(provider["demand"]["schedule"][0][1] for provider in scenario["providers"]))


def _answer_s(profile: EngineProfile, tokens: int) -> float:
    """Return the latency of an answer in half a batch, with the prefills of the others."""
    batch = max(min(profile.max_num_seqs, BLOCK_TOKENS * profile.kv_blocks / (MEAN_PROMPT + tokens)) / 2, 1.0)
    prefills_s = batch * (profile.prefill_fixed_s + MEAN_PROMPT * profile.token_s)
    return float(profile.http_overhead_s + prefills_s + tokens * decode_s(profile, batch, batch * (MEAN_PROMPT + tokens / 2)))


def _goodput_rps(profile: EngineProfile, tokens: int, slo_s: float) -> float:
    return capacity.goodput_tps(profile, MEAN_PROMPT, 0.0, tokens, capacity.BUDGET * slo_s) / tokens
