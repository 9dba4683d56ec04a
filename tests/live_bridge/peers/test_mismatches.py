"""Nodes whose settings do not fit are told the key, both values and the way out."""

import time
from dataclasses import replace
from unittest.mock import Mock

import orjson
import pytest

from live_bridge.config import load_terms
from live_bridge.errors import UserError
from live_bridge.identity import Identity
from live_bridge.peers.client import AddressPolicy, ClockError, PeerClient
from live_bridge.peers.directory import pack
from live_bridge.peers.signing import MessageSigner
from live_bridge.trade.asks import PostedPrices
from tests.live_bridge.peers.members import Member, rounds
from tests.live_bridge.serving import serving

TERMS = load_terms("quotes")


async def join(first, number=2, settings=None, models=(), **changes):
    member = Member(number, first.world, settings={"market": "quotes"} | (settings or {}), **{"terms": TERMS} | changes)
    member.models = dict(models)
    await first.round()
    await member.membership.join([{"id": first.id, "address": "http://first"}], 1.0)
    await rounds([first, member], 3)
    return member


@pytest.fixture
def ann():
    return Member(1, {}, settings={"market": "quotes"}, terms=TERMS)


async def test_both_sides_report_a_differing_price_once_until_one_restarts_with_the_same(ann):
    bob = await join(ann, terms=replace(TERMS, price_flex=77))
    assert f"market.price_flex is 77 here and {TERMS.price_flex:g} there" in bob.problems.faults_by_check()["peers"]
    assert sum("and 77 there" in text for text in ann.events()) == 1
    bob = await join(ann, incarnation=9)
    assert ann.problems.report() == bob.problems.report() == []


async def test_settings_are_not_sent_in_every_round(ann):
    bob = await join(ann)
    bob.answer = Mock(wraps=bob.answer)
    await ann.membership.exchange(bob.id)
    assert b"market.payment" not in bob.answer.call_args.args[0]


async def test_a_term_that_allows_trade_is_a_warning(ann):
    await join(ann, terms=replace(TERMS, latency_cost=3))
    assert "latency_cost" in ann.problems.text_of("terms")
    assert not ann.problems.faults_by_check()


async def test_a_minority_with_other_prices_is_a_warning(ann):
    await join(ann, 2)
    await join(ann, 3)
    await join(ann, 4, terms=replace(TERMS, price_flex=77))
    assert "n4" in ann.problems.text_of("terms")
    assert not ann.problems.faults_by_check()


async def test_a_node_without_peers_compares_with_its_ledger():
    member = Member(1, {}, settings={"time_scale": 5, "engine.kind": "fake"})
    await member.round()
    assert "the ledger: time_scale is 5 here and 1 there" in member.problems.faults_by_check()["peers"]


async def test_a_pool_node_that_joins_a_market_learns_its_name(ann):
    with pytest.raises(UserError, match="market is pool here and quotes there"):
        await join(ann, settings={"market": "pool"}, terms=load_terms("pool"), ledger="cd")


@pytest.mark.parametrize(
    ("models", "settings", "words"),
    [
        ({"qwen3_8b": 8192}, {}, "serves 'qwen3_8b'"),
        ({"Qwen/Qwen3-8B": 2048}, {}, "8192 here and at most 2048"),
        ({}, {"slo_s.priority": 3}, "peers allow at most 3 s"),
        ({"Qwen/Qwen3-32B": 2048}, {}, None),
        ({"Qwen/Qwen3-8B": 0}, {}, None),
    ],
)
async def test_names_contexts_and_tiers_that_limit_sharing_are_warnings(ann, models, settings, words):
    ann.models = {"Qwen/Qwen3-8B": 8192}
    await join(ann, settings=settings, models=models)
    problems = ann.problems.report()
    assert len(problems) == (1 if words else 0)
    assert all(words in problem["text"] and problem["is_warning"] for problem in problems)


@pytest.mark.parametrize(("output", "is_reported"), [(20, False), (21, True)])
async def test_a_max_price_below_every_posted_price_is_reported(output, is_reported):
    ann = Member(1, {}, settings={"market": "open", "trade.max_price": [{"prompt": 10, "output": 20}]}, terms=TERMS)
    bob = await join(ann, models={"far": 0})
    record = bob.directory.get(bob.id)
    bob.directory.post(bob.identity, record._replace(version=record.version + 1), bob.now_s, PostedPrices(1, [[10, output]]))
    await rounds([ann], 2)
    assert bool(ann.problems.text_of("max_price")) == is_reported


@pytest.mark.parametrize("value", ["\x1b[2J\n" + "x" * 2000, [["x"] * 99], {"a": 1}, 1e308, 2**63, True])
async def test_malformed_settings_give_a_short_printable_message(ann, value):
    bob = await join(ann)
    settings = dict.fromkeys(("market", "market.miss_price", "slo_s.flex"), value)
    await ann.answer(pack(b"[]", "ab" * 20) + b"\nsettings:" + orjson.dumps(settings), bob.id)
    await ann.round()
    text = ann.problems.text_of("terms")
    assert "miss_price" in text and text.isprintable() and len(text) < 400


async def test_a_longer_signature_ttl_is_named_with_both_values():
    sender, receiver = (
        MessageSigner(Identity(bytes([ttl_s]) * 32), "test", ttl_s, Mock(now_s=float), Mock()) for ttl_s in (200, 30)
    )

    async def handle(request, response):
        response.send(*receiver.verify_request(request, time.time()))

    async with serving(handle) as (client, url):
        peer_client = PeerClient(sender, AddressPolicy(["127.0.0.0/8"], 1, 1.0), client, lambda _: url)
        with pytest.raises(ClockError, match="signature_ttl_s is 200 here and 30 there"):
            await peer_client.call(Identity(bytes([30]) * 32).id, "/peer/v1/gossip", {}, 60.0)
