"""Files for the output of engines and their commands: private, continued across restarts, and bounded."""

import os
import re
import time
from contextlib import suppress
from pathlib import Path
from typing import IO

MAX_BYTES, KEPT_BYTES = 16 << 20, 4 << 20
"""A log above the first size is cut to its last bytes of the second."""
_TAIL_BYTES = 8192
_EXCEPTION = re.compile(r"\b\w*(?:Error|Exception): .{1,600}")
_RUN_MARK = re.compile(r"--- [0-9-]{10} [0-9:]{8} ---\n")


def open_log(path: Path) -> IO[bytes]:
    """Open a log for one more run, after a line with the time. Output may hold secrets, so only the owner can read it."""
    path.parent.mkdir(parents=True, exist_ok=True)
    file = os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600), "ab", buffering=0)
    with suppress(OSError):  # not every file system has modes
        os.fchmod(file.fileno(), 0o600)
    with suppress(OSError):  # a full disk must not keep an engine from starting
        file.write(time.strftime("--- %Y-%m-%d %H:%M:%S ---\n").encode())
    return file


def is_too_large(path: Path) -> bool:
    try:
        return path.stat().st_size > MAX_BYTES
    except OSError:
        return False


def trim(path: Path) -> None:
    """Cut a log in place, as logrotate's copytruncate does: a process goes on appending to it."""
    with suppress(OSError), path.open("a+b") as file:
        kept = _read_end(file, KEPT_BYTES)
        file.truncate(0)
        file.write(kept)


def last_lines(log: Path, lines: int) -> str:
    """Return the last lines of the latest run."""
    return "\n".join(_latest_run(log, _TAIL_BYTES)[-lines:])


def first_error(log: Path) -> str:
    """Return the first exception of the latest run, if any: vLLM prints the cause of a failed start above several tracebacks."""
    errors = (_EXCEPTION.search(line) for line in _latest_run(log, 32 * _TAIL_BYTES) if "WARNING" not in line)
    return next((error[0] for error in errors if error), "")


def _latest_run(log: Path, size: int) -> list[str]:
    try:
        with log.open("rb") as file:
            text = _read_end(file, size).decode(errors="replace")
    except FileNotFoundError:
        return [f"({log} is not there)"]
    return _RUN_MARK.split(text)[-1].strip().splitlines()


def _read_end(file: IO[bytes], size: int) -> bytes:
    file.seek(max(file.seek(0, os.SEEK_END) - size, 0))
    return file.read(size)
