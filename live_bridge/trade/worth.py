"""What trading was worth to an owner, in the currency of `cost_per_hour`: the first lines of a statement."""

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from live_bridge.engine.controller import EngineController
from live_bridge.observability.capacity import has_engine
from live_bridge.tables import format_table
from wwwserve.market.market_config import MICRO

_LABELS = {
    "gpu_cost": "GPU cost",
    "earned": "earned from peers",
    "standby_received": "  of that, standby charge received",
    "spent": "spent on peers, with penalties",
    "standby_paid": "  of that, standby charge paid",
    "outlay": "total outlay",
    "alone": "cost of running alone",
    "balance": "balance against that",
}


@dataclass
class EngineCosts:
    """The cost of a node's engines. The books keep it in currency too, since a network may change its rate."""

    credits: float = 0.0
    actual: float = 0.0
    always_on: float = 0.0  # the actual cost, plus the rent of the engines that peers have replaced

    def unrecorded(self, booked_credits: float, credits_per_unit: float) -> float:
        """Return the further cost that books of 0.17.0 and earlier have only in credits."""
        return max(booked_credits - self.credits, 0.0) / credits_per_unit


def replaced_by_peers(engines: Sequence[EngineController]) -> list[EngineController]:
    """Return the engines whose rent trade saves now: they are off, a peer runs their model, and alone the node would need them.

    Alone, it would run as many engines of a model as its own users fill, and at least one.
    """
    replaced = []
    for models in {tuple(engine.provider.models) for engine in engines}:
        replicas = [engine for engine in engines if tuple(engine.provider.models) == models]
        needed = max(math.ceil(sum(map(_own_load, replicas))), 1)
        missing = max(needed - sum(engine.is_running and not engine.provider.is_paused for engine in replicas), 0)
        replaced += sorted(filter(_has_stand_in, replicas), key=lambda engine: engine.settings.cost_per_hour)[:missing]
    return replaced


def _own_load(engine: EngineController) -> float:
    """Return an engine's part of the local users' demand, over its goodput."""
    pairs = zip(engine.provider.row.demand_tps, engine.provider.node.goodput_tps, strict=True)
    return sum(demand_tps / goodput_tps for demand_tps, goodput_tps in pairs if goodput_tps > 0.0)


def _has_stand_in(engine: EngineController) -> bool:
    """An on-demand engine stops without peers too."""
    provider = engine.provider
    if not engine.is_on_standby or provider.node.on_demand:
        return False
    return any(has_engine(row) and not row.withdrawn for row in provider.peers_of_model)


def money_format(amounts: Iterable[float]) -> str:
    return "z,.2f" if max(amounts, default=0.0) >= 1.0 else "z,.4f"


def amounts(totals: Mapping[str, int], costs: EngineCosts, credits_per_unit: float) -> dict[str, float]:
    """Take the totals of a statement in micro-credits, and the recorded costs of the same period."""
    money = {key: micro / MICRO / credits_per_unit for key, micro in totals.items()}
    unrecorded = costs.unrecorded(totals["gpu_cost"] / MICRO, credits_per_unit)
    money["gpu_cost"] = costs.actual + unrecorded
    money["spent"] += money["penalties"]
    money["outlay"] = money["gpu_cost"] + money["spent"] - money["earned"]
    money["alone"] = costs.always_on + unrecorded
    money["balance"] = money["alone"] - money["outlay"]
    money["unrecorded"] = unrecorded
    return {key: round(money[key], 8) for key in (*_LABELS, "unrecorded")}


def figures(money: Mapping[str, float]) -> dict[str, str]:
    """Format the result of `amounts`."""
    spec = money_format(money[key] for key in _LABELS)
    return {key: format(money[key], f"+{spec}" if key == "balance" else spec) for key in (*_LABELS, "unrecorded")}


def summary(cells: Mapping[str, str], credits_per_unit: float) -> str:
    """Take the result of `figures`."""
    lines = [f"In the currency of cost_per_hour, at {credits_per_unit:g} credits per unit:"]
    lines.append(format_table([[f"  {label}", cells[key]] for key, label in _LABELS.items()], text_columns=1))
    if cells["unrecorded"].strip("0."):
        lines.append(f"An earlier release has booked {cells['unrecorded']} of the GPU cost, without what stops have saved.")
    return "\n".join(lines) + "\n\n"
