"""The steps of a check that only simulate: the forecast of its first episode, and the control and size of its verdict."""

from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from statistics import fmean
from typing import Any

import numpy as np

from live_bridge.tools.check import control, sizing, store
from live_bridge.tools.check.experiment import Experiment
from live_bridge.tools.check.power import interval_text
from live_bridge.tools.check.store import Result
from live_bridge.tools.check.variants import MIN_GAIN_SHARE, Outcome

HANDOVER_S, HANDOVER_SAMPLES = 3600.0, 4
"""A policy hands over only after about 8 minutes, so that is simulated over several waves."""


@dataclass(frozen=True)
class Plan:
    design: sizing.Design
    candidates: list[sizing.Design]
    control: Result  # name, the welfare of its candidates, and the policy's simulated gains over it
    reserve_alone: Result | None  # name, and its simulated gains over the baseline; None without a target
    tuned_rule: Result | None = None  # name, and the policy's simulated gains over it; None where prices are fixed


class Planner:
    """Simulates an experiment on the profiles in these files. `inputs` identify them among the stored steps."""

    def __init__(self, experiment: Experiment, profiles: Sequence[str], start_s: float, inputs: Any = None) -> None:
        self._experiment, self._profiles, self._start_s, self._inputs = experiment, profiles, start_s, inputs
        self._by_length: dict[float, sizing.Samples] = {}

    async def forecast(self) -> Result:
        """Simulate episodes like the first one, and print what to expect."""
        experiment = self._experiment
        episode_s = experiment.first_episode_s(self._start_s)
        samples = await self._sample(episode_s)
        outcome = Outcome.of(episode_s, samples["played"][0], samples["played"][-1])
        forecast: Result = {"baseline": experiment.policies[1], "gains": outcome.gains.tolist(), "gain_share": outcome.gain_share}
        forecast["tuned_rule"] = await self._tuned_rule(episode_s)
        if samples["env"]["limits"]["as_trained"]:
            forecast |= await self._step("handover", episode_s, simulate_handover)
        print(*forecast_notes(forecast), sep="\n", flush=True)
        return forecast

    async def plan(self) -> Plan:
        """Size the verdict's experiment, and print the plan. Raises DeclinedError."""
        experiment = self._experiment

        async def sample(episode_s: float) -> sizing.Samples:
            samples = await self._sample(episode_s)
            if experiment.fine_tuning:
                await self._add("control", control.simulate_control, episode_s)
            return samples

        candidates = await sizing.candidates(experiment, self._start_s, sample)
        design = sizing.announce(experiment, candidates)
        samples = self._by_length[design.episode_s]
        best = await self._add("control", control.simulate_control, design.episode_s)
        best["gains"] = np.subtract(samples["played"][0]["welfare"], best.pop("welfare")).tolist()
        print(f"The control is {best['name']}. The simulated gain over it is {interval_text(np.array(best['gains']))}.", flush=True)
        alone = None
        if samples["target"]:
            alone = await self._add("reserve", control.simulate_reserve_alone, design.episode_s)
            alone["gains"] = np.subtract(alone.pop("welfare"), samples["played"][-1]["welfare"]).tolist()
            print(reserve_alone_note(alone, design, experiment.policies[1]), flush=True)
        if rule := await self._tuned_rule(design.episode_s):
            print(tuned_rule_note(rule), flush=True)
        return Plan(design, candidates, best, alone, rule)

    async def _step(self, name: str, episode_s: float, simulate: Callable[..., Awaitable[Result]], *args: Any) -> Result:
        experiment = self._experiment
        training = experiment.fine_tuning and [experiment.fine_tuning.settings, experiment.fine_tuning.seed, experiment.workload_s]
        inputs = [self._inputs, training, *map(store.policy_digest, experiment.policies)]
        work = partial(simulate, experiment, self._profiles, episode_s, *args)
        return await store.once(experiment.folder, f"{name}-{episode_s:g}s", inputs, work)

    async def _sample(self, episode_s: float) -> sizing.Samples:
        if episode_s not in self._by_length:
            self._by_length[episode_s] = await self._step("simulation", episode_s, sizing.simulate)
        return self._by_length[episode_s]

    async def _add(self, name: str, simulate: Callable[..., Awaitable[Result]], episode_s: float) -> Result:
        samples = self._by_length[episode_s]
        if name not in samples:
            samples[name] = await self._step(name, episode_s, simulate, samples)
        return dict(samples[name])

    async def _tuned_rule(self, episode_s: float) -> Result | None:
        has_prices = self._by_length[episode_s]["market"]["payment"]
        return await self._add("rule", control.simulate_tuned_rule, episode_s) if has_prices else None


async def simulate_handover(experiment: Experiment, profiles: Sequence[str], episode_s: float, folder: Path) -> Result:
    """Repeat the wave of an episode for HANDOVER_S, and return the share of its decisions that the policy hands over."""
    settings = [f"env.wave.period_s=[{episode_s},{episode_s}]", *experiment.settings]
    repeated = replace(experiment, settings=settings, workload_s=experiment.workload_s or episode_s)
    horizon_s = experiment.whole_intervals_s(HANDOVER_S)
    samples = await sizing.simulate(repeated, profiles, horizon_s, folder, policies=experiment.policies[:1], count=HANDOVER_SAMPLES)
    return {"handed_over": fmean(samples["played"][0]["handed_over"])}


def handover_note(share: float) -> str:
    if share <= 0.5:
        return ""
    return (
        f"This policy would mostly hand over: these engines or this demand lie outside its training, so within an hour the "
        f"default provider takes {share:.0%} of its decisions. Add --fine-tune, or node.capacity.as_trained=false to let it decide."
    )


def forecast_notes(forecast: Result) -> Iterator[str]:
    gains, share = np.array(forecast["gains"]), forecast["gain_share"]
    doubt = f" That is below {MIN_GAIN_SHARE:.0%}, so one episode may well show a loss." if share < MIN_GAIN_SHARE else ""
    yield (
        f"In {len(gains)} simulated episodes with other requests, the policy's gain in welfare over {forecast['baseline']} is "
        f"{interval_text(gains)}, and above 0 in {share:.0%} of them.{doubt}"
    )
    if forecast["tuned_rule"]:
        yield tuned_rule_note(forecast["tuned_rule"])
    if note := handover_note(forecast.get("handed_over", 0.0)):
        yield note


def reserve_alone_note(alone: Result, design: sizing.Design, baseline: str) -> str:
    return (
        f"Without a trained provider, {alone['name']} under the learned reserve gains {interval_text(np.array(alone['gains']))} "
        f"over {baseline}, and the policy {design.gain:+z.1f} (both simulated)."
    )


def tuned_rule_note(rule: Result) -> str:
    changes = {"is_without_switch": "not as trained", "is_without_price_check": "not checking prices"}
    changed = " and ".join(text for key, text in changes.items() if rule.get(key))
    limits = f"With the rule {changed}, which suits it better" if changed else "Under the same limits"
    return (
        f"{limits}, the policy's simulated lead over {rule['name']} is {interval_text(np.array(rule['gains']))} "
        f"per episode, over {len(rule['gains'])} episodes. That rule was tuned in the default scenario (waves: 4 to 12 unequal "
        "GPUs, without a node's limits), not for these engines or this demand."
    )
