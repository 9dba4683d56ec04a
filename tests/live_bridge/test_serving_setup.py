"""How each command serves each kind of policy, with and without `as_trained`."""

import argparse
import json
import shlex
import shutil
import sys
from pathlib import Path

import pytest
import yaml

from live_bridge.config import QUOTES_MARK, load_terms
from live_bridge.engine.description import describe_settings
from live_bridge.engine.limits import limits_for
from live_bridge.node import serve
from live_bridge.node.deployment.loading import load_deployment
from live_bridge.node.deployment.market import store_market
from live_bridge.node.deployment.reloading import reload_deployment
from live_bridge.node.deployment.setup import node_settings
from live_bridge.node.stored_settings import stored_overrides
from live_bridge.tools import local_market
from live_bridge.tools.cluster import cluster_config
from tests.live_bridge.api.sites import site
from wwwserve.agents.policies.registry import folder_of
from wwwserve.agents.policies.training_terms import Training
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
    """Leave in the data folder what a node leaves."""
    settings = served(line)
    folder = Path(settings.data_dir)
    folder.mkdir(exist_ok=True)
    store_market(settings, load_terms(settings.market))
    for name in ("node.key", QUOTES_MARK):
        (folder / name).touch()
    description = {"settings": describe_settings(settings), "engines": [{"entry": {"kind": "fake"}}]}
    (folder / "description.json").write_text(json.dumps(description))


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(
    ("line", "market", "miss_cost", "interval_s", "reserve", "min_running"),
    [
        ("", "open", None, 5, None, None),
        ("market=open", "open", 0.005, 20, None, 0),
        ("--as-trained", "open", None, 5, None, None),
        ("--policy ppo_router", "open", 0.005, 20, "fallback", 0),
        ("--policy ppo_router --as-trained", "open", 0.005, 20, "fallback", 0),
        ("--policy ppo_router --public h:1", "open", 0.005, 20, "fallback", 0),
        ("--policy ppo_router capacity.as_trained=false", "open", 0.005, 20, None, 0),
        ("--policy ppo_node", "open", 0.005, 20, None, 0),
        ("--policy ppo_provider_v4", "open", 0.005, 20, None, 0),
        ("--policy ppo_provider_v4 capacity.target_attainment=0.9", "open", 0.005, 20, None, None),
        ("--policy ppo_selfish", "elastic", 0.005, 20, None, 0),
        ("--policy ppo_elastic", "elastic", 0.005, 20, None, 0),
        ("--policy ppo_elastic capacity.as_trained=false", "elastic", None, 5, None, None),
        ("--policy ppo_fleet_v2 --engine fake", "elastic", None, 20, None, 1),
        ("--policy ppo_wwwserve", "wwwserve", None, 5, None, None),
        ("--policy tuned_pricing_rule", "open", 0.005, 20, None, 0),
        ("--policy paper", "open", None, 5, None, None),
        ("--policy ppo_router capacity.miss_cost=1 decision_interval_s=7", "open", 1, 7, "fallback", 0),
        ("--policy ppo_router capacity.reserve=learned capacity.min_running=1", "open", 0.005, 20, "learned", 1),
        ("--policy ppo_router capacity.headroom=2", "open", 0.005, 20, None, 0),
        ("--policy ppo_router capacity.miss_worth_s=9", "open", None, 20, None, None),
        ("--policy ppo_router market=pool", "pool", None, 20, None, None),
    ],
)
def test_the_setup_of_serve(line, market, miss_cost, interval_s, reserve, min_running) -> None:
    settings = served(line)
    capacity = settings.capacity
    assert (settings.market, capacity.miss_cost, settings.decision_interval_s) == (market, miss_cost, interval_s)
    assert (capacity.reserve, capacity.min_running) == (reserve, min_running)


@pytest.mark.parametrize(
    ("line", "hands_over"),
    [
        ("ppo_waves", True),
        ("ppo_waves capacity.as_trained=false", False),
        ("ppo_node", False),
        ("ppo_provider_v4", False),
        ("pricing_rule", False),
    ],
)
def test_a_named_policy_hands_over_to_the_default_provider(line: str, hands_over: bool) -> None:
    deployment = load_deployment(served(f"--policy {line} --advertise http://h:1"), 0)
    assert (deployment.standby is not None) == hands_over
    assert not any("hands over" in warning for warning in deployment.warnings)


LIMITS = {"make_or_buy": "true", "check_prices": "true", "target_attainment": "0.99", "reserve": "learned"}
TRAINED_LIMITS = LIMITS | {"as_trained": "true", "make_or_buy": "advised"}


@pytest.mark.parametrize(
    ("policy", "line", "is_elastic", "limits"),
    [
        ("paper", "", True, LIMITS),
        ("paper", "market=quotes", False, {}),
        ("ppo_wwwserve", "", False, {}),
        ("ppo_provider_v4", "", True, LIMITS),
        ("tuned_pricing_rule", "", True, LIMITS),
        ("tuned_pricing_rule", "--as-trained", True, TRAINED_LIMITS),
        ("ppo_elastic", "", True, TRAINED_LIMITS),
        ("ppo_elastic", "env.limits.as_trained=false", True, {}),
        ("ppo_router", "", True, TRAINED_LIMITS | {"reserve": "fallback"}),
        ("ppo_router", "node.capacity.as_trained=false", True, LIMITS | {"reserve": "fallback"}),
        ("ppo_router", "node.capacity.reserve=learned", True, TRAINED_LIMITS),
        ("ppo_router", "node.capacity.miss_worth_s=9", True, {}),
    ],
)
def test_the_setup_of_a_local_market(policy, line, is_elastic, limits) -> None:
    config = cluster_config.read(parse(cluster_config, line), [policy])
    words = [word.removeprefix("env.limits.") for word in config.scenario if word.startswith("env.limits.")]
    words = [word for word in words if word != "as_trained=false"]
    assert (config.is_elastic, dict(word.split("=") for word in words)) == (is_elastic, limits)


def test_a_local_market_refuses_cards_that_disagree_unless_it_is_given() -> None:
    policies = ["ppo_waves", "ppo_general"]
    with pytest.raises(ConfigError, match="ppo_waves was trained in market=open, and ppo_general in market=quotes"):
        cluster_config.read(parse(cluster_config, ""), policies)
    assert cluster_config.read(parse(cluster_config, "market=open"), policies).is_elastic


@pytest.mark.parametrize(
    ("line", "market", "policy"),
    [
        ("", "open", "ppo_node"),
        ("--scenario tiny", "open", "ppo_node"),
        ("--engine vllm --launch-model m", "open", "ppo_node"),
        ("market=elastic", "elastic", "ppo_selfish"),
        ("market=pool", "pool", "ppo_general"),
        ("--policy ppo_wwwserve", "wwwserve", "ppo_wwwserve"),
        ("--policy paper", "open", "paper"),
    ],
)
def test_the_market_and_the_policy_of_up(line: str, market: str, policy: str) -> None:
    args = parse(local_market, line)
    assert (args.policy or local_market._default_policy(args)) == policy
    config = cluster_config.read(args, [policy])
    of_card = dict(config.trained).get("market")
    assert f"market={market}" in config.scenario or Training({}, of_card, is_selfish=True).market_name == market


def test_a_local_market_as_trained_needs_a_target() -> None:
    with pytest.raises(ConfigError, match=r"node\.capacity\.miss_worth_s removes the target"):
        cluster_config.read(parse(cluster_config, "--as-trained node.capacity.miss_worth_s=9"), ["ppo_router"])


@pytest.mark.parametrize(("line", "reserve"), [("", "fallback"), ("env.limits.reserve=formula", "formula")])
def test_nodes_get_the_switch_and_the_reserve_of_their_twin(tmp_path: Path, line: str, reserve: str) -> None:
    policy = edited("ppo_router", {})
    config = cluster_config.read(parse(cluster_config, f"{line} --nodes 2 env.horizon_s=40"), [policy])
    capacity = cluster_config.settings_of(0, config.simulate([]), policy, tmp_path, config).capacity
    assert (capacity.as_trained, capacity.reserve, capacity.headroom, capacity.target) == (True, reserve, None, 0.99)


def test_a_node_takes_objectives_limits_and_rate_from_the_card() -> None:
    limits = {"target_attainment": 0.95, "min_running": 1, "all_on_s": 100.0, "headroom": 1.5}
    changes = {"env.limits": limits, "env.reward.gpu_cost": 50.0, "env.decision_interval_s": 10.0}
    policy = edited("ppo_router", changes | {"env.workloads.batch.slo_s": 90.0, "env.workloads.interactive.ttft_s": 4.0})
    settings = served(f"--policy {policy}")
    assert {key: getattr(settings.capacity, key) for key in limits} == limits
    assert (settings.slo_s.flex, settings.ttft_s.priority, settings.decision_interval_s) == (90, 4, 10)
    assert settings.ledger.credits_per_unit == pytest.approx(50)
    assert limits_for(settings).own["discounts_prices"]  # it learned under these limits
    own = served(f"--policy {policy} slo_s.flex=200 slo_s.priority=null capacity.target_attainment=0.9")
    assert (own.slo_s.flex, own.ttft_s.priority, own.capacity.target) == (200, None, 0.9)


async def test_the_objectives_of_a_card_refuse_no_request(tmp_path: Path) -> None:
    changes = {"env.workloads.interactive.slo_s": 0.001, "env.limits.admission": True, "env.limits.reject_set_back": True}
    policy = edited("ppo_router", changes)
    settings = {"market": None, "policy": policy, "limits.reject_late": False}
    async with site(tmp_path / "node", **settings) as one:
        assert (one.node.settings.slo_s.priority, one.node.settings.limits.reject_set_back) == (0.001, False)
        body = b'{"prompt": "hi", "user": "a", "service_tier": "priority"}'
        with await one.client.request("POST", f"{one.url}/v1/completions", [(b"x-api-key", b"ample")], body) as reply:
            assert (reply.status, one.job.is_patient) == (200, True)
    assert served(f"--policy {policy} limits.reject_late=true").slo_s.priority == 35  # the owner's deadlines stay


def test_requests_that_name_no_tier_get_the_least_urgent_one_of_the_training() -> None:
    policy = edited(
        "ppo_router", {"env.workloads.batch.service_tier": "priority", "env.workloads.interactive.service_tier": "flex"}
    )
    assert served(f"--policy {policy}").service_tier == served("--policy ppo_router").service_tier == "flex"


def test_an_export_without_a_scenario_is_served_under_its_terms() -> None:
    policy = edited("ppo_router", {"env": None, "market.miss_price": 3.0})
    settings = served(f"--policy {policy}")
    assert (load_terms(settings.market).miss_price, settings.role) == (3, "provider")


def test_terms_of_no_shipped_market_outlast_a_restart_and_the_card() -> None:
    line = f"--policy {edited('ppo_router', {'market.miss_price': 3.0})}"
    assert load_terms(served(line).market).miss_price == 3
    pretend_run(line)
    assert load_terms(served(line).market).miss_price == 3
    shutil.rmtree("mine")
    assert load_terms(served("").market).miss_price == 3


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


@pytest.mark.parametrize("line", ["--policy ppo_generl", "--policy mine", "--policy mine capacity.miss_cost=1"])
def test_a_wrong_policy_is_refused_before_it_founds_a_network(line: str) -> None:
    Path(edited("ppo_general", {}), "card.yaml").write_text("{}")
    with pytest.raises(ConfigError, match=r"did you mean ppo_general|export the policy again"):
        served(f"--public h:1 {line}")


def test_settings_import_a_policy_class_only_where_it_may_set_prices(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.syspath_prepend(Path.cwd())
    Path("heavy_policy.py").write_text("class Policy: ...")
    served("--policy heavy_policy:Policy market=pool")
    assert "heavy_policy" not in sys.modules
