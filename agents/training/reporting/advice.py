"""How a trained provider does on nodes, and whether its market should run it. Test days never affect the advice."""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from wwwserve.agents.evaluation.report.summary import Comparison
from wwwserve.agents.evaluation.results import show
from wwwserve.agents.evaluation.served import (
    COLUMNS,
    Deployment,
    ServedResult,
    control,
    play_served,
    served_rows,
    served_table,
    shipped_provider,
    target_of,
)
from wwwserve.agents.evaluation.statistics import cell, estimate, margin_of_error, mean
from wwwserve.agents.policies.registry import THIS_POLICY
from wwwserve.agents.progress import progress_bar
from wwwserve.agents.training.config.run_settings import RunSettings
from wwwserve.agents.training.config.settings import FineTuning
from wwwserve.agents.training.markets.batches import windows_of
from wwwserve.agents.training.reporting.tracker import Tracker
from wwwserve.envs.config_files import Simulation
from wwwserve.reserve_model import FALLBACK, LEARNED
from wwwserve.served_limits import ADVISED

VALIDATION_SEED = 3_500_000
_TARGET_CONFIDENCE = 0.84
"""That a candidate meets the target. With many episodes, this is a margin of one standard error."""
_SLOW_TOLERANCE = 0.01
"""Attainment that a candidate may lose to the shipped provider on slower engines, below the target."""


@dataclass(frozen=True)
class Advice:
    """What a run has found out about serving its policy."""

    card_entries: dict[str, Any] = field(default_factory=dict)
    comparison: Comparison | None = None  # for the report, in place of that with the baselines


def advise_reserve(run: RunSettings, policy: Path, tracker: Tracker, steps: int) -> Advice:
    """Choose the reserve with the higher welfare in validation, unless only the other one meets the target.

    Then decide on the make-or-buy limit, unless the scenario sets it.
    """
    if not run.trains_provider:
        return Advice()
    episodes, target = max(run.eval_seeds // 2, 2), target_of(run)
    reserves = dict.fromkeys([FALLBACK, run.served_reserve] if run.market.payment else [run.served_reserve])
    candidates = [Deployment(THIS_POLICY, str(policy.resolve()), reserve) for reserve in reserves]
    entries = _score(run, candidates, episodes, tracker, steps)[1]
    if run.market.payment:
        usual = Simulation(env=run.env.for_training(), market=run.market)
        results = _compare(usual, candidates, episodes, VALIDATION_SEED, "validation")
        best = max(reversed(results), key=lambda result: (result.attainment.mean() >= target, result.rewards.sum()))
        reason = "it has the highest welfare" + (" that meets the target" if best.attainment.mean() >= target else "")
        entries["advice"] = {
            "policy": THIS_POLICY,
            "reserve": best.deployment.reserve,
            "target_attainment": target,
            "reason": reason,
        }
        if leaves_make_or_buy_open(run):
            entries["advice"] |= _advise_make_or_buy(usual, best.deployment, run.eval_seeds)
    return Advice(entries)


def leaves_make_or_buy_open(run: RunSettings) -> bool:
    return run.env.limits.make_or_buy in (None, ADVISED)


def _advise_make_or_buy(simulation: Simulation, deployment: Deployment, episodes: int) -> dict[str, Any]:
    """Keep the limit if one owner clearly loses without it, while its peers keep theirs and ask the highest markup."""
    limited = replace(deployment, as_trained=True, make_or_buy=True)
    peers = replace(limited, policy=f"{limited.policy}:x-x-x-{len(simulation.market.markups) - 1}")
    rewards = []
    with progress_bar("make or buy", 2) as advance:
        for owner in replace(limited, make_or_buy=False), limited:
            rewards.append(play_served(simulation, owner, episodes, VALIDATION_SEED, among=peers).rewards[:, 0])
            advance()
    gain = rewards[0] - rewards[1]
    margin = margin_of_error(gain)
    loses = bool(gain.mean() < -margin)
    reason = (
        f"among peers at the highest markup, one owner {'loses' if loses else 'does not clearly lose'} without it "
        f"({gain.mean():+,.0f} ±{margin:,.0f} of its reward, in {episodes} validation episodes)"
    )
    print(f"advice: {'keep' if loses else 'lift'} the make-or-buy limit while this policy decides, since {reason}")
    return {"make_or_buy": loses, "make_or_buy_reason": reason}


def advise_fine_tuning(run: RunSettings, settings: FineTuning, policy: Path, tracker: Tracker, steps: int) -> Advice:
    shipped = shipped_provider(run.market)
    candidates = [Deployment(THIS_POLICY, str(policy.resolve()), reserve) for reserve in (FALLBACK, LEARNED)]
    advised, reason = _advise(run, settings, candidates, shipped)
    results, entries = _score(run, candidates, run.eval_seeds, tracker, steps)
    by_deployment = {result.deployment: result for result in results}
    entries["advice"] = _explain(run, by_deployment[advised], by_deployment[shipped], reason)
    return Advice(entries, Comparison.as_served(results, advised if advised in candidates else candidates[-1], shipped))


def _score(
    run: RunSettings, candidates: Sequence[Deployment], episodes: int, tracker: Tracker, steps: int
) -> tuple[list[ServedResult], dict[str, Any]]:
    """Print and log the candidates beside the shipped provider and the control. Also returns the entry of the card."""
    others = [replace(other, reserve=candidates[-1].reserve) for other in (shipped_provider(run.market), control(run.market))]
    days = f", on {run.env.recorded.split or 'test'} days" if run.env.recorded else ""
    title = f"as served{days}, at a target of {target_of(run):g}"
    results = _compare(run, [*candidates, *others], episodes, run.eval_first_seed, title)
    rows = served_rows(results)
    tracker.table("eval/served", COLUMNS, rows, steps)
    return results, {"served": [dict(zip(COLUMNS, row, strict=True)) for row in rows]}


def _compare(simulation: Simulation, deployments: Sequence[Deployment], episodes: int, seed: int, title: str) -> list[ServedResult]:
    results = []
    with progress_bar(title.partition(",")[0], len(deployments)) as advance:
        for deployment in deployments:
            results.append(play_served(simulation, deployment, episodes, seed))
            advance()
    show(served_table(results, title))
    return results


def rejection_reason(candidate: ServedResult, shipped: ServedResult, target: float) -> str:
    """Say why validation does not favour a candidate; empty if it does."""
    gain = candidate.gain_over(shipped)
    if gain.mean() <= margin_of_error(gain):
        return "shows no clear gain"
    attainment = candidate.attainment.mean()
    if attainment < shipped.attainment.mean() and attainment - margin_of_error(candidate.attainment, _TARGET_CONFIDENCE) < target:
        return "may miss the target"
    return ""


def _advise(
    run: RunSettings, settings: FineTuning, candidates: Sequence[Deployment], shipped: Deployment
) -> tuple[Deployment, str]:
    """Choose the best candidate that passes validation, also on slower engines, or else the shipped provider."""
    env = windows_of(run.env.for_training(), settings.validation_s)
    usual = Simulation(env=env, market=run.market)
    slow = Simulation(env=replace(env, engine_slowdown=settings.slowdown * env.engine_slowdown), market=run.market)
    slow_title = f"engines {settings.slowdown - 1.0:.0%} slower"
    episodes, target = settings.validation_episodes, target_of(run)
    *results, baseline = _compare(usual, [*candidates, shipped], episodes, VALIDATION_SEED, "validation")
    reasons = []
    for result in sorted(results, key=lambda result: -result.gain_over(baseline).mean()):
        reason = rejection_reason(result, baseline, target)
        if not reason:
            own, other = _compare(slow, [result.deployment, shipped], max(episodes // 2, 2), VALIDATION_SEED, slow_title)
            if own.attainment.mean() >= min(target, other.attainment.mean() - _SLOW_TOLERANCE):
                return result.deployment, f"it gains {result.gain_over(baseline).mean():+.3f} over {shipped.label}"
            reason = "misses too often on slower engines"
        reasons.append(f"{reason} under {result.deployment.reserve}")
    _compare(slow, [shipped], max(episodes // 2, 2), VALIDATION_SEED, slow_title)
    return shipped, f"{THIS_POLICY} {', and '.join(reasons)}"


def _explain(run: RunSettings, advised: ServedResult, shipped: ServedResult, reason: str) -> dict[str, Any]:
    deployment, target = advised.deployment, target_of(run)
    advice = {"policy": deployment.label, "reserve": deployment.reserve, "target_attainment": target, "reason": reason}
    print(f"advice: serve {deployment.label} under reserve={deployment.reserve}. In validation, {reason}.")
    print("This assumes that all members follow it.")
    if advised.attainment.mean() < target:
        print(f"warning: in the evaluation above, it attains {advised.attainment.mean():.2%}, less than the target")
    if advised is shipped:
        print("It is the default, so a member who follows it alone changes nothing.")
        return advice | {"gain_alone": 0.0}
    lead = cell(estimate(advised.gain_over(shipped), mean), "+.3f")
    print(f"In the evaluation above, which does not affect the advice, that gain is {lead} (95% interval).")
    alone = play_served(run, deployment, run.eval_seeds, run.eval_first_seed, among=shipped.deployment)
    gain = alone.gain_over(shipped, providers=1)
    print(
        f"If only the first member follows it, it gains {cell(estimate(gain, mean), '+.3f')} "
        f"of the cost of its GPU, and the market attains {alone.attainment.mean():.2%}."
    )
    return advice | {"gain_alone": float(gain.mean())}
