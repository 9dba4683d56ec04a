"""The table and the figure of each benchmark of conf/benchmark."""

import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import cycle
from typing import Any, NamedTuple

import numpy as np
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.ticker import EngFormatter, MaxNLocator, PercentFormatter

from wwwserve.agents.benchmark.scores import TaskResult
from wwwserve.agents.evaluation.plots import BLUE, GREEN, INK, ORANGE, PURPLE, RED
from wwwserve.agents.evaluation.results import SCALE
from wwwserve.agents.evaluation.statistics import Estimate, cell, estimate, mean, on_scale

Results = Mapping[str, TaskResult]
COLOURS = (RED, BLUE, GREEN, ORANGE, PURPLE)
RULE = SCALE[0]
UNKNOWN = Estimate(math.nan, math.nan, math.nan)


def markdown(heads: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Write a table whose columns are aligned in a terminal, too."""
    cells = [[text.replace("|", r"\|") for text in row] for row in (heads, *rows)]
    first, *widths = (max(3, *map(len, column)) for column in zip(*cells, strict=True))
    lines = [[name.ljust(first), *map(str.rjust, rest, widths)] for name, *rest in cells]
    lines.insert(1, ["-" * first, *(":".rjust(width, "-") for width in widths)])
    return "\n".join(f"| {' | '.join(line)} |" for line in lines)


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
            _band(axes, result.entries[name][0]["agent_steps"], result.curve(name), color=colour, label=name)
        axes.axhline(0, color=INK, linewidth=1)
        axes.axhline(1, color=INK, linewidth=1, linestyle="--")
        axes.set(title=task, xlabel="agent-steps")
        axes.xaxis.set_major_formatter(EngFormatter(sep=""))
    figure.axes[0].set_ylabel(f"score: 0 = {SCALE[0]}, 1 = {SCALE[1]}")
    figure.axes[0].legend(loc="lower right", frameon=False, fontsize=9)


def _band(axes: Axes, x: Sequence[float], estimates: Sequence[Estimate | None], *, color: str, **style: Any) -> None:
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


class Mechanism(NamedTuple):
    """What learners do under some terms of duels. Welfare and cost are shares of the honest rule's welfare in the first task."""

    effort: Estimate  # mean, least and most of the trainings
    welfare: Estimate | None
    cost: Estimate | None  # what the honest rule loses by these terms
    trade: float  # requests hosted for others, over those of the honest rule under the same terms


def mechanisms(results: Results) -> dict[str, Mechanism]:
    honest = next(iter(results.values())).column(RULE)[0]
    nothing, found = np.zeros_like(honest), {}
    for task, result in results.items():
        for name in result.learners[:1]:
            effort = result.effort(name)
            found[task] = Mechanism(
                Estimate(effort.mean(), effort.min(), effort.max()),
                on_scale(result.column(name), nothing, honest),
                on_scale(honest - result.column(RULE)[0], nothing, honest),
                result.column(name, "hosted").mean() / max(result.column(RULE, "hosted")[0], 1.0),
            )
    return found


def duels(results: Results) -> str:
    rows = [
        [results[task].task.question, cell(one.effort, ".2f"), f"{one.trade:.2f}", cell(one.welfare, ".2f"), cell(one.cost, ".3f")]
        for task, one in mechanisms(results).items()
    ]
    return markdown(["terms", "effort", "trade", "welfare", "cost"], rows)


def effort_over_duels(results: Results, figure: Figure) -> None:
    """Effort, welfare and cost over the share of duelled requests, a line for each bond; all begin at the first task."""
    found = mechanisms(results)
    terms = {task: results[task].task.simulation.market for task in found if results[task].task.train is None}
    grid = [task for task in terms if terms[task].duel_rate > 0 and terms[task].slash_per_mille == 0]
    titles = (
        "others' requests answered with full effort",
        "welfare (honest providers without duels: 100%)",
        "cost of duels to honest providers",
    )
    for axes, figure_of, title in zip(figure.subplots(1, 3), ("effort", "welfare", "cost"), titles, strict=True):
        for colour, bond in zip(cycle(COLOURS), sorted({terms[task].min_stake for task in grid})):
            line = [next(iter(found)), *(task for task in grid if terms[task].min_stake == bond)]
            points = [getattr(found[task], figure_of) for task in line]
            _band(axes, [terms[task].duel_rate for task in line], points, color=colour, label=f"bond of {bond:g} prices")
        axes.set(title=title, xlabel="share of delegated requests that are duelled", ylim=(0, None))
        for axis in (axes.xaxis, axes.yaxis):
            axis.set_major_locator(MaxNLocator(6, steps=[1, 2, 5]))
            axis.set_major_formatter(PercentFormatter(1, decimals=0))
    figure.axes[0].legend(loc="lower right", frameon=False)


class Report(NamedTuple):
    table: Callable[[Results], str]
    figure: Callable[[Results, Figure], None]
    size: tuple[float, float]  # of the figure, inches


REPORTS = {
    "learners": Report(leaderboard, curves, (15, 3.6)),
    "speed": Report(trainings, welfare_over_minutes, (6.5, 3.8)),
    "trust": Report(duels, effort_over_duels, (12, 3.2)),
}
