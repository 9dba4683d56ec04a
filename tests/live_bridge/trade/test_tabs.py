"""Seeded properties of the voucher rules."""

import random
from copy import deepcopy

import pytest

from live_bridge.ledger.vouchers import WORK, Series
from live_bridge.trade.tabs import HOUR_S, UNSIGNED_SHARE, Tabs
from tests.live_bridge.ledger.helpers import ANN, BOB, DAY, DOMAIN, voucher

SERIES = Series(ANN.id, BOB.id, DAY, WORK)
LIMIT, MAX_PRICE = 10_000, 100


@pytest.mark.parametrize("seed", range(10))
def test_both_sides_agree_despite_replays_and_restores(seed):
    chance = random.Random(seed)
    buyer, seller = Tabs(ANN, DOMAIN), Tabs(BOB, DOMAIN)
    sent, backups, owed = [], [([], [])], 0
    for now_s in range(60):
        match chance.randrange(8):
            case 0:
                backups.append(deepcopy(([*buyer.all.values()], [*seller.all.values()])))
            case 1:
                buyer = Tabs(ANN, DOMAIN, deepcopy(chance.choice(backups)[0]))
            case 2:
                seller = Tabs(BOB, DOMAIN, deepcopy(chance.choice(backups)[1]))
        if latest := seller.tab(SERIES).voucher:
            buyer.adopt(latest, now_s)
        price = chance.randint(1, MAX_PRICE)
        owed += price
        buyer.owe(buyer.tab(SERIES), price, now_s)
        sent.append(buyer.signed(buyer.tab(SERIES)))
        for one in chance.choice(sent), sent[-1], chance.choice(sent):
            seller.adopt(one, now_s)
        assert (seller.tab(SERIES).total_micro, seller.tab(SERIES).voucher.requests) == (owed, len(sent))


@pytest.mark.promise("M16")
@pytest.mark.parametrize("signed_share", [0.0, 0.5, 1.0])
@pytest.mark.parametrize("seed", range(3))
def test_a_buyer_whose_vouchers_are_never_paid_stays_within_the_limits(seed, signed_share):
    chance = random.Random(seed)
    seller = Tabs(BOB, DOMAIN)
    tab = seller.tab(SERIES)
    for now_s in range(0, 3 * int(HOUR_S), 10):
        price = chance.randint(1, MAX_PRICE)
        if price <= seller.room_micro(ANN.id, LIMIT, now_s):
            seller.bill(tab, price, LIMIT, now_s)
            if chance.random() < signed_share:
                seller.adopt(voucher(tab.total_micro + price), now_s)
            elif tab.voucher:
                seller.adopt(tab.voucher, now_s)
        assert tab.total_micro <= LIMIT
        assert tab.billed_micro - tab.total_micro <= UNSIGNED_SHARE * LIMIT * (1 + now_s / HOUR_S) + MAX_PRICE
    assert tab.billed_micro > 3 * UNSIGNED_SHARE * LIMIT, "a limit is no ban"


@pytest.mark.parametrize(("gap_s", "price", "clearings"), [(1, 1, 2), (3, 1, 130), (1, 10, 15)])
def test_clearings_grow_with_time_and_money_but_not_with_requests(gap_s, price, clearings):
    seller = Tabs(BOB, DOMAIN)
    tab, count = seller.tab(SERIES), 0
    unsigned = Tabs(ANN, DOMAIN)
    for now_s in range(2 * int(HOUR_S) + 10):
        if now_s % gap_s == 0 and now_s < 2 * HOUR_S:
            unsigned.owe(tab, price, now_s)
        if tab.uncleared_micro and seller.take_turn(tab, LIMIT, now_s, payer_has_funds=True):
            seller.record_clearing(tab, tab.total_micro, tab.total_micro)
            count += 1
    assert (count, tab.uncleared_micro) == (clearings, 0)


def test_a_voucher_that_precedes_its_bill_covers_only_running_work():
    seller = Tabs(BOB, DOMAIN)
    seller.running_micro[ANN.id] = 100
    seller.adopt(voucher(500), 0)
    for unsigned_micro in (0, 60):
        seller.bill(seller.tab(SERIES), 80, LIMIT, 0)
        assert seller.unsigned_micro(ANN.id, LIMIT, 0) == unsigned_micro


def test_bills_lost_in_a_restore_do_not_hide_later_unsigned_work():
    seller = Tabs(BOB, DOMAIN)
    tab = seller.tab(SERIES)
    seller.adopt(voucher(500), 0)
    seller.record_clearing(tab, 500, 500)
    seller.bill(tab, 80, LIMIT, 0)
    assert tab.billed_micro - tab.total_micro == 80
