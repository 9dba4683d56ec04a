"""Settles a buyer's escrows, and does so again if a takeover or a restore of the keeper loses the ledger's entry."""

import asyncio
import logging
import time
from contextlib import suppress
from dataclasses import replace

from live_bridge.http.types import HttpError
from live_bridge.ledger.chain import ChainError, genesis_entry
from live_bridge.ledger.client import LedgerClient
from live_bridge.ledger.credit import SignedBy
from live_bridge.ledger.local import LocalLedger
from live_bridge.ledger.rules import REASONS
from live_bridge.ledger.store import StoreError
from live_bridge.ledger.transactions import Settle, TransactionError
from live_bridge.ledger.vouchers import WORK, Series
from live_bridge.ledger.wallet import HOLD_GONE, HOLD_PATIENCE_S, Wallet
from live_bridge.trade.books import Books
from live_bridge.trade.cashier import KEPT_DAYS
from live_bridge.trade.spending import escrow_payments

_LOG = logging.getLogger(__name__)
RECONCILE_S = 3.0
"""Wall-clock seconds between two comparisons of the books with the journal."""
_MAX_BACKOFF_S = 3600.0
_PAGE = 1000
_TEMPORARY = "no_account", "unknown_payee", "insufficient_credit"
"""A successor may lack an account, or the income that covered a debt."""


class Settler:
    def __init__(self, books: Books, wallet: Wallet) -> None:
        self._books = books
        self._wallet = wallet
        self._journal = genesis_entry(wallet.ledger.genesis).digest.hex()[:16]  # a new ledger can have the key of an old one
        self._retries: dict[str, tuple[float, float]] = {}  # by escrow: the time of the next attempt, and the backoff
        self._recount: asyncio.Task[None] | None = None
        self._is_recounted = False

    def enqueue(self, payee: str, terms: Settle) -> None:
        self._books.save_settlement(self._journal, payee, terms)

    async def settle(self, payee: str, terms: Settle) -> tuple[int, bool]:
        """Return the micro-credits that are paid or still owed, and whether the ledger has ruled the answer late."""
        self.enqueue(payee, terms)
        sequence, receipt = await self._wallet.settle_debt(payee, terms)
        if receipt.accepted and receipt.code != "late":
            terms = replace(terms, deadline=None)  # the seller's `deliver` may get lost, too
        owed_micro = 0 if terms.deadline else terms.amount_micro
        is_final = receipt.accepted or receipt.code == "hold_settled" or (receipt.code in HOLD_GONE and not owed_micro)
        release = Settle(terms.hold_id, 0, 0, None)
        if is_final:
            self._retries.pop(terms.hold_id, None)
            self._books.save_settlement(self._journal, payee, terms, sequence, receipt.place)
        elif receipt.code in (*_TEMPORARY, *HOLD_GONE) or terms == release:
            self._postpone(terms.hold_id, receipt.code)
        else:  # such as a forged receipt
            return await self.settle(payee, release)
        return owed_micro, receipt.code == "late"

    def _postpone(self, hold_id: str, code: str) -> None:
        """Back off, because each rejection adds to the journal."""
        if hold_id not in self._retries:
            _LOG.warning("the ledger rejects a payment; it will be retried", extra={"hold": hold_id, "reason": REASONS.get(code)})
        _, backoff_s = self._retries.get(hold_id, (0.0, 0.0))
        self._retries[hold_id] = time.monotonic() + backoff_s, min(2 * backoff_s + RECONCILE_S, _MAX_BACKOFF_S)

    @property
    def _signed_by(self) -> SignedBy:
        ledger = self._wallet.ledger
        assert isinstance(ledger, LedgerClient | LocalLedger)
        return ledger.signed_by if isinstance(ledger, LedgerClient) else ledger.store.signed_by

    async def recount_spending(self) -> bool:
        """Count today's payments in the journal against the budget, once in a run: the books may be from a backup.

        Return whether that is done. A slow reading goes on in the background.
        """
        if not self._is_recounted:
            if self._recount is None or self._recount.done():
                self._recount = asyncio.create_task(self._read_spending())
            await asyncio.wait([self._recount], timeout=HOLD_PATIENCE_S)
        return self._is_recounted

    async def _read_spending(self) -> None:
        wallet = self._wallet
        day = self._books.today
        with suppress(OSError, ChainError, TransactionError):  # the next purchase tries again
            escrows = await escrow_payments(self._signed_by, wallet.ledger.genesis, wallet.account, day)
            tabs = self._books.tabs(wallet.domain.ledger, day)
            own = [tab for tab in tabs if tab.series == Series(wallet.account, tab.series.payee, day, WORK)]
            self._is_recounted = not escrows or self._books.raise_spending(day, escrows, sum(tab.total_micro for tab in own))

    async def reconcile(self) -> None:
        """Submit the settlements that the journal lacks."""
        try:
            await self._find_lost(self._signed_by)
        except HttpError, ChainError, StoreError:  # the reader of the balances reports an outage
            return
        now_s = time.monotonic()
        pending = self._books.pending_settlements(self._journal, _PAGE + len(self._retries))
        due = [(payee, terms) for payee, terms in pending if self._retries.get(terms.hold_id, (0.0, 0.0))[0] <= now_s]
        await asyncio.gather(*(self.settle(payee, terms) for payee, terms in due))

    async def _find_lost(self, signed_by: SignedBy) -> None:
        """Look up each new settlement once. A journal only loses its end, so the last verified one stands for all before it."""
        books = self._books
        new = books.settlement_sequences(self._journal, is_verified=False)
        count = 1
        while lost := await self._missing(signed_by, books.settlement_sequences(self._journal, is_verified=True, limit=count)):
            if not books.mark_settlements(verified=(), lost=lost):
                return
            count = _PAGE
        if new:
            lost = await self._missing(signed_by, new)
            books.mark_settlements(verified=new.keys() - lost, lost=lost)
            ledger = self._wallet.ledger
            if books.today <= ledger.genesis.day(ledger.now_us()):  # otherwise this host's clock is ahead
                books.prune_settlements(KEPT_DAYS)

    async def _missing(self, signed_by: SignedBy, sequences: dict[str, int]) -> set[str]:
        """Return the escrows whose transaction is not in the journal."""
        account = self._wallet.account
        present: set[int] = set()
        unread = sorted(sequences.values())
        while unread:
            page = await signed_by(account, unread[0], min(3 * len(unread), _PAGE))  # holds and stakes lie between them
            present.update(entry.sequence for entry in page)
            unread = [sequence for sequence in unread[1:] if page and sequence > page[-1].sequence]
        missing = {hold_id for hold_id, sequence in sequences.items() if sequence not in present}
        if missing and not await signed_by(account, 0, 1):  # the account is not open yet
            return set()
        return missing
