"""Draws the figures of the manual from benchmarks/results."""

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
from matplotlib.figure import Figure

from benchmarks import mechanisms, published
from benchmarks.algorithms import report as algorithms
from benchmarks.algorithms.design import TASKS
from benchmarks.collusion import report as collusion
from benchmarks.kubernetes import report as kubernetes
from benchmarks.markets import report as markets
from benchmarks.quote import report as quote
from benchmarks.reserve import report as reserve
from benchmarks.scale import report as scale
from wwwserve.agents.evaluation.metrics import TIME_BINS
from wwwserve.agents.evaluation.plots import BLUE, GREEN, INK, ORANGE, PURPLE, RED, STYLES, draw_figure

SHADES = (BLUE, GREEN, ORANGE, RED)
LEARNED_STYLE: dict[str, Any] = {"color": RED, "linestyle": "-", "linewidth": 2.4}


def style(name: str) -> dict[str, Any]:
    """The line style of an entrant, the same in all figures."""
    if name == published.TUNED:
        return style("paper") | {"linestyle": "--"}
    return LEARNED_STYLE if name == published.LEARNED else STYLES.get(name, {"color": PURPLE}) | {"linewidth": 1.6}


def settings(figure: Figure) -> None:
    """SLO attainment over the threshold in the paper's four settings."""
    for axes, name in zip(figure.subplots(1, 4, sharey=True), published.SETTINGS, strict=True):
        found = published.kept(f"paper/{name}")
        thresholds = found["thresholds"]["values"]
        for entrant, part in found["entrants"].items():
            if entrant.startswith("ppo_paper"):  # trained on shorter answers, and absent from the legend
                continue
            point, low, high = np.array(part["curve"]).T
            axes.plot(thresholds, point, label=entrant, **style(entrant))
            axes.fill_between(thresholds, low, high, color=style(entrant)["color"], alpha=0.12, linewidth=0)
        axes.set(title=name, xlabel="SLO threshold, s", xlim=published.PAPER_RANGE_S, ylim=(0.3, 1.02))
    figure.axes[0].set_ylabel("SLO attainment (IQM, 95 %)")
    figure.axes[0].legend(loc="lower right", frameon=False, fontsize=8)


def quality(figure: Figure) -> None:
    """Duel win rates and work by class of provider, beside what the paper reports."""
    names = ("model-size", "quantisation", "backends", "hardware")
    for axes, name in zip(figure.subplots(1, 4), names, strict=True):
        found = published.kept(f"paper/{name}")
        key = "duel_win_rate" if name in names[:2] else "executed_tokens"
        labels = list(found["reported"])
        reported = np.array([next(iter(found["reported"][label].values())) for label in labels])
        ours = np.array([found["entrants"]["paper"]["groups"][label][key] for label in labels])
        scale = 1.0 if key == "duel_win_rate" else ours[:, 0].sum()
        reported = reported if key == "duel_win_rate" else reported / reported.sum()
        x = np.arange(len(labels))
        error = np.abs(ours[:, 1:].T - ours[:, 0]) / scale
        axes.bar(x - 0.2, ours[:, 0] / scale, 0.4, yerr=error, color=BLUE, label="here, rules `paper`")
        axes.bar(x + 0.2, reported, 0.4, color="#bbbbbb", label="reported")
        axes.set_xticks(x, labels, fontsize=8)
        axes.set(title=name, ylabel="duel win rate" if key == "duel_win_rate" else "share of the work")
    figure.axes[0].legend(frameon=False, fontsize=8)


def over_time(figure: Figure) -> None:
    """Mean latency by time of arrival while providers join and leave."""
    for axes, name in zip(figure.subplots(1, 2, sharey=True), ("join", "leave"), strict=True):
        found = published.kept(f"paper/{name}")
        times = (np.arange(TIME_BINS) + 0.5) * found["horizon_s"] / TIME_BINS
        for entrant, part in found["entrants"].items():
            latency = np.array([np.nan if value is None else value for value in part["over_time"]])
            axes.plot(times, latency, label=entrant, **style(entrant))
        for at_s in (300, 450, 600):
            axes.axvline(at_s, color=INK, linewidth=0.6, linestyle=":")
        axes.set(title=name, xlabel="arrival, s", xlim=(0, 900))
    figure.axes[0].set_ylabel("mean latency, s")
    figure.axes[1].legend(*figure.axes[0].get_legend_handles_labels(), loc="lower right", ncols=2, frameon=False, fontsize=8)


def wealth(figure: Figure) -> None:
    """Wealth over time by quality of the answers, where some providers answer at random."""
    found = published.kept("paper/random-responders")
    for axes, name in zip(figure.subplots(1, 2, sharey=True), ("paper", "ppo_wwwserve"), strict=True):
        series = found["entrants"][name]["wealth"]
        for colour, (label, balances) in zip(SHADES, series.items(), strict=True):
            axes.plot(
                np.linspace(0, found["horizon_s"], len(balances)), np.array(balances) - balances[0], color=colour, label=label
            )
        axes.set(title=f"under {name}", xlabel="time, s")
    figure.axes[0].set_ylabel("change of a provider's credit and stake")
    figure.axes[0].legend(frameon=False, fontsize=8)


def learning_curves(task: str, figure: Figure) -> None:
    algorithms.draw(task, published.kept("simulator/algorithms"), figure)


DRAWINGS: dict[str, tuple[Callable[[Figure], None], tuple[float, float]]] = {
    **{f"baselines_{task}": (partial(learning_curves, task), algorithms.SIZE) for task in TASKS},
    "settings": (settings, (15, 3.8)),
    "quality": (quality, (15, 3.4)),
    "over_time": (over_time, (10, 3.4)),
    "credits": (wealth, (10, 3.4)),
    "wave": (lambda figure: markets.draw_wave(published.kept("simulator/markets-economics"), figure), markets.WAVE_SIZE),
    "collusion": (lambda figure: collusion.draw(published.kept("simulator/collusion"), figure), collusion.SIZE),
    "reserve_day": (lambda figure: reserve.draw_day(published.kept("simulator/reserve"), figure), reserve.DAY_SIZE),
    "reserve": (lambda figure: reserve.draw_frontier(published.kept("simulator/reserve"), figure), reserve.FRONTIER_SIZE),
    "quote": (lambda figure: quote.draw(published.kept("simulator/quote"), figure), quote.SIZE),
    "scale": (lambda figure: scale.draw(figure, published.kept("live/scale")), scale.SIZE),
    "kubernetes": (lambda figure: kubernetes.draw(published.kept("live/kubernetes"), figure), kubernetes.SIZE),
    "trust": (lambda figure: mechanisms.effort_over_duels(published.benchmark("trust"), figure), mechanisms.DUELS_SIZE),
}


def draw_all(folder: Path) -> list[Path]:
    """Draw every picture; returns the files."""
    return [draw_figure(folder / f"{name}.png", *drawing) for name, drawing in DRAWINGS.items()]
