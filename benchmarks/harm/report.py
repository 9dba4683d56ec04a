"""The bounds of harm, and the table of results."""

from collections.abc import Mapping
from typing import Any

from wwwserve.agents.benchmark.reports import markdown

MAX_LOST_ATTAINMENT, MAX_LOST_THROUGHPUT = 0.02, 0.05
BELOW_CAPACITY = 0.95
"""Attainment without admission control from which a situation counts as below capacity."""
Pair = Mapping[str, Mapping[str, float]]
"""The fields of a Score, with admission control `off` and `on`."""


def changes(pair: Pair) -> tuple[float, float]:
    """Return the difference in attainment, and the relative one in throughput."""
    off, on = pair["off"], pair["on"]
    return on["attainment"] - off["attainment"], on["throughput"] / off["throughput"] - 1.0


def harm(pair: Pair) -> float:
    """Return the larger loss over its bound: above 1, the situation fails."""
    attainment, throughput = changes(pair)
    losses = [-attainment / MAX_LOST_ATTAINMENT]
    if pair["off"]["attainment"] >= BELOW_CAPACITY:
        losses.append(-throughput / MAX_LOST_THROUGHPUT)
    return max(losses)


def summary(results: Mapping[str, Any]) -> str:
    situations = results["situations"]
    attainment, throughput = zip(*map(changes, situations.values()), strict=True)
    off, on = (situations["overload"][side]["attainment"] for side in ("off", "on"))
    return (
        f"In {len(situations)} situations, attainment changes by "
        f"{100 * min(attainment):+z.1f} to {100 * max(attainment):+z.1f} points, "
        f"and throughput by {min(throughput):+z.1%} to {max(throughput):+z.1%}. "
        f"In an overload, attainment goes from {off:.1%} to {on:.1%}."
    )


def table(results: Mapping[str, Any]) -> str:
    rows = []
    for name, pair in sorted(results["situations"].items(), key=lambda item: -harm(item[1])):
        attainment, throughput = changes(pair)
        shares = (f"{pair[side]['attainment']:.1%}" for side in ("off", "on"))
        label = f"**{name}**" if harm(pair) > 1.0 else name
        rows.append([label, str(pair["on"]["requests"]), *shares, f"{100 * attainment:+z.1f}", f"{throughput:+z.1%}"])
    return markdown(["situation", "requests", "attainment, off", "on", "points", "throughput"], rows)
