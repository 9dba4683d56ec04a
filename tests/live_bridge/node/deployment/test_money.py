"""An owner's prices and costs last, are in the network's currency, and are not given away unasked."""

import json
from dataclasses import asdict
from unittest.mock import Mock

import pytest

from live_bridge.config import DESCRIPTION_FILE, LEFT_FILE, PROTECTIONS_FILE, given_keys, has_free_work, load_terms
from live_bridge.engine.description import describe_engine, describe_settings
from live_bridge.errors import SettingsError, UserError
from live_bridge.network.admin import Admin
from live_bridge.node import serve
from live_bridge.node.deployment.market import store_market
from live_bridge.node.deployment.protections import check_costs, check_currency, check_protections, record_protections
from live_bridge.node.deployment.setup import node_settings
from live_bridge.trade.asks import Offer
from tests.live_bridge.api.sites import site, until
from tests.live_bridge.network.helpers import Members, keep_logging  # noqa: F401 - a fixture
from tests.live_bridge.node.deployment.helpers import command
from tests.live_bridge.real_nodes import market_file
from wwwserve.agents.policies.serving_setup import MarketChoice

JOIN, COST = {"join": ["http://127.0.0.1:9001"]}, {"engine.cost_per_hour": 400}
POOL = MarketChoice("pool", "network")
FREE = {"defaults": ["quotes"], "price_flex": 0}


def start(folder, given, of_network=None):
    """Check settings as a start does, and leave what a node that serves the models a and b leaves."""
    given = {"data_dir": str(folder)} | given
    settings, keys = node_settings(None, given, of_network), given_keys(None, given)
    check_protections(settings, keys)
    check_costs(settings)
    store_market(settings, settings.terms)
    record_protections(settings, keys)
    engines = [describe_engine(one) | {"models": ["a", "b"]} for one in settings.per_engine()]
    (folder / DESCRIPTION_FILE).write_text(json.dumps({"settings": describe_settings(settings), "engines": engines}))
    return settings


@pytest.mark.parametrize("stated", [COST, {"engines": [{"url": "http://a", "cost_per_hour": 2}]}, {"trade.budget_per_day": 5}])
def test_a_node_that_counts_money_joins_a_pool_only_if_its_owner_names_it_once(tmp_path, stated):
    with pytest.raises(SettingsError, match="agree to that with market=pool"):
        start(tmp_path, JOIN | stated, POOL)
    start(tmp_path, JOIN | stated | {"market": "pool"})
    assert start(tmp_path, JOIN | stated).market == "pool"


@pytest.mark.parametrize("given", [{}, {"engine.profile": "l4_qwen3_8b"}, {"engine.cost_per_hour": 0}])
def test_a_node_without_a_cost_joins_a_pool_until_it_states_one(tmp_path, given):
    start(tmp_path, JOIN | given, POOL)
    (tmp_path / "peers").write_text(JOIN["join"][0])
    with pytest.raises(SettingsError, match="market=pool"):
        start(tmp_path, COST)


@pytest.mark.parametrize(
    ("terms", "is_free"),
    [
        (FREE, True),
        (FREE | {"price_per_ktoken": 1}, False),
        (FREE | {"defaults": ["open"]}, False),
        (FREE | {"defaults": ["open"], "payment": "flat"}, True),
    ],
)
def test_work_is_free_where_the_terms_fix_any_price_at_nothing(tmp_path, terms, is_free):
    assert has_free_work(load_terms(str(market_file(tmp_path, **terms)))) == is_free


async def test_a_member_agrees_once_to_free_work_and_its_keeper_has_done_so(tmp_path):
    async with Members(tmp_path) as members:
        await members.add("keeper", market="pool")
        await members.add("ann")
        await members.add("bob")
    start(tmp_path / "keeper", COST)
    with pytest.raises(SettingsError, match="market=pool, or run `live_bridge members leave`"):
        start(tmp_path / "ann", COST)
    start(tmp_path / "ann", {"market": "pool"})
    start(tmp_path / "ann", COST)
    (tmp_path / "bob" / LEFT_FILE).touch()
    start(tmp_path / "bob", COST)


async def test_a_keeper_cannot_make_paid_work_free(tmp_path):
    free = asdict(load_terms(str(market_file(tmp_path, **FREE))))
    async with Members(tmp_path) as members:
        admin = Admin(await members.add("keeper", market="quotes"), Mock(), Mock(), {}.get)
        with pytest.raises(UserError, match="must have a price for each service tier"):
            await admin.execute(["amend", free, True])


def prices(*models, lifted=()):
    kept = [{"model": model, "prompt": 200, "output": 800} for model in models]
    return kept + [{"model": model, "prompt": None, "output": None} for model in lifted]


@pytest.mark.parametrize("protections", [None, "", "audits.share\n"], ids=["today", "0.18.0", "0.18.0 with a protection"])
def test_a_price_lasts_until_it_is_lifted(tmp_path, protections):
    start(tmp_path, {"trade.price": prices(None)})
    if protections is not None:
        (tmp_path / PROTECTIONS_FILE).write_text(protections)
    with pytest.raises(SettingsError, match=r"trade\.price: .*lift it with trade\.price=\[\]"):
        start(tmp_path, {"audits.share": 0})
    start(tmp_path, {"trade.price": [], "audits.share": 0})
    start(tmp_path, {})


@pytest.mark.parametrize("key", ["trade.price", "trade.min_price", "trade.max_price"])
@pytest.mark.parametrize(("kept", "lost"), [("a", "b"), (None, "b"), ("a", None)])
def test_the_entry_of_one_model_lasts_until_it_is_lifted(tmp_path, key, kept, lost):
    start(tmp_path, {key: prices(kept, lost)})
    with pytest.raises(SettingsError, match=f"^{key}: .* an entry for {lost or 'all other models'}"):
        start(tmp_path, {key: prices(kept)})
    lifted = start(tmp_path, {key: prices(kept, lifted=[lost])})
    assert start(tmp_path, {key: prices(kept)}).trade == lifted.trade


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (prices("a", "misspelt"), {"trade.price": prices("a", "b")}),
        (prices("a", "b"), {"trade.price": prices(None)}),
        (prices(None), {"trade.price": prices("a", "b")}),
        (prices("a", "b"), {"trade.price": prices("a"), "trade.min_price": prices("b")}),
    ],
)
def test_an_entry_may_go_if_no_model_loses_its_price(tmp_path, before, after):
    start(tmp_path, {"trade.price": before})
    start(tmp_path, after)


@pytest.mark.parametrize("stated", [COST, {"engines": [{"url": "http://a", "cost_per_hour": 400}]}])
def test_a_stated_cost_lasts_until_another_is_stated(tmp_path, stated):
    start(tmp_path, JOIN | stated)
    with pytest.raises(SettingsError, match=r"set engine\.cost_per_hour=400 again"):
        start(tmp_path, JOIN)
    start(tmp_path, JOIN | {"engine.cost_per_hour": 1})
    for profile in "l4_qwen3_8b", "a100_qwen3_8b", "cpu_tiny":  # whose prices nobody has stated
        start(tmp_path, JOIN | {"engine.profile": profile})


@pytest.mark.parametrize("lost", ["trade.price=[{prompt: 200, output: 800}]", "engine.cost_per_hour=400"])
def test_a_reload_keeps_a_price_and_a_cost(tmp_path, lost):
    start(tmp_path, JOIN | serve.overrides(command(tmp_path, lost)))
    with pytest.raises(SettingsError, match=f"^{lost.partition('=')[0]}: "):
        serve.settings_reader(command(tmp_path, "--join", *JOIN["join"]))()


@pytest.mark.parametrize(("given", "rate"), [(JOIN, 400), (JOIN, 250), (JOIN | COST, 2.7), ({}, 2.7)])
def test_a_cost_may_be_left_out_alone_or_at_a_rate_of_dollars(tmp_path, given, rate):
    check_currency(start(tmp_path, given), rate)


async def test_a_node_without_a_cost_joins_no_network_in_another_currency(tmp_path):
    async with site(tmp_path / "first", market="open", **COST, **{"ledger.credits_per_unit": 2.7}) as first:
        with pytest.raises(UserError, match=r"cost_per_hour: must be set in a network with 2\.7 credits"):
            async with site(tmp_path / "second", market="open", join=[first.url]):
                pass
        async with site(tmp_path / "second", market="open", join=[first.url], **COST):
            await until(first.node.runner.view.peers_alive)


async def test_a_node_without_a_cost_stops_selling_while_an_amended_rate_is_of_another_currency(tmp_path):
    async with site(tmp_path / "first", market="open") as first, site(tmp_path / "second", market="open", join=[first.url]) as one:
        node, offer = one.node, Offer("r", 2, 10, 10, 60.0, 10, 10)
        await until(node.connector.future_wallet.done)
        for rate, refusal in (2.7, {"refusal": "other_terms"}), (400.0, {}):
            node.fleet.credits_per_unit = rate
            await node.connector._refresh_rate()
            assert node.connector.delegation_server.refusal(first.node.identity.id, offer) == refusal
            assert ("cost_per_hour: must be set" in node.node_status.problems.text_of("currency")) == bool(refusal)
