"""Asks bind, counts are checked, and the owner's limits outrank the policy."""

import asyncio
from dataclasses import asdict, replace
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from live_bridge.config import TokenPrice, TradeSettings, load_terms
from live_bridge.errors import UserError
from live_bridge.execution.attempt import INTERRUPTED, SUCCESS
from live_bridge.execution.fields import NO_LIMIT
from live_bridge.execution.job import ABOVE_MAX_PRICE, ABOVE_MISS_PRICE, OVER_BUDGET
from live_bridge.execution.request import RequestInfo
from live_bridge.node.deployment.loading import load_deployment
from live_bridge.node.deployment.setup import node_settings
from live_bridge.peers.delegation_server import Offer
from live_bridge.scheduler import events as on
from live_bridge.scheduler.tables import NO_CAPACITY, OTHER_MODEL
from live_bridge.scheduler.user_quote import load_payment_rule
from live_bridge.trade.accountant import unused_limits
from live_bridge.trade.asks import Ask, Coverage, Usage, read_ask
from live_bridge.trade.billing import CANCELLED, Progress, bill
from live_bridge.trade.books import OpenEscrow
from live_bridge.trade.bounds import bounds_of
from live_bridge.trade.buyer import Buyer
from live_bridge.trade.counts import Overcounts, TokenMeter
from live_bridge.trade.seller import ASK_S, Seller
from tests.live_bridge.ledger.helpers import person
from tests.live_bridge.real_nodes import market_file
from tests.live_bridge.schedulers import PATIENT, UNLIMITED_PROVIDER, URGENT, limits, memory_books, news, runner_of, scheduler
from wwwserve.agents.policies.registry import OPEN_POLICY
from wwwserve.conf import ConfigError
from wwwserve.limits import OwnerLimits
from wwwserve.market.engine_model import decode_s
from wwwserve.market.payment import Job, Rates, Tokens

OPEN = load_terms("open")
OFFER = Offer("ann.1", PATIENT, 100, 50, 100.0, 200, 400, "m")
RATES = Rates(0.01, 1e-5, 1e-6, 1e-4)
UNLIMITED = OFFER._replace(fields=frozenset([NO_LIMIT]))
ASK = Ask(RATES, 31_000)
LONGEST = Usage(1000, 0, 200)
FACTS = RequestInfo(100, 50, True, "m", 200, PATIENT, states_length=True)


def seller_with(**limits):
    clock = SimpleNamespace(now=lambda: 0.0, time_scale=1.0)
    return Seller(TradeSettings(**limits), runner_of(scheduler(terms=OPEN), clock), person(1), memory_books()), clock


def price_of(offer, rates=RATES, markup=2.0):
    job = Job(offer.tier, Tokens(offer.prompt_tokens, 0, offer.forecast_tokens), Tokens(*(rate / markup for rate in rates[1:])))
    return on.Price(offer.id, [*rates], 0, job=job)


def ask_of(seller, offer=OFFER, rates=RATES, markup=2.0, **coverage):
    coverage = Coverage(max_prompt=max(1000, offer.prompt_tokens))._replace(**coverage)
    return seller.ask("ann", offer, coverage, {"m": 32_768}, price_of(offer, rates, markup))


def buyer_with(**limits):
    return Buyer(TradeSettings(**limits), OPEN, memory_books(), Mock())


def bounds_for(body=b"{}"):
    return bounds_of("/v1/completions", body, FACTS, frozenset())


def a_meter(body=b"{}", client=None):
    return TokenMeter("/v1/completions", FACTS, bounds_for(body), client)


def provider(terms=OPEN, cost_per_s=0.1):
    node = scheduler(terms=terms, peers=("ann", "ben"))
    node.handle(limits(UNLIMITED_PROVIDER), 0.0)
    node.handle(on.EngineConfigured(0, cost_per_s, True, 45.0, ["m"], market_cost_per_s=0.1), 0.0)
    return node


def rates_at(node, forecast=50):
    return Rates(*node.handle(on.QuoteRequested("q", PATIENT, 100, forecast, 1e4, []), 1.0)[0].rates)


def test_an_ask_is_honoured_once_for_its_buyer_and_request_until_it_expires():
    seller, clock = seller_with()
    ask = ask_of(seller)
    sent = ask.to_json()
    for change in ({"rates": [0, 0, 0, 0]}, {"max_micro": 1}, {"cached_tokens": 99}, {"expires_s": 1e9}, {"signature": "00"}):
        assert seller.redeem("ann", OFFER, sent | change) is None
    for change in ({"id": "ann.2"}, {"model": "large"}, {"tier": URGENT}, {"prompt_tokens": 9999}, {"max_tokens": 9999}):
        assert seller.redeem("ann", OFFER._replace(**change), sent) is None
    assert seller.redeem("ann", OFFER, sent | {"max_prompt": 9}) is None
    assert seller.redeem("ben", OFFER, sent) is None
    assert seller.redeem("ann", OFFER, sent) == ask
    assert seller.redeem("ann", OFFER, sent | {"signature": ask.signature.upper()}) is None
    clock.now = lambda: ASK_S + 1.0
    assert seller.redeem("ann", OFFER, sent) is None


@pytest.mark.parametrize("change", [{"rates": [0, 0, 0, -1]}, {"rates": [1]}, {"max_micro": 2**63}, {"expires_s": "soon"}])
def test_a_malformed_ask_is_none(change):
    assert read_ask(ASK.to_json()) == ASK
    assert read_ask(ASK.to_json() | change) is None


def test_the_owners_prices_replace_or_raise_those_of_the_policy():
    prices = [TokenPrice(1, 1), TokenPrice(5, 20_000, "m")]
    fixed = ask_of(seller_with(price=prices)[0])
    assert fixed.rates == pytest.approx((0.0, 5e-6, 5e-7, 0.02))
    assert fixed.bill_micro(Usage(100, 0, 200)) == 4_000_500, "above miss_price"
    assert ask_of(seller_with(min_price=prices)[0]).rates == pytest.approx((0.01, 1e-5, 1e-6, 0.02))


@pytest.mark.parametrize("has_deadline", [False, True])
@pytest.mark.parametrize("is_per_token", [False, True])
@pytest.mark.parametrize(
    ("offer", "choices", "tokens"), [(OFFER._replace(max_tokens=30_000), 1, 30_000), (UNLIMITED, 1, 32_768), (UNLIMITED, 3, 98_304)]
)
def test_the_longest_answer_is_billed_at_the_asks_rates(offer, choices, tokens, is_per_token, has_deadline):
    offer, rates = offer._replace(has_deadline=has_deadline), Rates(0.0, 1e-4, 1e-5, 1e-3)
    ask = ask_of(seller_with()[0], offer, rates, choices=choices, is_per_token=is_per_token)
    assert ask.bill_micro(Usage(1000, 0, tokens)) == ask.max_micro == 100_000 + 1000 * tokens


@pytest.mark.parametrize(
    ("max_tokens", "markup", "rate", "objection"),
    [(50, 2.0, 0.02, ""), (30_000, 5.0, 0.005, ""), (200, 2.0, 0.01, ""), (30_000, 2.0, 0.01, ABOVE_MISS_PRICE)],
    ids=["a cheap request keeps its markup", "a markup yields", "a short answer above the rate", "a long one"],
)
def test_a_seller_lowers_its_markup_to_a_buyers_default_limit_but_not_its_cost(max_tokens, markup, rate, objection):
    ask = ask_of(seller_with()[0], OFFER._replace(max_tokens=max_tokens), RATES._replace(output=0.02), markup)
    assert ask.rates.output == rate
    assert buyer_with().rejection_reason("m", ask, Usage(1000, 0, max_tokens)) == objection


@pytest.mark.parametrize(("markup", "advantage"), [(0.6, 1.0), (2.0, 0.2)], ids=["a low markup", "cheaper rivals"])
@pytest.mark.parametrize(("as_trained", "covers_cost"), [(False, True), (True, False)], ids=["default", "as trained"])
def test_a_default_seller_asks_at_least_its_cost_for_each_token(as_trained, covers_cost, markup, advantage):
    node = provider()
    own = asdict(OwnerLimits(target_attainment=0.99, as_trained=as_trained).resolved().own)
    node.handle(replace(limits(UNLIMITED_PROVIDER), own=own), 0.0)
    node.node.markup, node.node.cost_advantage = markup, advantage
    price = node.handle(on.QuoteRequested("q", PATIENT, 100, 50, 1e4, []), 1.0)[0]
    factor = 1.0 if covers_cost else markup * advantage
    assert price.rates[1:] == pytest.approx([factor * cost for cost in price.job.token_costs])


def test_a_long_answer_without_a_deadline_is_priced_in_a_batch():
    node = provider()
    asked = on.QuoteRequested("q", PATIENT, 100, 6000, 60.0, [])
    asked.is_only_here, asked.has_deadline = True, False
    alone = node.node.cost_per_s * OPEN.miss_price * decode_s(node.world.profile[0], 1, 0)
    assert node.handle(asked, 1.0)[0].job.token_costs.output < alone / 2


def test_an_ask_covers_a_long_answer_where_the_engine_states_no_context():
    ask = seller_with()[0].ask("ann", UNLIMITED, Coverage(max_prompt=1000), {"m": 0}, price_of(UNLIMITED))
    assert ask.bill_micro(Usage(0, 0, 100_000)) == round(1e6 * (RATES.fixed + 100_000 * RATES.output))


def test_an_owner_may_fix_a_price_below_its_cost():
    assert ask_of(seller_with(price=[TokenPrice(1, 1)])[0]).rates.output == 1e-6


def test_a_price_states_the_sellers_cost_and_the_event_log_leaves_that_out():
    node = provider()
    price = node.handle(on.QuoteRequested("q", PATIENT, 100, 50, 1e4, []), 1.0)[0]
    markup = node.node.markup * node.node.cost_advantage
    assert price.rates[1:] == pytest.approx([markup * cost for cost in price.job.token_costs])
    assert on.to_json(price) == ["Price", "q", price.rates, 0]


@pytest.mark.parametrize(("forecast", "price"), [(100, 0.021), (1000, 0.111), (100_000, 2.0)])
def test_a_buyer_compares_asks_for_the_whole_forecast_even_beyond_max_tokens(forecast, price):
    request = FACTS._replace(forecast=forecast)
    assert Buyer(TradeSettings(), OPEN, memory_books(), Mock()).expected_price(ASK, request) == price


def test_a_fixed_part_spread_over_tokens_does_not_grow_beyond_max_tokens():
    offer = OFFER._replace(forecast_tokens=1000, max_tokens=10)
    ask = ask_of(seller_with()[0], offer, is_per_token=True)
    buyer = Buyer(TradeSettings(max_price=[TokenPrice(prompt=1e3, output=1e3)]), OPEN, memory_books(), Mock())
    request = FACTS._replace(forecast=1000, most=10)
    assert buyer.expected_price(ask, request) == ask.max_micro / 1e6


def test_a_seller_that_counts_more_than_its_rivals_is_costlier_by_as_much():
    overcounts = Overcounts()
    for seller, ratio in [("ann", 1.8), ("ben", 1.2), ("cas", 1.25), ("dan", 1.2)] * 60:
        overcounts.record("m", seller, ratio)
    overcounts.record("other", "ann", 1.8)
    assert [overcounts.factor("m", name) for name in ("ann", "ben", "cas", "new")] == pytest.approx([1.5, 1, 1, 1], abs=0.01)
    assert overcounts.factor("other", "ann") == 1.0


def test_a_price_holds_under_every_name_of_its_model():
    seller, _ = seller_with(min_price=[TokenPrice(1, 1, "m")])
    listed = {"m": {"root": "weights"}, "alias": {"root": "weights"}, "other": {}}
    assert [seller.priced_name(name, listed) for name in listed] == ["m", "m", "other"]


def test_an_ask_per_token_has_the_same_expected_price_and_no_fixed_part():
    ask = ask_of(seller_with()[0], is_per_token=True)
    assert (ask.rates.fixed, ask.expected_price(100, 50)) == (0.0, 0.016)


@pytest.mark.parametrize(
    ("limits", "model", "ask", "objection"),
    [
        ({}, "m", ASK, ""),
        ({}, "m", Ask(Rates(2.0, 0.005, 0.005, 0.005), 8_000_000), ""),
        ({}, "m", Ask(RATES._replace(fixed=2.1), 8_000_000), ABOVE_MISS_PRICE),
        ({}, "m", Ask(RATES._replace(uncached=0.007), 8_000_000), ABOVE_MISS_PRICE),
        ({}, "m", Ask(RATES._replace(cached=0.007), 8_000_000), ABOVE_MISS_PRICE),
        ({}, "m", Ask(RATES._replace(output=0.015), 8_000_000), ABOVE_MISS_PRICE),
        ({}, "m", Ask(RATES._replace(output=0.015), 2_000_000), ""),
        ({"max_price": [TokenPrice(10, 100)]}, "m", Ask(RATES._replace(fixed=0.0), 2_000_001), ""),
        ({"max_price": [TokenPrice(10, 100)]}, "m", ASK, ABOVE_MAX_PRICE),
        ({"max_price": [TokenPrice(10, 100)]}, "m", Ask(Rates(0.0, 0.0, 1.0, 0.0), 1), ABOVE_MAX_PRICE),
        ({"max_price": [TokenPrice(10, 99, "m")]}, "", Ask(RATES._replace(fixed=0.0), 1), ABOVE_MAX_PRICE),
        ({"budget_per_day": 0.03}, "m", ASK, OVER_BUDGET),
    ],
)
def test_a_buyer_refuses_what_exceeds_a_limit(limits, model, ask, objection):
    assert Buyer(TradeSettings(**limits), OPEN, memory_books(), Mock()).rejection_reason(model, ask, LONGEST) == objection


def test_an_escrow_uses_the_budget_of_the_day_on_which_it_began():
    clock = Mock(return_value=86_399.0)
    books = memory_books(unix_s=clock)
    books.open_purchase(OpenEscrow("h", "ann", books.today, 500))
    assert books.spent_today_micro() == 500
    clock.return_value += 2.0
    books.close_purchase("h", 100)
    assert books.spent_today_micro() == 0


def test_a_node_with_a_budget_buys_nothing_that_it_cannot_record():
    books, wallet = memory_books(), Mock(new_hold_id=lambda: "h")
    books._db.execute("PRAGMA query_only = ON")
    buyer = Buyer(TradeSettings(budget_per_day=9), OPEN, books, lambda: wallet)
    assert asyncio.run(buyer.hold("ann", 1, "work", "r")) == "books_unwritable"
    wallet.hold.assert_not_called()


@pytest.mark.parametrize(
    ("state", "has_client_left", "owed"),
    [
        ({"tokens": 50, "is_complete": True}, True, 16_000),
        ({"tokens": 200, "is_complete": True}, True, 30_999),
        ({"tokens": 50}, True, 8_500),
        ({"tokens": 50, "is_complete": True}, False, 8_500),
        ({"starts_engine": True}, True, 5_500),
        ({"starts_engine": True}, False, 0),
        ({}, True, 0),
    ],
)
@pytest.mark.promise("M6")
def test_what_is_owed_without_a_receipt(state, has_client_left, owed):
    progress = Progress(output=state.get("tokens", 0), is_complete="is_complete" in state)
    result = CANCELLED if has_client_left else INTERRUPTED
    assert bill(ASK, bounds_for(), result, progress, starts_engine="starts_engine" in state).amount_micro == owed


def test_no_bill_counts_more_than_max_tokens_or_exceeds_the_escrow():
    due = bill(replace(ASK, cached_tokens=16), bounds_for(), SUCCESS, Progress(150, None, 300))
    assert (due.usage, due.amount_micro) == (Usage(150, 16, 200), ASK.max_micro)


def test_an_interrupted_stream_is_billed_by_its_stream_interval():
    assert bill(ASK, bounds_for(b'{"stream_interval": 10}'), CANCELLED, Progress(output=4)).usage.output == 31


@pytest.mark.parametrize(
    "value", [b"[" * 1020 + b"]" * 1020, b"1e300", b'"\\ud800"', b'{"url": "data:,/9j/"}', b"null"], ids=range(5)
)
def test_absurd_values_give_finite_bounds(value):
    names = b"query stop stream_interval prompt messages image_url tools include_reasoning".split()
    bounds = bounds_for(
        b'{"documents": [1, 2], "input": [{"image_url": %b}]%b}' % (value, b"".join(b',"%b":%b' % (name, value) for name in names))
    )
    assert max(bounds.prompt.limit, bounds.textless_tokens, bounds.tokens_per_event) < 100_000


@pytest.mark.parametrize(
    ("limits", "fixed", "way_out"),
    [
        ({}, 3.0, "trade.max_price"),
        ({"max_price": [TokenPrice(1, 2)]}, 0.0, "raise it"),
        ({"budget_per_day": 1}, 0.0, "max_tokens"),
    ],
)
def test_a_refusal_names_the_ask_and_a_way_out(limits, fixed, way_out):
    buyer, ask = buyer_with(**limits), Ask(Rates(fixed, 123e-6, 0.0, 456e-6), 7_890_000)
    text = buyer.explain(buyer.rejection_reason("m", ask, LONGEST), "m", ask)
    assert all(part in text for part in ("123", "456", "7.89", way_out)) and "00:00" not in text


@pytest.mark.parametrize(
    ("limits", "reasons", "key"),
    [
        ({"price": [TokenPrice(1, 1, "own")], "max_price": [TokenPrice(1, 1, "theirs")], "budget_per_day": 0}, {}, None),
        ({"price": [TokenPrice(1, 1, "theirs")]}, {}, "price"),
        ({"max_price": [TokenPrice(1, 1, "own")]}, {}, "max_price"),
        ({"price": [TokenPrice(1, 1, "own")], "min_price": [TokenPrice(1, 1)]}, {}, "min_price"),
        ({"min_price": [TokenPrice(1, 1)], "budget_per_day": 1}, {"no_sales": "local_only"}, "min_price"),
        ({"budget_per_day": 0}, {"no_trade": "a pool"}, "budget_per_day"),
    ],
)
def test_a_limit_that_cannot_apply_is_reported(limits, reasons, key):
    texts = unused_limits(TradeSettings(**limits), ["own"], ["theirs"], **reasons)
    assert [text.split()[0].rstrip(":") for text in texts] == ([f"trade.{key}"] if key else [])


@pytest.mark.parametrize(
    ("events", "claimed", "billed"),
    [
        ([" understand"] * 200, 201, 201),
        ([" understand"] * 200, 220, 200),
        ([" understand", ""] * 200, 400, 200),
        (["", "", "\N{DEVANAGARI LETTER KA}"] * 100, 300, 300),
        ([" of a to"] * 100, 300, 300),
        (["12,34,"] * 100, 600, 600),
    ],
    ids=["honest", "inflated", "padded with events", "one token per byte", "several per event", "digits"],
)
async def test_a_stream_is_billed_by_the_text_of_its_events(events, claimed, billed):
    meter = a_meter()
    for text in events:
        await meter.count_answer(b'data: {"choices": [{"text": "%b"}]}\n\n' % text.encode(), is_streamed=True)
    assert meter.answer.billed(claimed) == billed


@pytest.mark.parametrize(("body", "billed"), [(b"{}", 0), (b'{"ignore_eos": true}', 100)])
async def test_empty_events_are_billed_under_ignore_eos_but_not_for_a_length_hint(body, billed):
    meter = a_meter(body)
    await meter.count_answer(b'data: {"choices": [{"text": ""}]}\n\n' * 100, is_streamed=True)
    assert meter.answer.billed(100) == billed


async def test_text_after_an_early_finish_reason_is_not_billed():
    client = Mock(post=AsyncMock(return_value=(200, b'{"count": 1}')))
    client.engines.pick.return_value = Mock(models=["m"], adapter=Mock(kind="vllm"))
    meter = a_meter(client=client)
    await meter.count_prompt(b"{}")
    for text in (b"a", b"b" * 400):
        await meter.count_answer(b'data: {"choices": [{"text": "%b", "finish_reason": "stop"}]}\n\n' % text, is_streamed=True)
    assert meter.answer.billed(200) == 1


async def test_counting_a_long_answer_lets_other_tasks_run():
    other = asyncio.create_task(asyncio.sleep(0))
    await a_meter().count_answer(b'"text":"",' * 5000, is_streamed=False)
    assert other.done()


def test_fresh_accounts_that_undercount_do_not_make_an_honest_seller_costlier():
    overcounts = Overcounts()
    for seller, ratio in [("ann", 1.0), ("sybil 1", 0.1), ("sybil 2", 0.1)] * 50:
        overcounts.record("m", seller, ratio)
    assert overcounts.factor("m", "ann") == 1.0


def test_an_answer_that_outruns_its_forecast_keeps_filling_the_kv_cache():
    node = scheduler(terms=OPEN, peers=())
    node.handle(on.RequestArrived("r", PATIENT, 100, 50), 0.0)
    node.handle(on.Tick(10.0, {}), 10.0)
    assert node.engine.record.kv_tokens == 100 + 74


def test_an_overstated_forecast_does_not_lower_the_rates():
    assert rates_at(provider(), 20_000).output >= rates_at(provider()).output > 0.0


def test_an_engine_of_a_fleet_is_priced_by_its_cost_in_credits():
    fleet, single = provider(cost_per_s=1.0), provider()
    single.node.cost_advantage = 1.0
    assert rates_at(fleet) == rates_at(single)


def quarter(sale):
    return 0.25


def test_a_users_payment_rule_sets_the_rates():
    node = provider(replace(OPEN, payment=f"{__name__}:quarter"))
    node.handle(on.PaymentRuleLoaded(load_payment_rule(node.config.terms.payment)), 0.0)
    assert rates_at(node) == (0.25, 0.0, 0.0, 0.0)


def test_a_rule_that_only_the_keeper_names_is_not_imported(tmp_path):
    (tmp_path / "network.yaml").write_text("{network: ours, time_scale: 1}")
    market_file(tmp_path, defaults=["open"], payment="theirs:rule").rename(tmp_path / "terms.yaml")
    with pytest.raises(UserError, match="runs only if you name it"):
        load_deployment(node_settings(None, {"data_dir": str(tmp_path)}), 0)


def test_a_low_quote_does_not_hide_a_high_ask():
    node = provider()
    [asked] = node.handle(on.RequestArrived("r", PATIENT, 100, 50, ["ann", "ben"], asks_quotes=True), 1.0)
    [offer] = node.handle(on.QuotesReceived("r", [0.0, 0.1], [1.0, 0.2]), 1.0)
    assert offer.peer == asked.peers[1]


@pytest.mark.parametrize(("names_model", "peers"), [(False, 2), (True, 1)])
def test_a_host_of_another_model_is_no_capacity_for_users_who_name_theirs(names_model, peers):
    node = provider()
    node.handle(on.RequestArrived("r", PATIENT, 100, 50, names_model=names_model), 1.0)
    node.handle(on.PeersUpdated([[*news("ann", 6), *NO_CAPACITY, 2.0, OTHER_MODEL, OTHER_MODEL]]), 1.0)
    assert node.peers_alive == peers


def test_a_provider_keeps_its_engine_while_a_limit_keeps_requests_at_home():
    node = provider()
    node.handle(on.PurchaseBlocked(), 100.0)
    assert [node.autoscaler.may_release(node.engines[0], now) for now in (600.0, 800.0)] == [False, True]


@pytest.mark.parametrize(
    ("given", "market", "policy"),
    [
        ({}, "open", OPEN_POLICY),
        ({"policy": "ppo_selfish"}, "elastic", "ppo_selfish"),
        ({"market": "pool"}, "pool", "ppo_general"),
        ({"members.address": None}, "open", "ppo_general"),
    ],
)
def test_the_market_and_policy_of_a_new_network(tmp_path, given, market, policy):
    settings = node_settings(None, {"data_dir": str(tmp_path), "members.address": "127.0.0.1:9443"} | given)
    assert (settings.market, settings.policy) == (market, policy)


def test_prices_and_terms_that_a_node_would_ignore_are_refused(tmp_path):
    price = {"prompt": 1, "output": 2}
    with pytest.raises(ConfigError, match="one entry per model"):
        node_settings(None, {"trade.price": [price], "trade.min_price": [price]})
    with pytest.raises(ConfigError, match="needs market=open"):
        node_settings(None, {"trade.max_price": [price]}).trade.check(load_terms("quotes"))
    for key, value in (("payment", "second_price"), ("duel_rate", 0.1)):
        with pytest.raises(ConfigError, match=f"{key} must"):
            load_terms(str(market_file(tmp_path, defaults=["open"], **{key: value})))
