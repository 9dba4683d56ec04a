"""Compares the policy of a run with others, and states the result in sentences. All figures are means over episodes."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

import numpy as np
from rich.table import Table
from rich.text import Text

from wwwserve.agents.evaluation import statistics
from wwwserve.agents.evaluation.metrics import Array
from wwwserve.agents.evaluation.results import Evaluation, mean_of
from wwwserve.agents.evaluation.scoring import Scores, Seat
from wwwserve.agents.evaluation.served import served_metrics
from wwwserve.agents.evaluation.trained_game import describe_limits
from wwwserve.limits import OwnerLimits
from wwwserve.reserve_model import LEARNED

_GPU_COLUMNS = {"attainment": ("attainment", ".1%"), "gpu_cost": ("GPU cost", ".0%")}
_BUYER_COLUMNS = {"demand_served": ("users served", ".1%"), "price": ("price", ".3g")}
"""Heading and format, by metric."""


@dataclass(frozen=True)
class Comparison:
    metrics: Mapping[str, Mapping[str, Array]]  # policy -> metric -> (episodes,); welfare is without a reward function
    subject: str
    reference: str | None
    reference_role: str
    is_served: bool = False
    condition: str = ""  # the limits, where a report has several comparisons
    metric: str = "welfare"  # that is compared
    limits: Mapping[str, str] = field(default_factory=dict)  # of the subject and the reference, as `describe_limits` says them

    @classmethod
    def with_baselines(cls, evaluation: Evaluation, subject: str) -> Comparison:
        metrics = {
            name: {**one.metrics, "welfare": one.metrics["unshaped_welfare"], "shaped_welfare": one.metrics["welfare"]}
            for name, one in evaluation.played.items()
        }
        plain = replace(evaluation, played={name: replace(one, metrics=metrics[name]) for name, one in evaluation.played.items()})
        other = "other " if evaluation.played[subject].agent_steps is None else ""
        kind = "baseline" if evaluation.is_elastic else "decentralised baseline"
        return cls(metrics, subject, plain.best_baseline(subject), f"the best {other}{kind}")

    @classmethod
    def as_served(cls, results: Mapping[Seat, Scores], subject: Seat, shipped: Seat, scenario: OwnerLimits) -> Comparison:
        metrics = {_name(seat): served_metrics(scores) for seat, scores in results.items()}
        limits = {_name(seat): describe_limits(scenario, seat.limits) for seat in (subject, shipped)}
        return cls(metrics, _name(subject), _name(shipped), "the default provider", is_served=True, limits=limits)

    @property
    def title(self) -> str:
        return self.condition or ("As served" if self.is_served else "")

    @property
    def episodes(self) -> int:
        return len(self.metrics[self.subject][self.metric])

    @property
    def lead(self) -> statistics.Estimate:
        return self.gain(self.subject, self.reference or self.subject)

    @property
    def trade_off(self) -> tuple[str, str]:
        """The metrics of cost and of service that tell policies apart in this market."""
        if np.isfinite(self.mean(self.subject, "demand_served")):
            return "price", "demand_served"
        costs = [self.mean(name, "gpu_cost") for name in self.metrics]
        return "gpu_cost" if self.is_served or np.ptp(costs) > 1e-6 else "latency_s_mean", "attainment"

    def mean(self, policy: str, metric: str) -> float:
        return mean_of(self.metrics[policy], metric)

    def gain(self, policy: str, other: str) -> statistics.Estimate:
        return statistics.paired_difference(self.metrics[policy][self.metric], self.metrics[other][self.metric], statistics.mean)


def _name(seat: Seat) -> str:
    reserve = seat.limit("reserve")
    return seat.label if reserve == LEARNED else f"{seat.label} (reserve={reserve})"


def comparison_table(comparison: Comparison, owner: Comparison | None, *, has_gpu_cost: bool) -> Table:
    """Show the subject and the reference. `owner` compares one provider's own reward, on the same episodes."""
    subject, reference = comparison.subject, comparison.reference
    columns = dict(_BUYER_COLUMNS if "demand_served" in comparison.trade_off else _GPU_COLUMNS, welfare=("welfare", ",.0f"))
    if not has_gpu_cost:
        columns.pop("gpu_cost", None)
    gains = {"lead": comparison.lead} if reference else {}
    if owner:
        gains["owner's gain"] = owner.lead
    title = f"{f'{comparison.title}: means' if comparison.title else 'Means'} of {comparison.episodes} episodes"
    table = Table(title=title, caption="In brackets: paired 95% intervals" if gains else None)
    table.add_column("policy", overflow="fold")
    for heading in (*(heading for heading, _ in columns.values()), *gains):
        table.add_column(heading, justify="right")
    for name in filter(None, (subject, reference)):
        means = [(comparison.mean(name, metric), form) for metric, (_, form) in columns.items()]
        cells = ["-" if np.isnan(mean) else format(mean, form) for mean, form in means]
        cells += [statistics.cell(gain if name == subject else None, "+,.0f") for gain in gains.values()]
        table.add_row(*map(Text, (name, *cells)))
    return table


def describe_played(comparison: Comparison) -> str:
    """Say under which limits the policies of `comparison_table` have played."""
    if len(set(comparison.limits.values())) == 1:
        return f"Played {comparison.limits[comparison.subject]}."
    return "\n".join(f"Played {limits}: {name}." for name, limits in comparison.limits.items())


def describe_learning(curve: Sequence[tuple[float, float]]) -> list[str]:
    """Describe the ends of a curve of agent-steps and welfare, if it has two."""
    if len(curve) < 2:
        return []
    (first_step, first), (last_step, last) = curve[0], curve[-1]
    span = f"From agent-step {first_step:,.0f} to {last_step:,.0f}" if first_step else f"In {last_step:,.0f} agent-steps"
    return [f"{span}, welfare on the learning curve's episodes went from {first:,.0f} to {last:,.0f}."]


def describe_verdict(verdict: Comparison, table: Comparison) -> list[str]:
    """State the result of many episodes against one rule, and what the fewer episodes of all baselines add."""
    subject, rule, best = verdict.subject, str(verdict.reference), table.reference
    service = f"it {_service(table, subject)}; {rule} {_service(table, rule, is_brief=True)}"
    sentences = [describe_lead(verdict), f"On the first {table.episodes}, {service}."]
    if best and best != rule:
        welfare = f"{table.mean(best, 'welfare'):,.0f} against the policy's {table.mean(subject, 'welfare'):,.0f}"
        sentences.append(f"On those, the best baseline is {best}, with {welfare}.")
    return sentences


def describe_result(comparison: Comparison) -> list[str]:
    subject, reference = comparison.subject, comparison.reference
    service = f"It {_service(comparison, subject)}"
    if reference is not None and comparison.episodes >= 2:
        service += f"; {reference} {_service(comparison, reference, is_brief=True)}"
    return [describe_lead(comparison), f"{service}."]


def describe_lead(comparison: Comparison) -> str:
    """A policy is ahead or behind only if the interval of the paired difference excludes 0."""
    subject, reference = comparison.subject, comparison.reference
    condition = comparison.title
    opening = f"{f'{condition} on' if condition else 'On'} {comparison.episodes} evaluation episodes, {subject}"
    welfare = comparison.mean(subject, "welfare")
    if reference is None or comparison.episodes < 2:
        return f"{opening} has a welfare of {welfare:,.0f}."
    gain = comparison.lead
    has_buyers = "demand_served" in comparison.trade_off  # welfare leaves out their surplus, so competition lowers it
    verdict = "does not differ clearly from"
    if gain.low > 1e-6:
        verdict = "earns providers more than" if has_buyers else "beats"
    elif gain.high < -1e-6:
        verdict = "earns providers less than" if has_buyers else "loses to"
    return (
        f"{opening} {verdict} {comparison.reference_role}, {reference}: "
        f"welfare {welfare:,.0f} against {comparison.mean(reference, 'welfare'):,.0f} ({_with_interval(gain)})."
    )


def describe_owner_gain(comparison: Comparison) -> str:
    """As `describe_lead`, where the metric is one provider's own reward, and all others play the reference."""
    gain, rule = comparison.lead, str(comparison.reference)
    verdict = "about the same"
    if gain.low > 1e-6:
        verdict = "more"
    elif gain.high < -1e-6:
        verdict = "less"
    own, other = (comparison.mean(name, comparison.metric) for name in (comparison.subject, rule))
    return (
        f"Among providers that play {rule} under the same limits, one owner earns {verdict} by serving {comparison.subject}: "
        f"its own reward is {own:,.0f} against {other:,.0f} ({_with_interval(gain)})."
    )


def _with_interval(gain: statistics.Estimate) -> str:
    spec = "+,.0f" if min(abs(gain.low), abs(gain.high)) >= 1 else "+,.2f"
    return f"{gain.point:{spec}}, 95% interval {gain.low:{spec}} to {gain.high:{spec}}"


def _service(comparison: Comparison, policy: str, *, is_brief: bool = False) -> str:
    cost, share = (comparison.mean(policy, metric) for metric in comparison.trade_off)
    match comparison.trade_off[0]:
        case "price" if np.isnan(cost):
            return "sells nothing"
        case "price":
            brief, full = f"{cost:.3g}", f"of paying users at a mean price of {cost:.3g} credits"
        case "gpu_cost":
            brief, full = f"{cost:.0%}", f"of requests within the SLO at {cost:.0%} of the cost of running all GPUs"
        case _:
            brief, full = f"{cost:.1f} s", f"of requests within the SLO at a mean latency of {cost:.1f} s"
    return f"serves {share:.1%} at {brief}" if is_brief else f"serves {share:.1%} {full}"
