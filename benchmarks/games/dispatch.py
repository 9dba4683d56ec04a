"""Scores trained policies and their baselines in the dispatch game."""

from itertools import product
from typing import Any

from benchmarks import tuned_paper
from benchmarks.baselines import rules
from benchmarks.games.heads import welfare
from benchmarks.games.search import SEARCH_SEED, TEST_SEED, best_of
from wwwserve import Simulation, load
from wwwserve.agents.evaluation import scoring
from wwwserve.agents.policies.policy import LoadedPolicy
from wwwserve.market.action import ACTION_NVEC

RULES = "specialist", "paper", "random", "local_only"
ROUTERS = "central", "tier_pools", "least_requests", "power_of_two", "round_robin"
METRICS = "slo_attainment", "latency_s_mean", "delegated_share", "welfare"
CONSTANT_ROUNDS = (4, 25), (12, 5), (48, 1)
EPISODES, PAPER_SEARCH_EPISODES = 128, 32


def score(simulation: Simulation, policy: str) -> dict[str, Any]:
    return _metrics(simulation, load(policy, seed=TEST_SEED))


def best_specialist(simulation: Simulation) -> dict[str, Any]:
    rule = rules.RULES["specialist"]
    search = rule.tune()
    return {"search": search, **_metrics(simulation, rule.policy(search["settings"]))}


def _metrics(simulation: Simulation, policy: LoadedPolicy) -> dict[str, Any]:
    [result] = scoring.score(simulation, policy, EPISODES, TEST_SEED, record=True).evaluation.played.values()
    return {key: result.metrics[key].round(4).tolist() for key in METRICS}


def best_constant(simulation: Simulation) -> dict[str, Any]:
    def total(name: str, episodes: range) -> float:
        return float(welfare(simulation, name, "", SEARCH_SEED, episodes).sum())

    names = ["constant:" + "-".join(map(str, levels)) for levels in product(*map(range, ACTION_NVEC))]
    best = best_of(names, total, CONSTANT_ROUNDS)
    return {"policy": best, **score(simulation, best)}


def best_paper(simulation: Simulation) -> dict[str, Any]:
    settings = tuned_paper.tune(simulation, PAPER_SEARCH_EPISODES)
    return {"settings": settings, **score(tuned_paper.with_settings(simulation, settings), "paper")}
