"""Lets a run continue with what it has read from request logs, however they are read today. A policy's card stores that, too."""

import hashlib
import os
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from wwwserve.conf.files import read_yaml, stored_scenario
from wwwserve.conf.stored_run import UNSTAMPED_RELEASES, StoredRun
from wwwserve.errors import ConfigError, warn_once

FORMER_READERS = (*UNSTAMPED_RELEASES, "0.14.0")
"""As the format of a file of demand, each selects the rules of that release."""


class DemandFile(NamedTuple):
    """A trace or a file of counts in plain settings."""

    path: str
    section: dict[str, Any]  # the settings that name it
    format_key: str | None  # of its format in `section`; None if that is the format
    reader_key: str  # of the setting in its format that takes one of FORMER_READERS

    @property
    def format(self) -> Any:
        return (self.section.get(self.format_key) or {}) if self.format_key else self.section

    @property
    def reader(self) -> Any:
        return _entry(self.format, self.reader_key)

    def set_reader(self, reader: str | None) -> None:
        self.change_format({self.reader_key: reader})

    def change_format(self, change: dict[str, Any]) -> None:
        self.section.update({self.format_key: self.format | change} if self.format_key else change)


def demand_files(settings: Any) -> dict[str, DemandFile]:
    """Find them in unchecked settings, by the dotted key of their path."""
    files = {
        f"env.providers.{index}.demand.trace": DemandFile(_entry(demand, "trace"), demand, "trace_format", "format")
        for index, demand in enumerate(_demands(settings))
    }
    recorded = _entry(settings, "env", "recorded")
    files["env.recorded.source"] = DemandFile(_entry(recorded, "source"), recorded, None, "values")
    for key in "agents", "drawn_markets":
        files[f"{key}.demand"] = DemandFile(_entry(settings, key, "demand"), _entry(settings, key), "demand_format", "values")
    return {key: file for key, file in files.items() if isinstance(file.path, str) and isinstance(file.format, dict)}


def log_record(lengths: Any) -> dict[str, str]:
    """Identify the bytes of the log that the setting `lengths` names, and its stated format. Without such a file, return {}."""
    log = _log_of(lengths)
    if log and _exists(log):
        with suppress(OSError), Path(log).expanduser().open("rb") as content:
            return {"log": hashlib.file_digest(content, "sha256").hexdigest(), "format": _entry(lengths, "format") or ""}
    return {}


def is_newer(lengths: Any, run: Path) -> bool:
    """Whether the log of the setting `lengths` was written after the settings of a run."""
    return StoredRun(run).is_older_than(Path(_log_of(lengths)).expanduser())


def restore_lengths(
    settings: Any,
    resumed: Path | None = None,
    search: Path | None = None,
    log_has_changed: Callable[[Any, Any], bool] = lambda *_: False,
) -> None:
    """Change unchecked settings in place. A resumed run keeps its lengths; a named policy supplies those of a missing log.

    search            of which the resumed run is a trial; a changed log is a ConfigError there
    log_has_changed   takes the setting `lengths` as it is given, and as it was stored; asked if the run has no digest of the log
    """
    workloads = _entry(settings, "env", "workloads")
    for name, workload in workloads.items() if isinstance(workloads, dict) else ():
        given = _entry(workload, "lengths")
        log = _log_of(given)
        key = f"env.workloads.{name}.lengths"
        for file, content in _stores(settings, resumed, log) if log else ():
            lengths = _entry(stored_scenario(content), "workloads", name, "lengths")
            digest = log_record(given).get("log")
            recorded = digest and StoredRun(search or file.parent).digests.get(f"{key}.log")
            is_same = bool(recorded) and recorded == digest
            if not _entry(lengths, "stored") or not (is_same or _entry(lengths, "stored", "name") == Path(log).name):
                continue
            if recorded and not is_same and search:
                way_out = "undo the change, or start a new search with another folder= and without resume="
                raise ConfigError(f"resume: the log of {key} has changed since {search} was started; {way_out}")
            warn_once(f"{key}: using what {file} has stored of {Path(log).name}, not the log itself")
            way_out = "to use the new ones, start again in another hydra.run.dir, hydra.sweep.dir or folder"
            if recorded and not is_same:
                warn_once(f"{key}: the lengths in {log} have changed since this run was started; {way_out}")
            elif digest and not recorded and is_newer(given, file.parent) and log_has_changed(given, lengths):
                warn_once(f"{key}: the log is newer than this run, so check whether the lengths in {log} have changed; {way_out}")
            workload["lengths"] = lengths
            break


def restore_plain_traces(settings: Any, run: StoredRun) -> None:
    """Up to 0.10.0, every trace was read as plain. Such a run keeps that format, and stores it when it continues."""
    stored = _demands(run.settings)
    for demand, former in zip(_demands(settings), stored, strict=False):
        trace, form = _entry(demand, "trace"), _entry(demand, "trace_format") or {}
        was_plain = _entry(former, "trace_format", "format") == "plain" or run.predates("0.11.0")
        is_same_file = isinstance(trace, str) and _exists(trace) and Path(trace).name == Path(_entry(former, "trace") or "").name
        if was_plain and is_same_file and isinstance(form, dict) and not form.get("format"):
            warn_once(f"{trace}: continuing with trace_format.format=plain, as the run in {run.folder} has read it")
            demand["trace_format"] = form | {"format": "plain"}


def stated(form: dict[str, Any]) -> dict[str, Any]:
    return {key: value for key, value in form.items() if value}


def _demands(settings: Any) -> list[Any]:
    groups = _entry(settings, "env", "providers")
    return [_entry(group, "demand") for group in groups] if isinstance(groups, list | tuple) else []


def _log_of(lengths: Any) -> str:
    log = _entry(lengths, "log") or lengths
    return str(log) if isinstance(log, str | Path) else ""


def _stores(settings: dict[str, Any], resumed: Path | None, log: str) -> Iterator[tuple[Path, dict[str, Any]]]:
    """Yield the files that may hold the lengths of a log, each with its content."""
    if resumed and (run := StoredRun(resumed.absolute())).exists:
        yield run.config_file, run.settings
    if not _exists(log):
        policies = settings.get("policies") or _entry(settings, "agents", "warm_start") or []
        for policy in policies if isinstance(policies, list) else [policies]:
            cards = Path(str(policy), "card.yaml"), Path(str(policy).removesuffix("+formula"), "card.yaml")
            yield from ((card, read_yaml(card)) for card in cards if _exists(str(card)))


def _exists(log: str) -> bool:
    return os.path.isfile(os.path.expanduser(log))  # noqa: PTH113, PTH111 - never raise


def _entry(values: Any, *path: str) -> Any:
    for key in path:
        values = values.get(key) if isinstance(values, dict) else None
    return values
