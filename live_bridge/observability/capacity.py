"""Demand, required capacity and running capacity under a target, for /status, /metrics and the dashboard."""

from collections.abc import Sequence
from typing import Any

from live_bridge.scheduler.engines import OwnEngine
from wwwserve.market.autoscaler import demand, state
from wwwserve.market.membership import Member
from wwwserve.market.protocol import STANDSTILL_S


def has_engine(row: Member) -> bool:
    """Whether a row describes an engine. That of a paused or dead one has a full cache and an endless wait, to repel requests."""
    return bool(row.capacity_tps > 0.0 and row.pace_s < STANDSTILL_S)


def capacity_report(engines: Sequence[OwnEngine], fleets: Sequence[state.FleetState], fallback: str | None) -> list[dict[str, Any]]:
    """Return a row for the market's reserve, and one for the floor of each fleet. The unit is the goodput of an average engine."""
    rows = []
    surveying = (engine for engine in engines if not engine.node.down)  # a paused or dead one keeps outdated figures
    if provider := next((engine for engine in surveying if engine.node.target and engine.node.market_engines), None):
        node = provider.node
        shares = [tps / node.total_tps for tps in (node.load_tps, node.required_tps, node.running_tps)]
        rule = provider.reserve_rule
        paused = sum(not has_engine(row) for row in provider.peers_of_model)  # they add no goodput
        count = max(node.market_engines - paused, 1)
        rows.append({"scope": "market", "rule": rule, "note": fallback} | _in_engines([provider], count, shares))
    for fleet in filter(state.has_floor, fleets):
        members = [engine for engine in engines if engine.index in fleet.members]
        shares = [fleet.demand.load, min(max(demand.floor(fleet), 0.0), 1.0), demand.committed_share(fleet)]
        count = sum(not engine.node.down for engine in members)
        rows.append({"scope": "fleet", "rule": "floor", "note": None} | _in_engines(members, count, shares))
    return rows


def _in_engines(engines: Sequence[OwnEngine], count: int, shares: Sequence[float]) -> dict[str, Any]:
    amounts = {key: round(count * share, 3) for key, share in zip(("demand", "required", "running"), shares, strict=True)}
    return {"models": sorted({model for engine in engines for model in engine.models}), "total": count, **amounts}
