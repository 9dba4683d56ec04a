"""A node's wallet: creates transactions on its own account, submits them to the ledger, and proves them to peers."""

import asyncio
import secrets
from collections.abc import Awaitable, Callable
from typing import NamedTuple

import orjson

from live_bridge.execution.framing import Deadline, Delivery
from live_bridge.identity import Identity
from live_bridge.ledger.chain import Genesis, TransactionReceipt, is_signed, refusal
from live_bridge.ledger.local import Ledger
from live_bridge.ledger.store import StoreError
from live_bridge.ledger.transactions import (
    LONGEST_TTL_US,
    Clear,
    Deliver,
    Duel,
    Hold,
    Open,
    Settle,
    Side,
    Stake,
    Transaction,
    TransactionError,
    TransactionSigner,
    Unstake,
    VerifiedTransaction,
    Vote,
    check,
    decode,
    duel_name,
    encode,
)
from live_bridge.ledger.vouchers import Voucher

MICRO_S = 1_000_000
HOLD_PATIENCE_S = 2.0
"""Wall-clock seconds that a request waits for its escrow; without one, this node can execute it."""
AGAIN_S = 1.0
"""Wall-clock seconds until an important transaction is sent again."""
LEDGER_AWAY = "ledger_away"
"""Reason of a local rejection: the ledger has not answered."""
RENEWED = ":renewed"
"""Suffix of the id of an escrow that replaces an expired or lost one."""
HOLD_GONE = "hold_expired", "no_such_hold"


class Escrow(NamedTuple):
    """Credit held in escrow for one request."""

    hold_id: str
    payee: str
    amount_micro: int
    request: str
    transaction: Transaction  # signed by the payer
    receipt: TransactionReceipt  # the ledger's signature: with the transaction, it proves to the payee that the credit is there


class Wallet:
    """The transactions of one account."""

    def __init__(
        self,
        ledger: Ledger,
        identity: Identity,
        ttl_s: float,
        on_result: Callable[[str, TransactionReceipt | None], None],
        spawn: Callable[[Awaitable[object]], None],
    ) -> None:
        """Take the ledger.

        ttl_s       market s after which an escrow is refunded
        on_result   called with the kind and receipt of every transaction; None while the ledger does not answer
        spawn       starts a background task
        """
        self.ledger = ledger
        self.domain = ledger.genesis.domain
        self._signer = TransactionSigner(identity, self.domain)
        self.account = identity.id
        self._ttl_us = round(ttl_s * MICRO_S)
        self._on_result = on_result
        self._spawn = spawn
        self._late: set[asyncio.Future[TransactionReceipt]] = set()

    @property
    def is_stalled(self) -> bool:
        """Whether the ledger's answer to a hold is overdue."""
        return bool(self._late)

    async def open(self) -> TransactionReceipt:
        """Open the account, once for all runs."""
        return await self._submit(self._signer.write(Open()))

    def new_hold_id(self) -> str:
        return f"{self.account[:12]}.{secrets.token_hex(8)}"

    async def hold(
        self, payee: str, amount_micro: int, purpose: str, request: str, hold_id: str = ""
    ) -> Escrow | TransactionReceipt:
        """Hold credit in escrow; return the ledger's rejection if it fails.

        An unreachable ledger counts as a rejection; after the first timeout, further requests do not wait for it. An escrow that
        is created after all is released.
        """
        if self.is_stalled:
            return refusal("", self.account, LEDGER_AWAY)
        hold_id = hold_id or self.new_hold_id()
        transaction = self._signer.write(Hold(hold_id, payee, amount_micro, self._ttl_us, purpose, request))
        asked = asyncio.ensure_future(self._submit(transaction))
        try:
            done, _ = await asyncio.wait((asked,), timeout=HOLD_PATIENCE_S)
        except asyncio.CancelledError:
            self._abandon(asked, hold_id)
            raise
        if not done:
            self._late.add(asked)
        if not done or isinstance(asked.exception(), StoreError):
            self._abandon(asked, hold_id)
            self._on_result("hold", None)
            return refusal("", self.account, LEDGER_AWAY)
        receipt = asked.result()
        if not receipt.accepted:
            return receipt
        return Escrow(hold_id, payee, amount_micro, request, transaction, self.ledger.signed(receipt))

    def _abandon(self, asked: asyncio.Future[TransactionReceipt], hold_id: str) -> None:
        """Abandon a pending escrow: if it is created after all, release it at once."""

        async def give_back() -> None:
            try:
                made = (await asked).accepted
            except StoreError:
                made = True  # its result is unknown
            finally:
                self._late.discard(asked)
            if made:
                await self._submit_until_answered(self._signer.write(Settle(hold_id, 0, 0, None)))

        self._spawn(give_back())

    async def settle(
        self, held: Escrow, amount_micro: int, tokens: int, delivery: Delivery | None, deadline: Deadline | None = None
    ) -> TransactionReceipt:
        """Settle an escrow: pay an amount, with the payee's signed receipt; retried until the ledger answers."""
        terms = Settle(held.hold_id, amount_micro, tokens, delivery, deadline)
        return await self._submit_until_answered(self._signer.write(terms))

    async def settle_debt(self, payee: str, terms: Settle) -> tuple[int, TransactionReceipt]:
        """Settle an escrow; return the sequence number and the receipt of the last transaction. Safe to repeat.

        Only the terms for a late answer have a deadline. Any other answer whose escrow is gone is paid through a new one,
        since a transfer would look like a gift. That one outlasts any outage, so no third is needed.
        """
        transaction = self._signer.write(terms)
        receipt = await self._submit_until_answered(transaction)
        if receipt.code in HOLD_GONE and terms.amount_micro and not terms.deadline:
            renewed = Hold(terms.hold_id + RENEWED, payee, terms.amount_micro + 1, LONGEST_TTL_US, "work", terms.hold_id)
            transaction = self._signer.write(renewed)
            receipt = await self._submit_until_answered(transaction)
            if receipt.accepted or receipt.code == "hold_exists":
                transaction = self._signer.write(Settle(renewed.hold_id, terms.amount_micro, terms.tokens, None))
                receipt = await self._submit_until_answered(transaction)
        return transaction.sequence, receipt

    async def deliver(self, hold_id: str, digest: str) -> TransactionReceipt:
        """Report that the answer for an escrow is complete; retried until the ledger answers."""
        return await self._submit_until_answered(self._signer.write(Deliver(hold_id, digest)))

    async def clear(self, voucher: Voucher) -> TransactionReceipt:
        """After a StoreError, retry in the background, so that `on_result` also reports the end of the outage."""
        transaction = self._signer.write(Clear(voucher))
        try:
            return await self._submit(transaction)
        except StoreError:
            self._on_result(transaction.kind, None)
            self._spawn(self._submit_until_answered(transaction))
            raise

    async def stake(self, amount_micro: int) -> TransactionReceipt:
        return await self._submit(self._signer.write(Stake(amount_micro)))

    async def unstake(self, amount_micro: int) -> TransactionReceipt:
        """Start to release stake."""
        return await self._submit(self._signer.write(Unstake(amount_micro)))

    def name_duel(self, request: str, a: Side, b: Side) -> str:
        """Return the id of the duel between two executors of one request; judges sign it with their votes."""
        return duel_name(self.domain.network, self.account, request, a, b)

    async def duel(self, request: str, a: Side, b: Side, votes: list[Vote]) -> tuple[TransactionReceipt, dict[str, object]]:
        """Settle a duel by its votes; return the receipt, and the proof of the result for others."""
        terms = Duel(self.name_duel(request, a, b), a.executor, b.executor, a.hold_id, b.hold_id, tuple(votes))
        transaction = self._signer.write(terms)
        receipt = await self._submit_until_answered(transaction)
        return receipt, _proof(transaction, self.ledger.signed(receipt))

    async def _submit(self, transaction: Transaction) -> TransactionReceipt:
        receipt = await self.ledger.submit(transaction)
        self._on_result(transaction.kind, receipt)
        return receipt

    async def _submit_until_answered(self, transaction: Transaction) -> TransactionReceipt:
        """Send the same transaction until the ledger answers; repetitions have no effect."""
        while True:
            try:
                return await self._submit(transaction)
            except StoreError:
                self._on_result(transaction.kind, None)
                await asyncio.sleep(AGAIN_S)


def escrow_proof(held: Escrow) -> dict[str, object]:
    """Encode the proof of payment for an executor."""
    return _proof(held.transaction, held.receipt)


def _proof(transaction: Transaction, receipt: TransactionReceipt) -> dict[str, object]:
    """Encode the proof of what an account has signed and the ledger has accepted."""
    return {"transaction": orjson.loads(encode(transaction)), "receipt": list(receipt)}


def _proven(proof: object, genesis: Genesis) -> tuple[VerifiedTransaction, TransactionReceipt] | str:
    """Verify a proof; return its transaction and the ledger's receipt, or the reason of the failure."""
    if (
        not isinstance(proof, dict)
        or not isinstance(proof.get("receipt"), list)
        or len(proof["receipt"]) != len(TransactionReceipt._fields)
    ):
        return "no proof of payment"
    receipt = TransactionReceipt(*proof["receipt"])
    try:
        checked = check(decode(proof.get("transaction")), genesis.domain)
    except TransactionError as error:
        return str(error)
    if receipt.transaction_id != checked.transaction_id.hex() or receipt.accepted is not True:
        return "the receipt is not for an accepted hold"
    if not is_signed(receipt, genesis.network, bytes.fromhex(genesis.public)):
        return "the receipt is not signed by the ledger"
    return checked, receipt


def verify_escrow(proof: object, genesis: Genesis, payer: str, payee: str, purpose: str) -> tuple[Hold, int] | str:
    """Verify a proof of payment; return the hold and its time (market microseconds of the ledger), or the reason of the failure.

    genesis    genesis of the ledger that both use
    purpose    purpose that the escrow must have: work or judge
    """
    found = _proven(proof, genesis)
    if isinstance(found, str):
        return found
    checked, receipt = found
    terms = checked.signed.terms
    if not isinstance(terms, Hold) or checked.account != payer or terms.payee != payee:
        return "the transaction is not a hold by the sender for this node"
    if terms.purpose != purpose:
        return f"the hold is for {terms.purpose}, not for {purpose}"
    return terms, receipt.at_us


def verify_duel_result(proof: object, genesis: Genesis, me: str) -> tuple[str, bool] | None:
    """Verify the result of a duel for `me` by the transaction and the ledger's receipt; None if it proves nothing.

    returns   id of the duel, and whether `me` has won
    """
    found = _proven(proof, genesis)
    if isinstance(found, str) or not isinstance(terms := found[0].signed.terms, Duel):
        return None
    winner = {"won_by_a": terms.executor_a, "won_by_b": terms.executor_b}.get(found[1].code)
    return None if winner is None or me not in {terms.executor_a, terms.executor_b} else (terms.duel_id, winner == me)
