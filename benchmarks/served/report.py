"""Tables of the results of `python -m benchmarks.served`."""

from collections.abc import Mapping, Sequence

import numpy as np

from benchmarks.published import TUNED, Found, kept
from wwwserve.agents.benchmark.reports import markdown
from wwwserve.agents.evaluation.served import standard_error
from wwwserve.agents.evaluation.statistics import cell, estimate, mean
from wwwserve.agents.policies.registry import OPEN_POLICY

CONTROL = "constant"
_HEADLINE = {
    "as trained": ("**`python train.py`**, as trained", "none"),
    "fallback": ("the same, served", "fallback"),
    "learned": ("**the same, served by default**", "learned"),
    OPEN_POLICY: ("shipped provider", "learned"),
    CONTROL: ("constant that releases whenever it may", "learned"),
    "tuned_autoscaler": ("best tuned rule, central", "none"),
    "always_on": ("shared GPUs, always on", "none"),
    "hpa": ("Kubernetes' HPA", "none"),
    TUNED: ("the paper's rules, tuned", "none"),
    "paper": ("the paper's rules, as published", "none"),
    "random": ("random actions", "none"),
    "local_only": ("no sharing", "none"),
}
_SUMMARY = {
    "as trained": ("**PPO** (`make train`)",),
    "tuned_autoscaler": ("best hand-written rule: a tuned central autoscaler",),
    **{name: _HEADLINE[name][:1] for name in ("always_on", "hpa", TUNED, "paper")},
}


def default_table(results: Found) -> str:
    header = ["default scenario", "reserve", "attainment", "GPU cost", "welfare", "over the constant"]
    return markdown(header, _default_rows(results, _HEADLINE, CONTROL))


def summary_table(results: Found) -> str:
    header = ["policy", "attainment", "GPU cost", "welfare", "over the best rule"]
    return markdown(header, _default_rows(results, _SUMMARY, "tuned_autoscaler"))


def _default_rows(results: Found, labels: Mapping[str, Sequence[str]], reference: str) -> list[list[str]]:
    """Trained policies are averaged over their seeds in each episode. The paper's tuned rules come from `benchmarks.paper`."""
    others = kept("simulator/paper-tuned")["default"] | results["others"]
    rows = []
    for name, label in labels.items():
        runs = [one[name] for one in (others, *results["seeds"].values()) if name in one]
        attainment, cost, welfare = (np.mean([run[key] for run in runs], axis=0) for key in ("attainment", "gpu_cost", "welfare"))
        lead = estimate(welfare - others[reference]["welfare"], mean)
        figures = f"{attainment.mean():.1%}", f"{cost.mean():.0%}", f"{welfare.mean():,.0f}"
        rows.append([*label, *figures, "" if name == reference else cell(lead, "+,.0f")])
    return rows


def providers_table(results: Found) -> str:
    markets = results["markets"]
    names = [name for name in next(iter(markets.values())) if name != CONTROL]
    gains = np.array([[played[name]["gain"] for name in names] for played in markets.values()])
    rows = [
        [market, *(f"{gain.mean():+.3f} ±{standard_error(gain):.3f}" for gain in row)]
        for market, row in zip(markets, gains, strict=True)
    ]
    rows.append(["mean", *(f"{gain:+.3f}" for gain in gains.mean(axis=(0, 2)))])
    return markdown(["gain", *(name.replace("seed_", "seed ") if "seed_" in name else f"`{name}`" for name in names)], rows)


def _advised(run: Found) -> Found:
    return next(dict(row) for row in run["served"] if all(row[key] == run["advice"][key] for key in ("policy", "reserve")))


def finetune_table(results: Found) -> str:
    """Each cell lists the training seeds."""
    rows, gains = [], []
    for market, runs in results["markets"].items():
        gains.append(np.mean([_advised(run)["gain"] for run in runs.values()]))
        cells = []
        for run in runs.values():
            row = _advised(run)
            advice = "shipped" if row["policy"] == OPEN_POLICY else row["reserve"]
            gain = f"{row['gain']:+.3f} ±{row['gain_error']:.3f}"
            cells.append([advice, gain, f"{row['attainment']:.1%}", f"{run['served'][0]['gain']:+.2f}", str(run["cpu_s"])])
        rows.append([market, *map(", ".join, zip(*cells, strict=True))])
    rows.append(["mean", "", f"{np.mean(gains):+.3f}", "", "", ""])
    return markdown(["market", "advice", "its gain", "its attainment", "gain under fallback", "CPU s"], rows)


def stress_table(results: Found) -> str:
    [cases] = [run["stress"] for runs in results["markets"].values() for run in runs.values() if "stress" in run]
    rows = [
        [name, *(f"{np.mean(one['attainment']):.1%}, {np.mean(one['gpu_cost']):.2f}" for one in played.values())]
        for name, played in cases.items()
    ]
    return markdown(["stress: attainment, GPU cost", *cases["none"]], rows)


TABLES = {"default": default_table, "providers": providers_table, "finetune": finetune_table}
