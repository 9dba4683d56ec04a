"""Refuses work that needs more memory than the process may use."""

import os
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from wwwserve.conf import ConfigError


def cgroup_folders(controller: str, root: Path) -> Iterator[Path]:
    """Yield the folders of this process's cgroup and of all that enclose it."""
    groups = root / "proc/self/cgroup"
    for line in groups.read_text(encoding="utf-8").splitlines() if groups.exists() else ():
        _, controllers, path = line.split(":", 2)
        if not controllers or controller in controllers.split(","):
            mount = root / "sys/fs/cgroup" / (controller if controllers else "")
            group = Path(path.lstrip("/"))
            yield from (mount / folder for folder in (group, *group.parents))


def limit_bytes(root: Path = Path("/")) -> int:
    """Return the least of the machine's memory, `ulimit -v`, and the cgroup limits of a container or a batch job."""
    try:
        import resource
    except ImportError:  # Windows, which has no os.sysconf either
        return sys.maxsize
    limits = [os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE"), resource.getrlimit(resource.RLIMIT_AS)[0]]
    for folder in cgroup_folders("memory", root):
        for name in ("memory.max", "memory.limit_in_bytes"):  # cgroup v2 and v1
            with suppress(OSError, ValueError):  # no limit at this level
                limits.append(int((folder / name).read_text(encoding="utf-8")))
    return min(limit for limit in limits if limit > 0)


def require(key: str, count: int, each_bytes: float, fixed_bytes: float = 0.0) -> None:
    """Raise ConfigError, naming the setting `key`, when `count` items do not fit."""
    needed, limit = fixed_bytes + count * each_bytes, limit_bytes()
    if needed > limit:
        fitting = int((limit - fixed_bytes) // each_bytes)
        fewer = f"lower it to {fitting} or less, or " if fitting > 1 else ""
        raise ConfigError(
            f"{key}={count} needs about {needed / 1e9:,.1f} GB of memory, and this process may use {limit / 1e9:,.1f} GB; "
            f"{fewer}use fewer providers or shorter episodes"
        )
