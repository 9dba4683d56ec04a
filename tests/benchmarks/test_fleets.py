"""The comparison on fleets: a folder of scenarios in, tables and JSON out."""

import json

import pytest
import yaml

from benchmarks.fleets import __main__ as fleets
from benchmarks.fleets import report


@pytest.mark.long
def test_a_folder_of_scenarios_is_played_and_written(tmp_path, capsys):
    scenario = yaml.safe_load((fleets.SCENARIOS / "09-reasoning-4-container.yaml").read_text())
    (tmp_path / "mine.yaml").write_text(yaml.safe_dump(scenario))
    fleets.main(
        [str(tmp_path), "--policies", "target_rule,clairvoyant,fixed_fleet", "--seeds", "1", "--output", str(tmp_path / "out")]
    )
    played = json.loads((tmp_path / "out" / "fleets.json").read_text())["fleets"]["mine"]
    assert played["clairvoyant"]["gpu_cost"] < played["target_rule"]["gpu_cost"] < played["always_on"]["gpu_cost"] == 1.0
    assert max(played[name]["points_lost"] for name in ("clairvoyant", "fixed_fleet")) <= 0.5
    assert (tmp_path / "out" / "fleets.md").read_text() in capsys.readouterr().out


def test_an_empty_folder_is_refused(tmp_path, capsys):
    with pytest.raises(SystemExit):
        fleets.main([str(tmp_path)])
    assert f"{tmp_path}: holds no YAML file" in capsys.readouterr().err


def test_the_rule_is_interpolated_at_a_policys_attainment_and_never_extrapolated():
    points = {"target_rule": (0.2, 0.8), "target_rule:0.8": (1.0, 0.6), "between": (0.4, 0.7), "beyond": (1.5, 0.5)}
    fleet = {name: {"points_lost": lost, "gpu_cost": cost, "starts": 0.0} for name, (lost, cost) in points.items()}
    summary = report.summarise({"only": fleet})
    assert summary["between"]["rule_cost_at_same_attainment"] == pytest.approx(0.75)
    assert summary["beyond"]["rule_cost_at_same_attainment"] is None and summary["beyond"]["within_1_point"] == 0
