"""Tables of a stored `live_bridge check`, and of the benchmarks that size one."""

import shlex
from collections.abc import Mapping
from dataclasses import fields
from statistics import fmean
from typing import Any

from live_bridge.scheduler.engines import POLICY
from live_bridge.tools.check.fine_tuning import quote_note
from live_bridge.tools.check.first_report import FirstReport
from live_bridge.tools.check.planning import tuned_rule_note
from live_bridge.tools.check.power import CONTROL_LEVEL, LEVEL, interval_text
from live_bridge.tools.check.report import first_text
from live_bridge.tools.check.summary import METRICS, WORLDS, Summary
from wwwserve.agents.benchmark.reports import markdown

LOCAL_FLAGS = "--out=", "--python="


def public_command(command: str) -> str:
    return shlex.join(arg for arg in shlex.split(command) if not arg.startswith(LOCAL_FLAGS))


def first_report_text(results: Mapping[str, Any]) -> str:
    first = FirstReport(**{field.name: results[field.name] for field in fields(FirstReport)})
    return "\n".join([f"`{first.command}`", "", "```text", *dict.fromkeys(first.engines), *first_text(first), "```"])


def _release_note(results: Mapping[str, Any]) -> str:
    return f"This check ran on the code of release {results['release']} (commit `{results['commit'][:8]}`)."


def check_tables(results: Mapping[str, Any]) -> str:
    summary = Summary.from_json(results)

    def both_worlds(role: str, metric: str) -> str:
        return " / ".join(f"{summary.values(role, world, metric).mean():,.1f}" for world in WORLDS)

    def lead(role: str) -> str:
        level = {"control": CONTROL_LEVEL, "baseline": LEVEL}.get(role)
        return f"{interval_text(summary.gain('real', 'welfare', role), level)} ({level:.0%})" if level else ""

    means = markdown(
        [" / ".join(map(summary.label, WORLDS)), *(heading for heading, _ in METRICS.values()), "the policy's lead"],
        [[f"`{summary.name(role)}`", *(both_worlds(role, metric) for metric in METRICS), lead(role)] for role in summary.roles],
    )
    engines = summary.calibration["errors"]
    errors = ", ".join(f"{name.replace('_', ' ')} {max(abs(one[name]) for one in engines):.1%}" for name in engines[0])
    parts = [f"`{public_command(summary.command)}`", means]
    own = [
        f"{sum(count for decider, count in counts.items() if decider.startswith(POLICY))} of {counts.total()} {kind}"
        for kind, counts in summary.decisions["policy"].items()
    ]
    notes = [f"The policy itself decided {' and '.join(own)}.", f"On held-out requests, calibrations erred by at most: {errors}."]
    if summary.reserve_alone and summary.design:
        gains = f"gains {fmean(summary.reserve_alone['gains']):+.0f} over always on, and the policy {summary.design.gain:+.0f}"
        notes.append(f"In the simulator, a constant under the learned reserve {gains}.")
    if summary.tuned_rule:
        notes.append(tuned_rule_note(summary.tuned_rule))
    if quote := quote_note(summary.fine_tuning or {}):
        notes.append(quote)
    if summary.behaviour:
        parts.append("![Demand, running engines, accepted tiers and prices over time](../../docs/figures/check.png)")
        flagged = ", ".join(f"`{one.entry}` ({role})" for role, entries in summary.behaviour.items() for one in entries)
        notes.append(
            f"Nodes and simulator agree on what policies observe, within its noise{f', except {flagged}' if flagged else ''}."
        )
    if "release" in results:
        parts.insert(1, _release_note(results))
    return "\n\n".join([*parts, "\n".join(notes)])


def sizing_table(results: Mapping[str, Any]) -> str:
    forms = {"engines": "", "start_s": "g", "hours": ".1f", "power": ".0%", "better": ".0%", "false_winners": ".1%"}
    rows = [
        [format(row[key], form) if key in row else "declines" if key == "hours" else "-" for key, form in forms.items()]
        for row in results["rows"]
    ]
    return markdown([f"`{results['profile']}` engines", "start (s)", "hours", "stated chance", '"better"', "false winners"], rows)
