"""The study of both games: its searches, its measures, and the claims of benchmarks/games/README.md."""

import numpy as np
import pytest

from benchmarks.games import heads, report
from benchmarks.games.policies import MARKETS, run_config
from benchmarks.games.search import SEARCH_SEED, TEST_SEED, best_of
from benchmarks.published import kept
from wwwserve import Simulation, scenario, terms
from wwwserve.agents.evaluation import episodes
from wwwserve.agents.evaluation.statistics import crossed, mean


@pytest.mark.parametrize("game", MARKETS)
def test_training_starts_from_random_weights(game):
    run = run_config(game)
    assert run.agents.warm_start is None
    assert not run.agents.imitation.applies_in(run.market)


def test_search_drops_candidates_and_adds_up_new_episodes():
    scores = {"dropped": [0], "early": [5, 0], "late": [1, 5], "steady": [4, 4]}
    assert best_of(scores, lambda name, episodes: sum(scores[name][index] for index in episodes), [(1, 3), (1, 1)]) == "steady"


def test_held_level_is_chosen_on_other_episodes_than_it_is_scored_on(monkeypatch):
    def welfare(_simulation, _policy, suffix, seed, episodes):
        best = {SEARCH_SEED: ":x-3-x-x", TEST_SEED: ":x-1-x-x"}[seed]
        return np.full(len(episodes), 9.0 if suffix == best else 2.0)

    monkeypatch.setitem(heads.SCOPES, "all", welfare)
    held = heads.hold(Simulation(env=scenario("tiny"), market=terms("open")), ["policy"], "all", "forward")
    assert (held["level"], np.mean(held["scores"])) == (3, 2.0)


@pytest.mark.long
def test_deviators_are_every_third_provider_that_is_present(monkeypatch):
    play_episodes = episodes.play_episodes
    steps, rewards = [], []

    def record(market, policy, *_, on_install):
        trajectory = play_episodes(market, policy, on_actions=lambda actions: steps.append(actions[0].copy()))
        rewards.extend(trajectory.unshaped_rewards[0, : market.present()[0]])
        return trajectory

    monkeypatch.setattr("wwwserve.agents.evaluation.scoring.play_episodes", record)
    [reward] = heads.deviator_reward(run_config("dispatch"), "ppo_wwwserve", ":0-x-x", TEST_SEED, range(1))
    ever_accepts = np.any(steps, axis=0)[: len(rewards), 0]
    assert ever_accepts.tolist() == [provider % 3 > 0 for provider in range(len(rewards))]
    assert reward == pytest.approx(np.mean(rewards[::3]))


def test_table_of_heads_shows_paired_changes():
    held = {"none": [[10, 50], [20, 90]], "forward": {"level": 2, "scores": [[7, 47], [15, 85]]}}
    row = report.heads_tables({"heads": {"open": dict.fromkeys(heads.SCOPES, held)}}).splitlines()[3]
    assert [cell.strip() for cell in row.split("|")[1:-1]] == ["forward", "2 (0.7)", "38", "-4 [-17, +9]", "-3 / -5"]


@pytest.mark.parametrize(
    ("game", "scope", "matter"),
    [
        ("dispatch", "all", {"accept", "forward"}),
        ("dispatch", "deviators", {"accept", "forward"}),
        ("open", "all", {"commit"}),
        ("open", "deviators", {"commit", "price"}),
    ],
)
def test_stored_results_show_which_heads_matter(game, scope, matter):
    held = kept("simulator/games")["heads"][game][scope]
    learned = np.array(held.pop("none"))
    assert {head for head, result in held.items() if crossed(result["scores"] - learned, mean).high < 0} == matter
