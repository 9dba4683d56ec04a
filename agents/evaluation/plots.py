"""Plots an evaluation (SLO attainment over the threshold, latencies, wealth over time), and the metrics of a training."""

import csv
import io
import math
import textwrap
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
from matplotlib import colormaps
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.ticker import EngFormatter

from wwwserve.agents.evaluation.results import Evaluation, PolicyResult
from wwwserve.agents.evaluation.statistics import band
from wwwserve.atomic_io import write_whole
from wwwserve.plotting import default_style, optional_figure

BLUE, ORANGE, GREEN, RED, PURPLE, SKY = "#0072B2", "#E69F00", "#009E73", "#D55E00", "#CC79A7", "#56B4E9"
"""Colours of Okabe and Ito, which people with any colour vision tell apart."""
STYLES: dict[str, dict[str, Any]] = {
    "local_only": {"color": "#777777", "linestyle": (0, (1, 1))},
    "paper": {"color": BLUE, "linestyle": "-"},
    "paper_central": {"color": ORANGE, "linestyle": (0, (5, 2))},
    "central": {"color": "black", "linestyle": (0, (4, 1, 1, 1))},
    "omniscient": {"color": "#555555", "linestyle": (0, (6, 1))},
    "specialist": {"color": GREEN, "linestyle": "-"},
    "least_requests": {"color": "black", "linestyle": "-"},
    "power_of_two": {"color": "#8c6d31", "linestyle": (0, (4, 2))},
    "round_robin": {"color": "#8c6d31", "linestyle": (0, (1, 1))},
    "tier_pools": {"color": SKY, "linestyle": "-"},
    "cache_aware": {"color": PURPLE, "linestyle": "-"},
    "sticky": {"color": ORANGE, "linestyle": (0, (1, 2))},
    "random": {"color": SKY, "linestyle": (0, (3, 2))},
}
OTHERS = (RED, PURPLE, GREEN)
LEGEND_MOST = 8
"""Providers that get a line in the legend; more would hide the picture."""
INK = "#333333"
CURVE_COLUMNS = 4
WELFARE_CURVE = "curve/welfare"
ROUNDING_NOISE = 1e-12

Curves = dict[str, list[tuple[float, float]]]
"""Agent-steps and values, by metric."""


@optional_figure("report.png")
def draw(evaluation: Evaluation, path: Path) -> Path:
    """Write the plot as a PNG file, atomically."""
    figure = Figure(figsize=(15, 9 if evaluation.has_prices else 4.9), dpi=120, layout="constrained")
    left, middle, right, *below = np.ravel(figure.subplots(2 if evaluation.has_prices else 1, 3))
    if below:
        _trade(below, evaluation)
    _attainment(left, evaluation)
    _latency(middle, evaluation)
    _wealth(right, evaluation, _protagonist(evaluation))
    for axes in figure.axes:
        _plain_frame(axes)
    title = f"{evaluation.scenario}: {evaluation.seeds} seeds of {evaluation.horizon_s:g} s, {evaluation.limits}"
    figure.suptitle(textwrap.fill(title, 150), fontsize=13, color=INK)
    save(figure, path)
    return path


def read_curves(metrics: Path) -> Curves:
    """Read a file of wwwserve.agents.training.reporting.tracking.MetricsFile, if it exists."""
    curves: Curves = {}
    if metrics.exists():
        with metrics.open(newline="", encoding="utf-8") as text:
            for row in csv.DictReader(text):
                steps = float(row.pop("agent_steps"))
                for name, value in row.items():
                    if value and math.isfinite(float(value)):
                        curves.setdefault(name, []).append((steps, float(value)))
    return curves


@optional_figure("curves.png")
def draw_curves(metrics: Path, path: Path) -> Path | None:
    """Write a PNG file with every metric of a training that changes, over agent-steps; nothing before the second row of metrics."""
    series = read_curves(metrics)
    names = [name for name, points in series.items() if np.ptp([value for _, value in points]) > ROUNDING_NOISE]
    names.sort(key=lambda name: name != WELFARE_CURVE)
    if not names:
        return None
    rows = math.ceil(len(names) / CURVE_COLUMNS)
    height = 2.6 * rows + 0.3
    figure = Figure(figsize=(16, height), dpi=100)
    # fixed margins: a computed layout takes longer than the drawing
    figure.subplots_adjust(left=0.05, right=0.99, bottom=0.6 / height, top=1 - 0.35 / height, wspace=0.24, hspace=0.34)
    for index, name in enumerate(names, 1):
        axes = figure.add_subplot(rows, CURVE_COLUMNS, index)
        axes.plot(*zip(*series[name], strict=True), color=BLUE)
        if name == WELFARE_CURVE:
            baselines = [other for other in series if other.startswith("curve/") and other != name]
            for other, colour in zip(baselines, (GREEN, ORANGE, "#777777"), strict=False):
                axes.axhline(series[other][-1][1], color=colour, linestyle="--", label=other.removeprefix("curve/"))
            axes.legend(frameon=False, fontsize=8)
        axes.xaxis.set_major_formatter(EngFormatter(sep=""))
        axes.locator_params(nbins=4)
        axes.set_title(name, fontsize=10, y=1.0)
        _plain_frame(axes)
    figure.supxlabel("agent-steps", y=0.08 / height, fontsize=10, color=INK)
    save(figure, path)
    return path


@default_style()
def draw_figure(path: Path, paint: Callable[[Figure], None], size: tuple[float, float]) -> Path:
    """Draw a picture of this size (inches) into a PNG file."""
    figure = Figure(figsize=size, dpi=120, layout="constrained")
    paint(figure)
    for axes in figure.axes:
        _plain_frame(axes)
    save(figure, path)
    return path


def save(figure: Figure, path: Path) -> None:
    """Write a figure as a PNG file, atomically; equal figures give equal bytes."""
    written = io.BytesIO()
    figure.savefig(written, format="png", metadata={"Software": None})
    write_whole(path, written.getvalue())


def _attainment(axes: Axes, evaluation: Evaluation) -> None:
    """The paper's figure: share of requests within the threshold, as the threshold is varied."""
    for name, played in evaluation.played.items():
        point, low, high = np.clip(band(played.curve), 0.0, 1.0)
        style = _style(evaluation, name)
        axes.plot(evaluation.thresholds, point, label=name, **style)
        axes.fill_between(evaluation.thresholds, low, high, color=style["color"], alpha=0.12, linewidth=0)
    _mark_slo(axes, evaluation)
    axes.set_title("SLO attainment")
    axes.set_xlabel("SLO threshold (multiples of each request's SLO)" if evaluation.relative else "SLO threshold (s)")
    axes.set_ylabel("share of due requests (IQM of seeds, 95 % interval)")
    axes.set_ylim(0, 1.02)
    axes.legend(loc="lower right", frameon=False, fontsize=9)


def _latency(axes: Axes, evaluation: Evaluation) -> None:
    """Share of due requests answered within a time; a curve that ends below 1 has requests without an answer."""
    longest = 0.0
    for name, played in evaluation.played.items():
        pooled = np.sort(np.concatenate(played.latencies_s))
        answered = pooled[np.isfinite(pooled)]
        end = len(answered) / len(pooled)
        ranks = np.linspace(0, len(answered) - 1, min(len(answered), 4000), dtype=int)  # more points than pixels
        answered, share = answered[ranks], (ranks + 1) / len(pooled)
        axes.step(np.r_[0.0, answered, evaluation.horizon_s], np.r_[0.0, share, end], where="post", **_style(evaluation, name))
        longest = max(longest, float(answered[-1]) if len(answered) else 0.0)
    if not evaluation.relative:
        _mark_slo(axes, evaluation)
    axes.set_title("Latency")
    axes.set_xlabel("arrival to last token (s)")
    axes.set_ylabel("share of due requests answered, all seeds")
    axes.set_xlim(0, longest or evaluation.horizon_s)
    axes.set_ylim(0, 1.02)


def _wealth(axes: Axes, evaluation: Evaluation, played: PolicyResult) -> None:
    """Credit and stake of each provider, averaged over seeds."""
    mean = played.wealth.mean(axis=1)
    count = mean.shape[1]
    colours = _spread(count)
    for provider in range(count):
        label = f"provider {provider}" if count <= LEGEND_MOST else None
        axes.plot(evaluation.times_s, mean[:, provider], color=colours[provider], linewidth=1.4, label=label)
    axes.set_title(f"Wealth under {played.name}")
    axes.set_xlabel("time (s)")
    axes.set_ylabel("credit and stake (credits, mean of seeds)")
    axes.set_xlim(0, evaluation.horizon_s)
    if count <= LEGEND_MOST:
        axes.legend(loc="best", frameon=False, fontsize=8, ncols=2)
    else:
        axes.annotate(f"{count} providers", (0.02, 0.95), xycoords="axes fraction", color=INK, fontsize=9)


def _trade(panels: list[Axes], evaluation: Evaluation) -> None:
    """Box plots by policy: price and share of trade over episodes, and reward over the active providers."""
    played = list(evaluation.played.values())
    samples = {
        "Price of a request (credits)": [one.metrics.get("price", np.zeros(0)) for one in played],
        "Share of requests executed by peers": [one.metrics["delegated_share"] for one in played],
        "Reward of a provider,\nwithout the latency term": [one.providers["reward"][one.is_active] for one in played],
    }
    for axes, (title, values) in zip(panels, samples.items(), strict=True):
        axes.boxplot([one[np.isfinite(one)] for one in values], showfliers=False, medianprops={"color": RED})
        axes.set_xticks(range(1, len(played) + 1), [one.name for one in played], rotation=40, ha="right")
        axes.set_title(title)


def _mark_slo(axes: Axes, evaluation: Evaluation) -> None:
    axes.axvline(evaluation.slo, color=INK, linewidth=0.8, linestyle=":")
    axes.annotate("SLO", (evaluation.slo, 0.02), (3, 0), "data", textcoords="offset points", color=INK, fontsize=9)


def _protagonist(evaluation: Evaluation) -> PolicyResult:
    """The trained policy; without one, the paper's rules, or the last policy."""
    learned = [played for played in evaluation.played.values() if played.agent_steps is not None]
    paper = [played for played in evaluation.played.values() if played.name == "paper"]
    return (learned or paper or list(evaluation.played.values()))[-1]


def _style(evaluation: Evaluation, name: str) -> dict[str, Any]:
    if name in STYLES:
        return STYLES[name] | {"linewidth": 1.6}
    others = [other for other in evaluation.played if other not in STYLES]
    index = others.index(name)
    return {"color": OTHERS[index % len(OTHERS)], "linestyle": ("-", "--", ":")[index // len(OTHERS) % 3], "linewidth": 2.4}


def _spread(count: int) -> list[Any]:
    """Colours for providers: apart from each other while they have a legend, then along cividis without its palest end."""
    if count <= LEGEND_MOST:
        return ["black", BLUE, SKY, GREEN, ORANGE, RED, PURPLE, "#888888"][:count]
    return [colormaps["cividis"](value) for value in np.linspace(0.0, 0.88, count)]


def _plain_frame(axes: Axes) -> None:
    axes.spines[["top", "right"]].set_visible(False)
    if not axes.images:
        axes.grid(True, color="#dddddd", linewidth=0.6)
    axes.set_axisbelow(True)
    axes.title.set_color(INK)
    axes.tick_params(colors=INK, labelsize=9)
