"""Tables of the results of `python -m benchmarks.owners`."""

from collections.abc import Mapping
from typing import Any

import numpy as np

from wwwserve.agents.benchmark.reports import markdown

SHIPPED = "ppo_provider_v4"


def _label(name: str) -> str:
    return name.replace("seed_", f"`{SHIPPED}`, seed ") if name.startswith("seed_") else f"`{name}`"


def _losers(gains: np.ndarray) -> str:
    return f"{(gains < 0).sum()} of {len(gains)}"


def days_table(results: Mapping[str, Any]) -> str:
    rows = []
    for name, markets in results["days"].items():
        keys = "attainment", "gpu_cost", "gains", "gain_among_gougers"
        attainment, cost, *gains = (np.hstack([day[key] for day in markets.values()]) for key in keys)
        rows.append([_label(name), f"{attainment.mean():.2%}", f"{cost.mean():.3f}", *map(_losers, gains)])
    return markdown(["five days", "attainment", "GPU cost", "owners who lose", "among gougers"], sorted(rows))


def make_or_buy_table(results: Mapping[str, Any]) -> str:
    rows = []
    for peers, limits in results["peers"].items():
        for limit, markets in limits.items():
            gains, attained = np.transpose([np.subtract(played, results["alone"][name]) for name, played in markets.items()])
            figures = f"{gains.min():+.2f}", f"{np.median(gains):+.2f}", f"{100 * attained.min():+.1f}"
            rows.append([peers, limit, _losers(gains + 0.05), *figures])
    return markdown(["peers", "limit", "loses over 0.05", "worst gain", "median gain", "worst attainment, points"], rows)


def week_table(results: Mapping[str, Any]) -> str:
    rows = []
    for name, week in results["week"].items():
        rows.append([f"`{name}`: credit, $", *(f"{min(day):.0f} to {max(day):.0f}" for day in week["credit"])])
        rows.append(["attainment", *(f"{day:.1%}" for day in week["attainment"])])
    return markdown(["day", *map(str, range(1, len(rows[0])))], rows)
