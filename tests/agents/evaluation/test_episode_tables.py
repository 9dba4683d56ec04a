"""The CSV files of evaluated episodes."""

import numpy as np
import pytest

from wwwserve import ConfigError, LoadedPolicy, load
from wwwserve.agents.evaluation.episode_tables import Table, TableRecorder, record_tables, write_tables
from wwwserve.agents.evaluation.episodes import Settings, configure_for_policies
from wwwserve.agents.evaluation.scoring import score
from wwwserve.agents.policies.policy import UniformPolicy


@pytest.mark.long
def test_the_tables_add_up_to_the_evaluation(tmp_path):
    settings = configure_for_policies(Settings, ["env=buyers", "env.providers.0.count=2"], "evaluate")
    policy = load("random")
    totals = score(settings, policy, 3, 7, record=True).evaluation.played["random"].providers
    write_tables(record_tables(settings, [policy], 2, 7, tmp_path), tmp_path)
    steps, requests = (np.genfromtxt(tmp_path / name, None, delimiter=",", names=True) for name in ("steps.csv", "requests.csv"))
    assert len(steps) == 2 * 2 * settings.env.steps
    for name in ("reward", "sales", "revenue"):
        assert np.bincount(2 * steps["episode"] + steps["provider"], steps[name]) == pytest.approx(totals[name][:2].ravel())
    sold = requests[requests["status"] != "left"]
    assert np.bincount(2 * sold["episode"] + sold["seller"], sold["price"]) == pytest.approx(totals["revenue"][:2].ravel())


class UnseededPrices:
    observation_version = 5

    def reset(self, decision_interval_s):
        pass

    def act(self, observation, mask):
        return UniformPolicy(np.random.default_rng().integers(2**31)).act(observation, mask)


def test_tables_are_of_the_scored_episodes_even_if_a_policy_cannot_repeat_them(tmp_path):
    settings = configure_for_policies(Settings, ["env=tiny", "market=open", "env.reward.team_share=0.5"], "evaluate")
    recorder, policy = TableRecorder(1, tmp_path), LoadedPolicy("own", "policy", "market", UnseededPrices())
    metrics = score(settings, policy, 2, 7, record=True, on_batch=recorder.begin).evaluation.played["own"].metrics
    steps, requests = (np.rec.fromrecords(list(table.rows()), names=list(table)) for table in recorder.tables.values())
    assert steps["welfare"].sum() == pytest.approx(metrics["welfare"][0])
    assert requests["attained"][requests["due"] == 1].mean() == metrics["slo_attainment"][0]


@pytest.mark.long
def test_tables_hold_only_evaluated_episodes():
    with pytest.raises(ConfigError, match="table_episodes must be <= seeds = 2"):
        configure_for_policies(Settings, ["seeds=2", "table_episodes=3"], "evaluate")


def test_new_columns_of_requests_come_last(tmp_path):
    settings = configure_for_policies(Settings, ["env=tiny", "market=wwwserve"], "evaluate")
    columns = list(record_tables(settings, [load("paper")], 1, 0, tmp_path)["requests"])
    assert columns[21:28] == ["value", "attained", "due", "turned_away", "max_tokens", "application", "limits"]


def test_a_column_that_a_policy_lacks_is_nan_in_its_rows(tmp_path):
    table = Table(tmp_path)
    table.add({"episode": np.array([0])}, "a")
    table.add({"episode": np.array([1]), "markup": np.array([2.0])}, "b")
    write_tables({"steps": table}, tmp_path)
    assert (tmp_path / "steps.csv").read_text() == "episode,markup,limits\n0,nan,a\n1,2.0,b\n"
