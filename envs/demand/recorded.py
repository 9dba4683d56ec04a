"""Recorded demand: days of request counts, bundled or from a user's file, split into training and test days."""

import math
from dataclasses import dataclass
from functools import cache, lru_cache
from pathlib import Path
from typing import Annotated, Literal

import numpy as np

from wwwserve.conf import read_yaml, suggest
from wwwserve.conf.count_format import CountFormat, Values
from wwwserve.envs.demand.count_bins import DAY_S, HOUR_S
from wwwserve.envs.demand.count_table import KEY, CountTable, read_counts
from wwwserve.envs.sim.constants import STEP_S
from wwwserve.errors import warn_once
from wwwserve.market.market_config import Range

BUNDLED = "bundled"
SPLITS = ("train", "test", "all")
_FOLDER = Path(__file__).parent / "data" / "days"
_BY_CLIENT = "_clients"
"""Ends the name of a recording that has a column for each client of a service; it shares the service's split."""
_TEST_SHARE = 0.3
"""Of the days in a user's file, the last ones."""
_PEAK_S = 600.0
_MAX_FACTORS = 30_000_000
"""Bounds the memory of `any_hour`, at 8 bytes each."""


@dataclass(frozen=True)
class RecordedDemand:
    """A factor on the providers' schedules that follows recorded counts in true time; each episode draws a day."""

    source: str = BUNDLED  # all bundled services, one of their names, or a CSV file (docs/formats.md)
    split: Literal["train", "test", "all"] | None = None  # null = test in an evaluation, otherwise train
    columns: tuple[str, ...] | None = None  # those that drive the providers, in this order; null = all that count requests
    start_s: Annotated[float, Range(0.0, DAY_S - 1.0, "s")] = 0.0  # time into the day at which an episode begins
    normalize: bool = True  # the mean factor is 1 in the training days' busiest 10 minutes; false: it is the requests per s
    any_hour: bool = False  # episodes also begin any whole number of hours after start_s; the split's days form a cycle
    zero_gaps: bool = False  # gaps of more than an hour had no requests (docs/formats.md); `gaps` overrides it
    values: Values | None = None  # per bin, cumulative, per s or per minute, or as that release inferred it
    gaps: Literal["zero", "previous"] | None = None  # a missing value means no requests, or repeats the one before it
    time_column: str | None = None  # null = found by its name or its dates
    label_columns: tuple[str, ...] | None = None  # those that name the series of a row; null = found by their names or text

    @property
    def format(self) -> CountFormat:
        columns, labels = (None if names is None else tuple(names) for names in (self.columns, self.label_columns))
        return CountFormat(columns, self.values, self.gaps, self.time_column, labels, self.zero_gaps)


@dataclass(frozen=True, eq=False)
class Day:
    """24 hours of a recording, or all of a shorter one."""

    name: str
    step_s: float
    counts: np.ndarray  # (bins, columns) requests


def names() -> list[str]:
    """List the bundled recordings."""
    return sorted(file.stem for file in _FOLDER.glob("*.csv"))


def days(source: str, split: str, stated: CountFormat | None = None, key: str = KEY) -> list[Day]:
    """Return the days of a split, by recording and in order of time.

    source   "bundled" for the totals of all bundled services, one of `names`, or the path of a CSV file
    errors   ValueError
    """
    return [day for recording in _recordings(source, split) for day in _days_of(recording, _table(recording, stated, key), split)]


def own_table(source: str, stated: CountFormat | None = None, key: str = KEY) -> CountTable | None:
    """Return a user's file as it was read; None for bundled recordings."""
    recording = _recordings(source, "all")[0]
    return None if recording in names() else _table(recording, stated, key)


def split_of(table: CountTable) -> dict[str, list[int]]:
    """Return the days of each split of a user's file."""
    indices = list(range(len(table.counts) // math.ceil(DAY_S / table.step_s)))
    if len(indices) < 2:
        return {split: [0] for split in SPLITS}
    held_out = round(_TEST_SHARE * len(indices))
    return {"train": indices[:-held_out], "test": indices[-held_out:], "all": indices}


def factors(demand: RecordedDemand, providers: int, until_s: float) -> np.ndarray:
    """Return the factors of each possible episode, (episodes, providers or 1 if all are equal, steps of STEP_S).

    errors   ValueError
    """
    split = demand.split or "train"
    edges_s = demand.start_s + STEP_S * np.arange(math.ceil(until_s / STEP_S) + 1)
    episodes = []
    for recording in _recordings(demand.source, split):
        table = _table(recording, demand.format)
        if table.unit_error and not demand.normalize:
            raise ValueError(f"{recording}: {table.unit_error}")
        available = _days_of(recording, table, split)
        indices = [table.columns.index(name) if demand.columns else index for index, name in enumerate(table.columns)]
        shares = _shares(len(table.columns), indices, providers)
        peak = _training_peak(recording, table, shares.mean(axis=1))
        if demand.any_hour:
            rates = _rates_from_each_hour(available, shares, edges_s)
        else:
            windows = _windows(recording, available, split, demand.start_s + until_s)
            rates = [_mean_rates(counts @ shares, table.step_s, edges_s) for counts in windows]
        if not any(one.any() for one in rates):
            raise ValueError(f"{recording}: has no requests in these episodes; choose another split, start_s or columns")
        if not all(one.any() for one in rates):
            warn_once(f"{recording}: episodes without requests are left out of split={split}")
        episodes += [one / peak if demand.normalize else one for one in rates if one.any()]
    return np.array(episodes)


def _shares(columns: int, indices: list[int], providers: int) -> np.ndarray:
    """Deal the columns to the providers in turn, or the providers to the columns; returns (columns, providers or 1)."""
    shares = np.zeros((columns, providers))
    for turn in range(max(len(indices), providers)):
        shares[indices[turn % len(indices)], turn % providers] = 1.0
    shares /= np.maximum(shares.sum(axis=1, keepdims=True), 1.0)
    return shares[:, :1] if len(indices) == 1 else shares


def _training_peak(recording: str, table: CountTable, weights: np.ndarray) -> float:
    """Return the requests per s that scale every split. Test days count only if there is nothing to train on."""
    counts = table.counts @ weights
    if len(counts) * table.step_s >= 2 * DAY_S:
        training = np.concatenate([day.counts for day in _days_of(recording, table, "train")]) @ weights
        counts = training if training.any() else counts
    bins = min(math.ceil(_PEAK_S / table.step_s), len(counts))
    return float(np.convolve(counts, np.ones(bins), "valid").max() / (bins * table.step_s))


def _windows(recording: str, available: list[Day], split: str, span_s: float) -> list[np.ndarray]:
    """Join successive days of a split into counts that last at least `span_s`."""
    day_s = len(available[0].counts) * available[0].step_s
    needed = math.ceil(span_s / day_s)
    if needed > len(available):
        hours = f"{len(available) * day_s / 3600:.4g} h in split={split}, and an episode needs {span_s / 3600:.4g} h"
        warn_once(f"{recording}: has {hours}, so its demand repeats")
    return [
        np.concatenate([available[index % len(available)].counts for index in range(first, first + needed)])
        for first in range(max(len(available) - needed, 0) + 1)
    ]


def _rates_from_each_hour(available: list[Day], shares: np.ndarray, edges_s: np.ndarray) -> list[np.ndarray]:
    """Shift an episode hour by hour. The first day follows the last, so that no episode leaves its split."""
    counts = np.concatenate([day.counts for day in available]) @ shares
    step_s = available[0].step_s
    cycle_s = len(counts) * step_s
    firsts = range(0, math.ceil(cycle_s / STEP_S), round(HOUR_S / STEP_S))
    steps = len(edges_s) - 1
    size = len(firsts) * steps * shares.shape[1]
    if size > _MAX_FACTORS:
        raise ValueError(f"any_hour allows {_MAX_FACTORS:,} rates, got {size:,}; shorten arrivals_until_s, or use fewer days")
    all_edges_s = edges_s[0] + STEP_S * np.arange(firsts[-1] + steps + 1)
    rates = _mean_rates(np.tile(counts, (math.ceil(all_edges_s[-1] / cycle_s), 1)), step_s, all_edges_s)
    return [rates[:, first : first + steps] for first in firsts]


def _mean_rates(counts: np.ndarray, step_s: float, edges_s: np.ndarray) -> np.ndarray:
    """Resample counts, (bins, providers), to requests per s between `edges_s`, (providers, steps), keeping their sum."""
    totals = np.pad(counts, ((1, 0), (0, 0))).cumsum(axis=0)
    return np.diff([np.interp(edges_s, step_s * np.arange(len(totals)), total) for total in totals.T]) / STEP_S


def _recordings(source: str, split: str) -> list[str]:
    if split not in SPLITS:
        raise ValueError(f"split must be one of {', '.join(SPLITS)}, got {split!r}")
    if source in (BUNDLED, *names()) and Path(source).is_file():
        return [f"./{source}"]
    return list(_bundled_splits()[split]) if source == BUNDLED else [source]


@cache
def _bundled_splits() -> dict[str, dict[str, list[int]]]:
    splits = read_yaml(_FOLDER / "splits.yaml")
    return splits | {"all": {name: sorted(test + splits["train"].get(name, [])) for name, test in splits["test"].items()}}


def _days_of(recording: str, table: CountTable, split: str) -> list[Day]:
    bins = math.ceil(DAY_S / table.step_s)
    if recording in names():
        indices = _bundled_splits()[split].get(recording.removesuffix(_BY_CLIENT))
        if indices is None:
            others = ", ".join(_bundled_splits()[split])
            raise ValueError(f"{recording}: has only a test day; set {KEY}.split=test, or train on one of {others}")
    else:
        warn_once(f"{recording}: {table.summary}; {_describe_split(table)}")
        indices = split_of(table)[split]
    name = Path(recording).stem
    return [Day(f"{name}, day {index}", table.step_s, table.counts[index * bins : (index + 1) * bins]) for index in indices]


def _describe_split(table: CountTable) -> str:
    train, test, whole = (len(split_of(table)[split]) for split in SPLITS)
    if whole < 2:
        hours = min(len(table.counts) * table.step_s / HOUR_S, 24)
        return f"training and test both use its first {hours:.4g} h, since a held-out day needs 48 h"
    return f"its {whole} whole days are split into {train} for training and {test} for tests"


def _table(recording: str, stated: CountFormat | None, key: str = KEY) -> CountTable:
    path = _FOLDER / f"{recording}.csv" if recording in names() else Path(recording).expanduser()
    if not path.is_file():
        raise ValueError(f"{recording}: is neither a file nor a bundled recording; {suggest(recording, [BUNDLED, *names()])}")
    status = path.stat()
    return _read_once(path, stated, key, (status.st_ino, status.st_ctime_ns, status.st_size))


@lru_cache(maxsize=32)
def _read_once(path: Path, stated: CountFormat | None, key: str, _version: object) -> CountTable:
    table = read_counts(path, stated, key)
    table.counts.flags.writeable = False
    return table
