"""The scenario of the experiment: lengths, objectives, demand, cost and duration all follow from the engines' profiles."""

from collections.abc import Sequence
from pathlib import Path
from statistics import harmonic_mean, mean
from typing import Any

import yaml

from benchmarks.live.engines import CONTEXT, PLACES
from wwwserve.envs.config_files import profiles
from wwwserve.envs.fleets import goodput_rps
from wwwserve.market.engine_model import decode_s
from wwwserve.market.profile import EngineProfile

DECISION_S = 10
EPISODE_S, MIN_STARTS = 200, 5
"""An episode lasts this long, and at least as long as this many starts of an engine."""
LONGEST_S = 4.0
"""Time of the longest answer on the fastest engine when idle."""
LENGTHS = {"priority": (1 / 16, 1 / 8, 1 / 4), "flex": (1 / 4, 1 / 2, 1)}
"""Answers of each service tier, as shares of the longest."""
MEAN_PROMPT, MAX_PROMPT = 90, 600
"""Tokens, in the length table `reasoning`."""
SLACK = 1.5
"""A tier's objective, over the time of its longest answer on the slowest engine with half a batch."""
REQUEST_COST = 0.4
"""Reward that the GPU time of a request costs at full goodput: a little below its price, as in the default scenario."""
DOLLAR = 400
"""Reward that a dollar is worth."""
WAVE = {"level": [0.32, 0.36], "depth": [0.68, 0.76], "curves": [[0, 0, 0, 0, 1, 3, 4, 4]]}
"""Demand as a share of all engines' goodput: about 0.1 for half of an episode, then rising to 0.75, too much for one of two."""


def scenario(files: Sequence[Path]) -> str:
    """Write a scenario in YAML with one provider for each profile."""
    engines = profiles({str(file) for file in files})
    longest = min(LONGEST_S / min(_step_s(engine, 1, 0) for engine in engines.values()), CONTEXT - MAX_PROMPT)
    workloads: dict[str, dict[str, Any]] = {}
    for tier, shares in LENGTHS.items():
        lengths = [round(share * longest) for share in shares]
        slowest_s = max(lengths) * max(_step_s(engine, PLACES // 2, max(lengths)) for engine in engines.values())
        objective = {"lengths": "reasoning", "slo_s": round(SLACK * slowest_s, 1), "service_tier": tier}
        workloads |= {f"{tier}_{tokens}": objective | {"max_tokens": tokens} for tokens in lengths}
    goodputs = {
        name: harmonic_mean([goodput_rps(engine, MEAN_PROMPT, one["max_tokens"], one["slo_s"]) for one in workloads.values()])
        for name, engine in engines.items()
    }
    start_s = max(engine.start_s for engine in engines.values())
    horizon_s = max(EPISODE_S, DECISION_S * round(MIN_STARTS * start_s / DECISION_S))
    providers = [
        {
            "count": 1,
            "profiles": [name],
            "regions": ["lab"],
            "workloads": list(workloads),
            "cost_per_hour": round(3600 * REQUEST_COST * mean(goodputs.values()) / DOLLAR, 2),
            "demand": {"unit": "requests_per_s", "schedule": [[horizon_s, round(goodputs[name], 2), round(goodputs[name], 2)]]},
        }
        for name in map(str, files)
    ]
    settings = {
        "defaults": ["_base", "_lab"],
        "name": "engines",
        "horizon_s": horizon_s,
        "arrivals_until_s": horizon_s,
        "decision_interval_s": DECISION_S,
        "mix_s": DECISION_S,
        "engine_jitter": 0.2,  # in training: a policy must stand what a calibration does not see
        "request_slots": 1024,
        "duel_slots": 8,
        "reward": {"gpu_cost": DOLLAR},
        "wave": WAVE | {"period_s": [round(0.9 * horizon_s), round(1.1 * horizon_s)]},
        "workloads": workloads,
        "providers": providers,
    }
    return yaml.safe_dump(settings, sort_keys=False, default_flow_style=None)


def _step_s(engine: EngineProfile, batch: int, answer_tokens: int) -> float:
    """Duration of an iteration that decodes a batch of requests, each halfway through its answer."""
    return float(decode_s(engine, batch, batch * (MEAN_PROMPT + answer_tokens / 2)))  # type: ignore[no-untyped-call]
