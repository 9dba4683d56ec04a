"""What must hold after the last fault, judged by answers, /status and databases. Each invariant yields its violations.

They run in this order: the first ones wait for the network to recover, and the later ones read its final state.
"""

import asyncio
import time
from collections import defaultdict

from live_bridge.ledger.audit import AuditFailure, audit_store
from live_bridge.ledger.sqlite import SqliteStore
from live_bridge.ledger.store import OPEN

from .cluster import ESCROW_TTL_S, Outage
from .users import PATIENCE_S

INVARIANTS = []
RECOVERY_S = 20
"""After an outage, for links and gossip to return."""
SHUNNED_S = 90
"""The longest that a healthy seller may go without work after the last fault."""
TRANSIT_S = 1
"""For an answer or a payment to arrive."""


def invariant(function):
    INVARIANTS.append(function)
    return function


@invariant
async def every_seller_gets_work_again(cluster):
    """Each buyer must use the cheapest seller of a model. That one then pauses its engine, so that the next has its turn."""
    for seller in sorted(cluster.members, key=lambda member: cluster.prices.get(member, 0)):
        buyers = [member for member in cluster.members if member.model != seller.model]
        results = await asyncio.gather(*(buys_from(cluster, buyer, seller) for buyer in buyers))
        for buyer, has_bought in zip(buyers, results, strict=True):
            if not has_bought:
                yield f"{seller.name} got no work from {buyer.name} in {SHUNNED_S} s"
        cluster.outages.append(Outage("pause", {seller.engine}, time.monotonic()))
        await seller.command("pause", None)


async def buys_from(cluster, buyer, seller):
    until_s = time.monotonic() + SHUNNED_S
    while time.monotonic() < until_s:
        request = await cluster.send(buyer, seller.model, tokens=10)
        if request.is_complete and request.served_by == seller.id:
            return True
        await asyncio.sleep(2)
    return False


@invariant
async def no_escrow_or_slot_remains(cluster):
    """A restored node has forgotten its latest escrows, so those remain until they expire."""
    expiries = [end_s + ESCROW_TTL_S for member in cluster.members for _, end_s in member.lost_periods]
    until_s = max([time.monotonic(), *expiries]) + RECOVERY_S
    while time.monotonic() < until_s and [text async for text in leftovers(cluster)]:
        await asyncio.sleep(2)
    async for text in leftovers(cluster):
        yield text


async def leftovers(cluster):
    holds = cluster.keeper.table("ledger", "holds")
    for member in cluster.members:
        status = await member.status()
        counts = {
            "slots": status["works"],
            "requests": status["totals"]["in_flight"],
            "escrows in its books": len(member.table("books", "unsettled")),
            "escrows in the ledger": sum(hold["origin"] == member.id and hold["state"] == OPEN for hold in holds),
        }
        for name, count in counts.items():
            if count:
                yield f"{member.name} still has {count} {name}"


@invariant
async def every_request_ends_once(cluster):
    for request in cluster.requests:
        outages = cluster.outages_of({request.origin}, request.sent_s - TRANSIT_S, request.ended_s)
        is_cut_off = request.has_hung_up or (request.connection_error and outages)
        if request.ended_s - request.sent_s > PATIENCE_S - TRANSIT_S:
            yield f"never ended: {request}"
        elif request.endings > 1 or not (request.endings or is_cut_off):
            yield f"{request.endings} endings: {request}"


@invariant
async def requests_succeed_if_an_engine_is_able(cluster):
    """The load always leaves room. An answer that has begun depends on its executor, and any other can move."""
    for request in cluster.requests:
        if request.is_complete or request.has_hung_up:
            continue
        for member in cluster.members:
            is_candidate = member.id == request.served_by if request.has_begun else member.model == request.model
            if is_candidate and was_able(cluster, member, request):
                yield f"{member.name} could have served {request}"
                break


def was_able(cluster, member, request):
    path = {request.origin, member, member.engine}
    if member is not request.origin and not (member.is_public or request.origin.is_public):
        path |= {relay for relay in cluster.members if relay.is_public}
    return not cluster.outages_of(path, request.sent_s - RECOVERY_S, request.ended_s)


def purchases(cluster):
    """Yield each complete answer of a peer, its seller, and the ledger's escrows for the request."""
    members = {member.id: member for member in cluster.members}
    holds = defaultdict(list)
    for hold in cluster.keeper.table("ledger", "holds"):
        holds[hold["request"]].append(hold)
    for request in cluster.requests:
        if request.is_complete and request.served_by not in ("", request.origin.id):
            yield request, members[request.served_by], holds[request.id]


def is_in_time(request):
    return request.ended_s + TRANSIT_S < request.deadline_s


@invariant
async def delivered_work_is_paid_once(cluster):
    for request, seller, holds in purchases(cluster):
        payees = [hold["payee"] for hold in holds if hold["paid_micro"]]
        if payees != [seller.id] and (payees or is_in_time(request)):
            yield f"{len(payees)} payments for the answer of {seller.name} to {request}"


@invariant
async def work_in_time_is_never_fined(cluster):
    late = b"".join(entry["body"] for entry in cluster.keeper.table("ledger", "journal") if entry["reason"] == "late")
    for request, seller, holds in purchases(cluster):
        if is_in_time(request) and any(hold["payee"] == seller.id and hold["hold_id"].encode() in late for hold in holds):
            yield f"{seller.name} was fined for {request}"


@invariant
async def buyers_book_what_the_ledger_paid(cluster):
    holds = cluster.keeper.table("ledger", "holds")
    for member in cluster.members:
        booked = sum(day["micro"] for day in member.table("books", "spending"))
        paid = sum(hold["paid_micro"] for hold in holds if hold["origin"] == member.id)
        if booked > paid or (booked < paid and not member.lost_periods):
            yield f"{member.name} has booked {booked} micro-credits of spending, and the ledger {paid}"


@invariant
async def both_books_explain_each_payment(cluster):
    trades = {member: {row["hold_id"]: row for row in member.table("books", "trades")} for member in cluster.members}
    for request, seller, holds in purchases(cluster):
        for member in (request.origin, seller):
            if any(start_s - TRANSIT_S <= request.ended_s and request.sent_s <= end_s for start_s, end_s in member.lost_periods):
                continue
            for hold in holds:
                trade = trades[member].get(hold["hold_id"])
                if hold["paid_micro"] and not explains(trade, request, hold["paid_micro"], cluster.prices.get(seller)):
                    yield f"{member.name} has booked {trade} for a payment of {hold['paid_micro']} micro-credits for {request}"


def explains(trade, request, paid_micro, price):
    if trade is None or (trade["model"], trade["output"]) != (request.model, request.tokens):
        return False
    return price is None or abs(price * (trade["prompt"] + trade["output"]) - paid_micro) <= 1  # a bill is rounded


@invariant
async def the_ledger_passes_its_audit(cluster):
    try:
        await audit_store(SqliteStore(cluster.keeper.data_dir / "ledger.sqlite", make=False))
    except AuditFailure as failure:
        yield str(failure)


@invariant
async def no_exception_is_logged(cluster):
    for line in cluster.log.exceptions:
        yield line
