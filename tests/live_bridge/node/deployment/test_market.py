"""Which market a node chooses, and what its data folder keeps of it."""

import json
import signal
import time
from contextlib import asynccontextmanager
from dataclasses import asdict, replace

import pytest
import yaml

from live_bridge.config import DESCRIPTION_FILE, LEFT_FILE, NETWORK_FILE, QUOTES_MARK, TERMS_FILE, load_terms, read_settings
from live_bridge.errors import SettingsError
from live_bridge.ledger.local import open_ledger
from live_bridge.ledger.own_ledger import KEY, NEW_KEY
from live_bridge.ledger.replacement import make_way_for_settings
from live_bridge.ledger.transactions import Pay, TransactionSigner
from live_bridge.network.joining import enrol
from live_bridge.node.deployment.market import check_nothing_is_owed, store_market
from live_bridge.node.deployment.network_market import market_of_network
from live_bridge.node.deployment.setup import node_settings
from live_bridge.tools.cluster.local_cluster import reserve_ports
from tests.live_bridge.api.sites import site, until
from tests.live_bridge.node.deployment.helpers import PUBLIC, reloaded, settings_in
from tests.live_bridge.real_nodes import Engine, market_file, running_nodes
from wwwserve.conf import ConfigError

STOPPABLE = {"engine.release": "sleep"}


@asynccontextmanager
async def running(folder, **given):
    async with site(folder, **{"market": None, "policy": None} | given) as one:
        yield one


async def run_once(folder, **given):
    async with running(folder, **given) as one:
        assert not one.node.node_status.problems.report()
        return one.node.settings.market, one.node.genesis


async def as_released(folder, last, ledger=None):
    """Leave what release 0.17.0 left: the settings of the last run, and a ledger."""
    (folder / QUOTES_MARK).touch()
    if ledger:
        await (await open_ledger(settings_in(folder, {"market": ledger}), time.time, print)).close()
    if last is not None:
        (folder / DESCRIPTION_FILE).write_text(json.dumps({"settings": last}))


@pytest.mark.parametrize(
    ("given", "market", "policy"),
    [
        ({}, "open", "ppo_general"),
        (STOPPABLE, "open", "ppo_fleet_v2"),
        (STOPPABLE | {"capacity.miss_worth_s": 10}, "open", "ppo_fleet"),
        (STOPPABLE | {"capacity.miss_cost": 1}, "open", "ppo_provider_v2"),
        (STOPPABLE | {"market": "open"}, "open", "ppo_node"),
        (STOPPABLE | {"advertise": "http://127.0.0.1:9000"}, "open", "ppo_node"),
        (STOPPABLE | {"join": ["http://127.0.0.1:9001"]}, "open", "ppo_node"),
        (STOPPABLE | PUBLIC, "open", "ppo_node"),
        (STOPPABLE | {"market": "pool"}, "pool", "ppo_fleet_v2"),
        ({"market": "wwwserve"}, "wwwserve", "ppo_wwwserve"),
        (PUBLIC | {"policy": "paper"}, "open", "paper"),
        (PUBLIC | {"policy": "ppo_selfish"}, "elastic", "ppo_selfish"),
        (PUBLIC | {"policy": "ppo_fleet_v2"}, "open", "ppo_fleet_v2"),
    ],
)
def test_a_new_folder_gets_its_market_and_a_policy_that_depends_on_whether_it_trades(tmp_path, given, market, policy):
    settings = settings_in(tmp_path, given)
    assert (settings.market, settings.policy) == (market, policy)


async def test_a_node_on_its_own_stays_so_until_its_owner_sets_a_market(tmp_path):
    _, first = await run_once(tmp_path)
    assert settings_in(tmp_path, STOPPABLE).policy == "ppo_fleet_v2"
    assert await run_once(tmp_path, market="open") == ("open", first)
    assert settings_in(tmp_path, STOPPABLE).policy == "ppo_node"


async def test_a_folder_that_nobody_else_uses_takes_other_terms_and_keeps_them(tmp_path):
    await run_once(tmp_path)
    market, genesis = await run_once(tmp_path, policy="ppo_general")
    assert (market, genesis.initial_credit_micro) == ("quotes", 1000 * 10**6)
    assert await run_once(tmp_path) == (market, genesis)
    assert (await run_once(tmp_path, policy="ppo_waves"))[0] == "open"
    assert len([*tmp_path.glob("ledger-unused-*/ledger.sqlite")]) == 2


async def test_terms_that_the_owner_has_set_give_way_only_to_a_policy_that_cannot_play_them(tmp_path):
    await run_once(tmp_path, market="pool")
    for policy, market in ("ppo_general", "pool"), ("ppo_fleet_v2", "pool"), ("paper", "pool"), ("ppo_waves", "open"):
        assert settings_in(tmp_path, {"policy": policy}).market == market


async def test_terms_outlast_their_file(tmp_path):
    file = market_file(tmp_path, duel_rate=0, miss_price=3)
    await run_once(tmp_path / "data", market=str(file))
    file.unlink()
    assert load_terms(settings_in(tmp_path / "data").market).miss_price == 3


async def test_an_unused_ledger_makes_way_for_a_new_invite_only_network(tmp_path):
    await run_once(tmp_path, market="quotes")
    await enrol(settings_in(tmp_path, PUBLIC | {"market": "open", "network": "lab"}))
    ledger = await open_ledger(settings_in(tmp_path), time.time, print)
    await ledger.close()
    assert (ledger.genesis.network, ledger.genesis.initial_credit_micro) == ("lab", 50_000 * 10**6)


async def test_a_start_goes_on_after_a_crash_while_the_ledger_made_way(tmp_path):
    await run_once(tmp_path)
    (tmp_path / KEY).rename(tmp_path / NEW_KEY)
    assert (await run_once(tmp_path, market="quotes"))[1].initial_credit_micro == 1000 * 10**6


async def test_the_ledger_of_a_running_node_stays(tmp_path):
    async with running(tmp_path):
        with pytest.raises(SettingsError, match="stop the node that runs in that folder"):
            make_way_for_settings(settings_in(tmp_path, {"market": "quotes"}))
    assert not [*tmp_path.glob("ledger-unused-*")]


async def test_a_network_keeps_its_terms_and_refuses_a_policy_of_another_game(tmp_path):
    async with (
        running(tmp_path / "first", market="quotes") as first,
        running(tmp_path / "second", market="quotes", join=[first.url]),
    ):
        genesis = first.node.genesis
    with pytest.raises(ConfigError, match=r"ppo_waves was trained in market=open, and cannot play in market=quotes"):
        settings_in(tmp_path / "first", {"policy": "ppo_waves"})
    assert settings_in(tmp_path / "first", {"policy": "ppo_waves", "capacity.as_trained": False}).market == "quotes"
    async with running(tmp_path / "first") as first:
        assert (first.node.settings.market, first.node.genesis) == ("quotes", genesis)
    with pytest.raises(SettingsError, match="was created with network"):
        await run_once(tmp_path / "first", market="quotes", network="typo")
    async with running(tmp_path / "first", market="open") as first:  # nobody has traded
        assert first.node.genesis != genesis


async def test_a_folder_in_whose_ledger_credit_is_owed_takes_no_other_market_or_network(tmp_path):
    folder = tmp_path / "first"
    async with running(folder, market="quotes") as first, running(tmp_path / "second", market="quotes", join=[first.url]) as second:
        genesis = first.node.genesis
        order = TransactionSigner(second.node.identity, genesis.domain).write(Pay(first.node.identity.id, 10**6))
        assert (await first.node.ledger.ledger.submit(order)).accepted
    with pytest.raises(SettingsError, match="was created with"):
        await run_once(folder, market="open")
    for join in "http://127.0.0.1:1", "wws1_a":
        with pytest.raises(ConfigError, match="in which credit is owed"):
            check_nothing_is_owed(read_settings(None, {"data_dir": str(folder), "join": [join]}))
    store_market(settings_in(folder, {"market": "open"}), load_terms("open"))  # as after a visit to another network
    async with running(folder) as first:
        assert (first.node.settings.market, first.node.genesis) == ("quotes", genesis)


def test_a_member_whose_policy_cannot_play_is_sent_to_the_keeper(tmp_path):
    (tmp_path / NETWORK_FILE).write_text("{network: lab, time_scale: 1}")
    (tmp_path / TERMS_FILE).write_text("defaults: [pool]")
    assert load_terms(settings_in(tmp_path, {"policy": "ppo_general"}).market) == load_terms("pool")
    with pytest.raises(ConfigError, match="members amend open"):
        settings_in(tmp_path, {"policy": "ppo_router"})
    (tmp_path / LEFT_FILE).touch()
    assert settings_in(tmp_path, {"policy": "ppo_router"}).market == "open"


@pytest.mark.parametrize("market", ["quotes", "pool", "open", "fine-prices"])
async def test_a_node_that_joins_by_url_takes_the_shipped_market_of_the_network(tmp_path, market):
    await run_once(tmp_path / "joiner", market="wwwserve")
    async with running(tmp_path / "first", market=market) as first:
        given = {"data_dir": str(tmp_path / "joiner"), "join": [first.url]}
        assert node_settings(None, given, await market_of_network(read_settings(None, given))).market == market


async def test_a_peer_cannot_dictate_terms_or_change_them_later(tmp_path):
    file = tmp_path / "greedy.yaml"
    file.write_text(yaml.safe_dump(asdict(replace(load_terms("open"), miss_price=1000.0))))
    async with running(tmp_path / "greedy", market=str(file)) as greedy, running(tmp_path / "pool", market="pool") as pool:
        assert await market_of_network(read_settings(None, {"data_dir": str(tmp_path), "join": [greedy.url]})) is None
        (tmp_path / "peers").write_text(pool.url)
        assert await market_of_network(read_settings(None, {"data_dir": str(tmp_path), "join": [pool.url]})) is None


async def test_a_network_that_does_not_answer_leaves_the_choice_to_the_policy(tmp_path):
    given = {"data_dir": str(tmp_path), "join": [f"http://127.0.0.1:{reserve_ports(1)[0]}"]}
    await run_once(tmp_path)
    assert await market_of_network(read_settings(None, given)) is None
    assert node_settings(None, given | {"policy": "ppo_general"}).market == "quotes"


async def test_a_node_that_has_taken_the_market_of_its_network_can_reload(tmp_path):
    file = tmp_path / "n0" / "config.yaml"
    async with site(tmp_path / "first") as first, Engine() as engine, running_nodes(tmp_path, [engine]) as nodes:
        await nodes.tell(0, signal.SIGTERM)
        file.write_text(yaml.safe_dump(yaml.safe_load(file.read_text()) | {"join": [first.url], "market": None}))
        await nodes.revive(0)
        await until(first.node.runner.view.peers_alive)
        await reloaded(nodes, "success", lambda: None)


@pytest.mark.parametrize(
    ("last", "ledger", "given", "market"),
    [
        ({}, "quotes", {}, "quotes"),
        ({}, "quotes", PUBLIC, "quotes"),
        ({}, "quotes", {"policy": "ppo_waves"}, "open"),
        ({"market": "pool"}, "quotes", {}, "pool"),
        (None, "open", {}, "open"),
        (None, "quotes", {}, "quotes"),
        ({"market": "elastic"}, "quotes", {}, "quotes"),  # it was another ledger's guest
        ({"market": "elastic"}, "quotes", {"join": ["http://127.0.0.1:9001"]}, "elastic"),
    ],
)
async def test_a_folder_without_a_file_of_terms_keeps_its_market(tmp_path, last, ledger, given, market):
    await as_released(tmp_path, last, ledger)
    assert settings_in(tmp_path, given).market == market


async def test_the_first_start_migrates_a_folder_and_keeps_its_ledger(tmp_path):
    await as_released(tmp_path, {}, "quotes")
    key = (tmp_path / KEY).read_bytes()
    await run_once(tmp_path)
    assert (load_terms(str(tmp_path / TERMS_FILE)), (tmp_path / KEY).read_bytes()) == (load_terms("quotes"), key)


async def test_a_folder_whose_market_file_is_gone_names_that_file(tmp_path):
    await as_released(tmp_path, {"market": str(tmp_path / "gone.yaml")}, "open")
    with pytest.raises(ConfigError, match=r"last ran with market=.*gone\.yaml"):
        settings_in(tmp_path)
