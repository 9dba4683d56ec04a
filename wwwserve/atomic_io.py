"""Atomic file writes: a file appears complete or not at all, even if the process is killed.

A writer locks its temporary file. The lock ends with the process, so `remove_leftovers` can tell what a killed one has left.
"""

import errno
import json
import os
import re
import shutil
import stat
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, BinaryIO

try:
    import fcntl

    _IS_POSIX = True
except ImportError:
    _IS_POSIX = False

_NO_ROOM = errno.ENOSPC, errno.EDQUOT, errno.EFBIG
_TEMPORARY = re.compile(r"\.(.+)\.[0-9a-f]{16}")
_ABANDONED_S = 86_400.0
"""Without locks, a temporary file of this age counts as left over."""


class DiskFullError(OSError):
    """A file does not fit on its disk, or within a quota."""

    def __str__(self) -> str:
        return f"{self.filename}: cannot be written ({self.strerror}); make room on its disk"


@contextmanager
def naming_full_disk(path: Path) -> Iterator[None]:
    """Turn a write that finds no room into a DiskFullError. The system names no file then, so `path` says what is written."""
    try:
        yield
    except OSError as error:
        if isinstance(error, DiskFullError) or error.errno not in _NO_ROOM:
            raise
        raise DiskFullError(error.errno, error.strerror, error.filename or str(path)) from error


def _lock(handle: int, *, wait: bool) -> bool:
    """Return False if the file system has no locks. Raise BlockingIOError if the file is locked, unless `wait` is set."""
    if not _IS_POSIX:
        return False
    try:
        fcntl.flock(handle, fcntl.LOCK_EX if wait else fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        raise
    except OSError:
        return False
    return True


def remove_leftovers(folder: Path, name: str | None = None) -> None:
    """Delete the temporary files and folders that killed processes have left for the file `name`, or for any. Raises nothing."""
    with suppress(OSError), os.scandir(folder) as entries:
        for entry in entries:
            match = _TEMPORARY.fullmatch(entry.name)
            if match and name in (None, match[1]) and entry.is_file(follow_symlinks=False):
                with suppress(OSError), Path(entry).open("rb") as file:
                    if _lock(file.fileno(), wait=False) or time.time() - entry.stat().st_mtime > _ABANDONED_S:
                        shutil.rmtree(f"{entry.path}.d", ignore_errors=True)
                        Path(entry).unlink()


@contextmanager
def temporary_file(path: Path, mode: int = 0o600) -> Iterator[BinaryIO]:
    """Open a new hidden file beside `path`, and delete it afterwards unless it was renamed. `mode` is before the umask."""
    remove_leftovers(path.parent, path.name)
    while True:
        temporary = path.with_name(f".{path.name}.{os.urandom(8).hex()}")  # hosts that share a folder may have equal process ids
        try:
            with open(temporary, "wb", opener=partial(os.open, mode=mode)) as file:
                _lock(file.fileno(), wait=True)
                if temporary.exists():  # before the lock, another process can take it for a leftover
                    yield file
                    return
        finally:
            with suppress(OSError):
                temporary.unlink()


@contextmanager
def temporary_folder(path: Path) -> Iterator[Path]:
    """Make a private hidden folder beside `path`, and delete it afterwards."""
    with temporary_file(path) as lock:
        folder = Path(f"{lock.name}.d")
        folder.mkdir(0o700)
        try:
            yield folder
        finally:
            shutil.rmtree(folder, ignore_errors=True)


def replace_file(path: Path, content: bytes | Iterable[bytes], *, mode: int = 0o666, like: os.stat_result | None = None) -> None:
    """Write a temporary file beside `path`, sync it, and rename it to `path`.

    mode   before the umask
    like   a file whose mode it gets instead, and whose owner where that is allowed
    """
    with naming_full_disk(path), temporary_file(path, mode) as file:
        if like:
            os.fchmod(file.fileno(), stat.S_IMODE(like.st_mode))
            with suppress(PermissionError):
                os.fchown(file.fileno(), like.st_uid, like.st_gid)
        file.writelines([content] if isinstance(content, bytes) else content)
        file.flush()
        os.fsync(file.fileno())
        if not _IS_POSIX:  # Windows renames no open file
            file.close()
        os.replace(file.name, path)


def write_whole(path: Path, content: bytes | Iterable[bytes]) -> None:
    """Make the folder if there is none, and replace the file. A node must not do that: its data folder may be an absent mount."""
    path.parent.mkdir(parents=True, exist_ok=True)
    replace_file(path, content)


def write_results(path: Path, content: Mapping[str, Any]) -> None:
    """Write plain values as JSON that people can read and compare: a list of plain values stands on one line."""
    text = json.dumps(content, indent=1, allow_nan=False)
    text = re.sub(r"\[\n\s*([^\[\]{}]*?)\n\s*\]", lambda match: "[" + re.sub(r"\n\s*", " ", match[1]) + "]", text)
    write_whole(path, f"{text}\n".encode())
