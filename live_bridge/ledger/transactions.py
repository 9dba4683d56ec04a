"""Transactions on a ledger: their types, encodings and signatures. This module does not know balances.

A transaction is bound to a network, a ledger and a sequence number that its account uses once. It is invalid anywhere else, and
cannot be replayed.
"""

import hashlib
import re
import time
from collections.abc import Callable
from dataclasses import dataclass, fields
from datetime import date
from typing import Any, NamedTuple, get_args

import orjson

from live_bridge.encoding import canonical_bytes, shrink_to_fit
from live_bridge.execution.framing import Deadline, Delivery
from live_bridge.identity import ID_BYTES, Identity, node_id, verify
from live_bridge.ledger.vouchers import FEE, WORK, Voucher
from wwwserve.market.duel import ABSTAIN, FOR_A, FOR_B

TRANSACTION = "wwwserve/1/order"
VOTE = "wwwserve/1/vote"
LARGEST = 2**63 - 1
LONGEST_TTL_US = 10**15
MOST_JUDGES = 3
MAX_LINE_MICRO = 10**15
MAX_REFERENCE = 140
"""Characters, as in a SEPA transfer."""
FIRST_CONFIRM_SEQUENCE = 2**62
"""Above the sequence numbers that follow the wall clock."""
VERDICTS = {"A": FOR_A, "B": FOR_B, "abstain": ABSTAIN}
"""Verdict of a judge -> vote in market/duel.py."""


class TransactionError(ValueError):
    """An invalid transaction; `code` is for programs, the text names key, rule and value.

    `transaction_id` (hexadecimal) is empty when the transaction is too malformed to have one.
    """

    def __init__(self, code: str, text: str, transaction_id: str = "") -> None:
        super().__init__(text)
        self.code = code
        self.transaction_id = transaction_id


@dataclass(frozen=True, slots=True)
class Open:
    """Open the signer's account with the network's endowment. The sequence number is 0, so that it can happen only once."""


@dataclass(frozen=True, slots=True)
class Pay:
    """Transfer credit to another account."""

    payee: str
    amount_micro: int


@dataclass(frozen=True, slots=True)
class Hold:
    """Hold credit in escrow for work that starts now; it is refunded if it is not settled in time."""

    hold_id: str  # unique in a ledger; random, so that no other account can use it first
    payee: str
    amount_micro: int
    ttl_us: int  # market microseconds
    purpose: str  # work or judge: what the payee signs for; only work can be in a duel
    request: str  # tag of the request: both holds of a duel have the same


@dataclass(frozen=True, slots=True)
class Settle:
    """Settle a hold of the signer: pay `amount_micro` of it and refund the rest. 0 releases it.

    With a deadline signed by the payee, everything is refunded if the answer was delivered later.
    """

    hold_id: str
    amount_micro: int
    tokens: int  # tokens counted by the signer
    delivery: Delivery | None
    deadline: Deadline | None = None


@dataclass(frozen=True, slots=True)
class Deliver:
    """Record when the signer's answer was complete, so that an origin gains nothing by settling late."""

    hold_id: str
    digest: str  # SHA-256 of the answer's bytes


@dataclass(frozen=True, slots=True)
class Stake:
    """Convert free credit to stake."""

    amount_micro: int


@dataclass(frozen=True, slots=True)
class Unstake:
    """Start to convert stake back to credit."""

    amount_micro: int


@dataclass(frozen=True, slots=True)
class Vote:
    """A judge's signed vote. A duel lists only judges that have voted."""

    judge: str
    verdict: str  # one of VERDICTS
    public: str
    signature: str

    @staticmethod
    def cast(judge: Identity, ledger: str, duel_id: str, executor_a: str, executor_b: str, verdict: str) -> Vote:
        """Sign a vote; it is valid in this duel of these two answers only, at the ledger with the id `ledger`."""
        signed_bytes = canonical_bytes(ledger, duel_id, executor_a, executor_b, VERDICTS[verdict])
        return Vote(judge.id, verdict, judge.public.hex(), judge.sign(VOTE, signed_bytes).hex())

    def is_cast(self, ledger: str, duel_id: str, executor_a: str, executor_b: str) -> bool:
        """Return whether the judge has signed this vote in this duel."""
        public = bytes.fromhex(self.public)
        signed_bytes = canonical_bytes(ledger, duel_id, executor_a, executor_b, VERDICTS[self.verdict])
        return node_id(public) == self.judge and verify(public, VOTE, signed_bytes, bytes.fromhex(self.signature))


@dataclass(frozen=True, slots=True)
class Duel:
    """Settle a duel between two executors of a request of the signer: the votes decide whose stake moves."""

    duel_id: str
    executor_a: str
    executor_b: str
    hold_a: str
    hold_b: str
    judges: tuple[Vote, ...]


@dataclass(frozen=True, slots=True)
class Line:
    """Change an account's line of credit and its free credit alike, so that its debt stays. The ledger's key signs it."""

    member: str
    change_micro: int


@dataclass(frozen=True, slots=True)
class Confirm:
    """Record a settlement: the signer has received money outside the ledger, and returns that much credit to the payer."""

    payer: str
    amount_micro: int
    reference: str

    @property
    def sequence(self) -> int:
        """The only sequence number that it may have, so that each reference of a payer counts once."""
        digest = hashlib.sha256(canonical_bytes(self.payer, self.reference.encode().lower())).digest()
        return FIRST_CONFIRM_SEQUENCE + int.from_bytes(digest) % FIRST_CONFIRM_SEQUENCE


@dataclass(frozen=True, slots=True)
class Payout:
    """Record a settlement for a payee who was removed, and so cannot confirm it. The ledger's key signs it."""

    payee: str
    payer: str
    amount_micro: int
    reference: str


@dataclass(frozen=True, slots=True)
class Clear:
    """Pay what is unpaid of a voucher, as far as its payer can. Its payer or its payee submits this."""

    voucher: Voucher


Terms = Open | Pay | Hold | Settle | Deliver | Stake | Unstake | Duel | Line | Confirm | Payout | Clear
CREDIT_KINDS = "line", "confirm", "payout"
"""These enter the journal only if they are accepted."""
KINDS: dict[str, type[Terms]] = {kind.__name__.lower(): kind for kind in get_args(Terms)}
_SIGNED: dict[str, type[Delivery | Deadline | Voucher]] = {"delivery": Delivery, "deadline": Deadline, "voucher": Voucher}
"""Parts with a signature of their own."""
NAMES = {kind: name for name, kind in KINDS.items()}
_PARTS = {kind: tuple(field.name for field in fields(kind)) for kind in (*KINDS.values(), *_SIGNED.values(), Vote)}


@dataclass(frozen=True, slots=True)
class Transaction:
    """A transaction as it is sent and stored."""

    kind: str
    public: str  # public key of the account's owner, hexadecimal
    sequence: int  # used once per account; 0 is for `open`
    terms: Terms
    signature: str


class LedgerDomain(NamedTuple):
    """The domain of a transaction: a network, and the id of its ledger."""

    network: str
    ledger: str


class VerifiedTransaction(NamedTuple):
    """A transaction whose form and signatures are valid."""

    signed: Transaction
    account: str
    transaction_id: bytes  # 32 bytes: SHA-256 of the signed bytes
    body: bytes  # canonical JSON


def payload(transaction: Transaction, domain: LedgerDomain) -> bytes:
    """Return the bytes that the owner of an account signs, domain TRANSACTION."""
    return canonical_bytes(
        domain.network,
        domain.ledger,
        transaction.public,
        transaction.sequence,
        transaction.kind,
        *_flat(transaction.terms),
    )


def transaction_id(transaction: Transaction, domain: LedgerDomain) -> bytes:
    """Return the id of a transaction (32 bytes): the hash of its signed bytes."""
    return hashlib.sha256(payload(transaction, domain)).digest()


class Side(NamedTuple):
    """One executor of a duel: its account, its hold, and the digest of the answer that it has signed."""

    executor: str
    hold_id: str
    digest: str


def duel_name(network: str, origin: str, request: str, a: Side, b: Side) -> str:
    """Return the id of a duel: a hash of everything that is judged, so that a vote is valid in one duel only (40 hex digits)."""
    return hashlib.sha256(canonical_bytes("duel", network, origin, request, *a, *b)).digest()[:ID_BYTES].hex()


class TransactionSigner:
    """Creates and signs the transactions of one account."""

    def __init__(self, identity: Identity, domain: LedgerDomain, sequence: int | None = None) -> None:
        """Start after `sequence`; None = after the wall clock in nanoseconds, which no earlier process can have reached."""
        self.identity = identity
        self.domain = domain
        self._sequence = time.time_ns() if sequence is None else sequence

    def write(self, terms: Terms) -> Transaction:
        """Sign a transaction with the next sequence number."""
        if isinstance(terms, Open):
            return self._signed(terms, 0)
        if isinstance(terms, Confirm):
            return self._signed(terms, terms.sequence)
        self._sequence += 1
        return self._signed(terms, self._sequence)

    def _signed(self, terms: Terms, sequence: int) -> Transaction:
        transaction = Transaction(NAMES[type(terms)], self.identity.public.hex(), sequence, terms, "")
        signature = self.identity.sign(TRANSACTION, payload(transaction, self.domain)).hex()
        return Transaction(transaction.kind, transaction.public, sequence, terms, signature)


def check(transaction: Transaction, domain: LedgerDomain) -> VerifiedTransaction:
    """Verify form and signatures of a transaction; LedgerRules checks balances.

    errors   TransactionError malformed, signature, delivery_signature, deadline_signature, vote_signature, voucher_signature
    """
    validate(transaction)
    signed_bytes = payload(transaction, domain)
    name = hashlib.sha256(signed_bytes).digest()
    public = bytes.fromhex(transaction.public)
    account = node_id(public)
    if not verify(public, TRANSACTION, signed_bytes, bytes.fromhex(transaction.signature)):
        raise TransactionError(
            "signature", f"signature: is not {account}'s for this transaction, network and ledger; sign it again", name.hex()
        )
    if isinstance(transaction.terms, Settle):
        _check_settle(transaction.terms, domain, name.hex())
    if isinstance(transaction.terms, Duel):
        _check_votes(transaction.terms, domain, name.hex())
    if isinstance(transaction.terms, Clear):
        check_voucher(transaction.terms.voucher, domain, name.hex())
    return VerifiedTransaction(transaction, account, name, encode(transaction))


def check_voucher(voucher: Voucher, domain: LedgerDomain, name: str = "") -> None:
    if not voucher.is_signed(domain):
        raise TransactionError("voucher_signature", "voucher: is not signed by its payer for this network and ledger", name)


def decode_voucher(value: Any) -> Voucher:
    """Decode parsed JSON and validate its form, but not its signature.

    errors   TransactionError malformed
    """
    _keys(value, _PARTS[Voucher], "voucher")
    voucher = Voucher(**value)
    _prove(voucher, _CHECKS[Voucher])
    return voucher


def _check_settle(settle: Settle, domain: LedgerDomain, name: str) -> None:
    hold_id, proof, due = settle.hold_id, settle.delivery, settle.deadline
    if proof is not None and not proof.is_signed(domain.ledger, hold_id):
        raise TransactionError(
            "delivery_signature", f"delivery: is not signed for hold {hold_id} and these tokens and digest", name
        )
    if due is not None and not due.is_signed(domain.ledger, hold_id):
        raise TransactionError("deadline_signature", f"deadline: is not signed for hold {hold_id} and this time", name)


def _check_votes(duel: Duel, domain: LedgerDomain, name: str) -> None:
    for vote in duel.judges:
        if not vote.is_cast(domain.ledger, duel.duel_id, duel.executor_a, duel.executor_b):
            raise TransactionError(
                "vote_signature", f"judges: the vote of {vote.judge} in duel {duel.duel_id} is not signed by it", name
            )


def encode(transaction: Transaction) -> bytes:
    """Encode a transaction as canonical JSON."""
    return shrink_to_fit(orjson.dumps(transaction))


def decode(value: Any) -> Transaction:
    """Decode a transaction from parsed JSON with exactly the expected keys. `check` validates the values.

    errors   TransactionError malformed
    """
    _keys(value, ("kind", "public", "sequence", "terms", "signature"), "transaction")
    kind = value["kind"]
    if not isinstance(kind, str) or kind not in KINDS:
        raise TransactionError("malformed", f"kind: must be one of {', '.join(KINDS)}, got {_shown(kind)}")
    terms = value["terms"]
    _keys(terms, _PARTS[KINDS[kind]], kind)
    parts = dict(terms)
    for name, form in _SIGNED.items():
        if parts.get(name) is not None:
            _keys(parts[name], _PARTS[form], name)
            parts[name] = form(**parts[name])
    if "judges" in parts:
        parts["judges"] = _votes(parts["judges"])
    return Transaction(kind, value["public"], value["sequence"], KINDS[kind](**parts), value["signature"])


def _votes(value: Any) -> tuple[Vote, ...]:
    if not isinstance(value, list):
        raise TransactionError("malformed", "judges: must be a list")
    for vote in value:
        _keys(vote, _PARTS[Vote], "judges")
    return tuple(Vote(**vote) for vote in value)


def _keys(value: Any, names: tuple[str, ...], source: str) -> None:
    if not isinstance(value, dict) or set(value) != set(names):
        found = ", ".join(sorted(map(str, value)))[:200] if isinstance(value, dict) else type(value).__name__
        raise TransactionError("malformed", f"{source}: must hold {', '.join(names) or 'nothing'}, found {found or 'nothing'}")


def _flat(part: Any) -> list[str | int]:
    """Return the signed fields of a transaction's terms, in order; a count precedes each part that can be missing or repeated."""
    out: list[str | int] = []
    for name in _PARTS[type(part)]:
        value = getattr(part, name)
        if isinstance(value, (str, int)):
            out.append(value)
        elif value is None:
            out.append(0)
        elif isinstance(value, tuple):
            out += [len(value), *(field for each in value for field in _flat(each))]
        else:
            out += [1, *_flat(value)]
    return out


def _text(pattern: str, rule: str) -> tuple[Callable[[Any], bool], str]:
    whole = re.compile(pattern)
    return lambda value: isinstance(value, str) and whole.fullmatch(value) is not None, rule


def _whole(low: int, high: int = LARGEST) -> tuple[Callable[[Any], bool], str]:
    return lambda value: type(value) is int and low <= value <= high, f"a whole number in [{low}, {high}]"


def _is_day(value: Any) -> bool:
    try:
        return bool(date.fromisoformat(value).isoformat() == value)
    except TypeError, ValueError:
        return False


_ID = _text("[0-9a-f]{40}", "40 hexadecimal characters")
_TAG = _text("[A-Za-z0-9._:-]{1,64}", "1 to 64 of A-Z a-z 0-9 . _ : -")
_KEY = _text("[0-9a-f]{64}", "64 hexadecimal characters")
_SIGNATURE = _text("[0-9a-f]{128}", "128 hexadecimal characters")
_NUMBER = _whole(0)
_SHAPES: dict[str, tuple[Callable[[Any], bool], str]] = {
    "public": _KEY, "signature": _SIGNATURE, "sequence": _NUMBER, "payee": _ID, "amount_micro": _whole(1), "hold_id": _TAG,
    "ttl_us": _whole(1, LONGEST_TTL_US), "purpose": _TAG, "request": _TAG, "tokens": _NUMBER, "digest": _KEY, "duel_id": _ID,
    "executor_a": _ID, "executor_b": _ID, "hold_a": _TAG, "hold_b": _TAG, "judge": _ID, "until_us": _NUMBER,
    "member": _ID, "change_micro": _whole(-MAX_LINE_MICRO, MAX_LINE_MICRO), "payer": _ID,
    "reference": _text(rf"[^\x00-\x1f\x7f-\x9f\ud800-\udfff]{{1,{MAX_REFERENCE}}}", f"1 to {MAX_REFERENCE} printable characters"),
    "day": (_is_day, "a day as YYYY-MM-DD"), "total_micro": _whole(1, MAX_LINE_MICRO), "requests": _whole(1, MAX_LINE_MICRO),
    "verdict": _text("|".join(VERDICTS), f"one of {', '.join(VERDICTS)}"),
}  # fmt: skip
_SHAPES_BY_KIND: dict[tuple[type, str], tuple[Callable[[Any], bool], str]] = {
    (Settle, "amount_micro"): _NUMBER,
    (Voucher, "purpose"): _text(f"{WORK}|{FEE}", f"{WORK} or {FEE}"),
}
_CHECKS = {
    kind: tuple((name, *_SHAPES_BY_KIND.get((kind, name), _SHAPES[name])) for name in names if name not in (*_SIGNED, "judges"))
    for kind, names in _PARTS.items()
}
_HEAD = tuple((name, *_SHAPES[name]) for name in ("public", "sequence", "signature"))


def validate(transaction: Transaction) -> None:
    """Validate the form of a transaction.

    errors   TransactionError malformed
    """
    if KINDS.get(transaction.kind) is not type(transaction.terms):
        raise TransactionError("malformed", f"kind: {transaction.kind!r} does not go with {type(transaction.terms).__name__}")
    _prove(transaction, _HEAD)
    if (transaction.sequence == 0) != (transaction.kind == "open"):
        raise TransactionError(
            "malformed", f"sequence: 0 is for open, and open has no other; got {transaction.sequence} for {transaction.kind}"
        )
    _prove(transaction.terms, _CHECKS[type(transaction.terms)])
    if isinstance(transaction.terms, Confirm) and transaction.sequence != transaction.terms.sequence:
        rule = f"must be {transaction.terms.sequence} for this payer and reference"
        raise TransactionError("malformed", f"sequence: {rule}, got {transaction.sequence}")
    if isinstance(transaction.terms, Clear) and type(transaction.terms.voucher) is not Voucher:
        raise TransactionError("malformed", "voucher: must be an object, got null")
    for name, form in _SIGNED.items():
        if (proof := getattr(transaction.terms, name, None)) is not None:
            _prove(proof, _CHECKS[form])
    if isinstance(transaction.terms, Duel):
        if not 1 <= len(transaction.terms.judges) <= MOST_JUDGES:
            raise TransactionError("malformed", f"judges: must be 1 to {MOST_JUDGES}, got {len(transaction.terms.judges)}")
        for vote in transaction.terms.judges:
            _prove(vote, _CHECKS[Vote])


def _shown(value: Any) -> str:
    """Describe a wrong value; a list or object by its type, since Python cannot write one that is nested 1,000 times."""
    return type(value).__name__ if isinstance(value, (list, dict)) else repr(str(value)[:80])


def _prove(value: Any, checks: tuple[tuple[str, Callable[[Any], bool], str], ...]) -> None:
    for name, good, rule in checks:
        if not good(getattr(value, name)):
            raise TransactionError("malformed", f"{name}: must be {rule}, got {_shown(getattr(value, name))}")
