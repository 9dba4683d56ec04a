"""The findings of a check: whether the node is better, what its policy adds, and whether the simulator predicted the runs."""

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, fields
from itertools import product
from statistics import mean
from typing import Any

import numpy as np
from numpy.typing import NDArray

from live_bridge.scheduler.engines import FORMULA_RESERVE, LEARNED_RESERVE, POLICY
from live_bridge.tools.check import fine_tuning
from live_bridge.tools.check.planning import reserve_alone_note, tuned_rule_note
from live_bridge.tools.check.power import CONTROL_LEVEL, LEVEL, VERDICTS, interval_text, verdicts
from live_bridge.tools.check.sizing import Design
from live_bridge.tools.check.steps import MAX_DRIFT, disturbances, isolations
from live_bridge.tools.compare.behaviour import EntryDifference
from live_bridge.tools.compare.metric_diff import BOUNDS, ELASTIC_BOUNDS
from wwwserve.market.quote_function import Kind

ROLES, WORLDS = ("policy", "baseline"), ("real", "simulated")
METRICS = {
    "welfare": ("welfare", 1),
    "slo_attainment": ("attainment (%)", 100),
    "gpu_cost": ("cost (% of always on)", 100),
    "latency_s_mean": ("mean latency (s)", 1),
}
"""Heading and factor of each."""
MAX_ERRORS = {bound.metric: 100 * (bound.easy or 0.0) for bound in (BOUNDS[0], ELASTIC_BOUNDS[0])}
"""Points of attainment and of cost by which the simulator may be off, as in `compare`."""


@dataclass(frozen=True)
class Summary:
    command: str
    engines: list[str]
    costs_per_hour: list[float]
    episode_s: float
    notes: list[str]  # on the set-up
    calibration: dict[str, Any]
    runs: list[dict[str, Any]]  # in the order of the episodes
    design: Design | None = None
    candidates: list[Design] = field(default_factory=list)
    is_paced: bool = False
    control: dict[str, Any] | None = None  # this and the next: as in a Plan
    reserve_alone: dict[str, Any] | None = None
    fine_tuning: dict[str, Any] | None = None
    behaviour: dict[str, list[EntryDifference]] = field(default_factory=dict)  # by role
    tuned_rule: dict[str, Any] | None = None  # as in a Plan

    @classmethod
    def from_json(cls, content: Mapping[str, Any]) -> Summary:
        """Read a check.json that has a verdict."""
        values = {one.name: content[one.name] for one in fields(cls) if one.name in content}
        values["design"] = Design(**content["design"]) if content.get("design") else None
        values["candidates"] = [Design(**design) for design in content.get("candidates", ())]
        flagged = content.get("behaviour", {})
        values["behaviour"] = {role: [EntryDifference(**entry) for entry in entries] for role, entries in flagged.items()}
        return cls(**values)

    @property
    def has_live_control(self) -> bool:
        return any(run["role"] == "control" for run in self.runs)

    @property
    def roles(self) -> tuple[str, ...]:
        return (*ROLES, "control") if self.has_live_control else ROLES

    @property
    def _engine_kind(self) -> str:
        return "paced vLLM" if self.is_paced else "real engines"

    def label(self, world: str) -> str:
        return "paced" if self.is_paced and world == "real" else world

    def name(self, role: str) -> str:
        return next(str(run["policy"]) for run in self.runs if run["role"] == role)

    def values(self, role: str, world: str, metric: str) -> NDArray[np.float64]:
        """Return a metric by episode, in the unit of its heading."""
        factor = METRICS[metric][1] if metric in METRICS else 1
        return np.array([factor * run[world][metric] for run in self.runs if run["role"] == role], np.float64)

    def gain(self, world: str, metric: str, over: str = "baseline") -> NDArray[np.float64]:
        """Return the paired differences. The baseline may have run only the first episodes."""
        other = self.values(over, world, metric)
        return self.values("policy", world, metric)[: len(other)] - other

    def error(self, role: str, metric: str) -> NDArray[np.float64]:
        return self.values(role, "simulated", metric) - self.values(role, "real", metric)

    @property
    def flaws(self) -> list[str]:
        """What makes the runs unfit for a verdict."""
        counts = Counter(text for run in self.runs for text in disturbances(run))
        flaws = [
            f"In {count} of {len(self.runs)} runs, {text}. Repeat the command to run these again." for text, count in counts.items()
        ]
        if failed := sum(bool(run["audit_error"]) for run in self.runs):
            flaws.append(f"In {failed} of {len(self.runs)} runs, the ledger's audit failed.")
        return flaws + self._interference[:1]

    @property
    def _interference(self) -> list[str]:
        return [str(one) for one in isolations(*self.runs) if not one.holds]

    @property
    def verdict(self) -> str:
        """Better, worse or undecided. A difference below the reward of one request counts as none."""
        return "undecided" if self.flaws else VERDICTS[self._sign]

    @property
    def _sign(self) -> int:
        return int(verdicts(self.gain("real", "welfare"), self.runs[0]["reward"]["slo_met"]))

    @property
    def question(self) -> str:
        baseline = self.name("baseline")
        return f"Is the node better than {'always on' if baseline == 'always_on' else baseline}?"

    @property
    def _control_gain(self) -> NDArray[np.float64]:
        assert self.control
        return self.gain("real", "welfare", "control") if self.has_live_control else np.array(self.control["gains"])

    @property
    def control_verdict(self) -> str:
        """The policy against the control: live if that ran, else simulated."""
        if not self.control or (self.has_live_control and self.flaws):
            return "undecided"
        return VERDICTS[int(verdicts(self._control_gain, self.runs[0]["reward"]["slo_met"], CONTROL_LEVEL))]

    @property
    def is_due_to_policy(self) -> bool:
        return self.verdict == self.control_verdict == "better"

    @property
    def attribution(self) -> str:
        if not self.control:
            return "Unknown: this check has no control."
        answer = "Yes" if self.is_due_to_policy else "No" if self.control_verdict == "worse" else "Not shown"
        where = f"episodes on {self._engine_kind}"
        if not self.has_live_control:
            answer, where = f"{answer}, in simulation", "simulated episodes. --fine-tune runs a control live"
        text = (
            f"{answer}: the welfare of {self.name('policy')} minus that of the control, {self.control['name']}, is "
            f"{interval_text(self._control_gain, CONTROL_LEVEL)} per episode ({CONTROL_LEVEL:.0%} interval), "
            f"over {len(self._control_gain)} {where}."
        )
        if self.control_verdict == "better" and not self.is_due_to_policy:
            return f"{text} But the node was not found better than {self.name('baseline')}."
        return text

    def control_notes(self) -> Iterator[str]:
        if self.control:
            welfare = ", ".join(f"{name} ({value:,.0f})" for name, value in self.control["candidates"].items())
            yield f"The control has the policy's limits, and the highest simulated welfare of {welfare}."
        if self.reserve_alone and self.design:
            yield reserve_alone_note(self.reserve_alone, self.design, self.name("baseline"))
        if self.tuned_rule:
            yield tuned_rule_note(self.tuned_rule)
        if self.fine_tuning:
            yield from fine_tuning.notes(self.fine_tuning)
        quotes = sum((Counter(run.get("quotes", {})) for run in self.runs if run["role"] == "policy"), Counter[str]())
        if learned := sum(quotes[kind] for kind in Kind if kind.has_weights):
            yield (
                f"Of {quotes.total():,} requests on the policy's nodes, {learned:,} were compared by its learned quote, "
                f"and {quotes[Kind.FORMULA]:,} by the formula."
            )

    @property
    def mispredictions(self) -> list[str]:
        """Mean errors beyond their bounds, and a clear result whose opposite was simulated."""
        wrong = [
            f"the {METRICS[metric][0].split()[0]} of {self.name(role)} is off by more than {bound:g} points"
            for role, (metric, bound) in product(self.roles, MAX_ERRORS.items())
            if abs(self.error(role, metric).mean()) > bound
        ]
        if self._sign * self.gain("simulated", "welfare").mean() < 0.0:
            wrong.append("the other policy wins in the simulator")
        if self.has_live_control and self.control_verdict != "undecided":
            real, simulated = (self.gain(world, "welfare", "control").mean() for world in WORLDS)
            if real * simulated < 0.0:
                wrong.append("policy and control rank differently in the simulator")
        return wrong

    @property
    def is_predicted(self) -> bool:
        return not self.mispredictions

    @property
    def prediction(self) -> str:
        if self.mispredictions:
            return f"No: {'; '.join(self.mispredictions)}."
        attainment, cost = MAX_ERRORS.values()
        return f"Yes: for each policy, mean attainment is within {attainment:g} points, and mean cost within {cost:g}."

    def prediction_errors(self) -> Iterator[str]:
        for role in self.roles:
            attainment, cost = (interval_text(self.error(role, metric)) for metric in MAX_ERRORS)
            yield f"{self.name(role)}, simulated minus {self.label('real')}: {attainment} points of attainment, {cost} of cost."
        yield f"On the same episodes, the simulated gain in welfare is {interval_text(self.gain('simulated', 'welfare'))}."

    @property
    def headline(self) -> str:
        gain = self.gain("real", "welfare")
        text = (
            f"{self.verdict.capitalize()}: the welfare of {self.name('policy')} minus that of {self.name('baseline')} is "
            f"{interval_text(gain)} per episode, over {len(gain)} episodes on {self._engine_kind}."
        )
        return " ".join([text, *self.flaws])

    @property
    def break_even_per_hour(self) -> float | None:
        """The mean price of an engine at which the same decisions gain nothing; None without a saving or an extra cost."""
        saving = -self.runs[0]["reward"]["gpu_cost"] * self.gain("real", "dollars").mean()
        if not saving or self._interference or abs(self.gain("real", "gpu_cost").mean()) < 1.0:
            return None
        return float(mean(self.costs_per_hour) * (1.0 - self.gain("real", "unshaped_welfare").mean() / saving))

    def findings(self) -> Iterator[str]:
        yield self._price()
        if self.design:
            yield self.design.target_note
            if count := self.design.baseline_episodes:
                yield f"As planned, {self.name('baseline')} ran only the first {count} episodes. Its comparison uses only those."
        for role in self.roles:
            requests = sum(run["requests"] for run in self.runs if run["role"] == role)
            failed, starts = (self.values(role, "real", metric).sum() for metric in ("failed", "starts"))
            attainment, cost = (self.values(role, "real", metric).mean() for metric in ("slo_attainment", "gpu_cost"))
            yield (
                f"{self.name(role)} attained {attainment:.1f}% at {cost:.0f}% of the cost of always on. "
                f"Failed requests: {failed:.0f} of {requests:,}. Engine starts: {starts:.0f}."
            )
        for reason, count in sum((Counter(run["failures"]) for run in self.runs), Counter[str]()).most_common(3):
            yield f"Failed {count} times: {reason}"
        if self.design and not self.design.is_decisive:
            yield f'At this size, the chance of "better" was {self.design.power:.0%}; leave out --episodes and --episode-s.'
        if abs(self.calibration["drift"]) > MAX_DRIFT:
            yield f"An engine's decode step changed by {self.calibration['drift']:+.0%} during its calibration."
        if function := self.runs[0]["reward"]["function"]:
            yield f"Welfare is that of {function}, applied to the mean step of a run. The break-even price uses the weights."

    @property
    def decisions(self) -> dict[str, dict[str, Counter[str]]]:
        """The starts and the releases of real engines in all episodes: by role, kind and decider."""

        def total(role: str, key: str) -> Counter[str]:
            return sum((Counter(run.get(key)) for run in self.runs if run["role"] == role), Counter[str]())

        return {role: {kind: total(role, f"{kind}_by") for kind in ("starts", "releases")} for role in self.roles}

    def decision_table(self) -> list[list[str]]:
        columns = [(f"{self.name(role)}: {kind}", counts) for role in self.roles for kind, counts in self.decisions[role].items()]
        deciders = {POLICY, LEARNED_RESERVE, FORMULA_RESERVE}.union(*(counts for _, counts in columns))
        rows = [[decider, *(str(counts[decider]) for _, counts in columns)] for decider in sorted(deciders, reverse=True)]
        return [["decided by", *(heading for heading, _ in columns)], *rows]

    def reserve_notes(self) -> Iterator[str]:
        share = mean(run.get("learned_share", 0.0) for run in self.runs if run["role"] == "policy")
        yield f"On the nodes of {self.name('policy')}, the learned reserve was in force for {share:.0%} of the time."
        if history_s := self.runs[0].get("history_s"):
            yield (
                f"On nodes and in the simulator, it begins each run with the same simulated history: {history_s / 60:.0f} minutes "
                "of earlier waves with all engines on. As after a restart, the formula applies until it has seen the demand."
            )
        elif share:
            yield "It begins each run without a history, so the formula applies at first. history=true gives it a simulated one."

    def _price(self) -> str:
        price = self.break_even_per_hour
        text = f"An engine costs ${mean(self.costs_per_hour):,.2f} an hour."
        if self._interference:
            return text
        if price is None:
            return f"{text} Both policies spent the same within 1%, so there is no break-even price."
        text += " With the same decisions,"
        saves = self.gain("real", "dollars").mean() < 0.0
        if price <= 0.0:
            return f"{text} the policy {'gains' if saves else 'loses'} at any price."
        return f"{text} the mean gain vanishes at ${price:,.2f}: the policy loses {'below' if saves else 'above'} that."

    def table(self) -> list[list[str]]:
        """Return the header and the rows of real beside simulated."""
        rows = [["mean per episode", *(heading for heading, _ in METRICS.values())]]
        for role, world in product(self.roles, WORLDS):
            rows.append(
                [
                    f"{self.name(role)}, {self.label(world)}",
                    *(f"{self.values(role, world, metric).mean():.1f}" for metric in METRICS),
                ]
            )
        for other, world in product(self.roles[1:], WORLDS):
            label = "difference" if other == "baseline" else "difference from the control"
            level = LEVEL if other == "baseline" else CONTROL_LEVEL
            cells = (interval_text(self.gain(world, metric, other), level) for metric in METRICS)
            rows.append([f"{label}, {self.label(world)}", *cells])
        return rows
