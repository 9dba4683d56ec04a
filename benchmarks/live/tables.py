"""Writes the tables of the plays on real engines for docs/results.md."""

from collections.abc import Mapping
from typing import Any

from benchmarks.live.summary import OVERALL, SHARES, SIMULATED
from wwwserve.agents.benchmark.reports import markdown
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
    got, gains, errors = [], [], []
    for where, metrics in summary["loads"].items():
        if where == OVERALL and len(summary["loads"]) == 2:  # it would repeat the only load
            continue
        load, columns = "all" if where == OVERALL else f"{where} x", [(metrics[key], key, form) for key, (_, form) in USERS.items()]
        got += [[load, f"`{name}`", *(cell(one["live"][name], form) for one, _, form in columns)] for name in (learned, *others)]
        gains += [[load, f"`{name}`", *(cell(one["gain"][name], f"+{form}") for one, _, form in columns)] for name in others]
        for world in metrics["slo_attainment"]["simulator_error"]:
            cells = [cell(one["simulator_error"][world], "+.3f" if key in SHARES else "+.0%") for one, key, _ in columns]
            errors.append([load, SIMULATED[world], *cells])
    tables = {"policy": got, f"`{learned}` minus": gains, "real minus simulated, engines": errors}
    heads = [head for head, _ in USERS.values()]
    return "\n\n".join([*(markdown(["load", title, *heads], rows) for title, rows in tables.items()), _footnote(found)])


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
