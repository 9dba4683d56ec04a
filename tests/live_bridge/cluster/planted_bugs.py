"""Bugs for `--plant`, which show that the invariants can fail. None has an effect until a fault strikes."""

from live_bridge.execution import retry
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


BUGS = {bug.__name__: bug for bug in (forget_escrows, book_refunds_as_spent, ignore_own_vouchers, never_replace_sellers)}
