"""What must hold after the last fault, judged by answers, /status and databases. Each invariant yields its violations.

They run in this order: the first ones wait for the network to recover, and the later ones read its final state.
Those of accounts.py follow.
"""

import asyncio
import time
from collections import Counter
from contextlib import AsyncExitStack, asynccontextmanager

import orjson

from live_bridge.ledger.store import OPEN
from live_bridge.ledger.vouchers import Voucher
from live_bridge.peers.refusals import UNABLE_S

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


async def lasting(violations, cluster, until_s):
    """Return the violations that remain at a time, or none as soon as they are gone."""
    while True:
        texts = [text async for text in violations(cluster)]
        if not texts or time.monotonic() >= until_s:
            return texts
        await asyncio.sleep(2)


@invariant
async def all_vouchers_reach_the_ledger(cluster):
    """This comes first, because the next voucher of a pair would make up for a lost one."""
    for text in await lasting(uncleared_vouchers, cluster, time.monotonic() + RECOVERY_S):
        yield text


async def uncleared_vouchers(cluster):
    await cluster.keeper.command("collect")
    holds = [hold for hold in cluster.keeper.table("ledger", "holds") if is_voucher(hold)]
    for member in cluster.members:
        paid = Counter({hold["hold_id"]: hold["paid_micro"] for hold in holds if member.id in (hold["origin"], hold["payee"])})
        vouchers = [Voucher(**orjson.loads(tab["voucher"])) for tab in member.table("books", "tabs") if tab["voucher"] != b"null"]
        signed = Counter({voucher.series.row_id: voucher.total_micro for voucher in vouchers})
        for series in signed | paid:
            if signed[series] != paid[series]:
                yield f"{member.name} has a voucher for {signed[series]} micro-credits; the ledger paid {paid[series]}: {series}"


def is_voucher(hold):
    return "/" in hold["hold_id"]


@invariant
async def every_seller_gets_work_again(cluster):
    """Each buyer must use the favourite seller of a model. That one then pauses its engine, so that the next has its turn.

    The favourite is the cheapest. At fixed prices, sellers are drawn by stake, so it is the one with the most.
    If it sleeps, or its policy wants other work, its rivals pause first.
    """
    stakes = {row["account"]: row["stake_micro"] for row in cluster.keeper.table("ledger", "accounts")}
    unpaused = [*cluster.members]
    for seller in sorted(cluster.members, key=lambda member: (cluster.prices.get(member, 0), -stakes[member.id])):
        buyers = [member for member in cluster.members if member.model != seller.model]
        rivals = [member for member in unpaused if member.model == seller.model and member is not seller]
        purchases = asyncio.gather(*(buys_from(cluster, buyer, seller) for buyer in buyers))
        while rivals and seller.offers_flex and not purchases.done():
            await asyncio.wait([purchases], timeout=1)
        async with AsyncExitStack() as stack:
            for rival in () if purchases.done() else rivals:
                await stack.enter_async_context(paused(cluster, rival))
            results = await purchases
        unpaused.remove(seller)
        for buyer, has_bought in zip(buyers, results, strict=True):
            if not has_bought:
                yield f"{seller.name} got no work from {buyer.name} in {SHUNNED_S} s"
        cluster.outages.append(Outage("pause", {seller.engine}, time.monotonic()))
        await seller.command("pause", None)


@asynccontextmanager
async def paused(cluster, member):
    with cluster.outage("pause", member.engine):
        await member.command("pause", None)
        yield
        await member.command("resume", None)


async def buys_from(cluster, buyer, seller):
    """A 404 looks like a feature that the engine lacks, so buyers ask its node last for UNABLE_S."""
    refusals = [one for one in cluster.outages if one.kind == "status 404" and seller.engine in one.parts]
    until_s = max([time.monotonic() + SHUNNED_S, *(one.end_s + UNABLE_S + RECOVERY_S for one in refusals)])
    while time.monotonic() < until_s:
        request = await cluster.send(buyer, seller.model, tokens=10)
        if request.is_complete and request.served_by == seller.id:
            return True
        await asyncio.sleep(2)
    return False


@invariant
async def no_escrow_or_slot_remains(cluster):
    """A restored node has forgotten its latest escrows, so those remain until they expire."""
    expiries = [end_s + ESCROW_TTL_S for member in cluster.members for _, end_s in member.lost_periods if cluster.escrow_requests]
    until_s = max([time.monotonic(), *expiries]) + RECOVERY_S
    for text in await lasting(leftovers, cluster, until_s):
        yield text


async def leftovers(cluster):
    async for text in uncleared_vouchers(cluster):
        yield text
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
    """The load always leaves room. An answer that has begun depends on its executor, and any other can move, unless its
    origin never forwards.
    """
    for request in cluster.requests:
        if request.is_complete or request.has_hung_up or request.was_kept_at_home:
            continue
        for member in cluster.members:
            is_candidate = member.id == request.served_by if request.has_begun else member.model == request.model
            if is_candidate and was_able(cluster, member, request):
                yield f"{member.name} could have served {request}"
                break


def was_able(cluster, member, request):
    """Only an escrow needs the keeper. A relay that fails breaks its links, and another must then replace it."""
    period = request.sent_s - RECOVERY_S, request.ended_s
    path = {request.origin, member, member.engine}
    if member in cluster.escrow_sellers and member is not request.origin and not request.has_begun:
        path.update(cluster.keepers)
    if relays := cluster.relays(request.origin, member):
        has_broken = any(outage.start_s >= period[0] for outage in cluster.outages_of(path | relays, *period))
        return not has_broken and any(not cluster.outages_of(path | {relay}, *period) for relay in relays)
    return not cluster.outages_of(path, *period)


@invariant
async def no_exception_is_logged(cluster):
    for line in cluster.log.exceptions:
        yield line
