"""How a trained provider does on nodes, and whether its market should run it. Test days never affect the advice."""

from collections.abc import Sequence
from dataclasses import replace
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
from wwwserve.agents.training.batches import windows_of
from wwwserve.agents.training.run_config import RunConfig
from wwwserve.agents.training.settings import FineTuning
from wwwserve.agents.training.tracker import Tracker
from wwwserve.envs.config_files import Simulation
from wwwserve.reserve_model import FALLBACK, LEARNED

VALIDATION_SEED = 3_500_000
_TARGET_CONFIDENCE = 0.84
"""That a candidate meets the target. With many episodes, this is a margin of one standard error."""
_SLOW_TOLERANCE = 0.01
"""Attainment that a candidate may lose to the shipped provider on slower engines, below the target."""


def report_served(run: RunConfig, policy: Path, tracker: Tracker, steps: int) -> tuple[dict[str, Any], Comparison | None]:
    """Print and log the policy as served, and the advice of a fine-tuning.

    returns  both as entries of its card, and for a fine-tuning the comparison that its report shows
    """
    shipped = shipped_provider(run.market)
    reserves = (FALLBACK, LEARNED) if run.finetune else (run.served_reserve,)
    candidates = [Deployment(THIS_POLICY, str(policy.resolve()), reserve) for reserve in reserves]
    advised, reason = _advise(run, run.finetune, candidates, shipped) if run.finetune else (None, "")
    deployments = [*candidates, *(replace(other, reserve=reserves[-1]) for other in (shipped, control(run.market)))]
    episodes = run.eval_seeds if run.finetune else max(run.eval_seeds // 2, 2)
    days = f", on {run.env.recorded.split or 'test'} days" if run.env.recorded else ""
    results = _compare(run, deployments, episodes, run.eval_first_seed, f"as served{days}, at a target of {target_of(run):g}")
    rows = served_rows(results)
    tracker.table("eval/served", COLUMNS, rows, steps)
    entries: dict[str, Any] = {"served": [dict(zip(COLUMNS, row, strict=True)) for row in rows]}
    if not advised:
        return entries, None
    entries["advice"] = _explain(run, results[deployments.index(advised)], results[deployments.index(shipped)], reason)
    return entries, Comparison.as_served(results, advised if advised in candidates else candidates[-1], shipped)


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


def _advise(run: RunConfig, settings: FineTuning, candidates: Sequence[Deployment], shipped: Deployment) -> tuple[Deployment, str]:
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


def _explain(run: RunConfig, advised: ServedResult, shipped: ServedResult, reason: str) -> dict[str, Any]:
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
