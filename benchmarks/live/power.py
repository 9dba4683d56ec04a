"""Predicts in the simulator whether the experiment can decide, also if the engines are faster or slower than calibrated."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import yaml
from numpy.typing import NDArray

from benchmarks.live.summary import BASELINE, LEARNED, interval
from wwwserve.agents.evaluation.evaluate import evaluate_in
from wwwserve.agents.evaluation.record_episode import COSTS
from wwwserve.agents.policies.policy import LoadedPolicy, Policy, load
from wwwserve.agents.policies.rules import within_mask
from wwwserve.envs.config_files import Simulation, scenario, terms
from wwwserve.market.power import WARM_UP_ACTION

RIVALS = ("merit_order", "ppo_selfish")
"""Policies that run only in the simulator: a decentralised rule, and the shipped policy, which has never seen these engines."""
SLOWDOWNS = (0.8, 1.0, 1.2)
"""Factors on the duration of every iteration."""
SEEDS, FIRST_SEED = 128, 4_000_000


class WarmUp:
    """Overrules a policy's first decision as a node does: the engine runs, for its own users alone."""

    observation_version = 3

    def __init__(self, policy: Policy) -> None:
        self._policy = policy

    def reset(self, decision_interval_s: float) -> None:
        self._is_first = True
        self._policy.reset(decision_interval_s)

    def act(self, observation: NDArray[np.float32], mask: NDArray[np.bool_]) -> NDArray[np.int64]:
        levels = self._policy.act(observation, mask)
        if self._is_first:
            self._is_first = False
            return within_mask(np.array(WARM_UP_ACTION), mask != 0)
        return levels


def predict(world: Path, policy: Path, episodes: int) -> list[dict[str, Any]]:
    """Return each policy's welfare minus that of BASELINE at each slowdown, and the power of an experiment of `episodes`."""
    policies = {LEARNED: _as_on_a_node(policy)} | {name: _as_on_a_node(name) for name in (*RIVALS, BASELINE)}
    rows = []
    for slowdown in SLOWDOWNS:
        played = evaluate_in(_slowed(world, slowdown), list(policies.values()), SEEDS, FIRST_SEED).played
        welfare = {name: played[one.name].metrics["welfare"] for name, one in policies.items()}
        gains = {name: welfare[name] - welfare[BASELINE] for name in (LEARNED, *RIVALS)}
        summary = {name: interval(gain).round(1).tolist() for name, gain in gains.items()}
        rows.append({"slowdown": slowdown, "gains": summary, "power": power(gains[LEARNED], episodes)})
    return rows


def power(gains: NDArray[np.float64], episodes: int) -> float:
    """Return the share of experiments, each of `episodes` drawn from these gains, whose interval lies above 0."""
    _, low, _ = interval(np.random.default_rng(0).choice(gains, (10_000, episodes)))
    return float(np.mean(low > 0.0))


def _as_on_a_node(name: str | Path) -> LoadedPolicy:
    loaded = load(name)
    loaded.adapt(terms("elastic"))
    return replace(loaded, policy=WarmUp(loaded.player))


def _slowed(world: Path, slowdown: float) -> Simulation:
    """Make the market of a scenario with slower engines, whose profiles are written beside it."""
    env = scenario(str(world))
    groups = []
    for number, group in enumerate(env.providers):
        profile = yaml.safe_load(Path(group.profiles[0]).read_text(encoding="utf-8"))
        file = world.with_name(f"slowed-{number}-{slowdown:g}.yaml")
        file.write_text(yaml.safe_dump(profile | {key: slowdown * profile[key] for key in COSTS}), encoding="utf-8")
        groups.append(replace(group, profiles=[str(file)]))
    return Simulation(env=replace(env, providers=groups, engine_jitter=0.0), market=terms("elastic"))
