"""Fits the median answer length to one of the paper's latencies, and predicts the others."""

from typing import Any

import numpy as np
from scipy.optimize import brentq

from benchmarks.elastic.tune import SEED as FIT_SEED
from benchmarks.published import settings_of
from wwwserve.agents.benchmark.task import Task, with_market
from wwwserve.agents.evaluation.episodes import Settings
from wwwserve.agents.evaluation.metrics import FIRST_SEED
from wwwserve.agents.evaluation.results import rounded
from wwwserve.agents.evaluation.scoring import score
from wwwserve.agents.evaluation.statistics import ratio_of_means
from wwwserve.agents.policies.policy import load
from wwwserve.conf.compose import configure

FITTED = "setting-1", "local_only"
P95_OVER_MEDIAN = 5.75
"""The spread of the table `reasoning`, whose sigma is 1.063."""
TIMEOUT_S = 600
"""The released code gives up after this time, and its notebook drops such requests."""
_WORKLOAD = "env.workloads.reasoning"
_UNTIL_TIMEOUT = f"{_WORKLOAD}.slo_s={TIMEOUT_S}", f"env.horizon_s={750 + TIMEOUT_S}"


def experiment(name: str) -> Task:
    return settings_of("paper").benchmark.tasks[name]


def simulation_of(name: str, *overrides: str) -> Settings:
    return configure(Settings, with_market([*experiment(name).set, *overrides]), "evaluate")


def measure(setting: str, policy: str, episodes: int, seed: int, *overrides: str) -> dict[str, Any]:
    """Estimate the mean latency of the requests that finish before the timeout."""
    simulation = simulation_of(setting, *_UNTIL_TIMEOUT, *overrides)
    latencies_s = score(simulation, load(policy), episodes, seed, record=True).evaluation.played[policy].latencies_s
    finished = [episode[episode <= TIMEOUT_S] for episode in latencies_s]
    return {
        "reported_s": experiment(setting).reported[policy]["latency_s_mean"],
        "latency_s": rounded(ratio_of_means([episode.sum() for episode in finished], list(map(len, finished)))),
        "timed_out": round(float(np.mean(np.concatenate(latencies_s) > TIMEOUT_S)), 4),
    }


def fit(episodes: int) -> dict[str, int]:
    """Return the output lengths for conf/env/paper/_paper.yaml, with the median rounded to ten tokens."""

    def lengths(median: float) -> dict[str, int]:
        return {"output_median": round(median), "output_p95": round(P95_OVER_MEDIAN * median)}

    def error_s(median: float) -> float:
        overrides = (f"{_WORKLOAD}.lengths.{key}={tokens}" for key, tokens in lengths(median).items())
        result = measure(*FITTED, episodes, FIT_SEED, f"{_WORKLOAD}.truncate=true", *overrides)
        return float(result["latency_s"][0] - result["reported_s"])

    return lengths(round(brentq(error_s, 4000, 10_000, xtol=5), -1))


def predict(setting: str, episodes: int) -> dict[str, Any]:
    """Measure each reported latency in the shipped scenario, on episodes that the fit does not use."""
    return {policy: measure(setting, policy, episodes, FIRST_SEED) for policy in experiment(setting).reported}
