"""Writes what puts a recommendation in force: a node's settings, or a KEDA ScaledObject."""

import os
import shlex
from pathlib import Path
from typing import Any

import yaml

from wwwserve.conf import flatten, merge
from wwwserve.plan.candidates import Row
from wwwserve.plan.fleet import Fleet
from wwwserve.plan.history import History, Series
from wwwserve.plan.twin import INTERVAL_S

NODE_FILE, KEDA_FILE = "node.yaml", "scaledobject.yaml"


def scaled_object(fleet: Fleet, model: str | None, threshold: float, series: Series | None = None) -> dict[str, Any]:
    series = series or Series(labels={"model_name": model} if model else {})
    query = f"sum({series.of('num_requests_running')}) + sum({series.of('num_requests_waiting')})"
    trigger = {"serverAddress": "http://prometheus:9090", "query": query, "threshold": f"{threshold:g}"}
    trigger["ignoreNullValues"] = "false"  # a query that matches nothing is then a failure, and not an idle fleet
    if series.tenant:
        trigger["customHeaders"] = f"X-Scope-OrgID={series.tenant}"
    return {
        "apiVersion": "keda.sh/v1alpha1",
        "kind": "ScaledObject",
        "metadata": {"name": "vllm"},
        "spec": {
            "scaleTargetRef": {"name": "vllm"},
            "minReplicaCount": min(max(fleet.front_door.min_running, 1), len(fleet.engines)),
            "maxReplicaCount": len(fleet.engines),
            "fallback": {"failureThreshold": 3, "replicas": len(fleet.engines)},
            "triggers": [{"type": "prometheus", "metricType": "AverageValue", "metadata": trigger}],
        },
    }


def node_settings(fleet: Fleet, row: Row) -> dict[str, Any]:
    """A dry run that the operator has set stays one."""
    settings = merge(row.fleet_of(fleet).node_settings, {"policy": row.policy, "capacity": {"target_attainment": fleet.target}})
    settings["capacity"].pop("miss_worth_s", None)
    settings["capacity"].pop("reserve", None)
    settings["capacity"].pop("miss_cost", None)  # it would make the node a provider, which the twin is not
    if row.policy != "always_on":
        settings["decision_interval_s"] = INTERVAL_S
        if not any(engine.can_stop for engine in fleet.engines):
            settings["capacity"]["dry_run"] = True
    return settings


def _engines_by_name(settings: dict[str, Any]) -> dict[str, dict[str, Any]]:
    entries = enumerate(settings["engines"])
    return {f"engines[{entry.get('name') or entry.get('url') or number}]": entry for number, entry in entries}


def changes(before: dict[str, Any], after: dict[str, Any]) -> list[str]:
    """List every difference between two settings of a node."""
    old_engines, new_engines = _engines_by_name(before), _engines_by_name(after)
    kept = {name: entry for name, entry in old_engines.items() if name in new_engines}
    old, new = dict(flatten(before | kept)), dict(flatten(after | new_engines))
    keys = [key for key in old | new if key != "engines" and old.get(key) != new.get(key)]
    lines = [f"{key}: {old.get(key, 'default')} -> {new.get(key, 'default')}" for key in keys]
    return lines + [f"{name}: removed" for name in old_engines if name not in kept]


def _create(path: Path, values: dict[str, Any]) -> str:
    """Write a new file that only its owner can read, and return its text."""
    text = yaml.safe_dump(values, sort_keys=False, width=1000)
    with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w", encoding="utf-8") as file:
        file.write(text)
    return text


def write_keda(folder: Path, fleet: Fleet, history: History, threshold: float) -> list[str]:
    """Write the file, and return the lines that say how to use it."""
    text = _create(folder / KEDA_FILE, scaled_object(fleet, history.model, threshold, history.series))
    advice = "Set scaleTargetRef and serverAddress, check that the query returns the load of this fleet, and apply it:"
    if any("scale_command" in engine.entry for engine in fleet.engines):
        advice = f"Remove scale_command and max_replicas from the node's settings. {advice}"
    return [*text.splitlines(), "", advice, f"  kubectl apply -f {shlex.quote(str(folder / KEDA_FILE))}"]


def write_node(folder: Path, fleet: Fleet, row: Row) -> list[str]:
    """As `write_keda`."""
    settings = node_settings(fleet, row)
    _create(folder / NODE_FILE, settings)
    lines = [f"Write the URLs of your engines into {NODE_FILE}."]
    if fleet.is_node:
        changed = changes(fleet.given, settings) or ["none"]
        lines = [f"{NODE_FILE} changes these settings of your node:", *(f"  {line}" for line in changed)]
    if settings["capacity"].get("dry_run") and row.policy != "always_on":
        keys = "max_replicas and scale_command" if fleet.replica_counts else "start_command and stop_command"
        lines.append(f"It is a dry run. To save, give the engines {keys}, and remove capacity.dry_run.")
    planned = row.fleet_of(fleet)
    counts = planned.replica_counts
    if sum(one.replica_set not in counts for one in planned.engines) < sum(one.replica_set not in counts for one in fleet.engines):
        lines.append("Stop the engines that it no longer lists.")
    for entry in settings["engines"]:
        if entry.get("url") in counts and ("scale_command" not in entry or settings["capacity"].get("dry_run")):
            lines.append(f"Set the number of replicas of {entry['url']} to {counts[entry['url']]} yourself.")
    if fleet.other_entries:
        lines.append("The policy also decides for the engines of the node's other models, which this plan has not scored.")
    return [*lines, "Start the node with:", f"  live_bridge serve --config {shlex.quote(str(folder / NODE_FILE))}"]
