"""Fine-tuning for one market, and its advice."""

import shlex
from unittest.mock import Mock

import numpy as np
import pytest

from live_bridge.node.deployment.setup import node_settings
from wwwserve import ConfigError, RunConfig, configure, train
from wwwserve.agents.evaluation.scoring import Scores, Seat, score
from wwwserve.agents.evaluation.served import control
from wwwserve.agents.policies.registry import OPEN_POLICY
from wwwserve.agents.training.reporting.advice import THIS_POLICY, _advise_make_or_buy, advise_fine_tuning, rejection_reason
from wwwserve.conf import parse_value, read_yaml
from wwwserve.limits import DEFAULT_NODE


def scores_of(rewards, attainment=1.0):
    ones = np.ones_like(rewards, float)
    return Scores(rewards, rewards, attainment * ones, (1 - attainment) * ones, ones, ones, ones, ones, ones, ones[:, 0])


def fine_tuning(*overrides):
    return configure(RunConfig, ["preset=finetune", "agents.networks=2", "tracking=none", *overrides])


@pytest.mark.parametrize(
    ("gains", "attainment", "slow_attainment", "advice"),
    [
        ((0.1, 0.11), 0.995, 0.99, (THIS_POLICY, "fallback")),
        ((0.1, 0.11), 0.985, 0.99, (THIS_POLICY, "learned")),
        ((0.1, 0.11), 0.995, 0.95, (THIS_POLICY, "learned")),
        ((-0.1, 0.3), 0.995, 0.99, (OPEN_POLICY, "learned")),
    ],
)
@pytest.mark.long
def test_the_advice_needs_a_clear_gain_and_the_target_in_validation(
    gains, attainment, slow_attainment, advice, monkeypatch, tmp_path
):
    def play(simulation, seat, *_, own=None):
        """Test days say the opposite."""
        seat = own[0] if own else seat
        sign = 1 if simulation.env.recorded.split == "train" else -1
        share, attained = (0.5 if seat.label == THIS_POLICY else 0.0), 0.999
        if seat.limit("reserve") == "fallback":
            share, attained = 1.0, slow_attainment if simulation.env.engine_slowdown > 1 else attainment
        return scores_of(sign * share * np.array([gains]).T, attained)

    monkeypatch.setattr("wwwserve.agents.training.reporting.advice.score", play)
    run = fine_tuning("env=recorded")
    given = advise_fine_tuning(run, run.finetune, tmp_path, Mock(), 0)[1]
    assert (given.policy, given.reserve) == advice


@pytest.mark.parametrize("episodes", [1, 2, 4, 16])
@pytest.mark.long
def test_an_equal_policy_is_rarely_advised(episodes):
    trials = np.random.default_rng(0).normal(size=(2000, 2, episodes, 1))
    pairs = ([scores_of(rewards) for rewards in trial] for trial in trials)
    assert np.mean([not rejection_reason(*pair, 0.99) for pair in pairs]) <= 0.035  # a run tries two candidates


@pytest.mark.parametrize(("first", "confirmed", "keeps"), [(57, 14, False), (57, 57, True), (-20, 57, False)])
def test_the_make_or_buy_limit_stays_only_for_a_loss_that_new_episodes_confirm(first, confirmed, keeps, monkeypatch):
    def play(_, __, episodes, ___, own):
        gain = {64: first, 512: confirmed}[episodes] + 170.0 * np.resize([1, -1], episodes)
        return scores_of(own[0].limit("make_or_buy") * gain[:, None])

    monkeypatch.setattr("wwwserve.agents.training.reporting.advice.score", play)
    assert _advise_make_or_buy(configure(RunConfig, []), Seat("mine", DEFAULT_NODE), 64)[0] is keeps


@pytest.mark.parametrize(
    ("eval_seeds", "loss", "played", "keeps"), [(2, -57, set(), True), (16, 14, {16}, False), (16, 45, {16, 128}, True)]
)
def test_a_short_run_plays_few_episodes_and_keeps_the_limit_in_doubt(eval_seeds, loss, played, keeps, monkeypatch):
    counts = set()

    def play(_, __, episodes, ___, own):
        counts.add(episodes)
        return scores_of(own[0].limit("make_or_buy") * (loss + 170.0 * np.resize([1, -1], episodes))[:, None])

    monkeypatch.setattr("wwwserve.agents.training.reporting.advice.score", play)
    assert _advise_make_or_buy(configure(RunConfig, []), Seat("mine", DEFAULT_NODE), eval_seeds)[0] is keeps
    assert counts == played


@pytest.mark.parametrize(("settings", "episodes"), [([], 16), (["eval_seeds=2"], 2), (["eval_seeds=2", "curve_seeds=16"], 16)])
def test_the_curve_has_by_default_no_more_episodes_than_the_evaluation(settings, episodes):
    assert configure(RunConfig, settings).curve_seeds == episodes


def test_keep_limits_trains_under_the_limits_of_the_scenario():
    run = fine_tuning("env=tiny", "env.limits.target_attainment=0.995", "env.limits.reserve=fallback", "finetune.keep_limits=true")
    assert run.training_batch(0, 1).scenario.limits == run.env.limits


def test_it_trains_without_limits_at_any_hour_of_training_days():
    run = fine_tuning("env=recorded", "env.limits.target_attainment=0.99", "agents.warm_start=ppo_provider_v2")
    env = run.training_batch(0, 1).scenario
    assert (env.limits.target_attainment, env.recorded.split, env.recorded.any_hour) == (None, "train", True)
    assert run.agents.hidden == (128, 128)
    with pytest.raises(ConfigError, match="preset=finetune"):
        fine_tuning("env=buyers")


@pytest.mark.long
def test_fallback_is_the_formula_with_a_small_headroom_and_can_apply_to_one_member():
    run = fine_tuning()
    learned = control(run.market)
    fallback = learned.with_limits(reserve="fallback")
    thin = fine_tuning("env.limits.target_attainment=0.99", "env.limits.headroom=0.4")
    rewards = score(run, fallback, 2, 0).rewards
    assert np.array_equal(rewards, score(thin, Seat(learned.policy, {"reserve": "formula"}), 2, 0).rewards)
    alone = score(run, learned, 2, 0, own={0: fallback}).rewards
    assert len({one.sum() for one in (rewards, alone, score(run, learned, 2, 0).rewards)}) == 3


@pytest.mark.e2e
@pytest.mark.usefixtures("quick_training")
def test_the_printed_command_and_the_card_follow_the_advice(tmp_path, capsys):
    small = "env=tiny", "agents.steps=100", "eval_seeds=2", "finetune.validation_episodes=2", "env.providers.0.cost_per_hour=7"
    result = train(fine_tuning(*small, "env.reward.gpu_cost=50", "env.limits.target_attainment=0.95"), tmp_path)
    advice = read_yaml(result.policy / "card.yaml")["advice"]
    args = shlex.split(capsys.readouterr().out.rpartition("serve it:")[2])
    assert args[3] == (str(result.policy) if advice["policy"] == THIS_POLICY else OPEN_POLICY)
    given = {key: parse_value(key, text) for key, _, text in (arg.partition("=") for arg in args) if text}
    node = node_settings(None, given | {"policy": args[3]})
    assert (node.capacity.reserve, node.capacity.target, node.capacity.min_running) == (advice["reserve"], 0.95, 0)
    assert (node.ledger.credits_per_unit, node.engine.cost_per_hour) == pytest.approx((50, 7))
