"""What trading was worth to an owner, in the currency of `cost_per_hour`: the first lines of a statement."""

from collections.abc import Mapping
from dataclasses import dataclass

from live_bridge.tables import format_table
from wwwserve.market.market_config import MICRO


@dataclass
class EngineCosts:
    """The cost of a node's engines. The books keep it in currency too, since a network may change its rate."""

    credits: float = 0.0
    actual: float = 0.0
    always_on: float = 0.0


def summary(totals: Mapping[str, int], costs: EngineCosts, credits_per_unit: float) -> str:
    """Take the totals of a statement in micro-credits, and the recorded costs of the same period."""
    earned, spent, penalties, booked = (totals[key] / MICRO for key in ("earned", "spent", "penalties", "gpu_cost"))
    unrecorded = max(booked - costs.credits, 0.0) / credits_per_unit  # books of 0.17.0 and earlier have only credits
    gpu_cost, alone = costs.actual + unrecorded, costs.always_on + unrecorded
    earned, spent = earned / credits_per_unit, (spent + penalties) / credits_per_unit
    amounts = {
        "GPU cost": gpu_cost,
        "earned from peers": earned,
        "spent on peers, with penalties": spent,
        "cost of running every engine alone": alone,
        "balance against that": alone - gpu_cost + earned - spent,
    }
    decimals = 2 if max(amounts.values()) >= 1.0 else 4
    cells = [format(amount, f"z,.{decimals}f") for amount in amounts.values()]
    cells[-1] = format(amounts["balance against that"], f"+z,.{decimals}f")
    lines = [f"In the currency of cost_per_hour, at {credits_per_unit:g} credits per unit:"]
    lines.append(format_table([[f"  {label}", cell] for label, cell in zip(amounts, cells, strict=True)], text_columns=1))
    if round(unrecorded, decimals):
        lines.append(f"An earlier release has booked {unrecorded:,.{decimals}f} of the GPU cost, without what stops have saved.")
    return "\n".join(lines) + "\n\n"
