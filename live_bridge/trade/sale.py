"""A sold request from reservation to bill: `Sales.reserve`, `Sales.claim`, then `Sale.start` and `Sale.settle`."""

import asyncio
import heapq
import math
import time
from collections.abc import Callable
from enum import Enum, auto
from weakref import WeakSet

from live_bridge.execution.attempt import FAILED_BEFORE_OUTPUT
from live_bridge.execution.fields import NO_LIMIT
from live_bridge.ledger.local import Ledger
from live_bridge.ledger.wallet import verify_escrow
from live_bridge.trade.asks import Ask, Offer
from live_bridge.trade.billing import Outcome, Pace, Progress, bill, misses_deadline, unseen_tokens
from live_bridge.trade.books import Books, Trade
from live_bridge.trade.bounds import Bounds
from live_bridge.trade.cashier import Cashier
from live_bridge.trade.claims import TAB_FULL, Claim, EscrowClaim, VoucherClaim
from live_bridge.trade.standby import FIELD, SPARE_SHARE, Charge, StandbyAccounts, read_micro
from wwwserve.market.market_config import MICRO

HOLD_LEFT_S = 10.0
"""Minimum remaining lifetime (market seconds) of an escrow when the work arrives, so that it does not expire unpaid."""
MAX_ESCROW_AGE_S = 300
"""Wall-clock seconds for which a new escrow can buy work. The buyer chooses its expiry, so that cannot bound a seller's memory."""
MAX_OWED = "max_owed"
"""A seller's refusal until the next settlement: it has reached its trade.max_owed."""
NEVER_US = 10**18 - 1
"""The deadline that a seller signs for work that has none."""


class SaleState(Enum):
    RESERVED = auto()
    HELD = auto()  # the work has arrived with its payment
    RUNNING = auto()
    SETTLED = auto()


class Sale:
    """One execution for one buyer, or a judge's vote."""

    def __init__(
        self, ledger: Ledger, books: Books | None, buyer: str, offer: Offer, purpose: str, ask: Ask, max_fee_base_micro: int
    ) -> None:
        """A pool keeps no books. `purpose` is that of the escrow: work or judge."""
        self.state = SaleState.RESERVED
        self.buyer = buyer
        self.offer = offer
        self.purpose = purpose
        self.ask = ask
        self.hold_id = offer.id  # unless it has an escrow
        self.held_us = 0
        self.claim: Claim | None = None  # free work has none
        self.charge: Charge | None = None
        self.until_us = NEVER_US
        self.starts_engine = False
        self.pace: Pace | None = None  # as stated to the buyer
        self._started_us = 0
        self._ledger = ledger
        self._books = books
        self._max_fee_base_micro = max_fee_base_micro
        self._model = ""
        self._bounds: Bounds | None = None  # once it runs
        self._billed_micro = 0

    @property
    def least_micro(self) -> int:
        return self.charge.least_micro if self.charge else 0

    @property
    def max_micro(self) -> int:
        """What the buyer sets aside."""
        return max(self.ask.max_micro, self.least_micro)

    @property
    def likely_max_micro(self) -> int:
        """The same, but few answers fill the whole context that an ask without `max_tokens` covers."""
        is_unlimited = NO_LIMIT in self.offer.fields
        return max(min(self.ask.max_micro, self._max_fee_base_micro), self.least_micro) if is_unlimited else self.max_micro

    def would_be_underpaid(self, bounds: Bounds) -> bool:
        """Return whether the prompt has more tokens than the ask covers."""
        return bool(self.ask.signature) and self.ask.is_metered and bounds.prompt.tokens > self.ask.max_prompt

    def start(self, model: str, bounds: Bounds, *, starts_engine: bool) -> None:
        """Begin the work, and with it the time until its deadline."""
        assert self.state is SaleState.HELD
        self.state = SaleState.RUNNING
        self.starts_engine = starts_engine
        self._model = model
        self._bounds = bounds
        self._started_us = self._now_us()
        if self.offer.has_deadline:
            self.until_us = self._started_us + round(self.offer.remaining_s * 1e6)

    def unseen_tokens(self) -> int:
        return unseen_tokens(self.pace, self._bounds, (self._now_us() - self._started_us) / 1e6) if self._bounds else 0

    def _now_us(self) -> int:
        return (self.claim or self._ledger).now_us()

    def use_escrow(self, hold_id: str, held_us: int) -> None:
        if self.claim:  # the buyer does not take the tab
            self.claim.close()
        self.hold_id = hold_id
        self.held_us = held_us
        self.claim = EscrowClaim(self._ledger, self._books, hold_id, held_us)

    @property
    def needs_delivery_record(self) -> bool:
        """Whether the ledger must learn when the answer is complete."""
        return isinstance(self.claim, EscrowClaim)

    def _late_fee_micro(self) -> int:
        if isinstance(self.claim, EscrowClaim):
            base_micro = self.max_micro if self.max_micro <= self._max_fee_base_micro else 0
        else:
            base_micro = min(self.ask.max_micro, self._max_fee_base_micro)
        return base_micro * self._ledger.genesis.late_fee_per_mille // 1000

    def settle(self, result: str = FAILED_BEFORE_OUTPUT, progress: Progress | None = None) -> int:
        """Record what the buyer owes, and return the price in micro-credits. Only the first call counts."""
        was_running = self.state is SaleState.RUNNING
        if self.claim and self.state is not SaleState.SETTLED:
            self.claim.close()
        if self.charge:
            self.charge.release()
        self.state = SaleState.SETTLED
        if not (was_running and progress and self._bounds and self._books):
            return self._billed_micro
        due = bill(self.ask, self._bounds, result, progress, starts_engine=self.starts_engine).at_least(self.least_micro)
        is_late = misses_deadline(self.until_us, self.offer.forecast_tokens, progress.output, self._now_us())
        fee_micro = 0
        if not is_late:
            self._billed_micro = due.amount_micro
        elif due.outcome is Outcome.COMPLETE:
            fee_micro = self._late_fee_micro()
            self._books.turnover.late_fees -= fee_micro / MICRO
        if self.claim:
            if self.charge:
                self.charge.book(due, self.claim.day, self._model, is_late=is_late)
            self.claim.bill(Trade(self._model, due.reported, 0 if is_late else due.total_micro), fee_micro)
        if not due.amount_micro and due.outcome is not Outcome.NO_ANSWER:
            self._books.record_free_trade(self._model, self.buyer, due.reported, is_sale=True)
        return self._billed_micro


class UsedEscrows:
    """Escrows that have paid for work here; each is remembered for as long as it could buy work."""

    def __init__(self) -> None:
        self._ids: set[str] = set()
        self._ends: list[tuple[int, str]] = []
        self._forgotten_us = -1  # the latest end of an escrow that is forgotten: the clock may step back

    def add(self, hold_id: str, lapses_us: int, now_us: int) -> bool:
        """Use an escrow as payment; return False if it was used before. Times are market microseconds of the ledger."""
        while self._ends and self._ends[0][0] <= now_us:
            self._forgotten_us, forgotten = heapq.heappop(self._ends)
            self._ids.remove(forgotten)
        if hold_id in self._ids or lapses_us <= self._forgotten_us:
            return False
        self._ids.add(hold_id)
        heapq.heappush(self._ends, (lapses_us, hold_id))
        return True


class Sales:
    """The sales whose work has not arrived."""

    def __init__(self, me: str, ledger: Ledger, on_cancel: Callable[[str], object], cashier: Cashier | None = None) -> None:
        """`on_cancel` is called with the id of a reservation that ends without work."""
        self._me = me
        self._cashier = cashier
        self._ledger = ledger
        self._on_cancel = on_cancel
        self._reserved: dict[str, tuple[Sale, asyncio.TimerHandle]] = {}
        self._used = UsedEscrows()
        self._sales: WeakSet[Sale] = WeakSet()  # also those that run

    def unbilled_micro(self) -> int:
        """Return what reserved and running sales may earn."""
        return sum(sale.likely_max_micro for sale in self._sales if sale.state is not SaleState.SETTLED)

    def reserve(self, sale: Sale, wait_s: float) -> None:
        self._sales.add(sale)
        self._reserved[sale.offer.id] = sale, asyncio.get_running_loop().call_later(wait_s, self.cancel, sale.offer.id)

    def standby_terms(self, sale: Sale, accounts: StandbyAccounts, *, has_fixed_price: bool) -> dict[str, object]:
        """Return the part of an acceptance that names the standby charge. What would not fit the buyer's tab stays due."""
        room_micro = self._cashier.room_micro(sale.buyer) if self._cashier else 0
        max_micro = SPARE_SHARE * room_micro if sale.ask.max_micro <= room_micro else math.inf
        sale.charge = accounts.claim(sale.buyer, 0 if has_fixed_price else max_micro)
        return {FIELD: sale.least_micro} if sale.least_micro else {}

    def payment_terms(self, sale: Sale, pays_by: object) -> dict[str, object]:
        """Return the part of an acceptance that offers a tab, with its latest voucher; empty if the buyer needs an escrow."""
        cashier, max_micro = self._cashier, sale.max_micro
        if not (cashier and max_micro and isinstance(pays_by, list) and "voucher" in pays_by):
            return {}
        if tab := cashier.grant(sale.buyer, max_micro):
            sale.claim = VoucherClaim(cashier, tab, max_micro)
            return {"tab": {"day": tab.series.day, "voucher": tab.voucher}}
        return {"tab": TAB_FULL} if cashier.tabs.awaits_voucher(sale.buyer, time.monotonic()) else {}

    def reserved(self, buyer: str, work_id: str) -> Sale | None:
        sale, _ = self._reserved.get(work_id, (None, None))
        return sale if sale and sale.buyer == buyer else None

    def cancel(self, work_id: str) -> None:
        if work_id in self._reserved:
            self._take(work_id).settle()
            self._on_cancel(work_id)

    def claim(self, sale: Sale, proof: object) -> str:
        """End a reservation with the proof of its payment. If that does not pay for it, cancel it and return the reason."""
        if sale.charge and isinstance(proof, dict):
            sale.charge.least_micro = min(read_micro(proof.pop(FIELD, 0)), sale.least_micro)
        is_free = sale.purpose == "work" and not sale.ask.max_micro
        is_on_tab = isinstance(sale.claim, VoucherClaim) and proof == {"tab": sale.claim.tab.series.day}
        if not (is_free or is_on_tab) and (reason := self._use_escrow(sale, proof)):
            self.cancel(sale.offer.id)
            return reason
        self._take(sale.offer.id).state = SaleState.HELD
        return ""

    def _take(self, work_id: str) -> Sale:
        sale, timer = self._reserved.pop(work_id)
        timer.cancel()
        return sale

    def _use_escrow(self, sale: Sale, proof: object) -> str:
        verified = verify_escrow(proof, self._ledger.genesis, sale.buyer, self._me, sale.purpose)
        if isinstance(verified, str):
            return verified
        hold, held_us = verified
        sale.use_escrow(hold.hold_id, held_us)
        if hold.amount_micro != sale.max_micro:  # a larger escrow would raise the fee for a late answer
            return f"{hold.amount_micro} micro-credits are set aside, the price is {sale.max_micro}"
        lapses_us, now_us = sale.held_us + hold.ttl_us, self._ledger.now_us()
        if lapses_us < now_us + HOLD_LEFT_S * 1e6:
            return f"the hold lapses in {(lapses_us - now_us) / 1e6:g} s, it must last for {HOLD_LEFT_S:g} s"
        usable_until_us = min(lapses_us, sale.held_us + MAX_ESCROW_AGE_S * self._ledger.genesis.speed_micro)
        if usable_until_us <= now_us:
            return f"the hold is older than {MAX_ESCROW_AGE_S} s; make a new one"
        return "" if self._used.add(hold.hold_id, usable_until_us, now_us) else "the hold has paid for other work already"
