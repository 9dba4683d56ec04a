"""Summarises the requests and providers of one entry, for the report `metrics`."""

from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np

from wwwserve.agents.evaluation import statistics
from wwwserve.agents.evaluation.results import Evaluation, PolicyResult, comparison, rounded

GROUP_METRICS = ("reward", "earned", "executed", "executed_tokens", "slo_attainment", "latency_s_mean", "stake")
"""Metrics of a group of providers: means over its members. `reward` leaves out the latency term."""
TIME_SERIES_POINTS = 30


def measured(evaluation: Evaluation, name: str, groups: Mapping[str, Sequence[int]]) -> dict[str, Any]:
    """Give a policy's estimates, and under `episodes` the values from which paired differences follow."""
    played = evaluation.played[name]
    compared = comparison(evaluation, played)
    return {
        "horizon_s": evaluation.horizon_s,
        "thresholds": {"unit": "SLO" if evaluation.relative else "s", "values": rounded(evaluation.thresholds)},
        "summary": compared["summary"],
        "episodes": {metric: rounded(values) for metric, values in played.metrics.items() if np.isfinite(values).all()},
        "curve": compared["curve"],
        "over_time": [_bin(column) for column in played.over_time.T],
        "groups": {label: _group(played, list(members)) for label, members in groups.items()},
        "wealth": {label: _time_series(played, list(members)) for label, members in groups.items()},
    }


def _group(played: PolicyResult, members: list[int]) -> dict[str, Any]:
    """Average the metrics of a group's members, and compute the group's share of duels won."""
    found: dict[str, Any] = {}
    for name in GROUP_METRICS:
        values = played.providers[name][:, members].mean(axis=1)
        found[name] = rounded(statistics.estimate(values)) if np.isfinite(values).all() else None
    won, lost = (played.providers[f"duels_{way}"][:, members].sum(axis=1) for way in ("won", "lost"))
    fought = won + lost
    found["duels"] = rounded(statistics.estimate(fought, statistics.mean))
    found["duel_win_rate"] = rounded(statistics.ratio_of_means(won, fought)) if fought.any() else None
    return found


def _time_series(played: PolicyResult, members: list[int]) -> list[float] | None:
    """Reduce a group's mean wealth over time to TIME_SERIES_POINTS equal steps."""
    mean = played.wealth[:, :, members].mean(axis=(1, 2))
    places = np.linspace(0, len(mean) - 1, TIME_SERIES_POINTS).round().astype(int)
    return rounded(mean[places])


def _bin(column: np.ndarray) -> float | None:
    """Average over the seeds that have a value here."""
    known = column[np.isfinite(column)]
    return float(f"{known.mean():.5g}") if len(known) else None
