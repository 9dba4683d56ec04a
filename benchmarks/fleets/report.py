"""The tables and figures of a run of `python -m benchmarks.fleets`, from its JSON."""

from collections.abc import Mapping
from typing import Any

import numpy as np
from matplotlib.figure import Figure

from wwwserve.agents.evaluation.plots import BLUE, GREEN, INK, PURPLE, RED
from wwwserve.agents.evaluation.statistics import cell, estimate, mean

Results = Mapping[str, Any]
LEARNED, RULE = "ppo_fleet_v2", "target_rule"
COLOURS = {LEARNED: RED, RULE: BLUE, "clairvoyant": GREEN, "ppo_fleet": PURPLE, "tuned_autoscaler": "#777777"}
"""Of the policies that the figures show."""
FRONTIER_SIZE, EPISODE_SIZE = (6.5, 4.4), (8.0, 5.5)


def _mean(values: Any) -> list[float]:
    """The mean over fleets, and its 95 % interval."""
    return list(estimate(values, mean)) if len(values) > 1 else [float(values[0])] * 3


def summarise(fleets: Mapping[str, Mapping[str, Mapping[str, float]]]) -> dict[str, Any]:
    """Sum up each policy over fleets: fleet -> policy -> metric."""
    names = list(next(iter(fleets.values())))
    values = {
        name: {key: np.array([one[name][key] for one in fleets.values()]) for key in ("points_lost", "gpu_cost", "starts")}
        for name in names
    }
    frontier = sorted((one["points_lost"].mean(), one["gpu_cost"].mean()) for name, one in values.items() if name.startswith(RULE))
    summary = {}
    for name, one in values.items():
        lost = one["points_lost"].mean()
        is_covered = len(frontier) > 1 and frontier[0][0] <= lost <= frontier[-1][0]
        summary[name] = {
            "within_1_point": int((one["points_lost"] <= 1.0).sum()),
            "points_lost": _mean(one["points_lost"]),
            "worst_points_lost": float(one["points_lost"].max()),
            "gpu_cost": _mean(one["gpu_cost"]),
            "gpu_cost_minus_rule": _mean(one["gpu_cost"] - values[RULE]["gpu_cost"]) if RULE in values else None,
            "rule_cost_at_same_attainment": float(np.interp(lost, *np.transpose(frontier))) if is_covered else None,
            "most_starts": float(one["starts"].max()),
        }
    return summary


def table(results: Results) -> str:
    """A row for each policy."""
    count = len(results["fleets"])
    heads = ["within 1 point of always on", "points lost, mean", "worst", "GPU cost", "minus the rule's"]
    heads += ["the rule's at this attainment", "starts per engine and hour, most"]
    lines = [f"| policy | {' | '.join(heads)} |", "|---|" + "---:|" * len(heads)]
    for name, one in results["summary"].items():
        matched = one["rule_cost_at_same_attainment"]
        cells = (
            f"{one['within_1_point']} of {count}",
            cell(one["points_lost"], ".2f"),
            f"{one['worst_points_lost']:.1f}",
            cell(one["gpu_cost"], ".3f"),
            "-" if name == RULE else cell(one["gpu_cost_minus_rule"], "+.3f"),
            "-" if matched is None or name.startswith(RULE) else f"{matched:.3f}",
            f"{one['most_starts']:.1f}",
        )
        lines.append(f"| `{name}` | {' | '.join(cells)} |")
    return "\n".join([*lines, "", f"Means over {count} fleets, with 95 % intervals. {_origin(results)}"])


def fleet_table(results: Results) -> str:
    """A row for each fleet."""
    names = [name for name in results["summary"] if name in {"always_on", *COLOURS}]
    lines = [f"| attainment at GPU cost | {' | '.join(f'`{name}`' for name in names)} |", "|---|" + "---:|" * len(names)]
    for fleet, one in results["fleets"].items():
        cells = (f"{one[name]['attainment']:.3f} at {one[name]['gpu_cost']:.2f}" for name in names)
        lines.append(f"| `{fleet}` | {' | '.join(cells)} |")
    return "\n".join([*lines, "", _origin(results)])


def live_table(results: Results) -> str:
    """A row for each fleet of `python -m benchmarks.fleets.live`."""
    forms = {"slo_attainment": ".3f", "gpu_cost": ".3f", "engine_starts": ".0f"}
    lines = ["| node / simulator | requests | attainment | GPU cost | starts |", "|---|" + "---:|" * 4]
    for fleet, one in results["fleets"].items():
        cells = (f"{one['node'][key]:{form}} / {one['simulator'][key]:{form}}" for key, form in forms.items())
        lines.append(f"| `{fleet}` | {one['requests']:,} | {' | '.join(cells)} |")
    return "\n".join([*lines, "", f"`{results['policy']}`, one episode each at {results['time_scale']:g}x. `{results['command']}`"])


def _origin(results: Results) -> str:
    return f"{results['seeds']} episodes of each scenario, from seed {results['first_seed']:,}. `{results['command']}`"


def draw_frontier(results: Results, figure: Figure) -> None:
    """Attainment over cost: a small point for each fleet and policy, a large one for each policy's mean."""
    axes = figure.subplots()
    for name, colour in COLOURS.items():
        if name in results["summary"]:
            cost, lost = np.array([(one[name]["gpu_cost"], one[name]["points_lost"]) for one in results["fleets"].values()]).T
            axes.scatter(cost, lost, 16, colour, alpha=0.6, linewidths=0)
            axes.scatter(cost.mean(), lost.mean(), 130, colour, marker="D", edgecolors="white", label=name, zorder=3)
    axes.axhline(1.0, color=INK, linewidth=0.8, linestyle=":")
    axes.set_yscale("symlog", linthresh=1.0)
    axes.set_yticks([0, 0.5, 1, 3, 10, 30], ["0", "0.5", "1", "3", "10", "30"])
    axes.set(xlabel="GPU cost, share of always on", ylabel="attainment, points below always on")
    axes.set_ylim(1.3 * axes.get_ylim()[1], -0.2)
    axes.legend(frameon=False, fontsize=8, loc="lower right", title="mean of the fleets", title_fontsize=8, labelspacing=0.9)


def draw_episode(results: Results, figure: Figure) -> None:
    """Demand and running engines in the first episode of the longest scenario."""
    episode = results["episode"]
    hours = np.linspace(0.0, episode["hours"], len(episode["load"]))
    names = [name for name in (LEARNED, RULE, "clairvoyant") if name in episode["running"]]
    top, *others = figure.subplots(1 + len(names), 1, sharex=True, squeeze=False)[:, 0]
    top.fill_between(hours, episode["load"], color="#999999", linewidth=0)
    top.set(ylabel="load", title=episode["fleet"], ylim=(0.0, None), xlim=(0.0, episode["hours"]))
    for axes, name in zip(others, names, strict=True):
        axes.fill_between(hours, episode["running"][name], step="mid", color=COLOURS[name], linewidth=0)
        axes.set(ylabel=f"engines,\n{name}", ylim=(0, max(episode["running"]["always_on"])))
    figure.axes[-1].set_xlabel("hours")
