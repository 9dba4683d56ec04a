"""Scores policies that are served as trained, inside and outside their training. Rows are cached in runs/served."""

from collections.abc import Iterator
from functools import partial
from itertools import product
from pathlib import Path
from typing import Any

import numpy as np

from benchmarks.measure import command_line
from benchmarks.quote.report import ROUTER, TRAINED
from benchmarks.served.__main__ import CONTROL, MARKETS, SEED
from benchmarks.served.report import AS_TRAINED, SEAT, SLOW, TUNED_FOR_SEAT, WAVES, WITHOUT_LIMIT, as_trained_tables, owner_table
from benchmarks.served.seat import in_seat, rule_with, tune_controls
from benchmarks.study import cached, simulation_of
from wwwserve import RunConfig, Simulation, configure, scenario
from wwwserve.agents.atomic_io import write_results
from wwwserve.agents.evaluation.served import Deployment, play_served
from wwwserve.agents.git_info import source
from wwwserve.agents.policies.registry import advised_make_or_buy, advised_reserve, read_card
from wwwserve.agents.training.markets.batches import windows_of
from wwwserve.agents.training.reporting.advice import rival_with_best_limits
from wwwserve.games import OPEN
from wwwserve.reserve_model import FALLBACK

EPISODES, SLOW_EPISODES, WINDOWS = 512, 48, 8
WINDOW_S = 3 * 3600.0
RIVALS = [Deployment(OPEN.rival, OPEN.rival, FALLBACK, *limits) for limits in product((True, False), repeat=2)]


def play(simulation: Simulation, deployment: Deployment, episodes: int, among: Deployment | None) -> dict[str, Any]:
    result = play_served(simulation, deployment, episodes, SEED, among=among)
    columns = {"attainment": result.attainment, "gpu_cost": result.gpu_cost, "welfare": result.rewards.sum(axis=1)}
    columns |= {"rent": result.rent.sum(axis=1), "handed_over": result.handed_over, "own_reward": result.rewards[:, 0]}
    return {name: np.round(values, 4).tolist() for name, values in columns.items()}


def limits_of(deployment: Deployment) -> str:
    limits = AS_TRAINED if deployment.as_trained else deployment.reserve
    return limits + (WITHOUT_LIMIT if deployment.label == OPEN.rival and not deployment.make_or_buy else "")


def cases(trained: list[Deployment]) -> Iterator[tuple[str, Simulation, Deployment, int]]:
    """Yield the name of a market, its simulation, what is served there, and the number of episodes."""
    waves = scenario("waves")
    routers = [Deployment(ROUTER, ROUTER, FALLBACK, is_on) for is_on in (True, False)]
    for deployment in *trained, *RIVALS, *routers:
        yield WAVES, simulation_of(waves, {}), deployment, EPISODES
    for market in MARKETS:
        days = simulation_of(windows_of(scenario(str(market)), WINDOW_S), {"market.initial_credit": 100_000_000})
        for deployment in *trained, CONTROL:
            yield market.stem, days, deployment, WINDOWS
    for one in trained:
        for deployment in one, Deployment(one.label, one.policy, FALLBACK):
            yield SLOW, simulation_of(waves, {"env.engine_slowdown": 1.3}), deployment, SLOW_EPISODES


def main() -> None:
    parser = command_line("served.as_trained", __doc__, "two episodes of each case")
    parser.add_argument("trained", type=Path, nargs="+", metavar="FOLDER", help="the policies of `python train.py`, one by seed")
    args = parser.parse_args()
    trained = []
    for folder in args.trained:
        if (reserve := advised_reserve(read_card(folder))) is None:
            parser.error(f"FOLDER: the card in {folder} advises no reserve; let its training finish")
        trained.append(
            Deployment(TRAINED, str(folder), reserve, as_trained=True, make_or_buy=advised_make_or_buy(read_card(folder)))
        )
    rows: list[dict[str, Any]] = []
    controls: dict[str, Any] = {}

    def add_row(market: str, simulation: Simulation, one: Deployment, episodes: int, among: Deployment | None = None) -> None:
        count = 2 if args.quick else episodes
        inputs = ["benchmarks.served.as_trained:play", simulation.env, simulation.market, count, among]
        inputs.append(vars(one) | {"policy": one.policy if isinstance(one.policy, str) else controls})
        scores = cached(Path("runs/served", market), inputs, partial(play, simulation, one, count, among))
        rows.append({"market": market, "policy": one.label, "limits": limits_of(one), "scores": scores})

    for case in cases(trained):
        add_row(*case)
    waves = simulation_of(scenario("waves"), {})
    rival = rival_with_best_limits(configure(RunConfig, ["eval_seeds=2"] if args.quick else []))
    inputs = ["benchmarks.served.seat:tune_controls", waves.env, waves.market, rival, args.quick]
    controls = cached(Path("runs/served/controls"), inputs, partial(tune_controls, waves, rival, is_quick=args.quick))
    tuned = in_seat(TUNED_FOR_SEAT, rule_with(controls["rule"]))
    for owner in *trained, Deployment(ROUTER, ROUTER, FALLBACK, as_trained=True), tuned, in_seat(*[controls["constant"]] * 2):
        add_row(SEAT, waves, owner, EPISODES, rival)
    results = source()._asdict() | {"rows": rows, "controls": controls, "rival": limits_of(rival)}
    if args.json:
        write_results(args.json, results)
    print(as_trained_tables(results), owner_table(results), sep="\n\n")


if __name__ == "__main__":
    main()
