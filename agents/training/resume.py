"""Restores the settings of a stored run, so that it continues as it began, whatever the defaults are today."""

import json
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Any

import yaml

from wwwserve.conf import YAML, ConfigError, names, read_yaml
from wwwserve.conf.compose import configure, key_of, quoted, text_of
from wwwserve.conf.files import merge
from wwwserve.conf.market_choice import kind_of_market
from wwwserve.conf.validation import NONE, warn_once
from wwwserve.former_names import BEFORE

GROUPS = ("env", "market", "agents")
_TIED_TO_WEIGHTS = {
    "env": ("name",),
    "market": ("price_levels",),
    "agents": ("name", "entries", "observation", "heads", "fixed_levels", "policy_class", "rule", "warm_start", "imitation"),
}
"""Settings whose change the weights of a checkpoint cannot follow, even if their shapes fit."""


def resume_path(overrides: Sequence[str]) -> Path | None:
    texts = [text_of(override) for override in overrides if key_of(override) == "resume"]
    return Path(texts[-1]) if texts and texts[-1] not in {"null", NONE} else None


def with_stored_settings(
    kind: type[Any], folder: Path, overrides: Sequence[str], skip: Collection[str] = (), *, needs_files: bool = True
) -> list[str]:
    """Prepend the command line of the run in `folder`, and an override for each stored setting that would differ today.

    `kind` is the dataclass of the run's settings. Those that `overrides` or `skip` name are not restored, nor those of a group
    for which `overrides` choose another file. Without `needs_files`, the caller supplies a group whose file is unknown.
    """
    command_file = folder / ".hydra" / "overrides.yaml"
    earlier = yaml.safe_load(command_file.read_text(encoding="utf-8")) if command_file.exists() else []
    given = set(map(key_of, overrides))
    lines = [*(line for line in earlier if key_of(line) not in given), *overrides]
    if not (folder / "config.yaml").exists():
        return lines
    stored = _stored_settings(folder)
    former, chosen = _stored_choices(folder, stored) | _choices(earlier), _choices(lines)
    if not command_file.exists():
        for group in sorted(stored.keys() & {"env", "agents"} - former.keys() - chosen.keys()) if needs_files else ():
            rule = f"has no .hydra/overrides.yaml, and its {group}={stored[group].get('name')} is not in conf/{group}"
            raise ConfigError(f"resume: {folder} {rule}; add {group}=FILE.yaml with the file of that run")
        if "tracking" in stored and "tracking" not in given:
            lines = [f"tracking={stored['tracking']['name']}", *lines]
    lines = [*(f"{group}={name}" for group, name in former.items() if group not in chosen), *lines]
    named = {"resume", "tracking", *skip, *map(key_of, lines)} - set(GROUPS)
    if not command_file.exists() and "tracking" not in given:  # so that an offline run stays offline
        named.remove("tracking")
    for group, name in chosen.items():
        is_named_again = group != "market" and not command_file.exists()  # the loop below compares the stored names
        if name != former.get(group, name) and not is_named_again:
            named.add(group)
        elif name.lower().endswith(YAML) and (group in given or group == "env"):  # the user may have edited or moved it
            named.update(_keys(read_yaml(Path(name)), group))
    while True:  # a restored setting can change the defaults of others
        run = configure(kind, [line for line in lines if key_of(line) != "resume"])
        today = json.loads(json.dumps(asdict(run)))
        named.update(group for group in GROUPS if stored.get(group, {}).get("name") != today[group].get("name"))
        changed = dict(_differences(stored, today, named))
        if not changed:
            return lines
        lines = [*(f"{key}={quoted(value)}" for key, value in changed.items()), *lines]
        named.update(changed)


def check_changes(folder: Path, settings: Mapping[str, Any]) -> None:
    """Report where the weights of the run in `folder` were learned under other settings; other entries are a ConfigError."""
    stored = _stored_settings(folder) if (folder / "config.yaml").exists() else {}
    for key, value in _differences(stored, json.loads(json.dumps(settings, default=str)), ()):
        group, _, name = key.partition(".")
        fact = f"resume: the weights in {folder} were learned with {key}={quoted(value)}"
        if key == "agents.entries":
            raise ConfigError(f"{fact}, got {settings[group][name]}; keep these entries, or start again without resume")
        if name.partition(".")[0] in _TIED_TO_WEIGHTS.get(group, ()):
            warn_once(f"{fact}; this run has another value, but starts from the same weights")


def _stored_settings(folder: Path) -> dict[str, Any]:
    stored = read_yaml(folder / "config.yaml")
    env = stored.get("env", {})
    for size, slots in (("max_requests", "request_slots"), ("max_duels", "duel_slots")):
        if env.get(size) == env.get(slots):
            env.pop(size, None)  # derived from the slots
    return merge({group: values for group, values in BEFORE.items() if group in stored}, stored)


def _choices(overrides: Sequence[str]) -> dict[str, str]:
    return {key_of(override): text_of(override) for override in overrides if key_of(override) in GROUPS}


def _stored_choices(folder: Path, stored: Mapping[str, Any]) -> dict[str, str]:
    """Return the file of each group, as far as it is known; a run from Python has no record of Hydra's."""
    record = folder / ".hydra" / "hydra.yaml"
    if record.exists():
        choices = read_yaml(record)["hydra"]["runtime"]["choices"]
        if choices.get("market") == "open" and not stored["market"].get("payment"):  # the default gave way to fixed prices
            choices["market"] = "elastic"
        return {group: choices[group] for group in GROUPS if group in choices}
    named = {group: stored[group]["name"] for group in ("env", "agents") if stored.get(group, {}).get("name") in names(group)}
    return named | ({"market": kind_of_market(stored["market"])} if "market" in stored else {})


def _keys(values: Mapping[str, Any], prefix: str) -> Iterator[str]:
    for name, value in values.items():
        yield from _keys(value, f"{prefix}.{name}") if isinstance(value, dict) else [f"{prefix}.{name}"]


def _differences(stored: Any, today: Any, named: Collection[str], key: str = "") -> Iterator[tuple[str, Any]]:
    """Yield the dotted keys and values of stored settings that differ today, and are not named."""
    if key in named or stored == today:
        return
    if key == "env.providers" and len(stored) == len(today):
        stored, today = dict(enumerate(stored)), dict(enumerate(today))
    if not isinstance(stored, dict) or not isinstance(today, dict):
        yield key, stored
        return
    for name, value in stored.items():
        if name in today:
            yield from _differences(value, today[name], named, f"{key}.{name}" if key else name)
        elif key.startswith(("env.workloads", "env.delay_s")):  # whose keys are the user's
            yield from _differences(value, None, named, f"{key}.{name}")
