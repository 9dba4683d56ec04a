"""Counts the CPUs that this process may use. In a container or a batch job, the machine has more."""

import math
import os
from contextlib import suppress
from pathlib import Path

from wwwserve.envs.memory import cgroup_folders


def available_cpus(root: Path = Path("/")) -> int:
    """Return the least of the CPU affinity, the cgroup quotas, and Slurm's allocation, which a cluster need not enforce."""
    limits = [os.process_cpu_count() or 1]
    allocated = [os.environ.get(name, "") for name in ("SLURM_CPUS_PER_TASK", "SLURM_CPUS_ON_NODE")]
    limits += [int(count) for count in allocated if count.isdecimal()]
    for folder in cgroup_folders("cpu", root):
        for names in (["cpu.max"], ["cpu.cfs_quota_us", "cpu.cfs_period_us"]):  # cgroup v2 and v1
            with suppress(OSError, ValueError):  # no quota at this level
                quota, period = " ".join((folder / name).read_text(encoding="utf-8") for name in names).split()
                limits.append(math.ceil(int(quota) / int(period)))
    return min(limit for limit in limits if limit > 0)
