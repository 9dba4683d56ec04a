"""The two ways in which a seller is paid for one sale: by escrow, and by voucher."""

from dataclasses import dataclass
from typing import Protocol

from live_bridge.ledger.chain import MICROSECONDS
from live_bridge.ledger.local import Ledger
from live_bridge.trade.books import Books, Trade
from live_bridge.trade.cashier import Cashier
from live_bridge.trade.tabs import Tab

TAB_FULL = "full"
"""A seller's reply in place of a tab: the buyer's running work fills its limit for now."""


class Claim(Protocol):
    @property
    def day(self) -> str:
        """The day for which a statement counts it."""

    def now_us(self) -> int:
        """Return market microseconds on the clock that decides whether the answer is late."""

    def bill(self, trade: Trade, late_fee_micro: int) -> None: ...

    def close(self) -> None: ...


@dataclass
class EscrowClaim:
    ledger: Ledger
    books: Books | None
    hold_id: str
    held_us: int

    @property
    def day(self) -> str:
        return self.ledger.genesis.day(self.held_us)

    def now_us(self) -> int:
        return max(self.ledger.now_us(), self.held_us)  # the former lags by the delay of the network

    def bill(self, trade: Trade, late_fee_micro: int) -> None:
        """The ledger takes the fee when the buyer settles."""
        if self.books:
            self.books.record_sale(self.hold_id, trade.model, trade.usage, trade.amount_micro)

    def close(self) -> None:
        """The buyer ends the escrow."""


@dataclass
class VoucherClaim:
    cashier: Cashier
    tab: Tab
    max_micro: int

    @property
    def day(self) -> str:
        return self.tab.series.day

    def now_us(self) -> int:
        return round(self.cashier.now() * MICROSECONDS)

    def bill(self, trade: Trade, late_fee_micro: int) -> None:
        if trade.amount_micro:
            self.cashier.bill(self.tab, trade)
        if late_fee_micro:
            self.cashier.pay_late_fee(self.tab, late_fee_micro)

    def close(self) -> None:
        self.cashier.end_sale(self.tab, self.max_micro)
