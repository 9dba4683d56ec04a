"""The control of a check: the best policy that has learned nothing, under the same limits."""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from statistics import fmean

from live_bridge.tools.check import sizing
from live_bridge.tools.check.experiment import Experiment
from wwwserve.games import OPEN
from wwwserve.reserve_model import LEARNED

OPEN_CANDIDATES = "constant:4-1-0-1", "constant:4-2-0", "constant:4-1-4", "random"
"""Two release whenever they may, at a low and at the middle price. The third never releases."""
FIXED_PRICE_CANDIDATES = "constant:4-1-0", *OPEN_CANDIDATES[1:]
CHOICE_SAMPLES = 16
_RESERVE_KEYS = "env.limits.reserve=", "node.capacity.reserve=", "env.limits.headroom=", "node.capacity.headroom="


def _candidates(samples: sizing.Samples) -> Sequence[str]:
    return OPEN_CANDIDATES if samples["market"]["payment"] else FIXED_PRICE_CANDIDATES


async def simulate_control(
    experiment: Experiment, profiles: Sequence[str], episode_s: float, samples: sizing.Samples, folder: Path
) -> sizing.Samples:
    """Choose the control, and play it on the episodes of `samples`."""
    names = _candidates(samples)
    trial = await sizing.simulate(
        experiment, profiles, episode_s, folder, policies=names, count=CHOICE_SAMPLES, episode=sizing.CHOICE_EPISODE
    )
    welfare = {name: fmean(played["welfare"]) for name, played in zip(names, trial["played"], strict=True)}
    best = max(names, key=welfare.__getitem__)
    [played] = (await sizing.simulate(experiment, profiles, episode_s, folder, policies=[best]))["played"]
    return {"name": best, "candidates": welfare, "welfare": played["welfare"]}


async def simulate_reserve_alone(
    experiment: Experiment, profiles: Sequence[str], episode_s: float, samples: sizing.Samples, folder: Path
) -> sizing.Samples:
    """Play a constant under the learned reserve, which needs no trained provider, on the episodes of `samples`."""
    name = _candidates(samples)[0]
    settings = [setting for setting in experiment.settings if not setting.startswith(_RESERVE_KEYS)]
    experiment = replace(experiment, settings=[*settings, f"env.limits.reserve={LEARNED}"])
    [played] = (await sizing.simulate(experiment, profiles, episode_s, folder, policies=[name]))["played"]
    return {"name": name, "welfare": played["welfare"]}


async def simulate_tuned_rule(
    experiment: Experiment, profiles: Sequence[str], episode_s: float, samples: sizing.Samples, folder: Path
) -> sizing.Samples:
    """Return the policy's gains over the open market's rival, on the episodes of `samples`.

    The rule has the policy's limits. It also plays without `as_trained` and without the check of prices, and gets the best result.
    """
    given = samples.get("env", {}).get("limits", {})
    variants: list[tuple[list[str], dict[str, bool]]] = [([], {})]
    for key, flag in ("as_trained", "is_without_switch"), ("check_prices", "is_without_price_check"):
        if given.get(key):
            settings, flags = variants[-1]
            variants.append(([*settings, f"env.limits.{key}=false"], flags | {flag: True}))
    results = []
    for settings, flags in variants:
        varied = replace(experiment, settings=[*experiment.settings, *settings])
        [played] = (await sizing.simulate(varied, profiles, episode_s, folder, policies=[OPEN.rival]))["played"]
        results.append((played, flags))
    played, limits = max(results, key=lambda result: fmean(result[0]["welfare"]))
    pairs = zip(samples["played"][0]["welfare"], played["welfare"], strict=True)
    return {"name": OPEN.rival, "gains": [policy - rule for policy, rule in pairs]} | limits
