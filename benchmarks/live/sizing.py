"""Sizes the default `live_bridge check` for several fleets, and tests its stated chance on new simulated episodes."""

import argparse
import asyncio
import tempfile
from dataclasses import asdict, replace
from functools import partial
from itertools import product
from pathlib import Path

import numpy as np
import yaml

from live_bridge.config import OPEN_POLICY
from live_bridge.tools.check import engines, sizing
from live_bridge.tools.check.experiment import Experiment
from live_bridge.tools.check.power import Array, verdicts
from wwwserve.agents.evaluation.record_episode import STRIDE, EpisodeSetup, Settings, prepare
from wwwserve.agents.evaluation.sample_episodes import make_batch, totals
from wwwserve.agents.policies.policy import load
from wwwserve.conf.command_line import read_settings
from wwwserve.market.queues import GOSSIP, MARKET

POLICIES = OPEN_POLICY, "always_on"
CHECKS = 10_000
"""Drawn from the new episodes."""


def welfare(setup: EpisodeSetup, name: str, episodes: int, replay: int = 0) -> Array:
    """Another replay has the same demand, but other random numbers in the market and the policy."""
    policy = load(name, seed=replay)
    batch = make_batch(setup, policy, episodes)
    batch.world.node["draws"][:, [MARKET, GOSSIP]] += replay * STRIDE
    return np.array(totals(batch, policy, warm_up=setup.warm_up)["welfare"])


def row(profile_name: str, count: int, start_s: float, episodes: int, folder: Path) -> str:
    fleet = engines.described([profile_name], count, [], folder)
    profile = replace(engines.estimated_profile(fleet[0]), start_s=start_s)
    file = folder / "profile.yaml"
    file.write_text(yaml.safe_dump(asdict(profile)), encoding="utf-8")
    files = [str(file)] * count
    experiment = Experiment(POLICIES, fleet, [profile.cost_per_hour] * count, folder)
    candidates = asyncio.run(sizing.candidates(experiment, start_s, partial(sizing.simulate, experiment, files, folder=folder)))
    try:
        design = sizing.choose(experiment, candidates)
    except sizing.DeclinedError as reason:
        return f"declines: {reason} | | | |"
    setup = prepare(read_settings(Settings, experiment.cluster(files, 0, design.episode_s, folder).scenario, "record_episode"))
    policy, baseline = (welfare(setup, name, episodes) for name in POLICIES)
    twin = welfare(setup, POLICIES[0], episodes, replay=1)
    random = np.random.default_rng(0)
    checks = np.array([random.choice(episodes, design.episodes, replace=False) for _ in range(CHECKS)])
    better = np.mean(verdicts((policy - baseline)[checks], setup.scenario.reward.slo_met) > 0)
    false_winner = np.mean(verdicts((policy - twin)[checks], setup.scenario.reward.slo_met) != 0)
    return (
        f"{design.episodes} x {design.episode_s:g} s | {design.hours:.1f} | {design.power:.0%} | {better:.0%} | {false_winner:.1%}"
    )


def main() -> None:
    parser = argparse.ArgumentParser("python -m benchmarks.live.sizing", description=__doc__)
    parser.add_argument("--profile", default="h100_qwen3_32b", help="of each engine (default: %(default)s)")
    parser.add_argument("--engines", type=int, nargs="+", default=[2, 4, 8], metavar="N")
    parser.add_argument("--start-s", type=float, nargs="+", default=[60.0, 300.0], metavar="S")
    parser.add_argument("--episodes", type=int, default=200, metavar="N", help="new episodes of each plan (default: %(default)s)")
    args = parser.parse_args()
    if args.episodes < max(sizing.EPISODES):
        parser.error(f"--episodes must be >= {max(sizing.EPISODES)}, got {args.episodes}")
    print('| engines | start (s) | plan | hours | stated chance | "better" | false winners |', "|--:" * 7 + "|", sep="\n")
    for count, start_s in product(args.engines, args.start_s):
        with tempfile.TemporaryDirectory() as folder:
            print(f"| {count} | {start_s:g} | {row(args.profile, count, start_s, args.episodes, Path(folder))} |", flush=True)


if __name__ == "__main__":
    main()
