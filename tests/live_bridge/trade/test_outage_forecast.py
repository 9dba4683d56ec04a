"""What is uncleared, and how long trade lasts without the ledger."""

import math
import time
from dataclasses import replace

import pytest

from live_bridge.ledger.chain import Balances
from live_bridge.observability.outlook import TradeOutlook
from live_bridge.trade.outage_forecast import OutageForecast
from tests.live_bridge.trade.traders import BILL, BUYER, SELLER, buy, traders

PRICE = BILL / 1e6


async def after_one_purchase_in_ten_seconds(pair, member):
    forecast = OutageForecast(member.id, pair.cashiers[member])
    await buy(pair)
    pair.wall.s += 10
    forecast.update_rates()
    return forecast


@pytest.mark.parametrize(
    ("limits", "left_s"),
    [({"trade.max_uncleared": 20 * PRICE}, 190), ({"trade.max_owed": 10 * PRICE}, 90), ({"trade.max_uncleared": 0}, 0)],
)
async def test_selling_lasts_until_the_first_own_limit(limits, left_s):
    async with traders(None, limits, has_vouchers=True) as pair:
        outlook = (await after_one_purchase_in_ten_seconds(pair, SELLER)).outlook(owed=PRICE)
        assert outlook.selling_left_s == pytest.approx(left_s)
        assert outlook.uncleared_receivable == (PRICE if left_s else 0)
        assert outlook.buying_left_s == math.inf


async def test_buying_lasts_until_the_default_limit_or_the_end_of_credit():
    async with traders(has_vouchers=True) as pair:
        forecast = await after_one_purchase_in_ten_seconds(pair, BUYER)
        purchases_left = pair.ledger.genesis.initial_credit_micro / 5 / BILL - 1
        assert forecast.outlook(0).buying_left_s == pytest.approx(10 * purchases_left)
        pair.cashiers[BUYER].balances[BUYER.id] = Balances(4 * BILL, 0, 0, 0)
        assert forecast.outlook(0).buying_left_s == pytest.approx(30)
        pair.cashiers[BUYER].balances.clear()
        assert forecast.outlook(0) == TradeOutlook(uncleared_payable=PRICE)


@pytest.mark.parametrize("is_away", [False, True])
async def test_a_pair_that_stops_trading_counts_as_idle_only_while_the_ledger_is_up(is_away):
    async with traders(has_vouchers=True) as pair:
        forecast = await after_one_purchase_in_ten_seconds(pair, BUYER)
        pair.node.status.is_ledger_away = is_away
        pair.wall.s += 3600
        forecast.update_rates()
        assert math.isfinite(forecast.outlook(0).buying_left_s) == is_away


async def test_both_sides_show_the_limit_of_unsigned_work():
    async with traders(has_vouchers=True) as pair:
        buyer, seller = pair.cashiers[BUYER], pair.cashiers[SELLER]
        limit_micro = seller.limit_micro(BUYER.id)
        seller.tabs.bill(seller.grant(BUYER.id, 0), limit_micro // 5, limit_micro, time.monotonic())
        await buy(pair)
        assert OutageForecast(BUYER.id, buyer).outlook(0).buying_left_s == 0
        assert OutageForecast(SELLER.id, seller).outlook(0).selling_left_s == 0


async def test_buying_lasts_until_the_end_of_the_budget():
    async with traders(has_vouchers=True) as pair:
        forecast = await after_one_purchase_in_ten_seconds(pair, BUYER)
        cashier = pair.cashiers[BUYER]
        cashier.limits = replace(cashier.limits, budget_per_day=3 * PRICE)
        assert forecast.outlook(0).buying_left_s == pytest.approx(20)


async def test_a_tab_that_a_wrong_clock_has_dropped_from_memory_is_not_booked_twice():
    async with traders(has_vouchers=True) as pair:
        await buy(pair)
        cashier = pair.cashiers[BUYER]
        _, tab = cashier.tabs.all.popitem()
        assert cashier.tabs.adopt(cashier.tabs.signed(tab), 0.0) == 0
