"""Hands a member's vouchers to the ledger, and follows what the ledger has paid on them."""

import asyncio
import logging
import math
import time
from collections import Counter
from collections.abc import Iterable, Mapping
from contextlib import suppress

from live_bridge.ledger.chain import NOTHING
from live_bridge.ledger.client import LedgerClient
from live_bridge.ledger.rules import REASONS
from live_bridge.ledger.store import StoreError
from live_bridge.ledger.transactions import TransactionError, check_voucher, decode_voucher
from live_bridge.ledger.vouchers import CLEARED, NOTHING_TO_CLEAR, ClearingResult, PresentedVoucher, Series, Voucher
from live_bridge.ledger.wallet import Wallet
from live_bridge.trade.cashier import KEPT_DAYS, Cashier
from live_bridge.trade.tabs import Tab

_LOG = logging.getLogger(__name__)
_REFRESH_S = 60.0
_ON_DEMAND_S = 5.0
"""Wall-clock seconds that a command waits for the ledger."""
_MAX_SHOWN = 1000
"""Uncleared vouchers that are read from one member."""


class Clearing:
    def __init__(self, me: str, cashier: Cashier, wallet: Wallet, ledger: LedgerClient) -> None:
        self._me = me
        self.cashier = cashier
        self._wallet = wallet
        self._ledger = ledger
        self._balance_micro: int | None = None  # at the last refresh; None = the ledger may have lost entries since
        self._refreshed_s = -math.inf
        self._refused_s: dict[Series, float] = {}

    def start_over(self) -> None:
        self._balance_micro = None

    async def read_accounts(self) -> None:
        """Read the balances, together with the clearings that they include.

        errors   StoreError
        """
        cashier = self.cashier
        try:
            accounts = await self._ledger.accounts()
            balance_micro = sum(accounts.get(self._me, NOTHING))
            if cashier.is_enabled() and (balance_micro != self._balance_micro or time.monotonic() > self._refreshed_s + _REFRESH_S):
                first_day = cashier.day(-KEPT_DAYS if self._balance_micro is None else -1)
                since = min([first_day, *(series.day for series in cashier.tabs.uncleared)])
                self._balance_micro = balance_micro
                self._refreshed_s = time.monotonic()
                presented = await self._ledger.vouchers(self._me, since)
                accounts = await self._ledger.accounts()  # a debt must not count as cleared while its credit still shows
                self.merge(presented, since)
        except StoreError:
            self.start_over()
            raise
        cashier.update_balances(accounts)

    def merge(self, presented: Iterable[PresentedVoucher], since: str) -> None:
        """Take all of this node's vouchers that the ledger has, from the day `since` on."""
        cashier, first_day = self.cashier, self.cashier.day(-KEPT_DAYS)
        figures = {}
        for one in presented:
            series = one.voucher.series
            if series.day >= first_day or series in cashier.tabs.all:
                with suppress(TransactionError):  # not even the keeper can make this node sign a debt
                    cashier.adopt(one.voucher)
                    figures[series] = one.voucher.total_micro, one.paid_micro
        for series, tab in [*cashier.tabs.all.items()]:
            if series.day >= since:
                cashier.record_clearing(tab, *figures.get(series, (0, 0)))
            if series.day < first_day and not tab.uncleared_micro:
                del cashier.tabs.all[series]

    def verified(self, member: str, content: object) -> list[Voucher] | None:
        """Return the vouchers that a member shows as its own; None if they are not all valid."""
        if not isinstance(content, list) or len(content) > _MAX_SHOWN:
            return None
        try:
            vouchers = [decode_voucher(one) for one in content]
            for voucher in vouchers:
                check_voucher(voucher, self._ledger.genesis.domain)
        except TransactionError:
            return None
        return vouchers if all(member in voucher.series[:2] for voucher in vouchers) else None

    async def unpaid(self, held: Mapping[str, list[Voucher] | None]) -> Counter[tuple[str, str]]:
        """Return what the ledger has not paid on the vouchers of each member, in micro-credits by payer and payee.

        errors   StoreError
        """
        totals: dict[Series, int] = {}
        paid: dict[Series, int] = {}
        for member, vouchers in held.items():
            if vouchers:
                totals |= {one.series: max(one.total_micro, totals.get(one.series, 0)) for one in vouchers}
                presented = await self._ledger.vouchers(member, min(one.day for one in vouchers))
                paid |= {one.voucher.series: one.paid_micro for one in presented}
        rests: Counter[tuple[str, str]] = Counter()
        for series, total_micro in totals.items():
            rests[series.payer, series.payee] += max(total_micro - paid.get(series, 0), 0)
        return +rests

    async def clear_due(self) -> None:
        cashier, now_s = self.cashier, time.monotonic()
        if cashier.is_ledger_away:
            cashier.publish(cashier.balances)
            return
        self._refused_s = {series: at_s for series, at_s in self._refused_s.items() if now_s < at_s + _REFRESH_S}
        due = [
            tab
            for series, tab in cashier.tabs.uncleared.items()
            if series not in self._refused_s
            and cashier.tabs.take_turn(
                tab, cashier.limit_micro(series.payer), now_s, payer_has_funds=cashier.funds_micro(series) > 0
            )
        ]
        await asyncio.gather(*map(self._clear, due))

    async def clear_all(self) -> bool:
        """Return whether the ledger has answered for all uncleared vouchers."""
        tabs = [*self.cashier.tabs.uncleared.values()]
        if tabs and self.cashier.is_ledger_away:
            return False
        try:
            async with asyncio.timeout(_ON_DEMAND_S):
                return all(await asyncio.gather(*map(self._clear, tabs)))
        except TimeoutError:
            return False

    async def _clear(self, tab: Tab) -> bool:
        voucher = self.cashier.tabs.signed(tab)
        try:
            receipt = await self._wallet.clear(voucher)
        except StoreError:
            tab.uncleared_since_s = -math.inf
            return False
        if receipt.code in (CLEARED, NOTHING_TO_CLEAR):
            paid_micro = ClearingResult.from_reason(receipt.reason).paid_micro
            self.cashier.record_clearing(tab, max(tab.presented_micro, voucher.total_micro), paid_micro)
            self.cashier.publish()
        else:
            self._refused_s[tab.series] = time.monotonic()
            reason = REASONS.get(receipt.code, receipt.code)
            _LOG.warning("the ledger refuses a voucher", extra={"payer": tab.series.payer, "day": tab.series.day, "reason": reason})
        return True
