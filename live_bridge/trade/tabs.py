"""The rules of paying by voucher: what members owe each other, what a seller risks, and when a voucher is cleared.

This module does no I/O. Times are wall-clock seconds on any monotonic clock.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace

from live_bridge.identity import Identity
from live_bridge.ledger.transactions import LedgerDomain, TransactionError, check_voucher
from live_bridge.ledger.vouchers import WORK, Series, Voucher

LINE_SHARE = 0.2
"""Of a buyer's line: the default of trade.max_uncleared."""
UNSIGNED_SHARE = 0.1
"""Of that limit: finished work for which the buyer has not signed. It is forgiven within HOUR_S."""
HOUR_S = 3600.0
IDLE_S, PAYER_IDLE_S = 2.0, 6.0
"""After so long without a change, the payee clears a voucher, or else the payer."""


@dataclass
class Allowance:
    """Permits `burst` ledger entries at once, and then one in each `interval_s`."""

    burst: int = 10
    interval_s: float = 60.0
    _full_s: float = -math.inf

    def take(self, now_s: float) -> bool:
        full_s = max(self._full_s, now_s)
        if full_s - now_s > (self.burst - 1) * self.interval_s:
            return False
        self._full_s = full_s + self.interval_s
        return True


@dataclass
class Tab:
    """This node's record of one series of vouchers."""

    series: Series
    voucher: Voucher | None = None  # the highest; an own one has no signature until it is sent
    billed_micro: int = 0  # by this node, if it is the seller
    presented_micro: int = 0  # the highest total that the ledger has seen
    paid_micro: int = 0  # by the ledger
    changed_s: float = -math.inf
    uncleared_since_s: float = -math.inf

    @property
    def total_micro(self) -> int:
        return self.voucher.total_micro if self.voucher else 0

    @property
    def uncleared_micro(self) -> int:
        return max(self.total_micro - self.paid_micro, 0)


class Tabs:
    """All tabs of one member."""

    def __init__(
        self,
        identity: Identity,
        domain: LedgerDomain,
        stored: Iterable[Tab] = (),
        load: Callable[[str], Iterable[Tab]] = lambda _: (),
    ) -> None:
        """`load` returns the stored tabs from a day on: under a wrong clock, current ones seem too old to keep in memory."""
        self._load = load
        self._identity = identity
        self._domain = domain
        self.all = {tab.series: tab for tab in stored}
        self.uncleared = {series: tab for series, tab in self.all.items() if tab.uncleared_micro}
        self.running_micro: Counter[str] = Counter()
        """By buyer: the most that its accepted work can cost."""
        self._unsigned: dict[str, tuple[float, float]] = {}  # by buyer: micro-credits, and when that was
        self._prepaid_micro: defaultdict[str, float] = defaultdict(float)  # by buyer: signed for work that still runs here
        self._allowances: defaultdict[tuple[str, str], Allowance] = defaultdict(Allowance)

    def _find(self, series: Series) -> Tab:
        return self.all.get(series) or next((tab for tab in self._load(series.day) if tab.series == series), Tab(series))

    def tab(self, series: Series) -> Tab:
        return self.all.setdefault(series, self._find(series))

    def owe(self, tab: Tab, amount_micro: int, now_s: float) -> None:
        """Add one request to what this node owes."""
        former = tab.voucher or Voucher(self._identity.public.hex(), *tab.series[1:], 0, 0, "")
        self._raise(
            tab, replace(former, total_micro=former.total_micro + amount_micro, requests=former.requests + 1, signature=""), now_s
        )

    def signed(self, tab: Tab) -> Voucher:
        assert tab.voucher
        if not tab.voucher.signature:
            tab.voucher = tab.voucher.signed_by(self._identity, self._domain)
        return tab.voucher

    def adopt(self, voucher: Voucher, now_s: float) -> int:
        """Take a voucher from its payer, or an own one that this node has lost; return by how much the total rises.

        errors   TransactionError, and nothing has changed
        """
        series = voucher.series
        if (series.payer == self._identity.id) == (series.payee == self._identity.id):
            raise TransactionError("not_a_party", "voucher: must be between this node and another")
        increase_micro = voucher.total_micro - self._find(series).total_micro
        if increase_micro <= 0:
            return 0
        check_voucher(voucher, self._domain)
        self._raise(self.tab(series), voucher, now_s)
        if series.purpose == WORK and series.payee == self._identity.id:
            self._count_as_signed(series.payer, increase_micro)
        return increase_micro

    def _raise(self, tab: Tab, voucher: Voucher, now_s: float) -> None:
        if not tab.uncleared_micro:
            tab.uncleared_since_s = now_s
        tab.voucher = voucher
        tab.changed_s = now_s
        self.record_clearing(tab, tab.presented_micro, tab.paid_micro)

    # -- a seller's risk

    def bill(self, tab: Tab, amount_micro: int, limit_micro: int, now_s: float) -> None:
        buyer = tab.series.payer
        tab.billed_micro += amount_micro
        prepaid_micro = min(self._prepaid_micro[buyer], amount_micro)
        self._prepaid_micro[buyer] -= prepaid_micro
        self._unsigned[buyer] = self.unsigned_micro(buyer, limit_micro, now_s) + amount_micro - prepaid_micro, now_s

    def _count_as_signed(self, buyer: str, amount_micro: int) -> None:
        """If a client hangs up, the voucher can arrive before the work has ended and is billed."""
        unsigned_micro, since_s = self._unsigned.get(buyer, (0.0, 0.0))
        if unsigned_micro:
            self._unsigned[buyer] = max(unsigned_micro - amount_micro, 0.0), since_s
        surplus_micro = max(amount_micro - unsigned_micro, 0.0)
        self._prepaid_micro[buyer] = min(self._prepaid_micro[buyer] + surplus_micro, self.running_micro[buyer])

    def unsigned_micro(self, buyer: str, limit_micro: int, now_s: float) -> float:
        unsigned_micro, since_s = self._unsigned.get(buyer, (0.0, now_s))
        return max(unsigned_micro - UNSIGNED_SHARE * limit_micro * (now_s - since_s) / HOUR_S, 0.0)

    def has_reached_unsigned_limit(self, limit_micro: Callable[[str], int], now_s: float) -> bool:
        """Return whether any buyer has."""
        return any(self.unsigned_micro(one, limit_micro(one), now_s) > UNSIGNED_SHARE * limit_micro(one) for one in self._unsigned)

    def awaits_voucher(self, buyer: str, now_s: float) -> bool:
        """Return whether a buyer has work that runs or has just ended, so that it may have more room soon."""
        return self.running_micro[buyer] > 0 or now_s - self._unsigned.get(buyer, (0.0, -math.inf))[1] < IDLE_S

    def room_micro(self, buyer: str, limit_micro: int, now_s: float) -> int:
        """Return what a buyer's running work may cost in total."""
        unsigned_micro = self.unsigned_micro(buyer, limit_micro, now_s)
        if unsigned_micro >= UNSIGNED_SHARE * limit_micro:
            return 0
        owed_micro = sum(tab.uncleared_micro for one, tab in self.uncleared.items() if one.payer == buyer and one.purpose == WORK)
        return max(limit_micro - owed_micro - math.ceil(unsigned_micro), 0)

    # -- clearing

    def take_turn(self, tab: Tab, limit_micro: int, now_s: float, *, payer_has_funds: bool) -> bool:
        """Return whether to hand an uncleared voucher to the ledger now."""
        new_micro = tab.total_micro - tab.presented_micro
        if new_micro <= 0 and not payer_has_funds:
            return False
        is_payee = tab.series.payee == self._identity.id
        is_urgent = is_payee and 0 < limit_micro <= 2 * new_micro
        is_idle = now_s - tab.changed_s >= (IDLE_S if is_payee else PAYER_IDLE_S)
        if is_urgent or now_s - tab.uncleared_since_s >= HOUR_S or (is_idle and self._allowances[tab.series[:2]].take(now_s)):
            tab.uncleared_since_s = now_s
            return True
        return False

    def record_clearing(self, tab: Tab, presented_micro: int, paid_micro: int) -> None:
        """Take the ledger's figures. After a takeover or a restore they may be lower, and the voucher is then due at once."""
        if paid_micro < tab.paid_micro:
            tab.uncleared_since_s = -math.inf
        tab.presented_micro = presented_micro
        tab.paid_micro = paid_micro
        if tab.series.purpose == WORK and tab.series.payee == self._identity.id:  # lost bills must not hide later unsigned work
            tab.billed_micro = max(tab.billed_micro, paid_micro - self.running_micro[tab.series.payer])
        if tab.uncleared_micro:
            self.uncleared[tab.series] = tab
        else:
            self.uncleared.pop(tab.series, None)
