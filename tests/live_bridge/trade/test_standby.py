"""How a guest pays the standby charge to its host, by escrow and by voucher."""

from contextlib import asynccontextmanager
from unittest.mock import Mock

import pytest

from live_bridge.scheduler import events as on
from live_bridge.scheduler.view import SchedulerView
from live_bridge.trade.asks import StandbyFacts
from live_bridge.trade.standby import FIELD, StandbyAccounts
from tests.live_bridge.schedulers import ReserveNode, memory_books, runner_of
from tests.live_bridge.trade.traders import (
    BILL,
    BUYER,
    OUTPUT_MICRO,
    PROMPT_MICRO,
    SELLER,
    buy,
    offer,
    restart_buyer,
    rows_of,
    traders,
)
from wwwserve.market.membership import CHOSEN

DUE = 3_000_000
PRICES = [{"prompt": PROMPT_MICRO, "output": OUTPUT_MICRO}]
pytestmark = pytest.mark.promise("M18")
ways_to_pay = pytest.mark.parametrize("has_vouchers", [False, True], ids=["escrow", "voucher"])


@pytest.fixture(autouse=True)
def shared_rent(monkeypatch):
    monkeypatch.setattr(SchedulerView, "shares_rent_with", lambda *_: True)
    monkeypatch.setattr(SchedulerView, "is_member", lambda _, peer: peer != "stranger")


def set_dues(pair, *, payable=None, receivable=None):
    """Store what the two sides have accrued, in micro-credits."""
    if payable is not None:
        pair.books.stage_standby([(member, False, payable / 1e6) for member in (SELLER.id, pair.node.runner.config.me)])
        pair.books.flush()
        pair.client.buyer.standby.load()
    if receivable is not None:
        pair.sellers_books.stage_standby([(BUYER.id, True, receivable / 1e6)])
        pair.sellers_books.flush()
        pair.sellers_standby.load()


@asynccontextmanager
async def guest_and_host(has_vouchers, payable=DUE, receivable=DUE, buyer=None, seller=None):
    async with traders(buyer, seller or {"trade.price": [], "trade.min_price": PRICES}, has_vouchers=has_vouchers) as pair:
        set_dues(pair, payable=payable, receivable=receivable)
        pair.before = await pair.balance(BUYER)
        yield pair


async def paid(pair):
    await pair.clear()
    return pair.before - await pair.balance(BUYER)


@ways_to_pay
async def test_the_next_purchase_pays_what_is_due_and_both_statements_show_it(has_vouchers):
    async with guest_and_host(has_vouchers) as pair:
        await buy(pair)
        assert await paid(pair) == DUE
        assert dict(pair.sink.heads[0][1])[b"x-cost-credits"] == b"3.000000"
        await buy(pair)
        assert await paid(pair) == DUE + BILL
        [guest], _ = await rows_of(pair, BUYER)
        [host], _ = await rows_of(pair, SELLER)
        assert guest["standby_paid"] == host["standby_received"] == f"{(DUE - BILL) / 1e6:.6f}"
        assert guest["spent"] == host["earned"] == f"{(DUE + BILL) / 1e6:.6f}"


@ways_to_pay
@pytest.mark.parametrize(
    ("payable", "receivable", "amount"),
    [(DUE, 100 * DUE, 1.05 * DUE), (100 * DUE, DUE, DUE), (0, DUE, BILL), (BILL // 2, BILL // 2, BILL)],
    ids=["the host overstates", "the host asks for less", "the guest knows of none", "the bill covers it"],
)
async def test_a_guest_pays_the_lower_figure_with_a_tolerance(has_vouchers, payable, receivable, amount):
    async with guest_and_host(has_vouchers, payable, receivable) as pair:
        await buy(pair)
        assert await paid(pair) == amount


@ways_to_pay
@pytest.mark.parametrize(
    ("ending", "first"),
    [("engine error", 0), ("hang-up before the first token", 0), ("hang-up in mid-stream", BILL), ("failure in mid-stream", BILL)],
)
async def test_without_a_whole_answer_the_charge_stays_due(has_vouchers, ending, first):
    async with guest_and_host(has_vouchers) as pair:
        await buy(pair, ending)
        assert await paid(pair) == first
        await buy(pair)
        assert await paid(pair) == DUE


@ways_to_pay
async def test_a_client_that_hangs_up_after_the_last_token_has_had_its_answer(has_vouchers):
    async with guest_and_host(has_vouchers) as pair:
        await buy(pair, "hang-up at the end")
        assert await paid(pair) == pytest.approx(DUE, abs=1)


@ways_to_pay
async def test_a_late_answer_forfeits_its_charge_and_the_fee_does_not_grow_with_it(has_vouchers):
    async with guest_and_host(has_vouchers) as pair:
        await buy(pair, "late")
        fee = -await paid(pair)
        assert 0 <= fee < BILL
        await buy(pair)
        assert await paid(pair) == BILL - fee


@ways_to_pay
async def test_concurrent_purchases_pay_it_once_whatever_the_host_claims(has_vouchers):
    async with guest_and_host(has_vouchers, receivable=100 * DUE) as pair:
        for job in [await offer(pair, "complete") for _ in range(3)]:
            await pair.end("complete", await pair.send(job), pair.engine, 40, 5)
            await pair.finish(job)
        assert await paid(pair) == 1.05 * DUE + 2 * BILL


@ways_to_pay
@pytest.mark.parametrize("is_answered", [False, True], ids=["before the answer", "after it"])
async def test_a_crash_of_either_side_neither_loses_the_charge_nor_repeats_it(has_vouchers, is_answered):
    async with guest_and_host(has_vouchers) as pair:
        job = await offer(pair, "complete")
        pair.is_buyer_dead = True
        if is_answered:
            await pair.end("complete", await pair.send(job), pair.engine, 40, 5)
        pair.server.forget(job.id)
        set_dues(pair, receivable=DUE)  # the host has not stored the sale
        await restart_buyer(pair)
        pair.client.buyer.standby.load()
        await pair.clear()
        await buy(pair)
        assert await paid(pair) == pytest.approx(DUE + is_answered * BILL, abs=1)


@ways_to_pay
async def test_the_charge_counts_towards_the_budget_and_gets_no_request_refused(has_vouchers):
    async with guest_and_host(has_vouchers, buyer={"trade.budget_per_day": 1}) as pair:
        await buy(pair)
        assert await paid(pair) == pair.books.spent_today_micro() == 1_000_000
        assert pair.client.buyer.standby.report()["payable"] == {SELLER.id: 2.0}
        assert pair.sellers_standby.report()["receivable"] == {BUYER.id: 2.0}


async def test_a_charge_beyond_the_room_on_a_tab_is_paid_in_parts_without_an_escrow():
    seller = {"trade.price": [], "trade.min_price": PRICES, "trade.max_uncleared": 2}
    async with guest_and_host(True, seller=seller) as pair:
        await buy(pair)
        assert await paid(pair) == 1_000_000
        assert "hold" not in [kind for kind, *_ in await pair.entries()]


async def test_a_host_with_a_fixed_price_sells_at_exactly_that():
    async with guest_and_host(True, seller={"trade.price": PRICES}) as pair:
        await buy(pair)
        assert await paid(pair) == BILL


@pytest.mark.parametrize("claim", [-1, 1.5, "9", True, 10**16, None])
async def test_a_malformed_claim_counts_as_none(claim):
    async with guest_and_host(False) as pair:
        pair.server._sales.standby_terms = lambda *_, **__: {FIELD: claim}
        await buy(pair)
        assert await paid(pair) == BILL


@pytest.mark.parametrize(("pays_own_rent", "owes"), [(False, True), (True, False)])
async def test_a_released_node_accrues_a_charge_unless_its_engine_still_runs(pays_own_rent, owes):
    node = ReserveNode()
    node.tell(on.EngineConfigured(0, 0.001, True, 100.0, ["m"], market_cost_per_s=0.001))
    assert not node.runs_after(300)
    host = node.scheduler.world.row[node.scheduler.peers.index["ann"]]
    host.rent, host.standing, node.scheduler.world.row[0].demand_tps[0] = 0.001, CHOSEN, 10.0
    accounts = StandbyAccounts(runner_of(node.scheduler, Mock(now=Mock(side_effect=[0.0, 15.0]))), memory_books(), {}.get)
    accounts.pays_own_rent = pays_own_rent
    await accounts.accrue()
    await accounts.accrue()
    assert bool(accounts.report()["payable"]) == bool(accounts.books.standby_accounts()) == owes


async def test_a_guests_share_goes_by_the_tokens_of_users_and_by_the_rent_that_is_needed():
    node = ReserveNode()
    node.tell(on.EngineConfigured(0, 0.1, True, 100.0, ["m"], market_cost_per_s=0.1))
    assert not node.runs_after(300)
    host = node.scheduler.world.row[node.scheduler.peers.index["ann"]]
    host.rent, host.standing = 0.003, CHOSEN
    runner, facts = runner_of(node.scheduler, Mock(now=Mock(side_effect=[0.0, 15.0, 30.0]))), {}
    accounts = StandbyAccounts(runner, memory_books(), facts.get)
    for step in range(3):  # the guest's users make a tenth of the tokens, and both have sold most to a third
        facts |= {runner.me: StandbyFacts(0.1, 10 * step, 50 * step), "ann": StandbyFacts(0.001, 20 * step, 20 * step)}
        await accounts.accrue()
    rent = 0.001 * 15.0 * runner.config.terms.miss_price
    assert accounts.report()["payable"]["ann"] == pytest.approx(0.1 * rent)


async def test_a_peer_without_an_account_in_the_ledger_gets_none_here():
    async with guest_and_host(False) as pair:
        assert pair.sellers_standby.claim("stranger", DUE) is None
        assert not pair.sellers_standby.held_micro
