"""Scores the learned reserve and its alternatives against always on. It continues the results in the file of --json."""

from functools import partial
from pathlib import Path

from benchmarks.measure import command_line
from benchmarks.reserve import report
from benchmarks.reserve.cases import BASELINE, CASES, CONTENDERS, SHIPPED, Case, Contender, score, timeline
from benchmarks.study import DAYS, ResultFile
from wwwserve.envs.config_files import scenario, terms

PLOTTED = DAYS[12]


def main() -> None:
    parser = command_line("reserve", __doc__, "only the first market of each case")
    parser.add_argument("--cases", nargs="+", choices=CASES, default=[*CASES])
    parser.add_argument("--contenders", nargs="+", choices=CONTENDERS, help="default: those of each case")
    args = parser.parse_args()
    results = ResultFile(args.json)
    for name in args.cases:
        case = CASES[name]
        for label in (BASELINE, *(args.contenders or case.contenders)):
            for market in case.markets[: 1 if args.quick else None]:
                row = market, case, CONTENDERS[label]
                results.update((name, label, market.stem), _inputs(*row), partial(score, *row))
        print(report.table(results.current, [name]), flush=True)
    if "days" in args.cases and not (args.contenders or args.quick):
        for contender in SHIPPED.values():
            inputs = _inputs(PLOTTED, CASES["days"], contender)
            results.update(("timeline", contender.reserve), inputs, partial(timeline, PLOTTED, contender))


def _inputs(market: Path, case: Case, contender: Contender) -> list[object]:
    return [scenario(str(market)), terms("open"), case.settings, case.episodes, contender, "benchmarks.reserve.cases:score"]


if __name__ == "__main__":
    main()
