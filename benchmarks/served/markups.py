"""Does overcharging pay among default nodes, and what does checking prices cost them? Rows are cached in runs/served."""

from dataclasses import replace
from functools import partial
from itertools import cycle, product
from pathlib import Path
from typing import Any

from benchmarks.measure import command_line
from benchmarks.owners.make_or_buy import MARKETS as LIGHT_MARKETS
from benchmarks.quote.nodes import config_of
from benchmarks.served.__main__ import MARKETS, SEED
from benchmarks.served.as_trained import EPISODES, in_windows, scores
from benchmarks.served.report import MARKUP_TABLES
from benchmarks.study import DAYS, DRAWN_MARKETS, UNCAPPED, cached, simulation_of
from benchmarks.virtual_schedulers import VirtualMarket
from live_bridge.tools.compare.metric_diff import rewards
from wwwserve import scenario
from wwwserve.agents.evaluation.scoring import Seat
from wwwserve.agents.git_info import source
from wwwserve.atomic_io import write_results
from wwwserve.conf.compose import as_overrides
from wwwserve.limits import DEFAULT_NODE
from wwwserve.market.action import PRICE_LEVELS

NODE = Seat("ppo_provider_v4", DEFAULT_NODE, "ppo_provider_v4")
"""Its own markup is fixed, so the others differ from it by their price alone."""
RULES = {"checked": NODE, "former": NODE.with_limits(check_prices=False)}
GROUPS = {
    "eight recorded markets": (MARKETS, 8),
    "15 recorded days": (DAYS, 4),
    "15 steep hours": (sorted(DRAWN_MARKETS.glob("*.yaml")), 16),
}
"""Markets, and the episodes of each."""
EXPENSIVE = "constant:4-1-4-4"
SCHEDULER_EPISODES, SCHEDULER_NODES, SCHEDULER_LEVELS = 12, (4, 5, 6), (2, 4)


def at_level(level: int) -> str:
    return f"{NODE.policy}:x-x-x-{level}"


def in_waves(episodes: int) -> dict[str, Any]:
    """Let one owner fix each markup. Under the former rule, only the high ones are of interest."""
    waves, rows = simulation_of(scenario("waves"), UNCAPPED), {}
    for name, peers in RULES.items():
        levels = range(len(PRICE_LEVELS))[2 if name == "former" else 0 :]
        played = {"reference": scores(waves, peers, episodes)}
        played |= {
            str(PRICE_LEVELS[level]): scores(waves, replace(peers, policy=at_level(level)), episodes, peers) for level in levels
        }
        rows[name] = {
            key: {metric: one[metric] for metric in ("own_reward", "own_rent", "attainment")} for key, one in played.items()
        }
    return rows


def without_such_a_seller(*, is_quick: bool) -> dict[str, Any]:
    return {
        group: {
            market.stem: {
                name: scores(in_windows(market, UNCAPPED), one, 2 if is_quick else episodes) for name, one in RULES.items()
            }
            for market in markets[: 1 if is_quick else None]
        }
        for group, (markets, episodes) in GROUPS.items()
    }


def among_expensive_peers(*, is_quick: bool) -> dict[str, list[float]]:
    """Return the owner's reward over its rent in each market, by what protects it."""
    rows: dict[str, list[float]] = {}
    owners = {"gossiped markups": (False, False), "price check": (False, True), "price check and make-or-buy": (True, True)}
    for (name, (make_or_buy, check_prices)), market in product(owners.items(), LIGHT_MARKETS[: 2 if is_quick else None]):
        owner = NODE.with_limits(make_or_buy=make_or_buy, check_prices=check_prices)
        played = scores(in_windows(market, UNCAPPED), owner, 2, replace(owner, policy=EXPENSIVE))
        rows.setdefault(name, []).append(round(sum(played["own_reward"]) / sum(played["own_rent"]), 4))
    return rows


def on_schedulers(nodes: int, seed: int, horizon_s: int) -> dict[str, float]:
    """Return the first owner's reward in one episode by its markup, and its rent."""
    policy = str(NODE.policy)
    episode, row = config_of([policy], nodes, horizon_s, seed, *as_overrides(UNCAPPED)).simulate([]), {}
    for name, first in {"reference": policy, **{str(PRICE_LEVELS[level]): at_level(level) for level in SCHEDULER_LEVELS}}.items():
        result = VirtualMarket(episode, policy, first=first).play()
        row[name] = round(float(rewards(result, episode, shaped=False)[0]), 2)
    assert result.costs
    return row | {"rent": round(episode.reward.gpu_cost * result.costs.always_on_dollars[0], 2)}


def main() -> None:
    args = command_line("served.markups", __doc__, "two episodes of few markets").parse_args()
    count, horizon_s = (2, 60) if args.quick else (SCHEDULER_EPISODES, 2400)
    cases = [(nodes, seed, horizon_s) for nodes, seed in zip(cycle(SCHEDULER_NODES), range(SEED, SEED + count))]
    code = "benchmarks.served.markups:on_schedulers"
    schedulers = [cached(Path("runs/served/schedulers"), [code, *case], partial(on_schedulers, *case)) for case in cases]
    results = source()._asdict() | {
        "waves": in_waves(2 if args.quick else EPISODES),
        "schedulers": schedulers,
        "markets": without_such_a_seller(is_quick=args.quick),
        "expensive": among_expensive_peers(is_quick=args.quick),
    }
    if args.json:
        write_results(args.json, results)
    print(*(table(results) for table in MARKUP_TABLES.values()), sep="\n\n")


if __name__ == "__main__":
    main()
