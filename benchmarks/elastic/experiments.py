"""What `ppo_elastic` reaches beside the autoscalers, on the episodes of the protocol."""

import csv
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np

from benchmarks.elastic.tune import BEST_TIMETABLE, timetable
from wwwserve.agents.baselines.autoscalers import AUTOSCALERS
from wwwserve.agents.benchmark.entries import play
from wwwserve.agents.evaluation.episodes import Settings, make_batch, play_episodes
from wwwserve.agents.evaluation.metrics import FIRST_SEED
from wwwserve.agents.evaluation.results import rounded
from wwwserve.agents.evaluation.statistics import estimate, mean
from wwwserve.agents.policies.policy import LoadedPolicy, load
from wwwserve.conf.compose import configure
from wwwserve.market.provider import RELEASED

LEARNED = "ppo_elastic"
TRANSFER = {"wwwserve": 128, "day": 8, "trace-azure": 32, "trace-servegen": 32, "coding-agents": 16}
FIXED = ("trace-azure", "trace-servegen", "paper-1", "paper-2", "paper-3", "paper-4", "mix-slow", "waves-slow")
FIXED_BASELINES = ("least_requests", "ppo_general")
TARGET_FACTORS = (0.5, 0.7, 1.0, 1.4, 2.0)
GPU_COSTS = (100, 200, 400, 800, 1600)


def elastic_market(*overrides: str) -> Settings:
    return configure(Settings, ["market=elastic", *overrides], "evaluate")


def _play(market: Settings, policy: str | LoadedPolicy, episodes: int) -> dict[str, np.ndarray]:
    """Attainment, GPU cost and welfare of each episode."""
    played = play(market, load(policy, seed=FIRST_SEED) if isinstance(policy, str) else policy, episodes)
    return {key: np.array(played[key]) for key in ("attainment", "gpu_cost", "welfare")}


def _means(played: dict[str, np.ndarray]) -> dict[str, float]:
    return {key: round(float(values.mean()), 4) for key, values in played.items()}


def _gain(ours: dict[str, np.ndarray], theirs: dict[str, np.ndarray], key: str) -> list[float] | None:
    return rounded(estimate(ours[key] - theirs[key], mean))


def transfer() -> dict[str, Any]:
    """The shipped policy beside the best rule and always on, in the default scenario and in unseen ones."""
    rows = {}
    for name, episodes in TRANSFER.items():
        market = elastic_market(f"env={name}")
        ours, rule, always_on = (_play(market, policy, episodes) for policy in (LEARNED, "tuned_autoscaler", "always_on"))
        gains = {"over_rule": _gain(ours, rule, "welfare"), "over_always_on": _gain(ours, always_on, "attainment")}
        rows[name] = {"episodes": episodes, **_means(ours), **gains, "rule": _means(rule), "always_on": _means(always_on)}
    clock_only = _means(_play(elastic_market(), timetable(BEST_TIMETABLE), TRANSFER["wwwserve"]))
    return {"scenarios": rows, "clock_only": clock_only}


def fixed() -> dict[str, Any]:
    """The shipped policy's attainment minus those of least requests and of `ppo_general`, where no engine can be released."""
    rows = {}
    for name in FIXED:
        market = elastic_market(f"env={name}")
        groups = [replace(group, releasable=0.0) for group in market.env.providers]
        market = replace(market, env=replace(market.env, providers=groups))
        ours = _play(market, LEARNED, 32)
        rows[name] = {other: _gain(ours, _play(market, other, 32), "attainment") for other in FIXED_BASELINES}
    return {"scenarios": rows}


def frontier() -> dict[str, Any]:
    """Attainment over GPU cost: each autoscaler over its target, and the shipped policy over the weight of a dollar."""
    market = elastic_market()
    curves = {
        name: [_means(_play(market, f"{name}:{factor * kind().target:.3f}", 32)) for factor in TARGET_FACTORS]
        for name, kind in AUTOSCALERS.items()
    }
    curves[LEARNED] = [_means(_play(elastic_market(f"env.reward.gpu_cost={weight}"), LEARNED, 32)) for weight in GPU_COSTS]
    return {"curves": curves | {"always_on": [_means(_play(market, "always_on", 32))]}}


def day() -> dict[str, Any]:
    """Demand and running GPUs in each ten minutes of the first `day`."""

    def follow(name: str) -> dict[str, list[float]]:
        policy, steps = load(name, seed=FIRST_SEED), []
        batch = make_batch(elastic_market("env=day"), policy, FIRST_SEED, range(1), record=False)

        def note() -> None:
            running = (batch.engines()["power"] != RELEASED) & (batch.world.node["online"] == 1)
            steps.append((batch.reward_parts[..., :2].sum() / batch.scenario.decision_interval_s, running.sum()))

        play_episodes(batch, policy, note)
        demand, gpus = np.reshape(steps, (144, -1, 2)).mean(axis=1).round(2).T.tolist()
        return {"requests_per_s": demand, "gpus": gpus}

    return {"policies": {name: follow(name) for name in (LEARNED, "tuned_autoscaler")}}


def curve(run: Path) -> dict[str, Any]:
    """Extract the learning curve of a run of `python train.py`."""
    with (run / "metrics.csv").open(newline="", encoding="utf-8") as text:
        rows = [row for row in csv.DictReader(text) if row["curve/welfare"]]
    columns = [name for name in rows[0] if name == "agent_steps" or name.startswith("curve/")]
    return {"curves": {name.removeprefix("curve/"): [round(float(row[name])) for row in rows] for name in columns}}


PARTS: dict[str, Callable[[], dict[str, Any]]] = {"transfer": transfer, "fixed": fixed, "frontier": frontier, "day": day}
