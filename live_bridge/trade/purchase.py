"""A bought request from ask to payment: `Order.quote`, then `Purchase.hold`, `Purchase.start` and `Purchase.settle`."""

import math
from collections.abc import Callable, Mapping
from enum import Enum, auto
from typing import Any, Protocol

from live_bridge.execution.attempt import CANCELLED, FAILED_BEFORE_OUTPUT, SUCCESS
from live_bridge.execution.framing import MOST_TOKENS, TOLERANCE, Deadline, Delivery, billable_tokens
from live_bridge.execution.job import NO_CREDIT, OVER_BUDGET
from live_bridge.execution.request import BYTES_PER_TOKEN, RequestInfo
from live_bridge.ledger.wallet import LEDGER_AWAY, Escrow
from live_bridge.trade.asks import Ask, Coverage, Usage, token_price
from live_bridge.trade.billing import Bill, Outcome, Pace, Progress, bill, read_pace, unseen_tokens
from live_bridge.trade.books import Trade
from live_bridge.trade.bounds import Bounds
from live_bridge.trade.buyer import Buyer
from live_bridge.trade.counts import TokenMeter
from live_bridge.trade.payments import EscrowPayment, Payment, Spawn, secure_payment
from live_bridge.trade.standby import FIELD, Charge, read_micro
from wwwserve.market.market_config import MICRO


class PurchaseState(Enum):
    QUOTED = auto()
    HELD = auto()  # the seller has accepted, and the ask's maximum is set aside
    RUNNING = auto()
    SETTLED = auto()


class SellersAnswer(Protocol):
    """What has arrived from the seller so far; see peers/delegation_client.py."""

    deadline: Deadline | None
    delivery: Delivery | None
    claimed: int | None  # output tokens by its receipt or error
    meter: TokenMeter | None  # if the bill depends on the tokens

    def progress(self) -> Progress: ...


class Purchase:
    """One execution by one seller."""

    def __init__(self, buyer: Buyer, spawn: Spawn, seller: str, model: str, ask: Ask, bounds: Bounds) -> None:
        self.state = PurchaseState.QUOTED
        self.seller = seller
        self.model = model
        self.ask = ask
        self.bounds = bounds
        self.rejection = ""  # the limit that forbids the ask
        self.starts_engine = False
        self._payment: Payment | None = None  # free work has none
        self._tab_terms: object = None
        self._pace: Pace | None = None
        self._allowed_s = math.inf
        self.lacks_ledger = False  # it needs an escrow, and the ledger does not answer
        self.is_disputed = False
        self._buyer = buyer
        self._spawn = spawn
        self._answer: SellersAnswer | None = None  # while it runs
        self._owed_micro = 0  # for the price
        self._claimed_micro = 0  # by the seller, as its standby charge
        self._charge: Charge | None = None

    @property
    def escrow(self) -> Escrow | None:
        """The seller signs its deadline and receipt for this, if there is one. Duels need it, too."""
        return self._payment.escrow if isinstance(self._payment, EscrowPayment) else None

    def accepted(self, offer: Mapping[str, Any], reply: Mapping[str, object]) -> None:
        """Note the terms on which the seller has accepted the work."""
        self.starts_engine = reply.get("starts") is True
        self._tab_terms = reply.get("tab")
        self._pace = read_pace(reply.get("pace"))
        self._claimed_micro = read_micro(reply.get(FIELD))
        if offer.get("has_deadline", True):
            self._allowed_s = offer["remaining_s"]

    @property
    def _least_micro(self) -> int:
        return self._charge.least_micro if self._charge else 0

    def proof(self) -> dict[str, object]:
        proof = self._payment.proof() if self._payment else {}
        return proof | {FIELD: self._least_micro} if self._least_micro else proof

    def _is_late(self, answer: SellersAnswer, tokens: int) -> bool:
        return self._payment is not None and self._payment.is_late(answer.deadline, tokens)

    async def hold(self, request: str) -> bool:
        """Set the ask's maximum aside, or the standby charge if that is more; return whether the work may be sent."""
        if self.state is PurchaseState.QUOTED and self.ask.max_micro:
            self._charge = self._buyer.agree_to_standby(self.seller, self._claimed_micro)
            max_micro = max(self.ask.max_micro, self._least_micro)
            held = await secure_payment(self._buyer, self._spawn, self.seller, max_micro, request, self._tab_terms, self._allowed_s)
            if isinstance(held, str):
                self.rejection = held if held in (OVER_BUDGET, NO_CREDIT) else ""
                self.lacks_ledger = held == LEDGER_AWAY
                return False
            self._payment = held
        if self.state is PurchaseState.SETTLED:  # the request has ended meanwhile
            self._release()
            return False
        self.state = PurchaseState.HELD
        return True

    def start(self, answer: SellersAnswer) -> None:
        assert self.state is PurchaseState.HELD
        self.state = PurchaseState.RUNNING
        self._answer = answer

    def unseen_tokens(self, result: str, elapsed_s: float) -> int:
        return unseen_tokens(self._pace, self.bounds, elapsed_s) if result == CANCELLED else 0

    def cost_micro(self, *, with_standby: bool = False) -> int:
        """Return what is owed; for a running purchase, what would be if its answer were complete now."""
        if self._answer is None:
            return self._owed_micro
        due, tokens = self._bill(self._answer, SUCCESS)
        if self._is_late(self._answer, tokens):
            return 0
        return due.total_micro if with_standby else due.amount_micro

    def settle(self, result: str = FAILED_BEFORE_OUTPUT, *, is_in_duel: bool = False) -> None:
        """Record the bill, pay it in the background, and release the rest. Only the first call counts."""
        if self.state is PurchaseState.SETTLED:
            return
        self.state = PurchaseState.SETTLED
        answer = self._answer
        self._answer = None
        if self._charge:
            self._charge.release()
        if answer is None or not (answer.deadline or self.starts_engine):  # the seller has not confirmed the work
            self._release()
            return
        due, tokens = self._bill(answer, result)
        if due.outcome is Outcome.NO_ANSWER:
            self._release()
            return
        buyer = self._buyer
        amount_micro = self.ask.max_micro if is_in_duel else due.total_micro  # as the ledger requires of a duel
        is_late = self._is_late(answer, tokens)
        self._owed_micro = 0 if is_late else amount_micro - due.standby_micro
        if not amount_micro and buyer.has_statement:
            buyer.books.record_free_trade(self.model, self.seller, due.reported, is_sale=False)
        if self._payment:
            is_verified = answer.meter is None or self._review_counts(answer.meter, due.usage)
            receipt = answer.delivery if due.outcome is Outcome.COMPLETE else None
            if self._charge:
                self._charge.book(due, self._payment.day, self.model, is_late=is_late)
            self._payment.pay(Trade(self.model, due.reported, amount_micro, is_verified), tokens, receipt, answer.deadline)

    def _release(self) -> None:
        if self._payment:
            self._payment.release()

    def _bill(self, answer: SellersAnswer, result: str) -> tuple[Bill, int]:
        """Return the bill and the output tokens for the ledger, and note whether the seller claims more."""
        progress, meter = answer.progress(), answer.meter
        if result == CANCELLED and progress.is_complete and answer.delivery:
            result = SUCCESS
        claimed = progress.output if answer.claimed is None else answer.claimed
        tokens, self.is_disputed = billable_tokens(claimed, progress.output)
        progress = progress._replace(output=min(progress.output, claimed))
        bounds = self.bounds._replace(prompt=meter.prompt) if meter else self.bounds
        due = bill(self.ask, bounds, result, progress, starts_engine=self.starts_engine, answer=meter.answer if meter else None)
        if meter and (due.usage.prompt < progress.prompt or due.usage.output + TOLERANCE < tokens):
            self.is_disputed = True
            tokens = due.usage.output
        return due.at_least(self._least_micro), tokens

    def _review_counts(self, meter: TokenMeter, usage: Usage) -> bool:
        """Compare the billed tokens with those of other sellers; return whether a tokenizer confirms them, and warn if not."""
        ask, bounds = self.ask, self.bounds
        prompt = bounds.prompt.tokens
        by_size = token_price(ask.rates, Usage(prompt, min(ask.cached_tokens, prompt), round(meter.text_bytes / BYTES_PER_TOKEN)))
        if ask.signature and usage.output and by_size and not (bounds.has_unseen_prompt or bounds.has_unseen_output):
            self._buyer.overcounts.record(self.model, self.seller, token_price(ask.rates, usage) / by_size)
        is_verified = usage.prompt <= meter.prompt.verified and usage.output <= meter.answer.verified
        if not is_verified:
            self._buyer.warn_once(f"trade: pays for {self.model!r} by token counts that it cannot verify; {meter.advice}")
        if self.is_disputed:
            self._buyer.warn_once(f"trade: peer {self.seller[:8]} reports too many tokens; this node pays by its own count")
        return is_verified


class Order:
    """The purchases for one request: several sellers may quote it, and one may take over from another that fails."""

    def __init__(self, buyer: Buyer, spawn: Spawn, facts: RequestInfo, bounds: Bounds, earlier_micro: int = 0) -> None:
        """`earlier_micro` is owed for executions that have ended."""
        self.facts = facts
        self.purchases: dict[str, Purchase] = {}  # the latest one from each seller
        self._bounds = bounds
        self._buyer = buyer
        self._spawn = spawn
        self._earlier_micro = earlier_micro

    def coverage(self) -> Coverage:
        is_per_token = bool(self._buyer.max_rates(self.facts.model))
        return Coverage(is_per_token, self._bounds.prompt.limit, min(self.facts.choices, MOST_TOKENS))

    def quote(self, seller: str, model: str, ask: Ask) -> Purchase:
        """Begin a purchase, and check its ask against the owner's limits. It replaces an earlier one from the same seller."""
        if earlier := self.purchases.get(seller):
            earlier.settle()
            self._earlier_micro += earlier.cost_micro()
        purchase = self.purchases[seller] = Purchase(self._buyer, self._spawn, seller, model, ask, self._bounds)
        longest = Usage(self._bounds.prompt.limit, 0, MOST_TOKENS if self._bounds.is_unlimited else self._bounds.max_tokens)
        purchase.rejection = self._buyer.rejection_reason(self.facts.model, ask, longest)
        return purchase

    def quoted(self, seller: str) -> Purchase | None:
        """Return the purchase whose ask is unused and within the owner's limits."""
        purchase = self.purchases.get(seller)
        return purchase if purchase and purchase.state is PurchaseState.QUOTED and not purchase.rejection else None

    def best_rejected(self, replies: Mapping[str, str]) -> Purchase | None:
        """Return the lowest ask whose rejection is its seller's latest reply. One that only the budget forbids goes first."""
        rejected = [one for one in self.purchases.values() if one.rejection == replies.get(one.seller)]
        return min(rejected, key=lambda one: (one.rejection != OVER_BUDGET, one.ask.max_micro), default=None)

    def close(self) -> None:
        """Release the escrows of work that was not sent."""
        for purchase in self.purchases.values():
            if purchase.state is not PurchaseState.RUNNING:
                purchase.settle()

    @property
    def billed_micro(self) -> int:
        """The price, which the scheduler goes by."""
        return self._earlier_micro + sum(purchase.cost_micro() for purchase in self.purchases.values())

    def _cost(self) -> float:
        return (self._earlier_micro + sum(one.cost_micro(with_standby=True) for one in self.purchases.values())) / MICRO

    @property
    def cost(self) -> Callable[[], float] | None:
        is_priced = any(one.state is PurchaseState.RUNNING and one.ask.signature for one in self.purchases.values())
        return self._cost if is_priced else None
