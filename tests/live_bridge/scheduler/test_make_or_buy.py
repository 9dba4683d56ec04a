"""A buyer whose policy always wants to release, beside one seller whose gossip always shows a fair markup."""

from dataclasses import asdict

import pytest

from live_bridge.engine.limits import limits_for
from live_bridge.node.deployment.setup import node_settings
from live_bridge.scheduler import events as on
from tests.live_bridge.schedulers import PATIENT, PROFILE, ReserveNode, changed
from wwwserve.market import pricing, quotes
from wwwserve.market.autoscaler import make_or_buy
from wwwserve.market.market_config import MICRO

COST_PER_S = 0.001
RENT = 2 * 5 * COST_PER_S
"""Credits for the 5 s between two requests."""


class Buyer(ReserveNode):
    def __init__(self):
        super().__init__()
        self.set_limit(True)
        self.tell(on.EngineConfigured(0, COST_PER_S, True, 100.0, ["m"], market_cost_per_s=COST_PER_S))
        assert not self.runs_after(300)

    def set_limit(self, is_on):
        self.tell(changed(self.scheduler.autoscaler.limits, make_or_buy=is_on))

    def buys(self, price, tokens=100, name="r"):
        """Send a request, and return whether it goes to the seller."""
        commands = self.scheduler.handle(on.RequestArrived(name, PATIENT, 100, tokens), self.now)
        if on.AskQuotes(name, ["ann"]) in commands:
            commands = self.scheduler.handle(on.QuotesReceived(name, [0.0], [price]), self.now)
        return any(isinstance(command, on.SendOffer) for command in commands)

    def runs_after_trading(self, seconds, price, tokens=100):
        for _ in range(0, seconds, 5):
            bill_micro = None
            if self.buys(price, tokens):
                self.tell(on.OfferAnswered("r", "ann", "accepted"))
                bill_micro = round(price * MICRO)
            self.tell(on.RequestFinished("r", True, 1.0, tokens, billed_micro=bill_micro))
            runs = self.runs_after(5)
        return runs


def test_the_engine_runs_while_bills_would_exceed_its_rent():
    buyer = Buyer()
    assert buyer.runs_after_trading(300, 5 * RENT)
    assert buyer.runs_after_trading(1800, 5 * RENT)
    assert buyer.scheduler.node.starts == 1
    reason = buyer.scheduler.autoscaler.why_running(buyer.scheduler.engines[0], buyer.now)
    assert "capacity.make_or_buy" in reason
    assert not buyer.runs_after_trading(180, 0.1 * RENT)


def test_a_lull_does_not_release_an_engine_that_starts_slowly():
    buyer = Buyer()
    assert buyer.runs_after_trading(1800, 2 * RENT)
    assert buyer.runs_after(900)
    assert not buyer.runs_after(900)


def test_a_high_price_for_little_work_starts_no_engine():
    assert not Buyer().runs_after_trading(1800, 0.8 * RENT, tokens=1)


def test_one_expensive_request_starts_no_engine():
    buyer = Buyer()
    assert not buyer.runs_after_trading(5, 40 * RENT)
    assert not buyer.runs_after(60)


def test_turning_the_limit_off_takes_effect_at_once():
    buyer = Buyer()
    assert buyer.runs_after_trading(600, 5 * RENT)
    buyer.set_limit(False)
    assert not buyer.runs_after_trading(300, 5 * RENT)


def test_an_overpaying_node_still_buys_what_its_engine_would_serve_late():
    buyer = Buyer()
    assert buyer.runs_after_trading(300, 5 * RENT)
    bought = [buyer.buys(1.9, tokens=2000, name=str(index)) for index in range(400)]
    assert not any(bought[:10])
    assert bought[-1]


def test_an_overpaying_node_risks_more_to_take_a_conversation_back_unless_its_users_miss():
    buyer = Buyer()
    assert buyer.runs_after_trading(300, 5 * RENT)
    scheduler = buyer.scheduler
    buyer.tell(on.RequestArrived("turn", PATIENT, 5000, 1000, session=1, warm_host="ann", shared_tokens=4000))
    request = scheduler.world.request[scheduler.slots["turn"]]
    without_misses = quotes.own_bid(scheduler.world, 0, request, buyer.now)
    scheduler.node.caution = 0.1
    assert quotes.own_bid(scheduler.world, 0, request, buyer.now) > 5 * without_misses


def test_an_overpaying_node_keeps_room_only_once_the_high_price_has_outlasted_a_peak():
    def sales_after(seconds):
        buyer = Buyer()
        assert buyer.runs_after_trading(seconds, 5 * RENT)
        for count in range(1000):
            offer = on.OfferReceived(str(count), "ann", PATIENT, 4000, 100, 300.0, is_vote=False)
            if on.Accept(offer.request) not in buyer.scheduler.handle(offer, buyer.now):
                break
        return count

    assert 0 < sales_after(1900) < sales_after(300)


def test_a_cancelled_purchase_counts_only_the_tokens_that_were_delivered():
    def price_after(tokens):
        buyer = Buyer()
        assert buyer.buys(RENT)
        buyer.tell(on.OfferAnswered("r", "ann", "accepted"))
        buyer.tell(on.RequestFinished("r", False, 1.0, tokens, billed_micro=1000))
        return make_or_buy.price(buyer.scheduler.node)

    assert price_after(0) > price_after(1)


def test_only_the_cheaper_of_two_engines_starts_if_it_can_do_all_the_work():
    buyer = Buyer()
    buyer.tell(on.EngineAdded(1, asdict(PROFILE)))
    buyer.tell(on.EngineConfigured(1, 2 * COST_PER_S, True, 100.0, ["m"], market_cost_per_s=2 * COST_PER_S))
    buyer.runs_after(600)
    assert [engine.node.withdrawn for engine in buyer.scheduler.engines] == [1, 1]
    buyer.runs_after_trading(900, 5 * RENT)
    assert [engine.node.withdrawn for engine in buyer.scheduler.engines] == [0, 1]


def test_gossiped_markups_do_not_move_the_limit():
    node = Buyer().scheduler.node
    node.is_learned = 1
    node.peers_markup = 6.5
    assert not pricing.has_expensive_peers(node)


@pytest.mark.parametrize(
    ("settings", "is_on"),
    [
        ({}, True),
        ({"capacity.make_or_buy": False}, False),
        ({"capacity.miss_cost": 0.005}, False),
        ({"capacity.miss_cost": 0.005, "capacity.make_or_buy": True}, True),
    ],
)
def test_the_limit_is_on_by_default_for_providers_with_a_target(settings, is_on):
    assert limits_for(node_settings(None, {"market": "open"} | settings)).own["make_or_buy"] == is_on
