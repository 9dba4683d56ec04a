"""Tells a column that follows the progress of a stream from one that tells the attempts of a request apart."""

import re
from itertools import pairwise

from wwwserve.envs.demand.trace_dates import is_date
from wwwserve.envs.demand.trace_usage import letters, whole_number

Answer = list[list[str]]
"""The rows with one id and prompt."""
MIN_STREAM_RISES = 10
MIN_RISES_PER_STREAM = 3
"""Attempts rarely get further than the one before so often."""
_MIN_ORDERED_SHARE = 0.9
_MAX_LABELS = 32
"""Distinct values of a code, or of the number of a replica."""
_TELLS_APART = re.compile(r"attempt|retr[iy]|backoff|status|choice|file|^tr(y|ies)")
"""By its values, the number of an attempt looks like that of a chunk."""
_DURATION = re.compile(r"latency|duration")
_NUMBER = re.compile(r"[-+]?\d*\.?\d+(e[-+]?\d+)?(?=\s?[a-z]{0,2}$)", re.IGNORECASE)
"""It may have a unit."""


def progress_columns(answers: list[Answer], output: int, names: dict[int, str]) -> list[int]:
    """Return those of the columns `names` that differ between chunks; none if any other differs, since that marks attempts."""
    repeated = [rows for rows in answers if len(rows) > 1]
    lengths = [[tokens for row in rows if (tokens := whole_number(row[output]))] for rows in repeated]
    grows = _is_ordered(lengths)
    rises = [len(set(one)) - 1 for one in lengths if len(set(one)) > 1]
    rises_per_stream = sum(rises) / len(rises) if grows and sum(rises) >= MIN_STREAM_RISES else 0.0

    def is_progress(column: int) -> bool:
        name = letters(names[column])
        if _TELLS_APART.search(name):
            return False
        if rises_per_stream >= MIN_RISES_PER_STREAM:
            return True
        series = [[row[column] for row in rows if row[column]] for rows in answers]
        values = {cell for cells in series for cell in cells}
        is_label = len(values) <= min(_MAX_LABELS, len(answers))
        may_be_stream = rises_per_stream >= MIN_RISES_PER_STREAM - 1
        if name.endswith("id") or not all(map(_NUMBER.match, values)):
            return (may_be_stream and not is_label) or (grows and all(map(is_date, values)))
        numbers = [[float(found[0]) for found in map(_NUMBER.match, cells) if found] for cells in series if len(cells) > 1]
        if is_label and not _DURATION.search(name):
            return may_be_stream and _is_ordered(numbers)
        return grows or _is_ordered(numbers)

    if not repeated:  # the first stream comes later in the log
        return [column for column in names if _DURATION.search(letters(names[column])) and is_progress(column)]
    differing = [column for column in names if any(row[column] != rows[0][column] for rows in repeated for row in rows)]
    return differing if all(map(is_progress, differing)) else []


def _is_ordered(series: list[list[int]] | list[list[float]]) -> bool:
    """Whether nearly all series never fall, or, as in a log that has its newest row first, never rise."""
    rising = sum(all(before <= after for before, after in pairwise(one)) for one in series)
    falling = sum(all(before >= after for before, after in pairwise(one)) for one in series)
    return max(rising, falling) >= _MIN_ORDERED_SHARE * len(series)
