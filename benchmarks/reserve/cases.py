"""The markets and the contenders of the benchmark, and how one is scored in the other."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import numpy as np

from benchmarks.study import DAYS, DRAWN_MARKETS, FIRST_SEED, LIGHT_DAYS, RESERVE, TARGET, simulation_of
from wwwserve.agents.evaluation.episodes import play_episodes
from wwwserve.agents.evaluation.scoring import Scores
from wwwserve.agents.policies.policy import load
from wwwserve.envs.batch import BatchedMarket
from wwwserve.envs.config_files import scenario
from wwwserve.games import OPEN
from wwwserve.market.autoscaler import reserve_state
from wwwserve.market.provider import RELEASED

HERE = Path(__file__).parent
BASELINE = "always_on"


@dataclass(frozen=True)
class Contender:
    reserve: str = "learned"
    policy: str = "ppo_provider_v2"
    disabled: int = 0
    settings: Mapping[str, Any] = field(default_factory=dict)


ABLATIONS = {
    "slow-engine hold": Contender(disabled=reserve_state.SLOW_ENGINE_HOLD),
    "forced routing": Contender(disabled=reserve_state.FORCED_ROUTING),
    "growth after misses": Contender(disabled=reserve_state.MISS_FEEDBACK),
    "distrust after misses": Contender(disabled=reserve_state.DISTRUST),
    "min_attainment": Contender(settings={"env.limits.min_attainment": 0}),
    "patience of deferred requests": Contender(disabled=reserve_state.DEFERRED_PATIENCE),
}
TRAINED = {folder.name: Contender(str(folder)) for folder in sorted(HERE.glob("trained/*"))}
"""The other training seeds, and the rule of tune.py."""
CONTENDERS = {"learned": Contender(), **TRAINED, "formula": Contender("formula"), **ABLATIONS}
CONTENDERS |= {policy: Contender("formula", policy) for policy in ("hpa", BASELINE)}
SHIPPED = {"default_formula": Contender("formula", "ppo_provider_v4"), "default": Contender(policy="ppo_provider_v4")}
CONTENDERS |= SHIPPED | {"node": Contender(policy=OPEN.policy), "constant": Contender(policy="constant:4-1-0-1")}
_ALL = ("learned", *TRAINED, "formula", "hpa")
_WITH_TARGET = "learned", "rule", "formula"


@dataclass(frozen=True)
class Case:
    markets: list[Path]
    contenders: tuple[str, ...] = _WITH_TARGET
    settings: Mapping[str, Any] = field(default_factory=dict)
    episodes: int = 1


HOURS = sorted(DRAWN_MARKETS.glob("*.yaml"))
_DEFAULT_NODE = {"env.limits.make_or_buy": True, "env.limits.check_prices": True, "env.size_estimator": True}
_SLOW = {"env.engine_slowdown": 1.3}
_LATE_STEP = {
    "env.horizon_s": 12_000,
    "env.arrivals_until_s": 12_000,
    "env.providers.0.demand.schedule": [[10_800, 2, 2], [12_000, 6, 6]],
}
CASES = {
    "days": Case(DAYS, (*_WITH_TARGET, *SHIPPED), {"env.limits.make_or_buy": True}),
    "default nodes": Case(DAYS, ("node", "constant"), _DEFAULT_NODE),
    "five days": Case(LIGHT_DAYS, _ALL),
    "steep hours": Case(HOURS, (*_ALL, *SHIPPED), episodes=8),
    "slow engines": Case(DAYS, ("learned",), _SLOW),
    "per-client days": Case(sorted(HERE.glob("clients/*.yaml"))),
    "step": Case([DRAWN_MARKETS.parent / "step.yaml"], episodes=4),
    "late step": Case([DRAWN_MARKETS.parent / "step.yaml"], settings=_LATE_STEP, episodes=2),
    "late wave": Case([HERE / "late_wave.yaml"], episodes=4),
    "target 0.97": Case(LIGHT_DAYS, settings={TARGET: 0.97}),
    "target 0.999": Case(LIGHT_DAYS, settings={TARGET: 0.999}),
    "ablation on days": Case(LIGHT_DAYS[1:], ("learned", *ABLATIONS)),
    "ablation on hours": Case(HOURS, ("learned", *ABLATIONS), {"env.engine_slowdown_spread": 1.3}, episodes=2),
}


def score(market: Path, case: Case, contender: Contender, on_step: Callable[[BatchedMarket], None] = lambda _: None) -> list[float]:
    """Return attainment in %, GPU cost over always on, and starts per engine. Credit does not run out."""
    settings = {RESERVE: contender.reserve, "market.initial_credit": 100_000_000, **case.settings, **contender.settings}
    policy = load(contender.policy, seed=FIRST_SEED)
    simulation = simulation_of(scenario(str(market)).for_evaluation(), settings)
    batch = simulation.batch(networks=case.episodes, seed=FIRST_SEED, dispatch=policy.dispatch, autoreset=False)
    batch.world.node["disabled"] = contender.disabled
    total = Scores.of(batch, play_episodes(batch, policy, lambda: on_step(batch))).pooled()
    return [round(float(value), 3) for value in (100.0 * total.attainment[0], total.gpu_cost[0], batch.engines()["starts"].mean())]


def timeline(market: Path, contender: Contender) -> dict[str, list[int]]:
    """Return the requests of every two minutes, and the engines that run at their end."""
    steps: list[tuple[int, int]] = []

    def record(batch: BatchedMarket) -> None:
        steps.append((batch.totals()["arrived"][0], (batch.engines()["power"] != RELEASED).sum()))

    score(market, CASES["days"], contender, record)
    arrived, running = np.transpose(steps[5::6])
    return {"requests": np.diff(arrived, prepend=0).tolist(), "running": running.tolist()}
