"""Tunes the autoscalers, the best constant and the best clock-only policy, on episodes that no comparison uses."""

from collections.abc import Callable, Sequence
from dataclasses import asdict, replace
from functools import partial
from itertools import product
from typing import Any

import numpy as np

from benchmarks.published import settings_of
from wwwserve.agents.baselines.autoscalers import AUTOSCALERS
from wwwserve.agents.benchmark.entries import load_population
from wwwserve.agents.evaluation import scoring
from wwwserve.agents.policies.policy import ConstantPolicy, LoadedPolicy, load
from wwwserve.agents.policies.registry import OPEN_KINDS
from wwwserve.conf import YAML
from wwwserve.envs.config_files import Simulation, scenario, terms
from wwwserve.games import TUNED_OPEN_RULES
from wwwserve.market.action import LEVELS
from wwwserve.market.observation import AT
from wwwserve.market.power import RELEASE, START

SEED, EPISODES = 1_000_000, 24
BEST_TIMETABLE = (2, 3, 3, 3)
DRAWN_MARKETS = ("markets", "markets-models", "markets-traffic", "markets-reasoning", "markets-agents")
Welfare = Callable[[LoadedPolicy], float]


class Timetable(ConstantPolicy):
    """Sees only the clock and its seat: `running[k]` of every four seats run in the k-th quarter of the default scenario."""

    def __init__(self, running: tuple[int, ...]) -> None:
        super().__init__("timetable", (4, 1, START))
        self._running = running

    def reset(self, decision_interval_s: float) -> None:
        self._interval_s, self._now_s = decision_interval_s, 0.0

    def wanted(self, observation: np.ndarray) -> np.ndarray:
        levels = np.tile(self.levels, (len(observation), 1))
        is_off = np.arange(len(levels)) % 4 >= self._running[min(int(self._now_s / 600.0), 3)]
        levels[is_off & (observation[:, AT.releasable] > 0.0), 2] = RELEASE
        self._now_s += self._interval_s
        return levels


def timetable(running: tuple[int, ...]) -> LoadedPolicy:
    return LoadedPolicy("clock_only", "policy", "market", Timetable(running))


def welfare_in(simulation: Simulation, episodes: int) -> Welfare:
    return lambda policy: float(scoring.score(simulation, policy, range(episodes), SEED).rewards.sum() / episodes)


def _welfare_of(name: str = "") -> Welfare:
    """A rule that sets prices is tuned in the drawn markets, and all others in the default scenario."""
    if name not in OPEN_KINDS:
        return welfare_in(Simulation(env=scenario("waves"), market=terms("elastic")), EPISODES)
    parts = [welfare_in(Simulation(env=scenario(env), market=terms("open")), EPISODES // 3) for env in DRAWN_MARKETS]
    return lambda policy: sum(part(policy) for part in parts)


def search(name: str, trials: int, welfare: Welfare | None = None, keys: Sequence[str] = ()) -> tuple[float, dict[str, Any]]:
    """A (1+1) evolution strategy over the logarithms of an autoscaler's settings, or of some `keys`, from its defaults."""
    welfare, base, random = welfare or _welfare_of(name), load(name), np.random.default_rng(0)
    best = asdict(AUTOSCALERS[name]())
    highest = welfare(base)
    for trial in range(trials):
        changed = random.choice(list(keys or best), min(3, len(best)), replace=False)
        sigma = 0.6 * (1.0 - 0.7 * trial / trials)
        tried = best | {key: float(f"{best[key] * np.exp(sigma * random.normal()):.2g}") for key in changed}
        tried |= {"forward": min(tried["forward"], 4.0)} if "forward" in tried else {}
        if (reached := welfare(replace(base, policy=AUTOSCALERS[name](**tried)))) > highest:
            best, highest = tried, reached
    return highest, best


def _best_constant(score: Callable[[tuple[int, ...]], float]) -> tuple[int, ...]:
    """Try all levels of one head after the other, until no change of a single head improves the score."""
    best: tuple[int, ...] = (4, 1, 4, 2)
    previous = None
    while best != previous:
        previous = best
        for head in reversed(range(len(best))):
            best = max([best, *((*best[:head], level, *best[head + 1 :]) for level in range(LEVELS))], key=score)
    return best


def search_constants(benchmark: str) -> None:
    """Print the best constant action of each task, and the best on average among those that all searches have tried or found."""
    tasks = settings_of(benchmark).benchmark.tasks
    scores: dict[str, dict[tuple[int, ...], float]] = {name: {} for name in tasks}

    def score(name: str, levels: tuple[int, ...]) -> float:
        if levels not in scores[name]:
            task, policy = tasks[name], load("constant:{}-{}-{}-{}".format(*levels))
            others, seats = (load_population(task.population), {0: policy}) if task.others else (policy, {})
            rewards = scoring.score(task.simulation, others, range(EPISODES), SEED, own=seats).rewards
            scores[name][levels] = rewards[:, : 1 if task.others else None].sum() / EPISODES
        return scores[name][levels]

    candidates = set()
    for name in tasks:
        best = _best_constant(partial(score, name))
        candidates.add(best)
        print(f"{benchmark}, {name}: {best} earns {score(name, best):.0f}", flush=True)
    candidates |= set.intersection(*map(set, scores.values()))
    print(f"{benchmark}, all tasks: {max(sorted(candidates), key=lambda levels: sum(score(name, levels) for name in tasks))}")


def main(names: list[str], trials: int) -> None:
    welfare = _welfare_of()
    for name in names or [*AUTOSCALERS, "constant", "clock_only"]:
        if name in TUNED_OPEN_RULES:
            print(f"{name}: is tuned in the open market, by `python -m benchmarks.baselines {name}`", flush=True)
        elif name == "constant":
            constants = ["constant:{}-{}-{}".format(*levels) for levels in product((0, 1, 3, 4), (1, 2, 3), (0, 3, 4))]
            print(name, max((welfare(load(one)), one) for one in constants), flush=True)
        elif name in {"open", "strangers"} or name.endswith(YAML):
            search_constants(name)
        elif name == "clock_only":
            tables = [one for one in product((2, 3, 4), repeat=4) if max(one) - min(one) <= 1]
            print(name, max((welfare(timetable(one)), one) for one in tables), flush=True)
        else:
            print(name, *search(name, trials * len(asdict(AUTOSCALERS[name]()))), flush=True)
