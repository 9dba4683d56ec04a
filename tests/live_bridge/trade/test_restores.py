"""Limits and debts of a node whose books have lost their latest entries."""

from dataclasses import asdict
from unittest.mock import AsyncMock

import pytest

from live_bridge.ledger.vouchers import FEE, Series
from live_bridge.trade import spending
from tests.live_bridge.ledger.helpers import CAS, DAY
from tests.live_bridge.schedulers import memory_books
from tests.live_bridge.trade.traders import BILL, BUYER, MAXIMUM, SELLER, buy, traders


def lose_buyers_books(pair):
    pair.books.close()
    pair.books = memory_books(unix_s=pair.wall)


@pytest.mark.parametrize("loses_books", [False, True])
async def test_todays_escrows_count_once_against_the_budget_after_a_restart(loses_books):
    async with traders({"trade.budget_per_day": (MAXIMUM + 1.5 * BILL) / 1e6}) as pair:
        await buy(pair)
        pair.wall.s += 86_400
        for ending in ("late", "escrow expired", "complete"):
            await buy(pair, ending)
        if loses_books:
            lose_buyers_books(pair)
        pair.start_buyer()
        assert await pair.client.buyer.hold(SELLER.id, MAXIMUM, "work", "request") == "over_budget"
        assert pair.books.spent_today_micro() == 2 * BILL


async def test_the_recount_skips_earlier_days(monkeypatch):
    monkeypatch.setattr(spending, "_PAGE", 2)
    async with traders() as pair:
        for _ in range(100):
            await pair.wallets[0].stake(1)
        pair.wall.s += 86_400
        await buy(pair)
        signed_by = AsyncMock(wraps=pair.ledger.store.signed_by)
        paid = await spending.escrow_payments(signed_by, pair.ledger.genesis, BUYER.id, pair.books.today)
        assert [*paid.values()] == [BILL] and signed_by.await_count < 30


async def test_a_partner_returns_uncleared_purchases_and_late_fees():
    async with traders(has_vouchers=True) as pair:
        await buy(pair)
        await buy(pair, "late")
        buyer, seller = pair.cashiers[BUYER], pair.cashiers[SELLER]
        fees = buyer.tabs.all[Series(SELLER.id, BUYER.id, DAY, FEE)]
        fee_micro = fees.total_micro
        seller.tabs.all.clear()
        seller.recover(BUYER.id, [*map(asdict, buyer.vouchers_with(SELLER.id))])
        await buy(pair, "late")
        assert fees.total_micro == 2 * fee_micro
        lose_buyers_books(pair)
        pair.start_buyer()
        pair.cashiers[BUYER].recover(SELLER.id, [*map(asdict, seller.vouchers_with(BUYER.id))])
        assert pair.books.spent_today_micro() == BILL
        assert not seller.vouchers_with(CAS.id)
