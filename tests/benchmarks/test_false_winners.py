"""A 95% interval separates equal policies about once in 20 comparisons, however few the episodes."""

import pytest

from benchmarks.false_winners import SEEDS, VERDICTS, false_winner_rate, report_names_winner


@pytest.mark.parametrize("seeds", [SEEDS[0], *(pytest.param(seeds, marks=pytest.mark.slow) for seeds in SEEDS[1:])])
def test_a_report_rarely_names_a_winner_among_equals(seeds):
    assert 0.03 <= false_winner_rate(report_names_winner, seeds, trials=1000) <= 0.07


def test_a_report_of_one_episode_names_no_winner():
    assert false_winner_rate(report_names_winner, 1, trials=10) == 0


@pytest.mark.long
@pytest.mark.parametrize("name", list(VERDICTS))
def test_no_statistic_of_three_episodes_separates_equals_too_often(name):
    assert false_winner_rate(VERDICTS[name], 3, trials=1000) <= 0.07
