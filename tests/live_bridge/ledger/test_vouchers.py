"""Clearing vouchers, in every store."""

import random
from dataclasses import asdict, replace

import orjson
import pytest

from live_bridge.ledger.audit import audit_store
from live_bridge.ledger.store import MemoryStore
from live_bridge.ledger.transactions import Clear, Pay, TransactionError, decode, decode_voucher, encode, validate
from live_bridge.ledger.vouchers import FEE, PresentedVoucher
from tests.live_bridge.ledger.helpers import (
    ANN,
    BOB,
    CAS,
    DAY,
    DOMAIN,
    FakeWallClock,
    accepted,
    ledger_on,
    opened,
    person,
    refused,
    signers,
    voucher,
)


@pytest.mark.promise("T12", "M3")
async def test_repeated_reordered_and_lost_vouchers_pay_the_highest_total_once(engine):
    chance = random.Random(0)
    async with ledger_on(await engine(), FakeWallClock()) as ledger:
        parties, highest, entries = await opened(ledger, 2), 0, 2
        for total in chance.choices(range(1, 30), k=40):
            receipt = await ledger.submit(chance.choice(parties).write(Clear(voucher(total))))
            assert receipt.accepted == (total > highest)
            entries += receipt.accepted
            highest = max(highest, total)
            assert sum((await ledger.accounts())[BOB.id]) == ledger.genesis.endowment_micro + highest
        assert (await audit_store(ledger.store)).entries == 1 + entries
        assert await ledger.store.vouchers(BOB.id, DAY) == [PresentedVoucher(voucher(highest), highest)]
        assert await ledger.store.vouchers(BOB.id, "1970-01-13") == await ledger.store.vouchers(CAS.id, "") == []


@pytest.mark.promise("M1", "M2")
async def test_credit_that_is_signed_away_twice_pays_once_and_the_rest_stays_owed(engine):
    async with ledger_on(await engine(), FakeWallClock()) as ledger:
        _, bob, cas = await opened(ledger, 3)
        credit = ledger.genesis.initial_credit_micro
        second = voucher(50, payee=CAS)
        await accepted(ledger, bob, Clear(voucher(credit - 20)))
        await accepted(ledger, cas, Clear(second))
        assert await ledger.store.vouchers("", "") == [PresentedVoucher(second, 20)]
        assert await refused(ledger, cas, Clear(second)) == "nothing_to_clear"
        await accepted(ledger, bob, Pay(ANN.id, 100))
        await accepted(ledger, cas, Clear(second))
        assert (await ledger.accounts())[ANN.id].credit_micro == 70
        assert await ledger.store.vouchers("", "") == []


@pytest.mark.promise("T12")
async def test_only_stake_pays_a_fee():
    async with ledger_on(MemoryStore(), FakeWallClock()) as ledger:
        await accepted(ledger, (await opened(ledger, 2))[1], Clear(voucher(10**12, purpose=FEE)))
        assert (await ledger.accounts())[ANN.id] == (ledger.genesis.initial_credit_micro, 0, 0, 0)


@pytest.mark.promise("M13")
@pytest.mark.parametrize(
    ("wrong", "reason"),
    [
        (replace(voucher(5), total_micro=6), "voucher_signature"),
        (replace(voucher(5), purpose=FEE), "voucher_signature"),
        (replace(voucher(5, day="1970-01-11"), day=DAY), "voucher_signature"),
        (replace(voucher(5, payee=CAS), payee=BOB.id), "voucher_signature"),
        (voucher(5, domain=DOMAIN._replace(network="other")), "voucher_signature"),
        (voucher(5, domain=DOMAIN._replace(ledger=CAS.id)), "voucher_signature"),
        (voucher(5, payee=CAS), "not_a_party"),
        (voucher(5, payer=BOB), "to_itself"),
        (voucher(5, payer=person(9)), "unknown_member"),
        (voucher(5, payer=BOB, payee=person(9)), "unknown_payee"),
        (voucher(5, day="1970-01-11"), "voucher_day"),
        (voucher(5, day="1970-01-13"), "voucher_day"),
    ],
)
async def test_a_wrong_voucher_is_refused_without_an_entry(wrong, reason):
    async with ledger_on(MemoryStore(), FakeWallClock()) as ledger:
        assert await refused(ledger, (await opened(ledger, 3))[1], Clear(wrong)) == reason
        assert (await ledger.store.head()).place == 3


@pytest.mark.parametrize("value", [None, True, 0, -1, 1.5, 2**63, "", "1970-02-30", "19700112", [], {}])
def test_a_malformed_voucher_is_refused_with_its_field(value):
    good = asdict(voucher(5))
    for name in good:
        with pytest.raises(TransactionError, match=f"^{name}: must be"):
            decode_voucher(good | {name: value})
    transaction = orjson.loads(encode(signers(1)[0].write(Clear(voucher(5)))))
    with pytest.raises(TransactionError, match=r"^voucher: must"):
        validate(decode(transaction | {"terms": {"voucher": value}}))
