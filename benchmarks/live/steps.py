"""The steps of the experiment. Each runs a command that users have, keeps its log, and is skipped if its result exists."""

import asyncio
import json
import sys
import time
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

import yaml

from benchmarks.live import engines
from benchmarks.live.summary import BASELINE, LEARNED, Run, run_of
from benchmarks.live.world import DECISION_S
from benchmarks.measure import ROOT
from live_bridge.http.client import HttpClient
from wwwserve.agents.atomic_io import write_whole
from wwwserve.envs.config_files import scenario

CALIBRATE = (
    *("-m", "live_bridge", "calibrate", f"--max-num-seqs={engines.PLACES}"),
    *("--mean-prompt=90", "--mean-output=175", "--load=0.5", "--loaded-s=90", "--held-out-s=30"),
)
"""Lengths and batches like those of the runs, since the fit is most exact for the traffic that it has seen."""
TRAINING = (
    *("market=elastic", "agents=ppo", "agents.peer_weight=0", "tracking=none", "curve_seeds=0", "eval_seeds=2"),
    *(f"agents.decision_interval_s={DECISION_S}", "agents.networks=128", "agents.minibatch=1024"),  # two providers to a network
    *("agents.warm_start=ppo_selfish", "agents.ent_coef=0.02"),  # else they may learn to release never, or only at time 0
)
FIRST_SEED = 5_000_000
"""Of the live runs: neither the training nor the design of the scenario has seen their episodes."""
REPLAYS = 3
"""Simulations of each live run."""


class StepError(RuntimeError):
    """A step did not give its result; the text ends with its output."""


async def calibrate(models: Sequence[str] | None, python: Path, keep: Path) -> list[Path]:
    """Measure the speed and the start time of all engines at once, as they will work; returns the files of their profiles.

    The second start is timed: the first one also downloads, compiles and fills caches.
    """
    fits = [keep / f"calibration-{number}.yaml" for number in range(len(models or engines.SIZES[engines.kind()]))]
    start = keep / "start.yaml"
    async with HttpClient() as client:
        if not all(fit.exists() for fit in fits):
            async with engines.serving(models, python, keep, client, say) as urls:
                await asyncio.gather(*(step(fit, *CALIBRATE, url, "--out", str(fit)) for url, fit in zip(urls, fits, strict=True)))
        if not start.exists():
            begun_s = time.monotonic()
            async with engines.serving(models, python, keep, client, say):
                write_whole(start, f"start_s: {time.monotonic() - begun_s:.0f}  # s until all engines served again\n".encode())
    profiles = [keep / f"engine-{number}.yaml" for number in range(len(fits))]
    for fit, profile in zip(fits, profiles, strict=True):
        write_whole(profile, fit.read_bytes() + start.read_bytes())
    return profiles


async def train(world: Path, steps: int) -> Path:
    """Train selfish providers in a scenario; returns the folder of their policy."""
    policy = world.parent / "trained" / LEARNED
    args = f"env={world}", f"name={LEARNED}", f"agents.steps={steps}", f"output={policy.parent}"
    await step(policy, str(ROOT / "train.py"), *TRAINING, *args)
    return policy


def write_engines(world: Path, commands: Mapping[str, list[str]] | None) -> Path:
    """Describe the engine of each provider of a scenario for `live_bridge compare --engines`; returns the file.

    commands   that launch vLLM, by URL; None = fake engines
    """
    entries: list[dict[str, Any]] = [
        {"kind": "fake", "profile": group.profiles[0], "cost_per_hour": group.cost_per_hour}
        for group in scenario(str(world)).providers
    ]
    for entry, (url, command) in zip(entries, (commands or {}).items(), strict=False):
        entry |= {"kind": "vllm", "url": url, "launch_command": command, "release": "stop", "priority_scheduling": True}
    file = world.with_name("engines.yaml")
    write_whole(file, yaml.safe_dump(entries, sort_keys=False).encode())
    return file


async def compare(world: Path, engines_file: Path, policy: Path, episodes: Iterable[int], load: float) -> list[Run]:
    """Run each episode under both policies, on nodes and in the simulator.

    The order alternates (AB, BA, AB, ...), so that a drift of the host's speed favours neither.
    """
    runs = []
    for episode in episodes:
        pair = [(LEARNED, str(policy)), (BASELINE, BASELINE)]
        for name, source in reversed(pair) if episode % 2 else pair:
            report = world.parent / f"load-{load:g}_episode-{episode}" / name / "compare.json"
            args = ["--scenario", str(world), "--engines", str(engines_file), "--policies", source, "--load", str(load)]
            args += ["--seed", str(FIRST_SEED + episode), "--replays", str(REPLAYS), "--out", str(report.parent)]
            await step(report, "-m", "live_bridge", "compare", *args, "market=elastic")
            runs.append(run_of(load, episode, name, json.loads(report.read_text(encoding="utf-8"))))
    return runs


async def step(result: Path, *args: str) -> None:
    """Run Python with these arguments, unless the result exists; the output goes to a log beside the result.

    errors   StepError
    """
    if result.exists():
        return
    log = result.with_suffix(".log")
    log.parent.mkdir(parents=True, exist_ok=True)
    say(f"{' '.join(args[:3])} ...; its log is {log}")
    with log.open("wb") as output:
        process = await asyncio.create_subprocess_exec(sys.executable, *args, stdout=output, stderr=output)
        try:
            await process.wait()
        finally:
            if process.returncode is None:
                process.terminate()
                await process.wait()
    text = log.read_text(encoding="utf-8", errors="replace").rstrip()
    if not result.exists():
        raise StepError(f"{log}: status {process.returncode}\n{text[-2000:]}")
    if process.returncode:  # a bound was missed, or an engine changed its speed while it was measured
        say(f"status {process.returncode}: {text.rpartition(chr(10))[2]}")


def say(text: str) -> None:
    """Write a line with the time of day."""
    print(f"{time.strftime('%H:%M:%S')} {text}", flush=True)
