"""Assigns the rows of an export to equal bins of true time."""

import re
from datetime import UTC, datetime

import numpy as np

from wwwserve.envs.demand import trace_dates, traces
from wwwserve.envs.demand.count_layout import TIME_NAME, Sheet
from wwwserve.envs.demand.trace_requests import Row

DAY_S = 86_400
HOUR_S = 3600
_UNITS_S = {"s": 1.0, "ms": 1e-3, "second": 1.0, "minute": 60.0, "hour": 3600.0}
_JITTER = 0.1
"""Share of a bin by which a row may be early or late."""
_OFFSET = re.compile(r":\d\d[.\d]*\s*(Z|UTC|GMT|[+-]\d\d)")


def assign_bins(sheet: Sheet, series: list[np.ndarray], gaps: str | None, key: str, notes: list[str]) -> tuple[np.ndarray, float]:
    """Return the bin of each row, and its length in s. `series` has the row indices of each series."""
    times = _seconds(sheet.rows, sheet.time_name)
    series = [rows[::-1] if times[rows[0]] > times[rows[-1]] else rows for rows in series]
    first = sheet.rows[0][1][0]
    if traces.is_date(first) and not _OFFSET.search(first):
        times = _without_clock_changes(times, series, gaps, key, notes)
    series = [rows[np.argsort(times[rows], kind="stable")] for rows in series]
    earlier = np.concatenate([rows[:-1] for rows in series])
    later = np.concatenate([rows[1:] for rows in series])
    steps = times[later] - times[earlier]
    _check_repeats(sheet.rows, earlier[steps == 0], later[steps == 0], key, notes)
    step_s = _bin_length_s(sheet.rows, later[steps > 0], steps[steps > 0], gaps == "zero" or sheet.omits_zeros)
    bins = np.zeros(len(times), np.int64)
    start_s = times.min()
    for rows in series:
        bins[rows] = np.rint(np.diff(times[rows], prepend=start_s) / step_s).cumsum().clip(max=2**40)
    return bins, step_s


def _seconds(rows: list[Row], label: str) -> np.ndarray:
    """Read the times. Of two ways to read dates or numbers, the one that fits more rows, and then gives equal bins, is right."""
    cells = [row[0] for _, row in rows]
    has_dates = any(map(traces.is_date, cells[:2]))
    if has_dates:
        dates = [[trace_dates.parse(cell, order) for cell in cells] for order in trace_dates.possible_orders(cells[0])]
        readings = [np.array([date.timestamp() if date else np.nan for date in reading]) for reading in dates]
    else:
        readings = [
            np.array([float(cell) if cell.isdecimal() else traces.parse_number(cell, mark) for cell in cells]) for mark in ".,"
        ]
    times = min(readings, key=lambda reading: (np.isnan(reading).sum(), np.ptp(np.diff(np.sort(reading)))))
    if not np.isfinite(times).all():
        line, row = rows[int(np.isfinite(times).argmin())]
        rule = "a date such as 2024-05-10 09:30:00" + ("" if has_dates else " or a number >= 0")
        raise ValueError(f"line {line}: {label} must be {rule}, got {row[0]!r}; correct the row or remove it")
    return times if has_dates else times * _unit_s(rows[0], label, times)


def _unit_s(first: Row, label: str, times: np.ndarray) -> float:
    name = TIME_NAME.fullmatch(traces.plain_name(label).rpartition("_")[2])
    if name and name["unit"] and (times[0] < 1e9 or name["unit"] == "ms"):
        return _UNITS_S.get(name["unit"]) or _UNITS_S[name["unit"].removesuffix("s")]
    if times[0] >= 1e9:  # Unix time in s, ms, us or ns
        return 1000.0 ** (3 - int(np.log10(times[0])) // 3)
    if traces.SPREADSHEET_DAYS[0] <= times[0] < traces.SPREADSHEET_DAYS[1] and (times % 1.0).any():
        return DAY_S
    raise ValueError(f"line {first[0]}: {label} has no unit, got {first[1][0]!r}; call the column t_s, t_ms, minute or hour")


def _may_change_clock(time_s: float) -> bool:
    """Daylight saving time begins and ends in a weekend's night in spring or autumn."""
    moment = datetime.fromtimestamp(time_s + HOUR_S, UTC)
    return moment.month in {3, 4, 9, 10, 11} and moment.isoweekday() == 7 and moment.hour <= 4


def _without_clock_changes(times: np.ndarray, series: list[np.ndarray], gaps: str | None, key: str, notes: list[str]) -> np.ndarray:
    """Convert local times that repeat or skip one hour to true time."""
    is_repeat = np.ones(len(times), bool)
    for rows in series:
        is_repeat[rows[np.unique(times[rows], return_index=True)[1]]] = False
    hours = times // HOUR_S * HOUR_S
    shifted = times.copy()
    repeated = set(hours[is_repeat].tolist())
    for hour in filter(_may_change_clock, sorted(repeated)):
        if is_repeat[hours == hour].mean() > 0.4 and not repeated & {hour - HOUR_S, hour + HOUR_S}:
            shifted[(hours > hour) | (is_repeat & (hours == hour))] += HOUR_S
            notes.append(f"read the repeated hour at {np.datetime64(int(hour), 's')} as a clock change")
    distinct = np.unique(times)
    steps = np.diff(distinct)
    for time_s in distinct[2:][(steps[1:] == steps[:-1] + HOUR_S) & (steps[:-1] <= HOUR_S)]:
        hour = (time_s // HOUR_S - 1) * HOUR_S
        if not gaps and _may_change_clock(hour) and hour not in hours:
            shifted[hours > hour] -= HOUR_S
            notes.append(f"read the gap at {np.datetime64(int(hour), 's')} as a clock change (otherwise set {key}.gaps)")
    return shifted


def _check_repeats(rows: list[Row], earlier: np.ndarray, later: np.ndarray, key: str, notes: list[str]) -> None:
    """Accept copies of some rows, as where two exports overlap."""
    for first, second in zip(earlier, later, strict=True):
        line, cells = rows[second]
        if cells != rows[first][1] or 3 * len(later) > len(rows):
            advice = f"keep one row per bin and series, set {key}.label_columns, or write times in UTC if the clock has changed"
            raise ValueError(f"line {line}: repeats the time of line {rows[first][0]}, {cells[0]!r}; {advice}")
    if len(later):
        notes.append(f"skipped {len(later)} of the rows as copies, such as line {rows[later[0]][0]}")


def _bin_length_s(rows: list[Row], later: np.ndarray, steps: np.ndarray, is_sparse: bool) -> float:
    if not len(steps):
        raise ValueError("needs at least 2 times of one series, got 1; export a longer time range, with one row per bin")
    step_s = float(np.quantile(steps, 0.0 if is_sparse else 0.25, method="lower"))
    step_s = float(np.quantile(steps[steps < 1.5 * step_s], 0.5, method="lower"))
    multiples = np.maximum(np.rint(steps / step_s), 1.0)
    is_uneven = np.abs(steps / multiples - step_s) > _JITTER * step_s
    for index in np.flatnonzero(is_uneven)[:1]:
        line, row = rows[later[index]]
        advice = "export equal bins, in UTC if the clock has changed; a log of single requests belongs in demand.trace"
        raise ValueError(f"line {line}: rows must be {step_s:.6g} s apart, got {steps[index]:.6g} s before {row[0]!r}; {advice}")
    if not 1.0 - _JITTER <= step_s <= DAY_S:
        raise ValueError(f"line {rows[1][0]}: a bin must last 1 s to a day, got {step_s:.6g} s; export with another interval")
    return round(float(steps[multiples == 1].mean()), 1)
