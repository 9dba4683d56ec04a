"""Bugs for `--plant`, which show that the invariants can fail. None has an effect until a fault strikes."""

import math
import time

from live_bridge.api.sizing import RequestSizer
from live_bridge.engine.controller import EngineController
from live_bridge.execution import retry
from live_bridge.ledger.steady_clock import Calendar
from live_bridge.scheduler.view import SchedulerView
from live_bridge.trade.books import Books
from live_bridge.trade.buyer import Buyer
from live_bridge.trade.tabs import Tabs


def forget_escrows():
    """A buyer does not recover its escrows after a crash."""

    async def recover_nothing(self):
        pass

    Buyer.recover_open_escrows = recover_nothing


def book_refunds_as_spent():
    """An escrow that is released unused still counts against the budget."""
    close_purchase = Books.close_purchase

    def close_without_refund(self, hold_id, paid_micro):
        held_micro = sum(escrow.held_micro for escrow in self.unsettled() if escrow.hold_id == hold_id)
        close_purchase(self, hold_id, paid_micro or held_micro)

    Books.close_purchase = close_without_refund


def ignore_own_vouchers():
    """A restored buyer goes on from the total in its backup."""
    adopt = Tabs.adopt
    Tabs.adopt = lambda self, voucher, now_s: adopt(self, voucher, now_s) if voucher.payee == self._identity.id else 0


def never_replace_sellers():
    """A request ends when its first seller fails."""
    retry._after_peer = lambda *_: retry.FINISH


def book_refused_starts():
    EngineController._confirmed_s = lambda *_: math.inf


def count_events_as_tokens():
    RequestSizer.made_tokens = lambda _, job: job.tokens


def charge_for_needless_engines():
    SchedulerView.needed_rent = lambda view: view.gossip_row().rent


def date_by_the_system_clock():
    Calendar.__call__ = lambda _: time.time()


BUGS = {
    bug.__name__: bug
    for bug in (
        *(forget_escrows, book_refunds_as_spent, ignore_own_vouchers, never_replace_sellers),
        *(book_refused_starts, count_events_as_tokens, charge_for_needless_engines, date_by_the_system_clock),  # for --bills
    )
}
