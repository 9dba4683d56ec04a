"""Scores the learned reserve and its alternatives against always on. It continues the results in the file of --json."""

import json
from pathlib import Path
from typing import Any

from benchmarks.measure import command_line
from benchmarks.reserve import report
from benchmarks.reserve.cases import BASELINE, CASES, CONTENDERS, DAYS, SHIPPED, score, timeline
from wwwserve.agents.atomic_io import write_whole
from wwwserve.agents.git_info import source

PLOTTED = DAYS[12]


def main() -> None:
    parser = command_line("reserve", __doc__, "only the first market of each case")
    parser.add_argument("--cases", nargs="+", choices=CASES, default=[*CASES])
    parser.add_argument("--contenders", nargs="+", choices=CONTENDERS, help="default: those of each case")
    args = parser.parse_args()
    results: dict[str, Any] = json.loads(args.json.read_bytes()) if args.json and args.json.exists() else {}
    for name in args.cases:
        case = CASES[name]
        scores = results.setdefault(name, {})
        for contender in (BASELINE, *(args.contenders or case.contenders)):
            for market in case.markets[: 1 if args.quick else None]:
                if market.stem not in scores.setdefault(contender, {}):
                    scores[contender][market.stem] = score(market, case, CONTENDERS[contender])
                    _save(results, args.json)
        print(report.table(results, [name]), flush=True)
    if "days" in args.cases and not (args.contenders or args.quick):
        results["timeline"] = {contender.reserve: timeline(PLOTTED, contender) for contender in SHIPPED.values()}
        _save(results, args.json)


def _save(results: dict[str, Any], path: Path | None) -> None:
    if path:
        write_whole(path, f"{json.dumps(results | source()._asdict())}\n".encode())


if __name__ == "__main__":
    main()
