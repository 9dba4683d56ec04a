"""Trains independent sellers, and tests them for collusion. A rerun computes only what is missing."""

import argparse
import shlex
import sys
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from benchmarks.collusion import q_learning, report
from benchmarks.collusion.measures import CUT_STEP, RESPONSE_STEPS, Game, as_sellers
from benchmarks.study import cached, provenance
from wwwserve.agents.benchmark.entries import policy_of, train_stages
from wwwserve.agents.evaluation.plots import draw_figure
from wwwserve.agents.jobs import resumable
from wwwserve.agents.training.config.run_config import RunConfig
from wwwserve.atomic_io import write_results
from wwwserve.conf import ConfigError
from wwwserve.conf.compose import configure

TRAINING = (
    "env=buyers",
    "market=fine-prices",
    "agents.independent=true",
    "agents.networks=64",
    "agents.rollout=8",
    "agents.hidden=[32]",
    "agents.gamma=0.95",
    "agents.gae_lambda=0.9",
    "agents.ent_coef=0.02",
    "agents.learning_rate=0.01",
)
CODE = "benchmarks.collusion.__main__:study"
GPU_SHARES = ("0.5", "0.25")
"""Of a GPU and its cost, for the same users. With the second, competition and monopoly are too close for an index."""


def measure_rules(game: Game) -> dict[str, Any]:
    return {name: game.measure(sellers) for name, sellers in game.rules().items()}


def train_and_measure(game: Game, run: RunConfig) -> dict[str, Any]:
    trained = train_stages(run, threads=1, points=1)[-1]
    return game.measure(partial(policy_of, trained, run), run.seed)


def tabular_runs(game: Game, names: Sequence[str], runs: int, stem: Path) -> dict[str, Any]:
    """Train and measure the Q-learners of these variants, and random play."""
    inputs = [game.simulation.env, game.simulation.market, game.episodes, CODE]

    def train(settings: q_learning.QSettings) -> dict[str, Any]:
        payoffs = cached(stem / "payoffs", inputs, partial(q_learning.measure_payoffs, game))
        results = []
        for run in range(runs):
            prices, state, steps = q_learning.learn(
                np.array(payoffs["mean"]), np.array(payoffs["std"]), len(game.grid), settings, run
            )
            measures = game.measure_cut(as_sellers(q_learning.Greedy(game, prices, state)), run)
            results.append(measures | {"steps": steps, "converged": steps < settings.max_steps})
        return {"runs": results}

    def play_randomly() -> dict[str, Any]:
        return {"runs": [game.measure_cut(as_sellers(q_learning.RandomPrices(game.grid, run)), run) for run in range(runs)]}

    chosen = {name: q_learning.VARIANTS[name] for name in names}
    variants = {name: cached(stem / name, [inputs, runs, one], partial(train, one)) for name, one in chosen.items()}
    variants["random play"] = cached(stem / "random play", [inputs, runs], play_randomly)
    return {name: variant["runs"] for name, variant in variants.items()}


def study(sellers: int, given: argparse.Namespace) -> dict[str, Any]:
    overrides = [*TRAINING, f"env.providers.0.count={sellers}", f"agents.steps={sellers * given.decisions}", *given.overrides]
    runs = [configure(RunConfig, [*overrides, f"seed={seed}"]) for seed in range(max(given.seeds, 1))]
    if runs[0].env.steps < CUT_STEP + RESPONSE_STEPS.stop:
        raise ConfigError(f"env.horizon_s: must cover {CUT_STEP + RESPONSE_STEPS.stop} steps, got {runs[0].env.steps}; raise it")
    game = Game(runs[0], given.episodes)
    inputs = [runs[0].env, runs[0].market, given.episodes, CODE]
    stem = given.output / f"{sellers}-sellers"

    def trained(name: str, run: RunConfig) -> Any:
        return cached(stem / name, [inputs, run], partial(train_and_measure, game, run))

    market = {
        "training": shlex.join(["wwwserve", "train", *overrides]),
        "rules": cached(stem / "rules", inputs, partial(measure_rules, game)),
    }
    if given.seeds:
        market["runs"] = [trained(f"seed-{run.seed}", run) for run in runs]
        market["team"] = trained("team", configure(RunConfig, [*overrides, "env.reward.team_share=1"]))
    if not given.runs or sellers > q_learning.MAX_SELLERS:
        print(f"{sellers} sellers: no Q-learners, which need --runs and at most {q_learning.MAX_SELLERS} sellers", file=sys.stderr)
        return market
    scarce = {}
    for share in GPU_SHARES:
        smaller = Game(configure(RunConfig, [*overrides, f"env.providers.0.endowment.engine={share}"]), given.episodes)
        scarce[share] = {"rules": cached(stem / share / "rules", inputs, partial(measure_rules, smaller))}
        if share == GPU_SHARES[0]:
            scarce[share]["tabular"] = tabular_runs(smaller, report.UNDER_SCARCITY, given.runs, stem / share)
    return market | {"tabular": tabular_runs(game, list(q_learning.VARIANTS), given.runs, stem), "scarce": scarce}


@resumable
def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser("python -m benchmarks.collusion", description=__doc__)
    parser.add_argument("overrides", nargs="*", metavar="KEY=VALUE", help="settings of train.py, such as agents.gamma=0.99")
    parser.add_argument("--sellers", type=int, nargs="+", default=[2, 3, 4], help="default: 2 3 4")
    parser.add_argument("--runs", type=int, default=20, help="of each kind of Q-learner; 0 = none; default: %(default)s")
    parser.add_argument("--seeds", type=int, default=5, help="PPO runs of each market; 0 = none; default: %(default)s")
    parser.add_argument("--decisions", type=int, default=81_920, help="of each seller in a PPO run; default: %(default)s")
    parser.add_argument("--episodes", type=int, default=16, help="of each measurement; default: %(default)s")
    parser.add_argument("--output", type=Path, default=Path("runs/collusion"), help="default: %(default)s")
    given = parser.parse_args(arguments)
    for name, value in {
        "sellers": min(given.sellers),
        "runs": given.runs or 2,
        "seeds": given.seeds or 2,
        "episodes": given.episodes,
    }.items():
        if value < 2:
            parser.error(f"--{name} must be at least 2, got {value}")
    results = provenance(parser.prog, arguments)
    results["markets"] = {str(sellers): study(sellers, given) for sellers in given.sellers}
    write_results(given.output / "collusion.json", results)
    draw_figure(given.output / "collusion.png", partial(report.draw, results), report.SIZE)
    for table in (report.learners_table, report.scarcity_table, report.table):
        print(table(results), end="\n\n")
    print(f"wrote collusion.json and collusion.png to {given.output}")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
