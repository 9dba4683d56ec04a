"""Records the content of the files that a run's settings name, so that a restart notices when one has changed."""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

import yaml

from wwwserve.agents.fingerprint import named_contents
from wwwserve.agents.jobs import digest
from wwwserve.agents.policies.registry import RETRAINED, folder_of, suffix_of
from wwwserve.agents.training.config.run_settings import RunSettings
from wwwserve.agents.training.stored.former_settings import completed, plain
from wwwserve.agents.training.stored.readings import former_scenario, reading_digests, scenario_digests
from wwwserve.agents.training.stored.run_state import SCENARIO_COPIES, WARM_START_COPY
from wwwserve.atomic_io import write_results, write_whole
from wwwserve.conf import YAML, ConfigError, read_yaml, with_value
from wwwserve.conf.stored_lengths import is_newer, log_record
from wwwserve.conf.stored_run import INPUTS_FILE, READ, StoredRun
from wwwserve.envs.config_files import scenario
from wwwserve.errors import warn_once

_NOT_INPUTS = {"name", "output", "resume", "tracking", "split", "eval_split"}


class Inputs:
    """The data files, policies, scenarios and Python modules of a run as they are now, by the dotted key of their setting."""

    def __init__(self, run: RunSettings) -> None:
        self._title = run.title
        self._values = dict(_flatten(asdict(run)))
        self._names = _further_scenarios(asdict(run))
        self._scenarios = {key: plain(scenario(name)) for key, name in self._names.items()}
        self._values |= dict(_flatten(self._scenarios))
        digests = {key: _content_digest(value, key) for key, value in self._values.items() if key not in self._names}
        self._digests = {key: content for key, content in digests.items() if content}
        paths = {key: Path(self._values[key]).expanduser() for key in self._digests}
        self._files = {key: path for key, path in paths.items() if path.is_file()}
        self._logs = {key: value for name in run.env.workloads for key, value in _log_record(run, name).items()}
        self._readings = reading_digests(asdict(run))
        for key, name in self._names.items():
            self._readings |= scenario_digests(key, name)

    def write(self, folder: Path, earlier: Path | None = None) -> None:
        """Record the digests. Those of logs and readings that this start has not repeated are taken from the `earlier` folder."""
        stored = StoredRun(earlier).digests if earlier else {}
        kept = {key: value for key, value in stored.items() if READ in key or key.endswith((".lengths.log", ".lengths.format"))}
        write_results(folder / INPUTS_FILE, self._digests | kept | self._logs | self._readings)
        for key, name in self._names.items():
            first = read_yaml(Path(name)) if Path(name).parent.name == SCENARIO_COPIES else {}
            _write_copy(
                _copy_of(key, folder), first.get("name", name), self._scenarios[key], is_migrated=bool(first.get("is_migrated"))
            )

    def unchanged_files(self, folder: Path) -> list[str]:
        """Return the keys whose file has the recorded content, even if its path differs."""
        stored = StoredRun(folder).digests
        return [key for key in self._files if stored.get(key) == self._digests[key]]

    def describe_changes(self, folder: Path) -> str | None:
        """Name the inputs whose content or reading differs from the record in `folder`. A missing file is not a change."""
        stored = StoredRun(folder).digests
        own_policy = _content_digest(str(folder / self._title))  # `output` may have replaced the warm start with it
        changed = [key for key, content in self._digests.items() if key in stored and content not in {stored[key], own_policy}]
        changed += [key for key, values in self._scenarios.items() if not _is_as_copied(values, _copy_of(key, folder))]
        reread = [key.partition(READ)[0] for key, reading in self._readings.items() if stored.get(key, reading) != reading]
        settings = ", ".join(f"{key}={self._values[key]}" for key in changed or reread)
        if changed:
            return f"the content of {settings} has changed since {folder} was started"
        return f"this release reads other demand from {settings} than the one that started {folder}" if reread else None

    def refuse_changes(self, folder: Path, way_out: str) -> None:
        changes = self.describe_changes(folder)
        if changes:
            raise ConfigError(f"resume: {changes}; {way_out}")
        run = StoredRun(folder)
        unrecorded = {key: Path(name) for key, name in self._names.items() if not _copy_of(key, folder).exists()}  # up to 0.18.0
        for key, file in (unrecorded if run.has_digests else unrecorded | self._files).items():  # digests came with 0.11.0
            if run.exists and file.is_file() and run.is_older_than(file):
                warn_once(f"resume: {key}={file} is newer than the run in {folder}; if its content has changed, {way_out}")


def former_policies(settings: Mapping[str, Any], run: StoredRun) -> dict[str, str]:
    """Return by dotted key the names of the weights that a run has had, where a shipped policy has been trained again since."""
    names = {}
    for key, name in _flatten(settings):
        suffix = suffix_of(name) if name.startswith(tuple(RETRAINED)) else ""
        former = RETRAINED.get(name.removesuffix(suffix))
        if former and run.digests.get(key) == _content_digest(former + suffix) != _content_digest(name):
            names[key] = former + suffix
    return names


def with_former_policies(settings: dict[str, Any], run: StoredRun, *, warns: bool = True) -> dict[str, Any]:
    for key, former in former_policies(settings, run).items():
        if warns:
            name = dict(_flatten(settings))[key]
            warn_once(f"{key}: {name} has been trained again; continuing with its former weights, {former}")
        settings = with_value(settings, key, former)
    return settings


def with_copies(settings: dict[str, Any], stored: Mapping[str, Any], folder: Path) -> dict[str, Any]:
    """Name the run's own copy of a warm start or further scenario that is gone, and of a shipped scenario that has changed."""
    settings = with_former_policies(settings, StoredRun(folder))  # a command may have named one again
    start = settings["agents"].get("warm_start")
    if start and (folder / WARM_START_COPY).exists() and folder_of(str(start)) is None:
        warn_once(f"agents.warm_start: {start} does not exist; using the copy of the run's warm start in {folder}")
        settings = with_value(settings, "agents.warm_start", f"{folder / WARM_START_COPY}{suffix_of(str(start))}")
    for key, name in _further_scenarios(settings).items():
        copy = _copy_of(key, folder)
        if Path(name).is_file() and not copy.exists() and (former := former_scenario(name, StoredRun(folder))):
            _write_copy(copy, name, former, is_migrated=True)
        is_copied = copy.exists() and name in {_further_scenarios(stored).get(key), read_yaml(copy)["name"]}
        if is_copied and _needs_copy(name, copy):
            warn_once(f"{key}: {name} is gone, or no longer gives the run's scenario; using the run's copy of it, {copy}")
            settings = with_value(settings, key, str(copy))
    return settings


def _write_copy(copy: Path, name: str, values: Mapping[str, Any], *, is_migrated: bool) -> None:
    """`scenario` reads it like a run's config.yaml. A migrated copy has the formats of a former release, which `name` lacks."""
    write_whole(
        copy, yaml.safe_dump({"name": name, "is_migrated": is_migrated, "env": values, "market": {}}, sort_keys=False).encode()
    )


def _needs_copy(name: str, copy: Path) -> bool:
    if name.lower().endswith(YAML):
        return not Path(name).exists() or read_yaml(copy).get("is_migrated", False)
    with suppress(ConfigError):
        return not _is_as_copied(plain(scenario(name)), copy)
    return True


def _further_scenarios(settings: Mapping[str, Any]) -> dict[str, str]:
    return {key: name for key, name in _flatten(settings) if _setting(key) in {"scenario", "mixture"}}


def _copy_of(key: str, folder: Path) -> Path:
    return folder / SCENARIO_COPIES / f"{key}.yaml"


def _is_as_copied(values: dict[str, Any], copy: Path) -> bool:
    """Files that the scenario names have digests of their own, so their paths may differ. True without a copy."""
    if not copy.exists():
        return True
    before = completed(read_yaml(copy))["env"]
    for key, path in _flatten(values):
        if Path(path).suffix and Path(dict(_flatten(before)).get(key, "")).name == Path(path).name:
            before = with_value(before, key, path)
    return bool(before == values)


def with_stored_lengths[Run: RunSettings](run: Run, folder: Path, search: Path | None = None) -> Run:
    """Give a run the lengths that the one in `folder` has read from the same, unchanged logs. A `search` holds their digests."""
    stored = StoredRun(folder).settings.get("env", {}).get("workloads", {})
    workloads = dict(run.env.workloads)
    for name, workload in run.env.workloads.items():
        record = _log_record(run, name)
        former = stored.get(name, {}).get("lengths")
        if not record or not isinstance(former, dict) or not former.get("stored"):
            continue
        today = asdict(workload)["lengths"]["stored"]
        recorded = StoredRun(search or folder).digests
        if record.keys() <= recorded.keys():
            is_same = record.items() <= recorded.items()
        else:  # up to 0.11.0
            has_format = record[f"env.workloads.{name}.lengths.format"]
            is_same = today["name"] == former["stored"]["name"] and not has_format and not is_newer(workload.given_log, folder)
        if is_same and list(today["columns"]) == former["stored"]["columns"]:
            workloads[name] = replace(workload, lengths=stored[name]["lengths"])
    return run if workloads == run.env.workloads else replace(run, env=replace(run.env, workloads=workloads))


def _log_record(run: RunSettings, workload: str) -> dict[str, str]:
    record = log_record(run.env.workloads[workload].given_log)
    return {f"env.workloads.{workload}.lengths.{key}": value for key, value in record.items()}


def _flatten(value: Any, key: str = "") -> Iterator[tuple[str, str]]:
    if isinstance(value, list | tuple):
        value = dict(enumerate(value))
    if isinstance(value, dict):
        for name, part in value.items():
            if name not in _NOT_INPUTS:
                yield from _flatten(part, f"{key}.{name}".lstrip("."))
    elif isinstance(value, str | Path):
        yield key, str(value)


def _setting(key: str) -> str:
    return key.rstrip(".0123456789").rpartition(".")[2]  # without the index in a list


def _content_digest(value: str, key: str = "") -> str | None:
    contents = list(named_contents(value, _setting(key)))
    return digest(contents, ()) if contents else None
