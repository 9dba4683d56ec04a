"""Settings name shipped files by the paths that they had in earlier releases."""

from pathlib import Path

import numpy as np
import pytest

from wwwserve import RunConfig, configure, scenario, terms
from wwwserve.conf.moved_files import follow_move
from wwwserve.envs.demand import recorded, traces

ROOT = Path(__file__).parents[2]


@pytest.mark.parametrize("option", ["legacy/wwwserve", "conf/market/legacy/wwwserve.yaml"])
def test_a_moved_market_is_selected_by_its_former_place(monkeypatch, option):
    monkeypatch.chdir(ROOT)
    assert configure(RunConfig, ["env=tiny", f"market={option}", "tracking=none"]).market == terms("wwwserve")


def test_a_file_extends_a_market_by_its_former_name(tmp_path):
    (tmp_path / "mine.yaml").write_text("defaults: [legacy/wwwserve]", encoding="utf-8")
    assert terms(str(tmp_path / "mine.yaml")) == terms("wwwserve")


def test_a_moved_trace_has_the_same_requests():
    former = str(ROOT / "envs/wwwserve/traces/azure-conversation.csv")
    by_path, by_name = (np.concatenate(traces.played_rows(trace, 8, 60)) for trace in (former, "azure-conversation"))
    np.testing.assert_array_equal(by_path, by_name)


def test_a_former_path_is_relative_to_its_yaml_file(tmp_path):
    present = tmp_path / "site-packages/wwwserve/envs/demand/data/days/day.csv"
    present.parent.mkdir(parents=True)
    present.write_text("minute,requests\n0,3\n1,4", encoding="utf-8")
    file = tmp_path / "mine.yaml"
    file.write_text("defaults: [recorded]\nrecorded: {source: site-packages/wwwserve/envs/demand/day.csv}", encoding="utf-8")
    (day,) = recorded.days(scenario(str(file)).recorded.source, "all")
    assert day.counts.sum() == 7


def test_a_missing_file_elsewhere_is_not_replaced_by_a_shipped_one(tmp_path):
    path = tmp_path / "envs/wwwserve/demand/azure2024_conv.csv"
    assert follow_move(path) == path
