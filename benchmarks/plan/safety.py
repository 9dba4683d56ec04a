"""Plans for drawn histories with peaks and growth, and replays each recommendation: on its history, and on unseen requests."""

from collections import Counter
from pathlib import Path
from typing import Any

import numpy as np

from wwwserve.conf import ConfigError
from wwwserve.envs.demand import traces
from wwwserve.envs.sim.fleets import goodput_rps
from wwwserve.plan import fleet
from wwwserve.plan.fitting import Fit
from wwwserve.plan.history import HOUR_S, REQUEST, History, Requests, divide, in_order
from wwwserve.plan.planner import make_plan
from wwwserve.plan.twin import Twin

_SEEDS = range(20, 40)
"""Lower ones were used to design the stress test."""
_SPAN_S = 2.0 * HOUR_S
_SECONDS = np.arange(_SPAN_S)
_HARDWARE = (("rtx4090_qwen3_8b", 30.0), ("rtx3090_qwen3_8b", 40.0), ("a100_qwen3_32b", 60.0))
"""Each with its objective, in s."""


def _curve(rng: np.random.Generator) -> np.ndarray:
    """Draw the load of each second, at most 1: a wave, growth of up to 2.5x, and one to three sudden peaks of 2x to 4x."""
    curve = 1.0 + rng.uniform(0.0, 0.7) * np.sin(2.0 * np.pi * (_SECONDS / HOUR_S + rng.random()))
    curve *= rng.uniform(1.0, 2.5) ** (_SECONDS / _SPAN_S)
    for begin in rng.integers(len(curve), size=rng.integers(1, 4)):
        curve[begin : begin + rng.integers(120, 900)] *= rng.uniform(2.0, 4.0)
    return np.asarray(curve / curve.max())


def _requests(rates: np.ndarray, lengths: np.ndarray, tier: int, rng: np.random.Generator) -> Requests:
    times = np.repeat(_SECONDS, rng.poisson(rates))
    requests = np.zeros(len(times), REQUEST)
    requests["arrival_s"] = times + rng.random(len(times))
    requests["prompt_tokens"], requests["output_tokens"] = rng.choice(lengths, len(times)).T
    requests["tier"] = tier
    return in_order(requests)


def _trial(folder: Path, seed: int, lengths: np.ndarray) -> dict[str, Any]:
    rng = np.random.default_rng(seed)
    name, slo_s = _HARDWARE[seed % len(_HARDWARE)]
    own = fleet.from_flags([f"{rng.integers(3, 8)}x{name}"], "--engines").with_objective(slo_s=slo_s)
    own = own.with_terms(None, float(rng.choice([30, 120, 300])))
    prompt, output = lengths.mean(axis=0)
    rates = _curve(rng) * rng.uniform(0.3, 0.9) * len(own.engines) * goodput_rps(own.engines[0].profile, prompt, output, slo_s)
    history = History("a drawn history", None, _requests(rates, lengths, own.default_tier, rng))
    try:
        plan = make_plan(folder, history, Fit(own), divide(history.source, history))
    except ConfigError as error:
        return {"refusal": str(error)}
    if (row := plan.recommended) is None:
        return {"refusal": plan.refusal}
    replays = {"history": history.requests}
    replays |= {f"unseen at {factor:g}x": _requests(factor * rates, lengths, own.default_tier, rng) for factor in (1.0, 1.2)}
    attainments = {
        key: Twin(folder, row.fleet_of(own), requests, _SPAN_S + 2.0 * slo_s).play(row.load_policy(own)).attainment
        for key, requests in replays.items()
    }
    missed = [key for key, attainment in attainments.items() if attainment < own.target]
    return {"recommended": row.label, "cost_share": row.cost / plan.rows[0].cost, "attainment": attainments, "missed": missed}


def run(folder: Path) -> dict[str, Any]:
    lengths = traces.load("azure-conversation")[:, 1:]
    trials = [_trial(folder, seed, lengths) for seed in _SEEDS]
    advised = [trial for trial in trials if "recommended" in trial]
    return {
        "trials": trials,
        "recommendations": len(advised),
        "mean_cost_share": float(np.mean([trial["cost_share"] for trial in advised])),
        "missed": Counter(key for trial in advised for key in trial["missed"]),
    }
