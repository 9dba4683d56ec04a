"""Finds the git commit of the code."""

import subprocess
from importlib.metadata import distributions
from pathlib import Path
from typing import NamedTuple

from wwwserve.packages import origin

ROOT = Path(__file__).resolve().parent.parent


class Source(NamedTuple):
    """The commit of the code, and whether files differ from it."""

    commit: str | None  # None when the code neither lies in its own git repository nor was installed from one
    dirty: bool


def source(root: Path = ROOT) -> Source:
    """Return the commit of the code in `root`, and whether files differ from it."""
    top = _git(root, "rev-parse", "--show-toplevel")
    if top is None or Path(top).resolve() != root.resolve():
        return Source(_installed_commit(root), dirty=False)
    commit = _git(root, "rev-parse", "--verify", "--quiet", "HEAD")
    return Source(commit or None, dirty=bool(_git(root, "status", "--porcelain", "--untracked-files=no")))


def _installed_commit(root: Path) -> str | None:
    """Return the commit of `pip install git+URL`, from the metadata beside the package."""
    beside = distributions(name="wwwserve", path=[str(root.parent)])
    return next((origin(one).get("vcs_info", {}).get("commit_id") for one in beside), None)


def _git(root: Path, *words: str) -> str | None:
    try:
        done = subprocess.run(["git", "-C", str(root), *words], capture_output=True, text=True, check=False, timeout=30)
    except FileNotFoundError, subprocess.TimeoutExpired:  # no git here: then there is no commit to name
        return None
    return done.stdout.strip() if done.returncode == 0 else None
