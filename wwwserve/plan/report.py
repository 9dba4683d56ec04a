"""One HTML file that opens offline. It has no scripts, and its figures hold no text of the user."""

import io
from collections.abc import Iterable
from html import escape
from pathlib import Path

import numpy as np
from matplotlib.figure import Figure

from wwwserve.agents.evaluation.plots import BLUE, GREEN, ORANGE, PURPLE, RED, SKY
from wwwserve.plan import candidates, summary
from wwwserve.plan.history import rates
from wwwserve.plan.planner import Plan
from wwwserve.plan.twin import INTERVAL_S
from wwwserve.plotting import optional_figure

_POINTS = 400
_STYLES = {
    candidates.ALWAYS_ON: ("black", "s"),
    candidates.FIXED: (SKY, "D"),
    candidates.KEDA: (ORANGE, "^"),
    candidates.RULE: (GREEN, "o"),
    candidates.SHIPPED: (BLUE, "P"),
    candidates.TRAINED: (PURPLE, "X"),
    candidates.CLAIRVOYANT: ("#888888", "*"),
}
_HEAD = """<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">
<title>wwwserve plan</title>
<style>
body { font: 16px/1.5 system-ui, sans-serif; color: #1c1c1c; max-width: 62rem; margin: 2rem auto; padding: 0 1rem }
h2 { font-size: 1.15rem; margin-top: 2rem }
p, li, dd { overflow-wrap: anywhere }
.verdict, .warning { padding: .75rem 1rem; border-left: 4px solid #009e73; background: #e9f7f2 }
.warning { border-color: #d55e00; background: #fdf0e6 }
.table, pre { overflow-x: auto }
table { border-collapse: collapse; width: 100%; font-variant-numeric: tabular-nums }
th, td { padding: .35rem .6rem; text-align: right; border-bottom: 1px solid #ddd }
th:first-child, td:first-child, td:last-child { text-align: left }
td:first-child { white-space: nowrap }
.recommended { font-weight: 600; background: #e9f7f2 }
dl { display: grid; grid-template-columns: max-content 1fr; gap: .2rem 1.5rem }
dt { color: #555 }
dd { margin: 0 }
svg { width: 100%; height: auto }
pre { background: #f5f5f5; padding: 1rem; white-space: pre-wrap }
</style>
"""


def _svg(figure: Figure, label: str) -> str:
    for axes in figure.axes:
        axes.spines[["top", "right"]].set_visible(False)
        axes.grid(alpha=0.2)
    text = io.StringIO()
    figure.savefig(text, format="svg", metadata=dict.fromkeys(("Date", "Creator", "Format", "Type")))
    return f'<svg role="img" aria-label="{label}"{text.getvalue().partition("<svg")[2]}'


@optional_figure("demand over time")
def _over_time(plan: Plan) -> str:
    figure = Figure(figsize=(10, 4.8), layout="constrained")
    demand, engines = figure.subplots(2, sharex=True)
    span_s = plan.scored_on.span_s
    bin_s = max(60.0, span_s / _POINTS)
    values = rates(plan.scored_on.of(plan.history.requests), bin_s, span_s)
    demand.stairs(values, np.append(bin_s * np.arange(len(values)), span_s) / 3600.0, fill=True, color="#9db4c8")
    demand.set(ylabel="requests per s", xlim=(0.0, span_s / 3600.0))
    shown = {candidates.ALWAYS_ON, candidates.KEDA, candidates.CLAIRVOYANT}
    for row in (row for row in plan.rows if row.key in shown or row is plan.recommended):
        running = row.scores[0].running
        firsts = np.arange(0, len(running), max(len(running) // _POINTS, 1))
        edges = np.append(firsts, len(running))
        width, layer = (2.2, 3) if row is plan.recommended else (1.0, 2)
        means, hours = np.add.reduceat(running, firsts) / np.diff(edges), edges * INTERVAL_S / 3600.0
        engines.stairs(means, hours, baseline=None, color=_STYLES[row.key][0], linewidth=width, zorder=layer, label=row.label)
    engines.set(ylabel="running engines", xlabel="scored hours", ylim=(0.0, 1.08 * len(plan.fleet.engines)))
    engines.yaxis.get_major_locator().set_params(integer=True)
    figure.legend(loc="outside lower center", ncols=4, frameon=False)
    return _svg(figure, "Demand and running engines over time")


@optional_figure("attainment over cost")
def _attainment_over_cost(plan: Plan) -> str:
    figure = Figure(figsize=(10, 3.6), layout="constrained")
    axes = figure.subplots()
    for row in plan.rows:
        color, marker = _STYLES[row.key]
        points = np.array([(score.cost_per_month, 100.0 * score.attainment) for score in row.scores]).T
        axes.plot(*points, color=color, marker=marker, markersize=13 if row is plan.recommended else 8, label=row.label)
    axes.axhline(100.0 * plan.fleet.target, color=RED, linestyle="--", linewidth=1.0, label="target")
    axes.set(xlabel="cost per month", ylabel="attainment (%)", xlim=(0.0, 1.05 * plan.rows[0].cost))
    axes.ticklabel_format(useOffset=False, style="plain")
    axes.margins(y=0.1)
    figure.legend(loc="outside right center", frameon=False)
    return _svg(figure, "Attainment over cost")


def _each(tag: str, texts: Iterable[str]) -> str:
    return "".join(f"<{tag}>{escape(text)}</{tag}>" for text in texts)


def write(path: Path, plan: Plan, instructions: list[str]) -> None:
    rows = "\n".join(
        f'<tr class="{"recommended" if row is plan.recommended else ""}">{_each("td", summary.cells(plan, row))}</tr>'
        for row in plan.rows
    )
    facts = "\n".join(_each("dt", [name]) + _each("dd", [value]) for name, value in summary.understood(plan.history, plan.fleet))
    warnings = "".join(f'<p class="warning">{escape(text)}</p>' for text in summary.warnings(plan))
    verdict = "<br>".join(map(escape, summary.verdict(plan)))
    how_to_apply = "<h2>How to apply it</h2>" + _each("pre", ["\n".join(instructions)]) if instructions else ""
    body = f"""<h1>What this fleet could save</h1>
<p class="{"verdict" if plan.recommended else "warning"}">{verdict}</p>
{warnings}
<p>{escape(summary.twin_check(plan.fit))}</p>
<div class="table"><table><tr>{_each("th", summary.HEADER)}</tr>
{rows}
</table></div>
<p>{escape(summary.caption(plan))}</p>
<h2>Demand and running engines</h2>
{_over_time(plan) or ""}
<h2>Attainment over cost</h2>
{_attainment_over_cost(plan) or ""}
{how_to_apply}
<h2>History and fleet</h2>
<dl>{facts}</dl>
<h2>Assumptions</h2>
<ul>{_each("li", summary.assumptions(plan))}</ul>
</html>
"""
    path.write_text(_HEAD + body, encoding="utf-8", errors="backslashreplace")
