"""Compares the default provider with staying alone, with and without the make-or-buy limit. It continues --json."""

from functools import partial
from pathlib import Path

from benchmarks.measure import command_line
from benchmarks.owners import report
from benchmarks.study import DAYS, FIRST_SEED, RESERVE, UNCAPPED, ResultFile, simulation_of
from wwwserve.agents.evaluation.scoring import score
from wwwserve.agents.policies.policy import load
from wwwserve.envs.config_files import scenario

PEERS = {
    "ask a markup of 3.6": "constant:4-1-4-3",
    "ask a markup of 6.5": "constant:4-1-4-4",
    "play `ppo_provider`": "ppo_provider",
}
MARKETS = [DAYS[index] for index in (1, 2, 4, 6, 7, 9, 10, 11, 12, 13, 14)]
"""Those with at most 30,000 requests an hour."""


def play(market: Path, owner: str, peers: str, *, make_or_buy: bool) -> list[float]:
    """Return the first owner's reward over the rent of its GPU, and the attainment of its users."""
    settings = {RESERVE: "learned", "env.limits.make_or_buy": make_or_buy, "market.initial_credit": 100_000_000}
    simulation = simulation_of(scenario(str(market)), settings | UNCAPPED)
    first = {} if owner == peers else {0: load(owner, seed=FIRST_SEED + 1)}
    played = score(simulation, load(peers, seed=FIRST_SEED), 1, FIRST_SEED, own=first)
    return [round(played.unshaped_rewards[0, 0] / played.rent[0, 0], 4), round(played.first(1).attainment[0], 5)]


def main() -> None:
    args = command_line("owners.make_or_buy", __doc__, "one market").parse_args()
    file = ResultFile(args.json)
    for market in MARKETS[: 1 if args.quick else None]:
        inputs = scenario(str(market)), report.SHIPPED, PEERS, {"reserve": "learned"}, "benchmarks.owners.make_or_buy:main"
        file.update(("alone", market.stem), inputs, partial(play, market, "local_only", "local_only", make_or_buy=False))
        for title, peers in PEERS.items():
            for limit in "off", "on":
                run = partial(play, market, report.SHIPPED, peers, make_or_buy=limit == "on")
                file.update(("peers", title, limit, market.stem), inputs, run)
    print(report.make_or_buy_table(file.current))


if __name__ == "__main__":
    main()
