"""Groups runs into variants, whose runs differ only in their seed."""

import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from wwwserve.agents.training.stored.former_settings import completed
from wwwserve.agents.training.stored.inputs import with_former_policies
from wwwserve.conf import flatten
from wwwserve.conf.stored_run import StoredRun

_OF_ONE_RUN = ("seed", "name", "resume", "output", "tracking")


def finished_runs(sweep: Path) -> dict[Path, dict[str, Any]]:
    """Return the evaluation.json of each run of a sweep, in its order. Of runs with equal settings and seed, the latest counts."""
    files = sorted(sweep.glob("*/evaluation.json"), key=lambda file: (_position(file.parent), file))
    runs = {file.parent: json.loads(file.read_bytes()) for file in files}
    for folder, stored in runs.items():
        if stored.get("config"):
            stored["config"] = with_former_policies(stored["config"], StoredRun(folder), warns=False)
    latest = {}
    for file in sorted(files, key=lambda file: file.stat().st_mtime_ns):
        config = runs[file.parent].get("config") or {"folder": str(file)}
        latest[config.get("seed"), frozenset(_leaves(config).items())] = file.parent
    return {folder: stored for folder, stored in runs.items() if folder in latest.values()}


def _position(run: Path) -> int:
    number = run.name.partition("_")[0]
    return int(number) if number.isdecimal() else -1


def variants_of(configs: Sequence[Mapping[str, Any]]) -> dict[str, list[int]]:
    """Return the indices of each variant's runs, by the settings that tell it from the others. A lone variant has the name ""."""
    settings = list(map(_leaves, configs))
    keys = dict.fromkeys(key for one in settings for key in one)
    differing = [key for key in keys if len({one.get(key) for one in settings}) > 1]
    choices = [key for key in differing if key.count(".") == 1 and key.endswith(".name")]  # of env, market or agents
    variants: dict[tuple[str | None, ...], list[int]] = {}
    for index, one in enumerate(settings):
        variants.setdefault(tuple(map(one.get, differing)), []).append(index)
    brief = [key for key in differing if key in choices or f"{key.partition('.')[0]}.name" not in choices]
    firsts = [settings[indices[0]] for indices in variants.values()]
    shown = brief if len({tuple(map(one.get, brief)) for one in firsts}) == len(firsts) else differing
    labels = (" ".join(f"{key.removesuffix('.name')}={one[key]}" for key in shown if key in one) for one in firsts)
    return dict(zip(labels, variants.values(), strict=True))


def _leaves(config: Mapping[str, Any]) -> dict[str, str]:
    """Write the values that all runs of a variant share as on the command line. The groups of providers count one by one."""
    shared = {key: value for key, value in completed(config).items() if key not in _OF_ONE_RUN}
    env = dict(shared.get("env") or {})
    env["providers"] = dict(enumerate(env.get("providers", ())))
    return {
        key: value if isinstance(value, str) else json.dumps(_whole(value), separators=(",", ":"))
        for key, value in flatten({**shared, "env": env})
    }


def _whole(value: Any) -> Any:
    """A value that a former release lacked may be 0 where today's is 0.0."""
    return int(value) if isinstance(value, float) and value.is_integer() else value
