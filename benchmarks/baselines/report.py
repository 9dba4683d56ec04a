"""Tables of the searches, and of the open market's policies beside the tuned rules."""

from collections.abc import Mapping

import numpy as np

from benchmarks.published import TUNED, Found, benchmark, kept
from wwwserve.agents.benchmark.reports import markdown
from wwwserve.agents.evaluation.statistics import Array, Estimate, cell, crossed, estimate, mean
from wwwserve.games import OPEN

CENTRAL_RULE, NODE_RULE = OPEN.best_rule, OPEN.rival
FORMATS = {"attainment": ".1%", "gpu_cost": ".0%", "welfare": ",.0f"}
Scores = Mapping[str, Mapping[str, Array]]
"""Policy -> metric -> (training runs, episodes)."""


def searches_table(results: Found) -> str:
    rows = []
    for name, search in results["searches"].items():
        settings = " ".join(f"{key}={value:g}" for key, value in results["chosen"][name].items())
        rows.append([f"`{name}`", f"{search['episodes']:,}", f"{search['cpu_s']:,}", f"`{settings}`"])
    return markdown(["rule", "episodes played", "CPU s", "settings chosen"], rows)


def open_scores() -> Scores:
    """Read the entries of `benchmark=open`, and the paper's tuned rules on the same episodes."""
    result = benchmark("open")["default"]
    scores = {name: {key: result.column(name, key) for key in FORMATS} for name in result.entries}
    tuned_paper = kept("simulator/paper-tuned")["default"][TUNED]
    return scores | {TUNED: {key: np.array([tuned_paper[key]]) for key in FORMATS}}


def lead(scores: Scores, name: str, other: str) -> Estimate:
    gains = scores[name]["welfare"] - scores[other]["welfare"]
    return crossed(gains, mean) if len(gains) > 1 else estimate(gains[0], mean)


def format_means(metrics: Mapping[str, Array]) -> list[str]:
    return [format(metrics[key].mean(), form) for key, form in FORMATS.items()]


def leaderboard_table() -> str:
    scores = open_scores()
    rows = []
    for name in sorted(scores, key=lambda name: -scores[name]["welfare"].mean()):
        gain = "" if name == NODE_RULE else cell(lead(scores, name, NODE_RULE), "+,.0f")
        rows.append(["`paper`, tuned" if name == TUNED else f"`{name}`", *format_means(scores[name]), gain])
    table = markdown(["policy", "attainment", "GPU cost", "welfare", "lead over the rival"], rows)
    by_seed = " / ".join(f"{welfare:,.0f}" for welfare in scores["ppo"]["welfare"].mean(axis=1))
    return f"{table}\n\nThe welfare of `ppo` by training seed is {by_seed}."
