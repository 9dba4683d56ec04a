"""Restores the settings of a stored run, so that it continues as it began, whatever the defaults are today."""

import os
import re
import shlex
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Any

from hydra.core.config_store import ConfigStore
from omegaconf import OmegaConf

from wwwserve.agents.policies.registry import folder_of, suffix_of
from wwwserve.agents.training.config.defaults import can_halve
from wwwserve.agents.training.stored.relative_paths import relocated, relocated_overrides, repeated_overrides
from wwwserve.agents.training.stored.run_state import SEE_CONFIG
from wwwserve.conf import YAML, ConfigError, names, read_yaml
from wwwserve.conf.compose import configure_as_given, key_of, quoted, text_of, values_of
from wwwserve.conf.files import merge
from wwwserve.conf.stored_lengths import as_stored_in
from wwwserve.conf.stored_run import StoredRun
from wwwserve.conf.validation import NONE
from wwwserve.envs.waivers import missing_waivers, stated_waivers, with_waivers
from wwwserve.errors import warn_once
from wwwserve.games import game_of

AUTO = "auto"
WARM_START_COPY = ".warm_start"
_STORED = "_stored"
"""The option of a group that stands for the settings in a run's config.yaml."""
NOT_LEARNED_FROM = (
    *("name", "output", "tracking", "eval_seeds", "eval_first_seed", "table_episodes", "curve_seeds", "sweep_metric"),
    *("agents.steps", "agents.time_limit_s", "agents.checkpoint_every", "agents.torch_threads", "agents.eval_split"),
)
"""Settings that say how long a run learns, and how it is reported."""
BEFORE = {
    "agents": {"copies": 1, "whiten": False, "heads": None, "league": None, "node_limits": "never"},
    "market": {
        "most_losses": 0,
        "engine_model": 1,
        "quote_peers": 0,
        "latency_cost": 0,
        "elastic": 0,
        "observation_version": 2,
        "standby": 0,
    },
}
"""Settings that earlier versions did not have, and the values that do what those did."""
GROUPS = ("env", "market", "agents")
_TIED_TO_WEIGHTS = {
    "env": ("name",),
    "market": ("price_levels",),
    "agents": ("name", "entries", "observation", "heads", "fixed_levels", "policy_class", "rule", "warm_start", "imitation"),
}
"""Settings whose change the weights of a checkpoint cannot follow, even if their shapes fit."""


def resume_path(overrides: Sequence[str]) -> Path | None:
    texts = [text_of(override) for override in overrides if key_of(override) == "resume"]
    return Path(texts[-1]) if texts and texts[-1] not in {"null", NONE, AUTO} else None


def run_folder_of(path: Path) -> Path:
    return path if path.is_dir() else path.parent


def earlier_folder(resume: str | None, folder: Path) -> Path:
    """Return the folder of the run that a start in `folder` continues, if it continues one."""
    return run_folder_of(Path(resume)) if resume and resume != AUTO else folder


def command_of(overrides: Sequence[str]) -> str:
    return shlex.join(["wwwserve", "train", *(override.lstrip("+") for override in overrides if key_of(override) != "resume")])


def default_command(settings: Mapping[str, Any]) -> str:
    agents = settings["agents"]
    policy = f" {shlex.quote('agents.policy=' + agents['policy'])}" if agents.get("policy") else ""
    return f"wwwserve train env={settings['env']['name']} agents={agents['name']}{policy} seed={settings['seed']}{SEE_CONFIG}"


def stored_command(folder: Path) -> str:
    """Return the command of a run that has no record of its legs."""
    run = StoredRun(folder)
    if run.overrides is not None:
        return command_of(run.overrides)
    return default_command(_stored_settings(folder)) if run.exists else "wwwserve train UNKNOWN_SETTINGS"


def with_stored_settings(
    kind: type[Any], folder: Path, overrides: Sequence[str], skip: Collection[str] = (), *, needs_files: bool = True
) -> list[str]:
    """Prepend the command line of the run in `folder`, and an override for each stored setting that would differ today.

    `kind` is the dataclass of the run's settings. Those that `overrides` or `skip` name are not restored, nor those of a group
    for which `overrides` choose another file. Without `needs_files`, the caller supplies a group whose file is unknown.
    """
    run = StoredRun(folder)
    has_command = run.overrides is not None
    earlier = relocated_overrides(run.overrides or [], run)
    overrides = repeated_overrides(overrides, run)
    given = set(map(key_of, overrides))
    if _tracker_of([*earlier, *overrides]) != _tracker_of(earlier):
        earlier = [line for line in earlier if not key_of(line).startswith("tracking.")]
    lines = [*(line for line in earlier if key_of(line) not in given), *overrides]
    if not run.exists:
        return lines
    stored = relocated(_stored_settings(folder), run)
    former, chosen = _stored_choices(folder, stored) | _choices(earlier), _choices(lines)
    if not has_command:
        for group in sorted(stored.keys() & {"env", "agents"} - former.keys() - chosen.keys()) if needs_files else ():
            rule = f"has no .hydra/overrides.yaml, and its {group}={stored[group].get('name')} is not in conf/{group}"
            raise ConfigError(f"resume: {folder} {rule}; add {group}=FILE.yaml with the file of that run")
        if "tracking" in stored and "tracking" not in given:
            lines = [f"tracking={stored['tracking']['name']}", *lines]
    lines = [*(f"{group}={name}" for group, name in former.items() if group not in chosen), *lines]
    named = {"resume", "tracking", *skip, *map(key_of, lines)} - set(GROUPS)
    if not has_command and "tracking" not in given:  # so that an offline run stays offline
        named.remove("tracking")
    for group, name in chosen.items():
        is_named_again = group != "market" and not has_command  # the loop below compares the stored names
        is_gone = name.lower().endswith(YAML) and not _is_readable(Path(name)) and former.get(group) in {name, _STORED}
        if is_gone or name == _STORED:
            derived = {"max_requests": None, "max_duels": None} if group == "env" else {}
            ConfigStore.instance().store(_STORED, derived | stored[group], group)
            lines = [f"{group}={_STORED}" if key_of(line) == group else line for line in lines]
        elif name != former.get(group, name) and not is_named_again:
            named.add(group)
        elif name.lower().endswith(YAML) and (group in given or group == "env"):  # the user may have edited or moved it
            named.update(_keys(read_yaml(Path(name)), group))
    start = values_of(overrides).get("agents.warm_start", stored.get("agents", {}).get("warm_start"))
    if start and "agents" not in named and (folder / WARM_START_COPY).exists() and folder_of(str(start)) is None:
        warn_once(f"agents.warm_start: {start} does not exist; using the copy of the run's warm start in {folder}")
        lines = [line for line in lines if key_of(line) != "agents.warm_start"]
        lines.append(f"agents.warm_start={quoted(str(folder / WARM_START_COPY) + suffix_of(str(start)))}")
        named.add("agents.warm_start")
    return _with_differences(kind, folder, stored, lines, named)


def _is_readable(file: Path) -> bool:
    """Whether a YAML file exists, and this process has the resolvers that it uses."""
    return file.exists() and all(map(OmegaConf.has_resolver, re.findall(r"\$\{([\w.]+):", str(read_yaml(file)))))


def _with_differences(kind: type[Any], folder: Path, stored: Mapping[str, Any], lines: list[str], named: set[str]) -> list[str]:
    """Prepend an override for each stored setting that `lines` would not give, unless it is `named`."""
    while True:  # a restored setting can change the defaults of others
        run = configure_as_given(kind, lines)
        today = as_stored_in(folder, asdict(run))
        named.update(group for group in GROUPS if stored.get(group, {}).get("name") != today[group].get("name"))
        changed = dict(_differences(stored, today, named))
        if not changed:
            return lines
        lines = [*(f"{key}={quoted(value)}" for key, value in changed.items()), *lines]
        named.update(changed)


def changed_settings(folder: Path, settings: Mapping[str, Any], skip: Collection[str] = ()) -> dict[str, Any]:
    """Return the stored values of the run in `folder` that differ in `settings`, by dotted key."""
    stored = _stored_settings(folder)
    if stated_waivers(settings):
        stored = with_waivers(stored, missing_waivers(relocated(StoredRun(folder).settings, StoredRun(folder))))
    if any(WARM_START_COPY in Path(str(one.get("agents", {}).get("warm_start"))).name for one in (stored, settings)):
        skip = {*skip, "agents.warm_start"}
    today, skip = as_stored_in(folder, settings), {"resume", *skip}
    changed = dict(_differences(stored, today, skip))
    if not changed:
        return {}
    elsewhere = dict(_differences(_absolute(relocated(stored, StoredRun(folder))), _absolute(today), skip))
    return {key: value for key, value in changed.items() if key in elsewhere}


def _absolute(value: Any) -> Any:
    """Read every text as a path, so that two spellings of one path are equal."""
    if isinstance(value, dict):
        return {name: _absolute(part) for name, part in value.items()}
    if isinstance(value, list):
        return list(map(_absolute, value))
    return os.path.realpath(value) if isinstance(value, str) else value


def find_by_command(sweep: Path, overrides: Sequence[str]) -> Path | None:
    """Find the run of a sweep that had these overrides, even if a file has changed since."""
    return next((folder for folder, stored in _commands_in(sweep) if set(stored) == set(overrides)), None)


def _commands_in(sweep: Path) -> Iterator[tuple[Path, list[str]]]:
    for folder in sorted(sweep.glob("*")):
        if (overrides := StoredRun(folder).overrides) is not None:
            yield folder, overrides


def find_in_sweep(sweep: Path, settings: Mapping[str, Any], overrides: Sequence[str], fixed: Collection[str]) -> Path | None:
    """Find the run with these overrides or settings at any position of a sweep. The `fixed` keys are not swept."""
    if same := find_by_command(sweep, overrides):
        return same
    swept = {override for override in overrides if key_of(override) not in fixed}
    keys = set(map(key_of, swept))
    for folder, command in _commands_in(sweep):
        stored = {override for override in command if key_of(override) in keys}
        skip = NOT_LEARNED_FROM if stored == swept else ()  # otherwise it used the default of a key that is now swept
        if stored <= swept and StoredRun(folder).exists and not changed_settings(folder, settings, skip):
            return folder
    return None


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


def _stored_settings(folder: Path) -> dict[str, Any]:
    stored = StoredRun(folder).settings
    env = stored.get("env", {})
    for size, slots in (("max_requests", "request_slots"), ("max_duels", "duel_slots")):
        if env.get(size) == env.get(slots):
            env.pop(size, None)  # derived from the slots
    agents = stored.get("agents", {})
    if agents.get("node_limits") == "half" and not can_halve(agents["networks"], agents["copies"]):
        agents["node_limits"] = "never"  # as 0.17.0 has trained it
    return merge({group: values for group, values in BEFORE.items() if group in stored}, stored)


def _tracker_of(overrides: Sequence[str]) -> str:
    return next((text_of(override) for override in reversed(overrides) if key_of(override) == "tracking"), "wandb")


def _choices(overrides: Sequence[str]) -> dict[str, str]:
    return {key_of(override): text_of(override) for override in overrides if key_of(override) in GROUPS}


def _stored_choices(folder: Path, stored: Mapping[str, Any]) -> dict[str, str]:
    """Return the file of each group, as far as it is known; a run from Python has no record of Hydra's."""
    if record := StoredRun(folder).hydra_record("hydra"):
        choices = record["hydra"]["runtime"]["choices"]
        if choices.get("market") == "open" and not stored["market"].get("payment"):  # the default gave way to fixed prices
            choices["market"] = "elastic"
        return {group: choices[group] for group in GROUPS if group in choices}
    named = {group: stored[group]["name"] for group in ("env", "agents") if stored.get(group, {}).get("name") in names(group)}
    return named | ({"market": game_of(stored["market"]).market} if "market" in stored else {})


def _keys(values: Mapping[str, Any], prefix: str) -> Iterator[str]:
    for name, value in values.items():
        yield from _keys(value, f"{prefix}.{name}") if isinstance(value, dict) and name != "lengths" else [f"{prefix}.{name}"]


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
