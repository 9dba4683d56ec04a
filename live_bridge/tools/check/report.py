"""The report of a check: one HTML file that opens offline, and a run in Weights & Biases."""

import io
from collections.abc import Iterable, Mapping, Sequence
from html import escape
from itertools import product, repeat
from pathlib import Path

from matplotlib.figure import Figure

from live_bridge.tools.calibration.cli import ERRORS
from live_bridge.tools.check import sizing
from live_bridge.tools.check.power import interval
from live_bridge.tools.check.steps import MAX_DRIFT, REPLAYS
from live_bridge.tools.check.summary import METRICS, WORLDS, Summary
from live_bridge.tools.compare import behaviour, behaviour_plot
from live_bridge.tools.compare.report import finish_wandb, optional_upload, start_wandb
from wwwserve.plotting import optional_figure

IS_DUE_TO_POLICY, IS_PREDICTED = "Is that due to the policy?", "Did the simulator predict it?"
WHO_DECIDED = "What decided the starts and releases?"
COLOURS = {"policy": "#0072b2", "baseline": "#777777", "control": "#e69f00"}
_HEAD = """<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">
<title>live_bridge check</title>
<style>
body { font: 16px/1.5 system-ui, sans-serif; color: #1c1c1c; max-width: 66rem; margin: 2rem auto; padding: 0 1rem }
h2 { font-size: 1.15rem; margin-top: 2rem }
h1, p, li, pre { overflow-wrap: anywhere }
.verdict { padding: .75rem 1rem; border-left: 4px solid #e69f00; background: #fdf6e3 }
.better { border-color: #009e73; background: #e9f7f2 }
.worse { border-color: #d55e00; background: #fdf0e6 }
.table { overflow-x: auto }
table { border-collapse: collapse; width: 100%; font-size: .9rem; font-variant-numeric: tabular-nums }
th, td { padding: .35rem .6rem; text-align: right; border-bottom: 1px solid #ddd }
th:first-child, td:first-child { text-align: left }
td + td { white-space: nowrap }
svg { width: 100%; height: auto; margin-top: 1.5rem }
pre { background: #f5f5f5; padding: 1rem; white-space: pre-wrap }
</style>
"""


def html(summary: Summary, observed: Mapping[str, Sequence[behaviour.Observations]] | None = None) -> str:
    first = summary.runs[0]
    reward = first["reward"]
    method = [
        *summary.notes,
        f"Latency objectives, sized to these engines: {' and '.join(f'{slo_s:g} s' for slo_s in first['slo_s'])}.",
        (
            f"Weights of the welfare: +{reward['slo_met']:g} for a request in time, -{reward['slo_missed']:g} for a miss, and "
            f"-{reward['gpu_cost']:g} for a dollar of an elastic market."
        ),
        "Held-out errors are simulated over measured, minus 1. That of latency is the largest of mean, median and p99.",
        "Brackets are Student's 95% intervals over paired episodes. Against the control they are 90%: a one-sided test at 5%.",
        f"A simulated value is the mean of {REPLAYS} replays.",
        (
            f"Drift is the largest change of an engine's decode step, before or after a run. Above {MAX_DRIFT:.0%}, the run is "
            "repeated as often as --retries allows, and its last attempt counts."
        ),
    ]
    return f"""{_HEAD}<h1>{escape(summary.name("policy"))} against {escape(summary.name("baseline"))}</h1>
<h2>{escape(summary.question)}</h2>
<p class="verdict {summary.verdict}">{escape(summary.headline)}</p>
<h2>{IS_DUE_TO_POLICY}</h2>
<p class="verdict {summary.control_verdict if summary.verdict == "better" else "undecided"}">{escape(summary.attribution)}</p>
<h2>{IS_PREDICTED}</h2>
<p class="verdict {"better" if summary.is_predicted else "worse"}">{escape(summary.prediction)}</p>
<h2>Results</h2>
<ul>{_each("li", [*summary.findings(), *summary.control_notes()])}</ul>
{_table(summary.table())}
{_figure(summary) or ""}
<ul>{_each("li", summary.prediction_errors())}</ul>
{_behaviour(summary, observed) if observed else ""}
<h2>{WHO_DECIDED}</h2>
{_table(summary.decision_table())}
<ul>{_each("li", summary.reserve_notes())}</ul>
<h2>Runs, in their order ({summary.label("real")} / simulated)</h2>
{_table(_runs(summary))}
{_size(summary)}
<h2>Engines</h2>
{_table(_engines(summary))}
<h2>Method</h2>
<ul>{_each("li", method)}</ul>
<pre>{escape(summary.command)}</pre>
</html>
"""


def _behaviour(summary: Summary, observed: Mapping[str, Sequence[behaviour.Observations]]) -> str:
    label = summary.label("real")
    parts = [f"<h2>Behaviour, simulated beside {label}</h2>", _behaviour_figure(observed, label) or ""]
    for role, flagged in summary.behaviour.items():
        parts.append(_each("p", [behaviour.verdict(summary.name(role), flagged)]))
        if flagged:
            parts.append(_table(behaviour.table(flagged, label)))
    return "\n".join(parts)


def _size(summary: Summary) -> str:
    if summary.design is None:
        return ""
    return f"""<h2>Size of the experiment</h2>
<p>Planned before the first run: {escape(str(summary.design))}.
Each candidate below is the policy minus the baseline, over {sizing.SAMPLES} other simulated episodes.</p>
{_table(sizing.table(summary.candidates))}"""


def _runs(summary: Summary) -> list[list[str]]:
    formats = {"welfare": ".0f", "slo_attainment": ".1%", "gpu_cost": ".0%", "starts": ".3g", "failed": ".0f"}
    rows = [["policy", "episode", "requests", "welfare", "attainment", "cost", "starts", "failed", "drift", "attempts"]]
    for run in summary.runs:
        pairs = (" / ".join(format(run[world][metric], form) for world in WORLDS) for metric, form in formats.items())
        rows.append(
            [run["policy"], str(run["episode"]), str(run["requests"]), *pairs, f"{run['drift']:+.0%}", str(run["attempts"])]
        )
    return rows


def _engines(summary: Summary) -> list[list[str]]:
    rows = [
        ["engine", "$ per hour", "start (s)", "decode step (ms)", "held-out error", *(f"of {name}" for name in ERRORS.values())]
    ]
    measured = (summary.calibration[key] for key in ("start_s", "step_s", "error"))
    for label, cost, start_s, step_s, error in zip(summary.engines, summary.costs_per_hour, *measured, strict=True):
        rows.append([label, f"{cost:.2f}", f"{start_s:.0f}", f"{1e3 * step_s:.1f}", f"{error:.0%}"])
    for row, errors in zip(rows[1:], summary.calibration.get("errors") or repeat({}), strict=False):
        row.extend(f"{errors[key]:+z.1%}" if key in errors else "-" for key in ERRORS)
    return rows


@optional_figure("behaviour over time")
def _behaviour_figure(observed: Mapping[str, Sequence[behaviour.Observations]], label: str) -> str:
    return _svg(behaviour_plot.draw(observed, label), "Behaviour over time")


@optional_figure("metrics by episode")
def _figure(summary: Summary) -> str:
    """Plot each metric by episode. The figure holds no text of the user."""
    figure = Figure(figsize=(11, 3.2), layout="constrained")
    for axes, (metric, (heading, _)) in zip(figure.subplots(1, len(METRICS)), METRICS.items(), strict=True):
        for role, world in product(summary.roles, WORLDS):
            values = summary.values(role, world, metric).round(1)
            episodes = range(1, len(values) + 1)
            style, fill = ("o-", COLOURS[role]) if world == "real" else ("s:", "none")
            axes.plot(episodes, values, style, color=COLOURS[role], markerfacecolor=fill, label=f"{role}, {summary.label(world)}")
        axes.set(title=heading, xlabel="episode", xticks=sorted({run["episode"] for run in summary.runs}))
        axes.ticklabel_format(axis="y", useOffset=False)
        axes.spines[["top", "right"]].set_visible(False)
    figure.legend(*axes.get_legend_handles_labels(), loc="outside lower center", ncols=len(summary.roles), frameon=False)
    return _svg(figure, "Metrics by episode")


def _svg(figure: Figure, label: str) -> str:
    text = io.StringIO()
    figure.savefig(text, format="svg", metadata=dict.fromkeys(("Date", "Creator", "Format", "Type")))
    return f'<svg role="img" aria-label="{label}"{text.getvalue().partition("<svg")[2]}'


def _table(rows: Sequence[Sequence[str]]) -> str:
    body = "\n".join(f"<tr>{_each('td', row)}</tr>" for row in rows[1:])
    return f'<div class="table"><table><tr>{_each("th", rows[0])}</tr>\n{body}</table></div>'


def _each(tag: str, texts: Iterable[str]) -> str:
    return "".join(f"<{tag}>{escape(text)}</{tag}>" for text in texts)


@optional_upload
def log_to_wandb(summary: Summary, page: str, folder: Path) -> str:
    """Log the episodes as steps, and the report; return a line with the run's location."""
    import wandb

    config = {key: getattr(summary, key) for key in ("engines", "costs_per_hour", "episode_s", "calibration", "fine_tuning")}
    group = summary.fine_tuning["wandb_group"] if summary.fine_tuning else None
    run = start_wandb("check", summary.name("policy"), config | {role: summary.name(role) for role in summary.roles}, folder, group)
    for one in summary.runs:
        values = {f"{one['role']}/{world}/{metric}": value for world in WORLDS for metric, value in one[world].items()}
        run.log(values, step=one["episode"])
    header, *rows = summary.table()
    run.log({"comparison": wandb.Table(columns=[*header], data=rows), "report": wandb.Html(page, inject=False)})
    run.summary.update(dict(zip(("gain", "gain_low", "gain_high"), interval(summary.gain("real", "welfare")), strict=True)))
    run.summary.update(
        {key: getattr(summary, key) for key in ("verdict", "is_due_to_policy", "is_predicted", "break_even_per_hour")}
    )
    return finish_wandb(run, 0)
