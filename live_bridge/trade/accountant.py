"""Keeps a node's GPU cost in its books, and reports its trade to the status page and the dashboard."""

from collections import defaultdict
from dataclasses import asdict
from typing import Any
from weakref import WeakKeyDictionary

from live_bridge.context import NodeContext
from live_bridge.engine.controller import EngineController
from live_bridge.engine.fleet import EngineManager
from live_bridge.trade.buyer import Buyer
from wwwserve.market.autoscaler.state import HOUR_S
from wwwserve.market.market_config import MICRO

SAVE_S = 10.0
"""Wall-clock seconds of GPU cost that a crash can lose."""


class Accountant:
    def __init__(self, node: NodeContext, fleet: EngineManager, buyer: Buyer) -> None:
        self._node = node
        self._fleet = fleet
        self._buyer = buyer
        self._books = buyer.books
        self._counted_s: WeakKeyDictionary[EngineController, float] = WeakKeyDictionary()
        self._unsaved: defaultdict[str, float] = defaultdict(float)  # credits by model

    @property
    def _credits_per_unit(self) -> float:
        """The credits for one unit of the currency of `cost_per_hour`."""
        return self._node.runner.scheduler.config.terms.miss_price / self._fleet.miss_cost

    async def count(self) -> None:
        """Add the engines' time since the last call. A dry run releases nothing, so all of it counts."""
        is_dry_run = self._node.runner.scheduler.guard.limits.is_dry_run
        for engine in self._fleet.engines:
            total_s = engine.meter.listed_s if is_dry_run else engine.meter.running_s
            hours = max(total_s - self._counted_s.get(engine, 0.0), 0.0) / HOUR_S
            self._counted_s[engine] = total_s
            if cost := hours * engine.settings.cost_per_hour * self._credits_per_unit:
                self._unsaved[next(iter(engine.monitor.models), "")] += cost
                self._books.turnover.gpu_cost += cost

    async def save(self) -> None:
        if self._books.add_gpu_costs(self._unsaved):
            self._unsaved.clear()
        is_member = self._node.runner.scheduler.peers.is_member
        self._books.record_names((record.id, record.name) for record in self._node.directory.records() if is_member(record.id))

    def report(self) -> dict[str, Any]:
        """Return `trade` of GET /status; money is in credits."""
        posted = self._node.directory.prices_of(self._node.identity.id)
        return asdict(self._books.turnover) | {
            "payment": self._node.runner.scheduler.config.terms.payment,
            "spent_today": self._books.spent_today_micro() / MICRO,
            "budget_per_day": self._buyer.limits.budget_per_day,
            "credits_per_unit": self._credits_per_unit,
            "markup": posted.markup if posted else None,
            "output_price": posted.by_model[0][1] if posted and posted.by_model else None,
        }
