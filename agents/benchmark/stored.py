"""What an entry stores of its settings, and how stored entries are read and compared with today's.

An *old* entry, of 0.18.0 or earlier, has only a digest in place of its settings. Nothing new is ever compared with it.
"""

import json
import os
import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import asdict
from functools import cache
from itertools import count
from pathlib import Path
from typing import Any

from wwwserve.agents.benchmark.task import Task
from wwwserve.agents.evaluation.metrics import PROTOCOL_VERSION
from wwwserve.agents.fingerprint import SCENARIO_KEYS, SOURCES, TRAINING_SOURCES, fingerprint, named_contents, settings_of
from wwwserve.agents.jobs import digest
from wwwserve.agents.policies.registry import folder_of, names_path
from wwwserve.agents.training.config.run_config import RunConfig
from wwwserve.agents.training.stored.changes import value_at
from wwwserve.agents.training.stored.former_settings import completed, plain
from wwwserve.conf import ConfigError, flatten
from wwwserve.envs.config_files import scenario
from wwwserve.errors import warn_once

Entry = dict[str, Any]
_ENTRANT = ("name", "entrant", "training", "scenarios", "inputs")
"""The keys of an entry that say who has played. `settings` and `market_inputs` say in which game."""


def game_facts(task: Task) -> Entry:
    """Describe what all entries of a comparison share. The inputs are the contents of the files that the settings name."""
    settings = {"protocol": PROTOCOL_VERSION, "episodes": task.episodes, "others": task.population, "groups": task.groups}
    settings = plain(settings | {"env": task.simulation.env, "market": task.simulation.market})
    return {"settings": settings, "market_inputs": _inputs(settings)}


def policy_facts(task: Task, name: str) -> Entry:
    """Describe a policy by its files, so that it may move. An entrant of the task also has its seats."""
    facts: Entry = {"inputs": _inputs(name), "source_fingerprint": fingerprint(sources=SOURCES)}
    if entrant := task.entrants.get(name):
        seats = {"policy": entrant.policy, "overrides": [[policy, seats] for policy, seats in entrant.overrides.items()]}
        facts |= {"entrant": seats, "inputs": _inputs(seats)}
    return facts


def training_facts(run: RunConfig) -> Entry:
    """Describe a training by its settings, and by those of the scenarios that they name."""
    training = plain(settings_of(run))
    values = dict(flatten(training))
    named = [values.pop(key) or [] for key in list(values) if key.rpartition(".")[2] in SCENARIO_KEYS]
    names = [name for one in named for name in ([one] if isinstance(one, str) else one)]
    scenarios = plain({name: asdict(scenario(name)) for name in names})
    files = [{key.rpartition(".")[2]: value} for key, value in sorted(values.items())]
    facts = {"training": training, "scenarios": scenarios, "inputs": _inputs([*files, scenarios])}
    return facts | {"source_fingerprint": fingerprint(sources=TRAINING_SOURCES)}


def _inputs(settings: object) -> str:
    return digest(list(named_contents(settings)), ())


def is_old(entry: Mapping[str, Any]) -> bool:
    return isinstance(entry["settings"], str)


def read_entry(path: Path) -> Entry | None:
    """Read an entry; None if there is none, or only the start of one."""
    try:
        entry = json.loads(path.read_text(encoding="utf-8"))
    except FileNotFoundError:
        return None
    except ValueError:
        warn_once(f"{path}: is incomplete, so it counts as missing")
        return None
    if not isinstance(entry, dict) or not {"name", "settings", "welfare"} <= entry.keys():
        raise ConfigError(f"{path}: is not a benchmark entry; delete it and run wwwserve benchmark again")
    return entry


def read_entries(folder: Path, *, old: bool = False) -> dict[Path, Entry]:
    """Read either the entries of a task that have their settings, or the old ones."""
    entries = {path: read_entry(path) for path in sorted(folder.glob("[!.]*.json"))}
    return {path: entry for path, entry in entries.items() if entry and is_old(entry) == old}


def file_name(name: str) -> str:
    return re.sub(r"[^\w-]", "_", name)


def path_of(folder: Path, facts: Mapping[str, Any], stored: Mapping[Path, Entry]) -> Path:
    """Return the file of a stored entry, or else a free one, which is numbered if it lies beside an old entry."""
    for path, entry in stored.items():
        if (entry["name"], entry.get("seed")) == (facts["name"], facts.get("seed")):
            return path
    stem = file_name(facts["name"]) + (f".seed_{facts['seed']}" if "seed" in facts else "")
    paths = (folder / f"{stem}{f'.{number}' if number > 1 else ''}.json" for number in count(1))
    old = read_entries(folder, old=True)
    path = next(path for path in paths if path not in stored and path not in old)
    if read_entry(path) is None:  # it may have been cut off
        path.unlink(missing_ok=True)
    return path


def former_terms(task: Task, entries: Iterable[Entry]) -> dict[str, Any]:
    """Return the settings of a game that the release of some entry lacked, where today's values would change that game."""
    of_row = cache(lambda name: dict(flatten(game_facts(task.of_entrant(name))["settings"])))
    added = ((entry["name"], key, value) for entry in entries for key, value in _added_since(entry["settings"]))
    return {key: value for name, key, value in added if of_row(name).get(key, value) != value}


def former_defaults(run: RunConfig, entries: Iterable[Entry]) -> dict[str, Any]:
    """Return the values of a learner's entries that nobody has set, then or now, so that its new seeds are comparable."""
    values: dict[str, Any] = {}
    for entry in entries:
        values |= _added_since(entry["training"])
        stored = completed(entry["training"])
        values |= {key: value_at(stored, key) for key in entry["defaults"] if run.defaults and key in run.defaults.filled}
    today = completed(settings_of(run))
    return {key: value for key, value in values.items() if value_at(today, key) != value}


def _added_since(stored: Mapping[str, Any]) -> list[tuple[str, Any]]:
    known = dict(flatten(stored))
    return [(key, value) for key, value in flatten(completed(stored)) if key not in known]


def difference(entry: Mapping[str, Any], facts: Mapping[str, Any]) -> str | None:
    """Say how an entry differs from `facts`, which describe its game, and may describe its entrant."""
    keys = ("settings", "market_inputs", *(_ENTRANT if "name" in facts else ()))
    differing = [key for key in keys if entry.get(key) != facts.get(key)]
    stored, wanted = (_completed(one, differing) for one in (entry, facts))
    for key in sorted(stored | wanted, key=lambda key: key.endswith("inputs")):
        if stored.get(key) == wanted.get(key):
            continue
        if key.endswith("inputs"):
            return f"other weights or user files{' of the market' if key == 'market_inputs' else ''}"
        values = (text if len(text := json.dumps(one.get(key))) <= 80 else f"{text[:80]}..." for one in (stored, wanted))
        return "other settings: {} is {}, not {}".format(key.removeprefix("settings."), *values)
    return None


def _completed(entry: Mapping[str, Any], keys: Collection[str]) -> dict[str, Any]:
    parts = {key: entry[key] for key in keys if key in entry}
    parts |= {key: completed(parts[key]) for key in ("settings", "training") if key in parts}
    if "scenarios" in parts:
        parts["scenarios"] = {name: completed({"env": env})["env"] for name, env in parts["scenarios"].items()}
    return dict(_settings_in(parts))


def _settings_in(values: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    """Flatten settings, and also the groups of providers, so that an error names the one value that differs."""
    for key, value in flatten(values, prefix):
        if value and isinstance(value, list) and isinstance(value[0], dict):
            yield from _settings_in({str(index): part for index, part in enumerate(value)}, f"{key}.")
        else:
            yield key, value


def check_entry(path: Path, facts: Mapping[str, Any]) -> None:
    """Raise ConfigError if `path` holds an entry of other settings."""
    entry = read_entry(path)
    if entry and (other := "another release" if is_old(entry) else difference(entry, facts)):
        to_show = "; learners=[] shows the stored training runs as they are" if "training" in facts else ""
        raise ConfigError(f"{path}: was made with {other}; undo that change, delete the entry, or set output=FOLDER{to_show}")


class Refusals:
    """Collects the stored entries that stand in a command's way, so that one error names them all."""

    def __init__(self) -> None:
        self._by_place: dict[str, str] = {}

    @contextmanager
    def collecting(self) -> Iterator[None]:
        try:
            yield
        except ConfigError as error:
            self._by_place.setdefault(str(error).partition(": ")[0], str(error))

    def raise_any(self) -> None:
        if self._by_place:
            raise ConfigError("\n".join(self._by_place.values()))


def check_folder(folder: Path, task: Task, refusals: Refusals) -> None:
    """Check all entries that a task's table will show: refuse another game, and warn of other source."""
    sources = {fingerprint(sources=one) for one in (SOURCES, TRAINING_SOURCES)}
    game, commits = game_facts(task), []
    for path, entry in read_entries(folder).items():
        own = game_facts(task.of_entrant(entry["name"])) if entry["name"] in task.entrants else game
        with refusals.collecting():
            check_entry(path, own)
        if entry.get("source_fingerprint") not in sources:
            commits.append((entry.get("commit") or "unknown")[:7])
    if commits:
        origin = f"another version of wwwserve (commit {', '.join(sorted(set(commits)))})"
        way_out = f"to score them again, delete {folder}, or set output=FOLDER"
        warn_once(f"{folder}: {len(commits)} entries come from {origin} and may be stale; {way_out}")


def origin_of(name: str, folder: Path) -> dict[str, str]:
    """Say where a policy is, as seen from the folder of its entry, and what it holds. A rule has no files."""
    policy = folder_of(name)
    if policy is None:
        return {}
    place = os.path.relpath(policy.resolve(), folder.resolve()) if names_path(name) else policy.name
    return {"policy": place, "policy_digest": _digest_of(policy)}


def _digest_of(folder: Path) -> str:
    return fingerprint(list(named_contents(str(folder.resolve()))), sources=())


def is_stale(entry: Mapping[str, Any], folder: Path) -> bool:
    """Return whether an entry's policy has been exported again. Entries up to 0.16.0 do not say where it is."""
    if "policy" not in entry:
        return False
    policy = folder / entry["policy"] if (folder / entry["policy"]).is_dir() else folder_of(entry["policy"])
    with suppress(ConfigError):
        return policy is not None and policy.is_dir() and _digest_of(policy) != entry["policy_digest"]
    return False
