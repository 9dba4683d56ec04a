"""Tables of the results of `python -m benchmarks.served.default`."""

import numpy as np

from benchmarks.published import Found
from benchmarks.served.report import CONTROL, with_margin
from wwwserve.agents.benchmark.reports import markdown
from wwwserve.agents.evaluation.statistics import Array, cell, margin_of_error, mean_over_runs
from wwwserve.agents.policies.registry import FORMER_OPEN_POLICY, OPEN_POLICY
from wwwserve.games import OPEN

EXPENSIVE_PEERS = "one owner among peers at the highest markup"
UNTUNED = "untuned rivals"
POLICIES = FORMER_OPEN_POLICY, OPEN_POLICY


def _over(played: Found, metric: str, policy: str, reference: str) -> Array:
    """Return paired differences as (training runs, episodes)."""
    return np.asarray(np.subtract(played[policy][metric], played[reference][metric]))


def owner_gains(results: Found, policy: str) -> Array:
    return np.asarray(np.subtract(results["seat"][policy]["own_reward"], results["waves"][OPEN.rival]["own_reward"]))


def gains_among_untuned(results: Found, policy: str) -> Array:
    return _over(results[f"seat among {UNTUNED}"] | results[UNTUNED], "own_reward", policy, OPEN.rival)


def leads(results: Found, policy: str, rivals_part: str = "waves") -> Array:
    return _over(results["waves"] | results[rivals_part], "welfare", policy, OPEN.rival)


def recorded_gains(results: Found, policy: str) -> Array:
    """Return gains over the constant as shares of the rent, (markets, training runs, episodes)."""
    return np.array([_over(one, "welfare", policy, CONTROL) / one[CONTROL]["rent"] for one in results["recorded"].values()])


def comparison_table(results: Found) -> str:
    def row(label: str, gains: list[Array], form: str) -> list[str]:
        by_seed = " / ".join(format(one, form) for one in gains[-1].mean(axis=1))
        return [label, *(cell(mean_over_runs(one), form) for one in gains), by_seed]

    staying = np.mean(results["waves"][OPEN.rival]["own_reward"])
    recorded = [recorded_gains(results, policy) for policy in POLICIES]
    worst = [f"{gains.mean(axis=(1, 2)).min():+.3f}" for gains in recorded]
    rows = [
        row(f"`waves`: one owner's gain among rivals, on {staying:.0f}", [owner_gains(results, one) for one in POLICIES], "+z,.0f"),
        row("`waves`: lead over the rival under these limits", [leads(results, one) for one in POLICIES], "+z,.0f"),
        row(
            "`waves`: lead over the rival under its best limits", [leads(results, one, "best rival") for one in POLICIES], "+z,.0f"
        ),
        row(
            "the owner's gain if the rival is tuned without limits",
            [gains_among_untuned(results, one) for one in POLICIES],
            "+z,.0f",
        ),
        row("the lead over that rival, under these limits", [leads(results, one, UNTUNED) for one in POLICIES], "+z,.0f"),
        row("recorded demand: gain over the constant, in rents", [np.hstack(list(gains)) for gains in recorded], "+z.3f"),
        ["the worst of those markets", *worst, " / ".join(f"{one:+.3f}" for one in recorded[-1].mean(axis=2).min(axis=0))],
    ]
    return markdown(["under a default node's limits", f"`{FORMER_OPEN_POLICY}`", f"`{OPEN_POLICY}`, three seeds", "by seed"], rows)


def recorded_table(results: Found) -> str:
    gains = [recorded_gains(results, policy) for policy in POLICIES]
    rows = [
        [
            market,
            *(cell(mean_over_runs(one[index]), "+z.3f") for one in gains),
            *(f"{np.mean(played[policy]['attainment']):.2%}" for policy in POLICIES),
        ]
        for index, (market, played) in enumerate(results["recorded"].items())
    ]
    heads = [f"{metric}, `{policy}`" for metric in ("gain", "attainment") for policy in POLICIES]
    return markdown(["market", *heads], rows)


def attainment_changes(markets: Found) -> dict[str, Array]:
    """Return the points of attainment that the shipped seed adds in each episode, by market."""
    return {name: 100.0 * _over(played, "attainment", OPEN_POLICY, FORMER_OPEN_POLICY)[0] for name, played in markets.items()}


def _change(markets: Found) -> list[str]:
    gains = []
    for played in markets.values():
        reward, rent = ("welfare", "rent") if "rent" in played[OPEN_POLICY] else ("own_reward", "own_rent")
        gains.append(_over(played, reward, OPEN_POLICY, FORMER_OPEN_POLICY)[0] / played[OPEN_POLICY][rent][0])
    points = attainment_changes(markets)
    worst = min(points, key=lambda name: points[name].mean())
    in_worst = f"{points[worst].mean():+z.2f} ±{margin_of_error(points[worst]):.2f} in {worst}"
    return [with_margin(np.concatenate(gains), ".3f"), with_margin(np.concatenate([*points.values()]), ".2f"), in_worst]


def changes_table(results: Found) -> str:
    rows = [[name, *_change(markets)] for name, markets in (results["safety"] | results["stress"]).items()]
    return markdown([f"`{OPEN_POLICY}` minus `{FORMER_OPEN_POLICY}`", "gain, in rents", "attainment, points", "at worst"], rows)


TABLES = {"default_provider": comparison_table, "default_recorded": recorded_table, "default_changes": changes_table}
