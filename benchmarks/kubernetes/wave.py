"""The wave's scenario, the simulator's prediction for it, and the scores of a run on the cluster."""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np

from benchmarks.fleets.live import SEED
from benchmarks.fleets.play import FleetBenchmark
from live_bridge.tools.traffic.load_generator import RequestResult
from live_bridge.tools.traffic.scenario import FINISHED, RequestSpec
from wwwserve.agents.policies.policy import load
from wwwserve.agents.policies.registry import TARGET_POLICY
from wwwserve.envs.scenario import Scenario
from wwwserve.limits import FrontDoor

SCENARIO = str(Path(__file__).with_name("wave.yaml"))
POLICIES = {"policy": TARGET_POLICY, "all": "always_on"}
"""In the simulator, by arm."""
SEEDS = 20
POD_EVENT = r'{.type} {.object.metadata.name} {.object.status.conditions[?(@.type=="Ready")].status}{"\n"}'
"""The JSONPath template for `kubectl get pods --watch --output-watch-events`."""
Pod = dict[str, float]
"""The times of `created_s`, `ready_s` and `gone_s`, as far as they were seen."""


def predict(env: Scenario, policy: str, seeds: int = SEEDS) -> dict[str, Any]:
    """Simulate several waves. The first has the requests of `benchmarks.fleets.live.simulate`."""
    played = FleetBenchmark(env, seeds, SEED).play(replace(load(policy), dispatch="front_door"), FrontDoor())
    return {
        "attainment": played.attainment.tolist(),
        "pod_minutes": (played.cost * env.population * env.horizon_s / 60.0).tolist(),
        "pods": played.running.tolist(),  # at the end of each decision interval
    }


def pods_of(events: Iterable[str], begun_s: float) -> list[Pod]:
    """Read lines of a Unix time and a POD_EVENT. Times count from `begun_s`, and are 0 for earlier events."""
    pods: dict[str, Pod] = {}
    for line in events:
        stamp, kind, name, *ready = line.split()
        time_s = round(max(float(stamp) - begun_s, 0.0), 1)
        pod = pods.setdefault(name, {"created_s": time_s})
        if ready == ["True"]:
            pod.setdefault("ready_s", time_s)
        if kind == "DELETED":
            pod["gone_s"] = time_s
    return list(pods.values())


def pod_minutes(pods: Iterable[Pod], horizon_s: float) -> float:
    """Count each pod from its creation until it is gone, so also while it starts and drains."""
    return sum(max(min(pod.get("gone_s", horizon_s), horizon_s) - pod["created_s"], 0.0) for pod in pods) / 60.0


def client_scores(demand: Sequence[RequestSpec], outcomes: Sequence[RequestResult]) -> dict[str, Any]:
    missed_s = [
        round(request.arrival_s, 1) for request, outcome in zip(demand, outcomes, strict=True) if not outcome.is_in_time(request)
    ]
    latencies_s = [outcome.latency_s for outcome in outcomes if outcome.status == FINISHED]
    return {
        "attainment": 1.0 - len(missed_s) / len(demand),
        "missed_s": missed_s,
        "failures": [outcome.why or "no answer by the end" for outcome in outcomes if outcome.status != FINISHED],
        "latency_s_p95": float(np.percentile(latencies_s, 95)) if latencies_s else None,
    }
