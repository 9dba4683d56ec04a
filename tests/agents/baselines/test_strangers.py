"""Held-out populations, and the reference that searches with hindsight."""

from itertools import product

import numpy as np
import pytest

from wwwserve.agents.baselines import hindsight
from wwwserve.agents.benchmark import entries, reports, stored
from wwwserve.agents.benchmark.scores import TaskResult
from wwwserve.agents.benchmark.task import Task
from wwwserve.agents.evaluation.episodes import make_batch
from wwwserve.agents.evaluation.results import merge
from wwwserve.agents.evaluation.scoring import lineup_of, score
from wwwserve.agents.policies.policy import load
from wwwserve.market.action import PRICE_LEVELS, mask_width
from wwwserve.market.observation import PRICE_AT, SIZE_BY_VERSION


def act(loaded, rows=1, own=2.0, rivals=2.0):
    observation = np.full((rows, SIZE_BY_VERSION[5]), 0.5, np.float32)
    observation[:, [PRICE_AT.markup, PRICE_AT.peers_markup]] = own / (2 + own), rivals / (2 + rivals)
    loaded.policy.reset(20.0)
    return loaded.policy.act(observation, np.ones((rows, mask_width(len(PRICE_LEVELS))), np.int8))


@pytest.mark.parametrize(
    ("name", "own", "rivals", "asked"),
    [
        ("cartel", 6.5, 0.6, 6.5),
        ("undercutter", 3.6, 3.6, 2.0),
        ("undercutter", 1.1, 0.6, 1.1),
        ("undercutter", 1.1, 0.0, 6.5),
        ("retaliator", 2.0, 2.0, 6.5),
        ("retaliator", 6.5, 3.0, 2.0),
    ],
)
def test_prices_of_strangers(name, own, rivals, asked):
    assert PRICE_LEVELS[act(load(name), 1, own, rivals)[0, 3]] == asked


def test_a_population_takes_the_seats_after_the_first_in_turn():
    mixed = lineup_of(entries.load_population(["free_rider", "constant:3-3-3"]), {0: load("constant:1-1-1")}, 4)
    assert act(mixed, 8)[:, 0].tolist() == [1, 0, 3, 0] * 2


def test_an_entry_of_another_population_is_not_reused():
    first, second = (stored.game_facts(Task("?", ["env=tiny"], 2, others=name)) for name in ("cartel", "retaliator"))
    assert stored.difference(first, first) is None
    assert stored.difference(first, second) == 'other settings: others is ["cartel"], not ["retaliator"]'


def test_an_entrant_is_compared_with_the_best_rule_of_its_population():
    rewards = dict.fromkeys(entries.PROVIDER_RULES, 10) | {"local_only": 5, "always_on": 30, "mine": 20}
    played = {name: [{"welfare": [reward - 4, reward + 4]}] for name, reward in rewards.items()}
    table = reports.populations({"cartel": TaskResult(Task("?", [], 2, others="cartel"), played)})
    assert "5 | 30 `always_on` | 20 (-10 [-10, -10])" in table


def test_a_leaderboard_compares_with_the_best_tuned_rule():
    rewards = {"tuned_autoscaler": 10, "pricing_autoscaler": 30, "mine": 20}
    played = {name: [{"welfare": [reward - 4, reward + 4], "attainment": [1], "gpu_cost": [1]}] for name, reward in rewards.items()}
    table = reports.plain_leaderboard({"default": TaskResult(Task("?", [], 2), played)})
    assert "minus `pricing_autoscaler`" in table and "-10 [-10, -10]" in table


def test_a_constant_that_beats_the_rules_is_the_baseline():
    rewards = dict.fromkeys(entries.PROVIDER_RULES, 10) | {"local_only": 5, "constant:4-1-4-4": 30, "mine": 20}
    played = {name: [{"welfare": [reward - 4, reward + 4]}] for name, reward in rewards.items()}
    task = Task("?", [], 2, others="cartel", best_constant="constant:4-1-4-4")
    assert "30 `4-1-4-4` | 20 (-10 [-10, -10])" in reports.populations({"cartel": TaskResult(task, played)})


def test_best_periods_match_an_exhaustive_search():
    gains = np.random.default_rng(0).normal(size=(30, 7))
    paths = np.array(list(product([False, True], repeat=7)))
    values = gains @ paths.T - 0.8 * np.diff(paths).sum(axis=1)
    assert np.array_equal(hindsight.best_periods(gains, np.full(30, 0.8)), paths[values.argmax(axis=1)])


@pytest.mark.long
def test_hindsight_earns_what_its_search_found_and_is_the_top_of_the_scale():
    small = ["env.providers.0.count=3", "env.min_providers=3", "env.decision_interval_s=120"]
    simulation = Task("?", ["env=waves", "market=open", "env.wave.level=[0.1,0.1]", *small], 2).simulation
    searched = hindsight.search(make_batch(simulation, load("hindsight"), 0, range(2), record=False)).welfare.sum(axis=1)
    evaluation = merge([score(simulation, load(name), 2, 0, record=True).evaluation for name in ("hindsight", "tuned_autoscaler")])
    assert evaluation.played["hindsight"].metrics["welfare"] == pytest.approx(searched)
    assert (searched > evaluation.played["tuned_autoscaler"].metrics["welfare"]).all()
    assert [evaluation.score(name).point for name in evaluation.played] == pytest.approx([1.0, 0.0])
