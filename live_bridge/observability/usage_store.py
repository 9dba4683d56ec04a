"""Stores what local users have been served, by day (UTC), API key and model. It holds no user content."""

import asyncio
import sqlite3
import threading
import time
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Sequence
from contextlib import closing
from datetime import date, timedelta
from functools import lru_cache
from operator import add
from pathlib import Path
from tempfile import mkdtemp

from live_bridge.errors import UserError
from live_bridge.observability.faults import NetworkProblems
from live_bridge.observability.metrics import Usage

FILE = "usage.sqlite"
DAMAGED_PREFIX = "usage-damaged-"
COUNTS = ("served", "refused", "in_time", "late", "by_peers", "prompt_tokens", "output_tokens")
SAVE_S = 2.0
"""Wall-clock seconds of usage that a crash can lose."""
_MAX_UNSAVED = 100_000
"""Rows that wait for the disk with their own days."""
_DAY_S = 86_400
_EPOCH = date(1970, 1, 1)

_TABLES = f"""
CREATE TABLE IF NOT EXISTS totals (
    key TEXT, model TEXT, day TEXT, {", ".join(f"{name} INTEGER DEFAULT 0" for name in COUNTS)}, PRIMARY KEY (key, model, day)
) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS series ON totals (key, model) WHERE day = '';
"""
"""A row has the totals up to the end of its day, so any period takes two rows. Each series begins with zeros on the day ''."""
_BEGIN_SERIES = "INSERT OR IGNORE INTO totals (key, model, day) VALUES (?, ?, '')"
_BEGIN_DAY = f"""
INSERT OR IGNORE INTO totals SELECT key, model, ?3, {", ".join(COUNTS)} FROM totals
WHERE key = ?1 AND model = ?2 AND day < ?3 ORDER BY day DESC LIMIT 1
"""  # noqa: S608 - constants only
_ADD = f"UPDATE totals SET {', '.join(f'{name} = {name} + ?' for name in COUNTS)} WHERE key = ? AND model = ? AND day >= ?"  # noqa: S608
"""Later days exist if the clock has been set back."""
_PERIOD = f"""
SELECT series.key, series.model, {", ".join(f"last.{name} - first.{name}" for name in COUNTS)}
FROM totals AS series INDEXED BY series
CROSS JOIN totals AS first ON (first.key, first.model, first.day) = (series.key, series.model,
    (SELECT max(day) FROM totals WHERE key = series.key AND model = series.model AND day < max(:since, '0')))
CROSS JOIN totals AS last ON (last.key, last.model, last.day) = (series.key, series.model,
    (SELECT max(day) FROM totals WHERE key = series.key AND model = series.model AND day <= :until))
WHERE series.day = '' AND last.day > first.day
"""  # noqa: S608 - constants only

Rows = dict[tuple[str, str], Sequence[int]]
"""COUNTS by key and model."""


class UsageError(UserError):
    """The file cannot be read."""


def read_usage(data_dir: Path, since: str, until: str, key: str | None = None) -> Rows:
    """Return what a folder has stored of a period, which includes both days; for all keys, or for one."""
    path = data_dir / FILE
    query = _PERIOD if key is None else f"{_PERIOD} AND series.key = :key"
    try:
        if not path.exists():
            return {}
        with closing(sqlite3.connect(path)) as db:
            if not db.execute("SELECT 1 FROM sqlite_schema WHERE name = 'series'").fetchall():  # the first write has failed
                return {}
            return {row[:2]: row[2:] for row in db.execute(query, {"since": since, "until": until, "key": key})}
    except (OSError, sqlite3.Error) as error:
        way_out = "restore it from a backup, or delete it" if _is_damage(error) else "check its disk and its permissions"
        raise UsageError(f"{path}: cannot be read: {error}; {way_out}") from None


def tokens_by_key(rows: Rows) -> Counter[str]:
    """Add up prompt and output tokens."""
    tokens: Counter[str] = Counter()
    for (key, _), counts in rows.items():
        tokens[key] += counts[-2] + counts[-1]
    return tokens


def describe_damage(data_dir: Path) -> str:
    """Say whether a node has set a damaged file aside."""
    folders = ", ".join(map(str, sorted(data_dir.glob(f"{DAMAGED_PREFIX}*"))))
    return folders and f"a damaged {FILE} is now in {folders}, so earlier usage is missing; restore a backup, or delete that folder"


def _is_damage(error: Exception) -> bool:
    """SQLITE_ERROR comes from a file with other tables."""
    return getattr(error, "sqlite_errorname", "").startswith(("SQLITE_CORRUPT", "SQLITE_NOTADB", "SQLITE_ERROR"))


@lru_cache(1)
def _date(days: float) -> str:
    return str(_EPOCH + timedelta(days))


def _zeros() -> list[int]:
    return [0] * len(COUNTS)


class UsageStore:
    """Counts in memory, and adds that to the file in a thread, so that no fault of the disk reaches a request."""

    def __init__(self, data_dir: Path, problems: NetworkProblems, unix_s: Callable[[], float] = time.time) -> None:
        self._data_dir = data_dir
        self._problems = problems
        self._unix_s = unix_s
        self._new: defaultdict[tuple[str, str, float], list[int]] = defaultdict(_zeros)
        self._batches: deque[dict[tuple[str, str, float], list[int]]] = deque()  # on their way to the thread
        self._unsaved: dict[tuple[str, str, str], Sequence[int]] = {}  # by key, model and day
        self._turn = asyncio.Lock()  # readers must not fill the pool of threads
        self._lock = threading.Lock()  # for `_unsaved`, since a thread outlives a task that is cancelled
        self._fault = ""
        self._damage = describe_damage(data_dir)
        self._periods: dict[tuple[int, int], Counter[str]] = {}  # tokens by key, from a first to a last day since 1970

    def today(self) -> date:
        return _EPOCH + timedelta(self._unix_s() // _DAY_S)

    async def tokens_by_key(self, first_day: date, last_day: date) -> Counter[str]:
        """Return the tokens of a period, which `add` keeps up to date. Only the first call reads the file. Raises UsageError."""
        first, last = period = (first_day - _EPOCH).days, (last_day - _EPOCH).days
        if period not in self._periods:
            tokens = tokens_by_key(await self.read(str(first_day), str(last_day)))
            for (key, _, day), counts in self._new.items():  # added during the read
                if first <= day <= last:
                    tokens[key] += counts[-2] + counts[-1]
            self._periods = {period: tokens} | {other: used for other, used in self._periods.items() if other[1] >= first}
        return self._periods[period]

    def add(self, usage: Usage, result: str) -> str:
        """Count a request on the day on which it ends, and return that day; `result` is one of KEY_RESULTS."""
        day = self._unix_s() // _DAY_S
        counts = self._new[usage.key, usage.model, day]
        if not usage.is_served:
            counts[1] += 1
            return _date(day)
        counts[0] += 1
        counts[2] += result == "attained"
        counts[3] += result == "missed"
        counts[4] += usage.is_delegated
        counts[5] += usage.prompt_tokens
        counts[6] += usage.completion_tokens
        for (first, last), tokens in self._periods.items():
            if first <= day <= last:
                tokens[usage.key] += usage.prompt_tokens + usage.completion_tokens
        return _date(day)

    async def save(self) -> None:
        if self._new or self._batches or self._unsaved:
            await self._in_thread(dict)
        self._problems.record("usage", self._fault, check="disk")
        self._problems.record("usage_damaged", self._damage, check="disk", is_warning=True)

    async def read(self, since: str, until: str, key: str | None = None) -> Rows:
        """As `read_usage`, after a save, and with what the disk has not taken."""

        def read() -> Rows:
            rows = read_usage(self._data_dir, since, until, key)
            for (name, model, day), counts in self._unsaved.items():
                if since <= day <= until and key in (None, name):
                    _add_to(rows, (name, model), counts)
            return rows

        return await self._in_thread(read)

    async def _in_thread(self, after_write: Callable[[], Rows]) -> Rows:
        def work() -> Rows:
            with self._lock:
                self._write()
                return after_write()

        async with self._turn:
            self._batches.append(self._new)
            self._new = defaultdict(_zeros)
            return await asyncio.to_thread(work)

    def _write(self) -> None:
        while self._batches:
            for (key, model, days), counts in self._batches.popleft().items():
                _add_to(self._unsaved, (key, model, _date(days)), counts)
        if not self._unsaved:
            return
        try:
            self._store()
        except (OSError, sqlite3.Error) as error:
            advice = "the node keeps new usage in memory until it can; make room on its disk, or check its permissions"
            self._fault = f"{self._data_dir / FILE}: cannot be written: {error}; {advice}"
            if len(self._unsaved) > _MAX_UNSAVED:
                self._merge_days()
        else:
            self._fault = ""
            self._unsaved.clear()

    def _store(self) -> None:
        """Add all unsaved rows, or none. A damaged file moves to a folder, and a new one begins."""
        try:
            self._add_rows()
        except sqlite3.Error as error:
            if not _is_damage(error):
                raise
            folder = Path(mkdtemp(prefix=DAMAGED_PREFIX, dir=self._data_dir))
            for path in sorted(self._data_dir.glob(f"{FILE}*"), reverse=True):  # no new file may begin beside the old journal
                path.rename(folder / path.name)
            self._damage = describe_damage(self._data_dir)
            self._add_rows()

    def _add_rows(self) -> None:
        path = self._data_dir / FILE
        path.touch(0o600)
        with closing(sqlite3.connect(path)) as db, db:  # without a write-ahead log, which nobody can read on a full disk
            db.executescript(_TABLES)
            for series, counts in self._unsaved.items():
                db.execute(_BEGIN_SERIES, series[:2])
                db.execute(_BEGIN_DAY, series)
                db.execute(_ADD, (*counts, *series))

    def _merge_days(self) -> None:
        """Move the unsaved rows to their last day, so that memory does not grow with the days of a full disk."""
        rows, self._unsaved = self._unsaved, {}
        last_day = max(day for _, _, day in rows)
        for (key, model, _), counts in rows.items():
            _add_to(self._unsaved, (key, model, last_day), counts)


def _add_to[K](rows: dict[K, Sequence[int]], name: K, counts: Sequence[int]) -> None:
    rows[name] = list(map(add, rows[name], counts, strict=True)) if name in rows else counts
