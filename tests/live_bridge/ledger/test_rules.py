"""Who may do what: every reason for which a transaction is refused, and where the money goes when it is not."""

from dataclasses import replace

import pytest

from live_bridge.ledger.chain import NOWHERE, Balances
from live_bridge.ledger.rules import REASONS
from live_bridge.ledger.store import MemoryStore
from live_bridge.ledger.transactions import Open, Pay, Settle, Stake, Unstake
from wwwserve.market.market_config import MICRO

from .helpers import (
    FakeWallClock,
    accepted,
    deadline,
    delivered,
    delivered_twice,
    delivery,
    duel_of,
    hold,
    ledger_on,
    opened,
    paid,
    person,
    refused,
    signers,
    terms_with,
    wealth,
)  # fmt: skip

ENDOWED = Balances(100 * MICRO, 2 * MICRO, 0, 0)


async def test_an_account_is_endowed_once_however_often_it_is_opened() -> None:
    async with ledger_on(MemoryStore()) as ledger:
        (ann,) = signers(1)
        first = await ledger.submit(ann.write(Open()))
        assert first.accepted and first.place == 1
        for _ in range(10):
            assert await ledger.submit(ann.write(Open())) == first
        assert await ledger.accounts() == {ann.identity.id: ENDOWED}


@pytest.mark.promise("T1")
async def test_nothing_can_be_done_without_an_account() -> None:
    async with ledger_on(MemoryStore()) as ledger:
        (bob,) = await opened(ledger, 1)
        ann = signers(2)[1]
        receipt = await ledger.submit(ann.write(Pay(bob.identity.id, 1)))
        assert (receipt.reason, receipt.place) == ("no_account", NOWHERE)
        assert (await ledger.store.head()).place == 1


@pytest.mark.promise("T2")
async def test_a_payment_moves_credit_and_its_receipt_shows_what_is_left() -> None:
    async with ledger_on(MemoryStore()) as ledger:
        ann, bob = await opened(ledger, 2)
        (receipt,) = await accepted(ledger, ann, Pay(bob.identity.id, 30 * MICRO))
        assert receipt.credit_micro == 70 * MICRO and receipt.stake_micro == 2 * MICRO
        assert (await ledger.accounts())[bob.identity.id].credit_micro == 130 * MICRO
        assert await refused(ledger, ann, Pay(bob.identity.id, 70 * MICRO + 1)) == "insufficient_credit"
        assert await refused(ledger, ann, Pay(ann.identity.id, 1)) == "to_itself"
        assert await refused(ledger, ann, Pay(person(77).id, 1)) == "unknown_payee"


async def test_a_refusal_is_final_even_when_there_is_credit_later() -> None:
    async with ledger_on(MemoryStore()) as ledger:
        ann, bob = await opened(ledger, 2)
        transaction = ann.write(Pay(bob.identity.id, 101 * MICRO))
        first = await ledger.submit(transaction)
        assert first.reason == "insufficient_credit"
        await accepted(ledger, bob, Pay(ann.identity.id, 50 * MICRO))
        assert await ledger.submit(transaction) == first
        assert (await ledger.accounts())[ann.identity.id].credit_micro == 150 * MICRO


async def test_a_hold_sets_aside_and_a_settlement_pays_and_gives_the_rest_back() -> None:
    async with ledger_on(MemoryStore()) as ledger:
        ann, bob = await opened(ledger, 2)
        await accepted(ledger, ann, hold(bob, "h", 10 * MICRO))
        assert (await ledger.accounts())[ann.identity.id] == Balances(90 * MICRO, 2 * MICRO, 0, 10 * MICRO)
        await accepted(ledger, ann, paid(bob, "h", 4 * MICRO))
        accounts = await ledger.accounts()
        assert accounts[ann.identity.id] == Balances(96 * MICRO, 2 * MICRO, 0, 0)
        assert accounts[bob.identity.id] == Balances(104 * MICRO, 2 * MICRO, 0, 0)


@pytest.mark.promise("T3")
async def test_holds_that_cannot_be() -> None:
    async with ledger_on(MemoryStore()) as ledger:
        ann, bob, cat = await opened(ledger, 3)
        await accepted(ledger, ann, hold(bob, "h"))
        assert await refused(ledger, ann, hold(ann, "self")) == "to_itself"
        assert await refused(ledger, ann, replace(hold(bob, "x"), payee=person(77).id)) == "unknown_payee"
        assert await refused(ledger, ann, hold(bob, "h")) == "hold_exists"
        assert await refused(ledger, cat, hold(bob, "h")) == "hold_exists"
        assert await refused(ledger, ann, hold(bob, "big", 99 * MICRO + 1)) == "insufficient_credit"


@pytest.mark.promise("M6")
async def test_what_is_set_aside_cannot_be_spent_or_staked() -> None:
    async with ledger_on(MemoryStore()) as ledger:
        ann, bob = await opened(ledger, 2)
        await accepted(ledger, ann, hold(bob, "h", 100 * MICRO))
        assert await refused(ledger, ann, Pay(bob.identity.id, 1)) == "insufficient_credit"
        assert await refused(ledger, ann, Stake(1)) == "insufficient_credit"
        assert await refused(ledger, ann, hold(bob, "more", 1)) == "insufficient_credit"


@pytest.mark.promise("T4")
async def test_only_the_origin_settles_once_in_time_and_never_more_than_is_held() -> None:
    wall = FakeWallClock()
    async with ledger_on(MemoryStore(), wall=wall) as ledger:
        ann, bob, cat = await opened(ledger, 3)
        await accepted(ledger, ann, hold(bob, "h"), hold(bob, "late", ttl_s=60))
        assert await refused(ledger, ann, paid(bob, "none")) == "no_such_hold"
        assert await refused(ledger, bob, paid(bob, "h")) == "not_the_origin"
        assert await refused(ledger, cat, Settle("h", 0, 0, None)) == "not_the_origin"
        assert await refused(ledger, ann, paid(bob, "h", MICRO + 1)) == "above_held"
        assert await refused(ledger, ann, replace(paid(bob, "h"), delivery=delivery(cat, "h"))) == "not_the_payee"
        await accepted(ledger, ann, paid(bob, "h"))
        assert await refused(ledger, ann, paid(bob, "h")) == "hold_settled"
        wall.s += 60
        assert await refused(ledger, ann, paid(bob, "late")) == "hold_expired"


@pytest.mark.promise("M6")
async def test_an_executor_is_paid_only_with_proof_of_delivery() -> None:
    async with ledger_on(MemoryStore()) as ledger:
        ann, bob = await opened(ledger, 2)
        await accepted(ledger, ann, hold(bob, "h", 10 * MICRO))
        assert await refused(ledger, ann, Settle("h", 10 * MICRO, 10, None)) == "no_proof_of_delivery"
        assert await refused(ledger, ann, Settle("h", 5 * MICRO, 0, None)) == "no_proof_of_delivery"
        assert await refused(ledger, ann, paid(bob, "h", 5 * MICRO, tokens=0)) == "no_proof_of_delivery"
        await accepted(ledger, ann, Settle("h", 0, 0, None))
        assert (await ledger.accounts())[bob.identity.id] == ENDOWED


@pytest.mark.promise("M6")
async def test_a_truncated_answer_is_paid_in_part_by_the_tokens_that_were_counted() -> None:
    async with ledger_on(MemoryStore()) as ledger:
        ann, bob = await opened(ledger, 2)
        await accepted(ledger, ann, hold(bob, "h", 10 * MICRO))
        await accepted(ledger, ann, Settle("h", 3 * MICRO, 30, None))
        accounts = await ledger.accounts()
        assert accounts[bob.identity.id].credit_micro == 103 * MICRO
        assert accounts[ann.identity.id] == Balances(97 * MICRO, 2 * MICRO, 0, 0)


@pytest.mark.promise("M6")
async def test_a_claim_of_ten_times_the_tokens_is_paid_as_counted_and_disputed() -> None:
    async with ledger_on(MemoryStore()) as ledger:
        ann, bob = await opened(ledger, 2)
        await accepted(ledger, ann, hold(bob, "h", 10 * MICRO))
        claim = Settle("h", MICRO, 10, delivery(bob, "h", tokens=100))
        (receipt,) = await accepted(ledger, ann, claim)
        assert receipt.reason == "disputed"
        assert (await ledger.accounts())[bob.identity.id].credit_micro == 101 * MICRO


HALF = terms_with(late_fee_per_mille=500)
"""Half the price is the fee for a late answer."""


@pytest.mark.promise("T5")
async def test_an_answer_by_its_deadline_is_paid_and_a_later_one_is_refunded_with_a_fee() -> None:
    wall = FakeWallClock()
    async with ledger_on(MemoryStore(), wall=wall, terms=HALF) as ledger:
        ann, bob = await opened(ledger, 2)
        await accepted(ledger, ann, hold(bob, "good"), hold(bob, "late"))
        await accepted(ledger, bob, Unstake(MICRO))
        wall.s += 60  # what bob has released is free: it is no stake any more
        (receipt,) = await accepted(ledger, ann, paid(bob, "good", until_s=60))
        assert receipt.reason == ""
        (receipt,) = await accepted(ledger, ann, paid(bob, "late", until_s=59.999999))
        assert receipt.reason == "late"
        accounts = await ledger.accounts()
        assert accounts[ann.identity.id] == Balances(99 * MICRO + MICRO // 2, 2 * MICRO, 0, 0)
        assert accounts[bob.identity.id] == Balances(102 * MICRO, MICRO // 2, 0, 0)


@pytest.mark.parametrize(("text", "reason"), [(b"an answer", ""), (b"another answer", "late")])
@pytest.mark.promise("M14", "T6")
async def test_an_answer_that_its_payee_has_handed_in_in_time_is_paid_however_late_the_origin_settles(
    text: bytes, reason: str
) -> None:
    wall = FakeWallClock()
    async with ledger_on(MemoryStore(), wall=wall, terms=HALF) as ledger:
        ann, bob = await opened(ledger, 2)
        await accepted(ledger, ann, hold(bob, "h"))
        await accepted(ledger, bob, delivered("h", text))
        wall.s += 60
        await accepted(ledger, bob, delivered("h"), delivered("h", b"a third"))  # the first counts
        (receipt,) = await accepted(ledger, ann, paid(bob, "h", until_s=30))
        assert receipt.reason == reason
        held = (await ledger.store.state()).holds
        await accepted(ledger, bob, delivered("h"))
        assert (await ledger.store.state()).holds == held, "once a hold has ended, there is nothing to note"


@pytest.mark.promise("T5")
async def test_an_answer_costs_its_payee_nothing_without_its_signature_on_deadline_and_delivery() -> None:
    async with ledger_on(MemoryStore(), terms=HALF) as ledger:
        ann, bob, cat = await opened(ledger, 3)
        await accepted(ledger, ann, hold(bob, "h"), hold(bob, "hung"))
        assert await refused(ledger, ann, replace(paid(bob, "h"), deadline=deadline(cat, "h", 0))) == "not_the_payee"
        assert await refused(ledger, ann, replace(paid(bob, "h"), deadline=deadline(bob, "hung", 0))) == "deadline_signature"
        await accepted(ledger, ann, paid(bob, "h"))
        (receipt,) = await accepted(ledger, ann, Settle("hung", 1, 1, None, deadline(bob, "hung", 0)))
        assert receipt.reason == "late"
        assert (await ledger.accounts())[bob.identity.id] == Balances(101 * MICRO, 2 * MICRO, 0, 0)


@pytest.mark.parametrize(
    ("counted", "claimed", "reason", "fee_micro"),
    [(1000, 1000, "late", MICRO // 2), (1001, 1001, "", 0), (1000, 1001, "late", 0), (1001, 1000, "", 0)],
)
async def test_a_deadline_holds_for_answers_up_to_its_length(counted: int, claimed: int, reason: str, fee_micro: int) -> None:
    """By the origin's count the price is due, by the payee's the fee: else an origin could count less, and collect it."""
    wall = FakeWallClock()
    async with ledger_on(MemoryStore(), wall=wall, terms=HALF) as ledger:
        ann, bob = await opened(ledger, 2)
        await accepted(ledger, ann, hold(bob, "h"))
        wall.s += 1
        (receipt,) = await accepted(ledger, ann, replace(paid(bob, "h", tokens=claimed, until_s=0), tokens=counted))
        assert receipt.reason == reason
        assert (await ledger.accounts())[bob.identity.id].stake_micro == 2 * MICRO - fee_micro


@pytest.mark.promise("T6")
async def test_only_the_payee_says_that_it_has_delivered() -> None:
    async with ledger_on(MemoryStore()) as ledger:
        ann, bob, cat = await opened(ledger, 3)
        await accepted(ledger, ann, hold(bob, "h"))
        assert [await refused(ledger, who, delivered("h")) for who in (ann, cat)] == ["not_the_payee"] * 2
        assert await refused(ledger, bob, delivered("none")) == "no_such_hold"


async def test_a_late_answer_is_in_no_duel() -> None:
    async with ledger_on(MemoryStore()) as ledger:
        origin, a, b, judge = await opened(ledger, 4)
        for who, side, until_s in ((a, "a", None), (b, "b", 0)):
            settle = paid(who, f"r1.{side}", text=side.encode(), until_s=until_s)
            await accepted(ledger, origin, hold(who, f"r1.{side}"), settle)
        assert await refused(ledger, origin, duel_of(origin, a, b, [(judge, "A")])) == "duel_holds"


async def test_a_hold_comes_back_once_when_its_time_is_over_whatever_its_payee_has_handed_in() -> None:
    wall = FakeWallClock()
    async with ledger_on(MemoryStore(), wall=wall) as ledger:
        ann, bob = await opened(ledger, 2)
        await accepted(ledger, ann, hold(bob, "short", MICRO, ttl_s=60), hold(bob, "long", MICRO, ttl_s=120))
        await accepted(ledger, bob, delivered("long"))
        wall.s += 59.9
        assert (await ledger.accounts())[ann.identity.id].escrow_micro == 2 * MICRO
        wall.s += 0.1
        assert (await ledger.accounts())[ann.identity.id] == Balances(99 * MICRO, 2 * MICRO, 0, MICRO)
        wall.s += 60
        await ledger.tick()
        assert (await ledger.accounts())[ann.identity.id] == ENDOWED
        head = await ledger.store.head()
        await ledger.tick()
        assert await ledger.store.head() == head, "a tick without anything due writes nothing"


async def test_released_stake_is_free_after_its_time_and_not_before() -> None:
    wall = FakeWallClock()
    async with ledger_on(MemoryStore(), wall=wall) as ledger:
        (ann,) = await opened(ledger, 1)
        await accepted(ledger, ann, Stake(10 * MICRO))
        assert await refused(ledger, ann, Unstake(12 * MICRO + 1)) == "insufficient_stake"
        await accepted(ledger, ann, Unstake(5 * MICRO))
        assert (await ledger.accounts())[ann.identity.id] == Balances(90 * MICRO, 7 * MICRO, 5 * MICRO, 0)
        assert await refused(ledger, ann, Stake(91 * MICRO)) == "insufficient_credit"
        wall.s += 60
        assert (await ledger.accounts())[ann.identity.id] == Balances(95 * MICRO, 7 * MICRO, 0, 0)
        (receipt,) = await accepted(ledger, ann, Stake(91 * MICRO))
        assert receipt.credit_micro == 4 * MICRO and receipt.unbonding_micro == 0


async def test_more_releases_than_an_account_has_room_for_still_come_free() -> None:
    wall = FakeWallClock()
    async with ledger_on(MemoryStore(), wall=wall) as ledger:
        (ann,) = await opened(ledger, 1)
        for _ in range(20):
            wall.s += 1
            await accepted(ledger, ann, Unstake(MICRO // 10))
        assert (await ledger.accounts())[ann.identity.id].unbonding_micro == 2 * MICRO
        wall.s += 61
        assert (await ledger.accounts())[ann.identity.id] == Balances(102 * MICRO, 0, 0, 0)


async def test_market_time_runs_as_fast_as_the_ledger_was_founded_for() -> None:
    wall = FakeWallClock()
    async with ledger_on(MemoryStore(), wall=wall, time_scale=20.0) as ledger:
        ann, bob = await opened(ledger, 2)
        await accepted(ledger, ann, hold(bob, "h", ttl_s=100))
        wall.s += 4.9
        assert (await ledger.accounts())[ann.identity.id].escrow_micro == MICRO
        wall.s += 0.1
        assert (await ledger.accounts())[ann.identity.id].escrow_micro == 0


@pytest.mark.promise("L3")
async def test_time_in_the_journal_never_runs_back_though_the_clock_is_set_back() -> None:
    wall = FakeWallClock()
    async with ledger_on(MemoryStore(), wall=wall) as ledger:
        ann, bob = await opened(ledger, 2)
        wall.s += 100
        await accepted(ledger, ann, hold(bob, "h", ttl_s=50))
        wall.s -= 1000
        await accepted(ledger, ann, Pay(bob.identity.id, 1))
        times = [entry.at_us for entry in await ledger.store.journal(0, 100)]
        assert times == sorted(times)
        assert (await ledger.accounts())[ann.identity.id].escrow_micro == MICRO


async def test_a_duel_moves_stakes_by_its_votes() -> None:
    async with ledger_on(MemoryStore()) as ledger:
        origin, a, b, *judges = await opened(ledger, 6)
        await delivered_twice(ledger, origin, a, b)
        duel = duel_of(origin, a, b, [(judges[0], "B"), (judges[1], "B"), (judges[2], "A")])
        before = await ledger.accounts()
        (receipt,) = await accepted(ledger, origin, duel)
        assert receipt.reason == "won_by_b"
        after = await ledger.accounts()
        moved = {who: after[who.identity.id].credit_micro - before[who.identity.id].credit_micro for who in (a, b, *judges)}
        lost = {who: before[who.identity.id].stake_micro - after[who.identity.id].stake_micro for who in (a, b, *judges)}
        assert moved == {a: 0, b: 200_000, judges[0]: 20_000, judges[1]: 20_000, judges[2]: 0}
        assert lost == {a: 200_000, b: 0, judges[0]: 0, judges[1]: 0, judges[2]: 40_000}
        assert await wealth(ledger) == 6 * 102 * MICRO


@pytest.mark.parametrize(
    ("verdicts", "result", "lost_micro"),
    [
        (["A", "A", "abstain"], "won_by_a", [0, 200_000, 0, 0, 0]),
        (["A", "B", "abstain"], "tie", [0, 0, 0, 0, 0]),
        (["abstain"], "tie", [0, 0, 0]),
        (["A"], "won_by_a", [0, 200_000, 0]),
    ],
)
async def test_a_judge_that_abstains_loses_nothing_and_a_tie_moves_nothing(verdicts, result: str, lost_micro) -> None:
    async with ledger_on(MemoryStore()) as ledger:
        origin, a, b, *judges = await opened(ledger, 3 + len(verdicts))
        await delivered_twice(ledger, origin, a, b)
        (receipt,) = await accepted(ledger, origin, duel_of(origin, a, b, list(zip(judges, verdicts, strict=True))))
        assert receipt.reason == result
        accounts = await ledger.accounts()
        assert [2 * MICRO - accounts[who.identity.id].stake_micro for who in (a, b, *judges)] == lost_micro
        assert await wealth(ledger) == (3 + len(verdicts)) * 102 * MICRO


async def test_stake_on_its_way_out_is_slashed_too() -> None:
    async with ledger_on(MemoryStore()) as ledger:
        origin, a, b, judge = await opened(ledger, 4)
        await delivered_twice(ledger, origin, a, b)
        await accepted(ledger, b, Unstake(2 * MICRO))
        await accepted(ledger, origin, duel_of(origin, a, b, [(judge, "A")]))
        assert (await ledger.accounts())[b.identity.id] == Balances(101 * MICRO, 0, 1_800_000, 0)


@pytest.mark.promise("M11")
async def test_origin_and_executors_never_judge_and_nobody_judges_twice() -> None:
    async with ledger_on(MemoryStore()) as ledger:
        origin, a, b, judge, other = await opened(ledger, 5)
        outsider = signers(9)[8]
        await delivered_twice(ledger, origin, a, b)
        for votes in (
            [(origin, "A")], [(a, "A")], [(b, "B")], [(judge, "A"), (judge, "A")], [(judge, "A"), (judge, "abstain")],
            [(judge, "A"), (outsider, "A")], [(other, "A"), (origin, "abstain")],
        ):  # fmt: skip
            assert await refused(ledger, origin, duel_of(origin, a, b, votes)) == "duel_judges", votes


async def test_no_more_judges_than_the_terms_say() -> None:
    async with ledger_on(MemoryStore(), terms=terms_with(judges=1)) as ledger:
        origin, a, b, *judges = await opened(ledger, 5)
        await delivered_twice(ledger, origin, a, b)
        assert await refused(ledger, origin, duel_of(origin, a, b, [(judge, "A") for judge in judges])) == "duel_judges"
        await accepted(ledger, origin, duel_of(origin, a, b, [(judges[0], "A")]))


@pytest.mark.promise("M11", "T7")
async def test_a_duel_needs_two_proven_deliveries_to_one_request_of_this_origin() -> None:
    async with ledger_on(MemoryStore()) as ledger:
        origin, a, b, judge, other = await opened(ledger, 5)

        async def tried(who, tag):
            return await refused(ledger, who, duel_of(who, a, b, [(judge, "A")], tag))

        assert await tried(origin, "none") == "duel_holds"
        await accepted(ledger, origin, hold(a, "open.a", request="open"), hold(b, "open.b", request="open"))
        assert await tried(origin, "open") == "duel_holds"
        for who, side in ((a, "a"), (b, "b")):
            name = f"unproved.{side}"
            await accepted(ledger, origin, hold(who, name, request="unproved"), Settle(name, 1, 1, None))
            name = f"apart.{side}"
            await accepted(ledger, origin, hold(who, name, request=name), paid(who, name, text=side.encode()))
            name = f"unpaid.{side}"
            await accepted(ledger, origin, hold(who, name, request="unpaid"), paid(who, name, 0, text=side.encode()))
            name = f"cheap.{side}"
            await accepted(ledger, origin, hold(who, name, request="cheap"), paid(who, name, 1, text=side.encode()))
            name = f"swapped.{side}"
            payee = b if who is a else a
            await accepted(ledger, origin, hold(payee, name, request="swapped"), paid(payee, name, text=side.encode()))
        assert await tried(origin, "unproved") == "duel_holds"
        assert await tried(origin, "apart") == "duel_holds"
        assert await tried(origin, "unpaid") == "duel_holds"
        assert await tried(origin, "cheap") == "duel_holds"
        assert await tried(origin, "swapped") == "duel_holds"
        await delivered_twice(ledger, origin, a, b, "good")
        assert await tried(other, "good") == "duel_holds"
        await accepted(ledger, origin, duel_of(origin, a, b, [(judge, "A")], "good"))


async def test_a_duel_is_settled_once_and_cannot_be_turned_round() -> None:
    async with ledger_on(MemoryStore()) as ledger:
        origin, a, b, judge = await opened(ledger, 4)
        await delivered_twice(ledger, origin, a, b)
        duel = duel_of(origin, a, b, [(judge, "A")])
        await accepted(ledger, origin, duel)
        assert await refused(ledger, origin, duel) == "duel_holds"
        turned = replace(duel_of(origin, b, a, [(judge, "A")]), hold_a="r1.b", hold_b="r1.a")
        assert await refused(ledger, origin, turned) == "duel_holds"


@pytest.mark.promise("J4")
async def test_votes_on_other_answers_do_not_count() -> None:
    async with ledger_on(MemoryStore()) as ledger:
        origin, a, b, judge = await opened(ledger, 4)
        for who, side in ((a, "a"), (b, "b")):
            await accepted(ledger, origin, hold(who, f"r1.{side}"), paid(who, f"r1.{side}", text=b"not what was judged"))
        assert await refused(ledger, origin, duel_of(origin, a, b, [(judge, "A")])) == "duel_name"


async def test_executors_are_two_and_neither_is_the_origin() -> None:
    async with ledger_on(MemoryStore()) as ledger:
        origin, a, b, judge = await opened(ledger, 4)
        await delivered_twice(ledger, origin, a, b)
        for first, second in ((a, a), (origin, b), (a, origin)):
            assert await refused(ledger, origin, duel_of(origin, first, second, [(judge, "A")])) == "duel_executors"


async def test_a_duel_ends_in_its_time_or_not_at_all() -> None:
    wall = FakeWallClock()
    async with ledger_on(MemoryStore(), wall=wall) as ledger:
        origin, a, b, judge = await opened(ledger, 4)
        await delivered_twice(ledger, origin, a, b, "early")
        await delivered_twice(ledger, origin, a, b, "late")
        wall.s += 600
        await accepted(ledger, origin, duel_of(origin, a, b, [(judge, "A")], "early"))
        wall.s += 0.001
        assert await refused(ledger, origin, duel_of(origin, a, b, [(judge, "A")], "late")) == "duel_late"


def test_every_reason_has_an_explanation() -> None:
    import inspect
    import re

    from live_bridge.ledger import rules, transactions

    content = set(re.findall(r'(?:return|else) "([a-z_]+)"', inspect.getsource(rules)))
    content |= set(re.findall(r'TransactionError\("([a-z_]+)"', inspect.getsource(transactions)))
    assert len(content) > 20
    assert content <= set(REASONS)
