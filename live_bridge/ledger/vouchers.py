"""A voucher is one member's signed total of what it owes another for one day. The ledger pays the part that it has not paid yet."""

from dataclasses import dataclass, replace
from typing import NamedTuple, Self

from live_bridge.encoding import canonical_bytes
from live_bridge.identity import Identity, node_id, verify

VOUCHER = "wwwserve/1/voucher"
WORK, FEE = "work", "fee"
"""A buyer's credit pays for work, and a seller's stake pays its late fees."""
CLEARED, NOTHING_TO_CLEAR = "cleared", "nothing_to_clear"
NOT_COLLECTED = "not included: any vouchers that members have not cleared yet"


class Series(NamedTuple):
    """Of the vouchers that agree in these fields, only the highest counts."""

    payer: str
    payee: str
    day: str  # YYYY-MM-DD, in UTC
    purpose: str

    @property
    def row_id(self) -> str:
        """Its key in the ledger's table of holds. No escrow's id can contain a slash."""
        return "/".join(self)


@dataclass(frozen=True, slots=True)
class Voucher:
    public: str  # the payer's key
    payee: str
    day: str
    purpose: str
    total_micro: int
    requests: int
    signature: str

    @property
    def series(self) -> Series:
        return Series(node_id(bytes.fromhex(self.public)), self.payee, self.day, self.purpose)

    def signed_by(self, payer: Identity, domain: tuple[str, str]) -> Self:
        """`domain` names the network and the ledger."""
        return replace(self, signature=payer.sign(VOUCHER, self._payload(domain)).hex())

    def is_signed(self, domain: tuple[str, str]) -> bool:
        return verify(bytes.fromhex(self.public), VOUCHER, self._payload(domain), bytes.fromhex(self.signature))

    def _payload(self, domain: tuple[str, str]) -> bytes:
        return canonical_bytes(*domain, self.public, self.payee, self.day, self.purpose, self.total_micro, self.requests)


@dataclass(frozen=True)
class PresentedVoucher:
    """The highest voucher of a series that the ledger has seen, and what it has paid on that series."""

    voucher: Voucher
    paid_micro: int


class ClearingResult(NamedTuple):
    """It stands in the reason of the entry, so that a part of the journal explains itself."""

    moved_micro: int
    paid_micro: int  # on the whole series

    def reason(self, code: str) -> str:
        return f"{code}:{self.moved_micro}:{self.paid_micro}"

    @classmethod
    def from_reason(cls, reason: str) -> Self:
        return cls(*map(int, reason.split(":")[1:]))
