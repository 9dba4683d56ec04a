"""A sweep ends with one row for each variant, and its runs keep their own outputs."""

import json
import os
import re
from types import SimpleNamespace

import numpy as np
import pytest

from wwwserve.agents.evaluation.sweep import report_sweep
from wwwserve.agents.training import cli


def write_run(folder, welfare, seed=0, *, reward=None, shaped=0.0, **agents):
    episodes = (welfare + 100.0 * np.arange(8)).tolist()
    metrics = {"attainment": [0.9] * 8, "unshaped_welfare": episodes, "welfare": [one + shaped for one in episodes]}
    policy = {"dispatch": "market", "agent_steps": 1000, "learned_quote": False, "per_seed": metrics | {"price": [None] * 8}}
    config = {"seed": seed, "env": {"name": "tiny", "reward": reward or {}}, "agents": {"name": "ppo", **agents}}
    run = folder / f"{len([*folder.glob('*_run')])}_run"
    run.mkdir()
    (run / "evaluation.json").write_text(json.dumps({"scenario": "tiny", "policies": {"ppo_tiny": policy}, "config": config}))


def rows_of(folder, capsys):
    report_sweep(folder)
    lines = capsys.readouterr().out.splitlines()
    return [[part.strip() for part in line.split("│")[1:-1]] for line in lines if line.startswith("│")]


def test_the_difference_is_paired_by_episode_and_includes_the_spread_between_trainings(tmp_path, capsys):
    for seed in range(3):
        write_run(tmp_path, 1000, seed, hidden=[8, 8])
        write_run(tmp_path, 1000 + 20 * seed, seed, hidden=[64, 64])
    first, second = rows_of(tmp_path, capsys)
    assert first[:3] == ["agents.hidden=[8,8]", "3", "90.0%"]
    assert second[-2:] == ["+20 [-30, +70]", "1,350 / 1,370 / 1,390"]

    algorithms = json.loads((tmp_path / "marl_eval.json").read_text())["wwwserve"]["tiny"]
    assert list(algorithms) == ["agents.hidden=[8;8]", "agents.hidden=[64;64]"]
    runs = algorithms["agents.hidden=[64;64]"].values()
    assert [np.mean(run["absolute_metrics"]["welfare"]) for run in runs] == [1350, 1370, 1390]
    assert not any("price" in run["absolute_metrics"] for run in runs)


def test_runs_that_all_end_served_as_trained_are_compared_in_that_way(tmp_path, capsys):
    for seed in range(2):
        write_run(tmp_path, 1000, seed)
    for file in tmp_path.glob("*/evaluation.json"):
        assert rows_of(tmp_path, capsys)[0][-1] == "1,350 / 1,350"
        rival = {"per_seed": {"welfare": [500] * 4, "owner_gain": [7] * 4}}
        file.write_text(json.dumps(json.loads(file.read_text()) | {"rival": rival}))
    assert rows_of(tmp_path, capsys)[0][-2:] == ["500 / 500", "+7 [+7, +7]"]
    runs = json.loads((tmp_path / "marl_eval.json").read_text())["wwwserve"]["tiny served as trained"]["ppo_tiny"]
    assert runs["run_1"]["absolute_metrics"] == rival["per_seed"]
    file.write_text(json.dumps(json.loads(file.read_text()) | {"rival": rival | {"played_under": "under today's rules"}}))
    assert rows_of(tmp_path, capsys)[0][-1] == "1,350 / 1,350", "runs of 0.18.0 have met another rival"


def test_the_file_has_equally_many_points_of_each_learning_curve(tmp_path):
    for seed, points in enumerate(["10,1\n20,\n30,2\n", "10,1\n20,9\n20,3\n40,4\n"]):
        write_run(tmp_path, 1000, seed)
        (tmp_path / f"{seed}_run/metrics.csv").write_text(f"agent_steps,curve/welfare\n{points}")
    report_sweep(tmp_path)
    runs = json.loads((tmp_path / "marl_eval.json").read_text())["wwwserve_learning"]["tiny learning curve"]["ppo_tiny"]
    first, last = {"step_count": 10, "welfare": [1]}, {"step_count": 40, "welfare": [4]}
    assert runs["run_1"] == {"step_0": first, "step_1": last, "absolute_metrics": {"welfare": [4]}}


def test_welfare_is_plain_and_has_no_difference_under_other_weights(tmp_path, capsys):
    write_run(tmp_path, 1000, reward={"gpu_cost": 400, "function": None})
    write_run(tmp_path, 1000, reward={"gpu_cost": 400, "function": "mine:reward"}, shaped=77.0)
    write_run(tmp_path, 2000, reward={"gpu_cost": 50, "function": None})
    assert [row[-2:] for row in rows_of(tmp_path, capsys)] == [["", "1,350"], ["+0 [+0, +0]", "1,350"], ["not comparable", "2,350"]]


def test_a_repeated_seed_counts_once_with_its_latest_result(tmp_path, capsys):
    for number, (welfare, seed) in enumerate([(1000, 0), (2000, 1), (3000, 1)]):
        write_run(tmp_path, welfare, seed)
        os.utime(tmp_path / f"{number}_run/evaluation.json", (number, number))
    (row,) = rows_of(tmp_path, capsys)
    assert (row[1], row[-1]) == ("2", "1,350 / 3,350")


def test_a_run_of_a_former_release_joins_its_variant_and_shows_its_attainment(tmp_path, capsys):
    write_run(tmp_path, 1000, 0)
    write_run(tmp_path, 1000, 1, whiten=False, peer_weight=0)
    for file, names in zip(sorted(tmp_path.glob("*/evaluation.json")), ("", '"attainment": [1, 1], '), strict=True):
        file.write_text(file.read_text().replace('"attainment"', f'{names}"slo_attainment"'))
    assert [row[:3] for row in rows_of(tmp_path, capsys)] == [["ppo_tiny", "2", "90.0%"]]


@pytest.mark.e2e
def test_every_failure_is_reported_until_its_run_succeeds(tmp_path, monkeypatch, capsys):
    def fail(run, *_):
        if run.seed in failing:
            raise RuntimeError(f"reason {run.seed}")
        return SimpleNamespace(score=0.0)

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("wwwserve.agents.training.stages.learn_export_evaluate", fail)
    for failing in [0, 1], [1]:
        with pytest.raises((RuntimeError, SystemExit)):
            cli.main("-m env=tiny agents=local_only tracking=none seed=0,1,1 resume=auto hydra.sweep.dir=sweep".split())
        assert re.findall(r"(?m)^failed: .*reason (\d)", capsys.readouterr().err) == list(map(str, failing))
        assert len(list(tmp_path.glob("sweep/*/error.txt"))) == len(failing)


@pytest.mark.e2e
@pytest.mark.usefixtures("quick_training")
def test_each_run_of_a_sweep_has_its_own_output(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    small = "env=tiny", "agents.steps=100", "agents.networks=2", "eval_seeds=2", "tracking=none"
    cli.main(["-m", "seed=0,1", *small, "output=kept"])
    assert sorted(path.as_posix() for path in tmp_path.glob("kept/*/*/card.yaml")) == [
        f"{tmp_path}/kept/seed_{seed}/ppo_tiny/card.yaml" for seed in (0, 1)
    ]
    assert "│ ppo_tiny │    2 │" in capsys.readouterr().out
