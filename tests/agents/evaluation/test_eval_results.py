"""Scores reach the terminal, JSON, marl-eval and a policy's card with the same numbers, and a missing value stays missing."""

import io
import json
from collections.abc import Callable
from pathlib import Path

import numpy as np
import pytest
import yaml
from rich.console import Console
from stand_ins import SmallMarket

from wwwserve.agents.evaluation.evaluate import evaluate, write_json
from wwwserve.agents.evaluation.metrics import AS_TRAINED_METRICS, BUYER_METRICS, METRICS, PROTOCOL_VERSION, RELATIVE
from wwwserve.agents.evaluation.results import SHOWN, Evaluation, ResultsTable, to_json
from wwwserve.agents.export.export import add_scores
from wwwserve.agents.policies.policy import load
from wwwserve.agents.policies.registry import CARD_FILE

NAMES = ("local_only", "paper", "paper_central", "central", "random")


@pytest.fixture(scope="module")
def evaluation() -> Evaluation:
    return evaluate(SmallMarket, [load(name) for name in NAMES], 5, 1_000_000)


@pytest.mark.long
def test_the_json_has_every_metric_of_every_policy_and_seed(evaluation: Evaluation) -> None:
    found = json.loads(json.dumps(to_json(evaluation), allow_nan=False))
    assert found["protocol"] == PROTOCOL_VERSION and found["seeds"] == 5 and list(found["policies"]) == list(NAMES)
    assert set(found["metrics"]) == set(METRICS)
    for policy in found["policies"].values():
        assert set(policy["summary"]) == set(METRICS)
        assert set(policy["per_seed"]) == set(METRICS) - {
            *RELATIVE,
            *BUYER_METRICS,
            *AS_TRAINED_METRICS,
            "price",
            "worst_provider_reward",
            "best_provider_reward",
        }
        assert all(len(values) == 5 for values in policy["per_seed"].values())
        assert len(policy["curve"]) == len(found["thresholds"]["values"])
        assert all(len(values) == 3 for values in policy["per_provider"].values())
    assert set(found["policies"]["random"]["difference"]) == {"paper", "local_only"}
    assert set(found["policies"]["paper"]["difference"]) == {"local_only"}


def test_a_missing_value_is_null_in_the_json(evaluation: Evaluation) -> None:
    alone = to_json(evaluation)["policies"]["local_only"]
    assert alone["summary"]["offers_declined_share"] is None
    assert alone["per_seed"]["offers_declined_share"] == [None] * 5


def test_the_curve_of_the_json_meets_the_attainment_at_the_slo(evaluation: Evaluation) -> None:
    found = to_json(evaluation)
    at_slo = int(np.argmin(np.abs(evaluation.thresholds - evaluation.slo)))
    for policy in found["policies"].values():
        assert policy["curve"][at_slo][0] == pytest.approx(policy["summary"]["slo_attainment"][0], abs=1e-5)


def test_marl_eval_gets_one_run_of_each_policy_with_the_metrics_that_all_have(evaluation: Evaluation, tmp_path) -> None:
    found = json.loads(write_json(evaluation, tmp_path)[1].read_text())
    assert list(found) == ["wwwserve"] and list(found["wwwserve"]) == ["small"]
    for name, runs in found["wwwserve"]["small"].items():
        [run] = runs.values()
        assert run["step_0"] == {"step_count": 0} | run["absolute_metrics"]
        assert run["step_0"]["slo_attainment"] == evaluation.played[name].metrics["slo_attainment"].tolist()
        assert "offers_declined_share" not in run["step_0"]


def test_the_table_fits_eighty_columns_and_breaks_no_name_or_number(evaluation: Evaluation) -> None:
    console = Console(width=80, record=True, file=io.StringIO())
    console.print(ResultsTable(evaluation))
    text = console.export_text()
    assert "…" not in text
    assert all(metric in text for metric in (*SHOWN, *NAMES)) and "score" not in text
    low, high = (f"{value:.3f}" for value in (evaluation.estimate("random", "slo_attainment") or (0, 0, 0))[1:])
    assert f"{low}..{high}" in text
    assert "random against paper, seed by seed" in text


def test_a_policys_card_takes_the_scores_of_an_evaluation(evaluation: Evaluation, write_folder: Callable[..., Path]) -> None:
    folder = write_folder()
    add_scores(folder, evaluation.card_scores())
    scores = yaml.safe_load((folder / CARD_FILE).read_text())["scores"]["small"]
    point = evaluation.estimate("paper", "slo_attainment")
    assert point is not None and scores["slo_attainment"]["paper"] == pytest.approx(point, rel=1e-5)
    assert scores["price_of_anarchy"]["local_only"] is None
    assert scores["price_of_anarchy"]["central"] == [1.0, 1.0, 1.0]


def test_the_flat_table_has_a_row_for_every_policy_and_metric(evaluation: Evaluation) -> None:
    columns, rows = evaluation.rows()
    assert columns == ["policy", "metric", "unit", "point", "low", "high"]
    assert [row[:2] for row in rows] == [[name, metric] for name in NAMES for metric in METRICS]
