"""Speed and memory of the environment: `python -m benchmarks.simulator [--quick] [--json PATH]`.

The market is that of v4, and the scenario the default one with 8 providers. The peer is PettingZoo's own `simple_spread_v4`
(package mpe2) with as many agents, stepped in the same run.
"""

import argparse
import sys
import tempfile
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import numpy as np

from benchmarks.measure import Rate, child, command_line, rate, ratios, report, resident_bytes, show, spread
from wwwserve.envs import config_files
from wwwserve.envs.batch import BatchedMarket
from wwwserve.envs.env import env, parallel_env
from wwwserve.envs.scenario import Scenario
from wwwserve.envs.spaces import noop_where_masked
from wwwserve.market.jit import COMPILED
from wwwserve.packages import explained

TYPICAL, BUSY = np.array((4, 1, 4, 2)), np.array((4, 4, 3, 2))
"""Levels of accept, forward, commit and price, where the mask allows them."""
AGENTS, NETWORKS, MEMORY_NETWORKS = 8, 64, 128
PEER, ONE_THREAD, TWO_THREADS = "simple_spread_v4", "BatchedMarket", "BatchedMarket, 2 threads"
Step = Callable[[], int]
"""Steps an environment once, resets it at the end of an episode, and returns the agent-steps."""


def default_scenario() -> Scenario:
    scenario = config_files.scenario("waves")
    return replace(scenario, min_providers=None, providers=[replace(scenario.providers[0], count=AGENTS)])


def batched(scenario: Scenario, networks: int, levels: np.ndarray = TYPICAL, threads: int = 1) -> Step:
    """Step networks that are at different times of their episodes, as in training."""
    terms, profiles = config_files.terms("open"), config_files.profiles()
    batch = BatchedMarket(scenario, terms, profiles, networks=networks, seed=1, stagger=True, threads=threads)
    wanted = np.tile(levels[: len(batch.action_names)], (batch.networks * batch.providers, 1))

    def step() -> int:
        batch.step(noop_where_masked(wanted, batch.masks.reshape(len(wanted), -1)))
        return len(wanted)

    return step


def parallel(environment: Any, action: object) -> Step:
    environment.reset(seed=0)

    def step() -> int:
        if not environment.agents:
            environment.reset()
        return len(environment.step(dict.fromkeys(environment.agents, action))[0])

    return step


def by_turns(environment: Any, action: object) -> Step:
    environment.reset(seed=0)

    def step() -> int:
        if environment.last()[3]:
            environment.reset()
        environment.step(action)
        return 1

    return step


def speeds(repeats: int, seconds: float) -> dict[str, Any]:
    """Measure all interfaces in turn, so that noise affects all alike; the first round warms up."""
    from mpe2 import simple_spread_v4

    scenario = default_scenario()
    steps = {
        ONE_THREAD: batched(scenario, NETWORKS),
        TWO_THREADS: batched(scenario, NETWORKS, threads=2),
        "ParallelEnv": parallel(parallel_env(scenario, market="open", mask="info"), TYPICAL),
        "AEC": by_turns(env(scenario, market="open", mask="info"), TYPICAL),
        PEER: parallel(simple_spread_v4.parallel_env(N=AGENTS, max_cycles=1_000), 1),
    }
    rounds = [{name: rate(step, seconds) for name, step in steps.items()} for _ in range(1 + repeats)][1:]
    wall, cpu = ({name: [getattr(one[name], clock) for one in rounds] for name in steps} for clock in Rate._fields)
    figures = {name: (spread(wall[name]), spread(cpu[name]), ratios(cpu[name], cpu[PEER])) for name in steps}
    rows = [(name, per_s.text(), per_cpu_s.text(), gain.text(".1f")) for name, (per_s, per_cpu_s, gain) in figures.items()]
    show("Agent-steps, median (range)", ("interface", "per second", "per CPU second", f"over {PEER}"), rows)
    threads = ratios(wall[TWO_THREADS], wall[ONE_THREAD])
    print(f"two threads over one: {threads.text('.2f')}")
    return {"interfaces": figures, "2 over 1 threads, speed": threads}


def in_new_processes() -> dict[str, float]:
    """Measure the memory of a network, and the time to a first step with and without compiled rules in the cache."""
    part = [sys.executable, "-m", "benchmarks.simulator", "--part"]
    with tempfile.TemporaryDirectory() as empty:
        cold, warm = (child([*part, "first"], NUMBA_CACHE_DIR=empty) for _ in range(2))
    memory_mb = float(child([*part, "memory"]).out) / 1e6
    print(f"memory of a network after two episodes: {memory_mb:.2f} MB resident")
    print(f"to the first step: {cold.cpu_s:.1f} CPU seconds with compilation, {warm.cpu_s:.1f} without")
    return {"memory_mb": memory_mb, "cold_cpu_s": cold.cpu_s, "warm_cpu_s": warm.cpu_s}


def network_bytes() -> float:
    scenario, before = default_scenario(), resident_bytes("VmRSS")
    step = batched(scenario, MEMORY_NETWORKS, BUSY)
    for _ in range(2 * scenario.steps):
        step()
    return (resident_bytes("VmRSS") - before) / MEMORY_NETWORKS


def main() -> None:
    parser = command_line("simulator", __doc__, "fewer and shorter repeats")
    parser.add_argument("--part", choices=("first", "memory"), help=argparse.SUPPRESS)
    args = parser.parse_args()
    if not COMPILED:
        parser.exit(1, f"{parser.prog}: needs compiled rules; unset RULES\n")
    batched(default_scenario(), 1)()
    if args.part == "memory":
        print(network_bytes())
    elif not args.part:
        report("simulator", (speeds(3, 1.0) if args.quick else speeds(9, 3.0)) | in_new_processes(), args.json)


if __name__ == "__main__":
    with explained("benchmarks.simulator"):
        main()
