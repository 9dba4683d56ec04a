"""Scores policies under a node's limits, inside and outside their training. Rows are cached in runs/served."""

from argparse import ArgumentTypeError
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from itertools import product
from pathlib import Path
from typing import Any

import numpy as np

from benchmarks.measure import command_line
from benchmarks.served.__main__ import CONTROL, MARKETS, SEED, SHIPPED
from benchmarks.served.report import AS_TRAINED, FORMULA, SEAT, SLOW, TRAINED, WAVES, WITHOUT_LIMITS, as_trained_tables, owner_table
from benchmarks.study import cached, simulation_of
from wwwserve import PolicyError, RunConfig, Simulation, configure, scenario
from wwwserve.agents.evaluation.scoring import Seat, score
from wwwserve.agents.git_info import source
from wwwserve.agents.policies.registry import advice_of, read_card
from wwwserve.agents.training.markets.batches import windows_of
from wwwserve.agents.training.reporting.advice import rival_with_best_limits
from wwwserve.atomic_io import write_results
from wwwserve.games import OPEN
from wwwserve.reserve_model import FALLBACK

EPISODES, SLOW_EPISODES, WINDOWS = 512, 48, 16
WINDOW_S = 3 * 3600.0


def play(simulation: Simulation, seat: Seat, episodes: int, among: Seat | None) -> dict[str, Any]:
    result = score(simulation, among or seat, episodes, SEED, own={0: seat} if among else None)
    columns = {"attainment": result.attainment, "gpu_cost": result.gpu_cost, "welfare": result.unshaped_welfare}
    columns |= {"rent": result.rent.sum(axis=1), "handed_over": result.handed_over}
    columns |= {"own_reward": result.unshaped_rewards[:, 0], "own_rent": result.rent[:, 0]}
    return {name: np.round(values, 4).tolist() for name, values in columns.items()}


def scores(simulation: Simulation, seat: Seat, episodes: int, among: Seat | None = None) -> dict[str, Any]:
    """Do `play`, unless its result is cached. The policies must be names or folders."""
    unnamed = [one and replace(one, label="") for one in (seat, among)]
    inputs = ["benchmarks.served.as_trained:play", simulation.env, simulation.market, episodes, *unnamed]
    return dict(cached(Path("runs/served", simulation.env.name), inputs, partial(play, simulation, seat, episodes, among)))


def in_windows(market: Path, settings: dict[str, Any] | None = None) -> Simulation:
    return simulation_of(windows_of(scenario(str(market)), WINDOW_S), {"market.initial_credit": 100_000_000} | (settings or {}))


def as_advised(folder: str) -> Seat:
    """Read a policy of `python train.py` from the command line."""
    try:
        card = read_card(Path(folder))
    except PolicyError as error:
        raise ArgumentTypeError(error) from None
    if advice_of(card).reserve is None:
        raise ArgumentTypeError(f"the card in {folder} advises no reserve; let its training finish")
    return Seat(folder, advice_of(card).limits, TRAINED)


def limits_of(seat: Seat) -> str:
    limits = AS_TRAINED if seat.limit("as_trained") else seat.limit("reserve") or "none"
    if seat.label != OPEN.rival:
        return limits
    lifted = {"make-or-buy": seat.limit("make_or_buy"), "price check": seat.limit("check_prices")}
    return ", no ".join([limits, *(name for name, applies in lifted.items() if applies is False)])


def best_rival(*, is_quick: bool) -> Seat:
    """Return the rival with the limits that a training run chooses for it, on validation episodes."""
    run = configure(RunConfig, ["eval_seeds=2"] if is_quick else [])
    limits = cached(Path("runs/served/rival"), [run], lambda: dict(rival_with_best_limits(run).limits or {}))
    return Seat(OPEN.rival, limits, OPEN.rival)


def cases(trained: list[Seat], rival: Seat) -> Iterator[tuple[str, Simulation, Seat, int]]:
    """Yield the name of a market, its simulation, what is served there, and the number of episodes."""
    waves = scenario("waves")
    with_formula = [replace(one, policy=f"{one.policy}{FORMULA}", label=one.label + FORMULA) for one in trained]
    for seat in *trained, *with_formula, rival, SHIPPED.with_policy("random", "random"), CONTROL:
        yield WAVES, simulation_of(waves, {}), seat, EPISODES
    for name in WITHOUT_LIMITS:
        yield WAVES, simulation_of(waves, {"env.limits.target_attainment": None}), Seat(name, None, name), EPISODES
    for market, seat in product(MARKETS, [trained[0], CONTROL]):
        yield market.stem, in_windows(market), seat, WINDOWS
    for one in trained:
        for seat in one, Seat(one.policy, {"reserve": FALLBACK}, one.label):
            yield SLOW, simulation_of(waves, {"env.engine_slowdown": 1.3}), seat, SLOW_EPISODES


def owner_row(owner: Seat, episodes: int) -> dict[str, Any]:
    """Seat a policy among rivals that have its limits."""
    waves, peers = simulation_of(scenario("waves"), {}), owner.with_policy(OPEN.rival, OPEN.rival)
    rewards = {
        "own_reward": scores(waves, owner, episodes, peers)["own_reward"],
        "reference": scores(waves, peers, episodes)["own_reward"],
    }
    return {"market": SEAT, "policy": owner.label, "limits": limits_of(owner), "scores": rewards}


def main() -> None:
    parser = command_line("served.as_trained", __doc__, "two episodes of each case")
    parser.add_argument(
        "trained", type=as_advised, nargs="+", metavar="FOLDER", help="the policies of `python train.py`, one by seed"
    )
    args = parser.parse_args()
    rival = best_rival(is_quick=args.quick)
    rows = [
        {
            "market": market,
            "policy": one.label,
            "limits": limits_of(one),
            "scores": scores(simulation, one, 2 if args.quick else count),
        }
        for market, simulation, one, count in cases(args.trained, rival)
    ]
    rows += [owner_row(owner, 2 if args.quick else EPISODES) for owner in args.trained]
    results = source()._asdict() | {"rows": rows, "rival": limits_of(rival)}
    if args.json:
        write_results(args.json, results)
    print(as_trained_tables(results), owner_table(results), sep="\n\n")


if __name__ == "__main__":
    main()
