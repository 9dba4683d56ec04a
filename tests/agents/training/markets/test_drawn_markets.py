"""The markets of preset=node."""

import numpy as np
import pytest

from wwwserve.agents.baselines.rules import within_mask
from wwwserve.agents.training.config.run_config import RunConfig
from wwwserve.agents.training.markets.shaped_reward import overcharge
from wwwserve.agents.training.recipes import recipe_of
from wwwserve.conf import ConfigError
from wwwserve.conf.compose import configure
from wwwserve.limits import DEFAULT_NODE, OwnerLimits
from wwwserve.market.observation import AT, PRICE_AT


def run_of(*overrides):
    return configure(RunConfig, ["preset=node", "agents.networks=2", *overrides])


@pytest.mark.long
def test_a_learner_meets_its_opponents_until_another_market_is_drawn():
    settings = "opponent_share=1", "synthetic_share=1", "env_share=0", "short_share=1", "short_hours=0.1"
    batch = run_of(*(f"++drawn_markets.{one}" for one in settings)).training_batch(0, 1)
    first = batch.observations.copy()
    is_learner = first[..., AT.online] > 0
    assert first[is_learner][:, PRICE_AT.runway].max() < 0.95
    while not batch.truncated.any():
        batch.step(within_mask(np.array([4, 1, 4, 0]), batch.masks.reshape(-1, 20)).reshape(2, -1, 4))
        assert batch.rewards[is_learner].all() and not batch.rewards[~is_learner].any()
    assert sum(value for name, value in batch.metrics().items() if "reward" in name) == pytest.approx(batch.rewards.mean())
    last = batch.final_observations[is_learner]
    assert last[:, PRICE_AT.peers_markup].mean() > last[:, PRICE_AT.markup].mean()
    assert not np.array_equal(batch.observations, first) and np.array_equal(*batch.observations)


@pytest.mark.parametrize(("peers_markup", "best"), [(0.0, 1.1), (2.0, 1.1), (6.5, 3.6)])
def test_a_high_markup_is_rewarded_only_among_peers_who_ask_more(peers_markup, best):
    markups = np.array([0.6, 1.1, 2.0, 3.6, 6.5])
    assert markups[overcharge(markups, np.array(peers_markup), 1.2) == 1.0].max() == best


@pytest.mark.long
def test_episodes_of_env_have_limits_and_count_money_at_face_value():
    batch = run_of("drawn_markets.env_share=1", "drawn_markets.synthetic_share=0").training_batch(0, 1)
    [episode] = batch._episodes
    for _ in range(5):
        batch.step(within_mask(np.array([4, 1, 4, 4]), batch.masks.reshape(-1, 20)).reshape(2, -1, 4))
    parts = {name: episode.batch.named_parts()[name][:, episode.learners] for name in ("wealth", "missed")}
    gpu = -episode.batch.reward_terms["gpu"][:, episode.learners]
    assert episode.batch.scenario.limits.reserve == "learned" and parts["wealth"].any()
    assert batch.rewards[:, : gpu.shape[1]] * gpu == pytest.approx(parts["wealth"] - 2 * parts["missed"] - gpu, abs=1e-3)


@pytest.mark.long
@pytest.mark.filterwarnings("error::RuntimeWarning")
@pytest.mark.parametrize("setting", ["env=waves", "env=paper/join", "env.reward.gpu_cost=0"])
def test_episodes_of_env_need_no_opponents_and_allow_absent_providers_and_free_gpus(setting):
    drawn = (f"drawn_markets.{one}" for one in ("env_share=1", "synthetic_share=0"))
    batch = run_of(setting, *drawn, "agents.league=null").training_batch(0, 1)
    is_online = batch.observations[..., AT.online] > 0
    for _ in range(5):
        batch.step(within_mask(np.array([4, 1, 4, 4]), batch.masks.reshape(-1, 20)).reshape(2, -1, 4))
    assert np.isfinite(batch.rewards).all() and batch.rewards[is_online].any() and not batch.rewards[~is_online].any()


@pytest.mark.long
def test_the_league_seats_the_opponents_in_episodes_of_env():
    league = "agents.league={networks:1,opponent_fraction:1,pool:['constant:4-1-4-4']}"
    batch = run_of("drawn_markets.env_share=1", "drawn_markets.synthetic_share=0", league).training_batch(0, 1)
    assert batch.observations[..., AT.online].sum(axis=1).tolist() == [1, 1]
    for _ in range(10):
        batch.step(within_mask(np.array([4, 1, 4, 0]), batch.masks.reshape(-1, 20)).reshape(2, -1, 4))
    assert (batch.observations[:, 0, PRICE_AT.peers_markup] > batch.observations[:, 0, PRICE_AT.markup]).all()


@pytest.mark.long
def test_the_quote_is_searched_in_the_markets_and_under_the_limits_of_the_training():
    run = run_of()
    envs = [one.env for one in recipe_of(run).quote_simulations(run.quote_search)]
    assert np.mean([env.name == "waves" for env in envs]) == pytest.approx(run.drawn_markets.env_share, abs=0.05)
    assert {env.limits for env in envs} == {OwnerLimits().on_node(DEFAULT_NODE)}
    assert {env.horizon_s for env in envs} == {2400} and all(env.size_estimator for env in envs)


@pytest.mark.long
def test_an_opponent_with_fewer_price_levels_is_refused_by_its_key():
    run = run_of("market=fine-prices", "agents.warm_start=null", "drawn_markets.opponents=[ppo_provider]")
    with pytest.raises(ConfigError, match="drawn_markets.opponents: ppo_provider"):
        run.training_batch(0, 1)


@pytest.mark.parametrize(
    ("setting", "error"),
    [
        ("drawn_markets.demand=missing.csv", "demand cannot be used: missing.csv"),
        ("drawn_markets.opponents=[hpa]", "opponents must be policies of single providers, got hpa"),
        ("drawn_markets.scenario=waves", "scenario must have limits.target_attainment"),
        ("drawn_markets.synthetic_share=1", "env_share and synthetic_share must add up to at most 1"),
        ("+env.reward.latency=1", "env.reward.latency does not work beside drawn_markets"),
        ("agents.warm_start=null agents.imitation.enabled=true", "imitation.enabled does not work beside drawn_markets"),
        ("agents.decision_interval_s=200", "decision_interval_s must divide 60"),
        ("env=fleets market=open ~env.limits agents.league=null", "front_door does not work beside drawn_markets"),
        ("+agents.league.snapshots=2", "league.snapshots does not work beside drawn_markets"),
        ("+drawn_markets.env_opponents=[cartel]", "env_opponents does not work beside agents.league"),
        ("mixture=[waves-chat]", "mixture does not work beside drawn_markets"),
    ],
)
@pytest.mark.long
def test_unusable_settings_are_refused_before_the_training(setting, error):
    with pytest.raises(ConfigError, match=error):
        run_of(*setting.split())
