"""Keeps a member's tabs in its books, and shows the scheduler its balance as if all vouchers were cleared."""

import math
import time
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from functools import partial

from live_bridge.context import NodeContext
from live_bridge.ledger.chain import NOTHING, Balances
from live_bridge.ledger.credit import CreditLines
from live_bridge.ledger.local import Ledger
from live_bridge.ledger.rules import REASONS
from live_bridge.ledger.transactions import TransactionError, decode_voucher
from live_bridge.ledger.vouchers import FEE, WORK, Series, Voucher
from live_bridge.scheduler.events import BalancesUpdated
from live_bridge.scheduler.runner import SchedulerRunner
from live_bridge.trade.books import Books, Trade
from live_bridge.trade.tabs import LINE_SHARE, Allowance, Tab, Tabs
from wwwserve.market.market_config import MICRO

KEPT_DAYS = 62
"""For so long, a cleared voucher is submitted again if the ledger loses it."""
_MAX_CURRENT = 12
"""Vouchers of one pair: three days, two directions, two purposes."""


class Cashier:
    def __init__(self, node: NodeContext, books: Books, ledger: Ledger, is_enabled: Callable[[], bool]) -> None:
        """`is_enabled` returns whether the network uses vouchers, which an amendment can change."""
        self._node = node
        self._me = node.identity.id
        self._books = books
        self._ledger = ledger
        self._ledger_id = ledger.genesis.domain.ledger
        self.is_enabled = is_enabled
        self.limits = node.settings.trade
        self.lines = CreditLines(ledger.genesis)
        load = partial(books.tabs, self._ledger_id)
        self.tabs = Tabs(node.identity, ledger.genesis.domain, load(self.day(-KEPT_DAYS)), load)
        self.refused_s: dict[str, float] = {}
        """When a purchase by voucher last met a limit, unless one has succeeded since: by seller, or "" for an own limit."""
        self.balances: dict[str, Balances] = {}
        """As last read from the ledger."""
        self.on_debt: Callable[[Tab], None] = lambda _: None
        self._unstaking = Allowance(burst=3, interval_s=120.0)

    def day(self, days_ahead: int = 0) -> str:
        genesis = self._ledger.genesis
        return genesis.day(self._ledger.now_us() + days_ahead * 86_400 * genesis.speed_micro)

    def is_current(self, day: object) -> bool:
        """Allow for a request that runs over midnight, and for clocks that differ."""
        return any(day == self.day(offset) for offset in (0, -1, 1))

    def now(self) -> float:
        """Return market seconds on this node's own clock."""
        return self._node.runner.clock.now()

    @property
    def is_ledger_away(self) -> bool:
        return self._node.status.is_ledger_away or self._node.status.faults.is_ledger_stalled

    @property
    def can_store_vouchers(self) -> bool:
        return not self._books.is_failing

    def adopt(self, voucher: Voucher) -> None:
        """See Tabs.adopt. A lost debt counts against the budget again."""
        if increase_micro := self.tabs.adopt(voucher, time.monotonic()):
            tab = self.tabs.tab(voucher.series)
            is_purchase = tab.series.payer == self._me and voucher.purpose == WORK
            self._books.save_tab(self._ledger_id, tab, spent_micro=increase_micro if is_purchase else 0)
            if voucher.payee == self._me and voucher.purpose == FEE:
                self._books.turnover.late_fees += increase_micro / MICRO
            self.publish()

    def receive(self, sender: str, content: object) -> None:
        """Take a voucher from its payer, or raise TransactionError."""
        if not self.is_enabled():
            raise TransactionError("no_vouchers", REASONS["no_vouchers"])
        voucher = decode_voucher(content)
        if voucher.series[:2] != (sender, self._me):
            raise TransactionError("not_a_party", "voucher: must be from the sender to this node")
        tab = self.tabs.all.get(voucher.series)
        if not self.is_current(voucher.day) and (tab is None or voucher.total_micro > max(tab.billed_micro, tab.total_micro)):
            raise TransactionError("voucher_day", f"day: must be the one that was agreed for the work, got {voucher.day}")
        self.adopt(voucher)

    def vouchers_with(self, peer: str) -> list[Voucher]:
        """Return the current vouchers between this node and a peer."""
        tabs = [tab for series, tab in self.tabs.all.items() if peer in (series.payer, series.payee) and tab.voucher]
        return [self.tabs.signed(tab) for tab in tabs if self.is_current(tab.series.day)]

    def recover(self, peer: str, content: object) -> None:
        """Adopt a peer's `vouchers_with` this node, which restored books may lack."""
        try:
            for voucher in map(decode_voucher, content[:_MAX_CURRENT] if isinstance(content, list) else ()):
                if peer in (voucher.series.payer, voucher.payee) and self.is_current(voucher.day):
                    self.adopt(voucher)
        except TransactionError as error:
            self._node.metrics.refused(error.code)

    def record_clearing(self, tab: Tab, presented_micro: int, paid_micro: int) -> None:
        if (presented_micro, paid_micro) != (tab.presented_micro, tab.paid_micro):
            self.tabs.record_clearing(tab, presented_micro, paid_micro)
            self._books.save_tab(self._ledger_id, tab)

    # -- as a buyer

    def open_tab(self, seller: str, terms: object) -> Tab | None:
        """Return the tab that a seller's acceptance offers; None if it offers no valid one, or the books cannot store it."""
        if not (self.is_enabled() and isinstance(terms, dict) and self.is_current(terms.get("day"))):
            return None
        tab = self.tabs.tab(Series(self._me, seller, terms["day"], WORK))
        try:
            if terms.get("voucher") is not None:
                voucher = decode_voucher(terms["voucher"])
                if voucher.series != tab.series:
                    return None
                self.adopt(voucher)
        except TransactionError as error:
            self._node.metrics.refused(error.code)
            return None
        return tab if self._books.save_tab(self._ledger_id, tab, keep=False) else None

    def reserve(self, amount_micro: int) -> bool:
        """Set credit aside for a purchase; return whether there was enough."""
        if self.own_balances().credit_micro < amount_micro:
            self.refused_s[""] = self.now()
            return False
        self.refused_s.pop("", None)
        self._books.reserved_micro += amount_micro
        self.publish()
        return True

    def budget_left_micro(self) -> float:
        budget = self.limits.budget_per_day
        return math.inf if budget is None else budget * MICRO - self._books.spent_today_micro() + self._books.held_today_micro()

    def release(self, amount_micro: int) -> None:
        self._books.reserved_micro -= amount_micro
        self.publish()

    def pay(self, tab: Tab, trade: Trade) -> None:
        self.tabs.owe(tab, trade.amount_micro, time.monotonic())
        self._books.record_trade(self._ledger_id, tab, trade, is_sale=False)
        self.on_debt(tab)

    # -- as a seller

    def limit_micro(self, buyer: str) -> int:
        """Return the most that this node risks on a buyer."""
        limit = self.limits.max_uncleared
        limit_micro = LINE_SHARE * self.lines.line_micro(buyer) if limit is None else limit * MICRO
        return min(round(limit_micro), self.balances.get(buyer, NOTHING).credit_micro)

    def room_micro(self, buyer: str) -> int:
        """Return the most that a further request of a buyer may cost without an escrow."""
        room_micro = self.tabs.room_micro(buyer, self.limit_micro(buyer), time.monotonic()) if self.is_enabled() else 0
        return max(room_micro - self.tabs.running_micro[buyer], 0)

    def grant(self, buyer: str, max_micro: int) -> Tab | None:
        """Count accepted work against its buyer's limit until `end_sale`; return None if it needs an escrow."""
        if max_micro > self.room_micro(buyer):
            return None
        tab = self.tabs.tab(Series(buyer, self._me, self.day(), WORK))
        if not self._books.save_tab(self._ledger_id, tab, keep=False):
            return None
        self.tabs.running_micro[buyer] += max_micro
        return tab

    def end_sale(self, tab: Tab, max_micro: int) -> None:
        self.tabs.running_micro[tab.series.payer] -= max_micro

    def bill(self, tab: Tab, trade: Trade) -> None:
        self.tabs.bill(tab, trade.amount_micro, self.limit_micro(tab.series.payer), time.monotonic())
        self._books.record_trade(self._ledger_id, tab, trade, is_sale=True)

    def pay_late_fee(self, sale: Tab, fee_micro: int) -> None:
        tab = self.tabs.tab(Series(self._me, sale.series.payer, sale.series.day, FEE))
        self.tabs.owe(tab, fee_micro, time.monotonic())
        self._books.save_tab(self._ledger_id, tab)
        self.on_debt(tab)
        self.publish()

    # -- balances

    def funds_micro(self, series: Series) -> int:
        """Return what the ledger could pay on a series."""
        payer = self.balances.get(series.payer, NOTHING)
        return payer.credit_micro if series.purpose == WORK else payer.stake_micro + payer.unbonding_micro

    def own_balances(self) -> Balances:
        """Running purchases count as escrow. A claim counts only as far as it is billed and covered: anybody can sign any sum."""
        credit, stake, unbonding, escrow = self.balances.get(self._me, NOTHING)
        claims: Counter[Series] = Counter()  # of all days together, since the same funds pay them
        for series, tab in self.tabs.uncleared.items():
            if series.payee == self._me:
                total_micro = min(tab.total_micro, tab.billed_micro) if series.purpose == WORK else tab.total_micro
                claims[series._replace(day="")] += max(total_micro - tab.paid_micro, 0)
            elif series.purpose == WORK:
                credit -= tab.uncleared_micro
            else:
                stake -= tab.uncleared_micro
        credit += sum(min(micro, self.funds_micro(series)) for series, micro in claims.items())
        reserved = self._books.reserved_micro
        return Balances(max(credit - reserved, 0), max(stake, 0), unbonding, escrow + reserved)

    def _peers_balances(self, peer: str) -> Balances:
        """Sellers are drawn by stake, and one that starts its engine during an outage of the ledger cannot stake."""
        balances, terms = self.balances[peer], self._node.runner.terms
        if balances.stake_micro or terms.min_stake_micro or not (self.is_ledger_away and self.is_enabled()):
            return balances
        record = self._node.directory.get(peer)
        has_capacity = record and any(record.hosts) and not (record.capacity and record.capacity.withdrawn)
        return balances._replace(stake_micro=max(terms.collateral_micro, 1)) if has_capacity else balances

    def update_balances(self, balances: Mapping[str, Balances]) -> None:
        self.balances.update(balances)
        self.publish(balances)

    def publish(self, peers: Iterable[str] = ()) -> None:
        """Tell the scheduler the balances of this node and of `peers`, where they have changed."""
        shown = {peer: self._peers_balances(peer) for peer in peers} | {self._me: self.own_balances()}
        publish_balances(self._node.runner, shown)

    def allowed_stake_change(self, wanted_micro: int) -> int:
        """A policy can move stake at every decision. To keep the journal short, stake rises at once, but falls only rarely."""
        if not self.is_enabled():
            return wanted_micro
        if self.is_ledger_away:
            return 0
        if wanted_micro < 0:
            return wanted_micro if self._unstaking.take(self.now()) else 0
        held = self.balances.get(self._me, NOTHING)
        own = self.own_balances()
        fees_micro = held.stake_micro - own.stake_micro  # they are replaced once they are cleared
        return max(min(wanted_micro - fees_micro, held.credit_micro, own.credit_micro), 0)


def publish_balances(runner: SchedulerRunner, balances: Mapping[str, Balances]) -> None:
    known = runner.view.balance_of
    changed: list[list[str | int]] = [[owner, *held] for owner, held in balances.items() if held != known(owner)]
    if changed:
        runner.dispatch(BalancesUpdated(changed))
