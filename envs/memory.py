"""Refuses work that needs more memory than the process may use."""

import errno
import math
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from wwwserve.conf import ConfigError

_SMALLER_EPISODES = "use fewer providers (env.providers) or shorter episodes (env.horizon_s), or raise the limit"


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


def free_bytes() -> tuple[float, float]:
    """Return the memory and the address space that the limits leave beside what this process has taken."""
    try:
        import resource

        mapped, resident, of_files = map(int, Path("/proc/self/statm").read_text(encoding="utf-8").split()[:3])
    except ImportError, OSError:  # not Linux
        return limit_bytes(), math.inf
    page, address_limit = resource.getpagesize(), resource.getrlimit(resource.RLIMIT_AS)[0]
    addresses = max(address_limit - page * mapped, 0) if address_limit > 0 else math.inf
    return min(max(limit_bytes() - page * (resident - of_files), 0), addresses), addresses


def require(key: str, count: int | None, each_bytes: float, fixed_bytes: float = 0.0, *, reserved_bytes: float = 0.0) -> None:
    """Raise ConfigError, naming the setting `key`, when `count` items do not fit. Without a count, `key` names one item.

    reserved_bytes   address space of an item, which `ulimit -v` counts even where it is never written
    """
    memory, addresses = free_bytes()
    subject = key if count is None else f"{key}={count}"
    for each, free, what in (each_bytes, memory, "memory"), (reserved_bytes, addresses, "address space (ulimit -v)"):
        needed = fixed_bytes + (count or 1) * each
        if each and needed > free:
            fitting = int((free - fixed_bytes) // each)
            fewer = f"lower it to {fitting} or less, or " if fitting > 1 else ""
            raise ConfigError(
                f"{subject} needs about {needed / 1e9:,.2f} GB of {what}, and this process has {free / 1e9:,.2f} GB left; "
                f"{fewer}{_SMALLER_EPISODES}"
            )


@contextmanager
def refusing(key: str, count: int) -> Iterator[None]:
    """Turn an allocation that fails in spite of the estimates into a ConfigError that names the setting `key`."""
    try:
        yield
    except (MemoryError, OSError) as error:
        if isinstance(error, OSError) and error.errno != errno.ENOMEM:
            raise
        fewer = "lower it, or " if count > 1 else ""
        limit = f"the {limit_bytes() / 1e9:,.2f} GB that this process may use"
        raise ConfigError(f"{key}={count} needs more memory than {limit}; {fewer}{_SMALLER_EPISODES}") from error
