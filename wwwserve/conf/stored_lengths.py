"""Replaces the request logs of a scenario by what a run or a policy's card has stored of them."""

import os
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from wwwserve.conf.files import read_yaml, stored_scenario
from wwwserve.conf.validation import warn_once


def restore_lengths(settings: Any, resumed: Path | None, log_has_changed: Callable[[Any, Any], bool]) -> None:
    """Change unchecked settings in place. A resumed run keeps its lengths; a named policy supplies those of a missing log.

    log_has_changed   takes the setting `lengths` as it is given, and as it was stored
    """
    workloads = _entry(settings, "env", "workloads")
    for name, workload in workloads.items() if isinstance(workloads, dict) else ():
        log = _entry(workload, "lengths", "log") or _entry(workload, "lengths")
        if not isinstance(log, str):
            continue
        for file in filter(os.path.isfile, _stores(settings, resumed, log)):
            lengths = _entry(stored_scenario(read_yaml(file)), "workloads", name, "lengths")
            if _entry(lengths, "stored", "name") == Path(log).name:
                key = f"env.workloads.{name}.lengths"
                warn_once(f"{key}: using what {file} has stored of {Path(log).name}, not the log itself")
                if _exists(log) and log_has_changed(workload["lengths"], lengths):
                    way_out = "to use the new ones, start a new run in another hydra.run.dir or hydra.sweep.dir"
                    warn_once(f"{key}: the lengths in {log} have changed since this run was started; {way_out}")
                workload["lengths"] = lengths
                break


def _stores(settings: dict[str, Any], resumed: Path | None, log: str) -> Iterator[Path]:
    if resumed:
        yield resumed.absolute() / "config.yaml"
    if not _exists(log):
        policies = settings.get("policies") or _entry(settings, "agents", "warm_start") or []
        for policy in policies if isinstance(policies, list) else [policies]:
            yield Path(str(policy), "card.yaml")


def _exists(log: str) -> bool:
    return os.path.exists(os.path.expanduser(log))  # noqa: PTH110, PTH111 - never raise


def _entry(values: Any, *path: str) -> Any:
    for key in path:
        values = values.get(key) if isinstance(values, dict) else None
    return values
