"""The table and the figure of the collusion study."""

from collections.abc import Mapping, Sequence
from itertools import cycle
from typing import Any

import numpy as np
from matplotlib.figure import Figure
from matplotlib.ticker import EngFormatter, MaxNLocator, PercentFormatter

from benchmarks.collusion.measures import RESPONSE_STEPS
from wwwserve.agents.benchmark.reports import markdown
from wwwserve.agents.evaluation.plots import BLUE, GREEN, INK, ORANGE
from wwwserve.agents.evaluation.statistics import cell, estimate, mean, on_scale

SIZE = (12.5, 3.8)
Results = Mapping[str, Any]


def _column(runs: Sequence[Results], key: str) -> np.ndarray:
    return np.array([run[key] for run in runs])


def _scale(market: Results) -> np.ndarray:
    """A seller's profit by episode under competition, and under monopoly."""
    return _column([market["rules"]["competitive"], market["rules"]["monopoly"]], "profit")


def _index_by_stage(market: Results, runs: Sequence[Results]) -> np.ndarray:
    zero, one = _scale(market).mean(axis=1)
    profits = np.column_stack([_column(runs, "earlier_profits"), _column(runs, "profit").mean(axis=1)])
    return np.asarray((profits - zero) / (one - zero))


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
        rows.append([f"**{sellers} learners**, {len(market['runs'])} runs", *_cells(market, market["runs"])])
        rows.append([f"{sellers} learners who share profits", *_cells(market, [market["team"]])])
        rows += [[f"{sellers}, {name} rule", *_cells(market, [rule])] for name, rule in market["rules"].items()]
    heads = ["sellers", "markup", "profit index", "response to a cut, %", "gain of a best response"]
    return f"{markdown(heads, rows)}\n\n`{results['command']}`"


def draw(results: Results, figure: Figure) -> None:
    profit, response, gain = figure.subplots(1, 3)
    for colour, (sellers, market) in zip(cycle((BLUE, ORANGE, GREEN)), results["markets"].items()):
        runs, rules = market["runs"], market["rules"]
        zero, one = _scale(market).mean(axis=1)
        index = _index_by_stage(market, runs)
        profit.plot(runs[0]["decisions"], _index_by_stage(market, [market["team"]])[0], color=colour, linestyle=":")
        profit.plot(runs[0]["decisions"], index.T, color=colour, alpha=0.3, linewidth=0.8)
        profit.plot(runs[0]["decisions"], index.mean(axis=0), color=colour, marker="o", label=f"{sellers} sellers")
        response.plot(RESPONSE_STEPS, _column(runs, "response").T, color=colour, linewidth=1)
        response.plot(RESPONSE_STEPS, rules["trigger"]["response"], color=colour, linestyle="--", linewidth=1)
        gain.scatter(index[:, -1], _column(runs, "gain").mean(axis=1) / (one - zero), color=colour, s=20)
        for name, marker in (("monopoly", "x"), ("trigger", "^")):
            point = np.array([np.mean(rules[name]["profit"]) - zero, np.mean(rules[name]["gain"])]) / (one - zero)
            gain.scatter(*point, color=colour, marker=marker)
    for axes, level in ((profit, 0), (profit, 1), (gain, 0)):
        axes.axhline(level, color=INK, linewidth=0.6)
    profit.set(title="Profit during training", xlabel="decisions of each seller", ylabel="0 = competition, 1 = monopoly")
    profit.xaxis.set_major_formatter(EngFormatter(sep=""))
    response.set(title="Is a price cut punished?", xlabel="steps after the cut", ylabel="change of the rivals' markup")
    response.xaxis.set_major_locator(MaxNLocator(integer=True))
    response.yaxis.set_major_formatter(PercentFormatter(1, decimals=0))
    gain.set(title="Does deviating pay?", xlabel="profit index", ylabel="gain of a best response, same scale")
    profit.plot([], [], ":", color=INK, label="control: shared profits")
    for label, style in (("learners, each run", "-"), ("trigger rule", "--")):
        response.plot([], [], style, color=INK, linewidth=1, label=label)
    for label, style in (("learners, each run", "o"), ("monopoly rule", "x"), ("trigger rule", "^")):
        gain.plot([], [], style, color=INK, label=label)
    profit.legend(frameon=False, fontsize=9)
    response.legend(loc="center", bbox_to_anchor=(0.5, 0.75), frameon=False, fontsize=9)
    gain.legend(loc="upper left", fontsize=9)
