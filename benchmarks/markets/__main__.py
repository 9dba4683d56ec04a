"""Compares policies in open markets with a central autoscaler that is retuned for each, and writes markets.json and markets.md."""

import argparse
import sys
from pathlib import Path
from typing import Any

from benchmarks.markets import report
from benchmarks.markets.score import score
from benchmarks.study import provenance, read_scenarios
from wwwserve.agents.policies.registry import find
from wwwserve.agents.progress import progress_bar
from wwwserve.atomic_io import write_results, write_whole
from wwwserve.conf import ConfigError
from wwwserve.conf.run_folder import new_folder
from wwwserve.envs.batch import announce_compilation

SCENARIOS = Path(__file__).parent / "scenarios"
POLICIES = "ppo_provider,pricing_rule,ppo_selfish,hpa"


def compare(given: argparse.Namespace, folder: Path) -> dict[str, Any]:
    policies = given.policies.split(",")
    for name in policies:
        if find(name).dispatch == "front_door":
            raise ConfigError(f"--policies: {name} runs one operator's fleet; score it by python -m benchmarks.fleets")
    scenarios = read_scenarios(given.markets or [str(SCENARIOS)])
    for name, env in scenarios.items():
        if env.front_door:
            raise ConfigError(f"{name}: front_door must be null in a market; score fleets by python -m benchmarks.fleets")
    announce_compilation()
    markets = {}
    with progress_bar("markets", len(scenarios)) as advance:
        for name, env in scenarios.items():
            markets[name] = score(env, policies, given.episodes, given.trials, folder / "retuned")
            advance()
    return {"trials": given.trials, "markets": markets}


def main(arguments: list[str]) -> None:
    parser = argparse.ArgumentParser("python -m benchmarks.markets", description=__doc__)
    parser.add_argument("markets", nargs="*", metavar="FOLDER", help="or files, or names in conf/env; default: the 7 in scenarios/")
    parser.add_argument("--policies", default=POLICIES, help="each plays under its training's payment rule; default: %(default)s")
    parser.add_argument("--episodes", type=int, default=48, help="of a market; fewer above 12 providers; default: %(default)s")
    parser.add_argument("--trials", type=int, default=40, help="of the autoscaler's settings in each market; default: %(default)s")
    parser.add_argument("--output", type=Path, help="folder, whose retuned settings are reused; default: runs/markets/TIME")
    given = parser.parse_args(arguments)
    if given.episodes < 2 or given.trials < 0:
        parser.error(f"--episodes must be >= 2 and --trials >= 0, got {given.episodes} and {given.trials}")
    folder = given.output or new_folder("runs/markets")
    try:
        results = provenance(parser.prog, arguments) | compare(given, folder)
    except ConfigError as error:
        parser.exit(2, f"{error}\n")
    tables = f"{report.details(results)}\n\n{report.table(results)}\n"
    write_results(folder / "markets.json", results)
    write_whole(folder / "markets.md", tables.encode())
    print(f"{tables}\nwrote markets.json and markets.md to {folder}")


if __name__ == "__main__":
    main(sys.argv[1:])
