"""Transactions on the wire: one form for one transaction, and nothing that was touched on the way counts."""

import random
from dataclasses import replace

import orjson
import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from live_bridge.ledger.store import MemoryStore
from live_bridge.ledger.transactions import (
    KINDS,
    Clear,
    Confirm,
    Duel,
    Hold,
    LedgerDomain,
    Line,
    Open,
    Pay,
    Payout,
    Settle,
    Stake,
    Transaction,
    TransactionError,
    TransactionSigner,
    Unstake,
    Vote,
    check,
    decode,
    encode,
    transaction_id,
)  # fmt: skip
from tests.live_bridge.ledger.helpers import voucher

from .helpers import DOMAIN, NETWORK, deadline, delivered, delivery, duel_of, hold, ledger_on, opened, paid, person, signers, vote

ANN, BOB, CAT, DAN, EVE = signers(5)
JSON = st.recursive(
    st.none() | st.booleans() | st.integers(-(2**70), 2**70) | st.floats() | st.text(max_size=6),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=4), inner, max_size=3),
    max_leaves=6,
)


def one_of_each() -> list[Transaction]:
    """A transaction of every kind, with all that can stand in it."""
    return [
        ANN.write(terms)
        for terms in (
            Open(), Pay(BOB.identity.id, 5), hold(BOB, "h1"), paid(BOB, "h1", until_s=5), Settle("h1", 0, 0, None),
            delivered("h1"), Stake(7), Unstake(3), Line(BOB.identity.id, -4), Confirm(BOB.identity.id, 6, "Zürich 1"),
            Payout(BOB.identity.id, "a" * 40, 6, "Zürich 2"), Clear(voucher(5)),
            duel_of(ANN, BOB, CAT, [(DAN, "A"), (EVE, "abstain")]),
        )
    ]  # fmt: skip


@pytest.mark.parametrize("transaction", one_of_each(), ids=lambda transaction: transaction.kind)
def test_a_transaction_comes_back_from_the_wire_as_it_was(transaction: Transaction) -> None:
    again = decode(orjson.loads(encode(transaction)))
    assert again == transaction
    assert check(again, DOMAIN).body == encode(transaction)


def test_every_kind_is_tried() -> None:
    assert {transaction.kind for transaction in one_of_each()} == set(KINDS)


def counts(body: bytes, domain: LedgerDomain = DOMAIN) -> bool:
    """Whether a ledger would look at these bytes."""
    try:
        check(decode(orjson.loads(body)), domain)
    except orjson.JSONDecodeError, TransactionError:
        return False
    return True


@pytest.mark.parametrize("transaction", one_of_each(), ids=lambda transaction: transaction.kind)
@pytest.mark.promise("L1")
def test_no_byte_of_a_transaction_can_be_changed(transaction: Transaction) -> None:
    body = encode(transaction)
    assert counts(body)
    for height in range(len(body)):
        for flip in (0x01, 0x20, 0x80):  # another character, other case, no character at all
            changed = bytearray(body)
            changed[height] ^= flip
            assert not counts(bytes(changed)), bytes(changed)


@given(JSON, st.sampled_from(["public", "sequence", "signature", "payee", "amount_micro"]))
def test_a_transaction_with_any_json_value_in_a_field_is_refused_and_breaks_nothing(value: object, key: str) -> None:
    assume(value != 5)
    transaction = ANN.write(Pay(BOB.identity.id, 5))
    changed = (
        replace(transaction, **{key: value})
        if hasattr(transaction, key)
        else replace(transaction, terms=replace(transaction.terms, **{key: value}))
    )
    with pytest.raises(TransactionError):
        check(changed, DOMAIN)


@pytest.mark.promise("M4")
async def test_a_thousand_changed_transactions_are_refused_and_move_nothing() -> None:
    reasons: list[str] = []
    async with ledger_on(MemoryStore(), counts=reasons) as ledger:
        people = await opened(ledger, 4)
        before = await ledger.accounts()
        chance = random.Random(4)
        tried = 0
        for k in range(1000):
            payer, payee = people[k % 4], people[(k + 1) % 4]
            body = bytearray(encode(payer.write(Pay(payee.identity.id, 1 + k))))
            body[chance.randrange(len(body))] ^= 1 << chance.randrange(8)
            try:
                transaction = decode(orjson.loads(bytes(body)))
            except orjson.JSONDecodeError, TransactionError:
                continue
            tried += 1
            assert not (await ledger.submit(transaction)).accepted
        assert await ledger.accounts() == before
        assert tried > 300
        assert len(reasons) == tried and set(reasons) == {"signature", "malformed"}


@pytest.mark.parametrize(
    "domain", [LedgerDomain("other", DOMAIN.ledger), LedgerDomain(NETWORK, person(9).id)], ids=["network", "ledger"]
)
@pytest.mark.parametrize("transaction", one_of_each(), ids=lambda transaction: transaction.kind)
@pytest.mark.promise("L2")
def test_a_transaction_counts_in_one_network_and_for_one_ledger(transaction: Transaction, domain: LedgerDomain) -> None:
    with pytest.raises(TransactionError) as refused:
        check(transaction, domain)
    assert refused.value.code == "signature"


@pytest.mark.promise("T1", "L1")
def test_nobody_can_sign_for_another() -> None:
    transaction = ANN.write(Pay(CAT.identity.id, 5))
    for forged in (
        replace(transaction, public=BOB.identity.public.hex()),
        replace(BOB.write(Pay(CAT.identity.id, 5)), public=transaction.public),
        replace(transaction, signature="0" * 128),
        replace(transaction, sequence=transaction.sequence + 1),
        replace(transaction, terms=Pay(BOB.identity.id, 5)),
        replace(ANN.write(Stake(5)), kind="unstake", terms=Unstake(5)),
    ):
        with pytest.raises(TransactionError) as refused:
            check(forged, DOMAIN)
        assert refused.value.code == "signature"
        assert refused.value.transaction_id == transaction_id(forged, DOMAIN).hex()


SHAPES = [
    (Pay(BOB.identity.id, 0), "amount_micro: must be a whole number in [1, "),
    (Pay(BOB.identity.id, -1), "amount_micro"),
    (Pay(BOB.identity.id, 2**63), "amount_micro"),
    (Pay(BOB.identity.id, True), "amount_micro"),
    (Pay(BOB.identity.id, 1.0), "amount_micro"),
    (Pay("bob", 1), "payee: must be 40 hexadecimal characters, got 'bob'"),
    (Pay(BOB.identity.id.upper(), 1), "payee"),
    (Pay(None, 1), "payee"),
    (Hold("", BOB.identity.id, 1, 1, "work", "r"), "hold_id"),
    (Hold("h" * 65, BOB.identity.id, 1, 1, "work", "r"), "hold_id"),
    (Hold("h\n", BOB.identity.id, 1, 1, "work", "r"), "hold_id"),
    (Hold("h", BOB.identity.id, 1, 0, "work", "r"), "ttl_us"),
    (Hold("h", BOB.identity.id, 1, 10**15 + 1, "work", "r"), "ttl_us"),
    (Settle("h", -1, 0, None), "amount_micro"),
    (Settle("h", 1, -1, None), "tokens"),
    (Stake(0), "amount_micro"),
    (Unstake(0), "amount_micro"),
    (Duel("d" * 40, BOB.identity.id, CAT.identity.id, "a", "b", ()), "judges: must be 1 to 3, got 0"),
    (Duel("d" * 40, BOB.identity.id, CAT.identity.id, "a", "b", (Vote(DAN.identity.id, "A", "", ""),) * 4), "1 to 3, got 4"),
    (Duel("d" * 40, BOB.identity.id, CAT.identity.id, "a", "b", (Vote(DAN.identity.id, "C", "", ""),)), "verdict"),
]  # fmt: skip


@pytest.mark.parametrize(("terms", "text"), SHAPES, ids=lambda value: str(value)[:30])
def test_what_has_no_good_shape_is_named(terms: object, text: str) -> None:
    transaction = Transaction(type(terms).__name__.lower(), ANN.identity.public.hex(), 1, terms, "0" * 128)
    with pytest.raises(TransactionError) as refused:
        check(transaction, DOMAIN)
    assert refused.value.code == "malformed" and text in str(refused.value)


BODIES = [
    (lambda transaction: [], "transaction: must hold kind, public, sequence, terms, signature, found list"),
    (lambda transaction: {**transaction, "more": 1}, "transaction: must hold"),
    (lambda transaction: {key: transaction[key] for key in transaction if key != "public"}, "transaction: must hold"),
    (lambda transaction: {**transaction, "kind": "mint"}, "kind: must be one of open, pay"),
    (lambda transaction: {**transaction, "kind": ["pay"]}, "kind: must be one of"),
    (lambda transaction: {**transaction, "terms": {"payee": "x"}}, "pay: must hold payee, amount_micro"),
    (lambda transaction: {**transaction, "terms": None}, "pay: must hold"),
]


@pytest.mark.parametrize(("change", "text"), BODIES)
def test_what_cannot_be_read_is_named(change, text: str) -> None:
    with pytest.raises(TransactionError) as refused:
        decode(change(orjson.loads(encode(ANN.write(Pay(BOB.identity.id, 1))))))
    assert refused.value.code == "malformed" and text in str(refused.value)


def test_an_opening_has_no_sequence_but_zero_and_nothing_else_has_zero() -> None:
    assert ANN.write(Open()).sequence == 0
    for transaction in (replace(ANN.write(Open()), sequence=1), replace(ANN.write(Stake(1)), sequence=0)):
        with pytest.raises(TransactionError, match="sequence: 0 is for open"):
            check(transaction, DOMAIN)


@pytest.mark.promise("L2")
def test_an_author_never_uses_a_sequence_twice_not_even_after_a_restart() -> None:
    first = TransactionSigner(person(0), DOMAIN)
    used = [first.write(Stake(1)).sequence for _ in range(1000)]
    assert used == sorted(set(used))
    assert TransactionSigner(person(0), DOMAIN).write(Stake(1)).sequence > used[-1]


def test_a_delivery_counts_for_its_hold_tokens_and_answer_alone() -> None:
    good = paid(BOB, "h1")
    assert good.delivery is not None
    for forged in (
        replace(good, hold_id="h2"),
        replace(good, delivery=replace(good.delivery, tokens=11)),
        replace(good, delivery=replace(good.delivery, digest="0" * 64)),
        replace(good, delivery=replace(good.delivery, public=CAT.identity.public.hex())),
        replace(good, delivery=delivery(BOB, "h1", ledger=person(9).id)),
    ):
        with pytest.raises(TransactionError) as refused:
            check(ANN.write(forged), DOMAIN)
        assert refused.value.code == "delivery_signature"


def test_a_deadline_counts_for_its_hold_time_and_ledger_alone() -> None:
    good = paid(BOB, "h1", until_s=5)
    assert good.deadline is not None
    for forged in (
        deadline(BOB, "h2", 5),
        deadline(BOB, "h1", 5, ledger=person(9).id),
        replace(good.deadline, until_us=good.deadline.until_us - 1),
        replace(good.deadline, public=CAT.identity.public.hex()),
    ):
        with pytest.raises(TransactionError) as refused:
            check(ANN.write(replace(good, deadline=forged)), DOMAIN)
        assert refused.value.code == "deadline_signature"


@pytest.mark.promise("J4")
def test_a_vote_is_its_judges_own_in_one_duel_of_two_executors() -> None:
    for verdict, other in (("A", "B"), ("B", "abstain"), ("abstain", "A")):
        good = duel_of(ANN, BOB, CAT, [(DAN, verdict)])
        (cast,) = good.judges
        forged = [
            replace(good, duel_id="0" * 40),
            replace(good, executor_a=good.executor_b, executor_b=good.executor_a),
            replace(good, executor_b=EVE.identity.id),
        ]
        votes = [vote(DAN, good, verdict, ledger=person(9).id), replace(cast, verdict=other), replace(cast, judge=EVE.identity.id)]
        votes.append(replace(cast, public=EVE.identity.public.hex()))
        for k in range(128):
            digit = "0" if cast.signature[k] != "0" else "1"
            votes.append(replace(cast, signature=cast.signature[:k] + digit + cast.signature[k + 1 :]))
        for duel in [*forged, *(replace(good, judges=(each,)) for each in votes)]:
            with pytest.raises(TransactionError) as refused:
                check(ANN.write(duel), DOMAIN)
            assert refused.value.code == "vote_signature"


@pytest.mark.promise("T8")
def test_a_duel_names_no_judge_that_has_signed_no_vote() -> None:
    good = duel_of(ANN, BOB, CAT, [(DAN, "A")])
    (cast,) = good.judges
    for unsigned in (
        Vote(EVE.identity.id, "absent", "", ""),
        Vote(EVE.identity.id, "abstain", "", ""),
        replace(cast, signature=""),
        replace(cast, verdict="absent"),
    ):
        with pytest.raises(TransactionError) as refused:
            check(ANN.write(replace(good, judges=(cast, unsigned))), DOMAIN)
        assert refused.value.code == "malformed"
