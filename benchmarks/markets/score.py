"""Scores policies in one market, beside the central autoscaler as retuned for it."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np

from benchmarks.elastic.tune import search, welfare_in
from benchmarks.study import cached
from wwwserve.agents.baselines.autoscalers import TunedAutoscaler
from wwwserve.agents.benchmark.entries import play
from wwwserve.agents.evaluation.metrics import FIRST_SEED
from wwwserve.agents.evaluation.results import BEST_RULE, rounded
from wwwserve.agents.evaluation.statistics import estimate, mean
from wwwserve.agents.policies.policy import LoadedPolicy, load
from wwwserve.envs.config_files import Simulation, terms
from wwwserve.envs.scenario import Scenario

RULE, ALWAYS_ON = "retuned rule", "always_on"
_SMALL_MARKET, _MIN_EPISODES = 12, 12
"""Markets of more providers play fewer episodes, down to the second number."""
_TUNED = ("target", "fill", "least", "window_s", "fill_share", "specialise_from")
"""The settings of the autoscaler that depend most on the market."""


def market_of(policy: LoadedPolicy, env: Scenario) -> Simulation:
    """The open market, under the payment rule that the policy was trained with."""
    trained = getattr(policy.policy, "card", {}).get("config", {}).get("market", {})
    market = terms("open")
    return Simulation(env=env, market=replace(market, payment=trained.get("payment") or market.payment))


def retune(env: Scenario, episodes: int, trials: int, cache: Path) -> dict[str, float]:
    """Search the autoscaler's settings on episodes that are not scored, unless `cache` has the result."""
    simulation = Simulation(env=env, market=terms("elastic"))
    inputs = simulation, episodes, trials, _TUNED, "benchmarks.elastic.tune:search"
    return dict(cached(cache / BEST_RULE, inputs, lambda: search(BEST_RULE, trials, welfare_in(simulation, episodes), _TUNED)[1]))


def _at_its_best(policies: list[LoadedPolicy], env: Scenario, episodes: int) -> dict[str, Any]:
    """Play the variants of an opponent at the flat price and under asks, and keep the highest welfare."""
    markets = [Simulation(env=env, market=terms(name)) for name in ("elastic", "open")]
    return max((play(market, policy, episodes) for market in markets for policy in policies), key=lambda one: sum(one["welfare"]))


def episodes_in(env: Scenario, episodes: int) -> int:
    return min(episodes, max(_MIN_EPISODES, episodes * _SMALL_MARKET // env.population))


def score(env: Scenario, policies: list[str], episodes: int, trials: int, cache: Path) -> dict[str, Any]:
    """Return the means of each policy, and its paired gains over the two opponents."""
    episodes = episodes_in(env, episodes)
    settings = retune(env, max(episodes // 3, 1), trials, cache)
    rule = load(BEST_RULE)
    opponents = {
        RULE: _at_its_best([rule, replace(rule, policy=TunedAutoscaler(**settings))], env, episodes),
        ALWAYS_ON: _at_its_best([load(ALWAYS_ON)], env, episodes),
    }
    played = dict(opponents)
    for name in policies:
        policy = load(name, seed=FIRST_SEED)
        played.setdefault(name if policy.name in played else policy.name, play(market_of(policy, env), policy, episodes))
    rows: dict[str, dict[str, Any]] = {}
    for name, one in played.items():
        rows[name] = {key: round(float(np.mean(one[key])), 4) for key in ("welfare", "attainment", "gpu_cost")}
        rows[name]["over"] = {
            other: rounded(estimate(np.subtract(one["welfare"], theirs["welfare"]), mean)) for other, theirs in opponents.items()
        }
    return {"episodes": episodes, "rule": settings, "policies": rows}
