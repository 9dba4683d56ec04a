"""Works out who owes whom. It goes back from today's balances by the members' statements, so it agrees with them."""

import asyncio
from collections import Counter, deque
from collections.abc import Mapping
from contextlib import closing
from dataclasses import dataclass
from functools import lru_cache

from live_bridge.ledger.chain import ChainEntry
from live_bridge.ledger.credit import CreditLines, settlements_of
from live_bridge.trade.books import Books
from live_bridge.trade.statement import LAST_DAY, Journal, Statement, ledger_day


@dataclass(frozen=True)
class Payment:
    payer: str
    payee: str
    amount_micro: int
    day: str = ""  # of its confirmation; empty while it is due
    reference: str = ""


@dataclass(frozen=True)
class Position:
    """One account in a period, in micro-credits. Positive amounts are owed to it."""

    line: int
    carried: int  # from before the period
    traded: int  # with penalties and transfers
    settled: int
    owed: int  # the sum of those three


def plan_payments(owed: Mapping[str, int]) -> list[Payment]:
    """Clear n accounts with at most n - 1 payments.

    Equal amounts pair up, and the rest go in the order of their ids. An order by amount would change the other payments whenever
    one is confirmed, while they may be on their way.
    """
    left = dict(sorted(owed.items()))
    payments = []

    def pay(payer: str, payee: str) -> None:
        amount = min(-left[payer], left[payee])
        payments.append(Payment(payer, payee, amount))
        left[payer] += amount
        left[payee] -= amount

    for payer, amount in left.items():
        if amount < 0 and (payee := next((account for account in left if left[account] == -amount), None)):
            pay(payer, payee)
    payees = deque(account for account in left if left[account] > 0)
    for payer in sorted(left):
        while left[payer] < 0 and payees:
            pay(payer, payees[0])
            if not left[payees[0]]:
                payees.popleft()
    return payments


async def read_debts(journal: Journal, since: str, until: str) -> tuple[dict[str, Position], list[Payment]]:
    """Return each account's position, and the settlements from `since` on. Later ones pay the oldest debts first."""
    view, lines = journal.view, CreditLines(journal.genesis)
    await lines.read(journal.signed_by, view.head.place)
    by_place = {
        entry.place: Payment(terms.payer, payee, terms.amount_micro, ledger_day(journal.genesis, entry.at_us), terms.reference)
        for payee in view.accounts
        async for entry, terms in settlements_of(payee, journal.signed_by)
    }
    confirmed = [payment for place, payment in sorted(by_place.items()) if place <= view.head.place and payment.day >= since]
    later = [payment for payment in confirmed if payment.day > until]
    trade = await _trade_by_day(journal, since or until)
    positions = {}
    for account, balances in view.accounts.items():
        today = sum(balances) - lines.minted_micro(account)
        paid_later, received_later = _paid_and_received(account, later)
        traded_later = sum(micro for day, micro in trade[account].items() if day > until)
        at_end = today - traded_later - paid_later + received_later
        owed = max(at_end - received_later, 0) if at_end > 0 else min(at_end + paid_later, 0)
        paid, received = _paid_and_received(account, confirmed)
        carried = today - paid + received - trade[account].total() if since else 0
        traded = today - paid + received - traded_later - carried
        positions[account] = Position(lines.line_micro(account), carried, traded, owed - carried - traded, owed)
    return positions, confirmed


def _paid_and_received(account: str, payments: list[Payment]) -> tuple[int, int]:
    paid = sum(payment.amount_micro for payment in payments if payment.payer == account)
    received = sum(payment.amount_micro for payment in payments if payment.payee == account)
    return paid, received


async def _trade_by_day(journal: Journal, since: str) -> dict[str, Counter[str]]:
    """Return the micro-credits that each account has gained. The statements read side by side, and share their pages."""
    fetch = lru_cache(8)(lambda first, count: asyncio.ensure_future(journal.pages(first, count)))

    async def pages(first: int, count: int) -> list[ChainEntry]:
        return await fetch(first, count)

    async def of_account(account: str) -> Counter[str]:
        statement = Statement(account, journal.genesis, books, since)
        if since != LAST_DAY:
            await statement.read(pages, journal.view)
        by_day: Counter[str] = Counter()
        for (day, _, _), sums in statement.sums.items():
            if day >= since:
                by_day[day] += sums["earned"] - sums["spent"] - sums["penalties"] + sums["transfers"]
        return by_day

    with closing(Books()) as books:
        accounts = journal.view.accounts
        return dict(zip(accounts, await asyncio.gather(*map(of_account, accounts)), strict=True))
