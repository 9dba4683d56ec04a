"""A node's accounts of the standby charge (wwwserve/market/standby.py), as a guest and as a host.

A host names its figure when it accepts work, and the guest sends with the work how much of that it agrees to. Each side stores its
account together with the payment. The guest's account alone limits what it pays, so no crash of a host has a charge paid twice.
"""

from collections import Counter, defaultdict
from collections.abc import Callable
from typing import NamedTuple

from live_bridge.scheduler.runner import SchedulerRunner
from live_bridge.trade.asks import MAX_NUMBER, StandbyFacts
from live_bridge.trade.billing import Bill
from live_bridge.trade.books import Books
from wwwserve.market import standby
from wwwserve.market.action import TIERS
from wwwserve.market.jit import allocate_records
from wwwserve.market.market_config import MICRO
from wwwserve.market.membership import Member

FIELD = "standby_micro"
"""Of a host's acceptance, and of the proof of payment that comes with the work."""
SPARE_SHARE = 0.5
"""Of the guest's free credit, and of the room on its tab: the most that one charge holds, so that other requests still fit."""
_MAX_SPAN_S = 4 * standby.INTERVAL_S
"""A node that was frozen for longer does not know who ran meanwhile."""


class _Side(NamedTuple):
    """Of one account."""

    member: str  # the node's own id stands for all hosts together
    is_sale: bool

    @property
    def field(self) -> str:
        return "receivable" if self.is_sale else "payable"


def _new_account() -> standby.Account:
    account: standby.Account = allocate_records(standby.STANDBY_ACCOUNT, 1)[0]
    return account


def _rate(former: int, tokens: int, span_s: float) -> float:
    """A count that has fallen has begun again with its node."""
    return (tokens - former if tokens >= former else tokens) / span_s


def read_micro(value: object) -> int:
    """Parse a peer's FIELD; 0 if it is absent or malformed."""
    return value if type(value) is int and 0 <= value <= MAX_NUMBER else 0


class StandbyAccounts:
    def __init__(self, runner: SchedulerRunner, books: Books, facts_of: Callable[[str], StandbyFacts | None]) -> None:
        self._runner = runner
        self._facts_of = facts_of
        self._facts: dict[str, StandbyFacts] = {}  # by member, at the last update
        self._outsiders = _new_account()
        self.books = books
        self._accounts: defaultdict[str, standby.Account] = defaultdict(_new_account)
        self.held_micro: Counter[_Side] = Counter()  # by running requests
        self._accrued_s: float | None = None
        self.pays_own_rent = False  # an engine runs, whatever the scheduler wants: its stop may have failed

    def load(self) -> None:
        """Continue with the stored accounts, once the books are open."""
        for side, due in self.books.standby_accounts().items():
            self.set_due(_Side(*side), due)

    def due(self, side: _Side) -> float:
        return float(getattr(self._accounts[side.member], side.field))

    def set_due(self, side: _Side, due: float) -> None:
        setattr(self._accounts[side.member], side.field, due)

    def _dues(self) -> dict[_Side, float]:
        sides = (_Side(member, is_sale) for member in self._accounts for is_sale in (False, True))
        return {side: self.due(side) for side in sides}

    async def accrue(self) -> None:
        """Add the time since the last call. Only a peer with an account in the ledger gets one here."""
        view, now = self._runner.view, self._runner.clock.now()
        span_s = 0.0 if self._accrued_s is None else min(now - self._accrued_s, _MAX_SPAN_S)
        self._accrued_s = now
        before = self._dues()
        if view.has_standby_charge() and span_s:
            accounts = [self._accounts[one] if view.is_member(one) else _new_account() for one in view.member_ids()]
            view.accrue_standby(self._rows(span_s), [*accounts, self._outsiders], span_s)
        changed = [(*side, due) for side, due in self._dues().items() if due != before.get(side, 0.0)]
        if changed and not self.books.is_failing:
            self.books.stage_standby(changed)
            self.books.flush()

    def _rows(self, span_s: float) -> list[Member]:
        """Return the members' rows with the rent that is needed and the tokens that were made, and last that of all outsiders.

        The scheduler's rows serve the reserve: they have the rent of all engines, and a forecast that includes sold work.
        """
        view, earlier = self._runner.view, self._facts
        self._facts = {member: facts for member in view.member_ids() if (facts := self._facts_of(member))}
        rows, outsiders = [], view.row_of_outsiders()
        for index, member in enumerate(view.member_ids()):
            rows.append(row := view.gossip_row(index))
            if facts := self._facts.get(member):
                former = earlier.get(member, facts)
                row.demand_tps = [_rate(former.own_tokens, facts.own_tokens, span_s), *[0.0] * (TIERS - 1)]
                row.rent = row.rent if row.withdrawn else facts.needed_rent
                if view.is_member(member) and view.shares_rent_with(member):
                    outsiders.demand_tps[0] += _rate(former.sold_tokens, facts.sold_tokens, span_s)
        if self.pays_own_rent:  # it is no guest
            rows[0].withdrawn = 0
        return [*rows, outsiders]

    def _free(self, side: _Side) -> float:
        return self.due(side) - self.held_micro[side] / MICRO

    def claim(self, guest: str, max_micro: float) -> Charge | None:
        """Begin a sale; None if the buyer has no part in the charge."""
        view = self._runner.view
        if not (view.is_member(guest) and view.shares_rent_with(guest)):  # keys are free, and an account here lasts
            return None
        side = _Side(guest, is_sale=True)
        return Charge(self, [side], min(self._free(side) * MICRO, max_micro))

    def agree(self, host: str, claimed_micro: int, max_micro: float) -> Charge | None:
        """Begin a purchase, likewise."""
        if not self._runner.view.shares_rent_with(host):
            return None
        sides = [_Side(host, is_sale=False), _Side(self._runner.config.me, is_sale=False)]
        least = standby.agreed(claimed_micro / MICRO, self._free(sides[0]), self._free(sides[1]))
        return Charge(self, sides, min(round(least * MICRO), max_micro, SPARE_SHARE * self._runner.view.balance().free_micro))

    def report(self) -> dict[str, dict[str, float]]:
        """Return the credits that are due by member, for GET /status."""
        report: dict[str, dict[str, float]] = {"payable": {}, "receivable": {}}
        for side, due in self._dues().items():
            if due > 0.0 and side.member != self._runner.config.me:
                report[side.field][side.member] = round(due, 6)
        return report


class Charge:
    """What one running request may pay of its accounts. No other request can claim that until `release`."""

    def __init__(self, accounts: StandbyAccounts, sides: list[_Side], micro: float) -> None:
        self._accounts = accounts
        self._sides = sides
        self._held_micro = max(int(micro), 0)
        self.least_micro = self._held_micro  # that a complete answer costs; a guest may agree to less than its host holds
        accounts.held_micro.update(dict.fromkeys(sides, self._held_micro))

    def release(self) -> None:
        self._accounts.held_micro.subtract(dict.fromkeys(self._sides, self._held_micro))
        self._held_micro = 0

    def book(self, due: Bill, day: str, model: str, *, is_late: bool) -> None:
        """Call this just before the payment is stored. A late answer forfeits its charge, or a guest could use it for late fees."""
        accounts, (member, is_sale) = self._accounts, self._sides[0]
        for side in self._sides:
            accounts.set_due(side, accounts.due(side) - due.total_micro / MICRO)
        accounts.books.stage_standby([(*side, accounts.due(side)) for side in self._sides])
        if due.standby_micro and not is_late:
            accounts.books.stage_standby_charge(day, model, member, due.standby_micro, is_sale=is_sale)
