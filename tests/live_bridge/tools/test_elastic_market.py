"""`up` and `compare` in the market of a policy's card: engines cost money, and nodes release and start them."""

import json
import shutil
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import numpy as np
import pytest
import yaml

from live_bridge import cli
from live_bridge.engine.limits import limits_for
from live_bridge.node.deployment.policy_warnings import difference_from_training
from live_bridge.node.deployment.setup import node_settings
from live_bridge.scheduler.policy_runner import load_policy
from live_bridge.tools.cluster import cluster_config
from live_bridge.tools.compare import metric_diff
from live_bridge.tools.traffic import scenario
from tests.live_bridge.tools.helpers import config_of
from tests.live_bridge.tools.processes import ROOT
from wwwserve.agents.evaluation import record_episode
from wwwserve.agents.evaluation.scoring import Seat, score
from wwwserve.agents.policies.policy import load
from wwwserve.agents.policies.serving_setup import default_miss_cost
from wwwserve.conf import ConfigError
from wwwserve.conf.command_line import read_settings
from wwwserve.envs.batch import BatchedMarket
from wwwserve.envs.config_files import Simulation
from wwwserve.limits import OwnerLimits

SHORT = ("--load", "0.2", "env.horizon_s=60")
ENGINE = {"url": "http://127.0.0.1:1", "launch_command": ["sleep", "1"], "profile": "cpu_small", "kind": "vllm"}


def nodes_of(config, episode, folder):
    members = cluster_config.write_node_configs(config, episode, "always_on", folder)
    return [node_settings(Path(member.words[-1]), {}) for member in members]


@pytest.mark.parametrize(
    ("policies", "args", "from_card", "overrides", "is_elastic"),
    [
        (["always_on", "ppo_elastic"], [], {"env", "market"}, set(), True),
        (["ppo_elastic"], ["--scenario", "tiny"], {"market"}, {"env=tiny"}, True),
        (["ppo_elastic"], ["market=quotes"], {"env"}, {"market=quotes"}, False),
        (["ppo_elastic"], ["--engine", "vllm", "--urls", "http://127.0.0.1:1"], {"env", "market"}, set(), True),
        (["ppo_elastic"], ["market.elastic=0"], {"env", "market"}, set(), False),
        (["merit_order"], [], set(), {"env=waves", "market=open"}, True),
        (["ppo_paper-2", "ppo_fleet_v2"], [], {"env", "market"}, set(), False),
    ],
)
def test_the_card_sets_what_the_command_line_leaves_open(policies, args, from_card, overrides, is_elastic):
    config = config_of(policies, *args)
    assert set(dict(config.trained)) == from_card and config.is_elastic == is_elastic
    assert {word for word in config.scenario if word.startswith(("env=", "market="))} == overrides


def test_nodes_get_the_prices_and_the_reward_of_the_card(tmp_path):
    folder = shutil.copytree(ROOT / "policies_trained/other/ppo_elastic", tmp_path / "mine")
    card = yaml.safe_load((folder / "card.yaml").read_text())
    card["config"]["env"]["reward"]["gpu_cost"] = 100.0
    card["config"]["market"]["price_flex"] = 0.25
    (folder / "card.yaml").write_text(yaml.safe_dump(card))
    config = config_of([str(folder)], *SHORT)
    episode = config.simulate([])
    nodes = nodes_of(config, episode, tmp_path)
    assert episode.terms["price_flex"] == 0.25 and len(nodes) == 6
    assert {(node.capacity.miss_cost, node.capacity.target, node.engine.release) for node in nodes} == {(0.02, 0.99, "sleep")}


@pytest.mark.parametrize(
    ("policy", "given", "reserve", "in_scenario"),
    [
        ("ppo_provider", {}, "learned", {}),
        ("ppo_router", {"capacity.reserve": "fallback"}, "fallback", {}),
        ("tuned_pricing_rule", {"capacity.make_or_buy": False}, "learned", {"target_attainment": 0.99, "make_or_buy": False}),
        ("ppo_provider", {"capacity.headroom": 1.5}, "formula", {"target_attainment": 0.99, "headroom": 1.5}),
        (
            "ppo_provider",
            {"capacity.target_attainment": 0.9, "capacity.max_starts_per_hour": 2},
            "learned",
            {"target_attainment": 0.9, "max_starts_per_hour": 2, "min_running": 1},
        ),
    ],
)
def test_serve_compare_and_score_get_the_same_limits(tmp_path, monkeypatch, policy, given, reserve, in_scenario):
    serve = node_settings(None, {"market": "open", "policy": policy, "engine.kind": "fake", "engine.release": "sleep"} | given)
    config = config_of([policy], *SHORT, *(f"node.{key}={value}" for key, value in given.items()))
    setup = record_episode.prepare(read_settings(record_episode.Settings, config.scenario, "record_episode"))
    episode = config.simulate([])
    for stage in config, cluster_config.FAKE_CLUSTER:  # the episode alone carries the limits too
        node = cluster_config.settings_of(0, episode, policy, tmp_path, stage)
        assert replace(limits_for(node), own_tiers=[]) == limits_for(serve), "a scenario also names its users' tiers"
        assert node.capacity.reserve_name == serve.capacity.reserve_name == reserve
        assert node.capacity.miss_cost == default_miss_cost(setup.terms) and node.engine.learn_profile

    make_batch = Mock(side_effect=InterruptedError)
    monkeypatch.setattr("wwwserve.agents.evaluation.scoring.make_batch", make_batch)
    simulation = Simulation(env=replace(setup.scenario, limits=OwnerLimits(**in_scenario)), market=setup.terms)
    make_or_buy = given.get("capacity.make_or_buy")
    seat = Seat(policy, {"reserve": reserve, "as_trained": serve.capacity.as_trained, "make_or_buy": make_or_buy})
    with pytest.raises(InterruptedError):
        score(simulation, seat, 1, 0)
    assert make_batch.call_args.args[0].env.limits == setup.scenario.limits


@pytest.mark.parametrize(
    ("advised", "args", "reserve", "way_out"),
    [
        ("this policy", [], "fallback", ""),
        ("this policy", ["node.capacity.reserve=learned"], "learned", "capacity.reserve=fallback"),
        ("ppo_provider_v3", [], "learned", "policy=ppo_provider_v3 capacity.reserve=fallback"),
    ],
)
@pytest.mark.long
def test_nodes_follow_the_advice_of_a_card_or_say_that_they_do_not(tmp_path, advised, args, reserve, way_out):
    folder = shutil.copytree(ROOT / "policies_trained/other/ppo_provider", tmp_path / "mine")
    with (folder / "card.yaml").open("a") as card:
        card.write(f"advice: {{policy: {advised}, reserve: fallback}}\n")
    config = config_of([str(folder)], *SHORT, *args)
    episode = config.simulate([])
    node, *_ = nodes_of(config, episode, tmp_path)
    assert (node.capacity.reserve, node.capacity.headroom, episode.places[0].limits["reserve"]) == (reserve, None, reserve)
    assert difference_from_training(load_policy(str(folder), 20.0, 0), node).partition("; set ")[2] == way_out


@pytest.mark.parametrize("setting", ["target_attainment=null", "min_running=null", "headroom=~"])
def test_null_for_a_limit_of_the_nodes_means_its_default(setting):
    assert config_of(["ppo_provider"], *SHORT, f"node.capacity.{setting}") == config_of(["ppo_provider"], *SHORT)


@pytest.mark.parametrize("null", ["~", "Null"])
def test_every_spelling_of_null_removes_the_target(null):
    episode = config_of(["ppo_provider"], *SHORT, f"env.limits.target_attainment={null}").simulate([])
    assert not (episode.places[0].limits or {}).get("target_attainment")


def test_a_goal_on_the_command_line_replaces_the_cost_of_a_miss(tmp_path):
    config = config_of(["ppo_elastic"], *SHORT, "node.capacity.miss_worth_s=5")
    nodes = nodes_of(config, config.simulate([]), tmp_path)
    assert {(node.capacity.miss_cost, node.capacity.miss_worth_s) for node in nodes} == {(None, 5.0)}


def test_a_file_gives_each_node_and_the_simulator_its_engine(tmp_path):
    file = tmp_path / "engines.yaml"
    file.write_text(yaml.safe_dump([ENGINE | {"cost_per_hour": 7}, ENGINE | {"url": "http://127.0.0.1:2"}]))
    config = config_of(["merit_order"], "--engines", str(file), *SHORT)
    episode = config.simulate([])
    engines = [node.engine for node in nodes_of(config, episode, tmp_path)]
    assert config.time_scale == 1.0 and [engine.url[-1] for engine in engines] == ["1", "2"]
    assert [engine.cost_per_hour for engine in engines] == pytest.approx([spec.profile["cost_per_hour"] for spec in episode.places])
    assert engines[0].cost_per_hour == 7 and all(engine.can_stop for engine in engines)


@pytest.mark.parametrize(
    ("content", "args", "text"),
    [
        ("url: x", [], "must be a list with one entry per node"),
        ("[", [], "engines.yaml"),
        ("- {url: x}", [], "entry 0 must be a mapping with profile"),
        ("- {profile: cpu_small, lunch_command: []}", [], "entry 0.*lunch_command"),
        ("- {profile: cpu_small}", ["--nodes", "2"], "--engines must name one engine per node: 2 nodes, got 1"),
        ("- {profile: cpu_small}", ["--profiles", "cpu_tiny"], "--engines describes the engines"),
    ],
)
def test_a_mistake_in_the_file_of_engines_is_named(tmp_path, content, args, text):
    (tmp_path / "engines.yaml").write_text(content)
    with pytest.raises(ConfigError, match=text):
        config_of([], "--engines", str(tmp_path / "engines.yaml"), *args)


def thrifty(parts):
    return parts["present"] * (1.0 + parts["attained"] - 3.0 * parts["missed"] + 0.5 * parts["wealth"] - 900.0 * parts["dollars"])


@pytest.mark.parametrize("function", ["null", f"{__name__}:thrifty"])
def test_rewards_and_costs_of_a_run_are_those_of_the_simulator(tmp_path, function):
    overrides = ["env=waves", "market=elastic", "providers=3", "stay=true", "env.horizon_s=400", "load=1.5", "replays=1"]
    overrides.append(f"env.reward.function={function}")
    setup = record_episode.prepare(read_settings(record_episode.Settings, overrides, "record_episode"))
    policy = load("constant:4-2-0")
    (tmp_path / "episode.json").write_text(json.dumps(record_episode.record_episode(setup, [policy]) | {"source": {}}))
    episode = scenario.load(tmp_path / "episode.json")
    [result] = episode.played[policy.name]

    batch = BatchedMarket(setup.scenario, setup.terms, setup.profiles, seed=0, record=True, autoreset=False)
    rewards = np.zeros(3)
    unshaped = 0.0
    for _ in range(batch.steps_per_episode):
        batch.step(policy.player.act(batch.observations[0], batch.masks[0])[None])
        rewards += batch.rewards[0] + batch.latency_penalties[0]
        unshaped += batch.unshaped_rewards.sum()
    is_not_due = result.rows["arrival_s"] + result.rows["slo_s"] > episode.horizon_s
    assert {*result.rows["status"][is_not_due]} >= {scenario.FINISHED, scenario.UNFINISHED}
    assert metric_diff.numbers(result, episode)["unshaped_welfare"] == pytest.approx(unshaped)
    assert metric_diff.rewards(result, episode) == pytest.approx(rewards)
    assert 0.0 < metric_diff.numbers(result, episode)["gpu_cost"] < 1.0


@pytest.mark.e2e
def test_real_nodes_release_and_start_their_engines_and_the_ledger_is_audited(tmp_path, capsys):
    """All providers withdraw, so each request starts the engine of its own node."""
    policy = "constant:4-2-0"
    args = ["--policies", policy, "--nodes", "2", "--replays", "2", "--load", "0.01", "--out", str(tmp_path)]
    cli.main(["compare", *args, "market=elastic", "env.horizon_s=500"])
    [play] = json.loads((tmp_path / "compare.json").read_text())["policies"][policy]["plays"]
    assert play["audit"]["passed"] and sum(play["starts"]) > 0 and len(play["rewards"]) == 2
    assert 0.0 < sum(play["dollars"]) < sum(play["always_on_dollars"])
    assert "GPU cost (of always on)" in capsys.readouterr().out
