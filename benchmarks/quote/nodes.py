"""Does a policy keep its simulated lead on nodes in virtual time? Rows are cached in runs/quote/nodes."""

import argparse
import time
from collections.abc import Sequence
from functools import cache, partial
from itertools import cycle
from pathlib import Path
from typing import Any

import numpy as np

from benchmarks import virtual_nodes
from benchmarks.measure import ROOT, command_line
from benchmarks.published import Found
from benchmarks.quote.report import ROUTER, student_interval
from benchmarks.study import cached
from benchmarks.virtual_schedulers import VirtualMarket
from live_bridge.errors import UserError
from live_bridge.tools.cluster import cluster_config
from live_bridge.tools.compare.metric_diff import numbers
from live_bridge.tools.traffic.scenario import Episode, RunResult
from wwwserve.agents.benchmark.reports import markdown
from wwwserve.agents.evaluation.metrics import FIRST_SEED
from wwwserve.agents.evaluation.statistics import Array
from wwwserve.agents.fingerprint import fingerprint
from wwwserve.agents.git_info import source
from wwwserve.atomic_io import write_results
from wwwserve.conf import ConfigError
from wwwserve.envs.config_files import scenario

FOLDER = Path("runs/quote/nodes")
SCENARIO = "waves"
REPLAYS = 8
"""Of each episode in the simulator."""
METRICS = {
    "welfare": ("welfare", 1, ",.0f"),
    "slo_attainment": ("attainment, %", 100, ".1f"),
    "gpu_cost": ("GPU cost, %", 100, ".1f"),
}
"""Label, scale and format."""
LABELS = {"ppo_wwwserve": "self-play PPO"}
"""As `make train` of 0.16.0 gave it. The shipped policy of that name plays another game."""


def score(episode: Episode, results: list[RunResult]) -> dict[str, float]:
    """Average METRICS over runs of one episode."""
    scores = [numbers(result, episode) for result in results]
    return {key: round(float(np.mean([one[key] for one in scores])), 4) for key in METRICS}


def config_of(policies: Sequence[str], nodes: int, horizon_s: int, seed: int, *settings: str) -> cluster_config.ClusterConfig:
    """Take the market of `live_bridge compare`, with the limits that the first policy advises, and by default not as trained."""
    parser = argparse.ArgumentParser()
    cluster_config.add_arguments(parser)
    args = [f"--scenario={SCENARIO}", f"--nodes={nodes}", "--time-scale=1", f"--seed={seed}", f"env.horizon_s={horizon_s}"]
    return cluster_config.read(parser.parse_args([*args, "env.limits.as_trained=false", *settings]), policies)


@cache
def code_fingerprint() -> str:
    """Of both harnesses and all that they import, which takes seconds."""
    return fingerprint("benchmarks.quote.nodes:play", str(ROOT / "conf/live/node.yaml"), scenario(SCENARIO))


def play(
    nodes: int, horizon_s: int, seed: int, policies: list[str], *, schedulers: bool, as_trained: bool = False
) -> dict[str, Any]:
    config = config_of(policies, nodes, horizon_s, seed, *(["env.limits.as_trained=true"] if as_trained else []))
    simulate = cache(partial(config.simulate, policies, REPLAYS))

    def run(index: int) -> dict[str, Any]:
        episode = simulate()
        name, replays = [*episode.played.items()][index]
        if schedulers:
            began_s = time.process_time()
            result = VirtualMarket(episode, policies[index]).play()
            cpu_s = time.process_time() - began_s
        else:
            result, cpu_s = virtual_nodes.play(config, episode, policies[index])
        return {"policy": name, "nodes": score(episode, [result]), "simulator": score(episode, replays), "cpu_s": round(cpu_s, 2)}

    inputs = [[*config], schedulers, code_fingerprint()]
    runs = [cached(FOLDER / f"{nodes}-{seed}", [policy, *inputs], partial(run, index)) for index, policy in enumerate(policies)]
    return {"seed": seed, "nodes": nodes, "horizon_s": horizon_s, "runs": runs}


def table(results: Found) -> str:
    episodes = results["episodes"]
    names = [LABELS.get(run["policy"], run["policy"]) for run in episodes[0]["runs"]]

    def values(policy: int, key: str) -> Array:
        """Return (2, episodes): on nodes, and in the simulator."""
        return np.array([[row["runs"][policy][world][key] for row in episodes] for world in ("nodes", "simulator")])

    rows = []
    for rival, name in enumerate(names[1:], 1):
        live, simulated = values(0, "welfare") - values(rival, "welfare")
        rows.append([f"**lead over `{name}`**", *(student_interval(one, ",.0f") for one in (live, simulated, live - simulated))])
    for policy, name in enumerate(names):
        for key, (label, scale, form) in METRICS.items():
            live, simulated = scale * values(policy, key)
            rows.append(
                [
                    f"`{name}`: {label}",
                    f"{live.mean():{form}}",
                    f"{simulated.mean():{form}}",
                    student_interval(live - simulated, form),
                ]
            )
    harness = "schedulers" if results["schedulers"] else "whole nodes"
    return markdown([f"`{names[0]}`, {len(episodes)} episodes", harness, "simulator", "paired difference"], rows)


def main() -> None:
    parser = command_line("quote.nodes", __doc__, "one episode of a minute")
    add = parser.add_argument
    add("--policies", default=f"{ROUTER},{ROUTER}+formula", metavar="A,B", help="a policy and its rivals (default: %(default)s)")
    add("--episodes", type=int, default=4, metavar="N", help="default: %(default)s")
    add("--nodes", type=int, nargs="+", default=[4], choices=range(4, 13), metavar="N", help="4 to 12, in turn (default: 4)")
    add("--horizon-s", type=int, default=2400, metavar="S", help="of an episode (default: %(default)s)")
    add("--schedulers", action="store_true", help="run only the nodes' schedulers, which is much faster")
    add("--as-trained", action="store_true", help="serve all policies as trained")
    args = parser.parse_args()
    if args.episodes < 1:
        parser.error(f"--episodes must be >= 1, got {args.episodes}")
    count, horizon_s = (1, 60) if args.quick else (args.episodes, args.horizon_s)
    results: dict[str, Any] = {"commit": source().commit, "schedulers": args.schedulers}
    try:
        policies = cluster_config.policies(args.policies)
        cases = zip(cycle(args.nodes), range(FIRST_SEED, FIRST_SEED + count))
        options = {"schedulers": args.schedulers, "as_trained": args.as_trained}
        results["episodes"] = [play(nodes, horizon_s, seed, policies, **options) for nodes, seed in cases]
    except (ConfigError, UserError) as error:
        parser.exit(2, f"{error}\n")
    if args.json:
        write_results(args.json, results)
    print(table(results))


if __name__ == "__main__":
    main()
