"""Compares the settings of a start with those that its run has stored."""

import os
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from wwwserve.agents.training.stored.former_settings import completed, plain
from wwwserve.agents.training.stored.inputs import with_former_policies
from wwwserve.agents.training.stored.readings import migrate_demand
from wwwserve.agents.training.stored.relative_paths import relocated
from wwwserve.agents.training.stored.run_state import SCENARIO_COPIES, WARM_START_COPY
from wwwserve.conf import ConfigError
from wwwserve.conf.compose import quoted
from wwwserve.conf.stored_run import StoredRun
from wwwserve.errors import warn_once

NOT_LEARNED_FROM = (
    *("name", "output", "tracking", "eval_seeds", "eval_first_seed", "table_episodes", "curve_seeds", "sweep_metric"),
    *("agents.steps", "agents.time_limit_s", "agents.checkpoint_every", "agents.torch_threads", "agents.eval_split"),
)
"""Settings that say how long a run learns, and how it is reported."""
_TIED_TO_WEIGHTS = {
    "env": ("name",),
    "market": ("price_levels",),
    "agents": ("name", "entries", "observation", "heads", "fixed_levels", "policy_class", "rule", "warm_start", "imitation"),
}
"""Settings whose change the weights of a checkpoint cannot follow, even if their shapes fit."""


def stored_settings(run: StoredRun) -> dict[str, Any]:
    """Return a run's config.yaml as this release and this working folder need it."""
    settings = completed(run.settings)
    for group in sorted({"env", "market", "agents"} - settings.keys()):
        raise ConfigError(f"{run.config_file}: {group} is missing; restore the file, or start again without resume")
    settings = with_former_policies(relocated(settings, run), run)
    migrate_demand(settings, run)
    return completed(settings)


def differing_keys(one: Any, other: Any, key: str = "") -> Iterator[str]:
    """Yield the dotted keys under which plain settings differ. Groups of providers count one by one."""
    if key == "env.providers" and isinstance(one, list) and isinstance(other, list) and len(one) == len(other):
        one, other = ({str(index): group for index, group in enumerate(groups)} for groups in (one, other))
    if isinstance(one, dict) and isinstance(other, dict):
        for name in one | other:
            yield from differing_keys(one.get(name, ...), other.get(name, ...), f"{key}.{name}".lstrip("."))
    elif one != other:
        yield key


def value_at(settings: Any, key: str, missing: Any = None) -> Any:
    with suppress(LookupError, TypeError, ValueError):
        for name in key.split("."):
            settings = settings[int(name) if isinstance(settings, list) else name]
        return settings
    return missing


def changed_settings(folder: Path, settings: Mapping[str, Any], skip: Collection[str] = ()) -> dict[str, Any]:
    """Return the stored values of the run in `folder` that differ in `settings`, by dotted key."""
    run = StoredRun(folder)
    if not run.exists:
        return {}
    stored, today = stored_settings(run), plain(settings)
    changed = {}
    for key in differing_keys(stored, today):
        before, now = value_at(stored, key), value_at(today, key)
        is_skipped = any(f"{key}.".startswith(f"{other}.") for other in ("resume", *skip))
        is_copy = any(name in f"{before}{now}" for name in (WARM_START_COPY, SCENARIO_COPIES))
        if not is_skipped and not is_copy and _absolute(before) != _absolute(now):
            changed[key] = before
    return changed


def _absolute(value: Any) -> Any:
    """Read every text as a path, so that two spellings of one path are equal."""
    if isinstance(value, list):
        return list(map(_absolute, value))
    return os.path.realpath(value) if isinstance(value, str) else value


def refuse_changes(folder: Path, settings: Mapping[str, Any], skip: Collection[str], way_out: str) -> None:
    changed = [f"{key}={quoted(value)}" for key, value in changed_settings(folder, settings, skip).items()]
    if changed:
        more = f" and {len(changed) - 1} more" if len(changed) > 1 else ""
        raise ConfigError(f"resume: this run changes settings of the one in {folder}, which has {changed[0]}{more}; {way_out}")


def check_changes(folder: Path, settings: Mapping[str, Any]) -> None:
    """Report where the weights of the run in `folder` were learned under other settings; other entries are a ConfigError."""
    for key, value in changed_settings(folder, settings).items():
        group, _, name = key.partition(".")
        fact = f"resume: the weights in {folder} were learned with {key}={quoted(value)}"
        if key == "agents.entries":
            raise ConfigError(f"{fact}, got {settings[group][name]}; keep these entries, or start again without resume")
        if name.partition(".")[0] in _TIED_TO_WEIGHTS.get(group, ()):
            warn_once(f"{fact}; this run has another value, but starts from the same weights")
