"""Compares the default provider with its predecessor, under a default node's limits. Rows are cached in runs/served."""

from collections.abc import Sequence
from typing import Any

from benchmarks.measure import command_line
from benchmarks.served.__main__ import CONTROL, MARKETS, SHIPPED
from benchmarks.served.as_trained import EPISODES, WINDOW_S, WINDOWS, best_rival, scores
from benchmarks.served.default_report import EXPENSIVE_PEERS, TABLES, UNTUNED
from benchmarks.served.markups import EXPENSIVE
from benchmarks.study import DAYS, DRAWN_MARKETS, HERE, UNCAPPED, simulation_of
from wwwserve import Simulation, scenario
from wwwserve.agents.evaluation.scoring import Seat
from wwwserve.agents.git_info import source
from wwwserve.agents.policies.registry import FORMER_OPEN_POLICY
from wwwserve.agents.training.markets.batches import windows_of
from wwwserve.atomic_io import write_results
from wwwserve.games import OPEN

OTHER_SEEDS = [folder.relative_to(HERE.parent) for folder in sorted(HERE.glob("served/trained/node_seed_*"))]
TRAINED = [SHIPPED, *(SHIPPED.with_policy(str(folder), SHIPPED.label) for folder in OTHER_SEEDS)]
FORMER, RIVAL = (SHIPPED.with_policy(name, name) for name in (FORMER_OPEN_POLICY, OPEN.rival))
UNTUNED_RIVAL = SHIPPED.with_policy("wwwserve.agents.baselines.autoscalers:TunedPricingRule", OPEN.rival)
"""The rival with its settings for providers without a target."""
SAFETY_EPISODES, STRESS_WINDOWS, BATCH_ONLY_EPISODES = 8, 4, 128
GROUPS = {"15 recorded days": DAYS, "15 steep hours": sorted(DRAWN_MARKETS.glob("*.yaml"))}
STRESSES: dict[str, dict[str, Any]] = {
    "credit for about an hour": {"market.initial_credit": 500},
    "engines 30% slower": {"env.engine_slowdown": 1.3},
    "starts of 10 minutes": {"env.providers.0.start_s": [600, 600]},
}


def windows(market: object, settings: dict[str, Any] | None = None) -> Simulation:
    env = windows_of(scenario(str(market)), WINDOW_S)
    return simulation_of(env, {"market.initial_credit": 100_000_000} | (settings or {}))


def play(simulation: Simulation, seats: Sequence[Seat], episodes: int, among: Seat | None = None) -> dict[str, Any]:
    """Return metrics as (training runs, episodes), by policy. `among` leaves each policy only the first seat."""
    names = ("own_reward", "own_rent", "attainment") if among else ("welfare", "own_reward", "rent", "attainment", "gpu_cost")
    results: dict[str, dict[str, list[Any]]] = {}
    for seat in seats:
        played = scores(simulation, seat, episodes, among)
        for name in names:
            results.setdefault(seat.label, {}).setdefault(name, []).append(played[name])
    return results


def study(*, is_quick: bool) -> dict[str, Any]:
    def episodes(count: int) -> int:
        return 2 if is_quick else count

    first, pair = slice(1 if is_quick else None), (SHIPPED, FORMER)
    waves = simulation_of(scenario("waves"), {})
    batch_only = simulation_of(scenario("waves"), {"env.providers.0.workloads": ["batch"]})
    stress = {
        name: {market.stem: play(windows(market, settings), pair, episodes(STRESS_WINDOWS)) for market in MARKETS[first]}
        for name, settings in STRESSES.items()
    }
    stress[EXPENSIVE_PEERS] = {
        market.stem: play(windows(market, UNCAPPED), pair, episodes(STRESS_WINDOWS), SHIPPED.with_policy(EXPENSIVE))
        for market in MARKETS[first]
    }
    stress["`waves` without urgent requests"] = {"waves": play(batch_only, pair, episodes(BATCH_ONLY_EPISODES))}
    return {
        "waves": play(waves, [*TRAINED, FORMER, RIVAL, CONTROL], episodes(EPISODES)),
        "best rival": play(waves, [best_rival(is_quick=is_quick)], episodes(EPISODES)),
        UNTUNED: play(waves, [UNTUNED_RIVAL], episodes(EPISODES)),
        f"seat among {UNTUNED}": play(waves, [*TRAINED, FORMER], episodes(EPISODES), UNTUNED_RIVAL),
        "seat": play(waves, [*TRAINED, FORMER], episodes(EPISODES), RIVAL),
        "recorded": {
            market.stem: play(windows(market), [*TRAINED, FORMER, CONTROL], episodes(WINDOWS)) for market in MARKETS[first]
        },
        "safety": {
            group: {market.stem: play(windows(market), pair, episodes(SAFETY_EPISODES)) for market in markets[first]}
            for group, markets in GROUPS.items()
        },
        "stress": stress,
    }


def main() -> None:
    args = command_line("served.default", __doc__, "two episodes of few markets").parse_args()
    results = source()._asdict() | study(is_quick=args.quick)
    if args.json:
        write_results(args.json, results)
    print(*(table(results) for table in TABLES.values()), sep="\n\n")


if __name__ == "__main__":
    main()
