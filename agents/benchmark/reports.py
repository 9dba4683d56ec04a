"""The table and the figure of each benchmark of conf/benchmark."""

import math
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import cycle
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.ticker import EngFormatter

from wwwserve.agents.benchmark.entries import ALONE, PROVIDER_RULES
from wwwserve.agents.benchmark.scores import TaskResult
from wwwserve.agents.evaluation.plots import BLUE, GREEN, INK, ORANGE, PURPLE, RED
from wwwserve.agents.evaluation.results import BEST_RULE, SCALE, quote_note
from wwwserve.agents.evaluation.statistics import Estimate, cell, crossed, estimate, margin_of_error, mean
from wwwserve.games import OPEN, TUNED_OPEN_RULES

Results = Mapping[str, TaskResult]
COLOURS = (RED, BLUE, GREEN, ORANGE, PURPLE)
RULE = SCALE[0]
PLAIN = {"attainment": ".3f", "gpu_cost": ".2f", "welfare": ",.0f"}
_METRICS = {"slo_attainment": ".3f", "latency_s_mean": ".1f", "latency_s_p95": ".1f", "welfare": ",.0f"}
_GROUP_METRICS = {"reward": ",.0f", "slo_attainment": ".3f", "executed_tokens": ",.0f", "duel_win_rate": ".2f"}
UNKNOWN = Estimate(math.nan, math.nan, math.nan)


def markdown(heads: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Write a table whose columns are aligned in a terminal, too."""
    cells = [[text.replace("|", r"\|") for text in row] for row in (heads, *rows)]
    first, *widths = (max(3, *map(len, column)) for column in zip(*cells, strict=True))
    lines = [[name.ljust(first), *map(str.rjust, rest, widths)] for name, *rest in cells]
    lines.insert(1, ["-" * first, *(":".rjust(width, "-") for width in widths)])
    return "\n".join(f"| {' | '.join(line)} |" for line in lines)


def with_quote_note(table: str, names: Iterable[str]) -> str:
    """Name the policies with a learned quote under their table."""
    note = quote_note(f"`{name}`" for name in names)
    return f"{table}\n\n{note}" if note else table


def with_stale_marks(table: str, names: Mapping[Path, str]) -> str:
    """Mark the rows of policies that have changed since their entries, which are the keys, were made."""
    for name in set(names.values()):
        table = re.sub(rf"^(\| `{re.escape(name)}`) {{0,8}}(?= )", r"\1 (stale)", table, flags=re.MULTILINE)
    for path, name in names.items():
        table += f"\n\n`{name}` has changed since it was scored; delete {path}, and name the policy again."
    return table


def _has_scale(result: TaskResult) -> bool:
    """Whether `omniscient`, which ignores caches, is above the rule."""
    return bool(result.column(SCALE[1]).mean() > result.column(RULE).mean())


def leaderboard(results: Results) -> str:
    """The score of everybody on every task, the best on the first task first."""
    scores: dict[str, dict[str, Estimate | None]] = {}
    unscaled: dict[tuple[str, str], str] = {}
    for task, result in results.items():
        for name, entries in result.entries.items():
            label = f"`{name}`, {len(entries)} runs" if name in result.learners else f"`{name}`"
            label = "the best constant" if name == result.task.best_constant else label
            scores.setdefault(label, {})[task] = result.score(result.column(name))
            if not _has_scale(result):
                unscaled[label, task] = f"welfare {result.column(name).mean():.0f}"

    def rank(label: str) -> list[float]:
        return [-score.point if (score := scores[label].get(task)) else math.inf for task in results]

    ends = [f"`{name}`" for name in SCALE]

    def shown(label: str, task: str) -> str:
        return unscaled.get((label, task)) or (str(ends.index(label)) if label in ends else cell(scores[label].get(task), ".2f"))

    rows = [[label, *(shown(label, task) for task in results)] for label in sorted(scores, key=rank)]
    welfare = [", ".join(f"{result.column(name).mean():.0f}" for name in SCALE) for result in results.values()]
    return markdown(["score", *results], [*rows, ["welfare at 0 and 1", *welfare]])


def curves(results: Results, figure: Figure) -> None:
    """The score over agent-steps, a panel for each task that has a scale."""
    results = {task: result for task, result in results.items() if _has_scale(result)} or results
    for axes, (task, result) in zip(figure.subplots(1, len(results), squeeze=False)[0], results.items(), strict=True):
        for colour, name in zip(cycle(COLOURS), reversed(result.learners)):
            band(axes, result.entries[name][0]["agent_steps"], result.curve(name), color=colour, label=name)
        axes.axhline(0, color=INK, linewidth=1)
        axes.axhline(1, color=INK, linewidth=1, linestyle="--")
        axes.set(title=task, xlabel="agent-steps")
        axes.xaxis.set_major_formatter(EngFormatter(sep=""))
    figure.axes[0].set_ylabel(f"score: 0 = {SCALE[0]}, 1 = {SCALE[1]}")
    figure.axes[0].legend(loc="lower right", frameon=False, fontsize=9)


def band(axes: Axes, x: Sequence[float], estimates: Sequence[Estimate | None], *, color: str, **style: Any) -> None:
    point, low, high = np.array([estimate or UNKNOWN for estimate in estimates]).T
    axes.plot(x, point, color=color, marker="o", markersize=4, **style)
    axes.fill_between(x, low, high, color=color, alpha=0.15, linewidth=0)


def trainings(results: Results) -> str:
    """Time and gain over the rule of every single training."""
    rows = []
    for result in results.values():
        for name in result.learners:
            for entry in result.entries[name]:
                steps, minutes = entry["agent_steps"][-1], entry["minutes"][-1]
                gain = cell(estimate(np.array(entry["welfare"]) - result.column(RULE)[0], mean), "+.0f")
                rows.append([f"`{name}`", str(entry["seed"]), f"{steps / 1e6:.1f}", f"{minutes:.1f}", gain])
    return markdown(["learner", "seed", "million agent-steps", "minutes", f"mean welfare minus that of `{RULE}`"], rows)


def welfare_over_minutes(results: Results, figure: Figure) -> None:
    """A line for each training of the first task."""
    axes, result = figure.subplots(), next(iter(results.values()))
    for colour, name in zip(cycle(COLOURS), result.learners):
        welfare = result.column(name, "curve")
        lines = axes.plot(result.column(name, "minutes").T, welfare.mean(axis=2).T, color=colour, marker="o", markersize=3)
        lines[0].set_label(name)
    for name, line in zip(SCALE, ("-", "--"), strict=True):
        axes.axhline(result.column(name)[0, : welfare.shape[2]].mean(), color=INK, linewidth=1, linestyle=line, label=name)
    axes.set(xlabel="minutes of learning", ylabel="welfare", xlim=(0, None))
    axes.legend(loc="lower right", frameon=False, fontsize=9)


def _gain(result: TaskResult, name: str, reference: str) -> Estimate:
    gains = result.column(name) - result.column(reference)
    return crossed(gains, mean) if len(gains) > 1 else estimate(gains[0], mean)


def _reference(result: TaskResult) -> str:
    """The policy of the task's other providers, or else the best of the tuned rules that have played."""
    rules = result.task.population[:1] or [name for name in (BEST_RULE, *TUNED_OPEN_RULES) if name in result.entries]
    return max(rules, key=lambda name: result.column(name).mean())


def plain_leaderboard(results: Results) -> str:
    """For each task, the means of everybody, the highest welfare first; intervals resample trainings and episodes."""
    tables = []
    for task, result in results.items():
        rule = _reference(result)
        rows = []
        for name in sorted(result.entries, key=lambda name: -result.column(name).mean()):
            gains = result.column(name) - result.column(rule)
            label = f"`{name}`" + (f", {len(gains)} runs" if name in result.learners else "")
            above = sum(estimate(run, mean).low > 0.0 for run in gains)
            means = [f"{result.column(name, key).mean():{form}}" for key, form in PLAIN.items()]
            gain = _gain(result, name, rule)
            rows.append([label, *means, *(["-", "-"] if name == rule else [cell(gain, "+,.0f"), f"{above} of {len(gains)}"])])
        heads = [task, "attainment", "GPU cost", "reward" if result.task.others else "welfare", f"minus `{rule}`", "runs above it"]
        tables.append(f"{result.task.question} ({result.task.episodes} episodes)\n\n{markdown(heads, rows)}")
    if any(result.task.others for result in results.values()):
        tables.append("The reward is that of one provider, without the latency term.")
    return "\n\n".join(tables)


def against_rival(results: Results) -> str:
    """One row for each policy, as in benchmarks/algorithms/README.md. Intervals cover the episodes only."""
    columns: list[tuple[str, dict[str, str]]] = []
    for result in results.values():
        rewards = {name: result.column(name).mean(axis=0) for name in result.entries}
        gains = {name: reward - rewards[OPEN.rival] for name, reward in rewards.items()}
        if not result.task.others:
            columns.append(("attainment", {name: f"{result.column(name, 'attainment').mean():.1%}" for name in rewards}))
        total, difference = ("owner's reward", "owner's gain") if result.task.others else ("welfare", "lead")
        columns.append((total, {name: f"{reward.mean():,.0f}" for name, reward in rewards.items()}))
        margins = {name: f"{gain.mean():+,.0f} ±{margin_of_error(gain):.0f}" for name, gain in gains.items()}
        columns.append((difference, margins | {OPEN.rival: "0"}))
    first = next(iter(results.values()))
    names = sorted(first.entries, key=lambda name: -first.column(name).mean())
    rows = [[f"`{name}`", *(cells.get(name, "-") for _, cells in columns)] for name in names]
    return markdown(["policy", *(heading for heading, _ in columns)], rows)


def cost_and_attainment(results: Results, figure: Figure) -> None:
    """Attainment over GPU cost in the first task: a point for each training and each policy."""
    axes, result = figure.subplots(), next(iter(results.values()))
    for colour, name in zip(cycle(COLOURS), result.entries):
        points = [result.column(name, key).mean(axis=1) for key in ("gpu_cost", "attainment")]
        axes.scatter(*points, color=colour)
        axes.annotate(name, (points[0][0], points[1][0]), (4, 4), textcoords="offset points", fontsize=8)
    axes.set(xlabel="GPU cost, share of always on", ylabel="SLO attainment")


def metrics(results: Results) -> str:
    """For each task, the estimates of everybody, and those of its groups of providers."""
    tables = []
    for task, result in results.items():
        order = dict.fromkeys([*result.task.own_policies, *result.task.entrants, *result.entries])
        runs = [entry for name in order for entry in result.entries.get(name, ())]
        measured = {f"`{run['name']}`" + (f", seed {run['seed']}" if "seed" in run else ""): run["measured"] for run in runs}
        rows = [[label, *(cell(one["summary"][key], form) for key, form in _METRICS.items())] for label, one in measured.items()]
        tables += [f"{result.task.question} ({result.task.episodes} episodes)", markdown([task, *_METRICS], rows)]
        rows = [
            [label, name, *(cell(group[key], form) for key, form in _GROUP_METRICS.items())]
            for label, one in measured.items()
            for name, group in one["groups"].items()
        ]
        if rows:
            tables.append(markdown([task, "group", *_GROUP_METRICS], rows))
    return "\n\n".join(tables)


def mean_welfare(results: Results) -> str:
    """For entries that lack what their report compares them with."""
    rows = [
        [f"`{name}`", task, str(len(entries[0]["welfare"])), f"{result.column(name).mean():,.0f}"]
        for task, result in results.items()
        for name, entries in result.entries.items()
    ]
    return markdown(["entry", "task", "episodes", "mean welfare"], rows)


def _best_rule(result: TaskResult) -> str:
    return max(PROVIDER_RULES, key=lambda name: result.column(name).mean())


def baselines_of(result: TaskResult) -> dict[str, str]:
    """The policies that an entrant has to beat among a population, by their heading."""
    task = result.task
    names = {"best rule": _best_rule(result), "best constant": task.best_constant, "one constant for all": task.common_constant}
    return {heading: name for heading, name in names.items() if name and name in result.entries}


def lead(result: TaskResult, name: str) -> Estimate:
    """An entrant's gain over the baseline that earns most."""
    return _gain(result, name, max(baselines_of(result).values(), key=lambda baseline: result.column(baseline).mean()))


def _headings(results: Results) -> list[str]:
    return list(dict.fromkeys(heading for result in results.values() for heading in baselines_of(result)))


def _entrants(results: Results) -> list[str]:
    names = {name for result in results.values() for name in result.entries.keys() - baselines_of(result).values()}
    return sorted(names - {ALONE, *PROVIDER_RULES})


def populations(results: Results) -> str:
    """One provider's reward among each population: alone, with each baseline, and with each entrant."""
    names, rows = _entrants(results), []
    for task, result in results.items():
        rewards = {name: f"{result.column(name).mean():,.0f}" for name in result.entries}
        cells = [f"{rewards[name]} ({cell(lead(result, name), '+z,.0f')})" if name in rewards else "-" for name in names]
        baselines = {key: f"{rewards[name]} `{name.removeprefix('constant:')}`" for key, name in baselines_of(result).items()}
        rows.append([task, rewards[ALONE], *(baselines.get(heading, "-") for heading in _headings(results)), *cells])
    table = markdown(["among", "alone", *_headings(results), *(f"`{name}`" for name in names)], rows)
    return (
        f"{table}\n\nMean reward of one provider, without the latency term. "
        "In brackets: minus the best baseline of the row, with the paired 95 % interval."
    )


def gains_over_alone(results: Results, figure: Figure) -> None:
    axes, names = figure.subplots(), [*_headings(results), *_entrants(results)]
    width = 0.8 / len(names)
    for index, (colour, name) in enumerate(zip(cycle(("#bbbbbb", *COLOURS)), names)):
        players = [(result, baselines_of(result).get(name, name)) for result in results.values()]
        point, low, high = np.array([_gain(result, one, ALONE) if one in result.entries else UNKNOWN for result, one in players]).T
        places = np.arange(len(results)) - 0.4 + (index + 0.5) * width
        axes.bar(places, point, width, yerr=np.abs([point - low, high - point]), color=colour, label=name)
    axes.set_xticks(range(len(results)), list(results))
    axes.set(xlabel="population", ylabel="reward without the latency term,\nminus that of staying alone")
    figure.legend(loc="outside upper center", ncols=4, frameon=False, fontsize=9)


class Report(NamedTuple):
    table: Callable[[Results], str]
    figure: Callable[[Results, Figure], None] | None
    size: tuple[float, float]  # of the figure, inches


REPORTS = {
    "elastic": Report(plain_leaderboard, cost_and_attainment, (6.5, 4.2)),
    "populations": Report(populations, gains_over_alone, (8, 3.8)),
    "learners": Report(leaderboard, curves, (15, 3.6)),
    "metrics": Report(metrics, None, (0, 0)),
    "rival": Report(against_rival, cost_and_attainment, (6.5, 4.2)),
    "speed": Report(trainings, welfare_over_minutes, (6.5, 3.8)),
}
