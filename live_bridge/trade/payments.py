"""The two ways in which a buyer pays for one purchase: by escrow, and by voucher."""

import math
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Protocol

from live_bridge.execution.framing import Deadline, Delivery
from live_bridge.execution.job import NO_CREDIT, OVER_BUDGET
from live_bridge.ledger.wallet import LEDGER_AWAY, Escrow, escrow_proof
from live_bridge.trade.books import Trade
from live_bridge.trade.buyer import Buyer
from live_bridge.trade.cashier import Cashier
from live_bridge.trade.claims import TAB_FULL
from live_bridge.trade.tabs import Tab

Spawn = Callable[[Awaitable[object]], None]


class Payment(Protocol):
    @property
    def day(self) -> str:
        """The day for which a statement counts it."""

    def proof(self) -> dict[str, object]:
        """Return what the seller gets with the work, which is being sent."""

    def is_late(self, deadline: Deadline | None, tokens: int) -> bool:
        """Return whether an answer that ends now is late. `deadline` is the one that its seller has signed."""

    def pay(self, trade: Trade, tokens: int, receipt: Delivery | None, deadline: Deadline | None) -> None:
        """Pay for an answer unless it is late, and free the rest."""

    def release(self) -> None:
        """Pay nothing."""


@dataclass
class EscrowPayment:
    buyer: Buyer
    spawn: Spawn
    escrow: Escrow

    @property
    def day(self) -> str:
        return self.buyer.day_of(self.escrow)

    def proof(self) -> dict[str, object]:
        return escrow_proof(self.escrow)

    def is_late(self, deadline: Deadline | None, tokens: int) -> bool:
        return self.buyer.is_late(deadline, tokens)

    def pay(self, trade: Trade, tokens: int, receipt: Delivery | None, deadline: Deadline | None) -> None:
        missed = deadline if self.is_late(deadline, tokens) else None
        owed_micro = 0 if missed else trade.amount_micro
        self.buyer.books.record_debt(self.escrow.hold_id, trade.model, trade.usage, owed_micro, is_verified=trade.is_verified)
        tokens = max(tokens, 1)  # the ledger pays nothing for no token
        self.spawn(self.buyer.pay(self.escrow, trade.amount_micro, tokens, receipt, missed))

    def release(self) -> None:
        self.spawn(self.buyer.pay(self.escrow, 0, 0, None))


@dataclass
class VoucherPayment:
    buyer: Buyer
    cashier: Cashier
    tab: Tab
    reserved_micro: int
    allowed_s: float  # market s from sending the work to its deadline
    _due_s: float = math.inf

    @property
    def day(self) -> str:
        return self.tab.series.day

    def proof(self) -> dict[str, object]:
        self._due_s = self.cashier.now() + self.allowed_s
        return {"tab": self.tab.series.day}

    def is_late(self, deadline: Deadline | None, tokens: int) -> bool:
        return deadline is not None and tokens <= deadline.tokens and self.cashier.now() > self._due_s

    def pay(self, trade: Trade, tokens: int, receipt: Delivery | None, deadline: Deadline | None) -> None:
        if trade.amount_micro and not self.is_late(deadline, tokens):
            self.cashier.pay(self.tab, trade)
        self.release()

    def release(self) -> None:
        self.cashier.release(self.reserved_micro)
        self.buyer.budget_freed.set()


async def secure_payment(
    buyer: Buyer, spawn: Spawn, seller: str, amount_micro: int, request: str, tab_terms: object, allowed_s: float
) -> Payment | str:
    """Set credit aside, without the ledger if the seller has offered a tab. Return the reason if that is impossible."""
    cashier = buyer.cashier
    if cashier and (tab := cashier.open_tab(seller, tab_terms)):
        cashier.refused_s.pop(seller, None)
        if not buyer.can_afford(amount_micro):
            return OVER_BUDGET
        return VoucherPayment(buyer, cashier, tab, amount_micro, allowed_s) if cashier.reserve(amount_micro) else NO_CREDIT
    if cashier and buyer.has_vouchers:
        cashier.refused_s[seller] = cashier.now()
        if cashier.is_ledger_away:
            return TAB_FULL if tab_terms == TAB_FULL else LEDGER_AWAY
        if cashier.own_balances().credit_micro < amount_micro:  # the ledger does not know the uncleared debts
            return NO_CREDIT
    held = await buyer.hold(seller, amount_micro, "work", request)
    return held if isinstance(held, str) else EscrowPayment(buyer, spawn, held)
