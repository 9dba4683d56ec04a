"""Reproduces the paper's latencies, or tunes its rules. It continues the file of --json."""

from functools import partial
from typing import Any

from benchmarks.measure import command_line
from benchmarks.paper import latencies, report
from benchmarks.published import SETTINGS, TUNED
from benchmarks.served.__main__ import play
from benchmarks.study import TARGET, ResultFile, simulation_of
from benchmarks.tuned_paper import tune, with_settings
from wwwserve import Simulation, scenario
from wwwserve.agents.evaluation.scoring import Seat


def play_default(simulation: Simulation, settings: dict[str, float], episodes: int) -> dict[str, Any]:
    """Play the published and the tuned rules on the episodes of `benchmark=open`."""
    published = play(simulation, [Seat("paper", None, "paper")], episodes)
    return published | play(with_settings(simulation, settings), [Seat("paper", None, TUNED)], episodes)


def reproduce_latencies(file: ResultFile, episodes: int) -> None:
    inputs = ["benchmarks.paper.latencies:fit", episodes]
    file.update(("fit",), [*inputs, latencies.simulation_of(latencies.FITTED[0])], partial(latencies.fit, episodes))
    for name in SETTINGS:
        if latencies.experiment(name).reported:
            file.update(("settings", name), [*inputs, latencies.simulation_of(name)], partial(latencies.predict, name, episodes))


def tune_rules(file: ResultFile, tuning_episodes: int, episodes: int) -> None:
    """The settings for the paper's experiments belong in conf/benchmark/paper.yaml, which evaluates them."""
    inputs = ["benchmarks.tuned_paper:tune", tuning_episodes]
    default = simulation_of(scenario("waves"), {TARGET: None})
    simulations = {name: latencies.simulation_of(name) for name in (*SETTINGS, "join", "leave")} | {"default": default}
    for name, simulation in simulations.items():
        file.update(("settings", name), [*inputs, simulation], partial(tune, simulation, tuning_episodes))
    settings = file.current["settings"]["default"]
    file.update(("default",), [default, settings, episodes], partial(play_default, default, settings, episodes))


def main() -> None:
    parser = command_line("paper", __doc__, "two episodes")
    parser.add_argument("study", choices=("latencies", "tune"))
    args = parser.parse_args()
    file = ResultFile(args.json)
    if args.study == "latencies":
        reproduce_latencies(file, 2 if args.quick else 1000)
        print(report.latencies(file.current))
    else:
        tune_rules(file, 2 if args.quick else 24, 2 if args.quick else 128)
        print(report.tuned_settings(file.current))


if __name__ == "__main__":
    main()
