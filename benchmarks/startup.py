"""Time until the environment plays when nothing is cached: `python -m benchmarks.startup [--against CHECKOUT]`."""

import json
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from benchmarks.measure import ROOT, child, command_line, ratios, report, show, spread

EXAMPLE = """
import hashlib, json, sys, time
import pettingzoo
import wwwserve

env = pettingzoo.make("parallel", "wwwserve/market-v4")
results, times = hashlib.sha256(), []
for seed, agent in enumerate(env.possible_agents):
    env.action_space(agent).seed(seed)
for seed in range(int(sys.argv[1])):
    observations, infos = env.reset(seed=seed)
    while env.agents:
        actions = {a: env.action_space(a).sample(infos[a]["action_mask"]) for a in env.agents}
        observations, rewards, terminations, truncations, infos = env.step(actions)
        results.update(env.state().tobytes() + repr(rewards).encode())
        times.append(time.process_time())
print(json.dumps({"first": times[0], "last": times[-1], "results": results.hexdigest()}))
"""
"""The README's loop, with seeded actions. Times are CPU seconds since Python started."""
EPISODES = 100


def play(episodes: int, cache: str, checkout: Path = ROOT, **variables: str) -> dict[str, Any]:
    command = [sys.executable, "-P", "-c", EXAMPLE, str(episodes)]
    return dict(json.loads(child(command, NUMBA_CACHE_DIR=cache, PYTHONPATH=str(checkout), **variables).out))


def play_cold(episodes: int, checkout: Path = ROOT, **variables: str) -> dict[str, Any]:
    with tempfile.TemporaryDirectory() as cache:
        return play(episodes, cache, checkout, **variables)


def main() -> None:
    parser = command_line("startup", __doc__, "one repeat of the short runs")
    parser.add_argument("--against", type=Path, metavar="CHECKOUT", help="also compare with the checkout of an earlier release")
    args = parser.parse_args()
    # both checkouts compile at the same time, so that noise affects them alike
    with tempfile.TemporaryDirectory() as cache, ThreadPoolExecutor() as pool:
        pending = args.against and pool.submit(play_cold, EPISODES, args.against.resolve())
        compiling = play(1, cache, RULES="compiled")
        pairs = [(play_cold(1), play(1, cache)) for _ in range(1 if args.quick else 3)]
    comparisons = {"first step, against a warm cache": ("first", pairs), "one episode, against a warm cache": ("last", pairs)}
    if pending:
        former = pending.result()
        comparisons["first step with RULES=compiled, against the checkout"] = "first", [(compiling, former)]
        comparisons[f"{EPISODES} episodes, against the checkout"] = "last", [(play_cold(EPISODES), former)]
    figures = {}
    for name, (moment, runs) in comparisons.items():
        if moment == "last" and any(ours["results"] != theirs["results"] for ours, theirs in runs):
            parser.exit(1, f"{parser.prog}: {name}: the results differ\n")
        ours_s, theirs_s = ([run[moment] for run in side] for side in zip(*runs, strict=True))
        figures[name] = spread(ours_s), spread(theirs_s), ratios(ours_s, theirs_s)
    rows = [(name, *(figure.text(".2f") for figure in row)) for name, row in figures.items()]
    show("CPU seconds with nothing cached, median (range); the results are the same", ("", "this", "other", "ratio"), rows)
    report("startup", figures, args.json)


if __name__ == "__main__":
    main()
