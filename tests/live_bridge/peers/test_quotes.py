"""Quotes in a node: what it asks, believes, answers and remembers."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import orjson
import pytest

from live_bridge.config import load_terms
from live_bridge.execution import conversations
from live_bridge.node import factory
from live_bridge.node.deployment.setup import node_settings
from live_bridge.peers import quotes
from live_bridge.peers.client import _UnsignedError
from live_bridge.peers.delegation_client import DelegationClient
from live_bridge.peers.delegation_server import DelegationServer, Offer, offer_of
from live_bridge.scheduler import events as on
from live_bridge.scheduler.event_log import read
from live_bridge.scheduler.replay import replay
from live_bridge.scheduler.user_quote import register
from tests.live_bridge.fake_peers import BODY, PEER
from tests.live_bridge.real_nodes import Engine, market_file, running_nodes, steady
from tests.live_bridge.schedulers import ALWAYS, PATIENT, changed, context, engine_client_with, memory_books, runner_of, scheduler
from wwwserve.market.forecast import forecast_output
from wwwserve.market.quote_function import QuoteFunction
from wwwserve.market.quote_weights import ALL_WEIGHT_NAMES
from wwwserve.market.quotes import CANNOT_QUOTE

TERMS = load_terms("quotes")


def offered(node, name, costs, now=0.0):
    """Return the peer that gets a request when peers quote so."""
    [ask] = node.handle(on.RequestArrived(name, PATIENT, 100, 500), now)
    [command] = node.handle(on.QuotesReceived(name, [costs.get(peer) for peer in ask.peers]), now)
    return getattr(command, "peer", None)


def willing_server():
    offer = Offer("x.1", PATIENT, 10, 10, 100.0, 10, 0)
    return Mock(new_offer=lambda *_: offer, refusal=lambda *_: {}, size_of=lambda *_: (10, 10))


def cost_of(node, *flags, **details):
    [quote] = node.handle(on.QuoteRequested("ann.9", PATIENT, 8000, 10, 200.0, [*on.Details(**details), *flags]), 0.0)
    return quote.cost


def test_an_idle_node_asks_nobody():
    assert scheduler(terms=TERMS).handle(on.RequestArrived("r", PATIENT, 100, 100), 0.0) == [on.RunLocally("r")]


def test_a_node_asks_where_prefills_would_stall_each_other():
    node = scheduler(terms=TERMS)
    first, second = (node.handle(on.RequestArrived(name, PATIENT, 2000, 10), 0.0)[0] for name in "ab")
    assert (type(first), type(second)) == (on.RunLocally, on.AskQuotes)


def test_offers_follow_the_quotes_and_skip_peers_that_cost_more_than_the_origin():
    node = scheduler(terms=TERMS, policy=ALWAYS)
    assert offered(node, "r", {"ann": 0.002, "ben": 0.001, "cas": 50.0}) == "ben"
    assert node.handle(on.OfferAnswered("r", "ben", "declined"), 0.0)[0].peer == "ann"
    assert node.handle(on.OfferAnswered("r", "ann", "declined"), 0.0) == [on.RunLocally("r")]


def test_a_burst_does_not_all_go_to_the_peer_that_was_cheapest_before_it():
    node = scheduler(terms=TERMS, policy=ALWAYS)
    asks = [node.handle(on.RequestArrived(str(k), PATIENT, 100, 500), 0.0)[0] for k in range(20)]
    answers = [on.QuotesReceived(ask.request, [0.01 if peer == "ann" else 0.011 for peer in ask.peers]) for ask in asks]
    assert {node.handle(answer, 0.0)[0].peer for answer in answers} == {"ann", "ben", "cas"}


def test_a_peer_that_quotes_low_and_fails_is_believed_less_for_a_while():
    node, costs = scheduler(terms=TERMS, policy=ALWAYS), {"ann": 0.0, "ben": 0.01}
    for name in "ab":
        assert offered(node, name, costs) == "ann"
        node.handle(on.OfferAnswered(name, "ann", "accepted"), 0.0)
        node.handle(on.ExecutorFailed(name), 0.0)
    assert (offered(node, "c", costs), offered(node, "d", costs, 3600.0)) == ("ben", "ann")


def test_a_quote_reserves_nothing_and_knows_the_cache_and_the_objectives():
    node = scheduler(terms=TERMS)
    cold = cost_of(node, session=7, shared_tokens=7000)
    assert not node.slots and cost_of(node, ttft_slo_s=0.1) > cost_of(node) + 0.9
    node.handle(on.OfferReceived("ann.1", "ann", PATIENT, 7000, 10, 200.0, False, False, list(on.Details(session=7))), 0.0)
    node.handle(on.WorkReceived("ann.1"), 0.0)
    node.handle(on.RequestFinished("ann.1", True, 0.0), 0.0)
    assert cost_of(node, session=7, shared_tokens=7000) < 0.7 * cold
    assert [node.engine.cached_tokens(session, 6000) for session in (7, 8)] == [6000, 0], "a claim counts only for a known session"


def test_the_host_of_the_turn_before_is_always_asked():
    node = scheduler(terms=TERMS, peers=[f"p{k}" for k in range(40)])
    [ask] = node.handle(on.RequestArrived("r", PATIENT, 100, 100, session=7, shared_tokens=64, warm_host="p33"), 0.0)
    assert ask.peers[0] == "p33" and len(set(ask.peers)) == 4


def test_a_peers_model_goes_to_the_cheapest_of_its_providers_and_shows_as_waiting():
    node = scheduler(terms=TERMS, peers=[f"p{k}" for k in range(40)])
    providers = [f"p{k}" for k in range(20)]
    [ask] = node.handle(on.RequestArrived("r", PATIENT, 100, 100, providers, "", False, 7, 64, "p13", 100, True), 0.0)
    assert ask.peers[0] == "p13" and len(set(ask.peers) & set(providers)) == 4
    assert not any(isinstance(command, on.SendOffer) for command in node.handle(on.Tick(0.1, {}), 0.1)) and node.waiting() == 1
    assert node.handle(on.QuotesReceived("r", [0.3, None, 0.1, 0.2]), 0.1)[0].peer == ask.peers[2]
    assert node.handle(on.OfferAnswered("r", ask.peers[2], "busy"), 0.1)[0].peer == ask.peers[3]


def test_a_fixed_price_follows_the_sizes_on_which_peers_agree():
    node = scheduler(terms=replace(TERMS, price_per_ktoken=1.0))
    arrival = on.RequestArrived("r", PATIENT, 3000, 8000, ["ann"], max_tokens=150, priced_prompt=850, has_limit=False)
    assert node.handle(arrival, 0.0)[0].price_micro == 2_000_000


def test_the_forecast_follows_own_answers_and_the_price_follows_the_limit():
    node = scheduler(terms=replace(TERMS, price_per_ktoken=1.0))
    for name, tokens in (("a", 50), ("b", 10**8)):
        [offer] = node.handle(on.RequestArrived(name, PATIENT, 850, 10, ["ann"], max_tokens=150), 0.0)
        node.handle(on.RequestFinished(name, True, 1.0, tokens), 0.0)
    assert (offer.price_micro, forecast_output(node.node, PATIENT, 32_000)) == (2_000_000, 100)


async def seller_after_an_answer_of(tokens):
    async def answer(job, *_):
        job.tokens, job.prompt_tokens = tokens, 30
        job.attempt.outcome = "success"

    node = context({"market": "pool"}, runner=runner_of(scheduler(terms=load_terms("pool"))), identity=PEER)
    ledger = Mock(now_us=lambda: 0, genesis=Mock(domain=Mock(ledger="test")))
    server = DelegationServer(node, engine_client_with(answer), Mock(ledger=ledger), Mock(own={}), books=memory_books())
    offer = Offer("ann.1", PATIENT, 8, 10, 200.0, 1000, 0)
    assert server.reserve("ann", offer, "work")
    head = orjson.dumps({"id": offer.id, "path": "/v1/completions", "headers": [], "proof": {}})
    await server.work(Mock(sender="ann", body=len(head).to_bytes(4, "big") + head + BODY), Mock())
    return node, server, offer


@pytest.mark.parametrize(("tokens", "planned"), [(800, 800), (13, 10)])
async def test_an_origin_that_understates_beyond_noise_is_planned_with_its_real_lengths(tokens, planned):
    _, server, offer = await seller_after_an_answer_of(tokens)
    assert [server.size_of(origin, offer)[1] for origin in ("ann", "ben")] == [planned, 10]
    assert server.size_of("ann", offer._replace(max_tokens=100))[1] == min(planned, 100)
    assert server.size_of("ann", offer._replace(max_tokens=100, fields=frozenset({"no_max_tokens"}))) == (30, planned)


async def test_a_forecast_is_not_corrected_twice_nor_in_another_tier_nor_for_good():
    node, server, offer = await seller_after_an_answer_of(200)
    assert [server.size_of("ann", offer._replace(forecast_tokens=tokens))[1] for tokens in (5, 190, 300)] == [100, 200, 300]
    assert server.size_of("ann", offer._replace(tier=0))[1] == 10
    node.runner.clock = Mock(now=Mock(return_value=node.runner.clock.now() + 121.0))
    assert server.size_of("ann", offer)[1] == 10


def test_turns_are_linked_by_their_messages_whatever_else_a_client_changes():
    known = conversations.Conversations()

    def turn(*texts):
        messages = [{"role": ("user", "assistant")[k % 2], "content": text} for k, text in enumerate(texts)]
        messages[-1]["content"] = [{"type": "text", "text": texts[-1], "cache_control": {"type": "ephemeral"}}]
        system = [{"text": f"x-anthropic-billing-header: {len(texts)}"}, {"text": "rule " * 20_000}]
        return known.turn_of(orjson.dumps({"messages": messages, "system": system}), 1000)

    firsts, laters = [turn("a"), turn("b")], [turn("a", "answer", "go on"), turn("b", "answer", "go on")]
    assert [one.session for one in firsts] == [one.session for one in laters] and firsts[0].session != firsts[1].session
    assert laters[0].shared_tokens > 990


def test_only_executors_learn_of_a_conversation():
    client = DelegationClient(context(runner=runner_of(scheduler(terms=TERMS))), Mock(), Mock(), books=memory_books())
    job = Mock(body=b"secret", facts=Mock(tier=PATIENT), restricted=frozenset(), turn=conversations.Turn(7, 6, 64, "ann"))
    assert [(one["session"], one["shared_tokens"]) for one in (client.describe(job, "ann"), client.describe(job, "ben"))] == [
        (7, 64),
        (0, 0),
    ]


def test_later_turns_are_told_from_new_conversations_in_bounded_memory(monkeypatch):
    monkeypatch.setattr(conversations, "MOST_PREFIXES", 8)
    known = conversations.Conversations()

    def turn(*texts):
        roles = ("system", "user", "assistant", "user")
        return known.turn_of(
            orjson.dumps([{"role": role, "content": text * 600} for role, text in zip(roles, texts, strict=False)]), 1000
        )

    first, other = turn("s", "a"), turn("s", "bb")
    first.host = "ann"
    later = turn("s", "a", "x", "y")
    assert (later.session, later.host) == (first.session, "ann") and later.shared_tokens > 300 and other.shared_tokens == 0
    turn("long" * 3)
    assert turn("s", "a", "x", "yy").shared_tokens == 0


@pytest.mark.parametrize(
    ("answer", "result", "cost"),
    [
        ({"cost": 0.5}, "quoted", 0.5),
        ({"cost": None}, "declined", None),
        *((bad, "invalid", None) for bad in ({"cost": -1}, {"cost": float("nan")}, {"cost": float("inf")}, {"cost": False}, [])),
        (None, "late", None),
        (_UnsignedError("an earlier version", 404), "unsupported", CANNOT_QUOTE),
    ],
)
async def test_only_a_timely_valid_quote_is_used_and_all_are_counted(answer, result, cost):
    async def call(*_):
        if isinstance(answer, Exception):
            raise answer
        return (200, answer) if answer is not None else await asyncio.Future()

    node = context(runner=runner_of(scheduler(terms=TERMS)))
    assert await quotes.QuoteExchange(node, SimpleNamespace(call=call), Mock(), Mock(), [])._ask(Mock(), "ann", 0.0, {}) == cost
    node.metrics.quote.assert_called_once_with(result)


@pytest.mark.parametrize(("stated", "noted"), [(0.25, {"ann": 0.25}), *((bad, {}) for bad in (None, -1, float("nan"), "1", True))])
async def test_a_buyer_that_checks_prices_asks_for_the_congestion_and_ignores_an_invalid_one(stated, noted):
    runner, call = (
        runner_of(scheduler(terms=load_terms("open"))),
        AsyncMock(return_value=(200, {"cost": 0.5, "congestion": stated})),
    )
    runner.dispatch(changed(runner.scheduler.autoscaler.limits, checks_prices=True))
    exchange, congestion = (
        quotes.QuoteExchange(context(runner=runner), Mock(call=call), Mock(describe=lambda *_: {}), Mock(), []),
        {},
    )
    assert await exchange._ask(Mock(), "ann", 0.0, congestion) == 0.5
    assert (call.call_args.args[2], congestion) == ({"wants_congestion": True}, noted)


async def test_requests_for_quotes_are_limited_per_peer_and_strangers_get_none(monkeypatch):
    monkeypatch.setattr(quotes, "_PER_MINUTE", 1)
    server = willing_server()
    exchange = quotes.QuoteExchange(context(runner=runner_of(scheduler(terms=TERMS))), Mock(), Mock(), server, [])
    for sender in ("ann", "ann", "ben", "stranger"):
        await exchange.answer(Mock(sender=sender), Mock())
    assert [call.args[3]["cost"] is None for call in server.reply.call_args_list] == [False, False, True]
    assert server.refuse.call_args.args[2] == 429


async def test_an_idle_engine_quotes_low_until_its_speed_is_measured():
    server, node = (
        willing_server(),
        context(runner=runner_of(scheduler(terms=TERMS))),
    )
    for served in (0, 8, 2000):
        engine = Mock(traffic=Mock(served=[Mock(end_s=node.runner.clock.now())] * served))
        await quotes.QuoteExchange(node, Mock(), Mock(), server, [engine]).answer(Mock(sender="ann"), Mock())
    untried, uncertain, measured = (call.args[3]["cost"] for call in server.reply.call_args_list)
    assert [untried / measured, uncertain / measured] == pytest.approx([0.1, 0.7], rel=0.05)


@pytest.mark.parametrize("detail", [{"age_s": -1}, {"session": "x"}, {"shared_tokens": 1.5}])
def test_invalid_details_make_an_offer_malformed(detail):
    offer = {"id": "ann.1", "service_tier": "flex", "prompt_tokens": 1, "forecast_tokens": 1, "remaining_s": 1}
    assert [offer_of(Mock(sender="ann", body=orjson.dumps(one))) is None for one in (offer, offer | detail)] == [False, True]


def with_learned_quote(node):
    node.handle(on.QuoteFunctionLoaded([0.3] * len(ALL_WEIGHT_NAMES), ""), 0.0)
    return node


async def test_a_seller_quotes_by_the_formula_unless_the_buyer_wants_its_learned_quote():
    node, server = with_learned_quote(scheduler(terms=TERMS)), willing_server()
    assert cost_of(scheduler(terms=TERMS)) == cost_of(node) < cost_of(node, on.WANTS_LEARNED_QUOTE)
    await quotes.QuoteExchange(context(runner=runner_of(node)), Mock(), Mock(), server, []).answer(Mock(sender="ann"), Mock())
    assert server.reply.call_args.args[3]["has_learned_quote"]


async def test_a_buyer_wants_learned_quotes_only_while_all_its_bidders_have_one():
    node = with_learned_quote(scheduler(terms=TERMS, policy=ALWAYS))
    runner, answer = runner_of(node), {"cost": 0.5}
    exchange = quotes.QuoteExchange(context(runner=runner), Mock(call=AsyncMock(return_value=(200, answer))), Mock(), Mock(), [])
    for name, is_learned in ("a", False), ("b", True):
        answer["has_learned_quote"] = is_learned
        await exchange._ask(Mock(), "ann", 0.0, {})
        assert "ann" in node.handle(on.RequestArrived(name, PATIENT, 100, 500), 0.0)[0].peers
        assert runner.view.wants_learned_quote(name) == is_learned


def test_the_built_in_function_stands_in_for_one_that_fails(monkeypatch):
    monkeypatch.setattr("live_bridge.scheduler.user_quote._LOG", log := Mock())
    node = scheduler(terms=TERMS)
    built_in = cost_of(node)
    node.handle(on.QuoteFunctionLoaded(list(QuoteFunction().weights), register(lambda features: 1 / features.running)), 0.0)
    assert cost_of(node) == cost_of(node) == built_in
    assert log.warning.call_count == 1 and "test_quotes.py:" in str(log.warning.call_args.args[1])


def test_a_folder_from_before_quotes_keeps_its_terms(tmp_path, monkeypatch):
    monkeypatch.setattr(factory.json_logs, "configure", Mock())

    def started(folder, **overrides):
        settings = node_settings(None, {"data_dir": str(folder)} | overrides)
        factory.prepare_data_dir(settings, folder)
        (folder / "node.key").touch()
        return settings.market, settings.policy

    (tmp_path / "node.key").touch()
    assert started(tmp_path) == started(tmp_path) == ("wwwserve", "ppo_wwwserve")
    assert started(tmp_path / "new") == started(tmp_path / "new") == ("open", "ppo_general")


@pytest.mark.parametrize(("peers_terms", "result"), [({"quote_peers": 4}, "quoted"), ({}, "unsupported")])
@pytest.mark.long
async def test_real_nodes_trade_with_and_without_a_quote_and_the_log_replays(tmp_path, peers_terms, result):
    (tmp_path / "peer").mkdir()
    last = {"market": str(market_file(tmp_path / "peer", duel_rate=0, **steady(**peers_terms)["terms"]))}
    policies = ["constant:4-4-4+examples.own_quote:quote", "constant:4-0-4"]
    settings = steady(quote_peers=4, latency_cost=0.1)
    async with (
        Engine() as own,
        Engine() as other,
        running_nodes(tmp_path, [own, other], policy=policies, last=last, **settings) as nodes,
    ):
        await nodes.ask()
        assert await nodes.metric(f'wwwserve_quotes_total{{result="{result}"}}') == 1
        assert await nodes.metric('wwwserve_offers_total{direction="sent",result="accepted"}') == 1
    for folder, policy in zip(nodes.data_dirs, policies, strict=True):
        assert replay(read(folder / "event_log.jsonl"), "log", policy).different is None
