"""Reads from the journal what an account has paid by escrow on one day. Restored books lack the latest payments."""

from collections.abc import AsyncIterator

import orjson

from live_bridge.ledger.chain import ChainEntry, Genesis
from live_bridge.ledger.credit import SignedBy
from live_bridge.ledger.transactions import FIRST_CONFIRM_SEQUENCE, Hold, Settle, decode
from live_bridge.ledger.wallet import RENEWED

_PAGE = 500
_MAX_STRIDE = 1 << 20
"""A process numbers its transactions from its start in nanoseconds, so those of two processes are further apart than this."""


async def escrow_payments(signed_by: SignedBy, genesis: Genesis, account: str, day: str) -> dict[str, int]:
    """Return the micro-credits paid from each escrow that was opened from `day` on."""
    paid: dict[str, int] = {}
    async for entry in _entries_since(signed_by, genesis, account, day):
        if entry.accepted and entry.body:
            match decode(orjson.loads(entry.body)).terms:
                case Hold(hold_id=hold_id) if not hold_id.endswith(RENEWED):
                    paid[hold_id] = 0
                case Settle(hold_id=hold_id, amount_micro=amount_micro) if entry.reason != "late":
                    if hold_id.removesuffix(RENEWED) in paid:
                        paid[hold_id.removesuffix(RENEWED)] = amount_micro
    return paid


async def _entries_since(signed_by: SignedBy, genesis: Genesis, account: str, day: str) -> AsyncIterator[ChainEntry]:
    """Skip earlier days by bisection, within the transactions of each process."""

    def is_earlier(entry: ChainEntry) -> bool:
        return genesis.day(entry.at_us) < day

    sequence = 0
    while sequence < FIRST_CONFIRM_SEQUENCE:
        page = await signed_by(account, sequence + 1, _PAGE)
        for entry in page:
            if not is_earlier(entry):
                yield entry
        if len(page) < _PAGE or page[-1].sequence <= sequence:
            return
        sequence = page[-1].sequence
        stride = _MAX_STRIDE if is_earlier(page[-1]) else 0
        while stride >= _PAGE:
            ahead = await signed_by(account, sequence + stride, 1)
            if ahead and ahead[0].sequence == sequence + stride and is_earlier(ahead[0]):
                sequence += stride
            else:
                stride //= 2
