"""Lets the writes to one file fail."""

import errno
import os
from pathlib import Path
from unittest.mock import patch


def unwritable(path: Path):
    """Return a context in which one file cannot be replaced, as on a full disk."""
    replace = os.replace

    def replace_others(source, target):
        if Path(target) == path:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        replace(source, target)

    return patch("os.replace", replace_others)
