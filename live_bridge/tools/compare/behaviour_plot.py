"""Plots demand, running engines, accepted tiers and prices over time, simulated beside live."""

from collections.abc import Mapping, Sequence

import numpy as np
from matplotlib.figure import Figure
from matplotlib.lines import Line2D
from matplotlib.patches import Patch

from live_bridge.tools.compare.behaviour import FEATURES, INDEX, Array, Observations
from wwwserve.market.action import TIER_NAMES

INK = "#333333"
TIER_COLOURS = dict(zip(TIER_NAMES, ("#D55E00", "#009E73", "#0072B2"), strict=True))


def _panels(observations: Array, tiers: Sequence[str]) -> dict[str, dict[str, Array]]:
    """Return the curves by label and colour, from (..., decisions, providers, entries)."""

    def entry(name: str) -> Array:
        values, half = observations[..., INDEX[name]], FEATURES[INDEX[name]].half
        return values if half is None else half * values / np.maximum(1.0 - values, 1e-3)

    is_elastic, has_prices = (INDEX[name] < observations.shape[-1] for name in ("powered", "markup"))
    if is_elastic:
        panels = {"observed demand\n(engines)": {INK: entry("load_alone").mean(axis=-1)}}
        panels["running engines"] = {INK: entry("powered").sum(axis=-1)}
    else:
        panels = {"observed demand\n(of capacity)": {INK: entry("market_load").mean(axis=-1)}}
    is_on = entry("committed" if is_elastic else "online")
    panels["engines that\naccept a tier"] = {TIER_COLOURS[tier]: (is_on * entry(f"hosts_{tier}")).sum(axis=-1) for tier in tiers}
    if has_prices:
        panels["price\n(mean markup)"] = {INK: entry("markup").mean(axis=-1)}
    return panels


def draw(policies: Mapping[str, Sequence[Observations]], live_label: str = "live") -> Figure:
    """Give each policy a column, with the mean of its episodes."""
    first = next(iter(policies.values()))[0]
    tiers = [tier for tier in TIER_NAMES if first.simulated[..., INDEX[f"mix_{tier}"]].any()]
    labels = list(_panels(first.simulated, tiers))
    figure = Figure(figsize=(11, 0.8 + 1.7 * len(labels)), dpi=120, layout="constrained")
    grid = figure.subplots(len(labels), len(policies), sharex=True, sharey="row", squeeze=False)
    for column, (name, episodes) in zip(grid.T, policies.items(), strict=True):
        simulated = _panels(np.array([episode.simulated for episode in episodes]), tiers)
        live = _panels(np.array([episode.live for episode in episodes]), tiers)
        for axes, label in zip(column, labels, strict=True):
            for colour, curves in simulated[label].items():
                replays = curves.mean(axis=0)
                axes.fill_between(first.times_s, replays.min(axis=0), replays.max(axis=0), color=colour, alpha=0.15, linewidth=0)
                axes.plot(first.times_s, replays.mean(axis=0), ":", color=colour)
                axes.plot(first.times_s, live[label][colour].mean(axis=(0, 1)), color=colour)
            axes.spines[["top", "right"]].set_visible(False)
        column[0].set_title(name, parse_math=False)
        column[-1].set_xlabel("time (s)")
    for axes, label in zip(grid[:, 0], labels, strict=True):
        axes.set(ylabel=label, ylim=(0, 1.05 * axes.get_ylim()[1]))
    handles = [
        Line2D([], [], color=INK, label=live_label),
        Line2D([], [], color=INK, linestyle=":", label="simulated"),
        Patch(color=INK, alpha=0.15, label="range of the replays"),
        *(Patch(color=TIER_COLOURS[tier], label=tier) for tier in tiers),
    ]
    figure.legend(handles=handles, loc="outside lower center", ncols=len(handles), frameon=False)
    return figure
