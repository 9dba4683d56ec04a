"""Follows a node's line of credit: what it is owed, and how many days its credit lasts."""

import logging
import math
from collections import deque

from live_bridge.context import NodeContext
from live_bridge.ledger.credit import CreditLines
from live_bridge.trade.books import Books
from wwwserve.market.autoscaler.state import HOUR_S
from wwwserve.market.market_config import MICRO

_LOG = logging.getLogger(__name__)
UPDATE_S = 2.0
"""Minimum wall-clock seconds between two updates."""
WARN_DAYS = 7.0
"""Enough for a bank transfer. deploy/alerts.yaml has the same number."""
_DAY_H, _WEEK_H = 24, 168


def daily_spending(by_hour: dict[int, float], now_h: float) -> float:
    """Return the higher rate of the last day and week: the first follows a surge, and the second outlasts a quiet weekend.

    by_hour   credits spent minus earned, by hour of the ledger's clock
    """
    rates = [0.0]
    for window_h in (_DAY_H, _WEEK_H):
        first = max(int(now_h) - window_h, min(by_hour, default=0))
        spent = sum(amount for hour, amount in by_hour.items() if hour >= first)
        rates.append(spent * _DAY_H / max(now_h - first, 1.0))
    return max(rates)


class CreditMonitor:
    """Money is in credits. Settlements, transfers and changes of the line are no part of the spending rate."""

    def __init__(self, node: NodeContext, books: Books) -> None:
        self._node = node
        self._books = books
        self._line: float = node.runner.config.terms.initial_credit
        self._owed: float | None = None  # until the ledger has answered
        self._days_left = math.inf
        self._saved_spending = 0.0
        self._earned = deque([0.0], maxlen=2)  # by the last two updates
        self._warned_h: dict[str, float] = {}
        self._warnings: list[str] = []  # that apply now

    def receivable(self) -> float:
        """Return what the node is owed, plus its latest bills, which the balance may not include yet."""
        return math.inf if self._owed is None else self._owed + self._books.turnover.earned - self._earned[0]

    def update(self, lines: CreditLines, now_s: float, max_owed: float | None) -> None:
        """`now_s` is on the ledger's clock, which continues across restarts."""
        me, turnover, now_h = self._node.identity.id, self._books.turnover, now_s / HOUR_S
        account = self._node.runner.view.balance()
        former_line = self._line
        self._line = lines.line_micro(me) / MICRO
        if self._line != former_line and self._owed is not None:  # the balance may not have followed yet
            return
        self._owed = owed = (account.total_micro - lines.minted_micro(me)) / MICRO
        self._earned.append(turnover.earned)
        spending = turnover.spent - turnover.earned - turnover.late_fees
        if self._books.add_net_spending(int(now_h), spending - self._saved_spending, keep_hours=_WEEK_H):
            self._saved_spending = spending
        rate = daily_spending(self._books.net_spending(), now_h)
        left = (account.free_micro + account.escrow_micro) / MICRO  # most of an escrow comes back
        self._days_left = left / rate if rate else math.inf
        self._node.metrics.credit_line(self._line, owed, self._days_left)
        self._warnings = []
        if self._days_left < WARN_DAYS:
            forecast = f"credit runs out in {self._days_left:.1f} days: {left:g} credits left, {rate:g} spent per day"
            advice = "pay what `live_bridge ledger settle` shows, or ask the keeper for a higher line"
            if not self._node.settings.is_invite_only:
                advice = "send it credit from another node with `live_bridge ledger pay`"
            self._warn("days", f"{forecast}; {advice}", now_h)
        shortage = self._warnings[0] if self._warnings else self._node.status.shortage_of_credit()
        self._node.status.problems.show("credit", shortage, check="credit", is_warning=True)
        if max_owed is not None and owed >= max_owed:
            reason = f"sales have stopped: this node is owed {owed:g} credits, and trade.max_owed is {max_owed:g}"
            self._warn("cap", f"{reason}; collect what `live_bridge ledger settle` shows, or raise the limit", now_h)

    def _warn(self, topic: str, text: str, now_h: float) -> None:
        self._warnings.append(text)
        if now_h - self._warned_h.get(topic, -math.inf) >= 1.0:
            self._warned_h[topic] = now_h
            _LOG.warning("%s", text)
            self._node.history.event(text)

    def report(self) -> dict[str, float | list[str] | None]:
        return {
            "line": self._line,
            "owed": self._owed,
            "days_left": self._days_left if math.isfinite(self._days_left) else None,
            "warn_days": WARN_DAYS,
            "credit_warnings": self._warnings,
        }
