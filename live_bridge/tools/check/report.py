"""The report of a check: text, one HTML file that opens offline, and a run in Weights & Biases."""

import io
import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict
from html import escape
from itertools import product, repeat
from pathlib import Path
from typing import Any

from matplotlib.figure import Figure
from matplotlib.patches import Patch

from live_bridge.tables import format_table
from live_bridge.tools.calibration.cli import ERRORS
from live_bridge.tools.check import sizing
from live_bridge.tools.check.first_report import NO_VERDICT, FirstReport
from live_bridge.tools.check.power import interval
from live_bridge.tools.check.steps import MAX_DRIFT, REPLAYS, read_observations
from live_bridge.tools.check.store import read_result
from live_bridge.tools.check.summary import METRICS, WORLDS, Summary
from live_bridge.tools.compare import behaviour, behaviour_plot
from live_bridge.tools.compare.report import finish_wandb, optional_upload, start_wandb
from wwwserve.atomic_io import write_whole
from wwwserve.plotting import optional_figure

Observed = Mapping[str, Sequence[behaviour.Observations]]
PAGE_FILE, DATA_FILE, EARLIER = "report.html", "check.json", "earlier-"
FIRST_EPISODE, IS_RUN_BY_POLICY = "What did the first episode show?", "Did the policy run the engines?"
HOW_TO_GO_ON = f"{NO_VERDICT} For one, repeat the command with --max-hours 6: it adds a baseline, a control and more episodes."
STATE_COLOURS = {"serving": "#0072b2", "draining": "#56b4e9", "released": "#eeeeee", "starting": "#e69f00", "down": "#d55e00"}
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


def first_text(first: FirstReport) -> Iterator[str]:
    yield from ("", FIRST_EPISODE, first.headline)
    yield from ("", IS_PREDICTED, first.prediction, format_table(first.table(), text_columns=1), *first.findings())
    yield from ("", IS_RUN_BY_POLICY, first.attribution, *first.timeline())
    if first.run["changes"]:
        yield format_table(first.changes_table(), text_columns=2)
    yield from ("", format_table(first.minutes_table(), text_columns=1), "")


def verdict_text(summary: Summary) -> Iterator[str]:
    yield from ("", summary.question, summary.headline, *summary.findings())
    yield from ("", IS_DUE_TO_POLICY, summary.attribution, *summary.control_notes())
    yield from ("", IS_PREDICTED, summary.prediction, *summary.prediction_errors())
    for role, flagged in summary.behaviour.items():
        yield behaviour.verdict(summary.name(role), flagged)
        if flagged:
            yield format_table(behaviour.table(flagged, summary.label("real")), text_columns=1)
    yield from ("", WHO_DECIDED, format_table(summary.decision_table(), text_columns=1), *summary.reserve_notes())


def first_html(first: FirstReport, observed: Observed) -> str:
    """Return the page of a check that has no verdict yet."""
    return f"""{_HEAD}<h1>{escape(first.run["policy"])}: first report</h1>
{_first_episode(first, HOW_TO_GO_ON)}
{_behaviour_figure(observed, "paced" if first.is_paced else "real") or "" if observed else ""}
<h2>Minutes until this report</h2>
{_table(first.minutes_table())}
{_method(first, first.run, first.training_notes())}"""


def _first_episode(first: FirstReport, caveat: str) -> str:
    attribution = "better" if first.is_run_by_policy else "worse" if first.deviations else "undecided"
    return f"""<h2>{FIRST_EPISODE}</h2>
<p class="verdict {"better" if first.shows_gain else "worse" if first.flaws else "undecided"}">{escape(first.headline)}</p>
<p>{escape(caveat)}</p>
<h2>{IS_PREDICTED}</h2>
<p class="verdict {"worse" if first.mispredictions else "better"}">{escape(first.prediction)}</p>
{_table(first.table())}
<ul>{_each("li", first.findings())}</ul>
<h2>{IS_RUN_BY_POLICY}</h2>
<p class="verdict {attribution}">{escape(first.attribution)}</p>
{_timeline_figure(first) or ""}
{_table(first.changes_table()) if first.run["changes"] else ""}"""


def _method(report: FirstReport | Summary, run: Mapping[str, Any], more: Sequence[str]) -> str:
    reward = run["reward"]
    method = [
        *report.notes,
        f"Latency objectives, sized to these engines: {' and '.join(f'{slo_s:g} s' for slo_s in run['slo_s'])}.",
        (
            f"Weights of the welfare: +{reward['slo_met']:g} for a request in time, -{reward['slo_missed']:g} for a miss, and "
            f"-{reward['gpu_cost']:g} for a dollar of an elastic market."
        ),
        "Held-out errors are simulated over measured, minus 1. That of latency is the largest of mean, median and p99.",
        *more,
    ]
    return f"""<h2>Engines</h2>
{_table(_engines(report))}
<h2>Method</h2>
<ul>{_each("li", method)}</ul>
<pre>{escape(report.command)}</pre>
</html>
"""


def html(summary: Summary, observed: Observed | None = None, first: FirstReport | None = None) -> str:
    """Return the page of a check with a verdict."""
    method = [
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
{_first_episode(first, f"{NO_VERDICT} It affects neither the verdict above nor the size of its experiment.") if first else ""}
{_method(summary, summary.runs[0], method)}"""


def _behaviour(summary: Summary, observed: Observed) -> str:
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


def _engines(summary: FirstReport | Summary) -> list[list[str]]:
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
def _behaviour_figure(observed: Observed, label: str) -> str:
    return _svg(behaviour_plot.draw(observed, label), "Behaviour over time")


@optional_figure("engines over time")
def _timeline_figure(first: FirstReport) -> str:
    count = len(first.engines)
    figure = Figure(figsize=(11, 1.1 + 0.35 * count), layout="constrained")
    axes = figure.subplots()
    for engine in range(count):
        for begin_s, end_s, state in first.spans(engine):
            colour = STATE_COLOURS.get(state, STATE_COLOURS["draining"])
            axes.barh(engine, end_s - begin_s, left=begin_s, height=0.7, color=colour)
    axes.set(xlabel="time (s)", xlim=(0, first.episode_s), ylim=(count - 0.5, -0.5), ylabel="engine", yticks=range(count))
    axes.spines[["top", "right"]].set_visible(False)
    handles = [Patch(color=colour, label=state) for state, colour in STATE_COLOURS.items()]
    figure.legend(handles=handles, loc="outside lower center", ncols=len(handles), frameon=False)
    return _svg(figure, "Engines over time")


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
def log_to_wandb(first: FirstReport, summary: Summary | None, folder: Path) -> str:
    """Log the report, and the episodes of any verdict as steps; return a line with the run's location."""
    import wandb

    config = {
        key: getattr(summary or first, key) for key in ("engines", "costs_per_hour", "episode_s", "calibration", "fine_tuning")
    }
    config |= {role: summary.name(role) for role in summary.roles} if summary else {"policy": first.run["policy"]}
    run = start_wandb("check", first.run["policy"], config, folder, first.fine_tuning["wandb_group"] if first.fine_tuning else None)
    for one in summary.runs if summary else ():
        values = {f"{one['role']}/{world}/{metric}": value for world in WORLDS for metric, value in one[world].items()}
        run.log(values, step=one["episode"])
    header, *rows = (summary or first).table()
    page = wandb.Html((folder / PAGE_FILE).read_text(encoding="utf-8"), inject=False)
    run.log({"comparison": wandb.Table(columns=[*header], data=rows), "report": page})
    run.summary.update({f"first_episode/{world}/{metric}": value for world in WORLDS for metric, value in first.run[world].items()})
    if summary:
        run.summary.update(dict(zip(("gain", "gain_low", "gain_high"), interval(summary.gain("real", "welfare")), strict=True)))
        run.summary.update(
            {key: getattr(summary, key) for key in ("verdict", "is_due_to_policy", "is_predicted", "break_even_per_hour")}
        )
    return finish_wandb(run, 0)


def write(folder: Path, first: FirstReport, summary: Summary | None = None) -> None:
    """Write the page and its data. Those of an earlier release, whose steps today's check cannot repeat, get another name."""
    stored = read_result(folder / DATA_FILE) if (folder / DATA_FILE).exists() else {}
    if not summary and stored.get("verdict") and stored.get("first_report", {}).get("run", {}).get("folder") == first.run["folder"]:
        print(f"{folder / PAGE_FILE} has this episode, and a verdict", flush=True)
        return
    if stored and "first_report" not in stored:
        for name in filter(lambda name: (folder / name).exists(), (PAGE_FILE, DATA_FILE)):
            (folder / name).replace(folder / f"{EARLIER}{name}")
    conclusions = {
        key: getattr(first, key) for key in ("shows_gain", "is_run_by_policy", "policy_share", "mispredictions", "flaws")
    }
    content: dict[str, Any] = {"verdict": None}
    if summary:
        keys = "verdict", "control_verdict", "is_due_to_policy", "is_predicted", "break_even_per_hour", "decisions"
        content = {key: getattr(summary, key) for key in keys} | asdict(summary)
    content["first_report"] = conclusions | asdict(first)
    observed = read_observations(folder, summary.runs if summary else [first.run])
    page = html(summary, observed, first) if summary else first_html(first, observed)
    write_whole(folder / DATA_FILE, f"{json.dumps(content, indent=1)}\n".encode())
    write_whole(folder / PAGE_FILE, page.encode())
    print(f"wrote {folder / PAGE_FILE}", flush=True)


def of_earlier_release(folder: Path) -> tuple[dict[str, Any], Path] | None:
    """Return the data of a check of 0.19.0 or earlier that has finished in this folder, and its page."""
    for prefix in "", EARLIER:
        file = folder / f"{prefix}{DATA_FILE}"
        if file.exists() and "first_report" not in (content := read_result(file)):
            return content, folder / f"{prefix}{PAGE_FILE}"
    return None
