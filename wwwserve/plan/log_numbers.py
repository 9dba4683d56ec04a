"""Reads the durations and counts of a request log as logs and spreadsheets write them: 14,900 or 14.9 s or 0:00:14,9."""

import math
import re
from contextlib import suppress

import numpy as np

from wwwserve.envs.demand.traces import parse_number

SECONDS = {
    **dict.fromkeys(("s", "sec", "secs", "seconds"), 1.0),
    **dict.fromkeys(("ms", "msec", "millis", "milliseconds"), 1e-3),
    **dict.fromkeys(("us", "\N{GREEK SMALL LETTER MU}s", "microseconds"), 1e-6),
    **dict.fromkeys(("ns", "nanoseconds"), 1e-9),
    "minutes": 60.0,
}
"""Units in the name of a column, or in a cell."""
_CELL_SECONDS = SECONDS | {"min": 60.0}  # in a name, it means the minimum
_WITH_UNIT = re.compile(rf"(.*\d)\s*({'|'.join(_CELL_SECONDS)})")
_CLOCK = re.compile(r"(?:0 days )?(?:(\d+):)?(\d+)[:m]\s*(\d+(?:[.,]\d+)?)s?")


def readings(cells: list[str], unit_s: float) -> dict[str, np.ndarray]:
    """Read a column with each decimal mark that fits the most cells; NaN where a cell does not fit.

    unit_s   factor on a number without a unit; NaN if it is unknown
    """
    with suppress(ValueError):
        values = np.array([cell or "nan" for cell in cells], float)
        if not any("." in cell for cell in cells):
            return dict.fromkeys(".,", values * unit_s)
        if any("." in cell and math.isnan(parse_number(cell, ",")) for cell in cells):
            return {".": values * unit_s}
    by_mark = {mark: np.array([_seconds(cell.casefold(), mark, unit_s) for cell in cells]) for mark in ".,"}
    fewest = min(np.isnan(values).sum() for values in by_mark.values())
    return {mark: values for mark, values in by_mark.items() if np.isnan(values).sum() == fewest}


def _seconds(cell: str, mark: str, unit_s: float) -> float:
    if clock := _CLOCK.fullmatch(cell):
        return 3600.0 * float(clock[1] or 0) + 60.0 * float(clock[2]) + float(clock[3].replace(",", "."))
    if match := _WITH_UNIT.fullmatch(cell):
        return parse_number(match[1], mark) * _CELL_SECONDS[match[2]]
    return parse_number(cell.lstrip("'+"), mark) * unit_s


def counts(cells: list[str]) -> np.ndarray:
    """Read whole numbers, in which 1,024 and 1.024 are the same."""
    return min(readings(cells, 1.0).values(), key=lambda values: int((values % 1.0 > 0.0).sum()))
