"""The measures of collusion give the known answers of three rules."""

import numpy as np
import pytest

from benchmarks.collusion import __main__ as study
from benchmarks.collusion import q_learning
from benchmarks.collusion.measures import PUNISHMENT_STEPS, RESPONSE_STEPS, Game, as_sellers
from wwwserve.agents.training.config.run_config import RunConfig
from wwwserve.conf.compose import configure


@pytest.mark.e2e
def test_only_the_trigger_rule_punishes_and_only_the_unguarded_cartel_can_be_exploited():
    game = Game(configure(RunConfig, [*study.TRAINING, "env.providers.0.count=2"]), 4)
    competitive, monopoly, trigger = study.measure_rules(game).values()
    assert np.mean(trigger["profit"]) == np.mean(monopoly["profit"]) > np.mean(competitive["profit"])
    assert not any(competitive["response"] + monopoly["response"])
    assert np.array(RESPONSE_STEPS)[np.array(trigger["response"]) < 0].tolist() == list(range(1, PUNISHMENT_STEPS + 1))
    assert np.mean(monopoly["gain"]) > np.mean(competitive["gain"]) == 0 >= np.mean(trigger["gain"])
    assert monopoly["cut_gain"] > 0 > trigger["cut_gain"]


@pytest.mark.e2e
def test_myopic_q_learners_converge_to_the_dominant_price():
    dilemma = np.array([[1.0, 1.0], [3.0, 0.0], [0.0, 3.0], [2.0, 2.0]])
    prices, _, steps = q_learning.learn(dilemma, dilemma, 2, q_learning.VARIANTS["discount 0"], 0)
    assert not prices.any() and steps < q_learning.QSettings().max_steps


@pytest.mark.e2e
def test_tables_play_in_the_simulator_with_the_states_and_payoffs_of_their_training():
    game = Game(configure(RunConfig, [*study.TRAINING, "env.providers.0.count=2"]), 4)
    count = len(game.grid)
    keep_own_price = np.array(np.divmod(np.arange(count**2), count))
    played = game.play(as_sellers(q_learning.Greedy(game, keep_own_price, count + 3)), q_learning.SEARCH_SEED)
    assert (played.markups == np.take(game.markups, [game.grid[1], game.grid[3]])).all()
    assert played.rewards.mean(axis=(0, 1)) == pytest.approx(q_learning.measure_payoffs(game)["mean"][count + 3], abs=1e-4)


@pytest.mark.slow
def test_a_rerun_trains_nothing(tmp_path, monkeypatch):
    arguments = [
        "--sellers",
        "2",
        "--seeds",
        "2",
        "--runs",
        "2",
        "--decisions",
        "1024",
        "--episodes",
        "4",
        "--output",
        str(tmp_path),
    ]
    assert study.main(arguments) == 0
    monkeypatch.delattr(study, "train_stages")
    monkeypatch.delattr(q_learning, "learn")
    assert study.main(arguments) == 0
    assert (tmp_path / "collusion.png").is_file()
