"""Atomic file writes: a file appears complete or not at all, even if the process is killed."""

import errno
import json
import os
import re
import stat
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any

_NO_ROOM = errno.ENOSPC, errno.EDQUOT, errno.EFBIG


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


def replace_file(path: Path, content: bytes | Iterable[bytes], *, mode: int = 0o666, like: os.stat_result | None = None) -> None:
    """Write a temporary file beside `path`, sync it, and rename it to `path`.

    mode   before the umask
    like   a file whose mode it gets instead, and whose owner where that is allowed
    """
    temporary = path.with_name(f".{path.name}.{os.urandom(8).hex()}")  # hosts that share a folder may have equal process ids
    try:
        with naming_full_disk(path), open(temporary, "wb", opener=partial(os.open, mode=mode)) as file:
            if like:
                os.fchmod(file.fileno(), stat.S_IMODE(like.st_mode))
                with suppress(PermissionError):
                    os.fchown(file.fileno(), like.st_uid, like.st_gid)
            file.writelines([content] if isinstance(content, bytes) else content)
            file.flush()
            os.fsync(file.fileno())
        os.replace(temporary, path)
    finally:
        with suppress(OSError):  # it is gone, unless the write has failed
            temporary.unlink()


def write_whole(path: Path, content: bytes | Iterable[bytes]) -> None:
    """Make the folder if there is none, and replace the file. A node must not do that: its data folder may be an absent mount."""
    path.parent.mkdir(parents=True, exist_ok=True)
    replace_file(path, content)


def write_results(path: Path, content: Mapping[str, Any]) -> None:
    """Write plain values as JSON that people can read and compare: a list of plain values stands on one line."""
    text = json.dumps(content, indent=1, allow_nan=False)
    text = re.sub(r"\[\n\s*([^\[\]{}]*?)\n\s*\]", lambda match: "[" + re.sub(r"\n\s*", " ", match[1]) + "]", text)
    write_whole(path, f"{text}\n".encode())
