"""How fast each core of the host is: on a shared host it changes within seconds, and the engine on it with it.

`python -m benchmarks.live.pace CORE FILE` appends a line every half second until the process that has started it ends: the time
(s since 1970), the processor time (s) of a product as in the decoding of a small batch, which is bound by memory, and the seconds
for which the engine has run and has waited for its core, which it shares with the nodes and the load.
"""

import asyncio
import json
import os
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from live_bridge.tools.scenario import simulate
from wwwserve.agents.atomic_io import write_whole
from wwwserve.agents.evaluation.metrics import measure

EVERY_S = 0.5
WINDOW_S = 4.0
"""Samples that are averaged: a single one is off by some percent."""
BATCH, HIDDEN, INNER, LAYERS = 8, 512, 1400, 7


@asynccontextmanager
async def measured(cores: int, folder: Path) -> AsyncIterator[list[Path]]:
    """Measure the cores 0, 1, ... until the context ends; gives a file each."""
    files = [folder / f"pace-{core}.txt" for core in range(cores)]
    environment = os.environ | {"OPENBLAS_NUM_THREADS": "1", "OMP_NUM_THREADS": "1"}
    words = (sys.executable, "-m", "benchmarks.live.pace")
    started = [
        await asyncio.create_subprocess_exec(*words, str(core), str(file), env=environment) for core, file in enumerate(files)
    ]
    try:
        yield files
    finally:
        for process in started:
            if process.returncode is None:  # Ctrl-C in a terminal ends them, too
                process.terminate()
                await process.wait()


def sample(core: int, file: Path) -> None:
    """Append samples of a core to a file."""
    os.sched_setaffinity(0, {core})
    chance = np.random.default_rng(0)
    batch = chance.random((BATCH, HIDDEN), np.float32)
    weights = [chance.random((HIDDEN, INNER), np.float32) for _ in range(LAYERS)]
    parent, pids = os.getppid(), subprocess.check_output(["pgrep", "^VLLM::EngineCor"], text=True).split()
    [schedule] = [Path(f"/proc/{pid}/schedstat") for pid in pids if os.sched_getaffinity(int(pid)) == {core}]
    with file.open("a", encoding="ascii") as samples:
        while os.getppid() == parent:
            begun_s = time.thread_time()
            for layer in weights:
                batch @ layer
            took_s, (ran_ns, waited_ns, _) = time.thread_time() - begun_s, map(int, schedule.read_text().split())
            samples.write(f"{time.time():.3f} {took_s:.6f} {ran_ns / 1e9:.4f} {waited_ns / 1e9:.4f}\n")
            samples.flush()
            time.sleep(EVERY_S)


def during(
    files: Sequence[Path], calibrated_s: Sequence[Sequence[float]], begun_s: float, steps: int, step_s: float
) -> NDArray[np.float64]:
    """Return how long an iteration took in each step of an episode, over its median while the engines were calibrated.

    The median, since a profile is fitted by absolute errors, which ignore a short slow spell.

    files         of `measured`
    calibrated_s  when the run began and ended by which each engine's profile was fitted, s since 1970
    begun_s       start of the episode, likewise
    returns       (steps, cores)
    errors        ValueError without a sample in a step, or in the calibration
    """
    middles = begun_s + step_s * (np.arange(steps) + 0.5)
    usual_s = [np.median(_means(file, np.arange(a, b, step_s))) for file, (a, b) in zip(files, calibrated_s, strict=True)]
    return np.stack([_means(file, middles) / took_s for file, took_s in zip(files, usual_s, strict=True)], axis=1)


def _means(file: Path, middles_s: Iterable[float]) -> NDArray[np.float64]:
    """Return how long the product takes around each time, if it waits for the core as much as the engine does."""
    rows = np.loadtxt(file, ndmin=2)
    inside = [rows[np.abs(rows[:, 0] - middle_s) <= 0.5 * WINDOW_S] for middle_s in middles_s]
    if not all(len(samples) for samples in inside):
        raise ValueError(f"{file}: has no sample of a part of the time; measure and play on the same host, without a pause")
    growths = [(samples[:, 1].mean(), *(samples[-1, 2:] - samples[0, 2:])) for samples in inside]
    return np.array([took_s * (1.0 + waited_s / max(ran_s, EVERY_S)) for took_s, ran_s, waited_s in growths])


def simulate_at(paces: NDArray[np.float64], words: Sequence[str], file: Path) -> dict[str, float]:
    """Play an episode in the simulator with engines at this pace; returns the mean metrics of its replays.

    paces   of `during`
    words   overrides for `wwwserve record`, with one policy
    file    takes the paces
    """
    write_whole(file, json.dumps(paces.tolist()).encode())
    episode = simulate([*words, f"pace={file}"])
    (replays,) = episode.played.values()
    found = [measure(replay.rows, horizon_s=episode.horizon_s) for replay in replays]
    return {name: float(np.mean([metrics[name] for metrics in found])) for name in found[0]}


if __name__ == "__main__":
    sample(int(sys.argv[1]), Path(sys.argv[2]))
