"""Copies of a network meet the same demand, and what they gain is taken from an advantage."""

from dataclasses import replace

import numpy as np
import pytest
import torch

from tests.envs.play import ROUGH, Players, make
from wwwserve.agents.training.algorithms.advantages import above_copies, refined
from wwwserve.agents.training.config.settings import Learner
from wwwserve.agents.training.run import RunConfig
from wwwserve.conf import ConfigError
from wwwserve.conf.compose import configure


@pytest.mark.parametrize("kind", [np.asarray, torch.tensor])
@pytest.mark.long
def test_the_mean_of_the_others_is_taken_from_each(kind) -> None:
    gains = kind([[[1.0, 5.0], [2.0, 5.0], [6.0, 5.0], [0.0, 1.0], [0.0, 2.0], [3.0, 3.0]]])
    found = above_copies(gains, 3)
    assert found[0, :, 0].tolist() == [1 - 4, 2 - 3.5, 6 - 1.5, -1.5, -1.5, 3.0]
    assert found[0, :3, 1].tolist() == [0.0] * 3 and above_copies(gains, 1) is gains


@pytest.mark.long
def test_copies_meet_the_same_demand_whatever_they_do() -> None:
    batch = make(ROUGH, networks=4, seed=1, copies=2, record=True, autoreset=False)
    players = Players(4)
    for _ in range(batch.steps_per_episode):
        batch.step(players.act(batch.masks))
    seen = batch.outcomes()
    came = [seen[seen["network"] == n][["origin", "arrival_s", "prompt_tokens"]].tolist() for n in range(4)]
    assert came[0] == came[1] != came[2] == came[3]


@pytest.mark.long
def test_copies_divide_the_networks_or_are_refused() -> None:
    learner = configure(RunConfig).agents
    assert [replace(learner, networks=n, minibatch=2).same_demand for n in (96, 6, 2, 7)] == [4, 3, 2, 1]
    with pytest.raises(ConfigError, match="agents.copies must divide networks, got 4 and 6"):
        configure(RunConfig, ["agents.networks=6", "agents.copies=4"])


@pytest.mark.long
def test_a_provider_counts_the_advantages_of_present_peers_in_its_own_scenario() -> None:
    gains, present = np.array([[[1.0, 2.0, 9.0, 4.0, 8.0]]], np.float32), np.array([[[True, True, False, True, True]]])
    assert refined(gains, present, 1, peer_weight=0.5, bounds=[3])[present].tolist() == [2.0, 2.5, 8.0, 10.0]


@pytest.mark.long
def test_balance_gives_calm_and_overloaded_episodes_a_similar_weight() -> None:
    gains = np.array([[[1.0], [-1.0], [100.0], [-100.0]]], np.float32)
    calm, _, overloaded, _ = refined(gains, gains != 0.0, 2, balance=True).ravel()
    assert 1.0 < overloaded / calm < 20.0


@pytest.mark.parametrize(
    ("agents", "overrides", "expected"),
    [
        ("ppo", [], (0.0, False, 0.88)),
        ("mappo", ["agents.peer_weight=0.0"], (0.0, False, 0.88)),
        ("ppo", ["agents.peer_weight=0.6"], (0.6, True, 0.5)),
        ("mappo", ["agents.peer_weight=0.6"], (0.6, True, 0.5)),
        ("ppo", ["agents.peer_weight=0.6", "market=quotes"], (0.6, False, 0.8)),
    ],
)
@pytest.mark.long
def test_learners_are_selfish_by_default_and_one_setting_makes_them_cooperate(agents, overrides, expected) -> None:
    learner = configure(RunConfig, [f"agents={agents}", *overrides]).agents
    assert (learner.peer_weight, learner.balance, learner.gae_lambda) == expected


def test_the_defaults_of_the_elastic_market_leave_older_markets_as_released() -> None:
    old = configure(RunConfig, ["market=quotes"]).agents
    assert isinstance(old, Learner)
    assert (old.peer_weight, old.balance, old.networks, old.steps) == (0.0, False, 32, 2_000_000)


def test_balancing_scenarios_evens_out_their_spread_but_not_that_of_their_episodes() -> None:
    advantages = np.array([[[1.0, 100.0], [-3.0, -300.0]]], np.float32)
    balanced = refined(advantages, np.ones((1, 2, 2), bool), 1, balance_scenarios=True, bounds=[1])
    assert balanced.tolist() == [[[0.5, 0.5], [-1.5, -1.5]]]
