"""Tables of the results of `python -m benchmarks.served`."""

import numpy as np

from benchmarks.baselines.report import FORMATS, format_means, lead
from benchmarks.published import Found
from wwwserve.agents.benchmark.reports import markdown
from wwwserve.agents.evaluation.served import standard_error
from wwwserve.agents.evaluation.statistics import Array, cell
from wwwserve.agents.policies.registry import OPEN_POLICY

CONTROL = "constant"
_HEADLINE = {
    "as trained": ("PPO with the formula, as trained", "none"),
    "fallback": ("PPO with the formula", "fallback"),
    "learned": ("PPO with the formula", "learned"),
    OPEN_POLICY: ("shipped provider", "learned"),
    CONTROL: ("constant that releases whenever it may", "learned"),
    "always_on": ("shared GPUs, always on", "none"),
    "local_only": ("no sharing", "none"),
}


def _episodes(results: Found, name: str, metric: str) -> Array:
    """Return (training runs, episodes)."""
    return np.array([played[name][metric] for played in (results["others"], *results["seeds"].values()) if name in played])


def default_table(results: Found) -> str:
    scores = {name: {key: _episodes(results, name, key) for key in FORMATS} for name in _HEADLINE}
    rows = [
        [*label, *format_means(scores[name]), "" if name == CONTROL else cell(lead(scores, name, CONTROL), "+,.0f")]
        for name, label in _HEADLINE.items()
    ]
    return markdown(["default scenario", "reserve", "attainment", "GPU cost", "welfare", "over the constant"], rows)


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


def _quote_gain(run: Found) -> str:
    if "learned" not in run:
        return "keeps the formula"
    gains = np.subtract(run["learned"], run["formula"]) / abs(np.mean(run["formula"]))
    return f"{gains.mean():+.1%} ±{standard_error(gains):.1%}"


def finetune_table(results: Found) -> str:
    rows, gains = [], []
    for market, runs in results["markets"].items():
        run = runs["0"]
        row = _advised(run)
        gains.append(row["gain"])
        advice = "shipped" if row["policy"] == OPEN_POLICY else row["reserve"]
        cells = f"{row['gain']:+.3f} ±{row['gain_error']:.3f}", f"{row['attainment']:.1%}", f"{run['served'][0]['gain']:+.2f}"
        rows.append([market, advice, *cells, _quote_gain(run), str(run["cpu_s"])])
    rows.append(["mean", "", f"{np.mean(gains):+.3f}", "", "", "", ""])
    return markdown(["market", "advice", "its gain", "its attainment", "gain under fallback", "added by its quote", "CPU s"], rows)


def stress_table(results: Found) -> str:
    [cases] = [run["stress"] for runs in results["markets"].values() for run in runs.values() if "stress" in run]
    rows = [
        [name, *(f"{np.mean(one['attainment']):.1%}, {np.mean(one['gpu_cost']):.2f}" for one in played.values())]
        for name, played in cases.items()
    ]
    return markdown(["stress: attainment, GPU cost", *cases["none"]], rows)


TABLES = {"default": default_table, "providers": providers_table, "finetune": finetune_table}
