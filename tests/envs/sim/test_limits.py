"""The simulator's tables follow the scenario, a full one warns, and what does not fit in memory is refused."""

import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest

import wwwserve
from wwwserve.envs import memory


def played(compiled: bool = True, **changes) -> wwwserve.BatchedMarket:
    env, terms = replace(wwwserve.scenario("tiny"), **changes), replace(wwwserve.terms("paper"), duel_rate=1)
    batch = wwwserve.BatchedMarket(
        env, terms, wwwserve.profiles(env.profile_names), record=True, autoreset=False, compiled=compiled
    )
    for _ in range(batch.steps_per_episode):
        batch.step(np.full((1, 3, 3), 4) * batch.masks.reshape(1, 3, 3, 5)[..., 4])
    return batch


def test_tables_that_are_sized_by_the_demand_give_the_results_of_ample_ones() -> None:
    sized = played(request_slots=8, duel_slots=1, max_requests=None, max_duels=None)
    assert np.array_equal(sized.outcomes(), played(max_requests=9000, max_duels=9000).outcomes())


@pytest.mark.parametrize("compiled", [True, False])
@pytest.mark.parametrize("key", ["max_requests", "max_duels"])
def test_a_full_table_warns_once_and_names_its_setting(key: str, compiled: bool) -> None:
    with pytest.warns(RuntimeWarning, match=key) as warned:
        played(compiled, **{key: 8})
    assert len(warned) == 1


@pytest.mark.long
def test_a_state_that_was_saved_with_fixed_tables_is_restored() -> None:
    fixed, sized = wwwserve.market_v0.parallel_env(), wwwserve.market_v0.parallel_env(fixed_tables=False)
    assert len(fixed.batch.world.request) < len(sized.batch.world.request)
    fixed.reset(seed=1)
    sized.restore(fixed.save())
    for env in (fixed, sized):
        env.step(dict.fromkeys(env.agents, (4, 2, 4)))
    assert np.array_equal(fixed.state(), sized.state())


def test_a_batch_that_cannot_fit_is_refused() -> None:
    with pytest.raises(wwwserve.ConfigError, match="networks=1000000000 needs"):
        wwwserve.Simulation(env=wwwserve.scenario("tiny"), market=wwwserve.terms("wwwserve")).batch(networks=10**9)


@pytest.mark.parametrize(("line", "file"), [("0::/job/a", "job/memory.max"), ("4:memory:/job/a", "memory/memory.limit_in_bytes")])
def test_the_limit_of_an_enclosing_cgroup_counts(tmp_path: Path, line: str, file: str) -> None:
    for name, text in {"proc/self/cgroup": line, f"sys/fs/cgroup/{file}": "4096", "sys/fs/cgroup/job/a/memory.max": "max"}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{text}\n")
    assert memory.limit_bytes(tmp_path) == 4096


def test_memory_is_not_limited_where_the_platform_reports_no_limits() -> None:
    as_on_windows = "import os, sys; sys.modules['resource'] = None; del os.sysconf"
    program = f"{as_on_windows}; from wwwserve.envs import env, memory; memory.require('networks', 1000, 1e12)"
    subprocess.run([sys.executable, "-c", program], check=True)
