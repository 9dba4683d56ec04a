"""Plays fleets on a real node that starts and stops fake engines, at a faster clock, beside the same requests in the simulator."""

import argparse
import asyncio
import statistics
import sys
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from typing import Any

from benchmarks import routing
from benchmarks.fleets.report import live_table
from benchmarks.study import FLEET_SCENARIOS, provenance, read_scenarios
from live_bridge.config import load_profile
from live_bridge.errors import UserError
from live_bridge.tools.cluster.local_cluster import node, reserve_ports, scratch_folder
from live_bridge.tools.compare.metric_diff import numbers
from live_bridge.tools.traffic.replay import processes, replay
from live_bridge.tools.traffic.scenario import Episode, RequestDetails, episode_of
from wwwserve.agents.evaluation.record_episode import EpisodeSetup, record_episode
from wwwserve.agents.policies.policy import load
from wwwserve.agents.policies.registry import TARGET_POLICY
from wwwserve.atomic_io import write_results
from wwwserve.conf import ConfigError
from wwwserve.envs.config_files import Simulation, terms
from wwwserve.envs.scenario import Scenario

FLEETS = [
    str(FLEET_SCENARIOS / f"{name}.yaml") for name in ("01-code-2-container", "04-two-tiers-8-container", "08-summary-6-process")
]
SEED = 5_000_000
METRICS = ("slo_attainment", "gpu_cost", "engine_starts")
_LAUNCH_S = 1.5
"""Wall-clock time that the process of a fake engine needs to answer."""


def _without_chance(name: str, env: Scenario) -> Scenario:
    """Give each engine one profile as it is, and the middle of its start times."""
    if env.draw or env.has_sessions or any(kind.ttft_s or kind.tpot_s for kind in env.workloads.values()):
        raise ConfigError(f"{name}: must have no draw, sessions, ttft_s or tpot_s, since answers are not streamed; choose another")
    groups = []
    for group in env.providers:
        start_s = statistics.fmean(group.start_s or [load_profile(group.profiles[0]).start_s])
        groups.append(replace(group, profiles=group.profiles[:1], start_s=(start_s, start_s)))
    return replace(env, providers=groups, engine_jitter=0.0, min_providers=None).with_node_forecasts()


def _settings(env: Scenario, policy: str, time_scale: float) -> dict[str, Any]:
    engines = []
    for group in env.providers:
        assert group.start_s
        delay = ["sh", "-c", f'sleep {max(group.start_s[0] / time_scale - _LAUNCH_S, 0.0)}; exec "$@"', "sh"]
        profile = group.profiles[0]
        cost = load_profile(profile).cost_per_hour if group.cost_per_hour is None else group.cost_per_hour
        for port in reserve_ports(group.count):
            command = [*delay, *routing.fake_engine(profile, str(port)), f"--time-scale={time_scale}"]
            engines.append(
                {"url": f"http://127.0.0.1:{port}", "launch_command": command, "profile": profile, "cost_per_hour": cost}
            )
    slo_s = {kind.service_tier: kind.slo_s for kind in env.workloads.values()}
    clock = {"time_scale": time_scale, "engine": {"release": "stop", "metrics_interval_s": 0.25}}
    return clock | {"engines": engines, "slo_s": slo_s, "policy": policy}


def simulate(env: Scenario, policy: str) -> Episode:
    simulation = Simulation(env=env, market=terms("elastic"))
    setup = EpisodeSetup(env, simulation.market, simulation.profiles, SEED, replays=1)
    return episode_of(record_episode(setup, [replace(load(policy), dispatch="front_door")]) | {"source": {}})


async def compare(env: Scenario, episode: Episode, policy: str, time_scale: float) -> dict[str, Any]:
    """The simulator has a provider for each engine, and the node gets the requests of them all."""
    demand = [request._replace(provider=0, details=RequestDetails()) for request in episode.demand]
    merged = episode._replace(places=episode.places[:1], demand=demand)
    with scratch_folder() as folder:
        async with processes([node("fleet", folder, reserve_ports(1)[0], _settings(env, policy, time_scale))]) as nodes:
            live = await replay(nodes, merged)
    [[simulated]] = episode.played.values()
    worlds = {"simulator": numbers(simulated, episode), "node": numbers(live.result, merged)}
    return {"requests": len(demand)} | {world: {key: scores[key] for key in METRICS} for world, scores in worlds.items()}


def main(arguments: list[str]) -> None:
    parser = argparse.ArgumentParser("python -m benchmarks.fleets.live", description=__doc__)
    parser.add_argument("fleets", nargs="*", metavar="FILE", default=FLEETS, help="scenarios; default: three of scenarios/")
    parser.add_argument("--policy", default=TARGET_POLICY)
    parser.add_argument("--time-scale", type=float, default=20.0, help="market seconds per second (default: %(default)s)")
    parser.add_argument("--parallel", type=int, default=1, help="fleets that run at once (default: %(default)s)")
    parser.add_argument("--output", type=Path, default=Path("runs/fleets/live.json"))
    given = parser.parse_args(arguments)
    try:
        scenarios = {name: _without_chance(name, env) for name, env in read_scenarios(given.fleets).items()}
        episodes = {name: simulate(env, given.policy) for name, env in scenarios.items()}
        with ThreadPoolExecutor(given.parallel) as pool:
            rows = pool.map(
                lambda name: asyncio.run(compare(scenarios[name], episodes[name], given.policy, given.time_scale)), scenarios
            )
            fleets = dict(zip(scenarios, rows, strict=True))
    except (ConfigError, UserError) as error:
        parser.exit(2, f"{error}\n")
    results = provenance(parser.prog, arguments) | {"policy": given.policy, "time_scale": given.time_scale, "fleets": fleets}
    write_results(given.output, results)
    print(f"{live_table(results)}\n\nwrote {given.output}")


if __name__ == "__main__":
    main(sys.argv[1:])
