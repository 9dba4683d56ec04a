"""Runs six nodes with fake engines through a morning rise, and kills one halfway. The simulator plays it without the crash."""

import argparse
from pathlib import Path
from statistics import fmean
from typing import Any

from benchmarks.measure import report
from live_bridge.clock import Clock
from live_bridge.event_loop import run_loop
from live_bridge.tools.cluster import cluster_config
from live_bridge.tools.cluster.local_cluster import scratch_folder
from live_bridge.tools.compare.metric_diff import numbers
from live_bridge.tools.traffic.replay import processes, replay
from live_bridge.tools.traffic.scenario import Episode, RunResult
from wwwserve.agents.policies.registry import OPEN_POLICY

REPLAYS = 10


async def play(config: cluster_config.ClusterConfig, episode: Episode, folder: Path) -> dict[str, Any]:
    members = cluster_config.write_node_configs(config, episode, OPEN_POLICY, folder)
    down_s = 0.0

    async def kill_one(clock: Clock) -> None:
        nonlocal down_s
        await clock.sleep(episode.horizon_s / 2.0)
        await nodes.kill_and_restart(-1)
        down_s = clock.now() - episode.horizon_s / 2.0

    async with processes(members, config.ready_s) as nodes:
        print(f"dashboard: {nodes.urls[-1]}", flush=True)
        live = await replay(nodes, episode, streams=config.streams, meanwhile=kill_one)
    if live.clients_note:
        print(live.clients_note)
    has_restored = "reserve: restored" in members[-1].log.read_text(encoding="utf-8")
    return _score([live.result], episode) | {"down_s": round(down_s), "has_restored_history": has_restored}


def _score(results: list[RunResult], episode: Episode) -> dict[str, float]:
    return {key: fmean(numbers(result, episode)[key] for result in results) for key in ("slo_attainment", "gpu_cost")}


def main() -> None:
    parser = argparse.ArgumentParser("python -m benchmarks.reserve.live", description=__doc__)
    cluster_config.add_arguments(parser)
    parser.add_argument("--json", type=Path, metavar="PATH", help="keep the last line here too")
    parser.set_defaults(scenario=str(Path(__file__).with_name("morning.yaml")), time_scale=10.0)
    args = parser.parse_args()
    config = cluster_config.read(args, [OPEN_POLICY])
    episode = config.simulate([OPEN_POLICY], REPLAYS)
    simulated = _score(episode.played[OPEN_POLICY], episode)
    with scratch_folder() as folder:
        live = run_loop(play(config, episode, folder))
    report("reserve.live", {"requests": len(episode.demand), "simulated": simulated, "live": live}, args.json)


if __name__ == "__main__":
    main()
