"""Do nodes match the simulator, whether or not clients state a limit, or stream? Rows are cached in runs/clients."""

from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import lru_cache, partial
from itertools import product
from pathlib import Path
from statistics import fmean
from typing import Any

import numpy as np

from benchmarks import virtual_nodes
from benchmarks.measure import command_line
from benchmarks.quote.nodes import REPLAYS, SCENARIO, code_fingerprint, config_of, score
from benchmarks.quote.report import student_interval
from benchmarks.study import FIRST_SEED, cached
from live_bridge.tools.cluster.cluster_config import ClusterConfig
from live_bridge.tools.traffic.scenario import FAILED, Episode
from wwwserve.agents.benchmark.reports import markdown
from wwwserve.agents.git_info import source
from wwwserve.atomic_io import write_results
from wwwserve.envs.config_files import scenario

FOLDER = Path("runs/clients")
NODES, EPISODES, POLICY = 4, 6, "ppo_provider_v4"
FIRST_PAIRED_SEED, PAIRED_EPISODES = 7_000_000, 12
"""Of --compare-streams. No other study uses these seeds."""
CLIENTS = {"limit": "clients set `max_tokens`", "none": "clients set no limit"}
METRICS = {"slo_attainment": ("attainment", ".1%"), "gpu_cost": ("GPU cost", ".1%"), "welfare": ("welfare", ",.0f")}


@lru_cache(PAIRED_EPISODES)
def simulate(seed: int, horizon_s: int, clients: str) -> tuple[ClusterConfig, Episode]:
    """Take the market and the limits of `live_bridge compare`. The simulator does not tell streamed from whole answers."""
    unlimited = [f"env.workloads.{name}.sends_max_tokens=false" for name in scenario(SCENARIO).workloads if clients == "none"]
    config = config_of([POLICY], NODES, horizon_s, seed, *unlimited)
    return config, config.simulate([POLICY], REPLAYS)


def play(seed: int, horizon_s: int, clients: str, *, streams: bool) -> dict[str, Any]:
    """Play one episode in the simulator and on whole nodes."""
    config, episode = simulate(seed, horizon_s, clients)
    run = virtual_nodes.play(config, episode, POLICY, streams=streams)
    return {
        "requests": len(episode.demand),
        "failed": int((run.result.rows["status"] == FAILED).sum()),
        "cpu_s": round(run.cpu_s, 2),
        "simulator": score(episode, episode.played[POLICY]),
        "nodes": score(episode, [run.result]),
    }


def table(results: Mapping[str, Any]) -> str:
    episodes, rows = results["episodes"], []
    for clients, label in CLIENTS.items():
        played = [episode for episode in episodes if episode["clients"] == clients]
        for world in ("simulator", "nodes") if played else ():
            means = (format(fmean(episode[world][key] for episode in played), form) for key, (_, form) in METRICS.items())
            rows.append([f"{world}, {label}", *means])
    title = f"{len({episode['seed'] for episode in episodes})} episodes of {episodes[0]['horizon_s']:,} s"
    return markdown([title, *(label for label, _ in METRICS.values())], rows)


def streams_table(results: Mapping[str, Any]) -> str:
    """Write nodes minus simulator for episodes that were played both streamed and whole."""
    played = {(one["seed"], one["clients"], one["streams"]): one for one in results["episodes"]}
    pairs = [(one, played[seed, clients, False]) for (seed, clients, streams), one in played.items() if streams]
    heads = [f"seed, {pairs[0][0]['horizon_s']:,} s each"]
    columns = [[*(f"{streamed['seed']:,}" for streamed, _ in pairs), "**mean**"]]
    contrasts = []
    for key in ("slo_attainment", "gpu_cost"):
        label = METRICS[key][0]
        simulated = np.array([streamed["simulator"][key] for streamed, _ in pairs])
        gaps = 100 * np.array([[one["nodes"][key] - one["simulator"][key] for one in pair] for pair in pairs]).T
        heads += [f"simulated {label}", "streamed", "whole"]
        columns.append([f"{value:.1%}" for value in (*simulated, simulated.mean())])
        columns += [[*(f"{gap:+z.1f}" for gap in mode), student_interval(mode, ".1f")] for mode in gaps]
        contrasts.append(f"{student_interval(gaps[0] - gaps[1], '.1f')} points of {label}")
    return (
        f"{markdown(heads, [list(row) for row in zip(*columns, strict=True)])}\n\n"
        "Streamed and whole are nodes minus simulator in points, with 95% intervals of the paired means. "
        f"Streamed minus whole is {' and '.join(contrasts)}."
    )


def main() -> None:
    parser = command_line("clients", __doc__, "one episode of a minute")
    add = parser.add_argument
    add("--seeds", type=int, nargs="+", metavar="N", help=f"default: {EPISODES} from {FIRST_SEED}")
    add("--clients", nargs="+", choices=CLIENTS, help="the limit that they state (default: both; none with --compare-streams)")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--streams", action="store_true", help="stream the answers")
    mode.add_argument(
        "--compare-streams",
        type=int,
        nargs="?",
        const=PAIRED_EPISODES,
        metavar="N",
        help=f"play N seeds from {FIRST_PAIRED_SEED}, or --seeds, both streamed and whole (default: %(const)s)",
    )
    add("--horizon-s", type=int, default=2400, metavar="S", help="of an episode (default: %(default)s)")
    add("--jobs", type=int, default=1, metavar="N", help="episodes at a time, each in its own process (default: %(default)s)")
    args = parser.parse_args()
    for flag, value in (("--jobs", args.jobs), ("--compare-streams", args.compare_streams)):
        if value is not None and value < 1:
            parser.error(f"{flag} must be >= 1, got {value}")
    if args.compare_streams:
        seeds, kinds, modes = range(FIRST_PAIRED_SEED, FIRST_PAIRED_SEED + args.compare_streams), ["none"], [True, False]
        if len(args.clients or kinds) > 1:
            parser.error(f"--clients must name one kind with --compare-streams, got {' '.join(args.clients)}; run it for each")
    else:
        seeds, kinds, modes = range(FIRST_SEED, FIRST_SEED + EPISODES), [*CLIENTS], [args.streams]
    sources = [__file__, code_fingerprint(), POLICY]
    horizon_s = 60 if args.quick else args.horizon_s

    def play_seed(seed: int) -> list[dict[str, Any]]:
        rows = []
        for clients, streams in product(args.clients or kinds, modes):
            case = {"seed": seed, "horizon_s": horizon_s, "clients": clients, "streams": streams}
            rows.append(case | cached(FOLDER / f"{clients}-{seed}", [case, *sources], partial(play, **case)))
        return rows

    results: dict[str, Any] = {"commit": source().commit}
    with ThreadPoolExecutor(args.jobs) as pool:
        by_seed = pool.map(play_seed, (args.seeds or seeds)[: 1 if args.quick else None])
        results["episodes"] = [row for rows in by_seed for row in rows]
    if args.json:
        write_results(args.json, results)
    print(streams_table(results) if args.compare_streams else table(results))


if __name__ == "__main__":
    main()
