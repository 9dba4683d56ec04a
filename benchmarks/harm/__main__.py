"""Attainment and throughput of a node with admission control off and on, the worst situation first. Exits with 1 on harm."""

import sys
from collections.abc import Callable
from dataclasses import asdict
from functools import partial
from typing import Any

from benchmarks.harm.play import Score, play_on_fake_engine, play_on_paced_vllm
from benchmarks.harm.report import harm, table
from benchmarks.harm.situations import A100, NAMED, ON_PACED_VLLM, QUICK, draw
from benchmarks.measure import command_line, report
from wwwserve.agents.git_info import source

DRAWN = 12


def main() -> int:
    parser = command_line("harm", __doc__, f"only {len(QUICK)} short situations")
    parser.add_argument("--seed", type=int, default=200, help="of the traffic and the first drawn situation (default: %(default)s)")
    parser.add_argument("--paced", metavar="URL", help=f"play five situations on a running vLLM, paced like {A100}")
    args = parser.parse_args()
    situations = NAMED | dict(map(draw, range(args.seed, args.seed + DRAWN)))
    names = list(QUICK if args.quick else situations)
    play: Callable[..., Score] = play_on_fake_engine
    if args.paced:
        names = list(ON_PACED_VLLM)
        play = partial(play_on_paced_vllm, url=args.paced)
    pairs: dict[str, Any] = {}
    results = {"commit": source().commit, "seed": args.seed, "situations": pairs}
    for name in names:
        pairs[name] = {side: asdict(play(situations[name], args.seed, admission=side == "on")) for side in ("off", "on")}
        if args.paced and not pairs[name]["off"]["throughput"]:
            parser.error(f"--paced: {args.paced} must serve the model `paced`, but answered no request; see docs/engines.md")
        print(f"{len(pairs)} of {len(names)}: {name}: {pairs[name]}", file=sys.stderr)
    print(table(results))
    report("harm", results, args.json)
    return int(any(harm(pair) > 1.0 for pair in pairs.values()))


if __name__ == "__main__":
    sys.exit(main())
