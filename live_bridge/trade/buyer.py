"""A node as a buyer: keeps asks within its owner's limits, holds their maximum in escrow, and pays."""

from collections.abc import Callable
from dataclasses import replace

from live_bridge.api.request import ABOVE_MAX_PRICE, ABOVE_MISS_PRICE, OVER_BUDGET, RequestInfo
from live_bridge.config import TradeSettings
from live_bridge.ledger.wallet import Escrow, Wallet
from live_bridge.peers.framing import Deadline, Delivery
from live_bridge.trade.asks import MILLION, Ask, is_uncapped, owners_rates
from live_bridge.trade.books import Books, Purchase
from live_bridge.trade.counts import Overcounts
from wwwserve.market.market_config import MICRO, MarketConfig
from wwwserve.market.payment import Rates


class Buyer:
    def __init__(self, limits: TradeSettings, terms: MarketConfig, books: Books, wallet: Callable[[], Wallet]) -> None:
        self.limits = limits
        self.books = books
        self.overcounts = Overcounts()
        self._terms = terms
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

    def objection(self, model: str, ask: Ask, *, has_deadline: bool = True) -> str:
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

    def explain(self, objection: str, model: str) -> str:
        """Name a limit, its value and the way out, for a client."""
        budget, limit = self.limits.budget_per_day, self.max_rates(model)
        if objection == OVER_BUDGET and budget is not None:
            left = max(budget - self.books.spent_today_micro() / MICRO, 0.0)
            return (
                f"the longest answer would cost more than the {left:g} credits left of trade.budget_per_day = {budget:g}; "
                "lower max_tokens, raise the budget, or wait until 00:00 UTC"
            )
        if limit:
            prices = f"{limit.uncached * MILLION:g} credits per million prompt tokens and {limit.output * MILLION:g} for output"
            return f"they ask more than trade.max_price, {prices}; /v1/models shows their prices"
        return (
            f"the longest answer would cost more than the market's miss_price of {self._terms.miss_price:g} credits; "
            "lower max_tokens, or set trade.max_price, which replaces that limit"
        )

    async def hold(self, payee: str, amount_micro: int, purpose: str, request: str) -> Escrow | None:
        """Hold credit in escrow, if budget and ledger allow. It counts first, so concurrent requests cannot exceed the budget."""
        wallet = self._wallet()
        purchase = Purchase(wallet.new_hold_id(), payee, self.books.today, amount_micro)
        if not self._can_afford(amount_micro):
            return None
        if not self.books.open_purchase(purchase) and self.limits.budget_per_day is not None:
            return None
        held = None
        try:
            held = await wallet.hold(payee, amount_micro, purpose, request, purchase.hold_id)
        finally:
            if not isinstance(held, Escrow):
                self.books.close_purchase(purchase.hold_id, 0)
        return held if isinstance(held, Escrow) else None

    def is_late(self, deadline: Deadline | None, tokens: int) -> bool:
        """Return whether an answer that ends now misses the deadline that its seller has signed."""
        return deadline is not None and tokens <= deadline.tokens and self._wallet().ledger.now_us() > deadline.until_us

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
        self.books.close_purchase(held.hold_id, amount_micro if is_paid else 0)

    async def settle_left_over(self) -> None:
        """After a crash, pay for the answers that had ended, and release the other escrows."""
        wallet = self._wallet()
        for hold_id, payee, _, held_micro, owed_micro in self._left_over:
            amount_micro = min(owed_micro, held_micro - 1)  # the seller's receipt is lost
            receipt = await wallet.settle_without_receipt(hold_id, amount_micro, 1)
            if receipt.code == "hold_expired" and amount_micro:
                await wallet.pay_expired(hold_id, payee, amount_micro, 1)
            self.books.close_purchase(hold_id, owed_micro)
