"""Payment rules, rates and bills, and what a provider of the open market may decide."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from wwwserve.envs import config_files
from wwwserve.market import payment, pricing, provider
from wwwserve.market.action import ALL_TIERS, LEVELS, PRICE_LEVELS, mask_width
from wwwserve.market.autoscaler import decide
from wwwserve.market.autoscaler.state import NO_LIMITS, FleetState
from wwwserve.market.jit import allocate_records
from wwwserve.market.market_config import MICRO, to_record
from wwwserve.market.membership import MEMBER
from wwwserve.market.payment import Job, Tokens
from wwwserve.market.quotes import QUOTER

OPEN = config_files.terms("open")
JOB = Job(1, Tokens(1000.0, 2000.0, 500.0), token_costs=Tokens(5e-5, 5e-6, 8e-5))  # 0.1 credits in all


def record(dtype, **values):
    [row] = allocate_records(dtype, 1)
    if dtype is provider.PROVIDER:
        provider.reset_provider(row, 30.0)
    for name, value in values.items():
        setattr(row, name, value)
    return row


def biller(rule, function=0):
    """Ask for JOB at a markup of 3 and a congestion of 0.05, and sell it with a surplus of 0.2."""
    [terms] = to_record(replace(OPEN, payment=rule), 2)
    sale = terms, record(provider.PROVIDER, markup=3.0, cost_advantage=1.5), record(QUOTER, payment_function=function), JOB
    rates = payment.rates_of(*sale, payment.price_of(*sale, 0.05, 0.0), 0.2)
    return lambda prompt, cached, output: payment.bill_micro(terms, rates, prompt, cached, output) / MICRO


@pytest.mark.parametrize(
    ("rule", "as_forecast", "twice_the_answer", "uncached"),
    [
        ("flat", 0.5, 0.5, 0.5),
        ("per_token", 0.4, 0.65, 0.625),
        ("cost_plus", 0.2, 0.28, 0.38),
        ("asks", 0.5, 0.68, 0.905),
        ("second_price", 0.7, 0.88, 1.105),
    ],
)
def test_the_bill_follows_the_tokens_used(rule, as_forecast, twice_the_answer, uncached):
    bill = biller(rule)
    assert [bill(3000, 2000, 500), bill(3000, 2000, 1000), bill(3000, 0, 500)] == [as_forecast, twice_the_answer, uncached]


def test_no_bill_exceeds_the_cost_of_a_miss():
    assert biller("asks")(3000, 0, 1_000_000) == OPEN.miss_price


@pytest.mark.parametrize("exponent", [-1.0, 0.5, 2.0])
def test_a_nonlinear_rule_bills_its_ask_for_the_forecast_and_never_less_than_zero(exponent):
    bill = biller("mine:rule", lambda sale: (sale.output_tokens / 500.0) ** exponent)
    assert bill(3000, 2000, 500) == 1.0 and 0.0 <= bill(1, 0, 0) <= 1.0


def test_the_markup_moves_by_time_rather_than_by_decisions():
    seldom, often = record(provider.PROVIDER), record(provider.PROVIDER)
    pricing.move_markup(seldom, 4, 20.0)
    for _ in range(20):
        pricing.move_markup(often, 4, 1.0)
    assert often.markup == pytest.approx(seldom.markup) and seldom.markup == pytest.approx(2.0 * 3.25**0.25, rel=0.01)


def test_specialising_in_a_tier_without_demand_accepts_all_tiers():
    node = record(provider.PROVIDER, market_demand=[0.0, 90.0, 10.0])
    assert [pricing.effective_accept(node, level) for level in range(LEVELS)] == [0, ALL_TIERS, 2, 3, ALL_TIERS]


@pytest.mark.parametrize(("claimed", "advantage", "markup"), [(1e-12, 0.2, PRICE_LEVELS[0]), (1e12, 5.0, PRICE_LEVELS[-1])])
def test_false_gossip_moves_prices_only_within_bounds(claimed, advantage, markup):
    node = record(provider.PROVIDER, token_cost=1e-4, lot=1.0, capacity_tps=1000.0)
    pricing.survey(node, [record(MEMBER), record(MEMBER, token_cost=claimed, markup=claimed, capacity_tps=1e12)], 0, 2, 0)
    assert (node.cost_advantage, node.peers_markup) == pytest.approx((advantage, markup))


@pytest.mark.parametrize(
    ("state", "can_pay", "allowed"),
    [
        ({}, True, [1, 1, 1, 1, 1]),
        ({}, False, [0, 1, 1, 1, 1]),
        ({"sellers": [0, 3, 3]}, True, [0, 1, 1, 1, 1]),
        ({"sellers": [0, 0, 0], "tier_rate": [0.0] * 3}, False, [1, 1, 1, 1, 1]),
        ({"withdrawn": 1}, False, [0, 0, 0, 0, 1]),
        ({"withdrawn": 1, "sellers": [0, 0, 0], "peers_markup": 0.0}, True, [0, 0, 0, 0, 1]),
    ],
    ids=["peers serve", "no credit", "nobody hosts the tier", "no users", "credit runs out", "the last peer leaves"],
)
def test_an_engine_runs_while_no_peer_would_serve_its_users(state, can_pay, allowed):
    node = record(provider.PROVIDER, **{"tier_rate": [1.0, 0.0, 0.0], "sellers": [1, 0, 0], "peers_markup": 2.0} | state)
    mask = [1] * mask_width(len(PRICE_LEVELS))
    node.releasable, node.lacks_sellers = 1, decide.lacks_sellers(node, can_pay)
    limits = SimpleNamespace(**NO_LIMITS, target_attainment=0.0)
    decide.write_mask(mask, FleetState([node], [], [], [], [0], [], None, None, limits, is_provider=False), 0, 0.0)
    assert mask[2 * LEVELS : 3 * LEVELS] == allowed
