"""Results of an evaluation: every metric of every policy on every seed, with summaries, tables and JSON."""

import math
import sys
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import accumulate
from typing import TYPE_CHECKING, Any

import numpy as np
from numpy.typing import NDArray
from rich.console import Console, ConsoleOptions, RenderableType, RenderResult
from rich.table import Table
from rich.text import Text

from wwwserve.agents.evaluation import owners, statistics
from wwwserve.agents.evaluation.metrics import METRICS, PROTOCOL_VERSION, RELATIVE
from wwwserve.agents.evaluation.statistics import Estimate
from wwwserve.agents.policies.registry import HINDSIGHT

if TYPE_CHECKING:
    from wwwserve.agents.policies.registry import Controller, Dispatch

BEST_RULE = "tuned_autoscaler"
REFERENCES = (BEST_RULE, "always_on", "ppo_general", "ppo_wwwserve", "specialist", "least_requests", "paper", "local_only")
"""Policies that all others are compared with, seed by seed."""
BOUND = "central"
SCALE = "specialist", "omniscient"
"""The best hand-written rule, and a scheduler that knows the length of every answer: 0 and 1 of a score."""
SHOWN = (
    "slo_attainment",
    "latency_s_mean",
    "latency_s_p50",
    "latency_s_p95",
    "ttft_s_mean",
    "goodput_rps",
    "delegated_share",
    "unfinished_share",
    "welfare",
)
_BUYER_COLUMNS = {"price": ".3f", "demand_served": ".3f", "consumer_surplus": ",.0f", "profit": ",.0f"}

NO_LIMITS = "without limits"
WIDTH = 160
"""Width of tables when the output is not a terminal."""

Array = NDArray[np.float64]


@dataclass(frozen=True)
class PolicyResult:
    """Results of one policy on all seeds."""

    name: str
    controller: "Controller"
    dispatch: "Dispatch"
    agent_steps: int | None  # decisions in all stages of its training; None for policies without training
    metrics: Mapping[str, Array]  # name -> (seeds,); nan: the episode gives no such value
    curve: Array  # (seeds, thresholds) SLO attainment
    latencies_s: tuple[Array, ...]  # one a seed: of every due request, or every nth in a large evaluation; inf: no answer
    over_time: Array  # (seeds, bins) mean latency of the requests that arrived in each part of the episode; nan: none did
    wealth: Array  # (times, seeds, providers) credits
    providers: Mapping[str, Array]  # accounts, counters and metrics of each at the end, name -> (seeds, providers)
    learned_quote: bool = False
    limits: str = NO_LIMITS  # under which it has played, in words

    @property
    def is_active(self) -> NDArray[np.bool_]:
        """Which providers had users or sales, or paid for a GPU while paying users bought elsewhere, (seeds, providers)."""
        has_traded = (self.providers.get("sales", 0.0) > 0.0) | (self.providers.get("profit", 0.0) != 0.0)
        return np.asarray(np.isfinite(self.providers["slo_attainment"]) | has_traded)


@dataclass(frozen=True)
class Evaluation:
    """Policies on the same seeds of one scenario; seed i is network i of a batch of seed `first_seed`."""

    scenario: str
    first_seed: int
    seeds: int
    horizon_s: float
    thresholds: Array  # (thresholds,) of the curves: seconds, or multiples of each request's SLO
    relative: bool  # whether thresholds are multiples
    slo: float  # the scenario's own SLO on the axis of the thresholds
    times_s: Array  # (times,) of wealth
    played: Mapping[str, PolicyResult]
    alone: Array | None = None  # (seeds, providers) rewards if all owners stay alone

    @property
    def limits(self) -> str:
        """Say under which limits the policies have played, by name if those differ."""
        names: dict[str, list[str]] = {}
        for name, played in self.played.items():
            names.setdefault(played.limits, []).append(name)
        return next(iter(names)) if len(names) == 1 else "; ".join(f"{', '.join(some)} {limits}" for limits, some in names.items())

    @property
    def is_elastic(self) -> bool:
        """Whether engines could be released."""
        return any(np.isfinite(one.metrics.get("engine_starts", np.nan)).any() for one in self.played.values())

    @property
    def has_prices(self) -> bool:
        """Whether it took place in the open market."""
        return any("price" in one.metrics for one in self.played.values())

    @property
    def has_buyers(self) -> bool:
        return any("profit" in one.metrics for one in self.played.values())

    @property
    def _omits_surplus(self) -> bool:
        """Whether paying users have a surplus, which welfare leaves out."""
        return any(np.any(one.metrics.get("consumer_surplus", 0.0)) for one in self.played.values())

    @property
    def is_shaped(self) -> bool:
        """Whether a reward function has changed the welfare."""
        return any(
            "unshaped_welfare" in one.metrics and not np.array_equal(one.metrics["unshaped_welfare"], one.metrics["welfare"])
            for one in self.played.values()
        )

    @property
    def shown_metrics(self) -> tuple[str, ...]:
        shown = (*SHOWN, *_BUYER_COLUMNS) if self.has_buyers else SHOWN
        return (*shown, "unshaped_welfare") if self.is_shaped else shown

    @property
    def ranking(self) -> list[str]:
        """The policies by mean welfare, the highest first."""
        return sorted(self.played, key=lambda name: -self.played[name].metrics["welfare"].mean())

    def best_baseline(self, subject: str | None) -> str | None:
        """Return the best untrained policy but `subject`. Where GPUs are free, central schedulers are bounds and do not count."""
        rules = [name for name in self.ranking if name != subject and self.played[name].agent_steps is None]
        return next((name for name in rules if self.is_elastic or self.played[name].dispatch == "market"), None)

    def estimate(self, policy: str, metric: str) -> Estimate | None:
        """Give the interquartile mean over seeds and its 95 % interval; None when a seed has no value.

        What sets policies beside one another is a ratio of means.
        """
        if metric in RELATIVE:
            return self.price_of_anarchy(policy) if metric == "price_of_anarchy" else self.score(policy)
        values = self._values(policy, metric)
        if metric == "price" and self.has_prices:  # of the episodes with trade
            prices = self.played[policy].metrics.get(metric, np.zeros(0))
            values = prices[np.isfinite(prices)] if np.isfinite(prices).sum() > 1 else None
        if values is None:
            return None
        point, low, high = statistics.estimate(values)
        if METRICS[metric].unit in {"share", "0..1"}:  # Student's interval knows no bounds
            return Estimate(point, max(low, 0.0), min(high, float(values.max(initial=1.0))))
        return Estimate(point, low, high)

    def difference(self, policy: str, reference: str, metric: str) -> Estimate | None:
        """Give the interquartile mean of policy - reference, seed by seed, and its 95 % interval."""
        values, others = self._values(policy, metric), self._values(reference, metric)
        return None if values is None or others is None else statistics.paired_difference(values, others)

    def improvement(self, policy: str, reference: str, metric: str) -> Estimate | None:
        """Give the probability that a seed of `policy` is better than a seed of `reference`; None where no way is better."""
        values, others = self._values(policy, metric), self._values(reference, metric)
        sign = {"higher": 1.0, "lower": -1.0, "neither": 0.0}[METRICS[metric].direction]
        if values is None or others is None or not sign:
            return None
        return statistics.probability_of_improvement(sign * values, sign * others)

    def price_of_anarchy(self, policy: str) -> Estimate | None:
        """Give the welfare of the scheduler `central` over that of `policy`; None without it, or when one is not above 0.

        `hindsight` takes its place if it has played. With paying users there is none: welfare leaves out their surplus.
        """
        bound = HINDSIGHT if HINDSIGHT in self.played else BOUND
        if bound not in self.played or self._omits_surplus:
            return None
        return statistics.ratio_of_means(self.played[bound].metrics["welfare"], self.played[policy].metrics["welfare"])

    def score(self, policy: str) -> Estimate | None:
        """Give the welfare on the scale of SCALE, or from BEST_RULE to `hindsight`; None without both, or with paying users."""
        scale = (BEST_RULE, HINDSIGHT) if HINDSIGHT in self.played else SCALE
        if not set(scale) <= self.played.keys() or self._omits_surplus:
            return None
        return statistics.on_scale(*(self.played[name].metrics["welfare"] for name in (policy, *scale)))

    def summary(self, policy: str) -> dict[str, Estimate | None]:
        """Give every metric of METRICS as an estimate."""
        return {name: self.estimate(policy, name) for name in METRICS}

    def card_scores(self) -> dict[str, dict[str, dict[str, list[float] | None]]]:
        """Give the scores that go into a policy's card: scenario -> metric -> policy -> [point, low, high]."""
        summaries = {name: self.summary(name) for name in self.played}
        metrics = (*self.shown_metrics, "latency_s_p99", "score", "price_of_anarchy", *(["gpu_cost"] if self.is_elastic else []))
        return {
            self.scenario: {metric: {name: rounded(summary[metric]) for name, summary in summaries.items()} for metric in metrics}
        }

    def rows(self) -> tuple[list[str], list[list[str | float]]]:
        """Give the columns and rows of a flat table: policy, metric, unit, point, low, high; nan: no value."""
        rows: list[list[str | float]] = []
        for name in self.played:
            for metric, found in self.summary(name).items():
                rows.append([name, metric, METRICS[metric].unit, *(found or (math.nan,) * 3)])
        return ["policy", "metric", "unit", "point", "low", "high"], rows

    def provider_rows(self, policy: str) -> tuple[list[str], list[list[str | float]]]:
        """Give the columns and rows of a table with every provider that was active in each episode of the open market."""
        providers = self.played[policy].providers
        columns = ["reward", "earned", "sales", "revenue", "markup"]
        seats = np.argwhere(self.played[policy].is_active).tolist()
        rows: list[list[str | float]] = [
            [episode, index, *(float(providers[name][episode, index]) for name in columns)] for episode, index in seats
        ]
        return ["episode", "provider", *columns], rows

    def _values(self, policy: str, metric: str) -> Array | None:
        values = self.played[policy].metrics.get(metric, np.array([math.nan]))
        return values if np.isfinite(values).all() else None


def mean_of(metrics: Mapping[str, Array], metric: str) -> float:
    """Average a metric over the episodes that have a value; nan if none has."""
    values = metrics.get(metric, np.zeros(0))
    return float(np.nanmean(values)) if np.isfinite(values).any() else math.nan


def merge(evaluations: Sequence[Evaluation]) -> Evaluation:
    """Merge evaluations of different policies on the same episodes."""
    return replace(evaluations[0], played={name: result for one in evaluations for name, result in one.played.items()})


@dataclass(frozen=True)
class ResultsTable:
    """The terminal table: a ranking by mean welfare, where GPUs cost money or `subject` names the policy of a run.

    Otherwise it has one column a policy, with interquartile means, and continues in a further table if they do not fit.
    """

    evaluation: Evaluation
    subject: str | None = None

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        """Give the title, the tables and the comparisons, as rich asks for them."""
        yield from self._tables(options)
        yield Text(f"Played: {self.evaluation.limits}")
        if note := quote_note(name for name, result in self.evaluation.played.items() if result.learned_quote):
            yield Text(note)

    def _tables(self, options: ConsoleOptions) -> RenderResult:
        if self.evaluation.is_elastic or self.subject:
            yield _ranking_table(self.evaluation, self.subject)
            return
        yield Text(f"{self.evaluation.scenario}: interquartile mean of {self.evaluation.seeds} seeds, and its 95 % interval")
        has_sessions = any(np.isfinite(one.metrics.get("cache_hit_rate", np.nan)).any() for one in self.evaluation.played.values())
        given = [*self.evaluation.shown_metrics, *(["cache_hit_rate"] if has_sessions else [])]
        metrics = ["metric", *(f"{metric}\n{METRICS[metric].unit}" for metric in given)]
        columns = [[name, *(_cell(self.evaluation.estimate(name, metric)) for metric in given)] for name in self.evaluation.played]
        metrics.append("mean welfare")
        for column, result in zip(columns, self.evaluation.played.values(), strict=True):
            column.append(f"{result.metrics['welfare'].mean():,.0f}")
        free = options.max_width - 1 - _width(metrics)
        while columns:
            fitting = max(1, sum(used <= free for used in accumulate(map(_width, columns))))
            header, *rows = zip(metrics, *columns[:fitting], strict=True)
            shown = Table(show_lines=True)
            for name in header:
                shown.add_column(name, justify="left" if name == "metric" else "right", overflow="fold")
            for row in rows:
                shown.add_row(*row)
            yield shown
            columns = columns[fitting:]
        for line in _gains(self.evaluation):
            yield Text(line)


def quote_note(names: Iterable[str]) -> str:
    """Return the line under a table that names the rows with a learned quote; empty without any."""
    listed = ", ".join(dict.fromkeys(names))
    return f"With a learned quote: {listed}" if listed else ""


def _ranking_table(evaluation: Evaluation, subject: str | None) -> Table:
    """One row a policy. It shows means, since only they subtract to the paired difference."""
    reference = evaluation.best_baseline(subject) or evaluation.ranking[0]
    if evaluation.has_buyers:
        formats = dict(_BUYER_COLUMNS)
        note = "welfare: of the providers"
    elif evaluation.is_elastic:
        formats = {"attainment": ".3f", "gpu_cost": ".2f", "latency_s_mean": ".1f"}
        note = "gpu_cost: share of always on"
    else:
        formats = {"attainment": ".3f", "latency_s_mean": ".1f", "delegated_share": ".2f"}
        note = "delegated: executed by peers"
    if evaluation.is_shaped:
        formats["unshaped_welfare"] = ",.0f"
    headers = {"gpu_cost": "gpu_cost", "latency_s_mean": "latency\n(s)"}
    caption = f"{note}. IQM: interquartile mean. Differences are paired, with 95 % intervals."
    shown = Table(title=f"{evaluation.scenario}: means of {evaluation.seeds} episodes", caption=caption)
    shown.add_column("policy", overflow="fold", max_width=20)
    shown.add_column("welfare", justify="right")
    shown.add_column(Text(f"welfare minus\n{reference}"), justify="right", overflow="fold", max_width=28)
    for metric in formats:
        shown.add_column(headers.get(metric, metric.replace("_", "\n")), justify="right")
    shown.add_column("IQM of\nwelfare", justify="right")
    for name in evaluation.ranking:
        metrics = evaluation.played[name].metrics
        welfare = metrics["welfare"]
        gain = statistics.paired_difference(welfare, evaluation.played[reference].metrics["welfare"], statistics.mean)
        means = {metric: mean_of(metrics, metric) for metric in formats}
        shown.add_row(
            Text(name),
            f"{welfare.mean():,.0f}",
            Text("-" if name == reference else statistics.cell(gain, "+,.0f")),
            *("-" if math.isnan(mean) else format(mean, formats[metric]) for metric, mean in means.items()),
            f"{statistics.iqm(welfare[:, None]):,.0f}",
            style="bold" if name == subject else None,
        )
    return shown


def _width(column: Sequence[str]) -> int:
    """Give the characters that a column takes, with its padding and one border."""
    return 3 + max(len(line) for cell in column for line in cell.split("\n"))


def show(shown: RenderableType) -> None:
    """Print a table."""
    Console(width=None if sys.stdout.isatty() else WIDTH).print(shown)


def to_json(evaluation: Evaluation, **more: Any) -> dict[str, Any]:
    """Give everything but single requests, as plain values; what has no value is null.

    more   entries to add, such as config and source
    """
    return {
        "protocol": PROTOCOL_VERSION,
        "scenario": evaluation.scenario,
        "first_seed": evaluation.first_seed,
        "seeds": evaluation.seeds,
        "horizon_s": evaluation.horizon_s,
        "limits": evaluation.limits,
        "statistic": "interquartile mean over seeds, [point, low, high] of the 95 % interval",
        "metrics": {name: metric._asdict() for name, metric in METRICS.items()},
        "thresholds": {"values": evaluation.thresholds.tolist(), "unit": "SLO" if evaluation.relative else "s"},
        "policies": {name: _policy_json(evaluation, played) for name, played in evaluation.played.items()},
        **more,
    }


def comparison(evaluation: Evaluation, played: PolicyResult) -> dict[str, Any]:
    """Give what every file of results says of a policy: its metrics, what they are less those of REFERENCES, and its curve."""
    references = [name for name in REFERENCES if name in evaluation.played and name != played.name]
    return {
        "summary": {name: rounded(found) for name, found in evaluation.summary(played.name).items()},
        "difference": {
            other: {metric: rounded(evaluation.difference(played.name, other, metric)) for metric in played.metrics}
            for other in references
        },
        "curve": [rounded(point) for point in np.clip(statistics.band(played.curve), 0.0, 1.0).T],
    }


def _policy_json(evaluation: Evaluation, played: PolicyResult) -> dict[str, Any]:
    compared = comparison(evaluation, played)
    return {
        "controller": played.controller,
        "dispatch": played.dispatch,
        "agent_steps": played.agent_steps,
        "learned_quote": played.learned_quote,
        "limits": played.limits,
        **compared,
        "probability_of_improvement": {
            other: {metric: rounded(evaluation.improvement(played.name, other, metric)) for metric in played.metrics}
            for other in compared["difference"]
        },
        "per_seed": {name: _plain(values) for name, values in played.metrics.items()},
        "per_provider": {
            name: _plain(values.mean(axis=0)) for name, values in played.providers.items() if name not in owners.BOOKS
        },
        "owners": owners.by_owner(played.providers, evaluation.alone),
        "against_alone": None if evaluation.alone is None else owners.against_alone(played.providers, evaluation.alone),
    }


def _gains(evaluation: Evaluation) -> list[str]:
    """Summarise the gain of each policy over its references in a line."""
    references = [name for name in REFERENCES if name in evaluation.played]
    subjects = [name for name in evaluation.played if name not in references] or references[:1]
    pairs = [(name, other) for name in subjects for other in references if other != name]
    lines = []
    for name, other in pairs:
        gain, latency = (evaluation.difference(name, other, metric) for metric in ("slo_attainment", "latency_s_mean"))
        assert gain is not None and latency is not None  # both have a value whenever a request is due
        differences = f"slo_attainment {statistics.cell(gain, '+.3g')}, mean latency {statistics.cell(latency, '+.3g')} s"
        lines.append(f"{name} against {other}, seed by seed: {differences}")
    return lines


def _cell(found: Estimate | None) -> str:
    return "-" if found is None else f"{_number(found.point)}\n{_number(found.low)}..{_number(found.high)}"


def _number(value: float) -> str:
    if abs(value) >= 100:
        return f"{value:,.0f}"
    return f"{value:.1f}" if abs(value) >= 10 else f"{value:.3f}"


def rounded(found: Any) -> list[float] | None:
    """Round to six significant digits."""
    return None if found is None else [float(f"{value:.6g}") for value in found]


def _plain(values: Array) -> list[float | None]:
    return [float(value) if math.isfinite(value) else None for value in values]
