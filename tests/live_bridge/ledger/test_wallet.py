"""A node's transactions: written once, sent until they are answered, and no credit lost when the ledger comes late or never."""

import asyncio
from typing import Any

import pytest

from live_bridge.ledger import wallet
from live_bridge.ledger.chain import TransactionReceipt
from live_bridge.ledger.store import StoreError
from live_bridge.ledger.transactions import TransactionSigner
from live_bridge.ledger.wallet import LEDGER_AWAY, escrow_proof, verify_duel_result, verify_escrow
from tests.live_bridge.ledger.helpers import delivery
from tests.live_bridge.ledger.wallets import ANN, BEN, CAS, ME, fought, scene
from wwwserve.market.market_config import MICRO


@pytest.fixture
def hasty(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(wallet, "HOLD_PATIENCE_S", 0.02)
    monkeypatch.setattr(wallet, "AGAIN_S", 0.005)


async def test_credit_is_set_aside_and_paid() -> None:
    async with scene() as made:
        before = await made.mine()
        await made.paid(ANN)
        after = await made.mine()
        assert (before.credit_micro - after.credit_micro, after.escrow_micro) == (MICRO, 0)
        assert [kind for kind, _ in made.told] == ["open", "hold", "settle"]
        assert all(receipt is not None and receipt.accepted for _, receipt in made.told)


async def test_what_the_ledger_refuses_is_reported_as_it_says_it() -> None:
    async with scene() as made:
        too_much = await made.wallet.hold(ANN.id, 10**12, "work", "r1")
        assert isinstance(too_much, TransactionReceipt) and (too_much.accepted, too_much.code) == (False, "insufficient_credit")
        outsider = await made.wallet.hold("ab" * 20, MICRO, "work", "r1")
        assert isinstance(outsider, TransactionReceipt) and outsider.code == "unknown_payee"


async def test_every_hold_and_every_transaction_has_a_name_of_its_own() -> None:
    async with scene() as made:
        holds = [await made.held() for _ in range(20)]
        assert len({held.hold_id for held in holds}) == 20
        assert all(held.hold_id.startswith(ME.id[:12]) for held in holds)
        assert len({transaction.sequence for transaction in made.far.sent}) == len(made.far.sent)


async def test_stake_is_committed_and_released() -> None:
    async with scene() as made:
        before = await made.mine()
        assert (await made.wallet.stake(5 * MICRO)).accepted
        assert (await made.mine()).stake_micro == before.stake_micro + 5 * MICRO
        assert (await made.wallet.unstake(5 * MICRO)).accepted
        after = await made.mine()
        assert (after.stake_micro, after.unbonding_micro) == (before.stake_micro, 5 * MICRO)


@pytest.mark.usefixtures("hasty")
async def test_an_unreachable_ledger_keeps_a_request_waiting_once_and_no_other_at_all(monkeypatch: pytest.MonkeyPatch) -> None:
    async with scene() as made:
        made.far.whole.clear()
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        first = await made.wallet.hold(ANN.id, MICRO, "work", "r1")
        assert isinstance(first, TransactionReceipt) and (first.code, first.accepted) == (LEDGER_AWAY, False)
        assert round(loop.time() - began_s, 3) >= 0.02  # the clock of the loop counts milliseconds
        sent = len(made.far.sent)
        for _ in range(5):
            other = await made.wallet.hold(ANN.id, MICRO, "work", "r2")
            assert isinstance(other, TransactionReceipt) and other.code == LEDGER_AWAY
        assert len(made.far.sent) == sent
        assert made.told.count(("hold", None)) == 1
        made.far.whole.set()
        await made.rest()
        monkeypatch.setattr(wallet, "HOLD_PATIENCE_S", 10.0)
        await made.held(request="r3")


@pytest.mark.usefixtures("hasty")
async def test_credit_that_is_set_aside_too_late_comes_back() -> None:
    async with scene() as made:
        before = await made.mine()
        made.far.whole.clear()
        await made.wallet.hold(ANN.id, MICRO, "work", "r1")
        made.far.whole.set()
        await made.rest()
        assert [transaction.kind for transaction in made.far.sent] == ["open", "hold", "settle"]
        assert await made.mine() == before


@pytest.mark.usefixtures("hasty")
@pytest.mark.parametrize("lost", ["before", "after"])
async def test_credit_of_which_it_is_not_known_whether_it_was_set_aside_comes_back(lost: str) -> None:
    async with scene() as made:
        before = await made.mine()
        made.far.lost = [lost]
        found = await made.wallet.hold(ANN.id, MICRO, "work", "r1")
        assert isinstance(found, TransactionReceipt) and found.code == LEDGER_AWAY
        await made.rest()
        assert await made.mine() == before


async def test_credit_for_work_that_was_called_off_meanwhile_comes_back() -> None:
    async with scene() as made:
        before = await made.mine()
        made.far.whole.clear()
        asking = asyncio.create_task(made.wallet.hold(ANN.id, MICRO, "work", "r1"))
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        asking.cancel()
        await asyncio.gather(asking, return_exceptions=True)
        made.far.whole.set()
        await made.rest()
        assert await made.mine() == before


async def test_what_is_owed_is_paid_once_however_often_the_transaction_is_lost(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(wallet, "AGAIN_S", 0.005)
    async with scene() as made:
        before = await made.mine()
        held = await made.held()
        made.far.lost = ["before", "after", "before", "after", "after"]
        word = delivery(TransactionSigner(ANN, made.far.genesis.domain, 0), held.hold_id)
        receipt = await made.wallet.settle(held, MICRO, 10, word)
        assert receipt.accepted
        settles = [transaction for transaction in made.far.sent if transaction.kind == "settle"]
        assert len(settles) == 6 and len(set(settles)) == 1, "it is the same transaction each time"
        assert made.told.count(("settle", None)) == 5
        after = await made.mine()
        assert (before.credit_micro - after.credit_micro, after.escrow_micro) == (MICRO, 0)


async def test_a_ledger_that_fails_to_stake_is_told_to_the_caller() -> None:
    async with scene() as made:
        made.far.lost = ["before"]
        with pytest.raises(StoreError):
            await made.wallet.stake(MICRO)


# -- proofs


async def test_a_proof_of_payment_is_read_by_whom_it_is_for() -> None:
    async with scene() as made:
        held = await made.held()
        found = verify_escrow(escrow_proof(held), made.far.genesis, ME.id, ANN.id, "work")
        assert found == (held.transaction.terms, held.receipt.at_us)


async def test_a_proof_of_payment_is_for_one_payer_and_one_payee() -> None:
    async with scene() as made:
        proof, genesis = escrow_proof(await made.held()), made.far.genesis
        assert verify_escrow(proof, genesis, ME.id, BEN.id, "work") == "the transaction is not a hold by the sender for this node"
        assert verify_escrow(proof, genesis, BEN.id, ANN.id, "work") == "the transaction is not a hold by the sender for this node"


async def test_a_proof_of_payment_is_for_one_purpose() -> None:
    async with scene() as made:
        proof, genesis = escrow_proof(await made.held()), made.far.genesis
        assert verify_escrow(proof, genesis, ME.id, ANN.id, "judge") == "the hold is for work, not for judge"


async def test_a_proof_of_payment_that_was_changed_proves_nothing() -> None:
    async with scene() as made:
        held, genesis = await made.held(), made.far.genesis
        other = await made.held()

        def changed(**parts: Any) -> Any:
            return escrow_proof(held) | parts

        receipt = list(held.receipt)
        refused = receipt.copy()
        refused[TransactionReceipt._fields.index("accepted")] = False
        richer = receipt.copy()
        richer[TransactionReceipt._fields.index("credit_micro")] += 1
        transaction = escrow_proof(held)["transaction"]
        assert isinstance(transaction, dict)
        more = transaction | {"terms": transaction["terms"] | {"amount_micro": 2 * MICRO}}
        for proof in (
            None,
            [],
            {},
            {"transaction": transaction},
            {"receipt": receipt},
            changed(receipt=[]),
            changed(receipt=receipt[:-1]),
            changed(receipt=refused),
            changed(receipt=richer),
            changed(receipt=list(other.receipt)),
            changed(receipt=[*receipt[:-1], "00" * 64]),
            changed(receipt=[*receipt[:-1], None]),
            changed(transaction=None),
            changed(transaction={}),
            changed(transaction=more),
            changed(transaction=transaction | {"signature": "00" * 64}),
        ):
            assert isinstance(verify_escrow(proof, genesis, ME.id, ANN.id, "work"), str), proof


async def test_a_settlement_is_no_proof_of_payment() -> None:
    async with scene() as made:
        held = await made.held()
        receipt = await made.wallet.settle(held, 0, 0, None)
        [settle] = [transaction for transaction in made.far.sent if transaction.kind == "settle"]
        proof = escrow_proof(held._replace(transaction=settle, receipt=made.far.signed(receipt)))
        assert (
            verify_escrow(proof, made.far.genesis, ME.id, ANN.id, "work")
            == "the transaction is not a hold by the sender for this node"
        )


async def test_a_duel_proves_to_both_how_it_ended_and_to_nobody_else() -> None:
    async with scene() as made:
        proof, name = await fought(made)
        genesis = made.far.genesis
        assert verify_duel_result(proof, genesis, ANN.id) == (name, True)
        assert verify_duel_result(proof, genesis, BEN.id) == (name, False)
        assert verify_duel_result(proof, genesis, CAS.id) is None
        assert verify_duel_result(proof, genesis, ME.id) is None


async def test_a_duel_that_was_not_decided_or_is_made_up_proves_nothing() -> None:
    async with scene() as made:
        proof, _ = await fought(made)
        genesis, receipt = made.far.genesis, proof["receipt"]
        assert isinstance(receipt, list)
        tie, _ = await fought(made, "r2", "abstain")
        held = await made.held()
        for other in (
            None,
            [],
            {"transaction": proof["transaction"]},
            proof | {"receipt": receipt[:-1]},
            proof | {"receipt": [*receipt[:-1], "00" * 64]},
            proof | {"transaction": {}},
            escrow_proof(held),
            tie,
            proof | {"receipt": tie["receipt"]},
        ):
            assert verify_duel_result(other, genesis, ANN.id) is None


async def test_a_duel_is_named_by_all_that_is_judged() -> None:
    async with scene() as made:
        a, b = await made.paid(ANN), await made.paid(BEN)
        c = await made.paid(CAS)
        names = {made.wallet.name_duel("r1", *sides) for sides in ((a, b), (b, a), (a, c), (a, b._replace(digest="11" * 32)))}
        assert len(names) == 4
