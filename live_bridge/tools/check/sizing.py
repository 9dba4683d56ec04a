"""The size of a check: the shortest experiment that the simulator expects to reach a verdict. No real episode affects it."""

import asyncio
import json
import math
import sys
from asyncio.subprocess import PIPE, Process
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from contextvars import ContextVar
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
import yaml

from live_bridge.tables import print_table
from live_bridge.tools.check.experiment import TARGET_RULE, Experiment
from live_bridge.tools.check.power import power
from live_bridge.tools.traffic.scenario import EpisodeError

TARGET_POWER = 0.8
LENGTHS_S = (300, 600, 1200, 2400, 4800)
EPISODES = range(3, 31)
"""The candidates. Two episodes would leave no room for noise that the simulator lacks."""
FINE_TUNED_LENGTHS = (1.0, 1.5, 2.0)
"""Over that of the first episode, near which the periods of the training lie."""
MIN_START_TIMES = 4
"""In an episode. A shorter one would end before a released engine is back, and hide the cost of the release."""
SAMPLES = 64
"""Simulated episodes of each length."""
SAMPLE_EPISODE = -1
"""Gives them a seed that no real run has."""
CHOICE_EPISODE = -2
"""The fine-tuned policy and the control are chosen on episodes that neither size nor judge the check."""
FIRST_EPISODE = -3
"""That of the first report. It counts for no verdict, since a user may go on because of what it has shown."""
IS_BACKGROUND = ContextVar("is_background", default=False)
"""Set by a task whose processes must leave the CPU to a calibration."""
Samples = dict[str, Any]
"""The output of wwwserve.agents.evaluation.sample_episodes."""


class DeclinedError(Exception):
    """No experiment within the user's time is likely to find the policy better; the text says what would work."""


@dataclass(frozen=True)
class Design:
    episodes: int
    episode_s: float
    hours: float  # of the whole check
    dollars: float  # rent of all engines for that time
    power: float
    gain: float  # this and the next two: policy minus baseline, as the mean of the simulated episodes
    attainment_gain: float
    dollars_gain: float
    target: float | None = None  # attainment
    control_gain: float | None = None  # policy minus control, if that runs live; `power` is then that of both comparisons
    beats_only_baseline: bool = False  # at the largest size
    baseline_episodes: int | None = None  # if the baseline runs only the first few

    @property
    def target_note(self) -> str:
        return f"The target attainment is {self.target:.2%}. {TARGET_RULE}" if self.target else "There is no target attainment."

    @property
    def is_decisive(self) -> bool:
        return self.power >= TARGET_POWER

    @property
    def misses_reduce_savings(self) -> bool:
        return self.attainment_gain < 0.0 and self.dollars_gain < 0.0

    @property
    def flags(self) -> str:
        return f"--episodes {self.episodes} --episode-s {self.episode_s:g}"

    def __str__(self) -> str:
        against = "" if self.control_gain is None else " against both baseline and control"
        who = f"policy and control, and {self.baseline_episodes} for the baseline" if self.baseline_episodes else "each policy"
        return (
            f"{self.episodes} episodes of {self.episode_s:g} s for {who}: about {self.hours:.1f} hours in all, "
            f'${self.dollars:,.2f} of rent, {self.power:.0%} chance of the verdict "better"{against}'
        )


def lengths_s(experiment: Experiment, start_s: float = 0.0) -> list[float]:
    if experiment.episode_s:
        return [experiment.episode_s]
    min_s = MIN_START_TIMES * start_s
    first_s = experiment.first_episode_s(start_s)
    usual_s = [factor * first_s for factor in FINE_TUNED_LENGTHS] if experiment.fine_tuning else LENGTHS_S
    long_enough = [length_s for length_s in usual_s if length_s >= min_s] or [math.ceil(min_s)]
    return sorted(set(map(experiment.whole_intervals_s, long_enough)))


@asynccontextmanager
async def running_module(module: str, *args: str, **options: Any) -> AsyncIterator[Process]:
    """Start `python -m module`, and terminate it if it still runs when the block ends."""
    prefix = ("nice", "-n", "19") if IS_BACKGROUND.get() else ()
    process = await asyncio.create_subprocess_exec(*prefix, sys.executable, "-m", module, *args, **options)
    try:
        yield process
    finally:
        if process.returncode is None:
            process.terminate()
            await process.wait()


async def simulate(
    experiment: Experiment,
    profiles: Sequence[str],
    episode_s: float,
    folder: Path,
    *,
    policies: Sequence[str] | None = None,
    count: int | None = None,
    episode: int = SAMPLE_EPISODE,
) -> Samples:
    """Play episodes under the experiment's limits: by default SAMPLES, with policy and baseline. Raises EpisodeError."""
    config = experiment.cluster(profiles, episode, episode_s, folder)
    names = dict.fromkeys(experiment.policies if policies is None else policies)
    args = [str(count or SAMPLES), *config.scenario, f"policies={json.dumps([*names], ensure_ascii=False)}"]
    for group, values in config.trained:
        file = folder / f"{group}_of_the_card.yaml"
        file.write_text(yaml.safe_dump(values, sort_keys=False), encoding="utf-8")
        args.append(f"{group}={file}")
    async with running_module("wwwserve.agents.evaluation.sample_episodes", *args, stdout=PIPE, stderr=PIPE) as process:
        output, errors = await process.communicate()
    if process.returncode:
        raise EpisodeError(errors.decode(errors="replace").strip() or f"the simulator ended with status {process.returncode}")
    return dict(json.loads(output.splitlines()[-1]))


async def candidates(experiment: Experiment, start_s: float, sample: Callable[[float], Awaitable[Samples]]) -> list[Design]:
    """Return a design for each length of an episode, until a longer one cannot shorten the experiment."""
    designs: list[Design] = []
    for episode_s in lengths_s(experiment, start_s):
        min_hours = experiment.hours(experiment.episodes or EPISODES[0], episode_s, start_s)
        if any(design.is_decisive and design.hours <= min_hours for design in designs):
            break
        designs.append(_design(experiment, start_s, episode_s, await sample(episode_s)))
    return designs


def _design(experiment: Experiment, start_s: float, episode_s: float, samples: Samples) -> Design:
    """Take the fewest episodes that reach the target, or else the fewest of all. Beside a control, the baseline may need fewer."""
    policy, baseline = samples["played"][0], samples["played"][-1]  # one entry if a policy is its own baseline
    gains = {metric: np.subtract(policy[metric], baseline[metric]) for metric in ("welfare", "slo_attainment", "dollars")}
    control_gains = control_gain = None
    if experiment.fine_tuning:
        control_gains = np.subtract(policy["welfare"], samples["control"]["welfare"])
        control_gain = float(control_gains.mean())

    def design(episodes: int, baseline_episodes: int | None = None) -> Design:
        hours = experiment.hours(episodes, episode_s, start_s, baseline_episodes)
        chance = power(gains["welfare"], episodes, samples["slo_met"], control_gains, baseline_episodes)
        gain, attainment, dollars = (float(values.mean()) for values in gains.values())
        rent = hours * sum(experiment.costs_per_hour)
        sized = Design(episodes, episode_s, hours, rent, chance, gain, attainment, dollars, samples.get("target"), control_gain)
        return replace(sized, baseline_episodes=baseline_episodes)

    counts = [experiment.episodes] if experiment.episodes else list(EPISODES)
    if experiment.episode_s:  # it will not be declined, so it has to fit
        counts = [count for count in counts if experiment.hours(count, episode_s, start_s) <= experiment.max_hours] or counts[:1]
    if not design(counts[-1]).is_decisive:
        beats_baseline = bool(experiment.fine_tuning) and power(gains["welfare"], counts[-1], samples["slo_met"]) >= TARGET_POWER
        return replace(design(counts[0]), beats_only_baseline=beats_baseline)
    equal = next(one for one in map(design, counts) if one.is_decisive)
    if experiment.episodes or not experiment.fine_tuning:
        return equal
    shorter = (design(equal.episodes, count) for count in range(EPISODES[0], equal.episodes))
    return next((one for one in shorter if one.is_decisive), equal)


def choose(experiment: Experiment, designs: Sequence[Design]) -> Design:
    """Return the shortest decisive design within the time limit. A size that the user gave runs even if there is none.

    errors   DeclinedError
    """
    shortest = min((design for design in designs if design.is_decisive), key=lambda design: design.hours, default=None)
    if shortest and shortest.hours <= experiment.max_hours:
        return shortest
    if experiment.episodes or experiment.episode_s:
        return designs[0]
    if shortest:
        reason = (
            f"--max-hours {experiment.max_hours:g} is too short for a verdict. "
            f"--max-hours {math.ceil(10 * shortest.hours) / 10:g} allows {shortest}."
        )
        if shortest.misses_reduce_savings and not experiment.fine_tuning:
            reason += " The policy's misses cancel part of its savings, so a larger node.capacity.headroom may shorten the check."
        raise DeclinedError(reason)
    best = max(designs, key=lambda design: design.gain / design.episode_s)
    outcome = "a loss" if best.gain < 0.0 else "no detectable gain"
    advice = "Try another --policy or --baseline, more engines, or another --load"
    if best.misses_reduce_savings:
        advice = "Its misses cancel its savings, so try a larger node.capacity.headroom, or another --policy"
    policy, other = experiment.names
    if best.beats_only_baseline:
        other, advice = "the control", f"It does beat {other}, but so may a constant; try more engines, or another --load"
    elif experiment.fine_tuning:
        advice = "Releasing them does not pay reliably at this price and start time; try more engines, or a lower --load"
    raise DeclinedError(
        f"the simulator predicts {outcome} for {policy} against {other} on these engines. {advice}. "
        f"To measure it anyway, add {best.flags} ({best.hours:.1f} hours)."
    )


def table(designs: Sequence[Design]) -> list[list[str]]:
    rows = [["episode (s)", "target", "welfare gain", "attainment (points)", "episodes", "hours", "rent ($)", "chance"]]
    for one in designs:
        target = f"{one.target:.2%}" if one.target else "none"
        prediction = [f"{one.episode_s:g}", target, f"{one.gain:+z,.0f}", f"{100 * one.attainment_gain:+z.1f}"]
        rows.append([*prediction, str(one.episodes), f"{one.hours:.1f}", f"{one.dollars:,.2f}", f"{one.power:.0%}"])
        if one.control_gain is not None:
            rows[-1].insert(3, f"{one.control_gain:+z,.0f}")
    if any(one.control_gain is not None for one in designs):
        rows[0].insert(3, "over control")
    return rows


def announce(experiment: Experiment, designs: Sequence[Design]) -> Design:
    """Print the candidates and the choice among them. Raises DeclinedError."""
    print(f"Simulated, {' minus '.join(experiment.names)} per episode:")
    print_table(table(designs), text_columns=0)
    design = choose(experiment, designs)
    print(design.target_note, f"Plan: {design}.", sep="\n", flush=True)
    if not design.is_decisive:
        print(f"That is below {TARGET_POWER:.0%}. Without --episodes and --episode-s, check sizes itself.", flush=True)
    return design
