"""Plays fleets on a real node that starts and stops fake engines, at a faster clock, beside the same requests in the simulator."""

import argparse
import asyncio
import statistics
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from typing import Any

import aiohttp
import numpy as np
import yaml

from benchmarks import routing
from benchmarks.fleets.report import live_table
from benchmarks.gateway import servers
from benchmarks.study import FLEET_SCENARIOS, provenance, read_scenarios
from live_bridge.config import TARGET_POLICY, load_profile
from live_bridge.tools.clients import CHAT, api_key_of, length_fields
from live_bridge.tools.local_cluster import reserve_ports
from wwwserve.agents.atomic_io import write_results
from wwwserve.agents.evaluation import metrics
from wwwserve.agents.evaluation.episodes import play_episodes
from wwwserve.agents.policies.policy import load
from wwwserve.conf import ConfigError
from wwwserve.envs.config_files import Simulation, terms
from wwwserve.envs.scenario import Scenario
from wwwserve.market.action import TIER_NAMES

FLEETS = [
    str(FLEET_SCENARIOS / f"{name}.yaml") for name in ("01-code-2-container", "04-two-tiers-8-container", "08-summary-6-process")
]
SEED = 5_000_000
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


def _settings(env: Scenario, policy: str, time_scale: float, folder: Path) -> dict[str, Any]:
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
    return clock | {"engines": engines, "slo_s": slo_s, "policy": policy, "data_dir": str(folder / "node")}


async def _status(http: aiohttp.ClientSession, url: str) -> Any:
    async with http.get(f"{url}/status") as response:
        return await response.json()


async def _replay(url: str, env: Scenario, requests: np.ndarray, time_scale: float) -> dict[str, float]:
    """Send the requests of the simulator, as ordinary clients would."""
    attained = np.zeros(len(requests), bool)

    async def ask(index: int) -> None:
        row, sent_s = requests[index], time.monotonic()
        text = f"{index:7} " + "the " * max(row["prompt_tokens"] - 2, 0)
        body = {"messages": [{"role": "user", "content": text}], "service_tier": TIER_NAMES[row["tier"]], "model": "m"}
        body |= length_fields(int(row["output_tokens"]), int(row["max_tokens"]))
        headers = {"Authorization": f"Bearer {api_key_of(row['application'])}"}
        async with http.post(url + CHAT, json=body, headers=headers) as response:
            await response.read()
            attained[index] = response.ok and (time.monotonic() - sent_s) * time_scale <= row["slo_s"]

    async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0)) as http, asyncio.TaskGroup() as group:
        while any(engine["state"] == "starting" for engine in (await _status(http, url))["engines"]):
            await asyncio.sleep(0.05)
        before, began_s = await _status(http, url), time.monotonic()
        for index, arrival_s in enumerate([*requests["arrival_s"], env.horizon_s]):
            await asyncio.sleep(began_s + arrival_s / time_scale - time.monotonic())
            if index < len(requests):
                group.create_task(ask(index))
        after = await _status(http, url)
    spent, always_on = (after["cost"][key] - before["cost"][key] for key in ("spent", "always_on"))
    return {
        "slo_attainment": float(attained[metrics.due(requests["arrival_s"], requests["slo_s"], env.horizon_s)].mean()),
        "gpu_cost": spent / always_on,
        "engine_starts": sum(new["starts"] - old["starts"] for old, new in zip(before["engines"], after["engines"], strict=True)),
    }


def simulate(env: Scenario, policy: str) -> tuple[np.ndarray, dict[str, float]]:
    """Return the requests of an episode, and the scores."""
    batch = Simulation(env=env, market=terms("elastic")).batch(seed=SEED, dispatch="front_door", record=True, autoreset=False)
    play_episodes(batch, load(policy))
    requests = batch.outcomes()
    simulated = metrics.measure_engines(batch.engines())
    simulated["slo_attainment"] = metrics.measure(requests, horizon_s=env.horizon_s)["slo_attainment"]
    return requests, simulated


def on_node(env: Scenario, requests: np.ndarray, policy: str, time_scale: float) -> dict[str, float]:
    with tempfile.TemporaryDirectory() as folder:
        config = Path(folder) / "node.yaml"
        config.write_text(yaml.safe_dump(_settings(env, policy, time_scale, Path(folder))), encoding="utf-8")
        with servers.running([*servers.BRIDGE, "serve", "--config", str(config), "--listen", "127.0.0.1:{port}"]) as node:
            return asyncio.run(_replay(node.url, env, requests, time_scale))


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
        simulated = {name: simulate(env, given.policy) for name, env in scenarios.items()}
        with ThreadPoolExecutor(given.parallel) as pool:
            live = {
                name: pool.submit(on_node, env, simulated[name][0], given.policy, given.time_scale)
                for name, env in scenarios.items()
            }
        fleets = {
            name: {"requests": len(requests), "simulator": scores, "node": live[name].result()}
            for name, (requests, scores) in simulated.items()
        }
    except (ConfigError, servers.Missing) as error:
        parser.exit(2, f"{error}\n")
    results = provenance(parser.prog, arguments) | {"policy": given.policy, "time_scale": given.time_scale, "fleets": fleets}
    write_results(given.output, results)
    print(f"{live_table(results)}\n\nwrote {given.output}")


if __name__ == "__main__":
    main(sys.argv[1:])
