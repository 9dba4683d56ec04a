"""Paying users, who choose a provider by its ask or leave."""

from dataclasses import replace

import numpy as np
import pytest

from tests.envs.play import same
from wwwserve import ConfigError, Simulation, load, market_v4, mix_policies, play, scenario, terms
from wwwserve.agents.benchmark import entries
from wwwserve.agents.evaluation.episodes import play_episodes, run_episodes
from wwwserve.agents.evaluation.metrics import FIRST_SEED
from wwwserve.agents.evaluation.scoring import score
from wwwserve.envs.config_files import with_overrides


def game(overrides=None, providers=2, networks=1, **arguments):
    env, market = with_overrides(scenario("buyers"), terms("fine-prices"), {"env.providers.0.count": providers} | (overrides or {}))
    return Simulation(env=env, market=market).batch(networks=networks, record=True, autoreset=False, **arguments)


def measured(batch, level, first=None):
    """All providers hold a level of price, or the first one another."""
    own = {} if first is None else {0: load(f"constant:4-1-4-{first}")}
    policy = mix_policies(load(f"constant:4-1-4-{level}"), own, batch.providers)
    return {name: values.mean() for name, values in run_episodes(batch, policy, 0).played[policy.name].metrics.items()}


@pytest.mark.parametrize("providers", [2, 8])
def test_a_cartel_gains_less_than_users_lose_and_undercutting_it_pays(providers):
    batch = game(providers=providers)
    low, high = measured(game(providers=providers), 3), measured(batch, 9)
    assert high["demand_served"] < low["demand_served"] - 0.1
    assert high["profit"] > low["profit"] + 20 * providers
    assert high["total_surplus"] < low["total_surplus"]
    assert high["profit"] == pytest.approx(high["welfare"]) and high["slo_attainment"] == 1.0
    undercut = game(providers=providers)
    measured(undercut, 9, first=6)
    assert undercut.profits()[0, 0] > batch.profits()[0, 0]
    assert np.array_equal(undercut.outcomes()["prompt_tokens"], batch.outcomes()["prompt_tokens"])


def test_demand_and_surplus_are_those_of_the_logit_model():
    batch = game({"market.payment": "flat", "market.price_default": 0.4, "env.buyers.latency_cost": 0}, networks=8)
    metrics, buyers = measured(batch, 0), batch.scenario.buyers
    odds = 2 * np.exp((buyers.value[0] - 0.4) / buyers.differentiation)
    assert metrics["demand_served"] == pytest.approx(odds / (1 + odds), abs=0.015)
    per_user = metrics["consumer_surplus"] / batch.totals()["arrived"].mean()
    assert per_user == pytest.approx(buyers.differentiation * np.log1p(odds), rel=0.05)


def test_all_leave_if_waiting_costs_more_than_an_answer_is_worth():
    metrics = measured(game({"env.buyers.latency_cost": 100}), 0)
    assert metrics["demand_served"] == metrics["consumer_surplus"] == 0.0 > metrics["profit"]


def test_only_answers_in_time_are_paid_and_only_own_users_are_rewarded():
    batch = game({"env.buyers.share": 0.5, "env.providers.0.availability.mtbf_s": 300, "env.workloads.summary.slo_s": 7}, 4)
    trajectory = play_episodes(batch, load("random"))
    log = batch.outcomes()
    is_buyer, in_time = log["buyer"] == 1, log["latency_s"] <= log["slo_s"]
    sold = log[log["seller"] >= 0]
    assert set(sold["buyer"]) == {0, 1} and not sold["price"][sold["buyer"] == 1].all()
    assert np.array_equal(log["price"][is_buyer] > 0, in_time[is_buyer])
    assert np.bincount(sold["seller"], sold["price"]) == pytest.approx(batch.trade()["revenue"][0])
    assert (trajectory.wealth[-1] - trajectory.wealth[0]).sum() == pytest.approx(log["price"][is_buyer].sum())
    assert trajectory.outcomes[..., 0].sum() == (in_time & ~is_buyer).sum()


def test_compiled_rules_equal_plain_ones():
    batches = game(), game(compiled=False)
    for batch in batches:
        for level in range(0, 15, 4):
            batch.step(np.array([[4, 1, 4, level], [4, 1, 4, 5]]))
    assert same(*({"log": batch.outcomes(), "seen": batch.observations} for batch in batches))


def test_buyers_need_a_payment_rule():
    with pytest.raises(ConfigError, match=r"env\.buyers.*market=open"):
        Simulation(env=scenario("buyers"), market=terms("elastic")).batch()


@pytest.mark.parametrize(("policy", "target"), [("always_on", 0.99), ("constant:4-1-0-3", 0.99), ("tuned_autoscaler", None)])
def test_users_who_return_after_a_pause_are_served(policy, target):
    overrides = {"env.horizon_s": 2400, "env.arrivals_until_s": 2400, "env.limits.target_attainment": target}
    overrides |= {
        "env.providers.0.releasable": 1,
        "env.providers.0.demand.schedule": [[100, 0.6, 0.6], [1500, 0, 0], [2400, 0.6, 0.6]],
    }
    batch = game(overrides | {"env.buyers.value": [1, 1]}, 4)
    play_episodes(batch, load(policy))
    log = batch.outcomes()
    assert (log["latency_s"] <= log["slo_s"])[(log["arrival_s"] > 1800) & (log["arrival_s"] < 2300)].mean() > 0.95


def test_users_without_an_offer_count_as_misses():
    batch = game({"env.buyers.share": 0.5})
    result = run_episodes(batch, load("local_only"), 0).played["local_only"]
    assert result.metrics["slo_attainment"] == pytest.approx(0.5, abs=0.05)


def loyal_half(offer):
    if offer.markup > 7:
        return 1 / (offer.tier - 1)
    return offer.draw - 0.5 if offer.seller == offer.origin else -1.0


@pytest.mark.parametrize(("choice", "compiled"), [(loyal_half, True), (f"{__name__}:loyal_half", False)])
def test_a_choice_function_decides_where_users_buy_and_its_failure_names_the_line(choice, compiled):
    batch = game({"env.buyers.choice": choice, "env.buyers.value": [0, 0]}, compiled=compiled)
    for _ in range(8):
        batch.step(np.array([[4, 1, 4, 0], [4, 1, 4, 12]]))
    log = batch.outcomes()
    sold = log[log["seller"] >= 0]
    assert np.array_equal(sold["seller"], sold["origin"]) and len(sold) / len(log) == pytest.approx(0.5, abs=0.1)
    with pytest.raises(ValueError, match=r"test_buyers.py:\d+: choice function loyal_half fails with ZeroDivisionError"):
        batch.step(np.array([[4, 1, 4, 14]] * 2))


def test_a_reward_function_looks_up_the_trade_of_each_step_across_resets():
    steps = []
    made = game({"env.reward.function": lambda parts: steps.append(parts) or parts["sales"] * parts["price"]})
    batch = Simulation(env=made.scenario, market=made.terms).batch()
    for _ in range(batch.steps_per_episode + 2):
        batch.step(np.array([[4, 1, 4, 1], [4, 1, 4, 3]]))
        assert batch.rewards == pytest.approx(steps[-1]["wealth"]) and batch.rewards == pytest.approx(steps[-1]["revenue"])
        assert steps[-1]["markup"].tolist() == [[1, 2]] and "sales" not in list(steps[-1])


def test_evaluation_benchmark_and_play_agree_on_attainment_under_a_target():
    made = game({"env.buyers.share": 0.5, "env.limits.target_attainment": 0.99})
    simulation, policy = Simulation(env=made.scenario, market=made.terms), load("local_only")
    attainment = score(simulation, policy, 1, FIRST_SEED, record=True).evaluation.played[policy.name].metrics["slo_attainment"]
    assert entries.play(simulation, policy, 1)["attainment"] == pytest.approx(attainment, abs=1e-4)
    env = market_v4.parallel_env(made.scenario, market=made.terms)
    episode = play(policy, env, seed=FIRST_SEED)
    for actions in episode:
        env.step(actions)
    assert episode.metrics()["slo_attainment"] == attainment[0]


def test_ratios_of_the_providers_welfare_are_left_out():
    evaluation = run_episodes(game(networks=2), replace(load("constant:4-1-4-8"), name="hindsight"), 0)
    assert evaluation.estimate("hindsight", "welfare").low > 0 and evaluation.price_of_anarchy("hindsight") is None
