"""Compares policies on fleets behind a node with default settings, and writes tables, figures and fleets.json."""

import argparse
import sys
from functools import partial
from pathlib import Path
from typing import Any

from benchmarks.fleets import report
from benchmarks.fleets.play import REFERENCE, SCHEDULES, FleetBenchmark, Played
from benchmarks.study import FLEET_SCENARIOS, provenance, read_scenarios
from wwwserve.agents.evaluation.plots import draw_figure
from wwwserve.agents.policies.registry import find
from wwwserve.agents.progress import progress_bar
from wwwserve.atomic_io import write_results, write_whole
from wwwserve.conf import ConfigError
from wwwserve.conf.run_folder import new_folder
from wwwserve.envs.batch import announce_compilation
from wwwserve.envs.scenario import Scenario

SCENARIOS = FLEET_SCENARIOS
POLICIES = [
    *(report.LEARNED, report.RULE, *(f"{report.RULE}:{scale}" for scale in (0.8, 1.12, 1.25, 1.5)), "floor_only", *SCHEDULES),
    *("ppo_fleet", "tuned_autoscaler", "hpa", "random"),
]
_POINTS = 720
"""Most of an episode's curves."""


def _rows(name: str, fleet: FleetBenchmark, played: dict[str, Played]) -> dict[str, dict[str, dict[str, float]]]:
    rows: dict[str, dict[str, dict[str, float]]] = {}
    for policy, one in played.items():
        lost = 100.0 * (played[REFERENCE].attainment - one.attainment)
        for key, values in {"attainment": one.attainment, "points_lost": lost, "gpu_cost": one.cost, "starts": one.starts}.items():
            for index, value in enumerate(fleet.per_fleet(values)):
                row = rows.setdefault(f"{name}-{index}" if fleet.scenario.draw else name, {})
                row.setdefault(policy, {})[key] = round(float(value), 5)
    return rows


def _episode(name: str, fleet: FleetBenchmark, played: dict[str, Played]) -> dict[str, Any]:
    load = max((one.load[0] for one in played.values()), key=sum)
    every = -(-len(load) // _POINTS)
    shown = [policy for policy in played if policy in {REFERENCE, *report.COLOURS}]
    running = {policy: played[policy].running[0, ::every].tolist() for policy in shown}
    return {"fleet": name, "hours": fleet.scenario.horizon_s / 3600.0, "load": load[::every].round(3).tolist(), "running": running}


def compare(scenarios: dict[str, Scenario], policies: list[str], seeds: int, first_seed: int) -> dict[str, Any]:
    results: dict[str, Any] = {"seeds": seeds, "first_seed": first_seed, "fleets": {}}
    shown = max(scenarios, key=lambda name: (scenarios[name].horizon_s, scenarios[name].population))
    with progress_bar("fleets", len(scenarios) * len(policies)) as advance:
        for name, env in scenarios.items():
            fleet = FleetBenchmark(env, seeds, first_seed)
            played = fleet.play_all(policies, advance)
            results["fleets"] |= _rows(name, fleet, played)
            if name == shown:
                results["episode"] = _episode(name, fleet, played)
    return {"summary": report.summarise(results["fleets"]), **results}


def main(arguments: list[str]) -> None:
    parser = argparse.ArgumentParser("python -m benchmarks.fleets", description=__doc__)
    parser.add_argument("fleets", nargs="*", metavar="FOLDER", help="or files, or names in conf/env; default: the 18 in scenarios/")
    parser.add_argument("--policies", type=lambda text: text.split(","), default=POLICIES, help=f"default: {','.join(POLICIES)}")
    parser.add_argument("--seeds", type=int, default=3, help="episodes of each scenario")
    parser.add_argument("--first-seed", type=int, default=5_000_000)
    parser.add_argument("--output", type=Path, help="folder; default: runs/fleets/benchmark/TIME")
    given = parser.parse_args(arguments)
    if given.seeds < 1 or given.first_seed < 0:
        parser.error(f"--seeds must be >= 1 and --first-seed >= 0, got {given.seeds} and {given.first_seed}")
    try:
        for name in set(given.policies) - set(SCHEDULES):
            find(name)
        scenarios = read_scenarios(given.fleets or [str(SCENARIOS)])
        announce_compilation()
        results = provenance(parser.prog, arguments) | compare(scenarios, given.policies, given.seeds, given.first_seed)
    except ConfigError as error:
        parser.exit(2, f"{error}\n")
    folder = given.output or new_folder("runs/fleets/benchmark")
    tables = f"{report.fleet_table(results)}\n\n{report.table(results)}\n"
    write_results(folder / "fleets.json", results)
    write_whole(folder / "fleets.md", tables.encode())
    draw_figure(folder / "frontier.png", partial(report.draw_frontier, results), report.FRONTIER_SIZE)
    draw_figure(folder / "episode.png", partial(report.draw_episode, results), report.EPISODE_SIZE)
    print(f"{tables}\nwrote fleets.json, fleets.md, frontier.png and episode.png to {folder}")


if __name__ == "__main__":
    main(sys.argv[1:])
