"""Sends one wave of demand to two nodes on a real Kubernetes cluster: one sets the replicas, and one runs all three.

It uses the cluster of `make test-kubernetes`, so it needs root. The wave takes 21 minutes.
"""

import argparse
import asyncio
import json
import shlex
import sys
import time
from collections.abc import Mapping
from contextlib import ExitStack
from importlib import import_module
from pathlib import Path
from typing import Any

import numpy as np

from benchmarks.fleets.live import simulate
from benchmarks.kubernetes import report, wave
from benchmarks.measure import ROOT, processor
from benchmarks.study import provenance
from live_bridge.clock import Clock
from live_bridge.http.client import ClientResponse, HttpClient
from live_bridge.http.types import Headers
from live_bridge.tools.traffic.clients import OrdinaryClients
from live_bridge.tools.traffic.load_generator import LoadGenerator, Target
from live_bridge.tools.traffic.scenario import Episode
from wwwserve.atomic_io import write_results
from wwwserve.envs.config_files import scenario
from wwwserve.envs.scenario import Scenario

# The tests' helpers have no annotations, and mypy would follow an import statement.
boot = import_module("tests.deploy.boot")
clusters = import_module("tests.kubernetes.cluster")
manifests = import_module("tests.kubernetes.installation")

SETTINGS = {"policy": None, "all": {"engine": manifests.ROUTE_ONLY}}
"""Changes to the shipped settings, by arm."""
POD_LAUNCH_S = 3.0
"""From the creation of a mock's pod until it is ready. The mock sleeps for the rest of the scenario's start time."""
WATCH_LEAD_S = 3.0
"""Time for kubectl to list the pods before the first request."""
BIN_S = 30.0


class KeyedClient(HttpClient):
    """Sends the node's API key in place of the load generator's."""

    def __init__(self, key: str) -> None:
        super().__init__()
        self._authorization = b"authorization", f"Bearer {key}".encode()

    async def request(
        self, method: str, url: str, headers: Headers | None = None, body: bytes = b"", **options: Any
    ) -> ClientResponse:
        others = [header for header in headers or () if header[0] != b"authorization"]
        return await super().request(method, url, [*others, self._authorization], body, **options)


def _changes(env: Scenario) -> dict[str, Any]:
    """Give the mocks the scenario's profile and start time, and hold back the node."""
    [group] = env.providers
    assert group.start_s
    delay = ["sh", "-c", f'sleep {group.start_s[0] - POD_LAUNCH_S:g}; exec "$@"', "sh"]
    mocks = manifests.vllm_patch(
        {"op": "add", "path": "/spec/replicas", "value": group.count},
        *({"op": "add", "path": f"{manifests.CONTAINER}/command/{index}", "value": word} for index, word in enumerate(delay)),
    )
    node = {"target": {"kind": "StatefulSet"}, "patch": json.dumps([{"op": "replace", "path": "/spec/replicas", "value": 0}])}
    profile = ROOT / "conf" / "serving" / f"{group.profiles[0]}.yaml"
    return {"mock_profile": profile, "mock_args": ["--engine-model=2"], "patches": [mocks, node]}


def _watch_pods(installation: Any, seconds: float) -> list[str]:
    watch = ["kubectl", "get", "pods", "-n", installation.namespace, "-l", "app=vllm", "--watch", "--output-watch-events"]
    script = f"timeout {seconds:g} {shlex.join([*watch, '-o', f'jsonpath={wave.POD_EVENT}'])} |"
    script += ' while read -r event; do echo "$EPOCHREALTIME $event"; done; test "${PIPESTATUS[0]}" = 124'  # it lasted to the end
    return str(installation.cluster.run(script)).splitlines()


async def _play(installation: Any, episode: Episode) -> dict[str, Any]:
    events = asyncio.create_task(asyncio.to_thread(_watch_pods, installation, WATCH_LEAD_S + episode.horizon_s))
    await asyncio.sleep(WATCH_LEAD_S)
    async with KeyedClient(installation.key) as client:
        targets = [Target(installation.url, manifests.MODEL)] * len(episode.places)
        load = LoadGenerator(targets, client, Clock(), stream=False, clients=OrdinaryClients())
        begun_s = time.time()
        outcomes = await load.play(episode.demand, episode.horizon_s)
    pods = wave.pods_of(await events, begun_s)
    costs = {"pod_minutes": wave.pod_minutes(pods, episode.horizon_s), "pods": pods}
    return wave.client_scores(episode.demand, outcomes) | costs | {"timer_lag_ms": load.punctuality._asdict()}


async def _play_all(arms: Mapping[str, Any], episode: Episode) -> dict[str, Any]:
    runs = await asyncio.gather(*(_play(installation, episode) for installation in arms.values()))
    return dict(zip(arms, runs, strict=True))


def measure(env: Scenario, episode: Episode, logs: Path) -> dict[str, Any]:
    """Run both arms at once. As in the simulator, the wave begins with a new node whose engines all serve."""
    with ExitStack() as stack:
        cluster = stack.enter_context(clusters.running_cluster())
        arms = {
            arm: stack.enter_context(manifests.installed(cluster, f"wave-{arm}", settings, **_changes(env)))
            for arm, settings in SETTINGS.items()
        }
        for installation in arms.values():
            installation.wait_for_rollout()
        for installation in arms.values():
            installation.kubectl("scale", "statefulset/wwwserve", "--replicas=1")
        stack.enter_context(cluster.network())
        for installation in arms.values():
            installation.wait_for_engines(env.population)
        print(f"The wave has begun, and takes {env.horizon_s / 60.0:.0f} minutes.", file=sys.stderr)
        measured = asyncio.run(_play_all(arms, episode))
        for arm, installation in arms.items():
            (logs / f"{arm}.log").write_text(installation.log(), encoding="utf-8")
    return measured


def main(arguments: list[str]) -> None:
    parser = argparse.ArgumentParser("python -m benchmarks.kubernetes", description=__doc__)
    parser.add_argument(
        "--output", type=Path, default=Path("runs/kubernetes"), help="folder of results and logs (default: %(default)s)"
    )
    given = parser.parse_args(arguments)
    if reason := boot.skip_reason():
        parser.exit(2, f"{reason}\n")
    env = scenario(wave.SCENARIO)
    episode = simulate(env, wave.POLICIES["all"])
    arrivals, _ = np.histogram([request.arrival_s for request in episode.demand], np.arange(0.0, env.arrivals_until_s + 1.0, BIN_S))
    results = provenance(parser.prog, arguments) | {
        "host": processor(),
        "policy": wave.POLICIES["policy"],
        "horizon_s": env.horizon_s,
        "bin_s": BIN_S,
        "arrivals": arrivals.tolist(),
        "simulated": {arm: wave.predict(env, policy) for arm, policy in wave.POLICIES.items()},
    }
    file = given.output / "kubernetes.json"
    write_results(file, results)  # the prediction is on record before the run
    results["measured"] = measure(env, episode, given.output)
    write_results(file, results)
    print(f"{report.table(results)}\n\nwrote {file}")


if __name__ == "__main__":
    main(sys.argv[1:])
