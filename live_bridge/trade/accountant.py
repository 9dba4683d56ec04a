"""Keeps a node's GPU cost and use in its books, and reports its trade and the owner's limits that have no effect."""

import logging
import time
from collections import defaultdict
from collections.abc import Collection, Iterator
from dataclasses import asdict, dataclass, field
from datetime import UTC, datetime
from typing import Any
from weakref import WeakKeyDictionary

from live_bridge.config import TradeSettings, is_pool
from live_bridge.context import NodeContext
from live_bridge.engine.controller import EngineController
from live_bridge.engine.fleet import EngineManager
from live_bridge.observability.outlook import TradeOutlook
from live_bridge.trade.books import BooksError, day_of, describe_unsaved
from live_bridge.trade.buyer import Buyer
from live_bridge.trade.credit_monitor import CreditMonitor
from live_bridge.trade.outage_forecast import OutageForecast
from live_bridge.trade.pool import Use, UseReport, former_members
from live_bridge.trade.worth import EngineCosts, replaced_by_peers
from wwwserve.conf import suggest
from wwwserve.market.autoscaler.state import HOUR_S
from wwwserve.market.market_config import MICRO

_LOG = logging.getLogger(__name__)
SAVE_S = 10.0
"""Wall-clock seconds of GPU cost and use that a crash can lose."""
_MAX_STALL_S = 2.0
"""Wall-clock seconds. A node that stands still for longer serves nobody, so that time saves nothing."""


def unused_limits(
    limits: TradeSettings, own: Collection[str], of_peers: Collection[str], *, no_trade: str = "", no_sales: str = ""
) -> Iterator[str]:
    """Describe each limit that cannot apply.

    own, of_peers        the models of the own engines and of the peers; empty while they are unknown
    no_trade, no_sales   why this node has none
    """
    if no_trade and limits.budget_per_day is not None:
        yield f"trade.budget_per_day is unused, since {no_trade}"
    for key in ("max_owed", "max_uncleared"):
        if (no_trade or no_sales) and getattr(limits, key) is not None:
            yield f"trade.{key} is unused, since {no_trade or no_sales}"
    selling = own, "engine", no_trade or no_sales, {price.model for price in (*limits.price, *limits.min_price)}
    buying = of_peers, "peer", no_trade, {price.model for price in limits.max_price}
    for key, (models, server, reason, priced) in {"price": selling, "min_price": selling, "max_price": buying}.items():
        for price in getattr(limits, key):
            if reason:
                yield f"trade.{key} is unused, since {reason}"
            elif models and price.model is not None and price.model not in models:
                advice = suggest(price.model, models)
                yield f"trade.{key}: the price of {price.model!r} is unused, since no {server} serves it; {advice}"
            elif models and price.model is None and key != "max_price" and priced.issuperset(models):
                yield f"trade.{key}: the entry without a model is unused, since each model has its own; remove it"


@dataclass
class _Unsaved:
    """Of one day."""

    credits: defaultdict[str, float] = field(default_factory=lambda: defaultdict(float))  # by model
    costs: EngineCosts = field(default_factory=EngineCosts)


class Accountant:
    def __init__(self, node: NodeContext, fleet: EngineManager, buyer: Buyer) -> None:
        self._node = node
        self._fleet = fleet
        self._buyer = buyer
        self._books = buyer.books
        self.credit = CreditMonitor(node, buyer.books)
        self._counted: WeakKeyDictionary[EngineController, float] = WeakKeyDictionary()  # of each meter's `paid`
        self._counted_s = node.runner.clock.now()
        self._unsaved: defaultdict[str, _Unsaved] = defaultdict(_Unsaved)  # by day; "" = once that is known
        self._saved_cost = {"spent": 0.0, "always_on": 0.0}  # the part of the fleet's cost that the books have
        self._started = datetime.fromtimestamp(time.time(), UTC).isoformat(timespec="seconds")
        self._unused: set[str] = set()
        self._forecast: OutageForecast | None = None
        if not is_pool(node.runner.config.terms):
            node.status.show_outlook(self._outlook)

    def _outage_forecast(self) -> OutageForecast | None:
        """A member gets its cashier only once it has connected to its network."""
        if self._forecast is None and self._buyer.cashier:
            self._forecast = OutageForecast(self._node.identity.id, self._buyer.cashier)
        return self._forecast

    def _outlook(self) -> TradeOutlook:
        forecast = self._outage_forecast()
        return forecast.outlook(self.credit.receivable()) if forecast else TradeOutlook()

    async def count(self) -> None:
        """Add the trade and the engines' time since the last call."""
        if forecast := self._outage_forecast():
            forecast.update_rates()
        if self._buyer.standby:
            self._buyer.standby.pays_own_rent = any(engine.is_running for engine in self._fleet.engines)
        clock = self._node.runner.clock
        now = clock.now()
        span_s = min(now - self._counted_s, self._node.settings.tick_s + _MAX_STALL_S * clock.time_scale)
        self._counted_s = now
        unsaved = self._unsaved[self._today()]
        for engine in replaced_by_peers(self._fleet.engines):
            unsaved.costs.always_on += span_s / HOUR_S * engine.settings.cost_per_hour
        for engine in self._fleet.billed:
            actual = engine.meter.paid - self._counted.get(engine, 0.0)
            self._counted[engine] = engine.meter.paid
            unsaved.costs.actual += actual
            unsaved.costs.always_on += actual
            if cost := actual * self._fleet.credits_per_unit:
                unsaved.costs.credits += cost
                unsaved.credits[next(iter(engine.monitor.models), "")] += cost
                self._books.turnover.gpu_cost += cost

    def _today(self) -> str:
        """Empty while peers contradict this host's clock, and the ledger cannot say who is right."""
        cashier = self._buyer.cashier
        is_unknown = cashier and cashier.is_ledger_away and self._node.status.faults.clocks.describe()
        return "" if is_unknown else day_of(self._node.unix_s())

    async def save(self) -> None:
        today, tokens = self._today(), self._node.status.token_counts
        for day in sorted({*self._unsaved, *tokens.outputs}) if today else ():
            unsaved = self._unsaved[day]
            if self._books.add_gpu_costs(unsaved.credits, day or today, unsaved.costs, tokens.outputs[day], tokens.prompts[day]):
                del self._unsaved[day], tokens.outputs[day], tokens.prompts[day]
        cost = self._fleet.cost
        spent, always_on = (cost[key] - saved for key, saved in self._saved_cost.items())
        if always_on and self._books.add_engine_bill(spent, always_on, is_dry_run=cost["dry_run"]):
            self._saved_cost = {key: cost[key] for key in self._saved_cost}
        is_member = self._node.runner.view.is_member
        self._books.record_names((record.id, record.name) for record in self._node.directory.records() if is_member(record.id))

    def total_cost(self) -> dict[str, float]:
        """Return the fleet's `spent` and `always_on` over all runs of the node. Dry runs have sums of their own."""
        cost = self._fleet.cost
        booked = self._books.engine_bill(is_dry_run=cost["dry_run"])
        return {key: total + cost[key] - saved for (key, saved), total in zip(self._saved_cost.items(), booked, strict=True)}

    async def unsaved_since(self) -> str:
        """Save, and return the first day of which the disk has not taken everything; empty if it has."""
        await self.save()
        today = self._today()
        return min((day or today for day in self._unsaved), default=today if self._books.is_failing else "") if today else ""

    async def require_saved(self, until: str) -> None:
        if "" < (day := await self.unsaved_since()) <= until:
            raise BooksError(describe_unsaved(self._node.settings.data_dir, day))

    async def use(self, since: str, until: str) -> UseReport:
        await self.require_saved(until)
        use = Use.from_books(self._books, since, until, self._fleet.credits_per_unit)
        return UseReport(**use.model_dump(), former=former_members(self._books, self._node.directory.admits, since, until))

    async def use_by_day(self) -> dict[str, Use]:
        await self.require_saved(self._books.today)
        return Use.by_day(self._books, self._fleet.credits_per_unit)

    def warn_of_unused_limits(self, own_models: Collection[str]) -> None:
        """Log each limit once when it becomes unused; models come and go."""
        node, no_trade, no_sales = self._node, "", ""
        if is_pool(node.runner.config.terms):
            no_trade = "work in a pool is free; to keep requests at home, use --policy local_only"
        elif node.settings.is_closed_to_peers:
            no_trade = "this node has no address for peers; set `advertise`"
        elif node.policy_runner.name == "local_only":
            no_sales = "the policy local_only sells nothing; choose another"
        of_peers = sorted(
            {model for record in node.directory.records() if record.id != node.identity.id for model in record.models}
        )
        texts = unused_limits(self._buyer.limits, own_models, of_peers, no_trade=no_trade, no_sales=no_sales)
        unused = {text.partition("; ")[0]: text for text in texts}  # the advice may change with the peers
        for key in sorted(unused.keys() - self._unused):
            _LOG.warning("%s", unused[key])
            node.history.event(unused[key])
        self._unused = set(unused)
        node.status.problems.show("unused_limits", "; ".join(unused.values()), check="credit", is_warning=True)

    def report(self) -> dict[str, Any]:
        """Return `trade` of GET /status; money is in credits. The statement has the sums of all days."""
        posted = self._node.directory.prices_of(self._node.identity.id)
        return asdict(self._books.turnover) | {
            "since": self._started,
            "payment": self._node.runner.config.terms.payment,
            "spent_today": self._books.spent_today_micro() / MICRO,
            "budget_per_day": self._buyer.limits.budget_per_day,
            "max_owed": self._buyer.limits.max_owed,
            **self.credit.report(),
            "standby": self._buyer.standby.report() if self._buyer.standby else None,
            "credits_per_unit": self._fleet.credits_per_unit,
            "markup": posted.markup if posted else None,
            "output_price": posted.by_model[0][1] if posted and posted.by_model else None,
        }
