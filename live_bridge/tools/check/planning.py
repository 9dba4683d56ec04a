"""The steps of a check that need only the engines' profiles: fine-tuning, control and size. A dry run ends after them."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Protocol

import numpy as np

from live_bridge.tools.check import control, fine_tuning, sizing
from live_bridge.tools.check.experiment import Experiment
from live_bridge.tools.check.power import interval_text

Result = dict[str, Any]
Work = Callable[[Path], Awaitable[Result]]


class Step(Protocol):
    async def __call__(self, experiment: Experiment, name: str, work: Work, *, resumes: bool = False) -> Result:
        """Do the work in a folder inside the experiment's, or return its stored result. The key `folder` names it."""


@dataclass(frozen=True)
class Plan:
    design: sizing.Design
    candidates: list[sizing.Design]
    control: Result  # name, the welfare of its candidates, and the policy's simulated gains over it
    reserve_alone: Result | None  # name, and its simulated gains over the baseline; None without a target
    tuned_rule: Result | None = None  # name, and the policy's simulated gains over it; None where prices are fixed


async def fine_tune(experiment: Experiment, profiles: Sequence[str], start_s: float, step: Step) -> tuple[Experiment, Result]:
    """Return the experiment with the trained policy, and the result of its training."""
    experiment = fine_tuning.before_training(experiment, start_s)
    result = await step(experiment, "fine-tuning", partial(fine_tuning.train, experiment, profiles), resumes=True)
    wall_s = result["wall_s"]
    rent = wall_s / 3600 * sum(experiment.costs_per_hour)
    print(f"Fine-tuning {result['start']} took {wall_s / 60:.1f} minutes, or ${rent:,.2f} of rent; the plan includes both.")
    print(fine_tuning.choice_note(result["scores"]), fine_tuning.quote_note(result), flush=True)
    return fine_tuning.after_training(experiment, experiment.folder / result["folder"], wall_s), result | {"dollars": rent}


async def make_plan(experiment: Experiment, profiles: Sequence[str], start_s: float, step: Step) -> Plan:
    """Size the experiment, and print the plan. Raises DeclinedError."""
    by_length: dict[float, sizing.Samples] = {}

    async def add(name: str, simulate: Callable[..., Awaitable[Result]], episode_s: float) -> Result:
        samples = by_length[episode_s]
        if name not in samples:
            work = partial(simulate, experiment, profiles, episode_s, samples)
            samples[name] = await step(experiment, f"{name}-{episode_s:g}s", work)
        return dict(samples[name])

    async def sample(episode_s: float) -> sizing.Samples:
        work = partial(sizing.simulate, experiment, profiles, episode_s)
        by_length[episode_s] = await step(experiment, f"simulation-{episode_s:g}s", work)
        if experiment.fine_tuning:
            await add("control", control.simulate_control, episode_s)
        return by_length[episode_s]

    candidates = await sizing.candidates(experiment, start_s, sample)
    design = sizing.announce(experiment, candidates)
    samples = by_length[design.episode_s]
    best = await add("control", control.simulate_control, design.episode_s)
    best["gains"] = np.subtract(samples["played"][0]["welfare"], best.pop("welfare")).tolist()
    print(f"The control is {best['name']}. The simulated gain over it is {interval_text(np.array(best['gains']))}.", flush=True)
    alone = None
    if samples["target"]:
        alone = await add("reserve", control.simulate_reserve_alone, design.episode_s)
        alone["gains"] = np.subtract(alone.pop("welfare"), samples["played"][-1]["welfare"]).tolist()
        print(reserve_alone_note(alone, design, experiment.policies[1]), flush=True)
    rule = None
    if samples["market"]["payment"]:
        rule = await add("rule", control.simulate_tuned_rule, design.episode_s)
        print(tuned_rule_note(rule), flush=True)
    return Plan(design, candidates, best, alone, rule)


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
