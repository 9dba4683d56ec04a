"""The benchmark commands that earlier releases documented still run."""

import json
import runpy
import sys

import numpy as np
import pytest

from benchmarks import behaviour, capacity, settlements
from benchmarks.gateway import servers
from benchmarks.measure import child


def test_settlements_are_measured_in_every_way(tmp_path):
    rates = settlements.measure(tmp_path, 20, 1)
    assert list(rates) == ["grouped", "one by one", "in memory", "signatures alone"]
    assert all(one.wall > 0 for [one] in rates.values())


def test_serving_runs_the_benchmark_of_the_simulator_with_a_notice(monkeypatch, capsys):
    monkeypatch.setattr("benchmarks.simulator.main", lambda: print("the successor"))
    runpy.run_module("benchmarks.serving", run_name="__main__")
    printed = capsys.readouterr()
    assert printed.out == "the successor\n" and "deprecated" in printed.err


def test_the_load_served_is_where_attainment_first_falls_below_the_target():
    assert capacity.load_served([1.0, 2.0, 3.0], np.array([1.0, 0.9, 0.96])) == pytest.approx(1.5)
    assert capacity.load_served([1.0, 2.0], np.array([0.9, 0.8])) == 0.0


@pytest.mark.slow
def test_attainment_falls_with_the_load(monkeypatch):
    monkeypatch.setattr(capacity, "EPISODES", 2)
    low, high = (np.mean(capacity.attainment("wwwserve", None, "specialist", factor)) for factor in (0.15, 1.5))
    assert low > capacity.TARGET > high


@pytest.mark.slow
def test_the_behaviour_of_both_policies_is_written(tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "argv", ["behaviour"])
    monkeypatch.setattr(behaviour, "ROOT", tmp_path)
    monkeypatch.setattr(behaviour, "KEPT", tmp_path / "behaviour.json")
    behaviour.main()
    policies = json.loads(behaviour.KEPT.read_text())["policies"]
    assert tuple(policies) == behaviour.POLICIES and all(one["decisions"] > 1000 for one in policies.values())


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "key"), [("policy", "trained_us"), ("settlements", "settlements_s"), ("training", "agent_steps_per_s")]
)
def test_a_quick_run_writes_its_figures(tmp_path, name, key):
    child([sys.executable, "-m", f"benchmarks.{name}", "--quick", "--json", str(tmp_path / "line.json")])
    assert json.loads((tmp_path / "line.json").read_text())[key]


@pytest.mark.slow
@pytest.mark.linux
def test_the_load_generator_measures_the_bare_proxy():
    with servers.engine() as url, servers.server("plain", url) as proxy:
        command = [sys.executable, "-m", "benchmarks.gateway.load_generator", proxy.url, "--connections=2", f"--pid={proxy.pid}"]
        for load in ("--seconds=0.1", "--waves=1"):
            assert json.loads(child([*command, load]).out)["cpu_us"] > 0
