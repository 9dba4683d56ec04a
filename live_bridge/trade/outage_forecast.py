"""Reports what is uncleared, and estimates how long a node can trade without the ledger. Times are market seconds."""

import math
import time
from collections import Counter, defaultdict, deque
from typing import NamedTuple

from live_bridge.ledger.vouchers import WORK, Series
from live_bridge.observability.outlook import TradeOutlook
from live_bridge.trade.cashier import Cashier
from live_bridge.trade.tabs import LINE_SHARE
from wwwserve.market.market_config import MICRO

_SAMPLE_S = 5.0
_WINDOW_S = 600.0
_DAY_S = 86_400.0
Pair = tuple[str, str]
"""A buyer and its seller."""


class _Sample(NamedTuple):
    at_s: float
    totals_micro: dict[Series, int]


def _seconds_left(room_micro: float, micro_per_s: float) -> float:
    if room_micro <= 0:
        return 0.0
    return room_micro / micro_per_s if micro_per_s > 0 else math.inf


class OutageForecast:
    def __init__(self, me: str, cashier: Cashier) -> None:
        self._me = me
        self._cashier = cashier
        self._samples = deque([self._take_sample()])
        self._before_outage = self._samples[0]
        self._rates: dict[Pair, float] = {}  # micro-credits per second

    def _take_sample(self) -> _Sample:
        first_day = self._cashier.day(-1)
        tabs = self._cashier.tabs.all.items()
        totals = {series: tab.total_micro for series, tab in tabs if series.purpose == WORK and series.day >= first_day}
        return _Sample(self._cashier.now(), totals)

    def update_rates(self) -> None:
        """Take the higher rate of the window and of the whole outage: a pair that stops at its limit must not seem idle."""
        if self._cashier.now() < self._samples[-1].at_s + _SAMPLE_S:
            return
        self._samples.append(self._take_sample())
        while self._samples[-1].at_s - self._samples[1].at_s >= _WINDOW_S:
            self._samples.popleft()
        if not self._cashier.is_ledger_away:
            self._before_outage = self._samples[0]
        recent = self._rates_since(self._samples[0])
        self._rates = {pair: max(rate, recent[pair]) for pair, rate in self._rates_since(self._before_outage).items() if rate}

    def _rates_since(self, first: _Sample) -> dict[Pair, float]:
        last = self._samples[-1]
        rates: dict[Pair, float] = defaultdict(float)
        for series, total_micro in last.totals_micro.items():
            rates[series[:2]] += (total_micro - first.totals_micro.get(series, 0)) / (last.at_s - first.at_s)
        return rates

    def outlook(self, owed: float) -> TradeOutlook:
        """`owed` is what counts against trade.max_owed, in credits."""
        tabs = self._cashier.tabs.uncleared.values()
        payable = sum(tab.uncleared_micro for tab in tabs if tab.series.payer == self._me) / MICRO
        receivable = sum(tab.uncleared_micro for tab in tabs if tab.series.payee == self._me) / MICRO
        if not self._cashier.is_enabled() or self._me not in self._cashier.balances:
            return TradeOutlook(payable, receivable)
        if not self._cashier.can_store_vouchers:
            return TradeOutlook(payable, receivable, has_vouchers=True)
        debts_micro: Counter[Pair] = Counter()
        for tab in tabs:
            if tab.series.purpose == WORK:
                debts_micro[tab.series[:2]] += tab.uncleared_micro
        net_spending = sum(rate if buyer == self._me else -rate for (buyer, _), rate in self._rates.items())
        return TradeOutlook(
            payable,
            receivable,
            has_vouchers=True,
            buying_left_s=self._buying_left_s(debts_micro, net_spending),
            selling_left_s=self._selling_left_s(debts_micro, -net_spending, owed),
        )

    def _buying_left_s(self, debts_micro: Counter[Pair], net_spending: float) -> float:
        """Sellers do not announce their limits, so this assumes the default. Only a refusal shows any other."""
        cashier = self._cashier
        if any(cashier.now() < at_s + _WINDOW_S for at_s in cashier.refused_s.values()):
            return 0.0
        limit_micro = min(LINE_SHARE * cashier.lines.line_micro(self._me), cashier.balances[self._me].credit_micro)
        own = cashier.own_balances()
        left_s = _seconds_left(own.credit_micro + own.escrow_micro, net_spending)  # most of what is set aside comes back
        spending = sum(rate for (buyer, _), rate in self._rates.items() if buyer == self._me)
        budget_s = _seconds_left(cashier.budget_left_micro(), spending)
        if budget_s < _DAY_S:  # otherwise a new budget comes first
            left_s = min(left_s, budget_s)
        for (buyer, seller), rate in (dict.fromkeys(debts_micro, 0.0) | self._rates).items():
            if buyer == self._me:
                left_s = min(left_s, _seconds_left(limit_micro - debts_micro[buyer, seller], rate))
        return left_s

    def _selling_left_s(self, debts_micro: Counter[Pair], net_earning: float, owed: float) -> float:
        limits = self._cashier.limits
        if limits.max_uncleared == 0 or self._cashier.tabs.has_reached_unsigned_limit(self._cashier.limit_micro, time.monotonic()):
            return 0.0
        left_s = math.inf if limits.max_owed is None else _seconds_left((limits.max_owed - owed) * MICRO, net_earning)
        for (buyer, seller), rate in (dict.fromkeys(debts_micro, 0.0) | self._rates).items():
            if seller == self._me:
                left_s = min(left_s, _seconds_left(self._cashier.limit_micro(buyer) - debts_micro[buyer, seller], rate))
        return left_s
