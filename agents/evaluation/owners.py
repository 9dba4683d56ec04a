"""Results by owner: what each provider has earned and paid, and what it has gained over staying alone."""

import math
from collections.abc import Mapping
from typing import Any

import numpy as np
from numpy.typing import NDArray
from rich.table import Table
from rich.text import Text

from wwwserve.agents.evaluation import metrics, statistics

Array = NDArray[np.float64]
Providers = Mapping[str, Array]
"""`PolicyResult.providers`."""

ALONE = "local_only"
"""The policy of an owner that stays alone: its GPU always runs, and it neither buys nor sells."""
BOOKS = ("present", "attained", "missed", "rent", "earnings", "spending")
"""The entries of `Providers` that are reported only by owner."""
_MEANS = ("reward", *BOOKS[1:], "executed_tokens")
_ROUNDING = 1e-6
"""A smaller loss comes from adding rewards in another order."""
_FORMATS = {"reward": ",.0f", "rent": ",.2f", "earnings": ",.0f", "spending": ",.0f", "reward_alone": ",.0f"}


def by_owner(providers: Providers, alone: Array | None) -> list[dict[str, Any]]:
    """Average each provider's figures over the episodes in which it is present; None if it never is.

    alone   (episodes, providers) rewards under ALONE
    """
    rows = []
    for owner, is_present in enumerate(np.asarray(providers.get("present", np.zeros((0, 0))), np.bool_).T):
        row: dict[str, Any] = {"provider": owner, "episodes": int(is_present.sum())}
        row |= {name: _mean(providers[name][is_present, owner]) for name in _MEANS if name in providers}
        if alone is not None:
            gains = (providers["reward"] - alone)[is_present, owner]
            row |= {
                "reward_alone": _mean(alone[is_present, owner]),
                "gain": _mean(gains),
                "gain_interval": list(statistics.estimate(gains, statistics.mean)[1:]) if len(gains) > 1 else None,
                "worse_off_share": _mean(gains < -_ROUNDING),
                "least_gain": float(gains.min()) if len(gains) else None,
            }
        rows.append(row)
    return rows


def against_alone(providers: Providers, alone: Array) -> dict[str, float]:
    """Sum up the gains over staying alone, by owner and episode, and by each owner's mean."""
    gains = np.where(providers["present"] == 1, providers["reward"] - alone, math.nan)
    each = gains[np.isfinite(gains)]
    means = np.nanmean(gains[:, providers["present"].any(axis=0)], axis=0)
    return {
        "mean_gain": float(each.mean()),
        "worse_off_share": float((each < -_ROUNDING).mean()),
        "least_gain": float(each.min()),
        "owners_worse_off_share": float((means < -_ROUNDING).mean()),
        "least_mean_gain": float(means.min()),
        "gini_gain": float(np.mean([metrics.gini(episode[np.isfinite(episode)]) for episode in gains])),
    }


def owners_table(title: str, providers: Providers, alone: Array, weights: Mapping[str, Any]) -> Table:
    """`weights` are the scenario's `reward`."""
    caption = "Means over each owner's episodes. Rent is in dollars, earnings and spending in credits. Gains have 95 % intervals."
    if not weights["function"] and weights["gpu_cost_spread"] == 1.0:
        caption += f" In the reward, a dollar counts {weights['gpu_cost']:g} and a credit {weights['credit']:g}."
    table = Table(title=Text(title), caption=caption)
    for header in ("owner", "episodes", *_FORMATS, "gain", "worse_off", "least_gain"):
        table.add_column(header.replace("_", "\n"), justify="right", overflow="fold")
    for row in by_owner(providers, alone):
        if row["episodes"]:
            interval = row["gain_interval"]
            gain = statistics.cell([row["gain"], *interval], "+,.0f") if interval else f"{row['gain']:+,.0f}"
            table.add_row(
                str(row["provider"]),
                str(row["episodes"]),
                *(format(row[name], form) for name, form in _FORMATS.items()),
                Text(gain),
                f"{row['worse_off_share']:.0%}",
                f"{row['least_gain']:+,.0f}",
            )
    return table


def owners_summary(name: str, providers: Providers, alone: Array) -> str:
    gains = against_alone(providers, alone)
    return (
        f"{name}: owners are worse off than alone in {gains['worse_off_share']:.1%} of their episodes, "
        f"and the least gain is {gains['least_gain']:+,.1f}.\n"
        f"On average, {gains['owners_worse_off_share']:.1%} of the owners are worse off, "
        f"and the least gain is {gains['least_mean_gain']:+,.1f}. The Gini coefficient of the gains is {gains['gini_gain']:.2f}."
    )


def _mean(values: NDArray[Any]) -> float | None:
    return float(values.mean()) if len(values) else None
