"""The comparison of streamed and whole episodes with the simulator."""

import json
import sys

import pytest

from benchmarks import clients


def episode(seed, horizon_s=2400, clients="none", *, streams):
    lost = 0.01 * (seed % 3 + 1) if streams else 0.0
    return {
        "simulator": {"slo_attainment": 0.98, "gpu_cost": 0.8},
        "nodes": {"slo_attainment": 0.98 - lost, "gpu_cost": 0.8 if streams else 0.85},
    }


@pytest.fixture
def run(monkeypatch, tmp_path):
    """Run the command with cheap episodes; return those that it has played."""

    def run(*args):
        played = []

        def play(**case):
            played.append((case["seed"] - clients.FIRST_PAIRED_SEED, case["streams"]))
            return episode(**case)

        monkeypatch.setattr(clients, "play", play)
        monkeypatch.setattr(sys, "argv", ["clients", *args])
        clients.main()
        return sorted(played)

    monkeypatch.setattr(clients, "FOLDER", tmp_path)
    monkeypatch.setattr(clients, "code_fingerprint", lambda: "code")
    monkeypatch.setattr("benchmarks.study.fingerprint", lambda case, *_, sources: f"{case['horizon_s']}-{case['streams']}")
    return run


def test_a_second_run_plays_only_the_missing_episodes(run, tmp_path):
    assert run("--compare-streams", "1") == [(0, False), (0, True)]
    assert run("--compare-streams", "2", "--jobs", "2", "--json", str(tmp_path / "all.json")) == [(1, False), (1, True)]
    assert len(json.loads((tmp_path / "all.json").read_text())["episodes"]) == 4


def test_the_table_pairs_modes_by_seed_and_has_student_intervals():
    cases = [{"seed": seed, "horizon_s": 2400, "clients": "none", "streams": on} for on in (False, True) for seed in range(3)]
    text = clients.streams_table({"episodes": [case | episode(**case) for case in cases]})
    rows = [[cell.strip() for cell in line.split("|")[1:-1]] for line in text.splitlines() if line.startswith("|")]
    assert rows[3] == ["1", "98.0%", "-2.0", "+0.0", "80.0%", "+0.0", "+5.0"]
    assert rows[-1][2] == "-2.0 [-4.5, +0.5]"  # 4.30 standard errors of 0.577


@pytest.mark.parametrize("args", [["--jobs", "0"], ["--compare-streams", "0"], ["--compare-streams", "--clients", "none", "limit"]])
def test_bad_arguments_are_refused(run, capsys, args):
    with pytest.raises(SystemExit):
        run(*args)
    assert "must" in capsys.readouterr().err
