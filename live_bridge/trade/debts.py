"""Works out who owes whom. It goes back from today's balances by the members' statements, so it agrees with them."""

import asyncio
import math
from collections import Counter, deque
from collections.abc import Collection, Mapping
from contextlib import closing
from dataclasses import dataclass
from functools import lru_cache
from itertools import accumulate
from statistics import median_low

from live_bridge.ledger.chain import ChainEntry
from live_bridge.ledger.credit import CreditLines, settlements_for
from live_bridge.trade.books import Books
from live_bridge.trade.statement import LAST_DAY, Journal, Statement
from wwwserve.market.market_config import MICRO

Partners = Mapping[str, Mapping[str, int]]
"""By former member, in the order of their leaving: the micro-credits that each peer owes it. The last peer is the keeper."""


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


def format_money(micro: int, credits_per_unit: float) -> str:
    return f"{micro / MICRO / credits_per_unit:.2f}"


def is_listed_as(micro: int, money: float, credits_per_unit: float) -> bool:
    return float(format_money(micro, credits_per_unit)) == money


def plan_payments(owed: Mapping[str, int], partners: Partners | None = None) -> list[Payment]:
    """Clear all accounts: first those of former members, and then n others with at most n - 1 payments.

    Equal amounts pair up, and the rest go in the order of their ids. An order by amount would change the other payments whenever
    one is confirmed, while they may be on their way.
    """
    left = dict(sorted(owed.items()))
    payments = []

    def pay(payer: str, payee: str, amount: int = 0) -> None:
        amount = amount or min(-left[payer], left[payee])
        payments.append(Payment(payer, payee, amount))
        left[payer] += amount
        left[payee] -= amount

    for member, balances in (partners or {}).items():
        sign = 1 if left[member] > 0 else -1
        others = [peer for peer in balances if peer in left and peer != member]
        peers = sorted(peer for peer in others if sign * balances[peer] > 0) or others[-1:]
        for peer in peers:
            amount = sign * left[member] if peer == peers[-1] else min(sign * left[member], sign * balances[peer])
            if amount:
                pay(*((peer, member) if sign > 0 else (member, peer)), amount)
        if peers:
            del left[member]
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


def owed_for_period(at_end: Mapping[str, int], paid_later: Mapping[str, int], traded_later: Mapping[str, int]) -> dict[str, int]:
    """Return what each account is still owed for a past period. Each argument sums to zero, and so does the result.

    A payment names no period. Later ones therefore count net, which cancels corrections, and for this period first. Whatever
    exceeds its debt counts for later trade, and anything beyond that is due back.

    at_end       owed at the end of the period
    paid_later   paid minus received since then
    """
    owed = dict.fromkeys(sorted(at_end), 0)
    for _ in range(2):  # the second pass adds what paying the first would uncover
        due, today = {}, {}
        for account, listed in owed.items():
            rest = at_end[account] + paid_later[account] - listed
            today[account] = rest + traded_later[account]
            is_part_of_debt = median_low([0, rest, at_end[account]]) == rest
            due[account] = rest if is_part_of_debt else median_low([0, rest, today[account]])
        # A payment may count for this period on one side only. Then drop what later trade has cleared, or else add later debts.
        _balance(due, {account: median_low([0, due[account], today[account]]) for account in due})
        _balance(due, today)
        owed = {account: listed + due[account] for account, listed in owed.items()}
    return owed


def _balance(amounts: dict[str, int], limits: Mapping[str, int]) -> None:
    """Move amounts towards their limits until they sum to zero."""
    excess = sum(amounts.values())
    for account, amount in amounts.items():
        amounts[account] = median_low([amount, amount - excess, limits[account]])
        excess += amounts[account] - amount


async def read_debts(journal: Journal, since: str, until: str) -> tuple[dict[str, Position], list[Payment]]:
    """Return each account's position, and the settlements from `since` on."""
    view, lines = journal.view, CreditLines(journal.genesis)
    await lines.read(journal.signed_by, view.head.place)
    by_place = {
        entry.place: Payment(terms.payer, payee, terms.amount_micro, journal.genesis.day(entry.at_us), terms.reference)
        for payee in view.accounts
        for entry, terms in await settlements_for(payee, journal.genesis, journal.signed_by)
    }
    confirmed = [payment for place, payment in sorted(by_place.items()) if place <= view.head.place and payment.day >= since]
    paid = _net_paid(confirmed)
    paid_later = _net_paid([payment for payment in confirmed if payment.day > until])
    trade = await _trade_by_day(journal, view.accounts, since or until)
    today = {account: sum(balances) - lines.minted_micro(account) for account, balances in view.accounts.items()}
    traded_later = {account: sum(micro for day, micro in trade[account].items() if day > until) for account in today}
    at_end = {account: today[account] - traded_later[account] - paid_later[account] for account in today}
    positions = {}
    for account, owed in owed_for_period(at_end, paid_later, traded_later).items():
        carried = today[account] - paid[account] - trade[account].total() if since else 0
        traded = today[account] - paid[account] - traded_later[account] - carried
        positions[account] = Position(lines.line_micro(account), carried, traded, owed - carried - traded, owed)
    return positions, confirmed


async def read_partners(journal: Journal, former: Collection[str], keeper: str, me: str) -> Partners:
    """Read with whom former members settle: those they have traded with, since later trade must not change their payments.

    The journal lacks a removal by a keeper of 0.19.0 or earlier. Such an account is netted like a member's, as it has been listed.
    """
    lines, partners = CreditLines(journal.genesis), {}
    await lines.read(journal.signed_by, journal.view.head.place)
    order = lines.removed_at | {me: math.inf}  # a copy ends before the removal of its own node
    with closing(Books()) as books:
        for member in sorted(order.keys() & former, key=order.__getitem__):
            statement = Statement(member, journal.genesis, books)
            await statement.read(journal.pages, journal.view)
            balances: Counter[str] = Counter()
            for (_, _, peer), sums in statement.sums.items():
                balances[peer] += sums["earned"] - sums["spent"] + sums["transfers"] + sums["settlements"]
            partners[member] = {peer: micro for peer, micro in balances.items() if peer != keeper} | {keeper: balances[keeper]}
    return partners


async def amount_listed_as(
    journal: Journal, payer: str, payee: str, money: float, credits_per_unit: float, partners: Partners | None = None
) -> int | None:
    """Return the micro-credits of a payment that `ledger settle` rounds to `money`, in the latest period that has one."""
    positions, confirmed = await read_debts(journal, "", LAST_DAY)
    today = {account: position.owed for account, position in positions.items()}

    def find(owed: Mapping[str, int]) -> int | None:
        planned = [one.amount_micro for one in plan_payments(owed, partners) if (one.payer, one.payee) == (payer, payee)]
        return next((micro for micro in (*planned, -owed[payer]) if is_listed_as(micro, money, credits_per_unit)), None)

    if amount_micro := find(today):
        return amount_micro
    trade = await _trade_by_day(journal, today, "")
    traded_later: Counter[str] = Counter()
    for day in sorted({day for by_day in trade.values() for day in by_day} | {one.day for one in confirmed}, reverse=True):
        traded_later.update({account: by_day[day] for account, by_day in trade.items()})  # the period ends before this day
        paid_later = _net_paid([payment for payment in confirmed if payment.day >= day])
        at_end = {account: today[account] - traded_later[account] - paid_later[account] for account in today}
        if amount_micro := find(owed_for_period(at_end, paid_later, traded_later)):
            return amount_micro
    return None


async def net_purchases(journal: Journal, since: str, until: str) -> dict[str, int]:
    """Return the micro-credits that each account has spent in a period, with penalties, less those that it has earned."""
    trade = await _trade_by_day(journal, journal.view.accounts, since, with_transfers=False)
    return {account: -sum(micro for day, micro in by_day.items() if day <= until) for account, by_day in trade.items()}


async def unpaid_by_day(journal: Journal, account: str, owed_today: int) -> list[int]:
    """Return what an account is still owed up to each day. Whatever is due for any period lies within these amounts."""
    trade = (await _trade_by_day(journal, [account], ""))[account]
    return list(accumulate((-trade[day] for day in sorted(trade, reverse=True)), initial=owed_today))


def _net_paid(payments: list[Payment]) -> Counter[str]:
    paid: Counter[str] = Counter()
    for payment in payments:
        paid[payment.payer] += payment.amount_micro
        paid[payment.payee] -= payment.amount_micro
    return paid


async def _trade_by_day(
    journal: Journal, accounts: Collection[str], since: str, *, with_transfers: bool = True
) -> dict[str, Counter[str]]:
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
                by_day[day] += sums["earned"] - sums["spent"] - sums["penalties"] + (sums["transfers"] if with_transfers else 0)
        return by_day

    with closing(Books()) as books:
        return dict(zip(accounts, await asyncio.gather(*map(of_account, accounts)), strict=True))
