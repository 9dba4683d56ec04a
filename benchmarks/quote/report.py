"""Tables of the results of `python -m benchmarks.quote`."""

from collections.abc import Mapping, Sequence

import numpy as np
from matplotlib.figure import Figure

from benchmarks.baselines.report import CENTRAL_RULE, NODE_RULE, format_means, lead
from benchmarks.published import Found
from wwwserve.agents.benchmark.reports import markdown
from wwwserve.agents.evaluation.plots import BLUE
from wwwserve.agents.evaluation.statistics import Array, cell, margin_of_error

ROUTER = "ppo_router"
OTHER_RULES = {
    NODE_RULE: f"the rival, `{NODE_RULE}`",
    "always_on": "shared GPUs, always on",
    "hpa": "Kubernetes' HPA",
    "paper": "the paper's rules",
}
Metrics = Mapping[str, Array]
"""Each is (training runs, episodes)."""


def metrics_of(results: Found, name: str, part: str) -> Metrics:
    """`ppo` stands for all its seeds."""
    runs: Sequence[Found] = [row[part] for key, row in results.items() if name in {key, key.partition(" ")[0]}]
    return {key: np.array([run[key] for run in runs]) for key in runs[0]}


def _lead(own: Metrics, other: Metrics) -> str:
    return cell(lead({"own": own, "other": other}, "own", "other"), "+z,.0f")


def headline(results: Found) -> str:
    rule = metrics_of(results, NODE_RULE, "formula")
    pairs = {
        ROUTER: f"**shipped `{ROUTER}`**",
        "ppo": "**PPO** in self-play",
        CENTRAL_RULE: f"best central rule, `{CENTRAL_RULE}`",
    }
    entries = [(name, label, quote) for name, label in pairs.items() for quote in ("learned", "formula")]
    entries += [(name, label, "formula") for name, label in OTHER_RULES.items()]
    rows = []
    for name, label, quote in entries:
        own = metrics_of(results, name, quote)
        gain = "" if name == NODE_RULE else _lead(own, rule)
        rows.append([label, "none" if name in {"hpa", "paper"} else quote, *format_means(own), gain])
    return markdown(["policy", "quote", "attainment", "GPU cost", "welfare", "lead over the rival"], rows)


def student_interval(values: Array, form: str) -> str:
    if len(values) == 1:
        return format(values[0], f"+z{form}")
    return cell(values.mean() + margin_of_error(values) * np.array([0, -1, 1]), f"+z{form}")


def gains(results: Found) -> str:
    searched = metrics_of(results, CENTRAL_RULE, "learned")
    labels = {ROUTER: f"`{ROUTER}`", "ppo": "PPO in self-play", "cooperative": "with `agents.peer_weight=0.6`"}
    rows = []
    for name, label in labels.items():
        own = metrics_of(results, name, "learned")
        rows.append(
            [label, f"{own['welfare'].mean():,.0f}", _lead(own, metrics_of(results, name, "formula")), _lead(own, searched)]
        )
    table = markdown(["policy", "welfare", "added by its quote", "lead over the central rule with a learned quote"], rows)
    by_seed = " / ".join(f"{welfare:,.0f}" for welfare in metrics_of(results, "ppo", "learned")["welfare"].mean(axis=1))
    return f"{table}\n\nThe welfare of PPO in self-play by seed is {by_seed}."


def harm(results: Found) -> str:
    cases = {
        "engines are 30% slower": ("slow engines", "welfare"),
        "one owner adopts it: the market": ("one owner", "welfare"),
        "one owner adopts it: that owner": ("one owner", "first"),
    }
    rows = []
    for label, (name, key) in cases.items():
        learned, formula = ({"welfare": metrics_of(results, name, quote)[key]} for quote in ("learned", "formula"))
        rows.append([label, f"{formula['welfare'].mean():,.0f}", _lead(learned, formula)])
    return markdown([f"the quote of `{ROUTER}`", "welfare with the formula", "added by the quote"], rows)


def draw(results: Found, figure: Figure) -> None:
    panels = {
        "priority_on_fast": ("Priority requests on the\nfaster half of the engines", "{:.0%}"),
        "flex_at_home": ("Flex requests that\nstay at their origin", "{:.0%}"),
        "flex_latency_s": ("Median latency\nof flex requests", "{:.0f} s"),
        "starts": ("Engine starts\nper episode", "{:.1f}"),
    }
    quotes = "formula", "learned"
    for axes, (key, (title, form)) in zip(figure.subplots(1, len(panels)), panels.items(), strict=True):
        bars = axes.bar(quotes, [results["behaviour"][quote][key] for quote in quotes], color=["#9aa0a8", BLUE], width=0.6)
        axes.bar_label(bars, fmt=form, padding=2)
        axes.set(title=title, yticks=[], ymargin=0.15)


SIZE = (9, 2.8)
TABLES = {"headline": headline, "quote_gains": gains, "quote_harm": harm}
