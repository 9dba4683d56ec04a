"""Runs `wwwserve plan` on generated request logs: for its time and memory, and for what `--train` gains."""

import json
import os
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import numpy as np

from benchmarks.study import FLEET_SCENARIOS
from wwwserve.agents.evaluation.episodes import play_episodes
from wwwserve.agents.policies.policy import load
from wwwserve.envs.config_files import Simulation, scenario, terms
from wwwserve.envs.demand import traces
from wwwserve.plan.history import DAY_S

FLEETS = (
    "00-chat-2-process",
    "02-summary-8-cloud",
    "06-chat-4-container",
    "08-summary-6-process",
    "13-code-6-process",
    "15-reasoning-4-cloud",
)
_REQUESTS_PER_DAY = 5_000_000 / 7
_HEADER = b"arrival_ms,prompt_tokens,output_tokens\n"
_EPISODES = 4
"""Of a fleet's scenario, one after the other, that make its history."""


def plan(source: str, output: Path, *flags: str) -> dict[str, Any]:
    """Return the plan's figures, and the time and memory of its process."""
    began_s = time.monotonic()
    command = [sys.executable, "-m", "wwwserve", "plan", source, "--output", str(output), *flags]
    _, status, usage = os.wait4(os.posix_spawn(sys.executable, command, os.environ), 0)
    if status:
        raise SystemExit(f"{' '.join(command)}: has failed")
    spent = {"wall_s": time.monotonic() - began_s, "cpu_s": usage.ru_utime + usage.ru_stime, "memory_gb": usage.ru_maxrss / 1e6}
    return spent | dict(json.loads((output / "plan.json").read_text(encoding="utf-8")))


def _csv(columns: list[np.ndarray]) -> bytes:
    """Format integers with leading zeros, which is many times faster than np.savetxt."""
    cells = []
    for column, end in zip(columns, b",,\n", strict=True):
        digits = column.astype(np.int64)[:, None] // 10 ** np.arange(len(str(int(column.max()))))[::-1] % 10
        cells += [(digits + ord("0")).astype(np.uint8), np.full((len(column), 1), end, np.uint8)]
    return np.hstack(cells).tobytes()


def _wave(days: float) -> Iterator[list[np.ndarray]]:
    """Yield arrivals in ms and lengths, for 10 minutes each."""
    rng, lengths = np.random.default_rng(0), traces.load("azure-conversation")[:, 1:]
    for begin_s in np.arange(0.0, days * DAY_S, 600.0):
        count = rng.poisson(_REQUESTS_PER_DAY * 600.0 / DAY_S * (1.0 + 0.8 * np.sin(2.0 * np.pi * begin_s / DAY_S)))
        yield [1e3 * (begin_s + np.sort(rng.uniform(0.0, 600.0, count))), *rng.choice(lengths, count).T]


def scale(folder: Path, days: float, suffix: str) -> dict[str, Any]:
    """Plan for 8 GPUs and a daily wave of 5 million requests a week."""
    log = folder / f"requests.{suffix}"
    with log.open("wb") as file:
        if suffix == "npy":
            np.save(file, np.concatenate([np.transpose(columns) / (1e3, 1.0, 1.0) for columns in _wave(days)]))
        else:
            file.write(_HEADER)
            file.writelines(map(_csv, _wave(days)))
    result = plan(str(log), folder / "plan", "--gpus", "8xl40s_qwen3_8b", "--slo-s", "30", "--start-s", "120")
    log.unlink()
    return result


def train(folder: Path, name: str, seconds: float) -> dict[str, Any]:
    """Plan with `--train` for a fleet of benchmarks/fleets that has one kind of requests."""
    env = scenario(str(FLEET_SCENARIOS / f"{name}.yaml"))
    market = Simulation(env=env, market=terms("elastic")).batch(networks=_EPISODES, record=True, autoreset=False)
    play_episodes(market, load("always_on"))
    rows, log = market.outcomes(), folder / f"{name}.csv"
    columns = [1e3 * (rows["arrival_s"] + env.horizon_s * rows["network"]), rows["prompt_tokens"], rows["output_tokens"]]
    log.write_bytes(_HEADER + _csv(columns))
    [kind] = env.workloads.values()
    flags = [f"--gpus={group.count}x{group.profiles[0]}" for group in env.providers]
    flags += [f"--{key.replace('_', '-')}={value}" for key in ("slo_s", "ttft_s", "tpot_s") if (value := getattr(kind, key))]
    return plan(str(log), folder / name, *flags, f"--start-s={np.mean(env.providers[0].start_s or 47.0)}", f"--train={seconds}")
