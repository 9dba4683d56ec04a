"""Tunes `target_rule` over env=fleets by evolution strategies, on episodes that no comparison uses, and prints its settings."""

import argparse
from dataclasses import asdict, replace

import numpy as np

from wwwserve.agents.baselines.fleet_rules import TargetRule
from wwwserve.agents.evaluation.episodes import play_episodes
from wwwserve.agents.evaluation.scoring import Scores
from wwwserve.agents.policies.policy import load
from wwwserve.envs.config_files import Simulation, scenario, terms

SEED, PAIRS = 1_000_000, 40
SIGMA, LEARNING_RATE = 0.2, 0.12
POINT_WORTH = 0.6
"""Share of the always-on bill that one point of attainment is worth: about what the reward pays for it."""
START_WORTH = 0.025
"""Of one start per engine in an episode: three minutes of its two hours, as in the reward."""
MOST_POINTS = 3.0
"""Limit on the difference in attainment within a pair."""


def search(generations: int) -> dict[str, float]:
    """Follow the gradient of cost plus misses in the logarithms of the settings; the two episodes of a pair meet the same users."""
    base, random = load("target_rule"), np.random.default_rng(0)
    start = {name: value for name, value in asdict(TargetRule()).items() if name != "scale"}
    names, logs = list(start), np.log(list(start.values()))
    market = Simulation(env=scenario("fleets"), market=terms("elastic")).batch(networks=2 * PAIRS, copies=2, autoreset=False)
    momentum, scale = np.zeros_like(logs), 0.0
    for generation in range(generations):
        noise = random.normal(size=(PAIRS, len(logs)))
        tried = np.exp(logs + SIGMA * np.stack([noise, -noise], axis=1).reshape(2 * PAIRS, -1)).repeat(market.providers, axis=0)
        market.reset(SEED + generation)
        policy = replace(base, policy=TargetRule(**dict(zip(names, tried.T, strict=True))))
        score = Scores.of(market, play_episodes(market, policy))
        engines = market.engines()
        cost = score.gpu_cost
        starts = engines["starts"].sum(axis=1) / (engines["always_on_dollars"] > 0.0).sum(axis=1)
        points, bill = 100.0 * (1.0 - score.attainment), cost + START_WORTH * starts
        worse = bill[::2] - bill[1::2] + POINT_WORTH * np.clip(points[::2] - points[1::2], -MOST_POINTS, MOST_POINTS)
        gradient = worse @ noise / PAIRS
        momentum += 0.3 * (gradient - momentum)
        scale += (np.mean(gradient**2) - scale) / (generation + 1)
        logs -= LEARNING_RATE * (1.0 - generation / generations) * momentum / np.sqrt(scale)
        print(f"{generation}: cost {cost.mean():.3f}, missed {points.mean():.2f} %, {np.exp(logs).round(2).tolist()}", flush=True)
    return {name: float(f"{value:.2g}") for name, value in zip(names, np.exp(logs), strict=True)}


if __name__ == "__main__":
    parser = argparse.ArgumentParser("python -m benchmarks.fleets.tune", description=__doc__)
    parser.add_argument("--generations", type=int, default=50, help=f"of {2 * PAIRS} episodes each")
    print(search(parser.parse_args().generations))
