"""A market of default nodes against the simulator."""

import argparse

import numpy as np
import pytest

from benchmarks.quote.nodes import config_of
from benchmarks.virtual_schedulers import VirtualMarket
from live_bridge.tools.cluster import cluster_config
from live_bridge.tools.compare.metric_diff import numbers
from live_bridge.tools.traffic.scenario import ClientSpec
from tests.live_bridge.shifting_traffic import CHAT


@pytest.mark.e2e
@pytest.mark.parametrize(
    "settings",
    [pytest.param(["env.limits.target_attainment=null"], marks=pytest.mark.slow), []],
    ids=["without limits", "default limits"],
)
def test_default_nodes_keep_most_of_what_the_simulator_promises(settings):
    parser = argparse.ArgumentParser()
    cluster_config.add_arguments(parser)
    config = cluster_config.read(parser.parse_args(["--seed=0", "env.limits.as_trained=false", *settings]), ["ppo_provider"])
    episode = config.simulate(["ppo_provider"], replays=5)
    simulated = [numbers(run, episode) for run in episode.played["ppo_provider"]]
    scores = numbers(VirtualMarket(episode, "ppo_provider").play(), episode)
    assert scores["slo_attainment"] == pytest.approx(np.mean([run["slo_attainment"] for run in simulated]), abs=0.03)
    assert scores["gpu_cost"] == pytest.approx(np.mean([run["gpu_cost"] for run in simulated]), abs=0.05)


@pytest.mark.long
def test_delays_and_exact_engines_are_arguments_of_one_harness():
    episode = config_of(["ppo_router"], 4, 60, 7).simulate([])
    latencies_s = []
    for options in {}, {}, {"has_delays": False}, {"is_exact": True}:
        result = VirtualMarket(episode, "ppo_router", **options).play()
        assert numbers(result, episode)["slo_attainment"] > 0.9 and result.rows["delegated"].any()
        assert result.wealth.sum() == pytest.approx(4 * episode.initial_wealth) and result.wealth.std() > 0.0
        latencies_s.append(tuple(result.rows["latency_s"]))
    assert latencies_s[0] == latencies_s[1] and len(set(latencies_s)) == 3


@pytest.mark.long
def test_providers_served_as_trained_hand_short_chats_over_to_the_default_under_the_learned_reserve():
    episode = config_of(["ppo_router"], 3, 800, 0, "env.limits.as_trained=true", "--load=0.5").simulate([])
    chats = [one._replace(**CHAT, client=ClientSpec()) for one in episode.demand]
    market = VirtualMarket(episode._replace(demand=chats), "ppo_router")
    assert numbers(market.play(), episode)["slo_attainment"] > 0.95
    assert {(node.scheduler.node.handed_over, node.scheduler.node.is_learned) for node in market.nodes} == {(1, 1)}
