"""Finds the series of a table of counts that are sums of other series, in whichever language they are named."""

import numpy as np

from wwwserve.envs.demand.count_kinds import words
from wwwserve.envs.demand.count_layout import TOTAL

_ROUNDING = 0.01
"""The share by which an exported sum may differ from the sum of its exported parts."""
_EXACT = 1e-9
_EVIDENCE = 5.0
"""A sum follows its parts this many times more closely than they follow one another."""
_MIN_BINS = 6
"""With requests. In fewer, sparse series match some of their neighbours by chance."""


def without_sums(columns: list[int], names: list[str], counts: np.ndarray, key: str) -> list[int]:
    """Leave out the sum of all other columns, and subtotals that stand beside their parts.

    counts   (bins, names), with NaN for missing values
    errors   ValueError if the values cannot tell
    """
    kept = without_named_total(columns, names, counts)
    sizes = np.nansum(counts, axis=0)
    for column in sorted(kept, key=sizes.__getitem__):  # subtotals go before their total
        at = kept.index(column)
        before, after = kept[:at], kept[at + 1 :]
        has_bins = np.count_nonzero(counts[:, column] > 0.0) >= _MIN_BINS
        runs = [_nearest_run(side, sizes, sizes[column]) for side in (before[::-1], after) if side and has_bins]
        for parts in *runs, before + after:
            if np.count_nonzero(sizes[parts]) < 2 or not np.isclose(sizes[parts].sum(), sizes[column], rtol=10.0 * _ROUNDING):
                continue
            error, variety = _compare(counts[:, column], counts[:, parts])
            is_exact_total = error < _EXACT and len(parts) == len(kept) - 1
            if is_exact_total and np.nanmin(counts[:, column]) == np.nanmax(counts[:, column]):
                raise ValueError(f"{names[column]} can be a service, or the sum of the others; list the services in {key}.columns")
            if is_exact_total or (error < _ROUNDING and variety > _EVIDENCE * max(error, _EXACT)):
                kept.remove(column)
                break
    return kept


def without_named_total(columns: list[int], names: list[str], counts: np.ndarray) -> list[int]:
    """A name such as Total needs less evidence: it may stand beside one series, and differ in some bins."""
    half = np.nansum(counts[:, columns], axis=1) / 2.0
    totals = [column for column in columns if any(map(TOTAL.fullmatch, words(names[column]).split()))]
    for total in totals if len(totals) < len(columns) else ():
        if np.isclose(np.nan_to_num(counts[:, total]), half, rtol=_ROUNDING).mean() > 0.9:
            return [column for column in columns if column != total]
    return list(columns)


def _nearest_run(columns: list[int], sizes: np.ndarray, size: float) -> list[int]:
    """Return as many of the first columns as together come closest to `size`."""
    return columns[: int(np.abs(sizes[columns].cumsum() - size).argmin()) + 1]


def _compare(total: np.ndarray, parts: np.ndarray) -> tuple[float, float]:
    """Return how far `total` is from the sum of the parts, and these from fixed shares of their sum, both as shares of it."""
    table = np.nan_to_num(np.column_stack([total, parts])[~np.isnan(total)])
    changes = np.diff(table, axis=0)
    if (changes[:, 0] > 0.0).sum() > 10 * max((changes[:, 0] < 0.0).sum(), 1):  # any two cumulative counters look alike
        table = changes
    sums = table[:, 1:].sum(axis=1)
    size = np.abs(sums).sum()
    if not size:
        return np.inf, 0.0
    proportional = np.outer(sums, np.abs(table[:, 1:]).sum(axis=0) / np.abs(table[:, 1:]).sum())
    return np.abs(table[:, 0] - sums).sum() / size, np.abs(table[:, 1:] - proportional).sum() / size
