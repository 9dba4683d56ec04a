"""The tables and the figure of the collusion study."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import numpy as np
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.ticker import PercentFormatter

from benchmarks.collusion.measures import RESPONSE_STEPS
from wwwserve.agents.benchmark.reports import markdown
from wwwserve.agents.evaluation.plots import BLUE, GREEN, INK, ORANGE, PURPLE, RED, SKY
from wwwserve.agents.evaluation.statistics import cell, estimate, mean, on_scale

SIZE = (12.5, 7.5)
STEPS_SHOWN = 10
UNDER_SCARCITY = ("Q-learning", "discount 0")
COLOURS = {
    "Q-learning": RED,
    "noisy rewards": ORANGE,
    "no memory": PURPLE,
    "discount 0": SKY,
    "random play": "#888888",
    "PPO": BLUE,
}
Results = Mapping[str, Any]


def _column(runs: Sequence[Results], key: str) -> np.ndarray:
    return np.array([run[key] for run in runs])


def _scale(market: Results) -> np.ndarray:
    """A seller's profit by episode under competition, and under monopoly."""
    return _column([market["rules"]["competitive"], market["rules"]["monopoly"]], "profit")


def _cells(market: Results, runs: Sequence[Results]) -> list[str]:
    zero, one = _scale(market)
    responses = 100 * _column(runs, "response")[:, RESPONSE_STEPS.index(1)]
    index = on_scale(_column(runs, "profit"), zero, one)
    return [
        f"{_column(runs, 'markup').mean():.2f}",
        f"{index.point:z.2f}" if index and len(runs) == 1 else cell(index, "z.2f"),
        cell(estimate(responses, mean), "+z.1f") if len(runs) > 1 else f"{responses[0]:+.1f}",
        cell(on_scale(zero + _column(runs, "gain"), zero, one), "+z.2f"),
    ]


def table(results: Results) -> str:
    rows = []
    for sellers, market in results["markets"].items():
        if "runs" in market:
            rows.append([f"**{sellers} learners**, {len(market['runs'])} runs", *_cells(market, market["runs"])])
            rows.append([f"{sellers} learners who share profits", *_cells(market, [market["team"]])])
        rows += [[f"{sellers}, {name} rule", *_cells(market, [rule])] for name, rule in market["rules"].items()]
    heads = ["sellers", "markup", "profit index", "response to a cut, %", "gain of a best response"]
    return f"{markdown(heads, rows)}\n\n`{results['command']}`"


def _learners(market: Results) -> Iterator[tuple[str, Results, Sequence[Results]]]:
    """Yield the name, the market and the runs of each kind of seller."""
    for name, runs in market.get("tabular", {}).items():
        yield name, market, runs
    if "runs" in market:
        yield "PPO", market, market["runs"]
    for share, scarce in market.get("scarce", {}).items():
        if "tabular" in scarce:
            yield f"Q-learning, {share} GPU", scarce, scarce["tabular"]["Q-learning"]


def _index(market: Results, runs: Sequence[Results]) -> str:
    return cell(on_scale(_column(runs, "profit"), *_scale(market)), "z.2f")


def learners_table(results: Results) -> str:
    rows = []
    for sellers, whole in results["markets"].items():
        for name, market, runs in _learners(whole):
            converged = f"{_column(runs, 'converged').sum()} of {len(runs)}" if "converged" in runs[0] else "-"
            punishing = (_column(runs, "response")[:, RESPONSE_STEPS.index(1)] < -0.05).sum()
            gain = cell(estimate(_column(runs, "cut_gain"), mean), "+z.2f")
            rows.append([f"{sellers}, {name}", converged, _index(market, runs), f"{punishing} of {len(runs)}", gain])
    heads = ["sellers", "converged", "profit index", "runs that punish", "gain of the cut, credits"]
    return f"{markdown(heads, rows)}\n\n`{results['command']}`"


def scarcity_table(results: Results) -> str:
    rows, names = [], (*UNDER_SCARCITY, "random play")
    for sellers, whole in results["markets"].items():
        for share, market in {"1": whole, **whole.get("scarce", {})}.items():
            markups = " to ".join(f"{market['rules'][name]['markup']:g}" for name in ("competitive", "monopoly"))
            zero, one = _scale(market)
            indices = [_index(market, market["tabular"][name]) if "tabular" in market else "-" for name in names]
            rows.append([f"{sellers}, {share} GPU each", markups, cell(estimate(one - zero, mean), "z.1f"), *indices])
    return markdown(["sellers", "competitive to monopoly markup", "a seller's gain from monopoly, credits", *names], rows)


def draw(results: Results, figure: Figure) -> None:
    panels = figure.subplots(2, len(results["markets"]), sharey="row", squeeze=False)
    for (above, below), (sellers, market) in zip(panels.T, results["markets"].items(), strict=True):
        _draw_indices(above, market)
        _draw_responses(below, market)
        above.set_title(f"{sellers} sellers")
    panels[0, 0].set_ylabel("profit index of each run, and its mean\n0 = competition, 1 = monopoly")
    panels[1, 0].set_ylabel("change of the markup, mean of runs")
    panels[1, 0].legend(loc="lower right", frameon=False, fontsize=8)


def _draw_indices(axes: Axes, whole: Results) -> None:
    learners = list(_learners(whole))
    for place, (name, market, runs) in enumerate(learners):
        zero, one = _scale(market).mean(axis=1)
        indices = (_column(runs, "profit").mean(axis=1) - zero) / (one - zero or np.nan)
        axes.scatter(place + np.linspace(-0.25, 0.25, len(runs)), indices, s=12, color=COLOURS.get(name, GREEN))
        axes.hlines(indices.mean(), place - 0.35, place + 0.35, color=INK)
    axes.set_xticks(range(len(learners)), [name for name, _, _ in learners], rotation=30, ha="right")
    for level in (0, 1):
        axes.axhline(level, color=INK, linewidth=0.6)


def _draw_responses(axes: Axes, market: Results) -> None:
    for name, _, runs in _learners(market):
        if name == "Q-learning":
            axes.plot(
                RESPONSE_STEPS, _column(runs, "own_response").mean(axis=0), "--", color=RED, label=f"{name}: the seller who cuts"
            )
        if name not in {"no memory", "random play"}:  # which cannot respond
            response = _column(runs, "response").mean(axis=0)
            axes.plot(RESPONSE_STEPS, response, marker=".", color=COLOURS.get(name, GREEN), label=f"{name}: rivals")
    axes.set(xlabel="steps after a forced price cut", xlim=(-1, STEPS_SHOWN))
    axes.yaxis.set_major_formatter(PercentFormatter(1, decimals=0))
