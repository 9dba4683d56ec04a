"""The escrows that a seller accepts, and how long it remembers them."""

import pytest

from live_bridge.ledger.store import MemoryStore
from live_bridge.ledger.wallet import Wallet, escrow_proof
from live_bridge.trade.asks import Ask, Offer, Rates
from live_bridge.trade.sale import MAX_ESCROW_AGE_S, Sale, Sales
from tests.live_bridge.ledger.helpers import FakeWallClock, ledger_on, opened

YEAR_S = 365 * 86_400


@pytest.mark.parametrize("time_scale", [1.0, 50.0])
async def test_an_escrow_that_expires_late_is_forgotten_and_still_pays_only_once(time_scale):
    wall = FakeWallClock()
    async with ledger_on(MemoryStore(), wall, time_scale=time_scale) as ledger:
        buyer, seller = (signer.identity for signer in await opened(ledger, 2))
        wallet = Wallet(ledger, buyer, YEAR_S, lambda *_: None, lambda _: None)
        sales = Sales(seller.id, ledger, lambda _: None)

        def refusal(escrow):
            sale = Sale(ledger, None, buyer.id, Offer("r1", 0, 1, 1, 60.0, 1, 1), "work", Ask(Rates(5e-6, 0, 0, 0), 5), 5)
            sales.reserve(sale, 60.0)
            return sales.claim(sale, escrow_proof(escrow))

        old = await wallet.hold(seller.id, 5, "work", "r1")
        assert refusal(old) == ""
        wall.s += MAX_ESCROW_AGE_S - 1
        assert refusal(old) == "the hold has paid for other work already"
        wall.s += 2
        new = await wallet.hold(seller.id, 5, "work", "r1")
        assert refusal(new) == ""
        assert sales._used._ids == {new.hold_id}
        assert refusal(old) == "the hold is older than 300 s; make a new one"
