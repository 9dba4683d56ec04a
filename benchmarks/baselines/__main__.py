"""Tunes the leading rules of both games, each in the market in which it is scored. It continues the file of --json."""

from dataclasses import replace
from functools import partial

from benchmarks.baselines.report import searches_table
from benchmarks.baselines.rules import RULES
from benchmarks.measure import command_line
from benchmarks.study import ResultFile


def main() -> None:
    parser = command_line("baselines", __doc__, "one generation")
    parser.add_argument("rule", nargs="?", choices=RULES, help="default: all")
    args = parser.parse_args()
    file = ResultFile(args.json)
    for name in [args.rule] if args.rule else RULES:
        rule = replace(RULES[name], generations=1, final_episodes=2) if args.quick else RULES[name]
        inputs = ["benchmarks.baselines.rules:Rule", rule.simulation, rule.start, rule.generations]
        file.update(("searches", name), inputs, rule.tune)
        tuned = file.current["searches"][name]["settings"]
        file.update(("chosen", name), [*inputs, rule.rival, rule.final_episodes], partial(rule.choose, tuned))
    print(searches_table(file.current))


if __name__ == "__main__":
    main()
