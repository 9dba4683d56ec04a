"""Purchases by escrow while the ledger is away, and after it has lost entries."""

from copy import deepcopy
from unittest.mock import patch

import pytest

from live_bridge.ledger import wallet
from live_bridge.ledger.store import StoreError
from live_bridge.ledger.transactions import Pay, TransactionSigner
from live_bridge.scheduler.events import PaymentBlocked
from live_bridge.trade import payment_monitor
from tests.live_bridge.trade.traders import BILL, BUYER, SELLER, buy, offer, quiet, restart_buyer, traders


@pytest.fixture(autouse=True)
def no_waiting(monkeypatch):
    monkeypatch.setattr(wallet, "AGAIN_S", 0.0)
    monkeypatch.setattr(payment_monitor, "CHECK_S", 0.0)


def outage(pair):
    return patch.object(pair.ledger, "submit", side_effect=StoreError("away"))


def backup(pair):
    """Return a function that restores the ledger's present state."""
    state = deepcopy(vars(pair.ledger.store))
    return lambda: vars(pair.ledger.store).update(deepcopy(state))


def kill_tasks(pair):
    while pair.tasks:
        pair.tasks.pop().cancel()


async def assert_paid(pair, amount_micro):
    await pair.client.buyer.settler.reconcile()
    head = await pair.ledger.store.head()
    await pair.client.buyer.settler.reconcile()
    assert await pair.ledger.store.head() == head
    assert await pair.balance(SELLER) - pair.ledger.genesis.endowment_micro == amount_micro
    assert (await pair.ledger.accounts())[BUYER.id].escrow_micro == 0
    assert pair.books.spent_today_micro() == amount_micro


@pytest.mark.promise("M14", "M17")
@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize(("away_s", "loses_hold"), [(600, False), (1000, False), (600, True)])
async def test_an_answer_in_time_is_paid_when_the_ledger_returns_after_its_deadline(away_s, loses_hold, restarts):
    async with traders() as pair:
        restore = backup(pair)
        job = await pair.offer("/v1/completions", {"prompt": [1] * 40, "max_tokens": 100}, has_deadline=True)
        with outage(pair):
            await pair.end("complete", await pair.send(job), pair.engine, 40, 5)
            await quiet()
            pair.wall.s += away_s
        if loses_hold:
            restore()
        if restarts:
            kill_tasks(pair)
            await restart_buyer(pair)
        await pair.finish(job)
        await assert_paid(pair, BILL)


@pytest.mark.promise("M17")
@pytest.mark.parametrize("was_verified", [False, True])
async def test_confirmed_settlements_that_the_ledger_loses_are_paid_once(was_verified):
    async with traders() as pair:
        await buy(pair)
        answered, unsent = [await offer(pair, "complete") for _ in range(2)]
        restore = backup(pair)
        await pair.end("complete", await pair.send(answered), pair.engine, 40, 5)
        await pair.finish(unsent)
        await buy(pair)
        await buy(pair, "late")
        if was_verified:
            await pair.client.buyer.settler.reconcile()
        for purchases in (4, 5):
            restore()
            await restart_buyer(pair)
            await buy(pair)  # a newer entry must not hide the loss
            await assert_paid(pair, purchases * BILL)


async def test_a_lost_debt_waits_for_credit():
    async with traders() as pair:
        restore = backup(pair)
        await buy(pair)
        restore()
        credit_micro = (await pair.ledger.accounts())[BUYER.id].credit_micro
        await pair.ledger.submit(TransactionSigner(BUYER, pair.ledger.domain).write(Pay(SELLER.id, credit_micro)))
        await pair.client.buyer.settler.reconcile()
        await pair.ledger.submit(TransactionSigner(SELLER, pair.ledger.domain).write(Pay(BUYER.id, credit_micro)))
        await assert_paid(pair, BILL)


async def test_a_hold_that_a_frozen_ledger_creates_after_the_buyers_crash_is_released():
    async with traders() as pair:
        with outage(pair) as submit:
            await pair.offer("/v1/completions", {"prompt": "a"})
            await quiet()
            kill_tasks(pair)
        assert (await pair.ledger.submit(*submit.call_args_list[0].args)).escrow_micro
        await restart_buyer(pair)
        await assert_paid(pair, 0)


async def test_an_unanswered_clearing_reports_the_outage_and_its_end():
    async with traders(has_vouchers=True) as pair:
        await buy(pair)
        with patch.object(pair.wallets[1], "_on_result") as on_result:
            with outage(pair):
                assert not await pair.clearings[SELLER].clear_all()
            on_result.assert_called_with("clear", None)
            await pair.tasks.pop()
            assert on_result.call_args.args[1].accepted


async def is_blocked(pair):
    runner = pair.node.runner
    runner.scheduler.own_engines.is_provider = True
    runner.dispatch.reset_mock()
    await pair.client.check_payments()
    return any(isinstance(call.args[0], PaymentBlocked) for call in runner.dispatch.call_args_list)


async def offer_own_model(pair):
    send_offer = pair.client.offer

    async def with_own_engine(job_id, *args):
        pair.node.runner.jobs[job_id].only_at = ()
        await send_offer(job_id, *args)

    with patch.object(pair.client, "offer", with_own_engine):
        await pair.finish(await pair.offer("/v1/completions", {"prompt": "a", "max_tokens": 100}))


@pytest.mark.promise("M7")
@pytest.mark.parametrize(("has_vouchers", "limit", "blocked"), [(False, None, True), (True, 0, True), (True, None, False)])
async def test_an_outage_blocks_payments_only_without_a_tab(has_vouchers, limit, blocked):
    async with traders(None, {"trade.max_uncleared": limit}, has_vouchers=has_vouchers) as pair:
        status = pair.node.status
        status.is_ledger_away = True
        if has_vouchers:
            await offer_own_model(pair)
        assert [await is_blocked(pair), await is_blocked(pair)] == [blocked, blocked]
        status.is_ledger_away = status.faults.is_ledger_stalled = False
        assert not await is_blocked(pair)


async def test_an_ask_above_the_credit_blocks_payments():
    async with traders(has_vouchers=True) as pair:
        pair.cashiers[BUYER].balances.clear()
        pair.node.runner.scheduler.world.account[0].credit_micro = 0
        await offer_own_model(pair)
        assert await is_blocked(pair)
