"""Recorded demand: days of request counts, bundled or from a user's file, split into training and test days."""

import math
from dataclasses import dataclass
from functools import cache, lru_cache
from pathlib import Path

import numpy as np

from wwwserve.conf import read_yaml, suggest
from wwwserve.conf.validation import warn_once
from wwwserve.envs.count_table import DAY_S, CountTable, read_counts

BUNDLED = "bundled"
SPLITS = ("train", "test", "all")
_FOLDER = Path(__file__).with_name("demand")
_BY_CLIENT = "_clients"
"""Ends the name of a recording that has a column for each client of a service; it shares the service's split."""
_TEST_SHARE = 0.3
"""Of the days in a user's file, the last ones."""


@dataclass(frozen=True, eq=False)
class Day:
    """24 hours of a recording, or all of a shorter one."""

    name: str
    step_s: float
    counts: np.ndarray  # (bins, columns) requests; read-only


def names() -> list[str]:
    """List the bundled recordings."""
    return sorted(file.stem for file in _FOLDER.glob("*.csv"))


def days(source: str, split: str) -> list[Day]:
    """Return the days of a split, by recording and in order of time.

    source   "bundled" for the totals of all bundled services, one of `names`, or the path of a CSV file
    errors   ValueError
    """
    return [day for recording in _recordings(source, split) for day in _days_of(recording, split)]


def _recordings(source: str, split: str) -> list[str]:
    if split not in SPLITS:
        raise ValueError(f"split must be one of {', '.join(SPLITS)}, got {split!r}")
    return list(_bundled_splits()[split]) if source == BUNDLED else [source]


@cache
def _bundled_splits() -> dict[str, dict[str, list[int]]]:
    splits = read_yaml(_FOLDER / "splits.yaml")
    return splits | {"all": {name: sorted(test + splits["train"].get(name, [])) for name, test in splits["test"].items()}}


def _days_of(recording: str, split: str) -> list[Day]:
    table = _table(recording)
    bins = math.ceil(DAY_S / table.step_s)
    if recording in names():
        indices = _bundled_splits()[split].get(recording.removesuffix(_BY_CLIENT))
        if indices is None:
            raise ValueError(f"{recording}: has only a test day; train on one of {', '.join(_bundled_splits()[split])}")
    else:
        indices = _split_file(recording, table, len(table.counts) // bins)[split]
    name = Path(recording).stem
    return [Day(f"{name}, day {index}", table.step_s, table.counts[index * bins : (index + 1) * bins]) for index in indices]


def _split_file(path: str, table: CountTable, whole_days: int) -> dict[str, list[int]]:
    """Split the days of a user's file, and say how it was read."""
    hours = len(table.counts) * table.step_s / 3600
    summary = f"{path}: read {hours:.4g} h in bins of {table.step_s:g} s, with the columns {', '.join(table.columns)}"
    if whole_days < 2:
        warn_once(f"{summary}; training and test both use its first {min(hours, 24):.4g} h, since a held-out day needs 48 h")
        return {split: [0] for split in SPLITS}
    indices = list(range(whole_days))
    held_out = round(_TEST_SHARE * whole_days)
    warn_once(
        f"{summary}; its {whole_days} whole days are split into {whole_days - held_out} for training and {held_out} for tests"
    )
    return {"train": indices[:-held_out], "test": indices[-held_out:], "all": indices}


def _table(recording: str) -> CountTable:
    path = _FOLDER / f"{recording}.csv" if recording in names() else Path(recording).expanduser()
    if not path.is_file():
        raise ValueError(f"{recording}: is neither a file nor a bundled recording; {suggest(recording, [BUNDLED, *names()])}")
    status = path.stat()
    return _read_once(path, (status.st_ino, status.st_ctime_ns, status.st_size))


@lru_cache(maxsize=32)
def _read_once(path: Path, _version: object) -> CountTable:
    table = read_counts(path)
    table.counts.flags.writeable = False
    return table
