"""The default training of selfish PPO: where it applies, and that everything else keeps the self-play of 0.16.0."""

from dataclasses import asdict
from itertools import product

import pytest

from wwwserve import ConfigError, RunConfig, configure
from wwwserve.agents.policies.registry import advice_of
from wwwserve.agents.training.recipes import recipe_of
from wwwserve.envs.mixture import markets_of


def run_of(*overrides):
    return configure(RunConfig, overrides)


def test_half_of_the_markets_and_the_quote_search_have_a_nodes_limits_but_the_card_has_none():
    run = run_of("env=tiny", "agents.networks=8")
    free, limited = recipe_of(run).batch(0, 1).batches
    [search] = recipe_of(run).quote_simulations(run.quote_search)
    assert (free.networks, free.scenario.limits.target_attainment) == (limited.networks, None)
    assert limited.scenario.limits == search.env.limits and search.env.limits.as_trained
    assert (free.world.net["base_key"] != limited.world.net["base_key"]).all()
    assert not advice_of({"config": asdict(run)}).was_trained_under_limits


def test_a_learner_of_ones_own_gets_the_whole_batch_of_0_16_0():
    batch = run_of("env=tiny", "agents.networks=8").training_batch(0, 1)
    assert (batch.networks, batch.scenario.limits.target_attainment) == (8, None)


@pytest.mark.parametrize(("networks", "copies", "sizes"), [(4, None, [2, 2]), (3, None, [3]), (4, 4, [4])])
def test_the_number_of_networks_that_a_user_sets_holds(networks, copies, sizes):
    run = run_of("env=tiny", f"agents.networks={networks}", f"agents.copies={copies or 'null'}")
    assert [market.networks for market in markets_of(recipe_of(run).batch(0, 1))] == sizes


@pytest.mark.parametrize(
    "override",
    [
        *(f"hydra.searchpath=[pkg://benchmarks] preset={name}" for name in ("provider", "provider_v4")),
        *("preset=finetune", "agents.warm_start=ppo_waves", "env=recorded", "env=buyers"),
        *("agents.peer_weight=0.6", "env.reward.team_share=1", "agents.independent=true", "agents=recurrent_ppo", "market=elastic"),
    ],
)
def test_other_trainings_stay_in_self_play(override):
    agents = run_of(*override.split()).agents
    assert (agents.league, agents.node_limits) == (None, "never") and agents.steps <= 7_000_000


def test_what_a_user_has_set_wins():
    run = run_of("agents.steps=5000", "agents.league.pool=[paper]", "env.limits.target_attainment=0.9")
    assert (run.agents.steps, run.agents.league.pool, run.agents.node_limits, run.quote_search.share) == (
        5000,
        ("paper",),
        "never",
        1,
    )
    assert run_of("quote_search.share=2").quote_search.share == 2


@pytest.mark.parametrize(
    ("setting", "other"),
    [
        *product(["agents.league.pool=[paper]", "agents.node_limits=half"], ["agents.independent=true", "agents=recurrent_ppo"]),
        ("agents.node_limits=half", "preset=node"),
    ],
)
def test_a_setting_that_cannot_apply_is_refused(setting, other):
    with pytest.raises(ConfigError, match="does not work beside agents"):
        run_of(other, setting)
