"""A node as a buyer: keeps asks within its owner's limits, holds their maximum in escrow, and pays."""

import asyncio
import logging
import math
from collections.abc import Callable
from dataclasses import replace
from functools import cached_property
from pathlib import Path

from live_bridge.config import TradeSettings, is_pool
from live_bridge.execution.framing import Deadline, Delivery
from live_bridge.execution.job import ABOVE_MAX_PRICE, ABOVE_MISS_PRICE, NO_CREDIT, OVER_BUDGET
from live_bridge.execution.request import RequestInfo
from live_bridge.ledger.transactions import Settle
from live_bridge.ledger.wallet import LEDGER_AWAY, Escrow, Wallet
from live_bridge.trade.asks import MILLION, Ask, Usage, can_exceed, default_limit, owners_rates
from live_bridge.trade.billing import max_fee_base_micro, misses_deadline
from live_bridge.trade.books import Books, OpenEscrow
from live_bridge.trade.cashier import Cashier
from live_bridge.trade.counts import Overcounts
from live_bridge.trade.settler import Settler
from live_bridge.trade.standby import Charge, StandbyAccounts
from wwwserve.market.market_config import MICRO, MarketConfig
from wwwserve.market.payment import Rates

_LOG = logging.getLogger(__name__)
_MAX_WARNINGS = 1000


class Buyer:
    def __init__(self, limits: TradeSettings, terms: MarketConfig, books: Books, wallet: Callable[[], Wallet]) -> None:
        self.limits = limits
        self.books = books
        self.overcounts = Overcounts()
        self.has_statement = not is_pool(terms)
        self._terms = terms
        self._warnings: set[str] = set()
        self.budget_freed = asyncio.Event()
        self._wallet = wallet
        self._left_over = books.unsettled()  # by an earlier run
        self.cashier: Cashier | None = None  # in an invite-only network
        self.standby: StandbyAccounts | None = None  # under that term

    def open_books(self, data_dir: Path) -> None:
        """See Books.attach. No purchase may have begun."""
        self.books.attach(data_dir)
        self._left_over = self.books.unsettled()
        if self.standby:
            self.standby.load()

    @cached_property
    def settler(self) -> Settler:
        return Settler(self.books, self._wallet())

    @property
    def has_vouchers(self) -> bool:
        return self.cashier is not None and self.cashier.is_enabled()

    def ways_to_pay(self) -> dict[str, object]:
        """Return the part of an offer that says how this node can pay; by default, only by escrow."""
        if self.cashier is None or not self.has_vouchers:
            return {}
        return {"pays_by": ["voucher"] if self.cashier.is_ledger_away else ["voucher", "escrow"]}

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

    def rejection_reason(self, model: str, ask: Ask, longest: Usage) -> str:
        """Return the limit that forbids an ask; empty if none does. `longest` has the most tokens that a bill can count."""
        if limit := self.max_rates(model):
            if can_exceed(ask, limit._replace(cached=limit.uncached), longest):
                return ABOVE_MAX_PRICE
        elif self._terms.payment and can_exceed(ask, default_limit(self._terms.miss_price), longest):
            return ABOVE_MISS_PRICE
        return "" if self.can_afford(ask.max_micro) else OVER_BUDGET

    def can_afford(self, amount_micro: int) -> bool:
        budget = self.limits.budget_per_day
        fits = budget is None or not amount_micro or self.books.spent_today_micro() + amount_micro <= round(budget * MICRO)
        if self.cashier and not fits:
            self.cashier.refused_s[""] = self.cashier.now()
        return fits

    def _budget_left_micro(self) -> float:
        """Return what today's payments have left of the budget, whatever open escrows hold."""
        if self.limits.budget_per_day is None:
            return float("inf")
        return max(round(self.limits.budget_per_day * MICRO) - self.books.spent_today_micro() + self.books.held_today_micro(), 0)

    def agree_to_standby(self, host: str, claimed_micro: int) -> Charge | None:
        """What does not fit the budget stays due, so that the charge gets no request refused."""
        if self.standby is None:
            return None
        budget = self.limits.budget_per_day
        max_micro = math.inf if budget is None else round(budget * MICRO) - self.books.spent_today_micro()
        return self.standby.agree(host, claimed_micro, max_micro)

    def fits_budget_later(self, ask: Ask) -> bool:
        """Return whether at most open escrows keep an ask from fitting the budget."""
        return ask.max_micro <= self._budget_left_micro()

    async def wait_for_budget(self, ask: Ask) -> None:
        """Wait while open escrows keep an ask from fitting."""
        while self.fits_budget_later(ask) and not self.can_afford(ask.max_micro):
            self.budget_freed.clear()
            await self.budget_freed.wait()

    def explain(self, reason: str, model: str, ask: Ask) -> str:
        """Name an ask, the limit that it exceeds and the way out, for a client."""
        budget, limit = self.limits.budget_per_day, self.max_rates(model)
        asked = f"the best ask is {_describe(ask.rates)}, up to {ask.max_micro / MICRO:g} credits for the longest answer"
        if reason == NO_CREDIT:
            return f"{asked}: more than this node's credit; {'set or lower max_tokens, or ' if ask.is_metered else ''}add credit"
        if reason == OVER_BUDGET and budget is not None:
            left = f"the {self._budget_left_micro() / MICRO:g} credits left of trade.budget_per_day = {budget:g}"
            if self.fits_budget_later(ask):
                return f"{asked}, while running requests hold {self.books.held_today_micro() / MICRO:g} of {left}"
            tomorrow = ", or wait until 00:00 UTC" if ask.max_micro <= budget * MICRO else ""
            can_shorten = ask.is_metered and self._budget_left_micro() > ask.rates.fixed * MICRO
            return f"{asked}: more than {left}; raise the budget{', set or lower max_tokens' if can_shorten else ''}{tomorrow}"
        if limit:
            return f"{asked}: more than trade.max_price, {_describe(limit)}; raise it, unless a seller lowers its ask"
        return (
            f"{asked}: more than the default limit, {_describe(default_limit(self._terms.miss_price))}; "
            "set trade.max_price, which replaces that limit, or shorten the prompt and set or lower max_tokens"
        )

    def warn_once(self, text: str) -> None:
        if text not in self._warnings and len(self._warnings) < _MAX_WARNINGS:
            self._warnings.add(text)
            _LOG.warning("%s", text)

    def day_of(self, held: Escrow) -> str:
        return self._wallet().ledger.genesis.day(held.receipt.at_us)

    async def hold(self, payee: str, amount_micro: int, purpose: str, request: str) -> Escrow | str:
        """Hold credit in escrow, or return why not. It counts first, so concurrent requests cannot exceed the budget."""
        wallet = self._wallet()
        escrow = OpenEscrow(wallet.new_hold_id(), payee, self.books.today, amount_micro)
        if not self.can_afford(amount_micro):
            return OVER_BUDGET
        if not self.books.open_purchase(escrow) and self.limits.budget_per_day is not None:
            self.close_escrow(escrow.hold_id, 0)
            return "books_unwritable"
        held = None
        is_sent = not wallet.is_stalled
        try:
            budget = self.limits.budget_per_day
            if budget is not None and amount_micro:
                if not await self.settler.recount_spending():
                    return LEDGER_AWAY
                if self.books.spent_today_micro() > round(budget * MICRO):
                    return OVER_BUDGET
            held = await wallet.hold(payee, amount_micro, purpose, request, escrow.hold_id)
        finally:
            if not isinstance(held, Escrow):
                self.close_escrow(escrow.hold_id, 0)
        if isinstance(held, Escrow):
            return held
        if held.code == LEDGER_AWAY and is_sent:  # the ledger may still create it, also after this process has ended
            self.settler.enqueue(payee, Settle(escrow.hold_id, 0, 0, None))
        return NO_CREDIT if held.code == "insufficient_credit" else held.code

    def close_escrow(self, hold_id: str, paid_micro: int) -> None:
        self.books.close_purchase(hold_id, paid_micro)
        self.budget_freed.set()

    def is_late(self, deadline: Deadline | None, tokens: int) -> bool:
        """Return whether an answer that ends now misses the deadline that its seller has signed."""
        return deadline is not None and misses_deadline(deadline.until_us, deadline.tokens, tokens, self._wallet().ledger.now_us())

    async def pay(
        self, held: Escrow, amount_micro: int, tokens: int, delivery: Delivery | None, deadline: Deadline | None = None
    ) -> None:
        """Settle an escrow, also an expired or lost one. The ledger gets only a missed deadline: it may be away until after it."""
        missed = deadline if self.is_late(deadline, tokens) else None
        if missed and held.amount_micro > max_fee_base_micro(self._terms):  # without the receipt, the ledger takes no fee
            amount_micro, delivery = 0, None
        owed_micro, is_late = await self.settler.settle(held.payee, Settle(held.hold_id, amount_micro, tokens, delivery, missed))
        if is_late and delivery:
            self.books.turnover.late_fees += held.amount_micro * self._terms.late_fee_per_mille / 1000 / MICRO
        self.close_escrow(held.hold_id, owed_micro)

    async def recover_open_escrows(self) -> None:
        """After a crash, pay for the answers that had ended, and release the other escrows."""
        for hold_id, payee, _, held_micro, owed_micro in self._left_over:
            without_receipt = Settle(hold_id, min(owed_micro, held_micro - 1), 1, None)
            paid_micro, _ = await self.settler.settle(payee, self.books.settlement(hold_id) or without_receipt)
            self.close_escrow(hold_id, paid_micro)
        if self.limits.budget_per_day is not None:
            await self.settler.recount_spending()


def _describe(rates: Rates) -> str:
    fixed = f" plus {rates.fixed:g} per request" if round(rates.fixed * MICRO) else ""
    return f"{rates.uncached * MILLION:g} credits per million prompt tokens and {rates.output * MILLION:g} for output{fixed}"
