"""Checks on real vLLM whether selfish trained providers reach a higher welfare than engines that are always on.

1. The speed and the start time of the engines are measured               live_bridge calibrate
2. ppo_selfish is fine-tuned in a simulation of them, under a wave        train.py
3. The simulator predicts the gain, and the power of the experiment
4. Both policies run the same episodes in turn, on nodes that stop and    live_bridge compare
   start the engines, and in the simulator

The measure is the paired difference in welfare per episode, with Student's 95 % interval.
"""

import argparse
import asyncio
import sys
from pathlib import Path
from typing import Any

import yaml

from benchmarks.live import engines, power, steps, summary
from benchmarks.live.world import scenario
from benchmarks.measure import ROOT
from benchmarks.published import KEPT, kept
from live_bridge.engine.process import LaunchError
from live_bridge.http.types import HttpError
from wwwserve.agents.atomic_io import write_results, write_whole
from wwwserve.agents.git_info import source
from wwwserve.conf import ConfigError

PROGRAM = "python -m benchmarks.live"
EXAMPLES = f"""examples:
  {PROGRAM}                              two engines, an hour; resumes after Ctrl-C
  {PROGRAM} --fake                       the same without vLLM
  {PROGRAM} --models Qwen/Qwen3-8B,Qwen/Qwen3-0.6B --python venv/bin/python
"""
STEPS, QUICK_STEPS = 500_000, 100_000
PROFILES = tuple(KEPT / f"live/engine-{number}.yaml" for number in (0, 1))
"""Of the engines of the published runs."""


def parser() -> argparse.ArgumentParser:
    out = argparse.ArgumentParser(PROGRAM, description=__doc__, epilog=EXAMPLES, formatter_class=argparse.RawTextHelpFormatter)
    out.add_argument("--fake", action="store_true", help="without vLLM: emulate the engines of the published runs")
    out.add_argument("--quick", action="store_true", help="a short training: to see that everything works, not for results")
    out.add_argument("--models", metavar="A,B", help="one to three, by name or folder (default: two with random weights)")
    out.add_argument("--python", type=Path, default=engines.INTERPRETER, help="a Python that has vLLM (default: %(default)s)")
    out.add_argument("--loads", type=float, nargs="+", metavar="X", help="times the demand of the training (default: 1)")
    out.add_argument(
        "--repetitions", type=int, default=summary.EPISODES, metavar="N", help="episodes at each load, >= 2 (default: %(default)s)"
    )
    out.add_argument("--add", action="store_true", help="add episodes to the published ones; needs their --keep folder")
    out.add_argument("--keep", type=Path, metavar="FOLDER", help="for logs and results of all steps (default: in runs/live)")
    return out


def main(arguments: list[str] | None = None) -> int:
    """Run the command line; returns the exit status."""
    args = parser().parse_args(arguments)
    if args.repetitions < 2:
        sys.stderr.write(f"command line: --repetitions must be >= 2, as an interval needs, got {args.repetitions}\n")
        return 2
    if args.add and (args.fake or args.quick or args.loads):
        sys.stderr.write("command line: --add repeats the published runs, so it cannot go with --fake, --quick or --loads\n")
        return 2
    try:
        asyncio.run(run(args))
    except ConfigError as error:
        sys.stderr.write(f"{error}\n")
        return 2
    except (steps.StepError, LaunchError, HttpError) as error:
        sys.stderr.write(f"{error}\n")
        return 1
    except KeyboardInterrupt:
        sys.stderr.write("interrupted: the same command resumes with the step that was not finished\n")
        return 130
    return 0


async def run(args: argparse.Namespace) -> None:
    """Take all steps, then write and show the results.

    errors   ConfigError, StepError, LaunchError, HttpError
    """
    commit = source()
    default = ROOT / "runs" / "live" / ("fake" if args.fake else "vllm") / ("quick" if args.quick else "whole")
    keep: Path = (args.keep or default).resolve()
    keep.mkdir(parents=True, exist_ok=True)
    runs = _published_runs(keep) if args.add else []
    models = args.models.split(",") if args.models else None
    profiles = PROFILES if args.fake else await steps.calibrate(models, args.python, keep)
    world = keep / "world.yaml"
    write_whole(world, scenario(profiles).encode())
    policy = await steps.train(world, QUICK_STEPS if args.quick else STEPS)
    prediction = power.predict(world, policy, args.repetitions)
    print(summary.prediction_table(prediction), flush=True)

    first = max((one["episode"] + 1 for one in runs), default=0)
    episodes = range(first, first + args.repetitions)
    loads = args.loads or sorted({one["load"] for one in runs}) or [1.0]
    engines_file = steps.write_engines(world, None if args.fake else engines.commands(models, args.python, keep))
    for load in loads:
        runs += await steps.compare(world, engines_file, policy, episodes, load)

    results: dict[str, Any] = {
        "command": f"{PROGRAM} --loads {' '.join(f'{load:g}' for load in loads)} --repetitions {episodes.stop}",
        "source": commit._asdict(),
        "host": "fake engines" if args.fake else engines.host(),
        "scenario": yaml.safe_load(world.read_text(encoding="utf-8").replace(f"{profiles[0].parent}/", "")),
        "prediction": prediction,
        "runs": runs,
    }
    write_results(keep / "market.json", results)
    text = summary.table(results)
    write_whole(keep / "market.md", text.encode())
    print(f"{text}\nwrote market.json and market.md into {keep}")


def _published_runs(keep: Path) -> list[summary.Run]:
    """Read the runs to which --add adds; ConfigError unless the folder holds their calibration, which sets the scenario."""
    for published in PROFILES:
        own = keep / published.name
        if not own.is_file() or own.read_bytes() != published.read_bytes():
            raise ConfigError(
                f"command line: --add needs the scenario of the published runs, but {own} is not {published}; "
                "give --keep the folder of those runs, or leave out --add"
            )
    return list(kept("live/market")["runs"])


if __name__ == "__main__":
    sys.exit(main())
