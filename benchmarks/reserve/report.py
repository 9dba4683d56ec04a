"""Tables and figures of the results of `python -m benchmarks.reserve`."""

from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np
from matplotlib.figure import Figure

from wwwserve.agents.benchmark.reports import markdown
from wwwserve.agents.evaluation.plots import BLUE, GREEN, INK, ORANGE, RED
from wwwserve.agents.evaluation.statistics import cell, estimate, mean

Results = Mapping[str, Any]
DAY_SIZE, FRONTIER_SIZE = (8.0, 4.4), (7.0, 3.8)
_BASELINE = "always_on"
_COLORS = {"learned": BLUE, "rule": GREEN, "formula": ORANGE, "hpa": RED, _BASELINE: INK}
_LABELS = {"learned": "learned reserve", "rule": "rule tuned by Optuna", "hpa": "Kubernetes' HPA", _BASELINE: "always on"}
_LABELS |= {"default": "learned, `ppo_provider_v4`", "default_formula": "formula, `ppo_provider_v4`"}


def _label(contender: str) -> str:
    return _LABELS.get(contender, contender.replace("seed_", "learned, seed "))


def _against(scores: Results, contender: str, reference: str) -> np.ndarray:
    """Return differences in attainment, GPU cost and starts: (3, markets)."""
    return np.transpose([np.subtract(score, scores[reference][market]) for market, score in scores[contender].items()])


def _with_interval(values: np.ndarray, form: str) -> str:
    return cell(estimate(values, mean), form) if len(values) > 4 else f"{values.mean():{form}}"


def table(results: Results, cases: Sequence[str] = ("days", "five days", "steep hours")) -> str:
    rows = []
    for case in cases:
        for index, contender in enumerate(name for name in results[case] if name != _BASELINE):
            lost = -_against(results[case], contender, _BASELINE)[0]
            _, cost, starts = np.transpose([*results[case][contender].values()])
            within = f"{(lost <= 1.0).sum()}, {(lost <= 2.0).sum()} of {len(lost)}"
            figures = f"{lost.max():z.1f}", _with_interval(cost, ".3f"), f"{starts.mean():.1f}"
            rows.append(["" if index else case, _label(contender), within, *figures])
    return markdown(["markets", "", "within 1, 2 points", "most points lost", "GPU cost", "starts per engine"], rows)


def stress_table(results: Results) -> str:
    return table(results, ("slow engines", "per-client days", "late wave", "step", "late step"))


def ablation_summary(results: Results) -> str:
    lines = ["The reserve's mechanisms are turned off one at a time. A market passes if it stays within a point of always on.", ""]
    for case in ("days", "hours"):
        scores = results[f"ablation on {case}"]
        within = {name: (_against(scores, name, _BASELINE)[0] >= -1.0).sum() for name in scores if name != _BASELINE}
        changed = ", ".join(f"{count} pass without {name}" for name, count in within.items() if count != within["learned"])
        lines.append(
            f"- On {case}, {within['learned']} of {len(scores['learned'])} markets pass with all mechanisms, "
            f"and {changed or 'as many pass without any one of them'}."
        )
    return "\n".join(lines)


def savings(results: Results) -> str:
    rule, formula = (_with_interval(_against(results["days"], other, "learned")[1], ".3f") for other in ("rule", "formula"))
    return f"Paired by market, the learned reserve's GPU cost is {formula} below the formula's, and {rule} below the rule's."


def default_saving(results: Results) -> str:
    scores = results["default nodes"]
    attainment, cost, _ = _against(scores, "node", _BASELINE)
    by_reserve, by_policy = -_against(scores, "constant", _BASELINE)[1], -_against(scores, "node", "constant")[1]
    return (
        f"Default nodes, with `ppo_node` and the learned reserve, save {_with_interval(-cost, '.0%')} of the GPU cost of "
        f"always on. In the worst of these markets, they lose {-attainment.min():.1f} points of attainment. "
        f"The constant saves {_with_interval(by_reserve, '.0%')} under the same limits, "
        f"so the policy changes the saving by {_with_interval(by_policy, '+.1%')}."
    )


def live_table(results: Results) -> str:
    worlds = {world: results[world] for world in ("simulated", "live")}
    rows = [[world, f"{one['slo_attainment']:.1%}", f"{one['gpu_cost']:.3f}"] for world, one in worlds.items()]
    return markdown([f"{results['requests']:,} requests", "attainment", "GPU cost"], rows)


def draw_day(results: Results, figure: Figure) -> None:
    demand, *engines = figure.subplots(3, 1, sharex=True)
    requests = np.array(results["timeline"]["formula"]["requests"])
    hours = np.linspace(0.0, 24.0, len(requests))
    demand.plot(hours, requests / 2.0, color=INK, linewidth=0.8)
    demand.set(ylabel="requests/min", ylim=(0, None), xlim=(0, 24), xticks=range(0, 25, 3))
    most = max(max(line["running"]) for line in results["timeline"].values())
    for axes, (name, line) in zip(engines, results["timeline"].items(), strict=True):
        axes.fill_between(hours, line["running"], step="pre", color=_COLORS[name], linewidth=0.0)
        axes.set_title(f"{_label(name)}: {24.0 * np.mean(line['running']):.0f} GPU hours", loc="left", fontsize=10)
        axes.set(ylabel="running GPUs", ylim=(0, most), yticks=range(0, most + 1, 2))
    engines[-1].set_xlabel("hour")


def draw_frontier(results: Results, figure: Figure) -> None:
    axes = figure.subplots()
    cases = {"0.97": results["target 0.97"], "0.99": results["five days"], "0.999": results["target 0.999"]}
    markets = cases["0.97"][_BASELINE]
    for name in cases["0.99"]:
        targets = [target for target, scores in cases.items() if name in scores] if name != _BASELINE else ["0.99"]
        attained, cost, _ = np.mean([[cases[target][name][market] for market in markets] for target in targets], axis=1).T
        color = _COLORS.get(name, BLUE)
        axes.plot(cost, attained, "o-" if name in _COLORS else "x", color=color, label=_label(name))
        for target, point in zip(targets if len(targets) > 1 else (), zip(cost, attained, strict=True), strict=False):
            axes.annotate(target, point, xytext=(4, -10), textcoords="offset points", color=color, fontsize=8)
    axes.set(xlabel="GPU cost, as a share of always on", ylabel="SLO attainment, %")
    axes.legend(frameon=False, fontsize=8, loc="center right")
