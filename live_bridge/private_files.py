"""Files in the data folder that must survive a crash whole, and that only their owner may read."""

import os
import stat
from contextlib import suppress
from pathlib import Path

from live_bridge.errors import UserError
from wwwserve.atomic_io import replace_file


class WriteError(UserError, OSError):
    """A file in the data folder cannot be written."""


def is_opened_by_mount(path: Path) -> bool:
    """Return whether a file is as Kubernetes' fsGroup leaves it: open to this process's group alone, in a setgid folder of it."""
    file, folder = path.stat(), path.parent.stat()
    is_own_group = file.st_gid == folder.st_gid and file.st_gid in {os.getegid(), *os.getgroups()}
    return is_own_group and bool(folder.st_mode & stat.S_ISGID) and not file.st_mode & stat.S_IRWXO


def restore_private_modes(folder: Path) -> None:
    """Undo fsGroup in a data folder, where possible. It adds 0660 to each mode, so the private files now have exactly that."""
    for path in (*folder.glob("*"), *folder.glob("messages/*")):
        with suppress(OSError):
            if path.lstat().st_mode == stat.S_IFREG | 0o660:
                path.chmod(0o600)


def write_private(path: Path, text: str) -> None:
    """Replace a file atomically and durably; only its owner can read it. Raises WriteError."""
    try:
        replace_file(path, text.encode(), mode=0o600)
    except OSError as error:
        raise WriteError(f"{path}: cannot be written: {error.strerror}; make room on its disk, or check its permissions") from None
