"""How each command serves each kind of policy, with and without `as_trained`."""

import argparse
import json
import logging
import os
import shlex
import shutil
import sys
from pathlib import Path

import pytest
import yaml

from live_bridge import serve
from live_bridge.config import NETWORK_FILE, QUOTES_MARK, TERMS_FILE, load_terms
from live_bridge.deployment.loading import load_deployment
from live_bridge.deployment.policy_warnings import policy_warnings
from live_bridge.deployment.reloading import reload_deployment
from live_bridge.deployment.setup import node_settings
from live_bridge.engine.description import describe_settings
from live_bridge.engine.limits import limits_for
from live_bridge.stored_settings import stored_overrides
from live_bridge.tools.cluster import cluster_config
from wwwserve.agents.policies.registry import folder_of
from wwwserve.conf import ConfigError, read_yaml, with_value


def parse(command, line: str) -> argparse.Namespace:
    parser = argparse.ArgumentParser()
    command.add_arguments(parser)
    return parser.parse_intermixed_args(shlex.split(line))


def served(line: str):
    args = parse(serve, line)
    return node_settings(args.config, serve.overrides(args))


def edited(name: str, changes: dict, folder: str = "mine") -> str:
    """Copy a shipped policy, with other values under `config` on its card."""
    shutil.copytree(folder_of(name), folder)
    card = read_yaml(Path(folder, "card.yaml"))
    for key, value in changes.items():
        card = with_value(card, f"config.{key}", value)
    Path(folder, "card.yaml").write_text(yaml.safe_dump(card))
    return folder


def pretend_run(line: str) -> None:
    """Leave in the data folder what a node with a ledger leaves."""
    args = parse(serve, line)
    settings = served(line)
    folder = Path(settings.data_dir)
    chosen = serve.overrides(args)
    serve._keep_terms(settings, serve.node_market(serve.merged_settings(None, chosen), chosen))
    folder.mkdir(exist_ok=True)
    for name in ("node.key", "ledger.key", QUOTES_MARK):
        (folder / name).touch()
    description = {"settings": describe_settings(settings), "engines": [{"entry": {"kind": "fake"}}]}
    (folder / "description.json").write_text(json.dumps(description))


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(
    ("line", "market", "miss_cost", "interval_s", "reserve", "min_running"),
    [
        ("", "quotes", None, 5, None, None),
        ("--policy ppo_router", "quotes", None, 5, None, None),
        ("--policy ppo_router market=open", "open", 0.005, 20, None, 0),
        ("--policy ppo_router --public h:1", "open", 0.005, 20, None, 0),
        ("--policy ppo_provider_v4 market=open capacity.target_attainment=0.9", "open", 0.005, 20, None, None),
        ("--policy ppo_selfish market=elastic", "elastic", 0.005, 20, None, 0),
        ("--policy ppo_elastic market=elastic", "elastic", None, 5, None, None),
        ("--policy ppo_fleet_v2 --engine fake engine.release=sleep", "quotes", None, 20, None, None),
        ("--policy ppo_wwwserve", "quotes", None, 5, None, None),
        ("--policy tuned_pricing_rule", "quotes", None, 5, None, None),
        ("--as-trained", "quotes", None, 5, None, None),
        ("--as-trained market=open", "open", 0.005, 20, None, 0),
        ("--as-trained --policy ppo_router", "open", 0.005, 20, "fallback", 0),
        ("--as-trained --policy ppo_provider_v4", "open", 0.005, 20, None, 0),
        ("--as-trained --policy ppo_selfish", "elastic", 0.005, 20, None, 0),
        ("--as-trained --policy ppo_elastic", "elastic", 0.005, 20, None, 0),
        ("--as-trained --policy ppo_fleet_v2 --engine fake", "elastic", None, 20, None, 1),
        ("--as-trained --policy ppo_wwwserve", "wwwserve", None, 5, None, None),
        ("--as-trained --policy tuned_pricing_rule", "open", 0.005, 20, None, 0),
        ("--as-trained --policy paper", "quotes", None, 5, None, None),
        ("--as-trained --policy ppo_router capacity.miss_cost=1 decision_interval_s=7", "open", 1, 7, "fallback", 0),
        ("--as-trained --policy ppo_router capacity.reserve=learned capacity.min_running=1", "open", 0.005, 20, "learned", 1),
        ("--as-trained --policy ppo_router capacity.headroom=2", "open", 0.005, 20, None, 0),
        ("--as-trained --policy ppo_router capacity.miss_worth_s=9", "open", None, 20, None, None),
        ("--as-trained --policy ppo_router market=pool", "pool", None, 20, None, None),
    ],
)
def test_the_setup_of_serve(line, market, miss_cost, interval_s, reserve, min_running) -> None:
    settings = served(line)
    capacity = settings.capacity
    assert (settings.market, capacity.miss_cost, settings.decision_interval_s) == (market, miss_cost, interval_s)
    assert (capacity.reserve, capacity.min_running) == (reserve, min_running)


LIMITS = {"make_or_buy": "true", "check_prices": "true", "target_attainment": "0.99", "reserve": "learned"}


@pytest.mark.parametrize(
    ("policy", "line", "is_elastic", "limits"),
    [
        ("paper", "", False, {}),
        ("ppo_wwwserve", "", False, {}),
        ("ppo_elastic", "", True, {}),
        ("ppo_selfish", "", True, LIMITS),
        ("tuned_pricing_rule", "", True, LIMITS),
        ("ppo_router", "", True, LIMITS | {"reserve": "fallback"}),
        ("ppo_router", "node.capacity.miss_cost=1", True, {}),
        ("ppo_wwwserve", "--as-trained", False, {}),
        ("ppo_elastic", "--as-trained", True, LIMITS | {"as_trained": "true"}),
        ("ppo_router", "--as-trained", True, LIMITS | {"reserve": "fallback", "as_trained": "true"}),
        ("ppo_router", "node.capacity.as_trained=true node.capacity.reserve=learned", True, LIMITS | {"as_trained": "true"}),
        ("ppo_selfish", "env.limits.as_trained=true", True, LIMITS | {"as_trained": "true"}),
    ],
)
def test_the_setup_of_a_local_market(policy, line, is_elastic, limits) -> None:
    config = cluster_config.read(parse(cluster_config, line), [policy])
    words = [word.removeprefix("env.limits.") for word in config.scenario if word.startswith("env.limits.")]
    assert (config.is_elastic, dict(word.split("=") for word in words)) == (is_elastic, limits)


def test_a_local_market_as_trained_needs_a_target() -> None:
    with pytest.raises(ConfigError, match=r"node\.capacity\.miss_worth_s removes the target"):
        cluster_config.read(parse(cluster_config, "--as-trained node.capacity.miss_worth_s=9"), ["ppo_router"])


@pytest.mark.parametrize(
    ("line", "reserve"), [("--as-trained", "fallback"), ("--as-trained env.limits.reserve=formula", "formula"), ("", "fallback")]
)
def test_nodes_get_the_switch_and_the_reserve_of_their_twin(tmp_path: Path, line: str, reserve: str) -> None:
    policy = edited("ppo_router", {"env.limits.as_trained": not line})
    config = cluster_config.read(parse(cluster_config, f"{line} --nodes 2 env.horizon_s=40"), [policy])
    capacity = cluster_config.settings_of(0, config.simulate([]), policy, tmp_path, config).capacity
    assert (capacity.as_trained, capacity.reserve, capacity.headroom, capacity.target) == (True, reserve, None, 0.99)


def test_a_node_takes_objectives_limits_and_rate_from_the_card() -> None:
    limits = {"target_attainment": 0.95, "min_running": 1, "all_on_s": 100.0, "headroom": 1.5}
    changes = {"env.limits": limits, "env.reward.gpu_cost": 50.0, "env.decision_interval_s": 10.0}
    policy = edited("ppo_router", changes | {"env.workloads.batch.slo_s": 90.0, "env.workloads.interactive.ttft_s": 4.0})
    settings = served(f"--policy {policy} --as-trained")
    assert {key: getattr(settings.capacity, key) for key in limits} == limits
    assert (settings.slo_s.flex, settings.ttft_s.priority, settings.decision_interval_s) == (90, 4, 10)
    assert settings.ledger.credits_per_unit == pytest.approx(50)
    assert not limits_for(settings).as_trained  # it learned under these limits
    own = served(f"--policy {policy} --as-trained slo_s.flex=200 slo_s.priority=null capacity.target_attainment=0.9")
    assert (own.slo_s.flex, own.ttft_s.priority, own.capacity.target) == (200, None, 0.9)


def test_terms_of_no_shipped_market_outlast_a_restart_and_the_card() -> None:
    line = f"--policy {edited('ppo_router', {'market.miss_price': 3.0})} --as-trained"
    assert load_terms(served(line).market).miss_price == 3
    pretend_run(line)
    assert load_terms(served(line).market).miss_price == 3
    shutil.rmtree("mine")
    assert load_terms(served("").market).miss_price == 3


@pytest.mark.parametrize("first", ["", "market=elastic", "--policy ppo_selfish --as-trained"])
def test_other_stored_terms_are_an_error_whose_way_out_works(first: str) -> None:
    pretend_run(first)
    with pytest.raises(ConfigError, match="keeps other terms.*use a new data_dir") as error:
        served("--policy ppo_router --as-trained")
    way_out = str(error.value).rpartition(" with ")[2]
    assert not load_terms(served(f"--policy ppo_router --as-trained {way_out}").market).payment


def test_a_member_with_other_terms_is_sent_to_the_keeper() -> None:
    Path("data").mkdir()
    Path("data", NETWORK_FILE).write_text("{network: lab, time_scale: 1}")
    Path("data", TERMS_FILE).write_text("defaults: [pool]")
    with pytest.raises(ConfigError, match="members amend open"):
        served("--policy ppo_router --as-trained --data-dir data")


def test_a_reload_turns_the_switch_on_and_off() -> None:
    pretend_run("--policy ppo_router --as-trained")
    file = Path("node.yaml")
    file.write_text("{policy: ppo_router, capacity: {as_trained: true}}")
    first = load_deployment(node_settings(file, {}), 0)
    for is_on, reserve in ((False, None), (True, "fallback")):
        file.write_text(yaml.safe_dump({"policy": "ppo_router", "capacity": {"as_trained": is_on}}))
        deployment, _ = reload_deployment(first, lambda: node_settings(file, {}), 0)
        assert (deployment.settings.capacity.reserve, deployment.standby is not None) == (reserve, is_on)


def test_the_stored_settings_keep_a_default_that_the_operator_chose() -> None:
    pretend_run("--policy ppo_router --as-trained market=quotes")
    assert node_settings(None, stored_overrides(Path(".live_bridge"))).market == "quotes"


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("--policy ppo_router --name 'a b'", "--policy ppo_router --name 'a b' --data-dir .live_bridge-as-trained --as-trained"),
        ("--policy ppo_router market=open tick_s=2", "--policy ppo_router --as-trained market=open tick_s=2"),
        ("--policy ppo_router market=open capacity.reserve=learned", "--policy ppo_router --as-trained market=open"),
        (
            "--policy ppo_selfish --engine fake data_dir=x",
            "--policy ppo_selfish --data-dir x-as-trained --engine fake --as-trained",
        ),
        ("--config node.yaml", "--config node.yaml --data-dir .live_bridge-as-trained --as-trained market=open"),
        ("--policy ppo_provider_v4 market=open", ""),
        ("--policy paper", ""),
    ],
)
def test_the_suggested_command_suits_the_policy(line: str, expected: str) -> None:
    Path("node.yaml").write_text("{policy: ppo_router, market: elastic}")
    command = serve.suggested_command(parse(serve, line), served(line))
    assert command.removeprefix("live_bridge serve ") == expected
    deployment = load_deployment(served(expected or line), 0)
    assert not [*policy_warnings(deployment.policy, deployment.settings, deployment.terms)]


def test_the_shortest_abbreviation_of_advertise_still_works() -> None:
    assert serve.overrides(parse(serve, "--a http://h:1")) == {"advertise": "http://h:1"}


@pytest.mark.parametrize("line", ["--policy ppo_generl", "--policy mine", "--policy mine capacity.miss_cost=1"])
def test_a_wrong_policy_is_refused_before_it_founds_a_network(line: str) -> None:
    Path(edited("ppo_general", {}), "card.yaml").write_text("{}")
    with pytest.raises(ConfigError, match=r"did you mean ppo_general|export the policy again"):
        served(f"--public h:1 {line}")


def test_settings_import_a_policy_class_only_where_it_may_set_prices(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.syspath_prepend(Path.cwd())
    Path("heavy_policy.py").write_text("class Policy: ...")
    served("--policy heavy_policy:Policy")
    assert "heavy_policy" not in sys.modules


@pytest.fixture
def build_node(monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture):
    """Return a function that prepares a node, and returns its log."""
    caplog.set_level(logging.INFO, "live_bridge")  # and restore it afterwards

    def build(line: str) -> str:
        with monkeypatch.context() as patch:
            patch.setattr(logging.getLogger(), "handlers", [])
            serve._build_node(parse(serve, f"{line} log.file=node.log"))
            logging.getLogger().handlers[0].close()
        return Path("node.log").read_text()

    return build


def test_a_warning_about_the_name_of_the_policy_goes_to_the_log(build_node) -> None:
    edited("ppo_general", {"seed": 7}, "runs/own/copy/ppo_general")
    assert "runs/own/copy/ppo_general" in json.loads(build_node("--policy ppo_general"))["what"]


def test_a_card_with_invalid_terms_gets_no_suggestion_and_no_error(build_node, capfd: pytest.CaptureFixture) -> None:
    build_node(f"--policy {edited('ppo_router', {'market.duel_rate': 2})}")
    assert "--as-trained" not in capfd.readouterr().err


@pytest.mark.skipif(not Path("/dev/full").exists(), reason="needs /dev/full")
def test_a_suggestion_on_a_full_disk_does_not_stop_the_node(build_node, capfd: pytest.CaptureFixture) -> None:
    build_node("--policy ppo_router")
    assert "--as-trained" in capfd.readouterr().err
    with Path("/dev/full").open("wb") as full:
        os.dup2(full.fileno(), serve.STDERR)  # capfd restores it
    build_node("--policy ppo_router")
