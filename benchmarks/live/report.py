"""Tables of a stored `live_bridge check`, and of `python -m benchmarks.live.sizing`."""

from collections.abc import Mapping
from typing import Any

from live_bridge.tools.check.summary import METRICS, ROLES, WORLDS, Summary
from wwwserve.agents.benchmark.reports import markdown


def check_tables(results: Mapping[str, Any]) -> str:
    keys = "command", "engines", "costs_per_hour", "episode_s", "notes", "calibration", "runs", "is_paced"
    summary = Summary(**{key: results[key] for key in keys})

    def both_worlds(role: str, metric: str) -> str:
        return " / ".join(f"{summary.values(role, world, metric).mean():,.1f}" for world in WORLDS)

    means = markdown(
        [" / ".join(map(summary.label, WORLDS)), *(heading for heading, _ in METRICS.values())],
        [[f"`{summary.name(role)}`", *(both_worlds(role, metric) for metric in METRICS)] for role in ROLES],
    )
    decisions = markdown(["decided by", "starts", "releases"], [row[:3] for row in summary.decision_table()[1:]])
    engines = summary.calibration["errors"]
    errors = ", ".join(f"{name.replace('_', ' ')} {max(abs(one[name]) for one in engines):.1%}" for name in engines[0])
    return f"{summary.headline}\n\n{means}\n\n{decisions}\n\nThe calibrations' largest held-out errors: {errors}."


def sizing_table(results: Mapping[str, Any]) -> str:
    forms = {"engines": "", "start_s": "g", "hours": ".1f", "power": ".0%", "better": ".0%", "false_winners": ".1%"}
    rows = [
        [format(row[key], form) if key in row else "declines" if key == "hours" else "-" for key, form in forms.items()]
        for row in results["rows"]
    ]
    return markdown([f"`{results['profile']}` engines", "start (s)", "hours", "stated chance", '"better"', "false winners"], rows)
