"""A node as a buyer: keeps asks within its owner's limits, holds their maximum in escrow, and pays."""

import asyncio
import logging
from collections.abc import Callable
from dataclasses import replace

from live_bridge.config import TradeSettings, is_pool
from live_bridge.execution.framing import Deadline, Delivery
from live_bridge.execution.job import ABOVE_MAX_PRICE, ABOVE_MISS_PRICE, NO_CREDIT, OVER_BUDGET
from live_bridge.execution.request import RequestInfo
from live_bridge.ledger.wallet import Escrow, Wallet
from live_bridge.trade.asks import MILLION, Ask, is_uncapped, owners_rates
from live_bridge.trade.billing import misses_deadline
from live_bridge.trade.books import Books, OpenEscrow
from live_bridge.trade.counts import Overcounts
from wwwserve.market.market_config import MICRO, MarketConfig
from wwwserve.market.payment import Rates

_LOG = logging.getLogger(__name__)
_MAX_WARNINGS = 1000
_UNLIMITED_SHARE = 0.25
"""Of the budget or credit that is left: what one request without `max_tokens` may hold, so that others can run beside it."""


class Buyer:
    def __init__(self, limits: TradeSettings, terms: MarketConfig, books: Books, wallet: Callable[[], Wallet]) -> None:
        self.limits = limits
        self.books = books
        self.overcounts = Overcounts()
        self.has_statement = not is_pool(terms)
        self._terms = terms
        self._warnings: set[str] = set()
        self._escrow_closed = asyncio.Event()
        self._wallet = wallet
        self._left_over = books.unsettled()  # by an earlier run

    def max_rates(self, model: str) -> Rates | None:
        """Any model may answer a request that names none, so the lowest limits apply to it."""
        prices = self.limits.max_price
        if model or not prices:
            return owners_rates(prices, model)
        prompt = min(price.prompt for price in prices) / MILLION
        return Rates(0.0, prompt, prompt, min(price.output for price in prices) / MILLION)

    def expected_price(self, ask: Ask, request: RequestInfo) -> float:
        """Price the whole forecast, as the own engine's bid does, even if `max_tokens` keeps the bill below that.

        Under trade.max_price the rates include the fixed part, spread over at most `max_tokens`, so they hold only that far.
        """
        if request.forecast > request.most and not self.max_rates(request.model):
            ask = replace(ask, max_micro=max(ask.max_micro, round(self._terms.miss_price * MICRO)))
        return ask.expected_price(request.prompt, request.forecast)

    def rejection_reason(self, model: str, ask: Ask, *, has_deadline: bool = True) -> str:
        """Return the limit that forbids an ask; empty if none does."""
        rates, limit = ask.rates, self.max_rates(model)
        if limit and (rates.fixed or max(rates.uncached, rates.cached) > limit.uncached or rates.output > limit.output):
            return ABOVE_MAX_PRICE
        is_capped = self._terms.payment and not limit and not is_uncapped(rates, self._terms.miss_price, has_deadline=has_deadline)
        if is_capped and ask.max_micro > round(self._terms.miss_price * MICRO):
            return ABOVE_MISS_PRICE
        return "" if self._can_afford(ask.max_micro) else OVER_BUDGET

    def _can_afford(self, amount_micro: int) -> bool:
        budget = self.limits.budget_per_day
        return budget is None or not amount_micro or self.books.spent_today_micro() + amount_micro <= round(budget * MICRO)

    def _budget_left_micro(self) -> float:
        """Return what today's payments have left of the budget, whatever open escrows hold."""
        if self.limits.budget_per_day is None:
            return float("inf")
        return max(round(self.limits.budget_per_day * MICRO) - self.books.spent_today_micro() + self.books.held_today_micro(), 0)

    def fits_budget_later(self, ask: Ask) -> bool:
        """Return whether at most open escrows keep an ask from fitting the budget."""
        return ask.max_micro <= self._budget_left_micro()

    async def wait_for_budget(self, ask: Ask) -> None:
        """Wait while open escrows keep an ask from fitting."""
        while self.fits_budget_later(ask) and not self._can_afford(ask.max_micro):
            self._escrow_closed.clear()
            await self._escrow_closed.wait()

    def escrow_limit_micro(self, model: str, credit_micro: int, *, has_deadline: bool) -> int:
        """Return the most to hold for a request without `max_tokens`."""
        limit = _UNLIMITED_SHARE * min(self._budget_left_micro(), credit_micro)
        if has_deadline and not self.max_rates(model):
            limit = min(limit, self._terms.miss_price * MICRO)
        return max(int(limit), 1)

    def explain(self, reason: str, model: str, ask: Ask) -> str:
        """Name an ask, the limit that it exceeds and the way out, for a client."""
        budget, limit = self.limits.budget_per_day, self.max_rates(model)
        asked = f"the best ask is {_describe(ask.rates)}, up to {ask.max_micro / MICRO:g} credits for the longest answer"
        if reason == NO_CREDIT:
            return f"{asked}: more than this node's credit; set a lower max_tokens, or add credit"
        if reason == OVER_BUDGET and budget is not None:
            left = f"the {self._budget_left_micro() / MICRO:g} credits left of trade.budget_per_day = {budget:g}"
            if self.fits_budget_later(ask):
                return f"{asked}, while running requests hold {self.books.held_today_micro() / MICRO:g} of {left}"
            tomorrow = ", or wait until 00:00 UTC" if ask.max_micro <= budget * MICRO else ""
            return f"{asked}: more than {left}; raise the budget, or set a lower max_tokens{tomorrow}"
        if limit:
            return f"{asked}: more than trade.max_price, {_describe(limit)}; raise it, or retry with a shorter prompt or later"
        return (
            f"{asked}: more than the market's miss_price of {self._terms.miss_price:g} credits; "
            "set a lower max_tokens, or trade.max_price, which replaces that limit"
        )

    def warn_once(self, text: str) -> None:
        if text not in self._warnings and len(self._warnings) < _MAX_WARNINGS:
            self._warnings.add(text)
            _LOG.warning("%s", text)

    async def hold(self, payee: str, amount_micro: int, purpose: str, request: str) -> Escrow | str:
        """Hold credit in escrow, or return why not. It counts first, so concurrent requests cannot exceed the budget."""
        wallet = self._wallet()
        escrow = OpenEscrow(wallet.new_hold_id(), payee, self.books.today, amount_micro)
        if not self._can_afford(amount_micro):
            return OVER_BUDGET
        if not self.books.open_purchase(escrow) and self.limits.budget_per_day is not None:
            return "books_unwritable"
        held = None
        try:
            held = await wallet.hold(payee, amount_micro, purpose, request, escrow.hold_id)
        finally:
            if not isinstance(held, Escrow):
                self.close_escrow(escrow.hold_id, 0)
        if isinstance(held, Escrow):
            return held
        return NO_CREDIT if held.code == "insufficient_credit" else held.code

    def close_escrow(self, hold_id: str, paid_micro: int) -> None:
        self.books.close_purchase(hold_id, paid_micro)
        self._escrow_closed.set()

    def is_late(self, deadline: Deadline | None, tokens: int) -> bool:
        """Return whether an answer that ends now misses the deadline that its seller has signed."""
        return deadline is not None and misses_deadline(deadline.until_us, deadline.tokens, tokens, self._wallet().ledger.now_us())

    async def pay(
        self, held: Escrow, amount_micro: int, tokens: int, delivery: Delivery | None, deadline: Deadline | None = None
    ) -> None:
        """Settle an escrow, also one that has expired meanwhile."""
        wallet, is_late = self._wallet(), self.is_late(deadline, tokens)
        receipt = await wallet.settle(held, amount_micro, tokens, delivery, deadline)
        if receipt.code == "hold_expired" and amount_micro and not is_late:
            receipt = await wallet.pay_expired(held.hold_id, held.payee, amount_micro, tokens)
        if receipt.code == "late" and delivery:
            self.books.turnover.late_fees += held.amount_micro * self._terms.late_fee_per_mille / 1000 / MICRO
        is_paid = receipt.accepted and receipt.code != "late"
        self.close_escrow(held.hold_id, amount_micro if is_paid else 0)

    async def recover_open_escrows(self) -> None:
        """After a crash, pay for the answers that had ended, and release the other escrows."""
        wallet = self._wallet()
        for hold_id, payee, _, held_micro, owed_micro in self._left_over:
            amount_micro = min(owed_micro, held_micro - 1)  # the seller's receipt is lost
            receipt = await wallet.settle_without_receipt(hold_id, amount_micro, 1)
            if receipt.code == "hold_expired" and amount_micro:
                await wallet.pay_expired(hold_id, payee, amount_micro, 1)
            self.close_escrow(hold_id, owed_micro)


def _describe(rates: Rates) -> str:
    fixed = f" plus {rates.fixed:g} per request" if rates.fixed else ""
    return f"{rates.uncached * MILLION:g} credits per million prompt tokens and {rates.output * MILLION:g} for output{fixed}"
