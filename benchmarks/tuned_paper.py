"""Tunes the four settings of the paper's rules for a market, on episodes that no comparison uses."""

from collections.abc import Mapping
from dataclasses import replace
from functools import cache

from benchmarks.elastic.tune import EPISODES, welfare_in
from wwwserve.agents.policies.policy import load
from wwwserve.envs.config_files import Simulation

CANDIDATES = {
    "paper_usage_target": (0.02, 0.04, 0.06, 0.08, 0.11, 0.15, 0.2, 0.3, 0.4, 0.5, 0.7, 0.9),
    "paper_offload": (0.5, 0.8, 1.0),
    "paper_accept": (0.5, 0.8, 1.0),
    "paper_queue": (0.0, 0.05, 0.2, 0.5, 1.0),
}


def with_settings(simulation: Simulation, settings: Mapping[str, float]) -> Simulation:
    """Return the simulation in which the policy `paper` follows the result of `tune`. Its demand is unchanged."""
    return Simulation(env=simulation.env, market=replace(simulation.market, **settings))  # type: ignore[arg-type]


def tune(simulation: Simulation, episodes: int = EPISODES) -> dict[str, float]:
    """Maximise welfare by coordinate search from the market's own settings; returns them by their keys in `market`."""

    @cache
    def welfare(**settings: float) -> float:
        return welfare_in(with_settings(simulation, settings), episodes)(load("paper"))

    best: dict[str, float] = {key: getattr(simulation.market, key) for key in CANDIDATES}
    previous = None
    while best != previous:
        previous = best
        for key, values in CANDIDATES.items():
            trials = [best, *(best | {key: value} for value in values)]
            best = max(trials, key=lambda settings: welfare(**settings))
    return best
