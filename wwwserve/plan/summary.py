"""Puts a plan into words and numbers, for the terminal and the report alike."""

import math
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import numpy as np

from wwwserve.market.action import TIER_NAMES
from wwwserve.plan.candidates import Row, recommend
from wwwserve.plan.fleet import Fleet
from wwwserve.plan.history import History, Part, Requests, duration, rates
from wwwserve.plan.twin import Score, context_tokens

HEADER = ("policy", "cost per month", "saved", "attainment", "p95 latency", "starts per day", "")
_TOLERATED_ERROR = 0.25
"""By which the twin's latency may differ from the recorded one without a warning."""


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
    facts += dict.fromkeys(("profile", f"{engine.hardware}: {engine.trust}") for engine in fleet.engines)
    facts += [("objective", f"{fleet.objectives[tier]} (tier {TIER_NAMES[tier]})") for tier in np.unique(requests["tier"])]
    return [*facts, ("target", f"{100.0 * fleet.target:g} % of the requests meet their objectives")]


def check_twin(requests: Requests, always_on: Score, *, has_only_means: bool) -> tuple[str, bool]:
    """Compare the recorded latencies with those of the twin; also returns whether it is off."""
    recorded = requests["latency_s"][np.isfinite(requests["latency_s"])].astype(float)
    if not len(recorded):
        return "The source has no latencies, so the twin is not checked against it.", False
    pairs = {"mean": (recorded.mean(), always_on.mean_s)}
    if not has_only_means:
        pairs = {"median": (np.median(recorded), always_on.p50_s), "p95": (np.percentile(recorded, 95), always_on.p95_s)}
    text = "Latency with all engines on: " + "; ".join(
        f"{name} {twin:.3g} s in the twin, {real:.3g} s recorded" for name, (real, twin) in pairs.items()
    )
    if all(abs(twin - real) <= _TOLERATED_ERROR * real for real, twin in pairs.values()):
        return f"{text}.", False
    advice = "Unless fewer engines ran at that time, do not rely on the table: measure a profile with `live_bridge calibrate`"
    return f"{text}. The twin is off by more than {_TOLERATED_ERROR:.0%}. {advice}.", True


def _range(row: Row, value: Callable[[Score], float], show: Callable[[float], str]) -> str:
    return " to ".join(dict.fromkeys(map(show, sorted(map(value, row.scores)))))


def percent(share: float) -> str:
    """Round down, so that a share below the target never looks like it."""
    return f"{math.floor(1e4 * share + 1e-6) / 100.0:.2f} %"


@dataclass(frozen=True)
class Plan:
    history: History
    fleet: Fleet
    earlier: Part
    later: Part
    facts: list[tuple[str, str]]
    twin_check: str
    is_twin_off: bool
    rows: list[Row]  # always on first

    @property
    def recommended(self) -> Row:
        return recommend(self.rows, self.fleet.target)

    @property
    def caption(self) -> str:
        return f"Tuned on the earlier half of the history ({self.earlier}), scored on the later half ({self.later})."

    def _saved(self, score: Score) -> float:
        return max(1.0 - score.cost_per_month / self.rows[0].cost, 0.0)

    def cells(self, row: Row) -> list[str]:
        remark = row.obstacle if row.attainment >= self.fleet.target else "misses the target"
        return [
            row.label,
            _range(row, lambda score: score.cost_per_month, "{:,.0f}".format),
            _range(row, self._saved, lambda share: f"{100.0 * share:.0f} %"),
            _range(row, lambda score: score.attainment, percent),
            _range(row, lambda score: score.p95_s, lambda p95_s: f"{p95_s:.3g} s" if math.isfinite(p95_s) else "too late"),
            _range(row, lambda score: score.starts_per_day, "{:.0f}".format),
            "recommended" if row is self.recommended else remark,
        ]

    @property
    def verdict(self) -> str:
        label, cost, saved, attainment, *_ = self.cells(self.recommended)
        if self.recommended is self.rows[0]:
            return f"Keep all engines on, for {cost} a month: nothing cheaper meets the target."
        return f"Recommended: {label}. It costs {cost} a month, {saved} less than always on, and attains {attainment}."

    @property
    def assumptions(self) -> list[str]:
        requests, fleet = self.history.requests, self.fleet
        notes = [*self.history.notes, *fleet.notes]
        if too_long := np.count_nonzero(requests["prompt_tokens"] > context_tokens(fleet) - requests["output_tokens"]):
            notes.append(f"{too_long:,} requests are cut to the {context_tokens(fleet):,} tokens of the smallest KV cache.")
        if not requests["shared_tokens"].any():
            notes.append("No prompt is found in a prefix cache, since the source shows no sessions.")
        if fixed := sum(not fleet.is_releasable(engine) for engine in fleet.engines):
            notes.append(f"The node cannot stop {fixed} of the engines, so only a fixed fleet does without them.")
        return [
            *notes,
            "An engine costs its price while it starts, serves or drains, and nothing while it is released. Every start succeeds.",
            "A month is 730 hours like the scored ones, which begin with all engines on. Costs are in the currency of the prices.",
            "Tuning uses half of the misses that the target allows beyond those of always on; the rest is a reserve.",
            "KEDA scales on requests in flight with the HPA's defaults, behind a balancer that picks the least busy engine.",
            "The clairvoyant schedule follows the coming load, and is tuned on the scored half. It is a yardstick, and no optimum.",
        ]

    def to_json(self) -> dict[str, Any]:
        """The figures of each row, at the cautious end of a range."""
        rows = {
            row.key: {
                "label": row.label,
                "cost_per_month": row.cost,
                "cost_share": row.cost / self.rows[0].cost,
                "lowest_cost_share": min(score.cost_per_month for score in row.scores) / self.rows[0].cost,
                "attainment": row.attainment,
                "p95_s": p95_s if math.isfinite(p95_s := max(score.p95_s for score in row.scores)) else None,
                "starts_per_day": max(score.starts_per_day for score in row.scores),
            }
            for row in self.rows
        }
        about = {"requests": len(self.history.requests), "span_s": self.history.span_s, "target": self.fleet.target}
        return about | {"scored_from_s": self.later.periods[0][0], "recommended": self.recommended.key, "rows": rows}
