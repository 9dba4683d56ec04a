"""Keeps the demand of a stored run. One of an earlier release gets that reader, and a digest reveals any other change."""

import hashlib
import math
from contextlib import suppress
from dataclasses import asdict, fields, replace
from pathlib import Path
from typing import Any

import numpy as np

from wwwserve.agents.fingerprint import content_digests
from wwwserve.agents.jobs import digest
from wwwserve.agents.training.stored.relative_paths import relocated
from wwwserve.conf import ConfigError, validate
from wwwserve.conf.compose import as_overrides
from wwwserve.conf.count_format import CountFormat
from wwwserve.conf.stored_lengths import FORMER_READERS, DemandFile, demand_files, stated
from wwwserve.conf.stored_run import READ, StoredRun
from wwwserve.envs import waivers
from wwwserve.envs.config_files import scenario
from wwwserve.envs.demand import recorded, traces
from wwwserve.errors import warn_once


def reading_digests(settings: dict[str, Any]) -> dict[str, str]:
    """Identify the demand in the user's files. Under equal keys, only another reader gives other values."""
    digests = {}
    for key, file in _own_files(settings).items():
        form, episode = _format(file), _episode(settings, key)
        with suppress(ValueError):  # whatever plays the file reports this
            digests[f"{key}{READ}{digest([_content(file), stated(asdict(form)), episode], ())}"] = _read(key, file, episode)
    return digests


def scenario_digests(key: str, name: str) -> dict[str, str]:
    """As `reading_digests`, for a further scenario that the setting `key` names."""
    return {f"{key}{READ}{inner}": reading for inner, reading in reading_digests({"env": asdict(scenario(name))}).items()}


def former_reading(name: str, run: Path) -> str | None:
    """Name a file of a further scenario that a stored run has read otherwise. No setting of the run can restore that."""
    stored = StoredRun(run)
    reader = stored.former_reader
    if not stored.exists or not reader:
        return None
    settings = {"env": asdict(scenario(name))}
    for key, file in _own_files(settings).items():
        if not file.reader and _has_reader(file, reader) and _reads_otherwise(settings, key, file, reader):
            place = ".".join(filter(None, (file.format_key, file.reader_key)))
            return f"the run in {run} has read {file.path} with {place}={reader} in {name}, and this release reads other demand"
    return None


def restore_readers(settings: Any, folder: Path) -> None:
    """Change plain settings in place, so that they read files as the run in `folder` has, or else the sweep that it joins."""
    runs = [StoredRun(folder)] if StoredRun(folder).exists else _sweep_of(folder)
    for key, file in _own_files(settings).items():
        for run in () if file.reader else runs:
            reader = _former_reader(key, file, run)
            if reader == "0.10.0" and file.reader_key == "values":
                warn_once(f"{file.path}: {run.folder} is older than 0.11.0, and may have read counters, gauges and gaps otherwise")
                break
            if reader and _has_reader(file, reader):
                if _reads_otherwise(settings, key, file, reader):
                    file.set_reader(reader)
                    warn_once(f"{file.path}: continuing with {file.reader_key}={reader}, as the run in {run.folder} has read it")
                break


def restore_demand(settings: Any, folder: Path) -> None:
    """As `restore_readers`. Refused settings also get the waivers with which that run, or one of its sweep, has played."""
    restore_readers(settings, folder)
    runs = [run for run in (StoredRun(folder), *_sweep_of(folder)) if run.exists]
    for run in runs if runs and waivers.refusal(settings) else ():
        stored = relocated(run.settings, run)
        if needed := waivers.needed_waivers(settings, waivers.stated_waivers(stored) | waivers.missing_waivers(stored)):
            settings.update(waivers.with_waivers(settings, needed))
            warn_once(f"continuing with {' '.join(as_overrides(needed))}, as the stored run has played its demand")
            return


def _sweep_of(folder: Path) -> list[StoredRun]:
    return StoredRun.all_in(folder.parent) if (folder.parent / "multirun.yaml").exists() else []


def with_former_readers(run: Any, folder: Path) -> Any:
    """As `restore_readers`, for a RunConfig."""
    settings = asdict(run)
    before = {key: file.reader for key, file in demand_files(settings).items()}
    restore_readers(settings, folder)
    for key, file in demand_files(settings).items():
        if file.reader != before[key]:
            path = [*key.split(".")[:-1], file.format_key or file.reader_key]
            run = _replaced(run, path, _format(file) if file.format_key else file.reader)
    return run


def _replaced(settings: Any, path: list[str], value: object) -> Any:
    if not path:
        return value
    name, *rest = path
    if name.isdecimal():
        return tuple(_replaced(item, rest, value) if index == int(name) else item for index, item in enumerate(settings))
    return replace(settings, **{name: _replaced(getattr(settings, name), rest, value)})


def _has_reader(file: DemandFile, release: str) -> bool:
    """Counts are read as in 0.12.0, and only the reader of 0.11.0 is kept beside that."""
    return file.reader_key == "format" or release == "0.11.0"


def _former_reader(key: str, file: DemandFile, run: StoredRun) -> str | None:
    """Name the earlier release by whose rules a run has read this file."""
    former = demand_files(run.settings).get(key)
    if not former or (Path(former.path).name != Path(file.path).name and run.digests.get(key) != _content(file)):
        return None
    if former.reader:
        return former.reader if former.reader in FORMER_READERS else None
    return run.former_reader


def _reads_otherwise(settings: Any, key: str, file: DemandFile, reader: str) -> bool:
    former = file._replace(section=dict(file.section))
    former.set_reader(reader)
    readings = []
    with suppress(ValueError, TypeError, KeyError, ConfigError):  # the settings are not checked yet
        episode = _episode(settings, key)
        readings.append(_read(key, former, episode))
        return _read(key, file, episode) not in readings
    return bool(readings)


def _own_files(settings: Any) -> dict[str, DemandFile]:
    return {key: file for key, file in demand_files(settings).items() if Path(file.path).expanduser().is_file()}


def _content(file: DemandFile) -> str:
    return digest(list(content_digests(Path(file.path).expanduser())), ())


def _format(file: DemandFile) -> Any:
    kind = traces.TraceFormat if file.reader_key == "format" else CountFormat
    return validate(kind, stated({field.name: file.format.get(field.name) for field in fields(kind)}), file.path)


def _episode(settings: Any, key: str) -> tuple[int, float, float | None] | None:
    """Return the arguments of `played_rows` for a trace, and None for counts."""
    if not key.endswith(".trace"):
        return None
    group = settings["env"]["providers"][int(key.split(".")[2])]
    return group["count"], float(settings["env"]["arrivals_until_s"]), math.inf if group["demand"].get("sessions") else None


def _read(key: str, file: DemandFile, episode: tuple[int, float, float | None] | None) -> str:
    if episode:
        arrays = traces.played_rows(file.path, *episode, _format(file))
    else:
        table = recorded.own_table(file.path, _format(file), f"{key}_format" if file.format_key else "env.recorded")
        arrays = [np.array(table.step_s), table.counts] if table else []
    return digest([hashlib.sha256(np.asarray(array, float).round(6).tobytes()).hexdigest() for array in arrays], ())
