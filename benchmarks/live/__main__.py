"""The learned policy on real engines, from their calibration to the tables: `python -m benchmarks.live`; `--help` has examples.

Every step is a command that users have, writes what it says to a log, and is not repeated where its result is there:

1. vLLM servers start                                                  4. the best constant action is found
2. their speed is measured                  live_bridge calibrate      5. all play in the simulator and on    live_bridge compare
3. a policy learns in a simulation of them  train.py                      real engines, with the same users
6. a node stops and starts two servers under a wave of demand: python -m benchmarks.autoscaling
"""

import argparse
import asyncio
import json
import sys
import time
from collections.abc import Mapping, Sequence
from contextlib import AsyncExitStack
from functools import partial
from itertools import product
from pathlib import Path
from typing import Any

import yaml

from benchmarks import autoscaling, figures
from benchmarks.live import engines, pace, tables
from benchmarks.live.summary import LEARNED, play_of, summarise
from benchmarks.live.world import DECISION_S, scenario
from benchmarks.measure import ROOT
from benchmarks.published import kept
from live_bridge.engine.process import LaunchError
from live_bridge.http.client import HttpClient
from live_bridge.http.types import HttpError
from wwwserve.agents.atomic_io import write_results, write_whole
from wwwserve.agents.evaluation.plots import draw_figure
from wwwserve.agents.git_info import source
from wwwserve.conf import ConfigError

EXAMPLES = """examples:
  python -m benchmarks.live                              two engines on a core each, two hours; goes on after Ctrl-C
  python -m benchmarks.live --fake                       the same without vLLM
  python -m benchmarks.live --models Qwen/Qwen3-8B,Qwen/Qwen3-0.6B --python venv/bin/python
"""
RULES = {name: name for name in ("ppo_general", "specialist", "paper")} | {"benchmarks.live.rules:least_requests": "least_requests"}
"""Policies that are not trained here, and their names in the tables."""
LOADS = (0.5, 0.75, 1.0)
FIRST_SEED = 5_000_000
"""Of the plays: no training and no choice of a rule has seen their episodes."""
TRAINING = (
    *("market=quotes", "agents=ppo", "tracking=none", "agents.networks=128"),  # the market of the plays; two providers each
    *("agents.decision_interval_s=4", "agents.gamma=0.9", "agents.reward_scale=0.1"),  # its requests take seconds, not minutes
)
STEPS, QUICK_STEPS = 1_000_000, 100_000
CALIBRATION = ("--mean-prompt=85", "--mean-output=400", "--load=0.4", "--loaded-s=120", "--held-out-s=40")
"""Lengths and batches like those of the plays, since the fit is most exact for the traffic that it has seen."""
PROFILES = tuple(str(ROOT / f"benchmarks/results/live/engine-{number}.yaml") for number in (0, 1))
"""Of the engines of the published plays."""


class StepError(RuntimeError):
    """A step did not give its result; the text ends with what it said."""


def parser() -> argparse.ArgumentParser:
    out = argparse.ArgumentParser(
        "python -m benchmarks.live", description=__doc__, epilog=EXAMPLES, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    out.add_argument("--fake", action="store_true", help="without vLLM: emulate the engines of the published plays")
    out.add_argument("--quick", action="store_true", help="a short training and one load: to see that all works, not for results")
    out.add_argument("--models", metavar="A,B", help="one to three, by name or folder (default: two with random weights)")
    out.add_argument("--python", type=Path, default=engines.INTERPRETER, help="a Python that has vLLM (default: %(default)s)")
    out.add_argument("--loads", type=float, nargs="+", metavar="X", help="times the demand of the training (default: 0.5 0.75 1)")
    out.add_argument("--repetitions", type=int, default=3, metavar="N", help="episodes at each load, >= 2 (default: %(default)s)")
    out.add_argument("--add", action="store_true", help="play further episodes than the published ones, and sum up all")
    out.add_argument("--keep", type=Path, metavar="FOLDER", help="for logs and results of all steps (default: in runs/live)")
    return out


def main(words: list[str] | None = None) -> int:
    """Run the command line; returns the exit status."""
    args = parser().parse_args(words)
    if args.repetitions < 2:
        sys.stderr.write(f"command line: --repetitions must be >= 2, as an interval needs, got {args.repetitions}\n")
        return 2
    if args.add and (args.fake or args.quick or args.loads):
        sys.stderr.write("command line: --add repeats the published plays, so it cannot go with --fake, --quick or --loads\n")
        return 2
    try:
        asyncio.run(run(args))
    except ConfigError as error:
        sys.stderr.write(f"{error}\n")
        return 2
    except (StepError, LaunchError, HttpError) as error:
        sys.stderr.write(f"{error}\n")
        return 1
    except KeyboardInterrupt:
        sys.stderr.write("interrupted: the same command goes on with the step that was not finished\n")
        return 130
    return 0


async def run(args: argparse.Namespace) -> None:
    """Take all steps, and write and show what was found.

    errors   ConfigError, StepError, LaunchError, HttpError
    """
    keep: Path = args.keep or ROOT / "runs" / "live" / ("fake" if args.fake else "vllm") / ("quick" if args.quick else "whole")
    keep.mkdir(parents=True, exist_ok=True)
    earlier = kept("live/plays") if args.add else {"engines": [], "plays": []}
    first = max((play["episode"] + 1 for play in earlier["plays"]), default=0)
    async with AsyncExitStack() as stack:
        urls: list[str] = []
        cores: list[Path] = []
        if not args.fake:
            client = await stack.enter_async_context(HttpClient())
            models = args.models.split(",") if args.models else None
            urls = await stack.enter_async_context(engines.serving(models, args.python, keep, client, say))
            if engines.kind() == "cpu":
                cores = await stack.enter_async_context(pace.measured(len(urls), keep))
        files = await calibrate(urls, keep)
        world, policies = await train(files, keep, QUICK_STEPS if args.quick else STEPS)
        loads = args.loads or sorted({play["load"] for play in earlier["plays"]}) or (LOADS[1:2] if args.quick else LOADS)
        episodes = [*product(range(first, first + args.repetitions), loads)]
        plays = [*earlier["plays"], *await play(urls, cores, files, world, policies, episodes, keep)]
    versions = [yaml.safe_load(Path(file).read_text(encoding="utf-8"))["source"] for file in files]
    command = (
        f"python -m benchmarks.live --loads {' '.join(f'{load:g}' for load in loads)} --repetitions {first + args.repetitions}"
    )
    found: dict[str, Any] = {"command": command, "source": source()._asdict()}
    found |= {"host": engines.host(), "engines": [*earlier["engines"], *versions], "summary": summarise(plays), "plays": plays}
    write_results(keep / "plays.json", found)
    text = tables.plays(found)
    write_whole(keep / "plays.md", text.encode())
    draw_figure(keep / "plays.png", partial(figures.live, found=found), (10, 3.4))
    print(f"{text}\nwrote plays.json, plays.md and plays.png into {keep}")
    if not args.fake:
        wave = "--engines=vllm", "--repetitions=1", f"--seconds={300 if args.quick else 1200}", f"--python={args.python}"
        await step(keep / "autoscaling-vllm.json", "-m", "benchmarks.autoscaling", *wave, f"--output={keep}")
        print(autoscaling.table(json.loads((keep / "autoscaling-vllm.json").read_text(encoding="utf-8"))))


async def calibrate(urls: Sequence[str], keep: Path) -> list[str]:
    """Measure all engines at once, as they will work; returns the files of their profiles."""
    if not urls:
        return list(PROFILES)
    files = [keep / f"engine-{number}.yaml" for number in range(len(urls))]
    words = ("--max-num-seqs", str(engines.PLACES), *CALIBRATION)
    reports = [file.with_suffix(".json") for file in files]
    measured = [
        step(report, "-m", "live_bridge", "calibrate", url, "--out", str(file), "--report", str(report), *words)
        for url, file, report in zip(urls, files, reports, strict=True)
    ]
    await asyncio.gather(*measured)
    return [str(file) for file in files]


async def train(files: Sequence[str], keep: Path, steps: int) -> tuple[Path, dict[str, str]]:
    """Train in a market of these engines, and find the best constant there.

    returns   the scenario, and the policies to be played with their names in the tables
    """
    world = keep / "world.yaml"
    write_whole(world, scenario(files).encode())
    policy = keep / LEARNED
    await step(policy, str(ROOT / "train.py"), f"env={world}", *TRAINING, f"agents.steps={steps}", f"output={keep}")
    constant = keep / "best_constant.txt"
    await step(constant, "-m", "benchmarks.live.world", str(world), str(constant))
    return world, {str(policy): LEARNED, constant.read_text(encoding="ascii"): "best_constant", **RULES}


async def play(
    urls: Sequence[str],
    cores: Sequence[Path],
    files: Sequence[str],
    world: Path,
    policies: Mapping[str, str],
    episodes: Sequence[tuple[int, float]],
    keep: Path,
) -> list[dict[str, Any]]:
    """Play every episode (number, load) under every policy, in an order that changes: a drift of the host then meets all alike."""
    engine = ["--engine", "vllm", "--urls", ",".join(urls), "node.engine.priority_scheduling=true"] if urls else []
    plays = []
    calibrated = [json.loads(Path(file).with_suffix(".json").read_text(encoding="utf-8"))["fitted_s"] for file in files if cores]
    for number, (episode, load) in enumerate(episodes):
        first = number % len(policies)
        say(f"episode {number + 1} of {len(episodes)}: load {load:g}")
        for policy in [*list(policies)[first:], *list(policies)[:first]]:
            out = keep / f"load-{load:g}_episode-{episode}_{policies[policy]}" / "compare.json"
            words = ["--scenario", str(world), "--nodes", str(len(files)), "--profiles", ",".join(files), "--load", str(load)]
            words += [*engine, "--seed", str(FIRST_SEED + episode), "--policies", policy, "--out", str(out.parent)]
            await step(out, "-m", "live_bridge", "compare", *words)
            found = json.loads(out.read_text(encoding="utf-8"))
            [part] = found["policies"].values()
            if cores:
                steps = round(found["horizon_s"] / DECISION_S)
                paces = pace.during(cores, calibrated, part["plays"][0]["begun_s"], steps, DECISION_S)
                words = [*found["stage"]["scenario"], f"policies=[{policy}]"]
                part["at_pace"] = await asyncio.to_thread(pace.simulate_at, paces, words, out.with_name("pace.json"))
            plays.append(play_of(load, episode, policies[policy], part))
    return plays


async def step(result: Path, *words: str) -> None:
    """Run Python with these words, unless its result is there; what it says goes to a log beside the result.

    errors   StepError
    """
    if result.exists():
        return
    log = result.with_suffix(".log")
    log.parent.mkdir(exist_ok=True)
    say(f"{' '.join(words[:3])} ...; it says more in {log}")
    with log.open("wb") as said:
        process = await asyncio.create_subprocess_exec(sys.executable, *words, stdout=said, stderr=said)
        try:
            await process.wait()
        finally:
            if process.returncode is None:
                process.terminate()
                await process.wait()
    text = log.read_text(encoding="utf-8", errors="replace").rstrip()
    if not result.exists():
        raise StepError(f"{log}: status {process.returncode}\n{text[-2000:]}")
    if process.returncode:  # a bound was missed, or an engine changed its pace while it was measured
        say(f"status {process.returncode}: {text.rpartition(chr(10))[2]}")


def say(text: str) -> None:
    """Write a line with the time of day."""
    print(f"{time.strftime('%H:%M:%S')} {text}", flush=True)


if __name__ == "__main__":
    sys.exit(main())
