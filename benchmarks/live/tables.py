"""Writes the tables of the plays on real engines for docs/results.md."""

from collections.abc import Mapping
from typing import Any

from benchmarks.live.summary import OVERALL, SHARES, SIMULATED
from wwwserve.agents.evaluation.statistics import cell

USERS = {
    "slo_attainment": ("SLO attainment", ".3f"),
    "latency_s_mean": ("mean latency, s", ".1f"),
    "latency_s_p50": ("median, s", ".1f"),
    "latency_s_p99": ("p99, s", ".1f"),
    "delegated_share": ("delegated share", ".2f"),
}
"""Columns: metric -> heading and format."""

Found = Mapping[str, Any]


def plays(found: Found) -> str:
    """Write what users got on real engines, by how much the learned policy did better, and how far the simulator was off."""
    summary = found["summary"]
    learned, *others = summary["policies"]
    heads = [head for head, _ in USERS.values()]
    got = [f"| load | policy | {' | '.join(heads)} |", "|---|---|" + "---:|" * len(heads)]
    gains = [f"| load | `{learned}` minus | {' | '.join(heads)} |", "|---|---|" + "---:|" * len(heads)]
    errors = [f"| load | simulated engines | {' | '.join(heads)} |", "|---|---|" + "---:|" * len(heads)]
    for where, metrics in summary["loads"].items():
        load = "all" if where == OVERALL else f"{where} x"
        for name in summary["policies"]:
            cells = [cell(metrics[metric]["live"][name], form) for metric, (_, form) in USERS.items()]
            got.append(f"| {load} | `{name}` | {' | '.join(cells)} |")
        for name in others:
            cells = [cell(metrics[metric]["gain"][name], f"+{form}") for metric, (_, form) in USERS.items()]
            gains.append(f"| {load} | `{name}` | {' | '.join(cells)} |")
        for world in metrics["slo_attainment"]["simulator_error"]:
            cells = [cell(metrics[metric]["simulator_error"][world], "+.3f" if metric in SHARES else "+.0%") for metric in USERS]
            errors.append(f"| {load} | {SIMULATED[world]} | {' | '.join(cells)} |")
    return "\n".join([*got, "", *gains, "", "Real minus simulated:", "", *errors, "", _footnote(found)])


def _footnote(found: Found) -> str:
    """Say what was played on, and what was counted."""
    totals = found["summary"]["totals"]
    farthest = max(abs(play["live"]["slo_attainment"] - play["simulated"]["slo_attainment"]) for play in found["plays"])
    parts = (
        f"{found['host']}; {totals['plays']} plays, {totals['requests']} requests, of which {totals['failed']} failed",
        f"plays in which money was lost: {totals['money_lost']}",
        f"plays in which the host was too busy to keep time: {totals['too_busy']}",
        f"decisions for which a policy came too late: {totals['decisions_by_rules']} of {totals['decisions']}",
        f"greatest difference of a single play's SLO attainment from the simulator: {farthest:.3f}",
    )
    return f"{'; '.join(parts)}. `{found['command']}`"
