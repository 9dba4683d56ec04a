"""Keeps the costs of one owner's engines in one currency."""

from collections.abc import Sequence
from statistics import fmean
from typing import NamedTuple


class Cost(NamedTuple):
    """What is known of an engine's cost per hour."""

    stated: float | None  # in the owner's currency
    profile: str | None
    dollars: float | None  # the profile's price


def in_one_currency(costs: Sequence[Cost]) -> list[float | None]:
    """Return each engine's cost; None if it is not stated, and nothing relates it to the stated ones.

    An engine without one costs as much as those with the same profile. Otherwise, its profile's price is converted by the ratio
    of the stated costs to their profiles' prices. A cost of 0 has no currency, and without others the currency is the dollar.
    """
    paid = [(one.stated, one.profile, one.dollars) for one in costs if one.stated]
    listed = [(stated, dollars) for stated, _, dollars in paid if dollars]

    def estimate(cost: Cost) -> float | None:
        if not paid:
            return 1.0 if cost.dollars is None else cost.dollars
        if alike := [stated for stated, profile, _ in paid if profile == cost.profile]:
            return fmean(alike)
        if listed and cost.dollars is not None:
            return round(cost.dollars * sum(stated for stated, _ in listed) / sum(dollars for _, dollars in listed), 6)
        return None

    return [estimate(one) if one.stated is None else one.stated for one in costs]
