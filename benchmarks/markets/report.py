"""Tables and the figure of the open market."""

import numpy as np
from matplotlib.figure import Figure

from benchmarks.markets.score import ALWAYS_ON, RULE
from benchmarks.published import Found
from wwwserve.agents.benchmark.reports import markdown
from wwwserve.agents.evaluation.plots import BLUE, RED
from wwwserve.agents.evaluation.statistics import cell

WAVE_SIZE = (7.5, 5.0)


def details(results: Found) -> str:
    """One row for each market and policy."""
    rows = []
    for market, scored in results["markets"].items():
        for name, row in scored["policies"].items():
            gains = ["-" if other == name else cell(row["over"][other], "+,.0f") for other in (RULE, ALWAYS_ON)]
            rows.append([market, name, f"{row['attainment']:.3f}", f"{row['gpu_cost']:.2f}", f"{row['welfare']:,.0f}", *gains])
    return markdown(["market", "policy", "attainment", "GPU cost", "welfare", f"minus {RULE}", f"minus {ALWAYS_ON}"], rows)


def _gain(gain: list[float]) -> str:
    point, low, high = gain
    text = f"{point:+,.0f} ±{(high - low) / 2:,.0f}"
    if high < 0:
        return f"*{text}*"
    return f"**{text}**" if low > 0 else text


def table(results: Found) -> str:
    """Policies by market, as their welfare minus that of the rule."""
    markets = [scored["policies"] for scored in results["markets"].values()]
    rows = [[f"welfare of the {RULE}", *(f"{market[RULE]['welfare']:,.0f}" for market in markets)]]
    rows += [[f"`{name}`", *(_gain(market[name]["over"][RULE]) for market in markets)] for name in markets[0] if name != RULE]
    heads = ["market (episodes)", *(f"{name} ({scored['episodes']})" for name, scored in results["markets"].items())]
    legend = "Welfare minus the rule's, ± half the paired 95 % interval. Bold: the interval is above 0. Italic: it is below."
    return f"{markdown(heads, rows)}\n\n{legend}\n`{results['command']}`"


def draw_wave(results: Found, figure: Figure) -> None:
    wave = results["wave"]
    panels = {"requests_per_s": ("requests/s", "#555555"), "price": ("credits per request", RED), "gpus": ("running GPUs", BLUE)}
    for axes, (key, (label, colour)) in zip(figure.subplots(len(panels), 1, sharex=True), panels.items(), strict=True):
        axes.plot(np.arange(len(wave[key])) + 0.5, wave[key], color=colour)
        axes.set(ylabel=label, ylim=(0, 1.1 * max(wave[key])), xlim=(0, len(wave[key])))
    figure.axes[-1].set_xlabel("minute")
