"""Records the content of the files that a run's settings name, so that a restart notices when one has changed."""

from collections.abc import Iterator
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

from wwwserve.agents.fingerprint import named_contents
from wwwserve.agents.jobs import digest
from wwwserve.agents.training.config.run_config import RunConfig
from wwwserve.agents.training.stored.readings import former_reading, reading_digests, scenario_digests
from wwwserve.atomic_io import write_results
from wwwserve.conf import ConfigError
from wwwserve.conf.stored_lengths import is_newer, log_record
from wwwserve.conf.stored_run import INPUTS_FILE, READ, StoredRun
from wwwserve.errors import warn_once

_NOT_INPUTS = {"name", "output", "resume", "tracking", "split", "eval_split"}


class Inputs:
    """The data files, policies and Python modules of a run as they are now, by the dotted key of their setting."""

    def __init__(self, run: RunConfig) -> None:
        self._title = run.title
        self._values = dict(_flatten(asdict(run)))
        digests = {key: _content_digest(value, key) for key, value in self._values.items()}
        self._digests = {key: content for key, content in digests.items() if content}
        paths = {key: Path(self._values[key]).expanduser() for key in self._digests}
        self._files = {key: path for key, path in paths.items() if path.is_file()}
        self._logs = {key: value for name in run.env.workloads for key, value in _log_record(run, name).items()}
        self._readings = reading_digests(asdict(run))
        self._scenarios = {key: name for key, name in self._values.items() if _setting(key) in {"scenario", "mixture"}}
        for key, name in self._scenarios.items():
            self._readings |= scenario_digests(key, name)

    def write(self, folder: Path, earlier: Path | None = None) -> None:
        """Record the digests. Those of logs that were not read again are taken from the `earlier` folder."""
        stored = StoredRun(earlier).digests if earlier else {}
        logs = {key: value for key, value in stored.items() if key.endswith((".lengths.log", ".lengths.format"))}
        write_results(folder / INPUTS_FILE, self._digests | logs | self._logs | self._readings)

    def unchanged_files(self, folder: Path) -> list[str]:
        """Return the keys whose file has the recorded content, even if its path differs."""
        stored = StoredRun(folder).digests
        return [key for key in self._files if stored.get(key) == self._digests[key]]

    def describe_changes(self, folder: Path) -> str | None:
        """Name the inputs whose content or reading differs from the record in `folder`. A missing file is not a change."""
        for name in self._scenarios.values():
            if reading := former_reading(name, folder):
                return reading
        stored = StoredRun(folder).digests
        own_policy = _content_digest(str(folder / self._title))  # `output` may have replaced the warm start with it
        changed = [key for key, content in self._digests.items() if key in stored and content not in {stored[key], own_policy}]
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
        if run.exists and not run.has_digests:  # up to 0.10.0
            for key, file in self._files.items():
                if run.is_older_than(file):
                    warn_once(f"resume: {key}={file} is newer than the run in {folder}; if its content has changed, {way_out}")


def with_stored_lengths[Run: RunConfig](run: Run, folder: Path, search: Path | None = None) -> Run:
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


def _log_record(run: RunConfig, workload: str) -> dict[str, str]:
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
