"""Keeps the demand of a stored run. One of an earlier release gets that reader, and a digest reveals any other change."""

import hashlib
import math
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import asdict, fields
from pathlib import Path
from typing import Any

import numpy as np

from wwwserve.agents.fingerprint import content_digests
from wwwserve.agents.jobs import digest
from wwwserve.agents.training.stored.former_settings import completed, plain
from wwwserve.agents.training.stored.relative_paths import relocated
from wwwserve.conf import ConfigError, load, validate
from wwwserve.conf.compose import as_overrides
from wwwserve.conf.count_format import CountFormat
from wwwserve.conf.stored_lengths import FORMER_READERS, DemandFile, demand_files, restore_plain_traces, stated
from wwwserve.conf.stored_run import READ, StoredRun
from wwwserve.envs import waivers
from wwwserve.envs.config_files import scenario
from wwwserve.envs.demand import recorded, traces
from wwwserve.envs.demand.count_table import read_counts
from wwwserve.envs.scenario import Scenario
from wwwserve.errors import warn_once


def reading_digests(settings: dict[str, Any]) -> dict[str, str]:
    """Identify the demand in the user's files. Under equal keys, only another reader gives other values."""
    digests = {}
    for key, file in _own_files(settings).items():
        episode = _episode(settings, key)
        reading_key = _reading_key(key, file, episode)
        with suppress(ValueError):  # whatever plays the file reports this
            digests[reading_key] = _read(key, file, episode)
    return digests


def _reading_key(key: str, file: DemandFile, episode: object) -> str:
    return f"{key}{READ}{digest([_content(file), stated(asdict(_format(file))), episode], ())}"


def scenario_digests(key: str, name: str) -> dict[str, str]:
    """As `reading_digests`, for a further scenario that the setting `key` names."""
    return {f"{key}{READ}{inner}": reading for inner, reading in reading_digests({"env": asdict(scenario(name))}).items()}


def former_scenario(name: str, run: StoredRun) -> dict[str, Any] | None:
    """Return the values with which a further scenario gives the demand that a former release has read; None if it does as it is."""
    stored = run.settings
    settings = {"env": load("env", name)[0], "market": completed(stored)["market"]}
    before = plain(settings)
    if "max_idle_s" not in stored["env"]:  # up to 0.17.0
        unchecked = {key: value for key, value in settings["env"].items() if key != "max_idle_s" or value}
        settings = waivers.with_waivers(settings, waivers.missing_waivers(settings | {"env": unchecked}))
    for key, file in _own_files(settings).items():
        reader = None if file.reader else run.former_reader
        if reader and _reads_otherwise(settings, key, file, reader):
            file.set_reader(reader)
        _keep_sums(key, file, run)
    return None if plain(settings) == before else plain(validate(Scenario, settings["env"], name))


def migrate_demand(settings: dict[str, Any], run: StoredRun) -> None:
    """Write into plain settings what lets them play the demand of a former release's run. Its next start stores that."""
    restore_plain_traces(settings, run)
    for key, file in _own_files(settings).items():
        reader = None if file.reader else _former_reader(key, file, run)
        if reader == "0.10.0" and file.reader_key == "values":
            warn_once(f"{file.path}: {run.folder} is older than 0.11.0, and may have read counters, gauges and gaps otherwise")
        elif reader and _reads_otherwise(settings, key, file, reader):
            file.set_reader(reader)
            warn_once(f"{file.path}: continuing with {file.reader_key}={reader}, as the run in {run.folder} has read it")
        elif key.endswith(".demand") and not file.reader and "max_idle_s" not in run.settings["env"] and _may_be_counter(key, file):
            file.set_reader("counts")
            warn_once(f"{file.path}: continuing with values=counts, as the run in {run.folder} has read it")
        if _is_stored_file(key, file, run):
            _keep_sums(key, file, run)
    stored = relocated(run.settings, run)
    offered = waivers.stated_waivers(stored) | waivers.missing_waivers(stored)
    if offered and (needed := waivers.needed_waivers(settings, offered)):
        settings.update(waivers.with_waivers(settings, needed))
        warn_once(f"continuing with {' '.join(as_overrides(needed))}, as the stored run has played its demand")


def _keep_sums(key: str, file: DemandFile, run: StoredRun) -> None:
    """List the columns that a run has played, if a sum is among them. Up to 0.18.0, only its name could reveal a sum."""
    if file.reader_key != "values" or file.format.get("columns"):
        return
    with suppress(ValueError):  # the settings are not checked yet
        reading_key, today = _reading_key(key, file, None), None
        stored = {reading for name, reading in run.digests.items() if name.endswith(reading_key)}
        with suppress(ValueError):  # its values may not tell whether a column is a sum
            today = _read(key, file, None)
        if today in stored or not (stored or run.former_reader):
            return
        table = read_counts(Path(file.path).expanduser(), _format(file), plays_sums=True)
        former = _digest_of([table.step_s, table.counts])
        if former != today and (former in stored or not stored):
            file.change_format({"columns": list(table.columns)})
            warn_once(f"{file.path}: continuing with columns=[{','.join(table.columns)}], as the run in {run.folder} has read it")


def _may_be_counter(key: str, file: DemandFile) -> bool:
    """Up to 0.17.0, counts that only rise were not refused."""
    try:
        _read(key, file, None)
    except ValueError as error:
        return f"{key}_format.values" in str(error)
    return False


def _former_reader(key: str, file: DemandFile, run: StoredRun) -> str | None:
    """Name the earlier release by whose rules a run has read this file."""
    if not _is_stored_file(key, file, run):
        return None
    if reader := demand_files(run.settings)[key].reader:
        return reader if reader in FORMER_READERS else None
    return run.former_reader


def _is_stored_file(key: str, file: DemandFile, run: StoredRun) -> bool:
    former = demand_files(run.settings).get(key)
    return former is not None and (Path(former.path).name == Path(file.path).name or run.digests.get(key) == _content(file))


def _reads_otherwise(settings: Any, key: str, file: DemandFile, reader: str) -> bool:
    if file.reader_key == "values" and reader != "0.11.0":  # of the former readers of counts, only that one is kept
        return False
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
        return _digest_of(traces.played_rows(file.path, *episode, _format(file)))
    table = recorded.own_table(file.path, _format(file), f"{key}_format" if file.format_key else "env.recorded")
    return _digest_of([table.step_s, table.counts] if table else [])


def _digest_of(arrays: Iterable[Any]) -> str:
    return digest([hashlib.sha256(np.asarray(array, float).round(6).tobytes()).hexdigest() for array in arrays], ())
