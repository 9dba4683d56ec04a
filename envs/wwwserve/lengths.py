"""Request lengths as quantile tables: the files of the folder `lengths`, which tests check."""

from functools import cache
from importlib import resources

import numpy as np

FOLDER = resources.files("wwwserve.envs") / "lengths"


def names() -> list[str]:
    """List the tables that `load` knows, in alphabetical order."""
    return sorted(entry.name[:-4] for entry in FOLDER.iterdir() if entry.name.endswith(".csv"))


def load(name: str) -> np.ndarray:
    """Read the length table `name` ("chat", "code", "reasoning", "summary").

    returns   (rows, 3) float64: p (share of requests, from 0 to 1, rising), prompt tokens, output tokens (quantiles, >= 1)
    """
    return _read(name).copy()


@cache
def _read(name: str) -> np.ndarray:
    lines = (FOLDER / f"{name}.csv").read_text(encoding="utf-8").splitlines()
    _header, *rows = (line for line in lines if not line.startswith("#"))
    return np.loadtxt(rows, delimiter=",")
