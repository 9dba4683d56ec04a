"""Trains independent sellers, and tests them for collusion. A rerun computes only what is missing."""

import argparse
import json
import shlex
import sys
from collections.abc import Callable, Sequence
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import Any

from benchmarks.collusion import report
from benchmarks.collusion.measures import CUT_STEP, RESPONSE_STEPS, Game
from wwwserve.agents.atomic_io import write_results
from wwwserve.agents.benchmark.entries import policy_of, simulation_inputs, train_stages
from wwwserve.agents.evaluation.plots import draw_figure
from wwwserve.agents.git_info import source
from wwwserve.agents.jobs import digest, resumable
from wwwserve.agents.training.run_config import RunConfig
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
STAGES = 4


def measure_rules(game: Game) -> dict[str, Any]:
    return {name: game.measure(sellers) for name, sellers in game.rules().items()}


def train_and_measure(game: Game, run: RunConfig) -> dict[str, Any]:
    stages = train_stages(run, threads=1, points=STAGES)
    *earlier, last = (partial(policy_of, stage, run) for stage in stages)
    return game.measure(last) | {
        "decisions": [stage.steps // run.env.population for stage in stages],
        "earlier_profits": [round(float(game.play(sellers).profits.mean()), 2) for sellers in earlier],
    }


def cached(stem: Path, inputs: object, compute: Callable[[], dict[str, Any]]) -> Any:
    path = stem.with_name(f"{stem.name}-{digest(inputs, ())}.json")
    if not path.exists():
        write_results(path, compute())
        print(f"done: {stem}", file=sys.stderr)
    return json.loads(path.read_text(encoding="utf-8"))


def study(sellers: int, given: argparse.Namespace) -> dict[str, Any]:
    overrides = [*TRAINING, f"env.providers.0.count={sellers}", f"agents.steps={sellers * given.decisions}", *given.overrides]
    runs = [configure(RunConfig, [*overrides, f"seed={seed}"]) for seed in range(given.seeds)]
    if runs[0].env.steps < CUT_STEP + RESPONSE_STEPS.stop:
        raise ConfigError(f"env.horizon_s: must cover {CUT_STEP + RESPONSE_STEPS.stop} steps, got {runs[0].env.steps}; raise it")
    game = Game(runs[0], given.episodes)
    inputs = [simulation_inputs(runs[0]), given.episodes]
    stem = given.output / f"{sellers}-sellers"

    def trained(name: str, run: RunConfig) -> Any:
        return cached(stem / name, [inputs, asdict(run.agents)], partial(train_and_measure, game, run))

    return {
        "training": shlex.join(["wwwserve", "train", *overrides]),
        "rules": cached(stem / "rules", inputs, partial(measure_rules, game)),
        "runs": [trained(f"seed-{run.seed}", run) for run in runs],
        "team": trained("team", configure(RunConfig, [*overrides, "env.reward.team_share=1"])),
    }


@resumable
def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser("python -m benchmarks.collusion", description=__doc__)
    parser.add_argument("overrides", nargs="*", metavar="KEY=VALUE", help="settings of train.py, such as agents.gamma=0.99")
    parser.add_argument("--sellers", type=int, nargs="+", default=[2, 4, 8], help="default: 2 4 8")
    parser.add_argument("--seeds", type=int, default=5, help="training runs of each market; default: %(default)s")
    parser.add_argument("--decisions", type=int, default=81_920, help="of each seller in training; default: %(default)s")
    parser.add_argument("--episodes", type=int, default=16, help="of each measurement; default: %(default)s")
    parser.add_argument("--output", type=Path, default=Path("runs/collusion"), help="default: %(default)s")
    given = parser.parse_args(arguments)
    for name, value in {"sellers": min(given.sellers), "seeds": given.seeds, "episodes": given.episodes}.items():
        if value < 2:
            parser.error(f"--{name} must be at least 2, got {value}")
    results: dict[str, Any] = {"command": shlex.join([*parser.prog.split(), *arguments]), **source()._asdict()}
    results["markets"] = {str(sellers): study(sellers, given) for sellers in given.sellers}
    write_results(given.output / "collusion.json", results)
    draw_figure(given.output / "collusion.png", partial(report.draw, results), report.SIZE)
    print(f"{report.table(results)}\n\nwrote collusion.json and collusion.png to {given.output}")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
