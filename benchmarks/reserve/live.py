"""Runs six nodes with fake engines through a morning rise, and kills one halfway. The simulator plays it without the crash."""

import argparse
import asyncio
import os
import signal
from pathlib import Path
from typing import Any

import numpy as np

from benchmarks.measure import report
from live_bridge.clock import Clock
from live_bridge.config import OPEN_POLICY
from live_bridge.event_loop import run_loop
from live_bridge.http.client import HttpClient
from live_bridge.tools import cluster_config, real_engines
from live_bridge.tools.compare_simulator import run_result, targets_of
from live_bridge.tools.load_generator import LoadGenerator
from live_bridge.tools.local_cluster import LocalCluster, scratch_folder, state_of, states_of, wealth_of
from live_bridge.tools.metric_diff import numbers
from live_bridge.tools.scenario import Episode

REPLAYS = 10


async def play(config: cluster_config.ClusterConfig, episode: Episode, folder: Path) -> dict[str, Any]:
    members = cluster_config.write_node_configs(config, episode, OPEN_POLICY, folder)
    urls = [member.url for member in members]
    victim = members[-1]
    async with HttpClient() as client, LocalCluster(client, ready_s=config.ready_s, stop_s=cluster_config.STOP_S) as cluster:
        await cluster.start_network(members)
        await cluster.until_serving(urls)
        await cluster.until_acquainted(urls)
        print(f"dashboard: {victim.url}", flush=True)
        targets = await targets_of(client, urls)
        clients, note = await real_engines.choose_clients(client, members, episode)
        if note:
            print(note, flush=True)
        before = await states_of(client, urls)
        clock = Clock(config.time_scale)
        load = LoadGenerator(targets, client, clock, stream=config.streams, clients=clients)
        playing = asyncio.create_task(load.play(episode.demand, episode.horizon_s))

        await clock.sleep(episode.horizon_s / 2.0)
        at_crash = await state_of(client, victim.url)
        os.kill(cluster.pids()[victim.name], signal.SIGKILL)
        await cluster.gone(victim.name)
        await cluster.start([victim])
        down_s = clock.now() - episode.horizon_s / 2.0

        await playing
        after = await states_of(client, urls)
        result = run_result(episode, load.outcomes, before, after, await wealth_of(client, urls[0]))
    assert result.costs is not None
    dollars = sum(result.costs.dollars) + at_crash.dollars  # a restart resets a node's counters
    return {
        "slo_attainment": numbers(result, episode)["slo_attainment"],
        "gpu_cost": dollars / (sum(result.costs.always_on_dollars) + at_crash.always_on_dollars),
        "down_s": round(down_s),
        "has_restored_history": "reserve: restored" in victim.log.read_text(encoding="utf-8"),
    }


def main() -> None:
    parser = argparse.ArgumentParser("python -m benchmarks.reserve.live", description=__doc__)
    cluster_config.add_arguments(parser)
    parser.add_argument("--json", type=Path, metavar="PATH", help="keep the last line here too")
    parser.set_defaults(scenario=str(Path(__file__).with_name("morning.yaml")), time_scale=10.0)
    args = parser.parse_args()
    config = cluster_config.read(args, [OPEN_POLICY])
    episode = config.simulate([OPEN_POLICY], REPLAYS)
    replays = [numbers(result, episode) for result in episode.played[OPEN_POLICY]]
    simulated = {key: float(np.mean([replay[key] for replay in replays])) for key in ("slo_attainment", "gpu_cost")}
    with scratch_folder() as folder:
        live = run_loop(play(config, episode, folder))
    report("reserve.live", {"requests": len(episode.demand), "simulated": simulated, "live": live}, args.json)


if __name__ == "__main__":
    main()
