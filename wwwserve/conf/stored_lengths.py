"""Replaces the request logs of a scenario by what a run or a policy's card has stored of them."""

import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from wwwserve.conf.files import read_yaml, stored_scenario
from wwwserve.conf.validation import warn_once


def restore_lengths(settings: Any, resumed: Path | None) -> None:
    """Change unchecked settings in place. A resumed run keeps its lengths; a named policy supplies those of a missing log."""
    workloads = _entry(settings, "env", "workloads")
    for name, workload in workloads.items() if isinstance(workloads, dict) else ():
        log = _entry(workload, "lengths", "log") or _entry(workload, "lengths")
        if not isinstance(log, str):
            continue
        for file in filter(os.path.isfile, _stores(settings, resumed, log)):
            lengths = _entry(stored_scenario(read_yaml(file)), "workloads", name, "lengths")
            if _entry(lengths, "stored", "name") == Path(log).name:
                warn_once(f"env.workloads.{name}.lengths: using what {file} has stored of {Path(log).name}, not the log itself")
                workload["lengths"] = lengths
                break


def _stores(settings: dict[str, Any], resumed: Path | None, log: str) -> Iterator[Path]:
    if resumed:
        yield resumed / "config.yaml"
    if not os.path.exists(os.path.expanduser(log)):  # noqa: PTH110, PTH111 - never raise
        policies = settings.get("policies") or _entry(settings, "agents", "warm_start") or []
        for policy in policies if isinstance(policies, list) else [policies]:
            yield Path(str(policy), "card.yaml")


def _entry(values: Any, *path: str) -> Any:
    for key in path:
        values = values.get(key) if isinstance(values, dict) else None
    return values
