"""Draws the report of a run: whether its policy learned, how good it is, and what it does."""

import math
import textwrap
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import numpy as np
from matplotlib import colormaps, rc_context
from matplotlib.axes import Axes
from matplotlib.backends.backend_agg import FigureCanvasAgg
from matplotlib.figure import Figure
from matplotlib.ticker import EngFormatter, PercentFormatter

from wwwserve.agents.evaluation.metrics import Array
from wwwserve.agents.evaluation.plots import BLUE, GREEN, INK, ORANGE, RED, WELFARE_CURVE, Curves, save
from wwwserve.agents.evaluation.report.behaviour import Behaviour
from wwwserve.agents.evaluation.report.labels import label_points
from wwwserve.agents.evaluation.report.summary import Comparison
from wwwserve.plotting import optional_figure

GREY, PALE = "#6b7078", "#d9dde3"
QUOTE_CURVE = "quote/welfare"
EXPORTED = "exported"
"""A curve with one point: that of the exported policy."""
MAX_LEGEND_LEVELS = 7
STYLE: dict[Any, Any] = {
    "font.size": 10.5,
    "text.color": INK,
    "text.parse_math": False,
    "axes.spines.top": False,
    "axes.spines.right": False,
    "axes.edgecolor": "#b5b9c0",
    "axes.labelcolor": GREY,
    "axes.titlesize": 11.5,
    "axes.titlelocation": "left",
    "axes.titley": 1.0,
    "axes.grid": True,
    "axes.axisbelow": True,
    "axes.formatter.useoffset": False,
    "grid.color": "#eef0f2",
    "xtick.color": GREY,
    "ytick.color": GREY,
    "legend.frameon": False,
    "legend.fontsize": 10,
    "legend.handlelength": 1.0,
}
AXIS_LABELS = {
    "gpu_cost": "GPU cost, as a share of running all",
    "latency_s_mean": "mean latency (s)",
    "price": "mean price (credits)",
    "attainment": "Attainment",
    "demand_served": "Paying users served",
}
HEAD_TITLES = {
    "accept": "Accept: which tiers it takes from peers",
    "forward": "Forward: how readily it delegates",
    "commit": "Commit: how much of its GPU it offers",
    "price": "Price: its markup on cost",
}


@optional_figure("report.png")
def draw_report(
    path: Path,
    title: str,
    sentences: Sequence[str],
    curves: Curves,
    comparison: Comparison,
    behaviour: Behaviour,
    headline: Sequence[Comparison] = (),
) -> Path:
    """Write a PNG file. Panels have fixed positions, because labels are placed by pixel.

    headline   what the first sentences state, if they have other episodes than `comparison`; the bars show these
    """
    with rc_context(STYLE):
        figure = Figure(figsize=(15, 11), dpi=110)
        FigureCanvasAgg(figure)
        figure.text(0.02, 0.969, title, fontsize=19, fontweight="bold")
        summary = figure.text(0.02, 0.956, _in_lines(sentences), fontsize=12, va="top", linespacing=1.3)
        width, height = np.divide(summary.get_window_extent().size, figure.bbox.size)
        summary.set_fontsize(12 * min(1.0, 0.93 / width, 0.085 / height))
        for x, y, question in ((0.02, 0.84, "Did it learn?"), (0.34, 0.84, "Is it good?"), (0.02, 0.435, "What does it do?")):
            figure.text(x, y, question, fontsize=15, fontweight="bold")
        _learning(figure.add_axes((0.055, 0.535, 0.26, 0.27)), curves, comparison)
        _trade_off(figure.add_axes((0.38, 0.535, 0.295, 0.27)), comparison, names_episodes=bool(headline))
        _ranking(figure.add_axes((0.795, 0.535, 0.14, 0.27)), headline or [comparison])
        _episode(figure, behaviour, ", not as served" if comparison.is_served else "")
        _heads(figure, behaviour)
        save(figure, path)
    return path


def _colour(comparison: Comparison, policy: str) -> str:
    return {comparison.subject: BLUE, comparison.reference: RED}.get(policy, GREY)


def _note(axes: Axes, text: str) -> None:
    axes.set_axis_off()
    axes.text(0.5, 0.5, text, color=GREY, ha="center", va="center", transform=axes.transAxes)


def _in_lines(sentences: Sequence[str]) -> str:
    """The notes after the third sentence share their lines."""
    return "\n".join([*sentences[:3], *textwrap.wrap(" ".join(sentences[3:]), 185)])


def _learning(axes: Axes, curves: Curves, comparison: Comparison) -> None:
    if WELFARE_CURVE in curves:
        axes.set_title("Welfare (rewards without latency) on fixed episodes")
        axes.plot(*np.transpose(curves[WELFARE_CURVE]), "o-", color=BLUE, linewidth=2.2, markersize=4, label="this run", zorder=3)
        if QUOTE_CURVE in curves:
            points = [curves[WELFARE_CURVE][-1], *curves[QUOTE_CURVE]]
            axes.plot(*np.transpose(points), "o-", color=GREEN, linewidth=2.2, markersize=4, zorder=2.9)
            axes.annotate("quote search", points[len(points) // 2], (0, -22), textcoords="offset points", color=GREEN, ha="center")
        for point in curves.get(EXPORTED, ()):
            axes.plot(*point, "*", color=INK, markersize=11, zorder=4)
            axes.annotate(EXPORTED, point, (6, 7), textcoords="offset points", ha="right")
            axes.margins(y=0.1)
        baselines = [name for name in curves if name.startswith("curve/") and name != WELFARE_CURVE]
        baselines.sort(key=lambda name: -curves[name][-1][1])
        for name, dashes in zip(baselines, ("--", "-.", ":"), strict=False):
            policy = name.removeprefix("curve/")
            axes.axhline(curves[name][-1][1], color=_colour(comparison, policy), linestyle=dashes, linewidth=1.3, label=policy)
        axes.yaxis.set_major_formatter("{x:,g}")
    elif "train/reward_mean" in curves:
        axes.set_title("Training reward, on changing episodes")
        steps, rewards = np.transpose(curves["train/reward_mean"])
        axes.plot(steps, rewards, ".", color=BLUE, alpha=0.3, label="each update")
        width = math.ceil(len(steps) / 5)
        smooth = (np.convolve(values, np.ones(width) / width, "valid") for values in (steps, rewards))
        axes.plot(*smooth, color=BLUE, linewidth=2.2, label="moving average")
    else:
        _note(axes, "This run did not train.")
        return
    axes.legend(
        loc="upper left",
        bbox_to_anchor=(-0.14, -0.145),
        ncols=4,
        handlelength=1.8,
        columnspacing=1,
        handletextpad=0.4,
    )
    axes.locator_params(nbins=6)
    axes.xaxis.set_major_formatter(EngFormatter(sep=""))
    axes.set_xlabel("agent-steps")


def _trade_off(axes: Axes, comparison: Comparison, *, names_episodes: bool) -> None:
    cost, service = comparison.trade_off
    points = {name: (comparison.mean(name, cost), comparison.mean(name, service)) for name in comparison.metrics}
    points = {name: point for name, point in points.items() if np.isfinite(point).all()}  # no sale, no price
    colours = {name: _colour(comparison, name) for name in points}
    for name, point in reversed(points.items()):
        size = 12 if name == comparison.subject else 8
        axes.plot(*point, "o", color=colours[name], markersize=size, markeredgecolor="white", zorder=3)
    axes.set_title(f"{AXIS_LABELS[service]} (top left is best{' for users' if cost == 'price' else ''})")
    axes.set_xlabel(AXIS_LABELS[cost] + (f"\nall baselines, on the first {comparison.episodes} episodes" if names_episodes else ""))
    axes.margins(0.2, 0.16)
    axes.locator_params(nbins=6, steps=[1, 2, 5, 10])
    low, high = axes.get_ylim()
    axes.set_yticks([tick for tick in axes.get_yticks() if max(low, 0.0) <= tick <= min(high, 1.0 + 1e-9)])
    for axis in (axes.xaxis, axes.yaxis) if cost == "gpu_cost" else (axes.yaxis,):
        axis.set_major_formatter(lambda share, _: f"{100 * share:g}%")
    label_points(axes, points, colours)


def _ranking(axes: Axes, comparisons: Sequence[Comparison]) -> None:
    """Draw a group of rows for each comparison, the first at the top. All have the same episodes and reference."""
    reference = comparisons[0].reference or comparisons[0].subject
    style: dict[str, Any] = {"fontsize": 10, "ha": "right", "va": "center", "transform": axes.get_yaxis_transform()}
    row = 0
    for comparison in reversed(comparisons):
        means = {name: comparison.mean(name, comparison.metric) for name in comparison.metrics}
        for name in sorted(means, key=means.__getitem__):
            gain, colour = comparison.gain(name, reference), _colour(comparison, name)
            axes.plot([gain.low, gain.high], [row, row], color=colour, linewidth=1.6)
            axes.plot(gain.point, row, "o", color=colour, markersize=5)
            axes.text(-0.03, row, textwrap.fill(name, 22), color=colour, **style)
            axes.text(1.34, row, f"{means[name]:,.0f}", color=colour, **style)
            row += 1
        if comparison.condition:
            axes.text(-0.03, row, textwrap.fill(comparison.condition, 18), fontweight="bold", **style)
            row += 1
    axes.axvline(0.0, color=RED, linewidth=0.8, linestyle="--", zorder=1)
    axes.set_yticks(range(row), [])
    axes.set_ylim(-0.6, row - 0.4)
    axes.tick_params(left=False)
    axes.spines["left"].set_visible(False)
    axes.locator_params("x", nbins=3)
    axes.xaxis.set_major_formatter("{x:,g}")
    axes.set_title(f"Mean {'welfare' if len(comparisons) == 1 else 'reward'} of {comparisons[0].episodes} episodes")
    axes.set_xlabel(f"minus {reference},\nwith 95% interval")


def _episode(figure: Figure, behaviour: Behaviour, condition: str) -> None:
    unit, unit_s = ("hours", 3600) if behaviour.horizon_s > 4 * 3600 else ("minutes", 60)
    end = behaviour.horizon_s / unit_s
    figure.text(0.055, 0.408, f"Episode {behaviour.episode}, with {behaviour.providers} providers{condition}", fontsize=11.5)
    grid = figure.add_gridspec(len(behaviour.timeline), left=0.055, right=0.39, bottom=0.055, top=0.38, hspace=0.36)
    for row, (quantity, lines) in enumerate(behaviour.timeline.items()):
        axes = figure.add_subplot(grid[row])
        for name, values in lines.items():
            edges = np.linspace(0.0, end, len(values) + 1)
            if name in {"demand", "available"}:
                axes.stairs(values, edges, fill=True, color=PALE, label=name)
            else:
                axes.stairs(values, edges, baseline=None, color=RED if "missed" in name else BLUE, linewidth=1.8, label=name)
        axes.legend(loc="lower left", bbox_to_anchor=(0, 1), ncols=2, borderaxespad=0, borderpad=0.15)
        axes.set(xlim=(0, end), ylim=(0, 1.05 * axes.get_ylim()[1]), xlabel=unit, ylabel=quantity)
        axes.yaxis.set_label_coords(-0.085, 0.5)
        axes.locator_params("y", nbins=3, integer=quantity == "GPUs")
        axes.label_outer()


def _heads(figure: Figure, behaviour: Behaviour) -> None:
    side = math.ceil(math.sqrt(len(behaviour.levels))) or 1
    grid = figure.add_gridspec(side, side, left=0.455, right=0.925, bottom=0.055, top=0.4, hspace=0.6, wspace=0.62)
    if not behaviour.levels:
        _note(figure.add_subplot(grid[0]), "This policy does not act through levels.")
    for index, (head, shares) in enumerate(behaviour.levels.items()):
        axes = figure.add_subplot(grid[index])
        _stack_levels(axes, shares)
        axes.set_title("Commit: whether it asks to run its GPU" if "run" in shares else HEAD_TITLES.get(head, head))
        ticks = np.arange(len(behaviour.loads))[::-side]
        axes.set_xticks(ticks, [f"{load:.1%}" if load < 0.1 else f"{load:.0%}" for load in behaviour.loads[ticks]])
        axes.set_xlabel(f"load: {behaviour.load_name}")
        if index % side == 0:
            axes.set_ylabel("decisions", labelpad=0)


def _stack_levels(axes: Axes, shares: Mapping[str, Array]) -> None:
    """Higher levels are darker, and a level that opts out is orange."""
    tops = np.cumsum(list(shares.values()), axis=0)
    shades = colormaps["Blues"](np.linspace(0.15, 0.95, len(shares)))
    edges = np.arange(tops.shape[1] + 1) - 0.5
    areas = []
    for (label, share), top, shade in zip(shares.items(), tops, shades, strict=True):
        colour = ORANGE if label in {"none", "never", "release"} else shade
        areas.append(axes.stairs(top, edges, baseline=top - share, fill=True, color=colour, label=label))
    axes.vlines(edges, 0, 1, color="white", linewidth=2)
    named = areas[:: -math.ceil(len(areas) / MAX_LEGEND_LEVELS)]
    axes.legend(handles=named, loc="center left", bbox_to_anchor=(1, 0.5), borderaxespad=0.1, labelspacing=0.3, handletextpad=0.4)
    axes.set(xlim=edges[[0, -1]], ylim=(0, 1), yticks=[0, 0.5, 1])
    axes.yaxis.set_major_formatter(PercentFormatter(1.0))
