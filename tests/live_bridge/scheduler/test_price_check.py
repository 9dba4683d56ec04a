"""A buyer's target discounts a fair price. Overcharge and congestion count in full, whatever the seller reports."""

import pytest

from live_bridge.engine.limits import limits_for
from live_bridge.node.deployment.setup import node_settings
from live_bridge.scheduler import events as on
from live_bridge.scheduler.routing import believed_total
from tests.live_bridge.schedulers import PATIENT, ReserveNode, changed
from wwwserve.limits import OwnerLimits, node_defaults
from wwwserve.market import payment, pricing, quotes

MISS_PRICE = 2.0
WEIGHT = 0.2
"""Of a fair price, under a target of 0.99."""


class Trader(ReserveNode):
    def __init__(self, **limits):
        super().__init__()
        self.tell(changed(self.scheduler.autoscaler.limits, **{"checks_prices": True} | limits))
        self.tell(on.EngineConfigured(0, 0.001, True, 100.0, ["m"], market_cost_per_s=0.001))
        self.world = self.scheduler.world

    def arrive(self, **fields):
        assert not self.runs_after(300)
        self.tell(on.RequestArrived("r", PATIENT, 100, 1000, **fields))
        self.request = self.world.request[self.scheduler.slots["r"]]
        return quotes.fair_price(self.world, 0, self.request, 0)

    def credits_counted(self, ask, congestion=0.0):
        self.tell(on.QuotesReceived("r", [0.0], [ask], [congestion]))
        return MISS_PRICE * believed_total(self.world, self.request, 0, 0.0, self.world.reputation[1].offers, self.now)

    def answer(self, **fields):
        """Return the quote of a busy engine, and the congestion that it states."""
        self.tell(on.PolicyDecided(4, 0, 4, (), 1))
        for index in range(20):
            self.tell(on.RequestArrived(str(index), PATIENT, 2000, 2000))
        commands = self.scheduler.handle(on.QuoteRequested("ann.1", PATIENT, 2000, 1000, 300.0, [0.0], **fields), self.now)
        return commands[-1].cost, sum(command.credits for command in commands if isinstance(command, on.Congestion)) / MISS_PRICE


@pytest.mark.parametrize(
    ("ask", "congestion", "counted"),
    [(0.5, 0.0, 0.5 * WEIGHT), (3.0, 0.0, WEIGHT + 2.0), (1.0, 0.5, 0.5 * WEIGHT + 0.5), (3.0, 1.0, WEIGHT + 2.0), (3.0, 1e9, 3.0)],
    ids=["fair", "overcharge", "congestion", "both", "a false congestion gains nothing"],
)
def test_only_the_fair_part_of_an_ask_is_discounted(ask, congestion, counted):
    buyer = Trader()
    fair = buyer.arrive()
    assert buyer.credits_counted(ask * fair, congestion * fair) == pytest.approx(counted * fair) != 0.0


def test_the_former_rule_discounts_the_whole_ask():
    buyer = Trader(checks_prices=False)
    fair = buyer.arrive()
    assert buyer.credits_counted(3.0 * fair) == pytest.approx(WEIGHT * 3.0 * fair)


def test_a_reported_markup_changes_neither_the_fair_price_nor_its_weight():
    buyer = Trader()
    fair = buyer.arrive()
    node = buyer.scheduler.node
    node.is_learned, node.peers_markup = 1, 6.5
    assert not pricing.has_expensive_peers(node)
    assert quotes.fair_price(buyer.world, 0, buyer.request, 0) == fair


def test_a_provider_counts_its_own_overcharge_in_full():
    trader = Trader()
    trader.tell(on.PolicyDecided(4, 0, 4, (), 1))
    trader.tell(on.RequestArrived("r", PATIENT, 100, 1000))
    request = trader.world.request[trader.scheduler.slots["r"]]
    bids = []
    for factor in 0.5, 1.0, 2.0:
        trader.scheduler.node.markup = factor * quotes.FAIR_MARKUP
        bids.append(quotes.own_bid(trader.world, 0, request, trader.now))
    fair = quotes.fair_price(trader.world, 0, request, 0) / payment.miss_price(trader.world.terms[0])
    assert (bids[1] - bids[0], bids[2] - bids[1]) == pytest.approx((0.5 * WEIGHT * fair, fair))


def test_a_seller_states_its_congestion_whatever_its_limits():
    cost, congestion = Trader().answer(wants_congestion=True)
    assert congestion > 0.0
    assert Trader(discounts_prices=False, checks_prices=False).answer(wants_congestion=True) == (cost, congestion)
    assert Trader().answer(wants_congestion=True, has_fixed_price=True) == pytest.approx((cost + congestion, 0.0))


def test_a_buyer_that_does_not_ask_for_the_congestion_gets_the_quote_of_0_15_0():
    cost, congestion = Trader().answer(wants_congestion=True)
    assert Trader().answer() == pytest.approx((cost + (1.0 - WEIGHT) * congestion, 0.0))


def test_nodes_and_their_predictions_check_prices_but_a_scenario_with_its_own_target_does_not():
    assert limits_for(node_settings(None, {"market": "open"})).own["checks_prices"]
    assert not limits_for(node_settings(None, {"market": "open", "capacity.check_prices": False})).own["checks_prices"]
    assert node_defaults({"target_attainment": 0.9})["check_prices"] and OwnerLimits(as_trained=True).check_prices
    assert not OwnerLimits(target_attainment=0.99, as_trained=True).check_prices
    assert "check_prices" not in node_defaults({"check_prices": False})
