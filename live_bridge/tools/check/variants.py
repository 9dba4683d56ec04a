"""Simulates policies on engines that are faster, slower, or slower to start than their description."""

import asyncio
import os
from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass, replace
from itertools import product
from pathlib import Path

import numpy as np
import yaml

from live_bridge.tools.check import sizing
from live_bridge.tools.check.engines import slowed
from live_bridge.tools.check.experiment import Experiment
from live_bridge.tools.check.power import Array
from wwwserve.market.profile import EngineProfile

FASTER, SLOWER = 0.7, 1.4
"""Times of a step, over the description's."""
QUICK_START_S, SLOW_START_S = 15.0, 100.0
MIN_GAIN_SHARE = 0.9
"""Of the episodes. With fewer, a single one may well show a loss."""


@dataclass(frozen=True)
class Variant:
    slowdown: float
    start_s: float

    def __str__(self) -> str:
        return f"steps x {self.slowdown:g} and starts of {self.start_s:.0f} s"

    def write_profiles(self, profiles: Sequence[EngineProfile], folder: Path) -> list[str]:
        return write_profiles([replace(slowed(profile, self.slowdown), start_s=self.start_s) for profile in profiles], folder)


@dataclass(frozen=True)
class Outcome:
    """One policy beside the baseline, in simulated episodes."""

    episode_s: float
    gains: Array  # of welfare, by episode
    gpu_cost: float  # over the baseline's
    attainment: float

    @classmethod
    def of(cls, episode_s: float, policy: dict[str, list[float]], baseline: dict[str, list[float]]) -> Outcome:
        gpu_cost = sum(policy["dollars"]) / rent if (rent := sum(baseline["dollars"])) else 1.0
        return cls(
            episode_s, np.subtract(policy["welfare"], baseline["welfare"]), gpu_cost, float(np.mean(policy["slo_attainment"]))
        )

    @property
    def gain_share(self) -> float:
        return float(np.mean(self.gains > 0.0))


def write_profiles(profiles: Sequence[EngineProfile], folder: Path) -> list[str]:
    folder.mkdir(exist_ok=True)
    files = [folder / f"engine-{number}.yaml" for number in range(len(profiles))]
    for file, profile in zip(files, profiles, strict=True):
        file.write_text(yaml.safe_dump(asdict(profile)), encoding="utf-8")
    return [*map(str, files)]


def around(start_s: float) -> list[Variant]:
    """Return the variants of a description with this start time, itself included."""
    starts_s = sorted({QUICK_START_S, start_s, SLOW_START_S})
    return [Variant(slowdown, one) for one, slowdown in product(starts_s, (FASTER, 1.0, SLOWER))]


async def simulate(
    experiment: Experiment,
    profiles: Sequence[EngineProfile],
    variants: Sequence[Variant],
    policies: Sequence[str],
    folder: Path,
    episode: int = sizing.SAMPLE_EPISODE,
) -> dict[Variant, list[Outcome]]:
    """Play the first episode of a check that has calibrated each variant. The last policy is the baseline of the others."""
    cores = asyncio.Semaphore(os.process_cpu_count() or 1)

    async def play(variant: Variant) -> list[Outcome]:
        own = folder / f"x{variant.slowdown:g}-{variant.start_s:g}s"
        files, episode_s = variant.write_profiles(profiles, own), experiment.first_episode_s(variant.start_s)
        async with cores:
            played = (await sizing.simulate(experiment, files, episode_s, own, policies=policies, episode=episode))["played"]
        return [Outcome.of(episode_s, one, played[-1]) for one in played[: len(policies) - 1]]

    return dict(zip(variants, await asyncio.gather(*map(play, variants)), strict=True))


def table(outcomes: dict[Variant, Outcome]) -> list[list[str]]:
    rows = [["steps", "start (s)", "episode (s)", "welfare gain", "episodes with a gain", "cost", "attainment"]]
    for variant, one in outcomes.items():
        engines = f"x {variant.slowdown:g}", f"{variant.start_s:.0f}", f"{one.episode_s:g}"
        rows.append(
            [*engines, f"{one.gains.mean():+z,.0f}", f"{one.gain_share:.0%}", f"{one.gpu_cost:.0%}", f"{one.attainment:.2%}"]
        )
    return rows


def conclusions(outcomes: dict[Variant, Outcome]) -> Iterator[str]:
    weak = {variant: one for variant, one in outcomes.items() if one.gain_share < MIN_GAIN_SHARE}
    for variant, one in weak.items():
        yield f"With {variant}, the policy gains in only {one.gain_share:.0%} of the episodes, so the first may show a loss."
    if weak:
        yield "A longer --episode-s, a lower --load or more engines may help."
    else:
        yield f"On all of these engines, the policy gains in at least {MIN_GAIN_SHARE:.0%} of the episodes."
