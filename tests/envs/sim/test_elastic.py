"""The elastic market: the states of an engine and their cost, forecasts, goodput, waves, and bad settings."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import yaml

from tests.envs.small_market import PROFILES, market, who
from tests.market.rows import one
from wwwserve import Simulation, scenario, terms
from wwwserve.agents.baselines.rules import within_mask
from wwwserve.conf import ConfigError, load
from wwwserve.envs import config_files
from wwwserve.envs.batch import BatchedMarket
from wwwserve.envs.env import parallel_env
from wwwserve.envs.gym import MarketVectorEnv
from wwwserve.envs.scenario import Scenario, Wave
from wwwserve.market import power
from wwwserve.market.action import LEVELS, TIERS
from wwwserve.market.capacity import goodput_tps
from wwwserve.market.engine_model import ENGINE
from wwwserve.market.forecast import forecast_output, record_answer
from wwwserve.market.observation import AT
from wwwserve.market.power import RELEASE, START
from wwwserve.market.provider import DRAINING, PROVIDER, RELEASED, SERVING, STARTING
from wwwserve.market.queues import FREE

ELASTIC = config_files.terms("elastic")


def batch_of(scenario: Scenario, **arguments: Any) -> BatchedMarket:
    return BatchedMarket(scenario, ELASTIC, PROFILES, seed=3, autoreset=False, **arguments)


def commit(batch: BatchedMarket, level: int, steps: int = 1) -> None:
    for _ in range(steps):
        batch.step(np.full((batch.networks, batch.providers, 3), (4, 2, level)))


def test_an_engine_costs_money_unless_it_is_released_and_only_the_top_level_starts_it() -> None:
    batch = batch_of(market(replace(who(), cost_per_hour=36.0, start_s=(3.0, 3.0))))
    states, dollars, rewards = [], [], []
    for level in (START, RELEASE, 1, 2, 3, START, 1, 1, 1):
        commit(batch, level)
        states.append(batch.engines()["power"].item())
        dollars.append(batch.dollars.item())
        rewards.append(batch.rewards.item())
    assert states == [SERVING, *[RELEASED] * 4, *[STARTING] * 3, SERVING]
    assert dollars == pytest.approx([0.0 if state == RELEASED else 0.01 for state in states])
    assert rewards == pytest.approx([-batch.scenario.reward.gpu_cost * spent for spent in dollars])
    assert batch.engines()["starts"].item() == 1 and batch.engines()["always_on_dollars"].item() == pytest.approx(0.09)


def test_the_terms_add_up_to_the_reward_at_each_networks_own_weight_of_a_dollar() -> None:
    scenario = market(replace(who(), cost_per_hour=36.0))
    batch = batch_of(replace(scenario, reward=replace(scenario.reward, gpu_cost_spread=3.0)), networks=2)
    commit(batch, START)
    terms = batch.reward_terms
    assert terms["gpu"][0] != terms["gpu"][1]
    assert sum(terms[name] for name in terms.dtype.names) == pytest.approx(batch.rewards)


@pytest.mark.parametrize("work", [{"queued": 1}, {"delegated_in": 1}, {"tier_running": [0] * (TIERS - 1) + [1]}])
def test_a_release_drains_the_engine_and_then_empties_its_prefix_cache(work: dict[str, Any]) -> None:
    engine = one(ENGINE, cache_entries=2, cache_blocks=9)[0]
    for fields, expected in ((work, (DRAINING, 2, 9)), ({"power": DRAINING}, (RELEASED, 0, 0))):
        node = one(PROVIDER, withdrawn=1, **fields)[0]
        power.update(node, engine, 1.0)
        assert (node.power, engine.cache_entries, engine.cache_blocks) == expected


def test_a_request_that_no_peer_takes_starts_its_own_engine() -> None:
    batch = batch_of(market(replace(who(0.1), start_s=(5.0, 5.0)), who()), record=True)
    commit(batch, RELEASE, batch.steps_per_episode)
    rows, engines = batch.outcomes(), batch.engines()
    assert len(rows) > 0 and (rows["status"] == 1).all() and (rows["executor"] == 0).all() and rows["ttft_s"][0] >= 5.0
    assert engines["starts"][0, 0] > 0 == engines["starts"][0, 1] and (engines["power"] == RELEASED).all()


def test_an_engine_that_cannot_be_released_masks_level_0_and_keeps_running() -> None:
    batch = BatchedMarket(market(who(), replace(who(), releasable=0.0)), ELASTIC, PROFILES)
    env = MarketVectorEnv(batch, invalid_action="noop")
    env.reset(seed=0)
    assert batch.masks[0, :, 2 * LEVELS + RELEASE].tolist() == [1, 0]
    env.step(np.zeros((2, 3), np.int64))
    assert batch.engines()["power"].tolist() == [[RELEASED, SERVING]]


def test_a_level_that_is_masked_while_offline_does_not_release() -> None:
    env = parallel_env(market(who(join_s=1.5)), market=ELASTIC)
    env.reset(seed=0)
    for _ in range(2):  # offline, so that only level 0 is allowed
        env.step({"provider_0": np.array([4, 2, START])})
    assert env.batch.observations[0, 0, [AT.online, AT.committed, AT.powered]].tolist() == [1, 1, 1]


@pytest.mark.parametrize("length_predictor", [None, True])
def test_forecasts_depend_on_true_lengths_only_with_the_predictor(length_predictor: bool | None) -> None:
    batch = batch_of(market(who(2.0), length_predictor=length_predictor), networks=16)
    commit(batch, RELEASE)  # nothing is answered in a second
    requests = batch.save()["request"].reshape(16, -1)
    requests = requests[batch.totals()["answered"] == 0]
    requests = requests[requests["state"] != FREE]
    assert len(set(requests["output_tokens"])) > 5
    assert (len(set(requests["forecast_tokens"])) > 1) == bool(length_predictor)


def test_a_forecast_is_the_mean_of_recent_answers_up_to_max_tokens() -> None:
    node = one(PROVIDER)[0]
    for tier, tokens in ((0, 100), (0, 300), (1, 900)):
        record_answer(node, tier, tokens)
    assert [forecast_output(node, 0, max_tokens) for max_tokens in (2048, 150)] == [200, 150]


@pytest.mark.parametrize("lengths", [(100, 200, 400), (100, 200, 250), (20, 200, 300)])
def test_forecasts_add_up_to_the_answers_under_mixed_limits(lengths: tuple[int, ...]) -> None:
    node, limits = one(PROVIDER)[0], (100, 200, 400)
    for tokens, limit in 100 * [*zip(lengths, limits, strict=True)]:
        record_answer(node, 0, tokens, limit)
    assert sum(forecast_output(node, 0, limit) for limit in limits) == pytest.approx(sum(lengths), rel=0.03)


def test_goodput_falls_with_prefill_and_with_a_tighter_objective() -> None:
    profile = config_files.profiles({"a100_qwen3_8b"})["a100_qwen3_8b"]
    short, cached, long = (goodput_tps(profile, *prompt, 200.0, 60.0) for prompt in ((100.0, 0.0), (4e3, 3.9e3), (4e3, 0.0)))
    assert short > cached > long > goodput_tps(profile, 4e3, 0.0, 200.0, 4.0) > 0.0


def test_equal_providers_get_different_cost_ranks() -> None:
    batch = batch_of(market(who(count=4)))
    commit(batch, START, 40)
    assert sorted(batch.observations[0, :, AT.cost_rank]) == pytest.approx([0, 1 / 3, 2 / 3, 1])


def test_a_wave_moves_the_demand_of_all_providers() -> None:
    wave = Wave(level=(1.0, 1.0), depth=(0.8, 0.8), period_s=(60.0, 60.0), curves=[[1.0, 0.0]])  # factors 1.8 and 0.2
    batch = batch_of(market(who(1.0, count=3), horizon_s=60.0, wave=wave), networks=8, record=True)
    commit(batch, START, 60)
    rows = batch.outcomes()
    for part, factor in ((rows["arrival_s"] < 30.0, 1.8), (rows["arrival_s"] >= 30.0, 0.2)):
        assert np.bincount(rows["origin"][part]) / (8 * 30) == pytest.approx([factor] * 3, rel=0.35)


@pytest.mark.parametrize("key", ["cost_per_hour", "start_s"])
@pytest.mark.parametrize("value", [-1.0, np.nan, np.inf])
def test_a_bad_cost_or_start_time_is_refused_by_its_key(tmp_path: Path, key: str, value: float) -> None:
    scenario, path = load("env", "tiny")[0], tmp_path / "mine.yaml"
    scenario["providers"][0][key] = [value, value] if key == "start_s" else value
    path.write_text(yaml.safe_dump(scenario))
    with pytest.raises(ConfigError, match=rf"providers.*{key}"):
        config_files.scenario(str(path))
    path.write_text(yaml.safe_dump(load("serving", "cpu_tiny")[0] | {key: value}))
    with pytest.raises(ConfigError, match=key):
        config_files.profiles({str(path)})


@pytest.mark.parametrize("version", [1, 2, 4])
def test_an_unknown_or_too_old_observation_version_is_refused_by_its_key(tmp_path: Path, version: int) -> None:
    (path := tmp_path / "mine.yaml").write_text(yaml.safe_dump(load("market", "elastic")[0] | {"observation_version": version}))
    with pytest.raises(ConfigError, match="observation_version"):
        config_files.terms(str(path))


@pytest.mark.parametrize("size_estimator", [None, True])
def test_only_the_size_estimator_tells_applications_without_a_limit_apart(size_estimator: bool | None) -> None:
    waves = scenario("waves")
    long = replace(waves.workloads["batch"], sends_max_tokens=False)
    env = replace(waves, workloads={"batch": long, "interactive": replace(long, max_tokens=100)}, size_estimator=size_estimator)
    batch = Simulation(env=env, market=terms("open")).batch(networks=1, seed=1, record=True)
    for _ in range(60):
        batch.step(within_mask(np.array([4, 1, 4, 2]), batch.masks[0] != 0)[None])
    late = batch.outcomes()[-500:]
    short = late[late["application"] == 2]
    assert not late["max_tokens"].any() and short["output_tokens"].max() == 100
    assert (np.median(short["forecast_tokens"]) < 120) == bool(size_estimator)
