"""Files in the data folder that must survive a crash whole."""

import os
from pathlib import Path

from live_bridge.errors import UserError


class WriteError(UserError, OSError):
    """A file in the data folder cannot be written."""


def write_private(path: Path, text: str) -> None:
    """Replace a file atomically and durably; only its owner can read it. Raises WriteError."""
    part = path.with_name(f"{path.name}.next")
    try:
        with os.fdopen(os.open(part, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "w", encoding="utf-8") as file:
            file.write(text)
            file.flush()
            os.fsync(file.fileno())
        part.replace(path)
    except OSError as error:
        raise WriteError(f"{path}: cannot be written: {error.strerror}; make room on its disk, or check its permissions") from None
