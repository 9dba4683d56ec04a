"""How often simulated checks credit a policy that has learned nothing. The control runs as under `check --fine-tune`."""

import argparse
import asyncio
import tempfile
from pathlib import Path

import numpy as np

from benchmarks.live.sizing import CHECKS, POLICIES, welfare
from live_bridge.tools.check import control, engines, sizing
from live_bridge.tools.check.experiment import Experiment
from live_bridge.tools.check.power import CONTROL_LEVEL, verdicts
from wwwserve.agents.evaluation.record_episode import Settings, prepare
from wwwserve.conf.command_line import read_settings

EPISODE_S, EPISODES, SIZES = 600.0, 200, (3, 6)


def measure(args: argparse.Namespace, folder: Path) -> None:
    profiles = [args.profile] * args.engines
    fleet = engines.described(profiles, None, [], folder)
    costs = [engine.usual_cost_per_hour or 0.0 for engine in fleet]
    experiment = Experiment(POLICIES, fleet, costs, folder, settings=[f"env.limits.reserve={args.reserve}"])
    samples = asyncio.run(sizing.simulate(experiment, profiles, EPISODE_S, folder, policies=()))
    chosen = asyncio.run(control.simulate_control(experiment, profiles, EPISODE_S, samples, folder))["name"]
    setup = prepare(read_settings(Settings, experiment.cluster(profiles, 0, EPISODE_S, folder).scenario, "record_episode"))
    of_baseline, of_control = (welfare(setup, name, EPISODES) for name in (POLICIES[1], chosen))
    random = np.random.default_rng(0)
    print(f"control: {chosen}")
    for name in dict.fromkeys([chosen, "random", *args.policies]):
        own = welfare(setup, name, EPISODES, replay=1)
        for size in SIZES:
            checks = np.array([random.choice(EPISODES, size, replace=False) for _ in range(CHECKS)])
            is_better = verdicts((own - of_baseline)[checks], samples["slo_met"]) > 0
            is_credited = is_better & (verdicts((own - of_control)[checks], samples["slo_met"], CONTROL_LEVEL) > 0)
            print(f"{name}, {size} episodes: better than always on in {is_better.mean():.1%}, credited in {is_credited.mean():.1%}")


def main() -> None:
    parser = argparse.ArgumentParser("python -m benchmarks.live.credit", description=__doc__)
    parser.add_argument("policies", nargs="*", metavar="POLICY", help="besides random play and the control itself")
    parser.add_argument("--profile", default="a100_qwen3_32b", help="of each engine (default: %(default)s)")
    parser.add_argument("--engines", type=int, default=4, metavar="N", help="default: %(default)s")
    parser.add_argument("--reserve", default="fallback", help="default: %(default)s")
    with tempfile.TemporaryDirectory() as folder:
        measure(parser.parse_args(), Path(folder))


if __name__ == "__main__":
    main()
