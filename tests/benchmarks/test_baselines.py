"""The search for fair baselines, and the claims that rest on it."""

from dataclasses import asdict, replace

import numpy as np
import pytest

from benchmarks.baselines.report import CENTRAL_RULE, NODE_RULE, lead, open_scores
from benchmarks.baselines.rules import RULES, Rule
from benchmarks.owners.report import days_table
from benchmarks.published import kept
from wwwserve import RunConfig, configure, load
from wwwserve.agents.baselines.autoscalers import UNDER_TARGET, TunedPricingRule
from wwwserve.agents.benchmark.entries import play
from wwwserve.agents.evaluation.metrics import FIRST_SEED
from wwwserve.agents.exploit.search import evolve
from wwwserve.market.observation import AT, PRICE_AT


def test_search_finds_the_optimum_although_generations_have_different_episodes():
    def score(settings, generation):
        return -100 * generation - np.log(settings["high"] / 5) ** 2 - np.log(settings["low"] / 0.2) ** 2

    assert evolve({"high": 1, "low": 1}, score, 26) == pytest.approx({"high": 5, "low": 0.2}, rel=0.1)


def test_settings_are_chosen_without_the_test_episodes(monkeypatch):
    rule = replace(RULES[CENTRAL_RULE], generations=2)
    seeds = set()

    def welfare(_rule, settings, seed, _episodes):
        seeds.add(seed)
        return float(settings == rule.rival)

    monkeypatch.setattr(Rule, "welfare", welfare)
    assert rule.choose(rule.tune()["settings"]) == rule.rival
    assert len(seeds) == 2 and FIRST_SEED not in seeds


@pytest.mark.parametrize("name", [CENTRAL_RULE, NODE_RULE])
def test_named_rules_have_the_settings_that_the_search_chose(name):
    assert kept("simulator/baselines")["chosen"][name].items() <= asdict(load(name).policy).items()


def test_the_rival_plays_the_settings_of_its_second_search_only_under_a_target():
    rule = RULES[f"{NODE_RULE} under a target"]
    assert kept("simulator/baselines")["chosen"][f"{NODE_RULE} under a target"] == UNDER_TARGET
    under_target = TunedPricingRule(**UNDER_TARGET)
    observations = np.random.default_rng(0).uniform(0.05, 0.95, (200, len(AT))).astype(np.float32)
    observations[:100, PRICE_AT.own_demand_risk] = 0.0
    rival, without_target = load(NODE_RULE).policy, TunedPricingRule(**rule.start)
    for decide in "runs", "routing":
        expected = [*getattr(under_target, decide)(observations[:100]), *getattr(without_target, decide)(observations[100:])]
        assert np.array_equal(getattr(rival, decide)(observations), expected)


@pytest.mark.long
@pytest.mark.parametrize("name", [CENTRAL_RULE, NODE_RULE, "tuned_autoscaler", "pricing_rule"])
def test_rules_reproduce_their_published_episodes(name):
    played = play(RULES[CENTRAL_RULE].simulation, load(name), 2)
    assert played["welfare"] == pytest.approx(open_scores()[name]["welfare"][0, :2])


def test_only_the_central_rule_needs_central_control():
    assert load(CENTRAL_RULE).is_central and not load(NODE_RULE).is_central


def test_default_run_is_compared_with_the_tuned_rules_and_the_released_ones():
    assert {CENTRAL_RULE, NODE_RULE, "tuned_autoscaler", "pricing_rule"} <= set(configure(RunConfig, []).baselines)


def test_with_the_formula_ppo_is_level_with_the_tuned_rules():
    scores = open_scores()
    for rule in (CENTRAL_RULE, NODE_RULE):
        gain = lead(scores, "ppo", rule)
        assert gain.low < 0 < gain.high
    assert lead(scores, CENTRAL_RULE, "tuned_autoscaler").low > 0
    assert lead(scores, NODE_RULE, "pricing_rule").low > 0


def test_owners_with_small_losses_are_counted():
    day = {"attainment": 1, "gpu_cost": 1, "gains": [-0.01, 0.0, 0.2], "gain_among_gougers": 0.1}
    assert "1 of 3" in days_table({"days": {"policy": {"market": day}}})
