"""What a data folder remembers, and what a node says when a start or a reload drops a setting."""

import argparse
import json
import signal
import time
from dataclasses import asdict, replace

import pytest
import yaml

from live_bridge import serve
from live_bridge.config import DESCRIPTION_FILE, QUOTES_MARK, load_profile, load_terms, merged_settings
from live_bridge.deployment.last_market import keeps_last_market
from live_bridge.deployment.loading import load_deployment
from live_bridge.deployment.protections import protection_warnings, record_protections
from live_bridge.deployment.reloading import reload_deployment
from live_bridge.deployment.setup import node_settings
from live_bridge.engine.description import describe_settings
from live_bridge.ledger import cli as ledger_cli
from live_bridge.ledger.local import open_ledger
from live_bridge.tools import doctor
from live_bridge.tools.cluster.local_cluster import reserve_ports
from live_bridge.tools.doctor import node_url
from tests.live_bridge.api.sites import site, until
from tests.live_bridge.deployment.helpers import log_of, reloaded, set_in
from tests.live_bridge.real_nodes import Engine, running_nodes
from wwwserve.conf import ConfigError


def settings_in(folder, given=None):
    return node_settings(None, {"data_dir": str(folder), **(given or {})})


def command(folder, *words):
    parser = argparse.ArgumentParser()
    serve.add_arguments(parser)
    return parser.parse_args(["--data-dir", str(folder), "--engine", "fake", "--listen", "127.0.0.1:0", *words])


async def starting_market(folder, given):
    recalls_market = await keeps_last_market(None, {"data_dir": str(folder), **given})
    return node_settings(None, {"data_dir": str(folder), **given}, recalls_market=recalls_market).market


async def run_alone(folder, market):
    (folder / QUOTES_MARK).touch()
    describe(folder, {"market": market})
    if market != "pool":
        ledger = await open_ledger(settings_in(folder), time.time, print)
        await ledger.close()


def describe(folder, given):
    (folder / DESCRIPTION_FILE).write_text(json.dumps({"settings": describe_settings(settings_in(folder, given))}))


@pytest.mark.parametrize(
    ("key", "value"),
    [("api.keys_file", "users"), ("tls.cert_file", "node.pem"), ("trade.budget_per_day", 0), ("join", ["wws1_a"])],
)
def test_a_lost_protection_is_reported_until_it_is_turned_off_by_name(tmp_path, key, value):
    protected, plain = settings_in(tmp_path, {key: value}), settings_in(tmp_path)
    assert not protection_warnings(plain, 1)
    record_protections(protected, {key})
    assert not protection_warnings(protected, 1)
    record_protections(plain, ())
    assert [*protection_warnings(plain, 1)] == [key]
    assert not protection_warnings(plain, 1, {key})
    record_protections(plain, {key})
    assert not protection_warnings(plain, 1)


@pytest.mark.parametrize("confirmation", [[], ["api.keys_file=null"]])
def test_doctor_warns_of_the_lost_keys_of_an_earlier_release_unless_the_command_confirms_that(tmp_path, capsys, confirmation):
    describe(tmp_path, {"api.keys_file": "users"})
    assert doctor.run(command(tmp_path, *confirmation)) == 0
    assert ("users   warn   api.keys_file: " in capsys.readouterr().out) == (not confirmation)


@pytest.mark.parametrize("host", ["[]", "*", "0", "0.0", "0x0", "0.0.0.0", "[::]", "::", "[::0]", "[0:0:0:0:0:0:0:0]"])
def test_each_spelling_of_all_addresses_gets_the_warning(tmp_path, host):
    settings = merged_settings(None, {"data_dir": str(tmp_path), "listen": f"{host}:9000"})
    assert settings.is_closed_to_peers
    assert [*protection_warnings(settings, 9000)] == ["listen"]
    assert node_url(settings) == ("http://[::1]:9000" if ":" in host else "http://127.0.0.1:9000")


@pytest.mark.parametrize("market", ["open", "pool", "wwwserve"])
def test_a_folder_keeps_its_last_market_unless_another_is_set(tmp_path, market):
    describe(tmp_path, {"market": market})
    assert settings_in(tmp_path).market == market
    assert settings_in(tmp_path, {"market": "quotes"}).market == "quotes"


@pytest.mark.parametrize("market", ["open", "quotes"])
async def test_a_folder_without_a_description_gets_the_market_of_its_ledger(tmp_path, market):
    (tmp_path / QUOTES_MARK).touch()
    ledger = await open_ledger(settings_in(tmp_path, {"market": market}), time.time, print)
    await ledger.close()
    assert settings_in(tmp_path).market == market


async def test_a_folder_returns_to_the_market_of_its_ledger_after_a_run_in_another_network(tmp_path):
    (tmp_path / QUOTES_MARK).touch()
    ledger = await open_ledger(settings_in(tmp_path), time.time, print)
    await ledger.close()
    describe(tmp_path, {"market": "elastic"})
    assert settings_in(tmp_path).market == "quotes"
    assert settings_in(tmp_path, {"join": ["http://127.0.0.1:9001"]}).market == "elastic"


@pytest.mark.parametrize(
    ("last", "network", "market"),
    [
        ("pool", "quotes", "quotes"),
        ("open", "quotes", "quotes"),
        ("pool", "open", "quotes"),
        ("pool", "pool", "pool"),
        ("open", "open", "open"),
    ],
)
async def test_a_folder_joins_with_its_last_market_only_if_the_network_has_that(tmp_path, last, network, market):
    await run_alone(tmp_path, last)
    async with site(tmp_path / "first", market=network) as first:
        assert await starting_market(tmp_path, {"join": [first.url]}) == market


async def test_a_lone_pool_joins_a_network_of_the_default_market_and_can_reload_there(tmp_path):
    folder = tmp_path / "n0" / "data"
    async with site(tmp_path / "first") as first, Engine() as engine, running_nodes(tmp_path, [engine]) as nodes:
        await nodes.tell(0, signal.SIGTERM)
        describe(folder, {"market": "pool"})
        file = folder.parent / "config.yaml"
        values = yaml.safe_load(file.read_text()) | {"join": [first.url]}
        del values["market"]
        file.write_text(yaml.safe_dump(values))
        await nodes.revive(0)
        await until(first.node.runner.view.peers_alive)
        await reloaded(nodes, "success", lambda: None)


async def test_while_its_network_is_away_only_a_former_member_keeps_its_market(tmp_path):
    join = {"join": [f"http://127.0.0.1:{reserve_ports(1)[0]}"]}
    describe(tmp_path, {"market": "pool"})
    assert await starting_market(tmp_path, join) == "quotes"
    describe(tmp_path, {"market": "pool"} | join)
    assert await starting_market(tmp_path, join) == "pool"


@pytest.mark.parametrize(
    ("last", "given", "market"),
    [
        ({"market": "pool"}, {}, "pool"),
        ({"market": "pool"}, {"advertise": "http://127.0.0.1:9000"}, "quotes"),
        ({"market": "pool", "advertise": "http://127.0.0.1:9001"}, {"advertise": "http://127.0.0.1:9000"}, "pool"),
        ({"market": "pool"}, {"network": "lab"}, "quotes"),
        ({"market": "pool", "network": "lab"}, {"network": "lab"}, "pool"),
        ({"market": "fine-prices"}, {"policy": "ppo_provider_v4"}, "quotes"),
        ({"market": "open"}, {"policy": "ppo_provider_v4"}, "open"),
    ],
)
async def test_the_last_market_gives_way_to_a_command_that_it_does_not_suit(tmp_path, last, given, market):
    describe(tmp_path, last)
    assert await starting_market(tmp_path, given) == market


@pytest.mark.parametrize(("runs", "market"), [(["quotes", "pool"], "quotes"), (["open"], "open")])
async def test_a_new_invite_only_network_gets_the_market_of_the_folders_ledger(tmp_path, runs, market):
    for last in runs:
        await run_alone(tmp_path, last)
    assert await starting_market(tmp_path, {"members.address": "127.0.0.1:9443"}) == market


def test_a_new_standalone_ledger_ignores_the_last_market_of_its_folder(tmp_path):
    describe(tmp_path, {"market": "pool"})
    args = argparse.Namespace(**dict.fromkeys(ledger_cli.OPTIONS.values()) | {"config": None, "data_dir": str(tmp_path)})
    assert ledger_cli._settings(args).market == "quotes"


async def test_a_ledger_whose_market_file_is_gone_names_that_file(tmp_path):
    file = tmp_path / "own.yaml"
    file.write_text(yaml.safe_dump(asdict(load_terms("open"))))
    (tmp_path / QUOTES_MARK).touch()
    describe(tmp_path, {"market": str(file)})
    ledger = await open_ledger(settings_in(tmp_path), time.time, print)
    await ledger.close()
    file.unlink()
    with pytest.raises(ConfigError, match=f"market={file}"):
        settings_in(tmp_path)
    assert await starting_market(tmp_path, {"join": [f"http://127.0.0.1:{reserve_ports(1)[0]}"]}) == "quotes"


def test_a_reload_reports_a_rewritten_certificate(tmp_path):
    file = tmp_path / "node.pem"
    file.write_text("old")
    settings = settings_in(tmp_path, {"tls.cert_file": str(file), "policy": "paper"})
    initial = load_deployment(settings, 0)
    assert reload_deployment(initial, lambda: settings, 0)[1] == []
    file.write_text("renewed")
    assert reload_deployment(initial, lambda: settings, 0)[1] == ["tls.cert_file"]


async def test_a_node_reports_a_rewritten_profile_and_a_dropped_limit(tmp_path):
    file, profile = tmp_path / "gpu.yaml", load_profile("l4_qwen3_8b")
    file.write_text(yaml.safe_dump(asdict(profile)))
    own = {"trade": {"budget_per_day": 5}}
    async with Engine() as engine, running_nodes(tmp_path, [engine], engine={"profile": str(file)}, last=own) as nodes:
        file.write_text(yaml.safe_dump(asdict(replace(profile, kv_blocks=profile.kv_blocks + 1))))
        await reloaded(nodes, "success", lambda: set_in(nodes.data_dirs[0].parent / "config.yaml", trade={}))
        status = await nodes.get("/status")
        assert status["last_reload"]["needs_restart"] == ["engine.profile"]
        assert any(problem["text"].startswith("trade.budget_per_day") for problem in status["problems"])
        await nodes.tell(0, signal.SIGTERM)
        await nodes.revive(0)
        assert sum(line["what"].startswith("trade.budget_per_day") for line in log_of(nodes)) == 2


async def test_a_reload_or_a_start_that_confirms_a_change_does_not_ask_for_that(tmp_path):
    own = {"trade": {"budget_per_day": 5, "max_owed": 5}}
    async with Engine() as engine, running_nodes(tmp_path, [engine], last=own) as nodes:
        file = nodes.data_dirs[0].parent / "config.yaml"
        await reloaded(nodes, "success", lambda: set_in(file, trade={"budget_per_day": None, "max_owed": 5}))
        await nodes.tell(0, signal.SIGTERM)
        set_in(file, trade={"max_owed": None})
        await nodes.revive(0)
        assert not [line for line in log_of(nodes) if line["what"].startswith("trade.")]
        assert not (await nodes.get("/status"))["problems"]


async def test_a_reload_sends_the_engine_its_new_key(tmp_path):
    file = tmp_path / "engine.key"
    file.write_text("old")
    async with Engine() as engine, running_nodes(tmp_path, [engine], engine={"api_key_file": str(file)}) as nodes:
        await reloaded(nodes, "success", lambda: file.write_text("new"))
        await nodes.ask()
        assert engine.asked[-1].header(b"authorization") == b"Bearer new"
