"""Plots how a user's file of request counts was read."""

import textwrap
from pathlib import Path

import numpy as np

from wwwserve.envs.demand import recorded
from wwwserve.envs.demand.count_bins import DAY_S
from wwwserve.envs.demand.count_table import KEY
from wwwserve.plotting import optional_figure

_MAX_POINTS = 1500
_MAX_SERIES = 6


@optional_figure("demand.png")
def plot_demand(demand: recorded.RecordedDemand | None, folder: Path, key: str = KEY) -> Path | None:
    """Write demand.png, with the series that play, the bins that were filled in, and the test days; None without a user's file."""
    table = recorded.own_table(demand.source, demand.format, key) if demand else None
    if demand is None or table is None:
        return None
    from matplotlib.figure import Figure  # slow to load

    edges = np.linspace(0, len(table.counts), min(len(table.counts), _MAX_POINTS) + 1).round().astype(int)
    edges_days = edges * table.step_s / DAY_S
    rates = np.add.reduceat(table.counts, edges[:-1]) / (np.diff(edges)[:, None] * table.step_s)
    is_filled = np.logical_or.reduceat(table.is_filled.any(axis=1), edges[:-1])
    total = rates.sum(axis=1)

    figure = Figure(figsize=(11, 5), layout="constrained")
    axes = figure.subplots()
    axes.stairs(total, edges_days, fill=True, color="0.82", label="all series")
    for index in np.argsort(-rates.sum(axis=0))[:_MAX_SERIES]:
        axes.stairs(rates[:, index], edges_days, baseline=None, label=table.columns[index][-40:].replace("$", r"\$"))
    if is_filled.any():
        axes.plot(edges_days[:-1][is_filled], total[is_filled], "x", color="crimson", label="filled in")
    split = recorded.split_of(table)
    if split["test"] != split["train"]:
        axes.axvspan(split["test"][0], split["test"][-1] + 1, color="gold", alpha=0.2, zorder=0, label="test days")
    if edges_days[-1] > len(split["all"]):
        axes.axvspan(len(split["all"]), edges_days[-1], fill=False, hatch="//", color="0.6", label="not played")
    axes.set(xlabel="days since the first row", ylabel="requests per s", xlim=(0.0, edges_days[-1]))
    axes.set_title(f"Demand read from {Path(demand.source).name}", parse_math=False)
    axes.legend(loc="upper left", bbox_to_anchor=(1.0, 1.0), frameon=False)
    figure.supxlabel(textwrap.fill(table.summary, 160, max_lines=8), x=0.01, ha="left", fontsize=9, parse_math=False)
    figure.savefig(folder / "demand.png", dpi=110)
    return folder / "demand.png"
