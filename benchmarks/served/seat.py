"""Who gains by leaving a market? It calls `wwwserve exploit` for the rival, trained policies and default nodes."""

from typing import Any

from benchmarks.measure import command_line
from benchmarks.served import default
from benchmarks.served.report import RIVALS, TRAINED, leaving_table
from wwwserve import exploit
from wwwserve.agents.exploit.responses import RESPONSES, STAYING
from wwwserve.agents.git_info import source
from wwwserve.agents.policies.registry import FORMER_OPEN_POLICY
from wwwserve.atomic_io import write_results
from wwwserve.games import OPEN


def leave(policy: str, overrides: list[str]) -> dict[str, Any]:
    [search] = exploit(policy, ["tracking=none", *overrides]).searches
    rewards = {name: {"chosen": search.results[name]["chosen"], "own_reward": search.results[name]["test"]} for name in RESPONSES}
    return {"reference": search.results[STAYING]["test"], "best": search.best(), **rewards}


def main() -> None:
    parser = command_line("served.seat", __doc__, "short searches and four episodes")
    parser.add_argument("trained", nargs="+", metavar="FOLDER", help="the policies of `python train.py`, one by seed")
    args = parser.parse_args()
    effort = ["effort=0.0001"] if args.quick else []
    markets = {RIVALS: leave(OPEN.rival, effort)}
    markets |= {f"{TRAINED} seed={seed}": leave(folder, effort) for seed, folder in enumerate(args.trained)}
    markets |= {f"{OPEN.policy} seed={seed}": leave(str(seat.policy), effort) for seed, seat in enumerate(default.TRAINED)}
    markets[FORMER_OPEN_POLICY] = leave(FORMER_OPEN_POLICY, [f"env={OPEN.scenario}", f"market={OPEN.market}", *effort])
    results = source()._asdict() | {"markets": markets}
    if args.json:
        write_results(args.json, results)
    print(leaving_table(results))


if __name__ == "__main__":
    main()
