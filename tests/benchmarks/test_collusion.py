"""The measures of collusion give the known answers of three rules."""

import numpy as np
import pytest

from benchmarks.collusion import __main__ as study
from benchmarks.collusion.measures import PUNISHMENT_STEPS, RESPONSE_STEPS, Game
from wwwserve.agents.training.run_config import RunConfig
from wwwserve.conf.compose import configure


@pytest.mark.e2e
def test_only_the_trigger_rule_punishes_and_only_the_unguarded_cartel_can_be_exploited():
    game = Game(configure(RunConfig, [*study.TRAINING, "env.providers.0.count=2"]), 4)
    competitive, monopoly, trigger = study.measure_rules(game).values()
    assert np.mean(trigger["profit"]) == np.mean(monopoly["profit"]) > np.mean(competitive["profit"])
    assert not any(competitive["response"] + monopoly["response"])
    assert np.array(RESPONSE_STEPS)[np.array(trigger["response"]) < 0].tolist() == list(range(1, PUNISHMENT_STEPS + 1))
    assert np.mean(monopoly["gain"]) > np.mean(competitive["gain"]) == 0 >= np.mean(trigger["gain"])


@pytest.mark.slow
def test_a_rerun_trains_nothing(tmp_path, monkeypatch):
    arguments = ["--sellers", "2", "--seeds", "2", "--decisions", "1024", "--episodes", "4", "--output", str(tmp_path)]
    assert study.main(arguments) == 0
    monkeypatch.delattr(study, "train_stages")
    assert study.main(arguments) == 0
    assert (tmp_path / "collusion.png").is_file()
