"""The event log of a node: every event with its commands, as JSON lines, handed to the OS before a command takes effect.

It holds ids, sizes, times, action levels and pseudonyms of API keys, but no prompt, answer or key. `live_bridge replay` reads it.

The node appends to `event_log.jsonl`. A file that is full or a day old becomes `event_log.7.jsonl`, and a new one starts. Each file
starts with the state of the node at that moment, so it can be replayed without the earlier files, and those can be deleted.
Files that begin with BOUNDED are compressed to `event_log.7.jsonl.zst`, and deleted when there are too many. Those of earlier
versions are only deleted on request.
"""

import fcntl
import logging
import math
import os
import platform
import time
from collections.abc import Callable, Iterator
from compression import zstd
from contextlib import suppress
from pathlib import Path
from typing import Any, BinaryIO, cast

import orjson

from live_bridge.errors import UserError
from wwwserve.atomic_io import replace_file
from wwwserve.packages import version

FILE_BYTES = 32 << 20
"""Size at which a file is full, not counting its header."""
FILE_S = 86_400.0
BOUNDED = b'{"bounded":true,'
COMPRESSED = ".zst"
Soon = Callable[[Callable[[], None]], object]
_LOG = logging.getLogger(__name__)


class EventLog:
    """An append-only log in several files, written once per turn of the event loop."""

    def __init__(
        self,
        path: Path,
        header: Callable[[], dict[str, Any]],
        soon: Soon | None,
        failed: Callable[[OSError], None],
        most_bytes: float = math.inf,
    ) -> None:
        """Take the path. The first `flush` creates the file there, and renames that of an earlier run.

        header       returns the state after all lines so far, from which a replay starts
        soon         schedules a callback before all later ones: loop.call_soon; None = write each line at once
        failed       called when the disk cannot be written; lines are kept and written with the next
        most_bytes   of earlier files, before the oldest are deleted
        errors       UserError when another process writes to the file
        """
        path.parent.mkdir(parents=True, exist_ok=True)
        self._path, self._header, self._soon, self._failed, self._most_bytes = path, header, soon, failed, most_bytes
        self._lock = _locked(path)
        with suppress(OSError):  # a crash in `_turn` leaves it
            path.with_suffix(".next").unlink()
        self._held = bytearray()
        self._due = False
        self._file: int | None = None
        self._begin(self._head())

    def _head(self) -> dict[str, Any]:
        return {"bounded": True, **self._header(), "versions": versions()}

    def _begin(self, head: dict[str, Any]) -> None:
        self._append(head)
        self._size, self._begun_s = -len(self._held), time.monotonic()

    def _append(self, line: list[Any] | dict[str, Any]) -> None:
        raw = orjson.dumps(line, option=orjson.OPT_APPEND_NEWLINE)
        is_header = isinstance(line, dict)  # parsing it would make another copy of the node's whole state
        if is_header or (raw.find(b"null") >= 0 and orjson.loads(raw) != line):  # for bytes, `in` is slower
            _refuse_lost_numbers(line, line)
        self._held += raw

    def write(self, line: list[Any]) -> None:
        """Append one line, a list of plain JSON values. The OS has it before any callback runs that is scheduled after this call.

        errors   TypeError for a value that JSON cannot represent, ValueError for a number that is not finite
        """
        self._append(line)
        if self._soon is None:
            self.flush()
        elif not self._due:
            self._due = True
            self._soon(self.flush)

    def flush(self) -> None:
        """Write buffered lines; start a new file if this one is full or old."""
        self._due = False
        try:
            if self._file is None:
                self._move_aside()
                self._file = _create(self._path)
                self._delete_oldest()
            while self._held:
                count = os.write(self._file, self._held)
                self._size += count
                del self._held[:count]
            if self._size >= FILE_BYTES or time.monotonic() - self._begun_s >= FILE_S:
                self._size, self._begun_s = 0, time.monotonic()  # do not retry a failure at once
                self._turn()
        except OSError as error:
            self._failed(error)

    def _turn(self) -> None:
        """Create the next file, then rename the full one: if the disk is full, nothing changes."""
        head, following = self._head(), self._path.with_suffix(".next")
        following.unlink(missing_ok=True)  # empty: a file gets lines only once it has its name
        file = _create(following)
        try:
            self._move_aside()
            following.rename(self._path)
        except OSError:
            os.close(file)
            raise
        assert self._file is not None
        os.close(self._file)
        self._file = file
        self._begin(head)
        self._delete_oldest()
        self.flush()

    def _move_aside(self) -> None:
        """Rename the file at `path` to the next number; log rotation may have removed it."""
        number = 1 + max(closed_files(self._path).values(), default=0)
        with suppress(FileNotFoundError):
            self._path.rename(self._path.with_suffix(f".{number}{self._path.suffix}"))

    def _delete_oldest(self) -> None:
        earlier = closed_files(self._path) if math.isfinite(self._most_bytes) else {}
        total = 0
        for file in sorted(earlier, key=earlier.__getitem__, reverse=True):
            with suppress(FileNotFoundError):  # it has been compressed, or somebody else has deleted it
                total += file.stat().st_size
                if total > self._most_bytes and _is_bounded(file):
                    file.unlink()

    def compress(self) -> None:
        """Compress the closed files. It blocks, and may run in a thread beside `write`. Raises OSError."""
        for file in closed_files(self._path):
            with suppress(FileNotFoundError):  # it has been deleted meanwhile
                if file.suffix != COMPRESSED and _is_bounded(file):
                    status, packed = file.stat(), _compressed(file)
                    replace_file(packed, zstd.compress(file.read_bytes()), mode=0o600)
                    os.utime(packed, ns=(status.st_atime_ns, status.st_mtime_ns))  # for `prune`
                    file.unlink()

    def prune(self, before_s: float) -> int:
        """Delete files last written before `before_s` (s since 1970), except the current one.

        returns   number of deleted files
        errors    OSError
        """
        old = [file for file in closed_files(self._path) if file.stat().st_mtime < before_s]
        for file in old:
            file.unlink()
        return len(old)

    def close(self, *, is_kept: bool = True) -> None:
        """Write buffered lines and close the file; if the log is not kept, they are dropped."""
        if is_kept:
            self.flush()
        if self._file is not None:
            os.close(self._file)
        os.close(self._lock)


def read(path: Path) -> Iterator[Any]:
    """Read a file of an event log: its header, then each line. Skips an incomplete last line with a warning.

    errors   UserError for a line that is not JSON
    """
    for number, raw in enumerate(lines_of(path), 1):
        if not raw.endswith(b"\n"):
            _LOG.warning(
                "skipped an incomplete last line in the event log", extra={"path": path, "line": number, "bytes": len(raw)}
            )
            return
        try:
            yield orjson.loads(raw)
        except orjson.JSONDecodeError as error:
            raise UserError(f"{path}: line {number} is damaged ({error}); the log can be replayed only up to there") from None


def lines_of(path: Path) -> Iterator[bytes]:
    """Read a file of an event log, even if it has been compressed since it was named. Raises UserError."""
    try:
        with _open(path) as file:
            yield from file
    except OSError as error:
        raise UserError(f"{path}: cannot be read ({error.strerror}); a node writes event_log.jsonl into its data folder") from None
    except (EOFError, zstd.ZstdError) as error:
        raise UserError(f"{path}: is damaged ({error}); move the file away") from None


def _open(path: Path) -> BinaryIO:
    if path.suffix == COMPRESSED:
        return cast("BinaryIO", zstd.open(path))
    return _open(_compressed(path)) if not path.exists() and _compressed(path).exists() else path.open("rb")


def _compressed(path: Path) -> Path:
    return path.with_name(path.name + COMPRESSED)


def versions() -> dict[str, str]:
    """Return the program and version that writes the log."""
    return {"wwwserve": version(), "python": platform.python_version()}


def _create(path: Path) -> int:
    return os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_EXCL, 0o600)


def _is_bounded(path: Path) -> bool:
    if path.suffix == COMPRESSED:
        return True
    with path.open("rb") as file:
        return file.read(len(BOUNDED)) == BOUNDED


def closed_files(path: Path) -> dict[Path, int]:
    """Return the renamed earlier files of `path` with their numbers. One that exists in both forms counts once."""
    files = {file for file in path.parent.glob(f"{path.stem}.*{path.suffix}*") if file.suffix in (path.suffix, COMPRESSED)}
    numbers = {old: old.name.split(".")[1] for old in files - set(map(_compressed, files))}
    return {old: int(number) for old, number in numbers.items() if number.isdecimal()}


def _refuse_lost_numbers(value: Any, line: Any) -> None:
    """Reject infinity and NaN: JSON would write null, and a replay would differ."""
    if isinstance(value, float) and not math.isfinite(value):
        raise ValueError(f"event log: a number must be finite, got {value} in {line!r:.200}")
    if isinstance(value, dict):
        value = list(value.values())
    if isinstance(value, (list, tuple)):
        for one in value:
            _refuse_lost_numbers(one, line)


def _locked(path: Path) -> int:
    lock = path.with_suffix(".lock")
    try:
        handle = os.open(lock, os.O_RDWR | os.O_CREAT, 0o600)
    except OSError:  # a read-only or full disk
        handle = os.open(lock if os.access(lock, os.R_OK) else path.parent, os.O_RDONLY)
    try:
        try:
            fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise
        except OSError:  # a file system without flock may have POSIX locks
            fcntl.lockf(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError, PermissionError:
        os.close(handle)
        raise UserError(
            f"{path}: another node writes here; give each node a separate data_dir, such as data_dir=.live_bridge/b"
        ) from None
    except OSError as error:
        advice = "run only one node in it, or set data_dir to a folder on a local disk"
        _LOG.warning("%s: cannot lock this folder (%s); %s", path.parent, error.strerror, advice)
    return handle
