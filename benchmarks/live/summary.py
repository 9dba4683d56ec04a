"""The measure of the experiment, and its tables.

The measure is the welfare of LEARNED minus that of BASELINE on the same episode, averaged over EPISODES episodes, with Student's
95 % interval. LEARNED is better if that interval lies above 0. Every finished run counts. A bootstrap interval, as elsewhere in
this project, would be too narrow for so few episodes.
"""

from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np
from numpy.typing import ArrayLike, NDArray
from scipy import stats

from live_bridge.tools.compare_simulator import LATE_MS
from live_bridge.tools.scenario import FAILED
from wwwserve.agents.benchmark.reports import markdown
from wwwserve.agents.evaluation.statistics import cell

LEARNED, BASELINE = "ppo_engines", "always_on"
EPISODES = 6
METRICS = {
    "welfare": ("welfare", ".0f"),
    "slo_attainment": ("SLO attainment", ".3f"),
    "gpu_cost": ("GPU cost, of always on", ".2f"),
    "latency_s_mean": ("mean latency, s", ".1f"),
}
"""Heading and format of each column."""
COUNTS = {
    "failed": "failed requests",
    "ruled": "decisions for which a policy came too late",
    "failed_audits": "failed audits of the ledger",
    "too_busy": "runs in which the host was too busy to keep time",
}

Run = Mapping[str, Any]


def run_of(load: float, episode: int, policy: str, report: Mapping[str, Any]) -> Run:
    """Reduce the report of `live_bridge compare` on one run of one policy to what is published."""
    [result] = report["policies"].values()
    [live] = result["plays"]
    lines = {line["metric"]: line for line in result["lines"]}
    return {
        "load": load,
        "episode": episode,
        "policy": policy,
        **{side: {metric: round(lines[metric][side], 4) for metric in METRICS} for side in ("live", "simulated")},
        "requests": report["requests"],
        "starts": sum(live["starts"]),
        "rewards": [round(reward, 1) for reward in live["rewards"]],
        "failed": live["outcomes"]["status"].count(FAILED),
        "ruled": live["ruled"],
        "failed_audits": int(not live["audit"]["passed"]),
        "too_busy": int(live["punctuality"]["p99_ms"] > LATE_MS),
    }


def interval(values: ArrayLike) -> NDArray[np.float64]:
    """Return the mean over the last axis, and the ends of its 95 % interval by Student's t: (3, ...)."""
    samples = np.asarray(values, np.float64)
    mean, half = samples.mean(axis=-1), stats.t.ppf(0.975, samples.shape[-1] - 1) * stats.sem(samples, axis=-1)
    return np.array([mean, mean - half, mean + half])


def scores(runs: Sequence[Run], policy: str, side: str) -> NDArray[np.float64]:
    """Return the metrics of a policy at one load, "live" or "simulated": (METRICS, episodes).

    errors   ValueError where the policy lacks an episode
    """
    by_episode = {run["episode"]: run[side] for run in runs if run["policy"] == policy}
    episodes = sorted({run["episode"] for run in runs})
    if missing := [episode for episode in episodes if episode not in by_episode]:
        raise ValueError(f"{policy}: has no run of episode {missing[0]}; run each episode under both policies")
    return np.array([[by_episode[episode][metric] for episode in episodes] for metric in METRICS], np.float64)


def table(results: Mapping[str, Any]) -> str:
    """Write a table for each load, what was counted, and the simulator's prediction."""
    runs = results["runs"]
    loads = sorted({run["load"] for run in runs})
    tables = [_load_table([run for run in runs if run["load"] == load]) for load in loads]
    own = [run for run in runs if run["policy"] == LEARNED]
    notes = [
        f"{results['host']}; {len(own)} episodes and {sum(run['requests'] for run in own):,} requests per policy",
        f"engine restarts by `{LEARNED}`: {sum(run['starts'] for run in own)}",
        *(f"{label}: {sum(run[key] for run in runs)}" for key, label in COUNTS.items()),
    ]
    return "\n\n".join([*tables, f"{'; '.join(notes)}. `{results['command']}`", prediction_table(results["prediction"])])


def prediction_table(prediction: Sequence[Mapping[str, Any]]) -> str:
    """Write the rows of `power.predict`."""
    rows = [
        [f"{row['slowdown']:g}x calibrated", *(cell(gain, "+.0f") for gain in row["gains"].values()), f"{row['power']:.2f}"]
        for row in prediction
    ]
    return markdown(["simulated iteration time", *(f"gain of `{name}`" for name in prediction[0]["gains"]), "power"], rows)


def _load_table(runs: Sequence[Run]) -> str:
    live, simulated = ({name: scores(runs, name, side) for name in (LEARNED, BASELINE)} for side in ("live", "simulated"))
    differences = {
        "**difference, real**": live[LEARNED] - live[BASELINE],
        "difference, simulated": simulated[LEARNED] - simulated[BASELINE],
        **{f"`{name}`, simulated minus real": simulated[name] - live[name] for name in live},
    }
    headings, forms = zip(*METRICS.values(), strict=True)
    rows = [[f"`{name}`, real", *map(format, values.mean(axis=1), forms)] for name, values in live.items()]
    for label, values in differences.items():
        rows.append([label, *(cell(interval(row).tolist(), f"+{form}") for row, form in zip(values, forms, strict=True))])
    return markdown([f"mean per episode at {runs[0]['load']:g}x load", *headings], rows)
