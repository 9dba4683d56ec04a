"""Reads lines of credit and settlements. They need no table: the journal's index finds them by signer and sequence number."""

from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable

import orjson

from live_bridge.ledger.chain import ChainEntry, Genesis
from live_bridge.ledger.transactions import FIRST_CONFIRM_SEQUENCE, LARGEST, MAX_LINE_MICRO, Confirm, Line, Payout, Terms, decode
from wwwserve.market.market_config import MICRO

SignedBy = Callable[[str, int, int], Awaitable[list[ChainEntry]]]
"""See Store.signed_by."""
_PAGE = 500
LINE_DAYS = 62
"""Of the founder's rent. A member owes at most about the rent of a host, for a month and the time that it takes to pay."""


def default_line(initial_credit: float, cost_per_hour: float, credits_per_unit: float) -> float:
    """Return the credits that a member may owe in an invite-only network whose founder states this rent."""
    return min(max(LINE_DAYS * 24 * cost_per_hour * credits_per_unit, initial_credit), MAX_LINE_MICRO / MICRO)


def format_credits(micro: int) -> str:
    """Write an amount exactly, so that it can be copied into a command."""
    return f"{micro / MICRO:.6f}".rstrip("0").rstrip(".")


def _terms(entry: ChainEntry) -> Terms | None:
    return decode(orjson.loads(entry.body)).terms if entry.body else None


async def _entries(signed_by: SignedBy, signer: str, sequence: int) -> AsyncIterator[ChainEntry]:
    while True:
        page = await signed_by(signer, sequence, _PAGE)
        for entry in page:
            yield entry
        if len(page) < _PAGE or page[-1].sequence == LARGEST:
            return
        sequence = page[-1].sequence + 1


async def settlements_of(payee: str, signed_by: SignedBy) -> AsyncIterator[tuple[ChainEntry, Confirm]]:
    """Yield the payments that an account has confirmed, in no particular order."""
    async for entry in _entries(signed_by, payee, FIRST_CONFIRM_SEQUENCE):
        terms = _terms(entry)
        if isinstance(terms, Confirm):
            yield entry, terms


async def settlements_for(payee: str, genesis: Genesis, signed_by: SignedBy) -> list[tuple[ChainEntry, Confirm]]:
    """Return those payments, and the payouts that the keeper has confirmed in the payee's place."""
    settlements = [settlement async for settlement in settlements_of(payee, signed_by)]
    async for entry in _entries(signed_by, genesis.domain.ledger, 0):
        terms = _terms(entry)
        if isinstance(terms, Payout) and terms.payee == payee:
            settlements.append((entry, Confirm(terms.payer, terms.amount_micro, terms.reference)))
    return settlements


class CreditLines:
    """Each account's line: the initial credit plus the keeper's changes."""

    def __init__(self, genesis: Genesis) -> None:
        self._genesis = genesis
        self._changes: Counter[str] = Counter()
        self.sequence = 0  # the latest of the ledger's key
        self.removed_at: dict[str, int] = {}  # that of each member's latest change of 0, by which the keeper records a removal

    def add(self, change: Line) -> None:
        self._changes[change.member] += change.change_micro

    async def read(self, signed_by: SignedBy, head: int | None = None) -> None:
        """Add the changes since the last call, up to the journal's entry `head`."""
        async for entry in _entries(signed_by, self._genesis.domain.ledger, self.sequence + 1):
            if head is not None and entry.place > head:
                continue
            self.sequence = entry.sequence
            terms = _terms(entry)
            if isinstance(terms, Line):
                self.add(terms)
                if not terms.change_micro:
                    self.removed_at[terms.member] = entry.sequence

    def has_changed(self, account: str) -> bool:
        return account in self._changes

    def line_micro(self, account: str) -> int:
        return self._genesis.initial_credit_micro + self._changes[account]

    def minted_micro(self, account: str) -> int:
        """Return the balance, with stake and escrow, at which an account neither owes nor is owed."""
        return self.line_micro(account) + self._genesis.initial_stake_micro
