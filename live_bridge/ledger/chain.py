"""The journal: every transaction with its result, as a hash chain."""

import hashlib
import time
from collections.abc import Mapping
from typing import Any, NamedTuple

import orjson

from live_bridge.encoding import canonical_bytes, parse_json_or_none
from live_bridge.identity import Identity, node_id, verify
from live_bridge.ledger.transactions import LedgerDomain
from wwwserve.market.market_config import MICRO, MarketConfig, to_record

RECEIPT = "wwwserve/1/ledger-receipt"
GENESIS = "wwwserve/1/ledger-founding"
HEAD = "wwwserve/1/ledger-head"
CHANGES = "wwwserve/1/ledger-changes"
MICROSECONDS = 1_000_000
NOWHERE = -1
"""Height in a receipt whose transaction is not in the journal: it had no effect and is not stored."""
EMPTY = bytes(32)


class ChainError(ValueError):
    """A journal that cannot be used; the text names key, value and way out."""


class Balances(NamedTuple):
    """The balances of an account, in micro-credits."""

    credit_micro: int
    stake_micro: int
    unbonding_micro: int
    escrow_micro: int


NOTHING = Balances(0, 0, 0, 0)


class ChainEntry(NamedTuple):
    place: int  # height in the journal, under the name that its column and JSON have; 0 is the genesis
    at_us: int  # market microseconds since the genesis; never decreases
    account: str  # the account that signed the transaction; empty for entries of the ledger itself
    sequence: int
    transaction_id: bytes
    body: bytes  # the transaction as JSON
    accepted: bool
    reason: str  # reason of the rejection, or the result
    after: Balances  # balances of the account afterwards
    digest: bytes  # hash of this entry and, through the previous digest, of all before


def hash_chained(before: bytes, entry: ChainEntry) -> ChainEntry:
    """Set the digest of an entry; `before` is the digest of the previous one."""
    credit, stake, unbonding, escrow = entry.after
    words = (  # none of them can contain a space
        f"{entry.place} {entry.at_us} {entry.account} {entry.sequence} {int(entry.accepted)} {entry.reason} "
        f"{credit} {stake} {unbonding} {escrow}"
    )
    digest = hashlib.sha256(canonical_bytes(before, words, entry.transaction_id, entry.body)).digest()
    return ChainEntry(*entry[:-1], digest)


class TransactionReceipt(NamedTuple):
    """The ledger's signed result of a transaction. Repeating the transaction returns the same receipt, without a further effect."""

    transaction_id: str
    account: str
    place: int  # height in the journal; NOWHERE when the transaction is not in it
    at_us: int
    accepted: bool
    reason: str  # `code` is a key of `rules.REASONS`; empty if there is none
    credit_micro: int  # balances of the account after the transaction
    stake_micro: int
    unbonding_micro: int
    escrow_micro: int
    digest: str  # digest of the entry: a receipt can prove that a journal was rewritten
    signature: str  # the ledger's signature, RECEIPT over `receipt_payload`; empty inside the ledger's own process

    @property
    def code(self) -> str:
        """Return the reason without its explanation."""
        return self.reason.partition(":")[0]

    @property
    def balances(self) -> Balances:
        return Balances(self.credit_micro, self.stake_micro, self.unbonding_micro, self.escrow_micro)


def receipt_of(entry: ChainEntry) -> TransactionReceipt:
    """Return the receipt of a transaction in the journal."""
    head = entry.transaction_id.hex(), entry.account, entry.place, entry.at_us, entry.accepted, entry.reason
    return TransactionReceipt(*head, *entry.after, entry.digest.hex(), "")


def refusal(transaction_id: str, account: str, reason: str) -> TransactionReceipt:
    """Return the receipt of a transaction that is rejected without an entry in the journal."""
    return TransactionReceipt(transaction_id, account, NOWHERE, 0, False, reason, *NOTHING, "", "")


def receipt_payload(domain: LedgerDomain, receipt: TransactionReceipt) -> bytes:
    """Return the bytes that a ledger signs for a receipt."""
    return canonical_bytes(*domain, *(int(part) if isinstance(part, bool) else part for part in receipt[:-1]))


def sign_receipt(identity: Identity, network: str, receipt: TransactionReceipt) -> TransactionReceipt:
    """Sign a receipt as the ledger; the signature is deterministic."""
    signed_bytes = receipt_payload(LedgerDomain(network, identity.id), receipt)
    return receipt._replace(signature=identity.sign(RECEIPT, signed_bytes).hex())


def is_signed(receipt: TransactionReceipt, network: str, ledger: bytes) -> bool:
    """Return whether the ledger with this public key has signed the receipt; False if it is malformed."""
    try:
        return verify(
            ledger, RECEIPT, receipt_payload(LedgerDomain(network, node_id(ledger)), receipt), bytes.fromhex(receipt.signature)
        )
    except TypeError, ValueError:
        return False


def view_payload(domain: LedgerDomain, head: ChainEntry, at_us: int, accounts: Mapping[str, Balances]) -> bytes:
    """Return the bytes that a ledger signs for its balances, domain HEAD."""
    flat = [part for name in sorted(accounts) for part in (name, *accounts[name])]
    return canonical_bytes(*domain, head.place, head.digest, at_us, *flat)


class Genesis(NamedTuple):
    """Entry 0: the parameters of a ledger. They never change, since a replay of the journal depends on them."""

    network: str
    public: str  # public key of the ledger
    founded_us: int  # wall-clock microseconds since 1970
    speed_micro: int  # market seconds per wall-clock second, in millionths
    initial_credit_micro: int
    initial_stake_micro: int
    unbond_us: int
    duel_ttl_us: int
    judges: int
    slash_per_mille: int
    min_stake_micro: int
    minority_slash_per_mille: int
    late_fee_per_mille: int
    signature: str

    @property
    def domain(self) -> LedgerDomain:
        """Return the domain in which transactions of this ledger are valid."""
        return LedgerDomain(self.network, node_id(bytes.fromhex(self.public)))

    @property
    def endowment_micro(self) -> int:
        """Return the credits minted for each new account. Only a change of its line adds or removes any."""
        return self.initial_credit_micro + self.initial_stake_micro

    def unix_s(self, at_us: int) -> float:
        return self.founded_us / MICROSECONDS + at_us / self.speed_micro

    def day(self, at_us: int) -> str:
        """Return the date in UTC of a time on the ledger's clock."""
        return time.strftime("%Y-%m-%d", time.gmtime(self.unix_s(at_us)))

    def at_us(self, unix_s: float) -> int:
        """Return the market microseconds since the genesis, never below 0."""
        return max(int((unix_s * MICROSECONDS - self.founded_us) * self.speed_micro / MICRO), 0)


LEDGER_TERMS = (
    *("initial_credit", "initial_stake", "unbonding_period_s", "duel_timeout_s", "judges"),
    *("slash_per_mille", "min_stake", "minority_slash_per_mille", "late_fee_per_mille"),
)
"""The terms of a market that its genesis fixes."""


def make_genesis(identity: Identity, network: str, terms: MarketConfig, unix_s: float, time_scale: float) -> Genesis:
    """Create and sign the genesis of a ledger.

    time_scale   market seconds per wall-clock second, > 0
    """
    record = to_record(terms, 1)[0]
    unsigned = Genesis(
        network,
        identity.public.hex(),
        round(unix_s * MICROSECONDS),
        round(time_scale * MICRO),
        record.initial_credit_micro,
        record.initial_stake_micro,
        round(terms.unbonding_period_s * MICROSECONDS),
        round(terms.duel_timeout_s * MICROSECONDS),
        terms.judges,
        terms.slash_per_mille,
        record.min_stake_micro,
        terms.minority_slash_per_mille,
        terms.late_fee_per_mille,
        "",
    )
    return unsigned._replace(signature=identity.sign(GENESIS, canonical_bytes(*unsigned[:-1])).hex())


def genesis_entry(genesis: Genesis) -> ChainEntry:
    """Encode a genesis as entry 0."""
    body = orjson.dumps(genesis._asdict())
    transaction_id = hashlib.sha256(canonical_bytes(*genesis[:-1])).digest()
    return hash_chained(EMPTY, ChainEntry(0, 0, "", 0, transaction_id, body, True, "", NOTHING, EMPTY))


def read_genesis(body: bytes) -> Genesis:
    """Decode entry 0.

    errors   ChainError when it is malformed, of an earlier version, or not signed by the ledger
    """
    value = parse_json_or_none(body)
    if isinstance(value, dict) and "founded_us" in value and (other := value.keys() ^ set(Genesis._fields)):
        raise ChainError(
            f"entry 0: the ledger was created by another version, whose terms differ in {', '.join(sorted(other))}; "
            "use that version, or create a new ledger elsewhere"
        )
    try:
        genesis = Genesis(**value)
        good = verify(bytes.fromhex(genesis.public), GENESIS, canonical_bytes(*genesis[:-1]), bytes.fromhex(genesis.signature))
    except (ValueError, TypeError, AttributeError) as error:
        raise ChainError(f"entry 0: is not the genesis of a ledger ({error}); is this a journal of live_bridge?") from None
    if not good:
        raise ChainError("entry 0: the genesis is not signed by its ledger; the journal is forged")
    return genesis


def same_ledger(found_there: Genesis, wanted: Genesis) -> None:
    """Reject a ledger whose genesis differs from the settings.

    errors   ChainError that names every key that differs
    """
    free = {"founded_us", "signature"}
    there, here = found_there._asdict(), wanted._asdict()
    changed = [key for key in there if key not in free and there[key] != here[key]]
    if changed:
        errors = ", ".join(f"{key} {there[key]} (now {here[key]})" for key in changed)
        sources = {
            "network": f"network={found_there.network}",
            "speed_micro": f"time_scale={found_there.speed_micro / MICRO:g}",
            "public": "its own ledger.key",
        }
        way_out = " and ".join(dict.fromkeys(sources.get(key, "the `market` of its first start") for key in changed))
        raise ChainError(f"ledger: was created with {errors}; restore them with {way_out}, or create a new ledger elsewhere")


def to_json(entry: ChainEntry) -> dict[str, Any]:
    return {
        "place": entry.place,
        "at_us": entry.at_us,
        "account": entry.account,
        "sequence": entry.sequence,
        "transaction_id": entry.transaction_id.hex(),
        "body": entry.body.decode(),
        "accepted": entry.accepted,
        "reason": entry.reason,
        "after": list(entry.after),
        "digest": entry.digest.hex(),
    }


def from_json(value: Any) -> ChainEntry:
    """Decode an entry from JSON.

    errors   ChainError
    """
    try:
        body = value["body"].encode()
        transaction_id, digest = bytes.fromhex(value["transaction_id"]), bytes.fromhex(value["digest"])
        head = value["place"], value["at_us"], value["account"], value["sequence"]
        return ChainEntry(*head, transaction_id, body, value["accepted"], value["reason"], Balances(*value["after"]), digest)
    except (KeyError, TypeError, ValueError, AttributeError) as error:
        raise ChainError(f"journal: an entry cannot be read: {error!r}") from None
