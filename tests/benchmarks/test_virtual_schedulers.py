"""A market of default nodes against the simulator."""

import argparse

import numpy as np
import pytest

from benchmarks.virtual_schedulers import VirtualMarket
from live_bridge.tools import cluster_config
from live_bridge.tools.metric_diff import numbers


@pytest.mark.e2e
@pytest.mark.parametrize("settings", [["env.limits.target_attainment=null"], []], ids=["without limits", "default limits"])
def test_default_nodes_keep_most_of_what_the_simulator_promises(settings):
    parser = argparse.ArgumentParser()
    cluster_config.add_arguments(parser)
    config = cluster_config.read(parser.parse_args(["--seed=0", *settings]), ["ppo_provider"])
    episode = config.simulate(["ppo_provider"], replays=5)
    simulated = [numbers(run, episode) for run in episode.played["ppo_provider"]]
    scores = numbers(VirtualMarket(episode, "ppo_provider").play(), episode)
    assert scores["slo_attainment"] == pytest.approx(np.mean([run["slo_attainment"] for run in simulated]), abs=0.03)
    assert scores["gpu_cost"] == pytest.approx(np.mean([run["gpu_cost"] for run in simulated]), abs=0.05)
