"""Who gains by leaving a market? It calls `wwwserve exploit`, and continues the results in the file of --json."""

from functools import partial
from typing import Any

from benchmarks.measure import command_line
from benchmarks.served import default
from benchmarks.served.report import RIVALS, TRAINED, leaving_table
from benchmarks.study import ResultFile
from wwwserve import exploit
from wwwserve.agents.exploit.responses import RESPONSES, STAYING
from wwwserve.agents.fingerprint import fingerprint
from wwwserve.games import OPEN


def leave(policy: str, overrides: list[str]) -> dict[str, Any]:
    output = f"output=runs/served/exploit-{fingerprint()}"  # a finished search keeps its scores, even if the source has changed
    [search] = exploit(policy, ["tracking=none", output, *overrides]).searches
    rewards = {name: {"chosen": search.results[name]["chosen"], "own_reward": search.results[name]["test"]} for name in RESPONSES}
    return {"reference": search.results[STAYING]["test"], "best": search.best(), **rewards}


def main() -> None:
    parser = command_line("served.seat", __doc__, "short searches and four episodes")
    parser.add_argument("trained", nargs="+", metavar="FOLDER", help="the policies of `python train.py`, one by seed")
    args = parser.parse_args()
    effort = ["effort=0.0001"] if args.quick else []
    policies = {RIVALS: OPEN.rival}
    policies |= {f"{OPEN.policy} seed={seed}": str(seat.policy) for seed, seat in enumerate(default.TRAINED)}
    policies |= {f"{TRAINED} seed={seed}": folder for seed, folder in enumerate(args.trained)}
    file = ResultFile(args.json)
    for market, policy in policies.items():
        file.update(("markets", market), [policy, effort], partial(leave, policy, effort))
    print(leaving_table(file.current))


if __name__ == "__main__":
    main()
