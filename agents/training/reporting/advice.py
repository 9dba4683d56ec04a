"""How a trained provider does on nodes, and whether its market should run it. Test days never affect the advice."""

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import product
from pathlib import Path

from wwwserve.agents.evaluation.results import show
from wwwserve.agents.evaluation.served import (
    COLUMNS,
    Array,
    Deployment,
    ServedResult,
    control,
    play_served,
    served_rows,
    served_table,
    shipped_provider,
    standard_error,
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
from wwwserve.games import OPEN
from wwwserve.reserve_model import FALLBACK, LEARNED
from wwwserve.served_limits import ADVISED

VALIDATION_SEED = 3_500_000
_TARGET_CONFIDENCE = 0.84
"""That a candidate meets the target. With many episodes, this is a margin of one standard error."""
_CONFIRMING_EPISODES, _CONFIRMING_S = 512, 512 * 2400.0
"""Longer episodes than those of the default scenario are fewer."""
_LOSS_CONFIDENCE = 0.999
_SLOW_TOLERANCE = 0.01
"""Attainment that a candidate may lose to the default provider on slower engines, below the target."""


@dataclass(frozen=True)
class Advice:
    """How nodes should serve a run's policy, or the default provider in its place."""

    policy: str
    reserve: str
    target_attainment: float
    reason: str
    make_or_buy: bool | None = None
    make_or_buy_reason: str | None = None
    gain_alone: float | None = None  # of the first member, as a share of its rent

    def __str__(self) -> str:
        return f"Validation on other episodes advises serving {self.policy} under reserve={self.reserve}."


def advise_reserve(
    run: RunSettings, policy: Path, tracker: Tracker, steps: int, validation: list[ServedResult] | None = None
) -> tuple[list[ServedResult], Advice | None]:
    """Score a policy as served, and choose its limits.

    The reserve is that with the higher welfare in validation, unless only the other one meets the target.
    validation   gets those results; nothing is printed then
    """
    if not run.trains_provider:
        return [], None
    is_shown = validation is None
    episodes, target = validation_episodes(run), target_of(run)
    reserves = dict.fromkeys([FALLBACK, run.served_reserve] if run.market.payment else [run.served_reserve])
    candidates = [Deployment(THIS_POLICY, str(policy.resolve()), reserve) for reserve in reserves]
    served = _score(run, candidates, episodes, tracker, steps, is_shown=is_shown)
    if not run.market.payment:
        return served, None
    usual = Simulation(env=run.env.for_training(), market=run.market)
    results = _compare(usual, candidates, episodes, VALIDATION_SEED, "validation", is_shown=is_shown)
    if validation is not None:
        validation += results
    best = max(reversed(results), key=lambda result: (result.attainment.mean() >= target, result.rewards.sum()))
    reason = "it has the highest welfare" + (" that meets the target" if best.attainment.mean() >= target else "")
    limit = _advise_make_or_buy(usual, best.deployment, run.eval_seeds) if leaves_make_or_buy_open(run) else (None, None)
    if is_shown and limit[1]:
        print(f"advice: {'keep' if limit[0] else 'lift'} the make-or-buy limit while this policy decides, since {limit[1]}")
    return served, Advice(THIS_POLICY, best.deployment.reserve, target, reason, *limit)


def validation_episodes(run: RunSettings) -> int:
    return max(run.eval_seeds // 2, 2)


def limits_for_rival(run: RunSettings) -> list[Deployment]:
    """List the limits that a trained policy may get, with and without the check of prices. As trained, that has no effect."""
    make_or_buy = (True, False) if leaves_make_or_buy_open(run) else (run.env.limits.make_or_buy is True,)
    checks = run.env.limits.check_prices is not False
    games = [(True, checks), (False, checks), *([(False, False)] if run.env.limits.check_prices is None else [])]
    return [
        Deployment(OPEN.rival, OPEN.rival, FALLBACK, is_on, limit, check) for (is_on, check), limit in product(games, make_or_buy)
    ]


def rival_with_best_limits(run: RunSettings) -> Deployment:
    """Choose by welfare on validation episodes. The better half plays three times as many again."""
    welfare = dict.fromkeys(limits_for_rival(run), 0.0)
    for draw, factor in enumerate((1, 3)):
        for one in welfare:
            played = play_served(run, one, factor * validation_episodes(run), VALIDATION_SEED + draw)
            welfare[one] += played.rewards.sum()
        welfare = dict(sorted(welfare.items(), key=lambda item: -item[1])[: math.ceil(len(welfare) / 2)])
    return next(iter(welfare))


def leaves_make_or_buy_open(run: RunSettings) -> bool:
    return run.env.limits.make_or_buy in (None, ADVISED)


def _advise_make_or_buy(simulation: Simulation, deployment: Deployment, episodes: int) -> tuple[bool, str]:
    """Keep the limit if one owner clearly loses without it, while its peers keep theirs and ask the highest markup.

    The limit costs a fair market welfare, so a loss on the first `episodes` must be confirmed on many new ones.
    """
    limited = replace(deployment, as_trained=True, make_or_buy=True)
    peers = replace(limited, policy=f"{limited.policy}:x-x-x-{len(simulation.market.markups) - 1}")

    def gain_without_limit(count: int, seed: int) -> Array:
        rewards = []
        with progress_bar("make or buy", 2) as advance:
            for owner in replace(limited, make_or_buy=False), limited:
                rewards.append(play_served(simulation, owner, count, seed, among=peers).rewards[:, 0])
                advance()
        return rewards[0] - rewards[1]

    gain, loses = gain_without_limit(episodes, VALIDATION_SEED), False
    if gain.mean() < -standard_error(gain):
        episodes = max(episodes, min(_CONFIRMING_EPISODES, math.ceil(_CONFIRMING_S / simulation.env.horizon_s)))
        gain = gain_without_limit(episodes, VALIDATION_SEED + 1)
        loses = bool(gain.mean() < -margin_of_error(gain, _LOSS_CONFIDENCE))
    margin = margin_of_error(gain)
    reason = (
        f"among peers at the highest markup, one owner {'loses' if loses else 'does not clearly lose'} without it "
        f"({gain.mean():+,.0f} ±{margin:,.0f} of its reward, in {episodes} validation episodes)"
    )
    return loses, reason


def advise_fine_tuning(
    run: RunSettings, settings: FineTuning, policy: Path, tracker: Tracker, steps: int
) -> tuple[list[ServedResult], Advice]:
    shipped = shipped_provider(run.market)
    candidates = [Deployment(THIS_POLICY, str(policy.resolve()), reserve) for reserve in (FALLBACK, LEARNED)]
    advised, reason = _advise(run, settings, candidates, shipped)
    results = _score(run, candidates, run.eval_seeds, tracker, steps)
    by_deployment = {result.deployment: result for result in results}
    return results, _explain(run, by_deployment[advised], by_deployment[shipped], reason)


def _score(
    run: RunSettings, candidates: Sequence[Deployment], episodes: int, tracker: Tracker, steps: int, *, is_shown: bool = True
) -> list[ServedResult]:
    """Print and log the candidates beside the default provider and the constant."""
    others = [replace(other, reserve=candidates[-1].reserve) for other in (shipped_provider(run.market), control(run.market))]
    days = f", on {run.env.recorded.split or 'test'} days" if run.env.recorded else ""
    title = f"as served{days}, at a target of {target_of(run):g}"
    results = _compare(run, [*candidates, *others], episodes, run.eval_first_seed, title, is_shown=is_shown)
    tracker.table("eval/served", COLUMNS, served_rows(results), steps)
    return results


def _compare(
    simulation: Simulation, deployments: Sequence[Deployment], episodes: int, seed: int, title: str, *, is_shown: bool = True
) -> list[ServedResult]:
    results = []
    with progress_bar(title.partition(",")[0], len(deployments)) as advance:
        for deployment in deployments:
            results.append(play_served(simulation, deployment, episodes, seed))
            advance()
    if is_shown:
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
    """Choose the best candidate that passes validation, also on slower engines, or else the default provider."""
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


def _explain(run: RunSettings, advised: ServedResult, shipped: ServedResult, reason: str) -> Advice:
    deployment, target = advised.deployment, target_of(run)
    print(f"advice: serve {deployment.label} under reserve={deployment.reserve}. In validation, {reason}.")
    print("This assumes that all members follow it.")
    if advised.attainment.mean() < target:
        print(f"warning: in the evaluation above, it attains {advised.attainment.mean():.2%}, less than the target")
    if advised is shipped:
        print("It is the default, so a member who follows it alone changes nothing.")
        return Advice(deployment.label, deployment.reserve, target, reason, gain_alone=0.0)
    lead = cell(estimate(advised.gain_over(shipped), mean), "+.3f")
    print(f"In the evaluation above, which does not affect the advice, that gain is {lead} (95% interval).")
    alone = play_served(run, deployment, run.eval_seeds, run.eval_first_seed, among=shipped.deployment)
    gain = alone.gain_over(shipped, providers=1)
    print(
        f"If only the first member follows it, it gains {cell(estimate(gain, mean), '+.3f')} "
        f"of the cost of its GPU, and the market attains {alone.attainment.mean():.2%}."
    )
    return Advice(deployment.label, deployment.reserve, target, reason, gain_alone=float(gain.mean()))
