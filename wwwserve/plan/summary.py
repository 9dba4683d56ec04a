"""Puts a plan into words and numbers, for the terminal and the report alike."""

import math
from collections import Counter
from collections.abc import Callable
from dataclasses import asdict
from typing import Any

import numpy as np

from wwwserve.market.action import TIER_NAMES
from wwwserve.plan.candidates import TRAINED, Row
from wwwserve.plan.fitting import Fit
from wwwserve.plan.fleet import Fleet
from wwwserve.plan.history import DAY_S, History, duration, percent, rates, training_part
from wwwserve.plan.planner import Plan
from wwwserve.plan.twin import Score, context_tokens

HEADER = ("policy", "cost per month", "saved", "attainment", "p95 latency", "starts per day", "")


def understood(history: History, fleet: Fleet) -> list[tuple[str, str]]:
    requests = history.requests
    peak = rates(requests, 60.0, history.span_s).max()
    lengths = [
        "{:,.0f} (p95 {:,.0f})".format(*np.percentile(requests[name], (50, 95))) for name in ("prompt_tokens", "output_tokens")
    ]
    facts = [
        ("source", history.source + (f", model {history.model}" if history.model else "")),
        ("requests", f"{len(requests):,} in {duration(history.span_s)}"),
        ("rate", f"mean {len(requests) / history.span_s:.3g} per s, busiest minute {peak:.3g} per s"),
        ("tokens", f"median prompt {lengths[0]}, median output {lengths[1]}"),
    ]
    kinds = Counter((one.hardware, one.profile.cost_per_hour, round(one.profile.start_s)) for one in fleet.engines)
    for (hardware, price, start_s), count in kinds.items():
        facts.append(("engines", f"{count} x {hardware} at {price:g} per hour, start in {start_s} s"))
    if (running := history.running) is not None:
        facts.append(("running", f"{running.mean():.3g} engines on average, from {running.min():.0f} to {running.max():.0f}"))
    facts += dict.fromkeys(("profile", f"{engine.hardware}: {engine.trust}") for engine in fleet.engines)
    facts += [("objective", f"{fleet.objectives[tier]} (tier {TIER_NAMES[tier]})") for tier in np.unique(requests["tier"])]
    return [*facts, ("target", f"{100.0 * fleet.target:g} % of the requests meet their objectives")]


def twin_check(fit: Fit) -> str:
    if not fit.latencies_s:
        return "Without recorded latencies, the twin is neither fitted nor checked."
    pairs = "; ".join(f"{name} {twin:.3g} s in the twin, {real:.3g} s recorded" for name, (twin, real) in fit.latencies_s.items())
    text = f"Latency in the later half of the history: {pairs}."
    if fit.factor != 1.0:
        text += f" A fit to the earlier half has changed the twin's by {100.0 * (fit.factor - 1.0):+.0f} %."
    if fit.is_too_slow and not (fit.is_too_fast or fit.has_hit_bound):
        return f"warning: {text} The twin is too slow, so the plan overstates the need; `live_bridge calibrate` measures a profile."
    return text


def warnings(plan: Plan) -> list[str]:
    texts, running, engines = list(plan.history.warnings), plan.history.running, plan.fleet.engines
    if guessed := [engine.hardware for engine in engines if engine.is_guessed]:
        texts.append(f"{len(guessed)} engines have only the node's default profile, {guessed[0]}; --engines describes them.")
    if running is not None and not np.percentile(running, 90) <= len(engines) <= running.max():
        texts.append(f"The fleet has {len(engines)} engines, but the source shows up to {running.max():.0f} that ran at once.")
    requests, context = plan.history.requests, context_tokens(plan.fleet)
    if too_long := np.count_nonzero(requests["prompt_tokens"] > context - requests["output_tokens"]):
        texts.append(f"{too_long:,} requests are cut to the {context:,} tokens of the smallest KV cache; check the description.")
    if plan.has_missed_target:
        texts.append(f"Only {percent(plan.recorded_attainment or 0.0)} of the recorded requests were answered in time.")
    if growth := plan.growth:
        texts.append(
            f"The load grows by {100.0 * (growth.ratio - 1.0):.0f} % from the first {duration(growth.period_s)} to the last. "
            + ("Unless that is a daily or weekly cycle, it" if growth.period_s < 7.0 * DAY_S else "It")
            + f" uses up the headroom in {duration(growth.seconds_until(plan.headroom))}: plan again by then, or raise --headroom."
        )
    return [f"warning: {text}" for text in texts]


def _range(row: Row, value: Callable[[Score], float], show: Callable[[float], str]) -> str:
    return " to ".join(dict.fromkeys(map(show, sorted(map(value, row.scores)))))


def caption(plan: Plan) -> str:
    baseline = "always on, since the source does not show what ran; if you scale already, give --current-cost"
    if plan.current_cost:
        baseline = f"what ran, {plan.current_cost:,.0f} a month"
    days = f"The table covers {plan.scored_on}, on which the rules are also tuned."
    if not plan.tuned_on.is_whole:
        days = (
            f"Policies are tuned on the peaks ({plan.tuned_on}), and the table covers a typical {duration(plan.scored_on.span_s)}."
        )
        if shared_s := plan.scored_on.overlap_s(plan.tuned_on):
            days += f" The two overlap by {duration(shared_s)}."
    if (share := _trained_share(plan)) is not None:
        days += (
            f" The fine-tuned policy was trained on the earlier half of the history: {100.0 * share:.0f} % of the table's time"
            " and half of the stress test are not held out, so its figures may be optimistic."
        )
    return f"{days} Savings are relative to {baseline}."


def _trained_share(plan: Plan) -> float | None:
    """Return the share of the scored time that was open to training; None without a fine-tuned policy."""
    if not any(row.key == TRAINED for row in plan.rows):
        return None
    return plan.scored_on.overlap_s(training_part(plan.history)) / plan.scored_on.span_s


def cells(plan: Plan, row: Row) -> list[str]:
    remark = row.obstacle if row.attainment >= plan.fleet.target else "misses the target"
    return [
        row.label,
        _range(row, lambda score: score.cost_per_month, "{:,.0f}".format),
        _range(row, lambda score: 1.0 - score.cost_per_month / plan.baseline_cost, lambda share: f"{round(100.0 * share)} %"),
        _range(row, lambda score: score.attainment, percent),
        _range(row, lambda score: score.p95_s, lambda p95_s: f"{p95_s:.3g} s" if math.isfinite(p95_s) else "too late"),
        _range(row, lambda score: score.starts_per_day, "{:.0f}".format),
        "recommended" if row is plan.recommended else remark,
    ]


def verdict(plan: Plan) -> list[str]:
    if plan.recommended is None:
        return [f"No recommendation. {plan.refusal}"]
    cost = plan.checks[0].cost_per_month
    saved = round(100.0 * (1.0 - cost / plan.baseline_cost))
    change = f"{abs(saved)} % {'more' if saved < 0 else 'less'} than {'what ran' if plan.current_cost else 'always on'}"
    advice = f"Recommended: {plan.recommended.label}. It costs {cost:,.0f} a month, {change}."
    if plan.recommended is plan.rows[0] and not saved:
        advice = f"Keep all engines on, for {cost:,.0f} a month: nothing cheaper is safe."
    headroom = (
        f"It has at least {100.0 * plan.headroom:g} % headroom. In a replay of all {duration(plan.history.span_s)}, it attains:"
    )
    return [advice, headroom, *(f"  {percent(check.attainment):>8} {check.condition}" for check in plan.checks)]


def assumptions(plan: Plan) -> list[str]:
    requests, fleet = plan.history.requests, plan.fleet
    notes = [*plan.history.notes, *fleet.notes]
    if not requests["shared_tokens"].any():
        notes.append("No prompt is found in a prefix cache, since the source shows no sessions or cached tokens.")
    if fixed := sum(not fleet.is_releasable(engine) for engine in fleet.engines):
        notes.append(f"The node cannot stop {fixed} of the engines, so only a fixed fleet does without them.")
    return [
        *notes,
        "An engine costs its price while it starts, serves or drains, and nothing while it is released. Every start succeeds.",
        "A month is 730 hours like the replayed ones, which begin with all engines on. Costs are in the currency of the prices.",
        "Tuning uses slower engines, and half of the misses that the target allows beyond those of always on.",
        "Rows that cost more than the recommended one are not stress-tested.",
        "KEDA scales on requests in flight with the HPA's defaults, behind a balancer that picks the least busy engine.",
        "The clairvoyant schedule follows the coming load without headroom. It is a yardstick, and no optimum.",
    ]


def to_json(plan: Plan) -> dict[str, Any]:
    """The figures of each row are those at the cautious end of a range."""
    rows = {
        row.key: {
            "label": row.label,
            "cost_per_month": row.cost,
            "cost_share": row.cost / plan.rows[0].cost,
            "lowest_cost_share": min(score.cost_per_month for score in row.scores) / plan.rows[0].cost,
            "attainment": row.attainment,
            "p95_s": p95_s if math.isfinite(p95_s := max(score.p95_s for score in row.scores)) else None,
            "starts_per_day": max(score.starts_per_day for score in row.scores),
        }
        for row in plan.rows
    }
    return {
        "requests": len(plan.history.requests),
        "span_s": plan.history.span_s,
        "target": plan.fleet.target,
        "scored_from_s": plan.scored_on.periods[0][0],
        "scored_share_trained_on": _trained_share(plan),
        "current_cost_per_month": plan.current_cost,
        "recommended": plan.recommended.key if plan.recommended else None,
        "refusal": plan.refusal or None,
        "headroom": plan.headroom,
        "checks": [asdict(check) for check in plan.checks],
        "warnings": warnings(plan),
        "rows": rows,
    }
