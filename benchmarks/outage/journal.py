"""Writes a ledger of many purchases by escrow, for the measurement of its audit."""

import asyncio
import hashlib
import secrets
import time
from math import inf
from typing import NamedTuple

from live_bridge.config import load_terms
from live_bridge.execution.framing import Delivery
from live_bridge.identity import Identity
from live_bridge.ledger.local import LocalLedger
from live_bridge.ledger.store import Store
from live_bridge.ledger.transactions import Hold, LedgerDomain, Open, Settle, Transaction, TransactionSigner

NETWORK = "benchmark"
NODES = 8
ASKING = 512
"""Settlements under way at once."""
AMOUNT_MICRO, TTL_US, TOKENS = 1000, 900_000_000, 10
LEDGER = Identity(b"L" * 32)
PEOPLE = [Identity(bytes([number]) * 32) for number in range(1, NODES + 1)]


class Pair(NamedTuple):
    """The two transactions of a settlement."""

    hold: Transaction
    settle: Transaction


def pairs(count: int) -> list[Pair]:
    """Write and sign the transactions of `count` settlements between NODES accounts."""
    domain = LedgerDomain(NETWORK, LEDGER.id)
    signers = [TransactionSigner(identity, domain) for identity in PEOPLE]
    digest = hashlib.sha256(b"an answer").digest()
    out = []
    for k in range(count):
        signer, payee, name = signers[k % NODES], PEOPLE[(k + 1) % NODES], secrets.token_hex(16)
        proof = Delivery.sign(payee, LEDGER.id, name, TOKENS, digest)
        hold = signer.write(Hold(name, payee.id, AMOUNT_MICRO, TTL_US, "work", name))
        out.append(Pair(hold, signer.write(Settle(name, AMOUNT_MICRO, TOKENS, proof))))
    return out


async def write_journal(store: Store, purchases: int) -> None:
    ledger = await LocalLedger.start(
        store, LEDGER, NETWORK, load_terms("paper"), time_scale=1.0, unix_s=time.time, count=print, tick_s=inf
    )
    await ledger.submit_all([TransactionSigner(identity, ledger.domain).write(Open()) for identity in PEOPLE])
    queue = iter(pairs(purchases))

    async def settle() -> None:
        for pair in queue:
            for transaction in pair:
                if not (await ledger.submit(transaction)).accepted:
                    raise SystemExit("outage: the ledger has refused a transaction of the benchmark")

    try:
        await asyncio.gather(*(settle() for _ in range(ASKING)))
    finally:
        await ledger.close()
