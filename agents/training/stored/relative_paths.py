"""The relative paths of a stored run start in the working folder of that run, wherever it is resumed."""

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from wwwserve.agents.policies import registry
from wwwserve.conf.compose import key_of, quoted, values_of
from wwwserve.conf.stored_run import StoredRun
from wwwserve.hardware.roofline import is_description, with_model
from wwwserve.reserve_model import NAMED_RESERVES

_POLICIES = frozenset({"warm_start", "teachers", "pool", "policy", "opponents", "env_opponents", "start", "providers"})
_NAMES_OR_FILES = frozenset(
    {
        "env",
        "market",
        "agents",
        "preset",
        "tracking",
        "mixture",
        "scenario",
        "profiles",
        "source",
        "demand",
        "trace",
        "lengths",
        "log",
    }
)


def relocated(value: Any, run: StoredRun, key: str = "") -> Any:
    """Copy plain settings of a stored run, with an absolute path wherever the relative one would mean something else here."""
    return _relocated(value, key, run.working_folders) if run.is_from_elsewhere else value


def relocated_overrides(overrides: Sequence[str], run: StoredRun) -> list[str]:
    if not run.is_from_elsewhere:
        return list(overrides)
    lines = []
    for override in overrides:
        key = key_of(override)
        value = values_of([override])[key]  # of a sweep, neither text nor a list
        moved = relocated(value, run, key)
        lines.append(override if moved == value else f"{override.partition('=')[0]}={quoted(moved)}")
    return lines


def repeated_overrides(overrides: Sequence[str], run: StoredRun) -> list[str]:
    """Let those overrides that repeat the run's command mean the same files."""
    stored = {line.lstrip("+") for line in run.overrides or ()}
    pairs = zip(overrides, relocated_overrides(overrides, run), strict=True)
    return [moved if stored & {given.lstrip("+"), moved.lstrip("+")} else given for given, moved in pairs]


def _relocated(value: Any, key: str, folders: Sequence[Path]) -> Any:
    if isinstance(value, dict):
        return {name: _relocated(part, f"{key}.{name}".lstrip("."), folders) for name, part in value.items()}
    if isinstance(value, list):
        return [_relocated(part, key, folders) for part in value]
    if not isinstance(value, str) or not value or Path(value).is_absolute() or value.startswith("~"):
        return value
    name = key.rstrip(".0123456789").rpartition(".")[2]
    if key == "output":
        return str(folders[0] / value)
    if name in _POLICIES:
        return _relocated_policy(value, folders)
    if name == "profiles" and is_description(value):
        return with_model(value, lambda model: _existing(model, folders))
    is_reserve_folder = name == "reserve" and value not in NAMED_RESERVES
    is_file = name in _NAMES_OR_FILES and any((folder / value).is_file() for folder in folders)
    return _existing(value, folders) if is_reserve_folder or is_file else value


def _relocated_policy(name: str, folders: Sequence[Path]) -> str:
    suffix = registry.suffix_of(name)
    path = name.removesuffix(suffix)
    places = (place for folder in folders for place in (folder / path, folder / registry.FOLDER / path))
    place = next(filter(os.path.isdir, places), None)
    here = registry.folder_of(name)
    if registry.is_built_in(path) or place is None or (here and here.samefile(place)):
        return name
    return f"{place}{suffix}"


def _existing(path: str, folders: Sequence[Path]) -> str:
    return str(next(filter(os.path.exists, (folder / path for folder in folders)), path))
