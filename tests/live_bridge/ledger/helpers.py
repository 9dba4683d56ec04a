"""What ledger tests share: people with keys, a clock that stands still until it is moved, and ledgers on each engine."""

import asyncio
import hashlib
import time
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import cache
from math import inf
from typing import Any

import orjson

from live_bridge.config import load_terms
from live_bridge.execution.framing import Deadline, Delivery, Encoder
from live_bridge.identity import Identity
from live_bridge.ledger.api import LedgerApi
from live_bridge.ledger.chain import TransactionReceipt
from live_bridge.ledger.client import LedgerClient
from live_bridge.ledger.local import LocalLedger
from live_bridge.ledger.store import Store
from live_bridge.ledger.transactions import (
    Deliver,
    Duel,
    Hold,
    LedgerDomain,
    Open,
    Settle,
    Side,
    TransactionSigner,
    Vote,
    duel_name,
)
from live_bridge.ledger.vouchers import WORK, Voucher
from tests.live_bridge.serving import serving
from wwwserve.market.market_config import MICRO, MarketConfig

NETWORK = "test"
TERMS = load_terms("paper")
LEDGER = Identity(b"L" * 32)
DOMAIN = LedgerDomain(NETWORK, LEDGER.id)
SECOND_US = 1_000_000
DAY = "1970-01-12"


@cache
def person(number: int) -> Identity:
    """One of any number of people, always the same."""
    return Identity(hashlib.sha256(number.to_bytes(8, "big")).digest())


class FakeWallClock:
    """A clock on the wall that stands still."""

    def __init__(self) -> None:
        self.s = 1_000_000.0

    def __call__(self) -> float:
        return self.s


@asynccontextmanager
async def ledger_on(
    store: Store, wall: Any = time.time, terms: MarketConfig = TERMS, counts: list[str] | None = None, network: str = NETWORK,
    identity: Identity = LEDGER, time_scale: float = 1.0, tick_s: float = inf,
) -> AsyncIterator[LocalLedger]:  # fmt: skip
    """Run a ledger, and close it."""
    count = (counts if counts is not None else []).append
    ledger = await LocalLedger.start(
        store, identity, network, terms, time_scale=time_scale, unix_s=wall, count=count, tick_s=tick_s
    )
    try:
        yield ledger
    finally:
        await ledger.close()


def terms_with(**values: Any) -> MarketConfig:
    """The paper's terms, but for these."""
    return replace(TERMS, **values)


def signers(count: int, domain: LedgerDomain = DOMAIN) -> list[TransactionSigner]:
    """People who write transactions, each from sequence 1."""
    return [TransactionSigner(person(k), domain, 0) for k in range(count)]


async def opened(ledger: LocalLedger, count: int) -> list[TransactionSigner]:
    """People with accounts."""
    people = signers(count, ledger.genesis.domain)
    for signer in people:
        await accepted(ledger, signer, Open())
    return people


def hold(
    payee: TransactionSigner, hold_id: str, amount: int = MICRO, ttl_s: float = 900, request: str = "r1", purpose: str = "work"
) -> Hold:
    """Set aside for `payee`."""
    return Hold(hold_id, payee.identity.id, amount, round(ttl_s * SECOND_US), purpose, request)


def delivery(
    payee: TransactionSigner, hold_id: str, tokens: int = 10, text: bytes = b"an answer", ledger: str = LEDGER.id
) -> Delivery:
    """What `payee` has signed for."""
    return Delivery.sign(payee.identity, ledger, hold_id, tokens, hashlib.sha256(text).digest())


def deadline(payee: TransactionSigner, hold_id: str, until_s: float, ledger: str = LEDGER.id, tokens: int = 1000) -> Deadline:
    """Until when `payee` has promised to deliver, in market seconds of the ledger."""
    header = Encoder(payee.identity, ledger, hold_id).deadline(round(until_s * SECOND_US), tokens)
    until_us, _, signature = header.decode().split()
    return Deadline(payee.identity.public.hex(), int(until_us), tokens, signature)


def paid(
    payee: TransactionSigner,
    hold_id: str,
    amount: int = MICRO,
    tokens: int = 10,
    text: bytes = b"an answer",
    until_s: float | None = None,
) -> Settle:
    """Pay `payee` for what it has delivered, if it was there by `until_s`."""
    due = None if until_s is None else deadline(payee, hold_id, until_s)
    return Settle(hold_id, amount, tokens, delivery(payee, hold_id, tokens, text), due)


def delivered(hold_id: str, text: bytes = b"an answer") -> Deliver:
    """Say that an answer is there."""
    return Deliver(hold_id, hashlib.sha256(text).hexdigest())


def vote(judge: TransactionSigner, duel: Duel, verdict: str, ledger: str = LEDGER.id) -> Vote:
    """`judge`'s vote."""
    return Vote.cast(judge.identity, ledger, duel.duel_id, duel.executor_a, duel.executor_b, verdict)


def duel_of(
    origin: TransactionSigner,
    a: TransactionSigner,
    b: TransactionSigner,
    votes: Iterable[tuple[TransactionSigner, str]],
    tag: str = "r1",
) -> Duel:
    """A duel between what a and b have delivered under the holds TAG.a and TAG.b."""
    sides = [
        Side(who.identity.id, f"{tag}.{side}", hashlib.sha256(side.encode()).hexdigest())
        for who, side in ((a, "a"), (b, "b"))
    ]  # fmt: skip
    name = duel_name(NETWORK, origin.identity.id, tag, *sides)
    bare = Duel(name, a.identity.id, b.identity.id, f"{tag}.a", f"{tag}.b", ())
    cast = [vote(judge, bare, verdict) for judge, verdict in votes]
    return Duel(bare.duel_id, bare.executor_a, bare.executor_b, bare.hold_a, bare.hold_b, tuple(cast))


async def delivered_twice(
    ledger: LocalLedger, origin: TransactionSigner, a: TransactionSigner, b: TransactionSigner, tag: str = "r1"
) -> None:
    """Have a and b answer one request of `origin`'s, and be paid for it."""
    for who, side in ((a, "a"), (b, "b")):
        name = f"{tag}.{side}"
        await accepted(ledger, origin, hold(who, name, request=tag), paid(who, name, text=side.encode()))


async def accepted(ledger: LocalLedger, signer: TransactionSigner, *terms: Any) -> list[TransactionReceipt]:
    """Have transactions done that must be accepted."""
    receipts = await asyncio.gather(*(ledger.submit(signer.write(each)) for each in terms))  # in this order
    assert all(receipt.accepted for receipt in receipts), receipts
    return receipts


async def refused(ledger: LocalLedger, signer: TransactionSigner, terms: Any) -> str:
    """Have a transaction refused that must move nothing; returns why."""
    before = await ledger.accounts()
    receipt = await ledger.submit(signer.write(terms))
    assert not receipt.accepted
    assert await ledger.accounts() == before
    return receipt.code


async def wealth(ledger: LocalLedger) -> int:
    """All money (micro-credits)."""
    return sum(sum(account) for account in (await ledger.accounts()).values())


@asynccontextmanager
async def reached(handler, patience_s: float = 60.0):
    """Serve a ledger by `handler`, and reach it as another node does."""
    async with serving(handler) as (client, url):
        remote = await LedgerClient.connect(client, url, network=NETWORK, patience_s=patience_s)
        try:
            yield remote, client, url
        finally:
            await remote.close()


def ledger_at(ledger, counts=None):
    """Serve a ledger as it is."""
    return reached(LedgerApi(ledger, (counts if counts is not None else []).append).handle)


async def ask(client, method: str, url: str, body: bytes = b""):
    """Status and JSON of an answer."""
    reply = await client.request(method, url, [], body)
    assert reply.header(b"content-type") == b"application/json"
    return reply.status, orjson.loads(await reply.body(10**7))


ANN, BOB, CAS = map(person, range(3))


def voucher(total_micro, payer=ANN, payee=BOB, day=DAY, purpose=WORK, domain=DOMAIN):
    return Voucher(payer.public.hex(), payee.id, day, purpose, total_micro, 1, "").signed_by(payer, domain)
