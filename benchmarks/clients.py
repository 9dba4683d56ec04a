"""Do nodes match the simulator, whether or not clients state a limit? Rows are cached in runs/clients."""

from collections.abc import Mapping
from functools import partial
from pathlib import Path
from statistics import fmean
from typing import Any

from benchmarks import virtual_nodes
from benchmarks.measure import command_line
from benchmarks.quote.nodes import REPLAYS, SCENARIO, code_fingerprint, config_of, score
from benchmarks.study import FIRST_SEED, cached
from live_bridge.tools.scenario import FAILED
from wwwserve.agents.atomic_io import write_results
from wwwserve.agents.benchmark.reports import markdown
from wwwserve.agents.git_info import source
from wwwserve.envs.config_files import scenario

FOLDER = Path("runs/clients")
NODES, EPISODES, POLICY = 4, 6, "ppo_provider_v4"
CLIENTS = {"limit": "clients set `max_tokens`", "none": "clients set no limit"}
METRICS = {"slo_attainment": ("attainment", ".1%"), "gpu_cost": ("GPU cost", ".1%"), "welfare": ("welfare", ",.0f")}


def play(seed: int, horizon_s: int, clients: str, *, streams: bool) -> dict[str, Any]:
    """Play one episode in the simulator and on whole nodes, with the market and the limits of `live_bridge compare`."""
    unlimited = [f"env.workloads.{name}.sends_max_tokens=false" for name in scenario(SCENARIO).workloads if clients == "none"]
    config = config_of([POLICY], NODES, horizon_s, seed, *unlimited)
    episode = config.simulate([POLICY], REPLAYS)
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


def main() -> None:
    parser = command_line("clients", __doc__, "one episode of a minute")
    add = parser.add_argument
    seeds = range(FIRST_SEED, FIRST_SEED + EPISODES)
    add("--seeds", type=int, nargs="+", default=seeds, metavar="N", help=f"default: {EPISODES} from {FIRST_SEED}")
    add("--clients", nargs="+", choices=CLIENTS, default=[*CLIENTS], help="the limit that they state (default: both)")
    add("--streams", action="store_true", help="stream the answers, which takes much longer")
    add("--horizon-s", type=int, default=2400, metavar="S", help="of an episode (default: %(default)s)")
    args = parser.parse_args()
    sources = [__file__, code_fingerprint(), POLICY]
    episodes = []
    for seed in args.seeds[:1] if args.quick else args.seeds:
        for clients in args.clients:
            case = {"seed": seed, "horizon_s": 60 if args.quick else args.horizon_s, "clients": clients, "streams": args.streams}
            episodes.append(case | cached(FOLDER / f"{clients}-{seed}", [case, *sources], partial(play, **case)))
    results = {"commit": source().commit, "episodes": episodes}
    if args.json:
        write_results(args.json, results)
    print(table(results))


if __name__ == "__main__":
    main()
