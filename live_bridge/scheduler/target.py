"""A node's target for attainment, by the rules of `market/fleet.py`: the engines that share models form one fleet.

Engines that follow requests and not the policy (on_demand.py) belong to none.
"""

import statistics
from collections.abc import Iterator, MutableSequence, Sequence
from dataclasses import dataclass
from typing import Any

from live_bridge.scheduler.engines import OwnEngine
from wwwserve.market import fleet, observation
from wwwserve.market.guard import Limits
from wwwserve.market.jit import allocate_records
from wwwserve.market.queues import NONE


@dataclass
class _Tables:
    node: Sequence[Any]
    engine: Sequence[Any]
    profile: Sequence[Any]


class ModelFleet:
    """Engines that share models, and the record of their demand."""

    def __init__(self) -> None:
        self.record = allocate_records(fleet.FLEET, 1)[0]
        self.engines: list[OwnEngine] = []

    @property
    def models(self) -> list[str]:
        return [*dict.fromkeys(model for engine in self.engines for model in engine.models)]

    def _nodes(self) -> list[Any]:
        return [engine.node for engine in self.engines]

    def _tables(self) -> _Tables:
        return _Tables(self._nodes(), [one.load.record for one in self.engines], [one.load.profile for one in self.engines])

    def tick(self, limits: Limits, span_s: float, now: float) -> Iterator[tuple[OwnEngine, str]]:
        """Measure the demand; yield each engine to start, which the caller has to commit, and the reason."""
        tables, count = self._tables(), len(self.engines)
        fleet.tick(tables, 0, count, self.record, limits, span_s, now)
        while (index := fleet.next_for_floor(tables.node, 0, count, self.record, limits)) != NONE:
            yield self.engines[index], "the target is out of reach" if self.record.is_unreachable else "the recent peak needs it"
        if (index := fleet.next_for_exchange(tables, 0, count, self.record, limits, now)) != NONE:
            yield self.engines[index], "it suffices, and costs less than the running engine"

    def keeps_floor(self, engine: OwnEngine, limits: Limits) -> bool:
        return fleet.keeps_floor(self._nodes(), 0, len(self.engines), self.engines.index(engine), self.record, limits)

    def rank(self, limits: Limits) -> None:
        fleet.rank(self._tables(), 0, len(self.engines), self.record, limits)

    def observe(self, engine: OwnEngine, limits: Limits, now: float, row: MutableSequence[float]) -> None:
        observation.write_fleet(row, self._tables(), 0, len(self.engines), self.engines.index(engine), self.record, limits, now)


def regroup(engines: Sequence[OwnEngine], former: Sequence[ModelFleet]) -> list[ModelFleet]:
    """Divide engines into fleets, which keep the history of a former one with any of their engines.

    An engine that has not listed its models yet joins the others if they are one fleet.
    """
    groups: list[list[OwnEngine]] = []
    for engine in (one for one in engines if one.models and not one.is_on_demand):
        joined = [group for group in groups if any(set(one.models) & set(engine.models) for one in group)]
        groups = [group for group in groups if group not in joined] + [[one for group in joined for one in group] + [engine]]
    if len(groups) == 1:
        groups[0] += [one for one in engines if not one.models and not one.is_on_demand]
    unused, fleets = [*former], []
    for group in groups:
        kept = next((one for one in unused if not set(one.engines).isdisjoint(group)), None)
        unused = [one for one in unused if one is not kept]
        fleets.append(kept or ModelFleet())
        fleets[-1].engines = sorted(group, key=lambda one: one.index)
        mean = statistics.fmean(engine.cost_per_s for engine in group)
        for engine in group:
            engine.node.price = engine.cost_per_s / mean if mean else 1.0
    return fleets
