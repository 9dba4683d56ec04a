"""Threads and workers follow the CPUs of a job, on a machine that has 64."""

import os

import pytest

from wwwserve.agents.cpus import available_cpus


@pytest.fixture(autouse=True)
def large_machine(monkeypatch):
    monkeypatch.setattr(os, "process_cpu_count", lambda: 64)
    for name in ("SLURM_CPUS_PER_TASK", "SLURM_CPUS_ON_NODE"):
        monkeypatch.delenv(name, raising=False)


def test_affinity_and_slurm_limit_the_cpus(tmp_path, monkeypatch):
    assert available_cpus(tmp_path) == 64
    monkeypatch.setattr(os, "process_cpu_count", lambda: 16)
    assert available_cpus(tmp_path) == 16
    monkeypatch.setenv("SLURM_CPUS_ON_NODE", "8")
    assert available_cpus(tmp_path) == 8
    monkeypatch.setenv("SLURM_CPUS_PER_TASK", "4")
    assert available_cpus(tmp_path) == 4


@pytest.mark.parametrize(
    ("line", "files", "cpus"),
    [
        ("0::/job/step", {"job/cpu.max": "250000 100000", "job/step/cpu.max": "max 100000"}, 3),
        ("3:cpu,cpuacct:/docker/a", {"cpu/cpu.cfs_quota_us": "50000", "cpu/cpu.cfs_period_us": "100000"}, 1),
        ("3:cpu:/", {"cpu/cpu.cfs_quota_us": "-1", "cpu/cpu.cfs_period_us": "100000"}, 64),
    ],
)
def test_a_cgroup_quota_limits_the_cpus(tmp_path, line, files, cpus):
    texts = {"proc/self/cgroup": line} | {f"sys/fs/cgroup/{name}": text for name, text in files.items()}
    for name, text in texts.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{text}\n")
    assert available_cpus(tmp_path) == cpus
