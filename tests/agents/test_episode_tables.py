"""The CSV files of evaluated episodes."""

import numpy as np
import pytest

from wwwserve import ConfigError, load
from wwwserve.agents.evaluation.episode_tables import record_tables, write_tables
from wwwserve.agents.evaluation.episodes import Settings, configure_for_policies, run_seeds


def test_the_tables_add_up_to_the_evaluation(tmp_path):
    settings = configure_for_policies(Settings, ["env=buyers", "env.providers.0.count=2"], "evaluate")
    policy = load("random")
    totals = run_seeds(settings, policy, 3, 7).played["random"].providers
    write_tables(record_tables(settings, [policy], 2, 7), tmp_path)
    steps, requests = (np.genfromtxt(tmp_path / name, None, delimiter=",", names=True) for name in ("steps.csv", "requests.csv"))
    assert len(steps) == 2 * 2 * settings.env.steps
    for name in ("reward", "sales", "revenue"):
        assert np.bincount(2 * steps["episode"] + steps["provider"], steps[name]) == pytest.approx(totals[name][:2].ravel())
    sold = requests[requests["status"] != "left"]
    assert np.bincount(2 * sold["episode"] + sold["seller"], sold["price"]) == pytest.approx(totals["revenue"][:2].ravel())


def test_tables_hold_only_evaluated_episodes():
    with pytest.raises(ConfigError, match="table_episodes must be <= seeds = 2"):
        configure_for_policies(Settings, ["seeds=2", "table_episodes=3"], "evaluate")
