"""Folders for results that are named by the time: two programs that start in the same second get two folders."""

from datetime import datetime
from itertools import count
from pathlib import Path


def new_folder(folder: str | Path, suffix: str = "") -> Path:
    """Make a folder that nobody has, in `folder`: the time and `suffix` name it, and a number where that name is taken."""
    name = f"{datetime.now():%Y-%m-%d_%H-%M-%S}{suffix}"
    for number in count(1):
        path = Path(folder) / (name if number == 1 else f"{name}_{number}")
        try:
            path.mkdir(parents=True)
        except FileExistsError:
            continue
        return path
    raise AssertionError
