"""A network as one node: placement, the limits on releases, the target with its floor, and drawn fleets."""

import json
import shutil
from dataclasses import replace

import numpy as np
import pytest

import wwwserve
from tests.envs.small_market import every_request_is_somewhere
from wwwserve.agents.baselines.fleet_rules import CEILING
from wwwserve.agents.evaluation import evaluate
from wwwserve.agents.evaluation.episodes import play_episodes
from wwwserve.conf import ConfigError
from wwwserve.envs.scenario import Demand, Group, WorkloadClass
from wwwserve.limits import FrontDoor
from wwwserve.market.action import MASK_SIZE
from wwwserve.market.observation import AT, FLEET_VERSION, SIZE_BY_VERSION
from wwwserve.market.power import RELEASE
from wwwserve.market.provider import RELEASED, STARTING

FLEETS = wwwserve.scenario("fleets")
CHAT = WorkloadClass("chat", 60.0, 512, "default")
FIXED_WORTH = FrontDoor(miss_worth_s=5.0)


def fleet(schedule, profiles=("l40s_qwen3_8b",) * 4, *, front_door=FrontDoor(), workload=CHAT, start_s=60.0, **arguments):  # noqa: B008
    """All requests are those of the first engine's users; `schedule` has pairs of an end time and a rate."""
    horizon_s = schedule[-1][0]
    demands = [[(until_s, rate, rate) for until_s, rate in schedule], *[[(horizon_s, 0.0, 0.0)]] * len(profiles)]
    groups = [
        Group(1, [profile], ["lab"], ["chat"], Demand("requests_per_s", demand), start_s=(start_s, start_s))
        for profile, demand in zip(profiles, demands, strict=False)
    ]
    times = {"horizon_s": horizon_s, "arrivals_until_s": horizon_s}
    changes = {"draw": None, "wave": None, "min_providers": None, "engine_jitter": 0.0, "front_door": front_door}
    env = replace(FLEETS, providers=groups, workloads={"chat": workload}, **times, **changes)
    return wwwserve.Simulation(env=env, market=wwwserve.terms("elastic")).batch(seed=1, autoreset=False, **arguments)


def play(batch, policy):
    """Return the attainment, and the state of each engine after each step."""
    states = []
    attained, missed = play_episodes(batch, wwwserve.load(policy), lambda: states.append(batch.engines()["power"][0])).outcomes.sum(
        (0, 1)
    )
    return attained / max(attained + missed, 1), np.array(states)


def test_the_requests_of_one_provider_are_spread_over_all_engines_without_offers():
    batch = fleet([(300, 8.0)], record=True)
    attainment, _ = play(batch, "always_on")
    outcomes = batch.outcomes()
    assert attainment == 1.0 and set(outcomes["origin"]) == {0} and not batch.counters()["offers_made"].any()
    assert np.bincount(outcomes["executor"][outcomes["status"] == 1]).min() > 0.2 * len(outcomes)
    every_request_is_somewhere(batch.save())


def test_without_a_target_min_running_engines_stay_and_a_queue_starts_more():
    batch = fleet([(200, 0.1), (600, 14.0)], front_door=replace(FIXED_WORTH, min_running=2, min_attainment=0.0))
    _, states = play(batch, "constant:4-2-0")
    assert (states[:3] != RELEASED).all() and (states[5:10] != RELEASED).sum(axis=1).tolist() == [2] * 5
    assert (states == STARTING).sum(axis=1).max() == 1 and batch.observation_size == SIZE_BY_VERSION[3]


def test_attainment_below_its_floor_starts_all_engines():
    too_slow = replace(CHAT, ttft_s=0.03)
    for min_attainment, running in ((0.0, 1), (0.8, 4)):
        batch = fleet([(200, 0.0), (300, 1.0)], front_door=replace(FIXED_WORTH, min_attainment=min_attainment), workload=too_slow)
        assert (play(batch, "constant:4-2-0")[1][-1] != RELEASED).sum() == running


def test_the_floor_follows_the_peak_of_ten_minutes_whatever_the_policy_wants():
    attainment, states = play(fleet([(600, 10.0), (1800, 0.5)]), "floor_only")
    running = (states != RELEASED).sum(axis=1)
    assert attainment > 0.98 and running[:55].min() >= 2 and running[-15:].max() == 1


@pytest.mark.parametrize("policy", ["random", "ppo_fleet_v2"])
@pytest.mark.long
def test_no_policy_starts_an_engine_in_twelve_idle_hours(policy):
    batch = fleet([(43_200, 0.0)], front_door=FrontDoor(min_running=0))
    _, states = play(batch, policy)
    assert (states[-1] == RELEASED).all() and not batch.engines()["starts"].any()


def test_random_actions_abort_no_start_and_keep_the_limit_on_starts():
    batch = fleet([(3600, 0.5)], front_door=FrontDoor(max_starts_per_hour=3), start_s=100.0)
    _, states = play(batch, "random")
    assert not ((states[:-1] == STARTING) & (states[1:] == RELEASED)).any() and batch.engines()["starts"].max() == 3


def test_the_last_engine_is_exchanged_for_a_cheaper_one_once_that_suffices():
    batch = fleet([(900, 3.0), (4000, 0.05)], ("h100_qwen3_8b", "rtx4090_qwen3_8b"))
    attainment, states = play(batch, "floor_only")
    assert (states[40] != RELEASED).tolist() == [True, False] and (states[-1] != RELEASED).tolist() == [False, True]
    assert batch.engines()["starts"].sum() == 1 and attainment == 1.0


@pytest.mark.parametrize("policy", ["ppo_fleet_v2", "target_rule"])
def test_light_traffic_leaves_only_the_cheapest_engine_after_the_first_minute(policy):
    profiles = ("a100_qwen3_8b", "l40s_qwen3_8b", "l4_qwen3_8b")
    attainment, states = play(fleet([(600, 0.1)], profiles, workload=replace(CHAT, max_tokens=200), start_s=15.0), policy)
    assert ((states[4:] != RELEASED) == [False, False, True]).all() and attainment == 1.0


def test_the_shipped_policy_releases_a_surplus_engine_whatever_else_it_observes():
    rows = np.random.default_rng(1).uniform(0.0, 0.6, (5000, SIZE_BY_VERSION[FLEET_VERSION])).astype(np.float32)
    rows[:, [AT.committed, AT.powered]] = 1.0
    rows[:, AT.fleet_price] *= 1.5  # up to 9x the mean price, far beyond those of training
    rows[:, AT.fleet_ahead] = 1.01 * CEILING.need(rows)
    rows = rows[rows[:, AT.fleet_ahead] < 1.0]
    actions = wwwserve.load("ppo_fleet_v2").policy.act(rows, np.ones((len(rows), MASK_SIZE), np.int8))
    assert len(rows) > 100 and (actions[:, 2] == RELEASE).all()


def test_the_ceiling_of_a_policy_is_on_its_card(tmp_path):
    card = shutil.copytree(wwwserve.load("ppo_fleet_v2").policy.folder, tmp_path / "copy") / "card.yaml"
    rows, text = np.random.default_rng(1).uniform(0.01, 0.6, (200, SIZE_BY_VERSION[FLEET_VERSION])), card.read_text()

    def releases(scale):
        card.write_text(text.replace("{scale: 2.0", f"{{scale: {scale}"))
        return (wwwserve.load(str(card.parent)).policy.act(rows, np.ones((len(rows), MASK_SIZE), np.int8))[:, 2] == RELEASE).mean()

    assert releases(2.0) < releases(0.0) == 1.0
    with pytest.raises(ConfigError, match=r"card\.yaml: ceiling\.scale"):
        releases("high")


def test_all_engines_run_while_the_target_is_out_of_reach():
    batch = fleet([(1200, 1.0)], front_door=FrontDoor(min_attainment=0.0), workload=replace(CHAT, ttft_s=0.1))
    attainment, states = play(batch, "floor_only")
    assert attainment < 0.9 and batch.world.fleet["is_unreachable"][0] == 1 and (states != RELEASED).all()


def test_the_feedback_loop_buys_capacity_until_the_target_is_met():
    """The floor alone is too lean for a tight objective at first."""
    attained, cost = {}, {}
    for target in (0.9, 0.99):
        door = FrontDoor(target_attainment=target, floor_headroom=0.9, min_attainment=0.0)
        batch = fleet([(14_400, 3.0)], ("l40s_qwen3_8b",) * 6, front_door=door, workload=replace(CHAT, tpot_s=0.045))
        attained[target], cost[target] = play(batch, "floor_only")[0], batch.engines()["dollars"].sum()
    assert attained[0.9] < attained[0.99] and attained[0.99] > 0.98 and cost[0.9] < cost[0.99]


def test_a_target_and_a_fixed_worth_exclude_each_other():
    with pytest.raises(ValueError, match="target_attainment must be null where miss_worth_s is set"):
        FrontDoor(target_attainment=0.9, miss_worth_s=5.0)


def test_a_policy_with_a_target_brings_a_front_door_or_says_that_it_needs_one():
    simulation, rule = (
        wwwserve.Simulation(env=wwwserve.scenario("tiny"), market=wwwserve.terms("elastic")),
        wwwserve.load("target_rule"),
    )
    rule.install(simulation.batch(dispatch=rule.dispatch))
    with pytest.raises(ConfigError, match="needs a front door with a target"):
        rule.install(simulation.batch())


def test_each_episode_of_fleets_draws_another_fleet():
    batch = wwwserve.Simulation(env=FLEETS, market=wwwserve.terms("elastic")).batch(networks=200)
    net, nodes = batch.world.net, batch.world.node.reshape(200, -1)
    assert net["present"].min() == 1 and net["present"].max() > 24 and len(set(net["group"])) == len(FLEETS.providers)
    assert nodes["start_s"][:, 0].min() < 40 and nodes["start_s"][:, 0].max() > 600 and net["wave_period_s"].max() > 60_000
    assert (nodes["start_s"].max(axis=1) <= 2 * nodes["start_s"].min(axis=1)).all()
    assert {len(set(row.round(9))) for row in batch.world.driver["dollars_per_s"].reshape(200, -1)} == {1, 2}


def test_fleet_v0_decides_only_whether_engines_run():
    env = wwwserve.fleet_v0.parallel_env()
    observations, infos = env.reset(seed=2)
    for _ in range(30):
        actions = {agent: env.action_space(agent).sample(infos[agent]["action_mask"]) for agent in env.agents}
        observations, rewards, _, _, infos = env.step(actions)
        assert all(env.observation_space(agent).contains(seen) for agent, seen in observations.items())
    assert observations["provider_0"][AT.fleet_load] > 0.0 and sum(rewards.values()) < 0.0
    assert np.flatnonzero(infos["provider_0"]["action_mask"]).tolist() in ([4, 7, 14], [4, 7, 10, 14])


def test_plain_and_compiled_rules_play_the_same_episode():
    batches = [fleet([(80, 0.1), (120, 12.0)], start_s=10.0, compiled=compiled) for compiled in (True, False)]
    for batch in batches:
        play(batch, "target_rule")
    assert batches[0].engines()["starts"].any() and batches[0].observations == pytest.approx(batches[1].observations, abs=1e-6)


@pytest.mark.long
def test_evaluate_puts_all_policies_behind_the_front_door_that_one_needs(tmp_path):
    assert evaluate.main(["env=tiny", "policies=[ppo_fleet_v2,always_on]", "seeds=2", f"output={tmp_path}"]) == 0
    assert json.loads((tmp_path / "evaluation.json").read_text())["config"]["env"]["front_door"]["min_running"] == 1
