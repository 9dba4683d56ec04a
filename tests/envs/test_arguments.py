"""The arguments of the PettingZoo environment that change its scenario, and the calls that its documentation shows."""

import copy
from dataclasses import replace

import numpy as np
import pytest

import wwwserve
from wwwserve.errors import warn_once
from wwwserve.reward_parts import RewardParts


@pytest.mark.parametrize("actions", ["levels", "flat"])
def test_action_spaces_sample_with_the_masks_of_all_agents(actions):
    env = wwwserve.parallel_env(actions=actions, invalid_action="raise", market="elastic")
    env.reset(seed=0)
    assert not env.action_masks().all()
    for _ in range(5):
        env.step({agent: env.action_space(agent).sample(mask) for agent, mask in zip(env.agents, env.action_masks(), strict=True)})


@pytest.mark.parametrize("team_share", [0.0, 0.25])
def test_a_callable_reward_is_blended_by_team_share(team_share):
    arguments = {"reward": lambda parts: 2 * parts["attained"], "overrides": {"env.reward.team_share": team_share}}
    env, unequal = copy.deepcopy(wwwserve.parallel_env("tiny", **arguments, market="quotes")), False
    env.reset(seed=1)
    while env.agents:
        _, rewards, _, _, infos = env.step(dict.fromkeys(env.agents, (2, 2, 2)))
        own = [2 * info["attained"] for info in infos.values()]
        assert list(rewards.values()) == pytest.approx([(1 - team_share) * one + team_share * sum(own) / 3 for one in own])
        unequal |= len(set(own)) > 1
    assert unequal


def highest_levels(batch):
    return (batch.masks.reshape(batch.networks, batch.providers, -1, 5) * np.arange(1, 6)).argmax(axis=-1)


@pytest.mark.parametrize("part", ["present", "online"])
def test_a_reward_function_sees_who_took_part_in_the_step_that_ends_an_episode(part):
    waves = wwwserve.scenario("waves")
    env = replace(waves, reward=replace(waves.reward, function=lambda parts: parts[part]))
    batch = wwwserve.Simulation(env=env, market=wwwserve.terms("elastic")).batch(networks=4)
    batch.world.net["end_step"] = 1
    present = batch.present().tolist()
    batch.step(highest_levels(batch))
    assert batch.rewards.sum(axis=1).tolist() == present != batch.present().tolist()


def test_a_loop_over_the_parts_of_a_reward_skips_the_masks():
    def reward(parts):
        assert list(parts) == ["attained", "missed", "wealth", "energy", "dollars", "latency"]
        assert "online" in parts and parts.get("present") is parts["present"]
        return sum(parts.values())

    batch = wwwserve.parallel_env(reward=reward, market="elastic").batch
    batch.step(highest_levels(batch))


@pytest.mark.parametrize("clone", [RewardParts.copy, copy.copy, copy.deepcopy, lambda parts: parts | {}, lambda parts: {} | parts])
def test_a_copy_of_the_reward_parts_has_its_own_masks(clone):
    parts = RewardParts({"attained": 3}, {"present": 1, "online": 0})
    copied = clone(parts)
    assert list(copied) == ["attained"]
    assert copied.setdefault("present", 7) == copied.pop("present") == 1
    del copied["online"]
    assert "present" not in copied and "online" not in copied
    assert (parts["present"], parts["online"]) == (1, 0)


def test_a_rewards_own_price_survives_a_merge_with_the_parts():
    parts = RewardParts({"attained": 3}, {"present": 1, "price": 9})
    merged = {"price": 2, "present": 0} | parts
    assert (merged["price"], merged["present"], parts["price"], parts.setdefault("price", 2)) == (2, 1, 9, 2)


def test_terms_change_only_by_a_new_batch_which_can_continue_the_episodes():
    old = wwwserve.parallel_env(market="elastic").batch
    old.step(highest_levels(old))
    terms = replace(old.terms, price_flex=2.0)
    with pytest.raises(AttributeError, match="terms cannot be changed"):
        old.terms = terms
    new = wwwserve.Simulation(env=old.scenario, market=terms).batch()
    new.restore(old.save())
    for batch in [old, new] * 10:
        batch.step(highest_levels(batch))
    assert new.totals()["arrived"] == old.totals()["arrived"]
    assert (new.accounts()["wealth"] != old.accounts()["wealth"]).any()


def test_arguments_change_only_the_settings_that_they_name():
    env = wwwserve.parallel_env(
        providers=3, reward={"gpu_cost": 50}, overrides={"market.duel_rate": 0.2, "env.request_slots": 99}, market="elastic"
    )
    waves = wwwserve.scenario("waves")
    changes = {"providers": [replace(waves.providers[0], count=3)], "reward": replace(waves.reward, gpu_cost=50)}
    assert env.batch.scenario == replace(waves, **changes, min_providers=None, request_slots=99, max_requests=None)
    assert env.batch.terms == replace(wwwserve.terms("elastic"), duel_rate=0.2)
    assert len(env.possible_agents) == 3


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        ({"providers": 0}, "env.providers.0.count must be greater than or equal to 1, got 0"),
        ({"scenario": "free-riders", "providers": 5}, "providers needs a scenario with one group"),
        ({"reward": {"gpu_costs": 1}}, "env.reward.gpu_costs is not a setting; did you mean gpu_cost"),
        ({"reward": "math:pi"}, "env.reward.function: must be a function"),
        ({"overrides": {"horizon_s": 60}}, "overrides: horizon_s must begin with env. or market."),
        ({"overrides": {"env.providers.3.count": 1}}, "overrides: env.providers.3.count must name a setting"),
    ],
)
def test_invalid_arguments_are_refused_by_name(arguments, said):
    with pytest.raises(ValueError, match=said):
        wwwserve.parallel_env(**arguments, market="elastic")


def test_an_elastic_market_warns_about_the_default_scenario_of_the_older_ones(tmp_path, caplog):
    warn_once.cache_clear()
    (tmp_path / "mine.yaml").write_text("defaults: [wwwserve]\nname: mine\n")
    wwwserve.parallel_env(tmp_path / "mine.yaml", market="quotes")
    wwwserve.parallel_env("wwwserve", market="elastic")
    assert not caplog.text
    for scenario in (tmp_path / "mine.yaml", wwwserve.scenario("wwwserve")):
        caplog.clear()
        assert len(wwwserve.parallel_env(scenario, market="elastic").possible_agents) == 16
        assert "conf/env/waves.yaml" in caplog.text
