"""The invariants about money. They compare what users have received with the ledger, the books and the statements.

An escrow names its request. A voucher does not, so the total of a pair must lie between what is certainly and possibly owed.
"""

import re
import time
from collections import Counter, defaultdict
from itertools import permutations, product

from live_bridge.ledger.audit import AuditFailure, audit_store
from live_bridge.ledger.sqlite import SqliteStore
from live_bridge.ledger.store import HoldRow, voucher_in
from live_bridge.ledger.vouchers import FEE, WORK, Series
from live_bridge.ledger.wallet import RENEWED
from wwwserve.market.market_config import MICRO

from .faults import MAX_SKEW_S
from .invariants import TRANSIT_S, is_voucher
from .users import MAX_ESTIMATED_PROMPT_TOKENS, PROMPT_TOKENS

INVARIANTS = []


def invariant(function):
    INVARIANTS.append(function)
    return function


def month_at(cluster, at_s):
    return time.strftime("%Y-%m", time.gmtime(cluster.kernel.epoch_s + at_s))


def months(cluster, start_s=0, end_s=None):
    """Return the months that any member's clock can show in a period, by default in the whole run."""
    return sorted({month_at(cluster, start_s - MAX_SKEW_S), month_at(cluster, (end_s or time.monotonic()) + MAX_SKEW_S)})


def is_in_time(request):
    return request.ended_s + TRANSIT_S < request.deadline_s


def has_lost(member, request):
    """Return whether a restore may have removed a request from a member's disk."""
    return any(start_s - TRANSIT_S <= request.ended_s and request.sent_s <= end_s for start_s, end_s in member.lost_periods)


def to_micro(amount):
    return round(float(amount) * MICRO)


class Pair:
    """The requests of one buyer that one seller may have served, and what the ledger has paid for them."""

    def __init__(self, cluster, buyer, seller, holds):
        self.cluster = cluster
        self.buyer = buyer
        self.seller = seller
        self.requests = [one for one in cluster.requests if one.origin is buyer and one.model == seller.model]
        self.fees = [hold for hold in holds if (hold["origin"], hold["payee"], hold["purpose"]) == (seller.id, buyer.id, FEE)]
        self.cleared_micro = Counter()  # by month
        self.escrows = defaultdict(list)  # by request
        self.paid_micro = 0
        for hold in holds:
            if (hold["origin"], hold["payee"], hold["purpose"]) == (buyer.id, seller.id, WORK):
                self.paid_micro += hold["paid_micro"]
                if is_voucher(hold):
                    self.cleared_micro[Series(*hold["hold_id"].split("/")).day[:7]] += hold["paid_micro"]
                else:
                    self.escrows[cluster.escrow_requests[hold["hold_id"].removesuffix(RENEWED)]].append(hold)

    def __str__(self):
        return f"{self.buyer.name} to {self.seller.name}"

    def price_micro(self, request):
        """Return the price of a complete answer, or the most that any other can cost."""
        if not self.cluster.prices:
            return to_micro(getattr(self.cluster.terms, f"price_{request.tier}"))
        prompt_tokens = PROMPT_TOKENS if request.is_complete else MAX_ESTIMATED_PROMPT_TOKENS
        return self.cluster.prices[self.seller] * (prompt_tokens + request.tokens)

    def is_by_escrow(self, request):
        return self.seller in self.cluster.escrow_sellers or any(hold["paid_micro"] for hold in self.escrows[request.id])

    def is_owed(self, request):
        return request.is_complete and request.served_by == self.seller.id and is_in_time(request)

    def may_be_owed(self, request):
        is_abandoned_at_shutdown = b"shut down before it could answer" in request.body
        is_cut_off = request.has_hung_up or request.connection_error or is_abandoned_at_shutdown
        return request.served_by in ("", self.seller.id) and (request.has_begun or is_cut_off)

    def has_outage(self, request, *others):
        path = {self.buyer, self.seller, *others} | self.cluster.relays(self.buyer, self.seller)
        outages = self.cluster.outages_of(path | {self.seller.engine}, request.sent_s, request.ended_s + TRANSIT_S)
        return any(outage.parts != {self.seller.engine} for outage in outages)  # see accidents.without_trade

    def may_be_forgotten(self, request):
        """A debt is gone if the buyer loses its disk, and the receiver of the payment has lost or never got it."""
        receivers = self.cluster.keepers if self.is_by_escrow(request) else [self.seller]
        is_only_at_buyer = self.has_outage(request, *receivers) or any(has_lost(one, request) for one in receivers)
        return has_lost(self.buyer, request) and is_only_at_buyer


def pairs(cluster):
    holds = cluster.keeper.table("ledger", "holds")
    return [Pair(cluster, buyer, seller, holds) for buyer, seller in permutations(cluster.members, 2)]


@invariant
async def escrows_pay_delivered_work_once(cluster):
    for pair in pairs(cluster):
        for request in filter(pair.is_by_escrow, pair.requests):
            paid = [hold["paid_micro"] for hold in pair.escrows[request.id] if hold["paid_micro"]]
            is_short = pair.is_owed(request) and sum(paid) < pair.price_micro(request) - 1  # 1 less without a receipt
            is_excess = len(paid) > 1 or sum(paid) > (pair.price_micro(request) if pair.may_be_owed(request) else 0)
            if is_excess or (is_short and not pair.may_be_forgotten(request)):
                yield f"{pair}: {paid} micro-credits at a price of {pair.price_micro(request)} for {request}"


@invariant
async def vouchers_pay_delivered_work_once_in_its_month(cluster):
    for pair, month in product(pairs(cluster), months(cluster)):
        least = most = 0
        for request in pair.requests:
            its_months = months(cluster, request.sent_s, request.ended_s)
            if month in its_months and pair.may_be_owed(request) and not pair.is_by_escrow(request):
                most += pair.price_micro(request)
                if its_months == [month] and pair.is_owed(request) and not pair.may_be_forgotten(request):
                    least += pair.price_micro(request)
        if not least <= pair.cleared_micro[month] <= most:
            yield f"{pair}: {pair.cleared_micro[month]} micro-credits in {month}, for answers that cost {least} to {most}"


@invariant
async def work_in_time_is_never_fined(cluster):
    late = b"".join(entry["body"] for entry in cluster.keeper.table("ledger", "journal") if entry["reason"] == "late")
    for pair in pairs(cluster):
        may_be_late = 0
        for request in pair.requests:
            if pair.is_owed(request):
                if any(hold["hold_id"].encode() in late for hold in pair.escrows[request.id]):
                    yield f"{pair.seller.name} was fined for {request}"
            elif not is_in_time(request) or pair.has_outage(request):  # the seller may have gone on alone
                may_be_late += 1
        fees = sum(voucher_in(HoldRow(**hold)).voucher.requests for hold in pair.fees)
        if fees > may_be_late:
            yield f"{pair.seller.name} has paid {pair.buyer.name} {fees} fees for at most {may_be_late} late answers"


@invariant
async def buyers_book_what_the_ledger_paid(cluster):
    """A restored buyer gets its vouchers back, but not its escrows."""
    all_pairs = pairs(cluster)
    for member in cluster.members:
        booked = sum(day["micro"] for day in member.table("books", "spending"))
        paid = sum(pair.paid_micro for pair in all_pairs if pair.buyer is member)
        cleared = sum(pair.cleared_micro.total() for pair in all_pairs if pair.buyer is member)
        if not (cleared if member.lost_periods else paid) <= booked <= paid:
            yield f"{member.name} has booked {booked} micro-credits of spending, and the ledger {paid}"


@invariant
async def both_books_explain_each_escrow(cluster):
    trades = {member: {row["hold_id"]: row for row in member.table("books", "trades")} for member in cluster.members}
    for pair in pairs(cluster):
        for request, member in product(filter(pair.is_owed, pair.requests), (pair.buyer, pair.seller)):
            expected = {"model": request.model, "prompt": PROMPT_TOKENS, "output": request.tokens}
            for hold in pair.escrows[request.id]:
                trade = trades[member].get(hold["hold_id"].removesuffix(RENEWED), {})
                if hold["paid_micro"] and not has_lost(member, request) and not expected.items() <= trade.items():
                    yield f"{member.name} has booked {trade} for {request}"


@invariant
async def statements_and_settlements_agree_with_the_ledger(cluster):
    """Both sides state what the ledger has paid. A seller lists the rest of its bills as unsigned or disputed."""
    stated = defaultdict(Counter)  # micro-credits by member, column and the start of the peer's id, and then by month
    for month in months(cluster):
        settlement = await cluster.members[-1].settle(month)
        for member in cluster.members:
            rows, notes = await member.statement(month)
            for row, column in product(rows, ("earned", "spent")):
                stated[member, column, row["peer"].rpartition("(")[2][:8]][month] += to_micro(row[column])
            for peer, amount in re.findall(r"unsigned or disputed.*\((\w+)\): (\S+)", "".join(notes)):
                stated[member, "unsigned", peer][month] += to_micro(amount)
            traded = sum(to_micro(row["net"]) + to_micro(row["gpu_cost"]) for row in rows)
            position = re.search(rf"\({member.id[:8]}\) +\S+ +\S+ +(\S+)", settlement)
            if to_micro(position[1]) != traded:
                yield f"{member.name} states {traded} micro-credits for {month}, and `ledger settle` {position[1]} credits"
    for pair in pairs(cluster):
        spent = stated[pair.buyer, "spent", pair.seller.id[:8]]
        earned = stated[pair.seller, "earned", pair.buyer.id[:8]]
        if spent != earned or earned.total() != pair.paid_micro or not earned >= pair.cleared_micro:
            yield f"{pair}: spent {spent}, earned {earned}; the ledger paid {pair.paid_micro}, by voucher {pair.cleared_micro}"
        unsigned = stated[pair.seller, "unsigned", pair.buyer.id[:8]].total()
        billed = sum(row["micro"] for row in pair.seller.table("books", "tab_trades") if row["payer"] == pair.buyer.id)
        least = billed - pair.cleared_micro.total()
        most = sum(pair.price_micro(one) for one in pair.requests if not pair.is_owed(one) or pair.may_be_forgotten(one))
        if not least <= unsigned <= most:
            yield f"{pair}: {unsigned} micro-credits are listed as unsigned or disputed, and {least} to {most} should be"


@invariant
async def the_ledger_and_its_copies_pass_their_audit(cluster):
    for member in cluster.members:
        try:
            await audit_store(SqliteStore(member.data_dir / "ledger.sqlite", make=False))
        except AuditFailure as failure:
            yield f"{member.name}: {failure}"
