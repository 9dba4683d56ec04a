"""Finds shipped files by the paths that they had in earlier releases."""

import os
import re
from pathlib import Path

_ENVS = r"(.*/(?:envs/wwwserve|wwwserve/envs))"
_CONF = r"(.*/(?:conf|wwwserve/configs))"
_MOVES = (
    (rf"{_ENVS}/demand", "demand/data/days"),
    (rf"{_ENVS}/traces", "demand/data/traces"),
    (rf"{_ENVS}/lengths", "demand/data/lengths"),
    (rf"{_CONF}/market/legacy", "market"),
    (rf"{_CONF}/market", "market/legacy"),
    *((rf"{_CONF}/env", f"env/{folder}") for folder in ("attacks", "legacy", "mixtures", "paper")),
)
"""A former folder, in a checkout or an installed wheel, and the present one below the same root."""


def follow_move(path: Path) -> Path:
    """Return the present path of a shipped file that has moved. Any other path is returned unchanged."""
    if os.access(path, os.F_OK):
        return path
    folder = Path(os.path.realpath(path.parent)).as_posix()
    moved = (Path(match[1], present, path.name) for former, present in _MOVES if (match := re.fullmatch(former, folder)))
    return next(filter(os.path.isfile, moved), path)
