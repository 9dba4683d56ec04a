"""Makes a plan: compares the policies on a fitted twin, and decides whether any of them is safe to recommend."""

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from pathlib import Path

import numpy as np

from wwwserve.conf import ConfigError
from wwwserve.envs.scenario import TOLERATED_CUT
from wwwserve.plan.candidates import KEDA, Comparison, Row
from wwwserve.plan.fitting import TOLERATED_ERROR, Fit
from wwwserve.plan.fleet import Fleet
from wwwserve.plan.history import HOUR_S, Growth, History, Part, growth_of, percent
from wwwserve.plan.stress import Check, StressTest, cheapest_that_holds
from wwwserve.plan.twin import MONTH_S, context_tokens, cut_share

HEADROOM = 0.2
_PROFILE_ADVICE = "Check the model, the GPUs and their number, or measure a profile with `live_bridge calibrate`"
_MIN_SAVING = 0.02
"""Share of the cost below which a change of autoscaler is not worth it."""


@dataclass(frozen=True)
class Plan:
    history: History
    fit: Fit
    tuned_on: Part
    scored_on: Part
    headroom: float
    growth: Growth | None
    current_cost: float | None  # per month, of what really ran; None = unknown
    rows: list[Row]  # always on first
    recommended: Row | None = None
    checks: list[Check] = field(default_factory=list)  # that it has passed
    for_node: Row | None = None  # the cheapest row that holds and that a node can run
    refusal: str = ""  # why nothing is recommended

    @property
    def fleet(self) -> Fleet:
        return self.fit.fleet

    @property
    def baseline_cost(self) -> float:
        return self.current_cost or self.rows[0].cost

    @property
    def recorded_attainment(self) -> float | None:
        """Of the objective for the whole answer, if the source has the latencies of single requests."""
        latencies, tiers = self.history.requests["latency_s"], self.history.requests["tier"]
        known = np.count_nonzero(latencies > 0.0)
        if not known or self.history.smooth is not None:
            return None
        late = sum(np.count_nonzero((tiers == tier) & (latencies > one.slo_s)) for tier, one in self.fleet.objectives.items())
        return float(1.0 - late / known)

    @property
    def has_missed_target(self) -> bool:
        return self.recorded_attainment is not None and self.recorded_attainment < self.fleet.target


def recorded_cost(history: History, fleet: Fleet) -> float | None:
    """Per month. Where the source only counts the running engines, each has the mean price."""
    if history.running is None:
        return None
    share = history.cost_share or float(history.running.mean()) / len(fleet.engines)
    return share * sum(engine.profile.cost_per_hour for engine in fleet.engines) * MONTH_S / HOUR_S


def _defects(plan: Plan) -> list[str]:
    defects = list(plan.history.defects)
    if (lost := cut_share(plan.fleet, plan.history.requests)) > TOLERATED_CUT:
        defects.append(
            f"The twin lacks {100.0 * lost:.0f} % of the prompt or output tokens, since its smallest KV cache holds "
            f"{context_tokens(plan.fleet):,}. Describe the engines that served these requests with --engines."
        )
    if plan.fit.is_too_fast:
        cause = f"it is more than {100.0 * TOLERATED_ERROR:g} % faster than your engines were, and no fit explains that"
    elif plan.fit.has_hit_bound:
        cause = "your engines' speed differs from their profile by more than a fit may correct"
    else:
        return defects
    return [*defects, f"The twin is off: {cause}. {_PROFILE_ADVICE}."]


def _without_headroom(plan: Plan, failed: Check | None) -> Plan:
    if plan.fit.is_too_slow:
        return replace(plan, refusal=f"The twin misses the target, but it is slower than your engines were. {_PROFILE_ADVICE}.")
    assert failed is not None
    cause = f"Even with all engines on, only {percent(failed.attainment)} of the requests meet their objectives"
    return replace(plan, refusal=f"{cause} {failed.condition}. Add engines, relax the objectives, or lower --headroom.")


def _recommend(plan: Plan, comparison: Comparison, test: StressTest) -> Plan:
    rows = {row.key: row for row in plan.rows}
    best = cheapest_that_holds(rows, [*rows], test.failure, comparison.scored)
    plan = replace(plan, rows=[*rows.values()])
    if best is None:
        return _without_headroom(plan, test.failure(comparison.always_on))
    worthwhile_cost = (1.0 - _MIN_SAVING) * comparison.always_on.cost
    if best.cost > worthwhile_cost and not test.failure(comparison.always_on):
        best = comparison.always_on
    cost = test.checks(best)[0].cost_per_month
    is_scaled = plan.baseline_cost < worthwhile_cost
    if is_scaled and cost > (1.0 - _MIN_SAVING) * plan.baseline_cost and not plan.has_missed_target:
        cause = f"the cheapest policy with {100.0 * plan.headroom:g} % headroom ({best.label}) costs {cost:,.0f}"
        return replace(plan, refusal=f"There is nothing to save: what ran cost {plan.baseline_cost:,.0f} a month, and {cause}.")
    for_node = None if best.key == KEDA else best
    if for_node is None and plan.fleet.is_node:
        for_node = cheapest_that_holds(rows, [key for key in rows if key != KEDA], test.failure, comparison.scored)
    return replace(plan, rows=[*rows.values()], recommended=best, checks=test.checks(best), for_node=for_node)


def make_plan(
    scratch: Path,
    history: History,
    fit: Fit,
    parts: tuple[Part, Part],
    headroom: float = HEADROOM,
    current_cost: float | None = None,
    train: Callable[[], Path] | None = None,
) -> Plan:
    """`train` returns the folder of a further policy. Raises ConfigError if all engines together miss the target."""
    fleet, growth = fit.fleet, growth_of(history)
    comparison = Comparison(scratch, history, fleet, parts, headroom)
    plan = Plan(history, fit, *parts, headroom, growth, current_cost or recorded_cost(history, fleet), [comparison.always_on])
    if defects := _defects(plan):
        return replace(plan, refusal=" ".join(defects))
    if comparison.always_on.attainment < fleet.target:
        if fit.is_too_slow:
            return _without_headroom(plan, None)
        cause = f"even with all engines on, only {percent(comparison.always_on.attainment)} of the requests meet their objectives"
        raise ConfigError(f"the target is {100.0 * fleet.target:g} %, but {cause}; add GPUs, relax --slo-s, or lower --target")
    test = StressTest(scratch, history, fleet, headroom, growth)
    is_worth_a_test = plan.tuned_on.is_whole or comparison.reference < fleet.target  # that of a long history takes minutes
    if is_worth_a_test and (failed := test.failure(comparison.always_on)):
        return _without_headroom(plan, failed)
    plan = replace(plan, rows=comparison.rows(train() if train else None))
    return _recommend(plan, comparison, test)
