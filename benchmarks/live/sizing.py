"""Sizes the default `live_bridge check` for several fleets, and tests its stated chance on new simulated episodes."""

import argparse
import asyncio
import tempfile
from dataclasses import asdict, replace
from functools import partial
from itertools import product
from pathlib import Path
from typing import Any

import numpy as np
import yaml

from benchmarks.measure import report
from live_bridge.tools.check import engines, sizing
from live_bridge.tools.check.experiment import Experiment
from live_bridge.tools.check.power import Array, verdicts
from wwwserve.agents.evaluation.record_episode import STRIDE, EpisodeSetup, Settings, prepare
from wwwserve.agents.evaluation.sample_episodes import make_batch, totals
from wwwserve.agents.policies.policy import load
from wwwserve.agents.policies.registry import OPEN_POLICY
from wwwserve.conf.command_line import read_settings
from wwwserve.market.queues import GOSSIP, MARKET

POLICIES = OPEN_POLICY, "always_on"
CHECKS = 10_000
"""Drawn from the new episodes."""
PLANNED = "{episodes} x {episode_s:g} s | {hours:.1f} | {power:.0%} | {better:.0%} | {false_winners:.1%}"
DECLINED = "declines: {declined} | | | |"


def welfare(setup: EpisodeSetup, name: str, episodes: int, replay: int = 0) -> Array:
    """Another replay has the same demand, but other random numbers in the market and the policy."""
    policy = load(name, seed=replay)
    batch = make_batch(setup, policy, episodes)
    batch.world.node["draws"][:, [MARKET, GOSSIP]] += replay * STRIDE
    return np.array(totals(batch, policy, warm_up=setup.warm_up)["welfare"])


def measure(profile_name: str, count: int, start_s: float, episodes: int, folder: Path) -> dict[str, Any]:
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
        return {"declined": str(reason)}
    setup = prepare(read_settings(Settings, experiment.cluster(files, 0, design.episode_s, folder).scenario, "record_episode"))
    policy, baseline = (welfare(setup, name, episodes) for name in POLICIES)
    twin = welfare(setup, POLICIES[0], episodes, replay=1)
    random = np.random.default_rng(0)
    checks = np.array([random.choice(episodes, design.episodes, replace=False) for _ in range(CHECKS)])
    better = np.mean(verdicts((policy - baseline)[checks], setup.scenario.reward.slo_met) > 0)
    false_winner = np.mean(verdicts((policy - twin)[checks], setup.scenario.reward.slo_met) != 0)
    return asdict(design) | {"better": float(better), "false_winners": float(false_winner)}


def main() -> None:
    parser = argparse.ArgumentParser("python -m benchmarks.live.sizing", description=__doc__)
    parser.add_argument("--profile", default="h100_qwen3_32b", help="of each engine (default: %(default)s)")
    parser.add_argument("--engines", type=int, nargs="+", default=[2, 4, 8], metavar="N")
    parser.add_argument("--start-s", type=float, nargs="+", default=[60.0, 300.0], metavar="S")
    parser.add_argument("--episodes", type=int, default=200, metavar="N", help="new episodes of each plan (default: %(default)s)")
    parser.add_argument("--json", type=Path, metavar="PATH", help="keep the last line here too")
    args = parser.parse_args()
    if args.episodes < max(sizing.EPISODES):
        parser.error(f"--episodes must be >= {max(sizing.EPISODES)}, got {args.episodes}")
    print('| engines | start (s) | plan | hours | stated chance | "better" | false winners |', "|--:" * 7 + "|", sep="\n")
    rows = []
    for count, start_s in product(args.engines, args.start_s):
        with tempfile.TemporaryDirectory() as folder:
            row = measure(args.profile, count, start_s, args.episodes, Path(folder))
        rows.append({"engines": count, "start_s": start_s} | row)
        print(f"| {count} | {start_s:g} | {(DECLINED if 'declined' in row else PLANNED).format(**row)} |", flush=True)
    figures = {"profile": args.profile, "policies": POLICIES, "episodes": args.episodes, "rows": rows}
    report("live.sizing", figures, args.json)


if __name__ == "__main__":
    main()
