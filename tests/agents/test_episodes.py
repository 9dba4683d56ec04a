"""The figures of played episodes are what their names say."""

from dataclasses import replace

import pytest
from rich.console import Console

from benchmarks.study import simulation_of
from wwwserve.agents.evaluation import episodes
from wwwserve.agents.evaluation.results import ResultsTable
from wwwserve.agents.evaluation.scoring import Scores, score
from wwwserve.agents.policies.policy import load, mix_policies
from wwwserve.envs.config_files import Simulation, scenario, terms
from wwwserve.limits import FrontDoor

MOSTLY_IDLE = replace(scenario("tiny"), horizon_s=7200.0, max_idle_s=1e6, decision_interval_s=20.0)


@pytest.mark.parametrize("door", [None, FrontDoor()])
@pytest.mark.long
def test_always_on_keeps_idle_engines_under_a_target(door):
    fleet = Simulation(env=replace(MOSTLY_IDLE, front_door=door), market=terms("elastic"))
    evaluation = score(fleet if door else simulation_of(MOSTLY_IDLE, {}), load("always_on"), 2, 0, record=True).evaluation
    assert evaluation.played["always_on"].metrics["gpu_cost"] == pytest.approx(1.0)


@pytest.mark.long
def test_always_on_keeps_only_its_own_engine_among_others():
    policy = mix_policies(load("pricing_rule"), {0: load("always_on")}, MOSTLY_IDLE.population)
    batch = episodes.make_batch(simulation_of(MOSTLY_IDLE, {}), policy, 0, range(2), record=False)
    trajectory = episodes.play_episodes(batch, policy)
    assert Scores.of(batch, trajectory).first(1).gpu_cost == pytest.approx(1.0)
    assert Scores.of(batch, trajectory).pooled().gpu_cost < 0.8


def test_latencies_beyond_a_day_are_thinned_only_for_memory_and_with_a_warning(monkeypatch, caplog):
    simulation = Simulation(env=replace(MOSTLY_IDLE, horizon_s=90_000.0, decision_interval_s=1000.0), market=terms("open"))
    [whole] = score(simulation, load("always_on"), 1, 0, record=True).evaluation.played.values()
    assert len(whole.latencies_s[0]) == whole.metrics["requests"][0]
    monkeypatch.setattr(episodes, "_LATENCY_BYTES", 10**15)
    [thinned] = score(simulation, load("always_on"), 1, 0, record=True).evaluation.played.values()
    assert thinned.latencies_s[0].tolist() == whole.latencies_s[0][::2].tolist()
    assert "keeps 1 request in 2" in caplog.text


@pytest.mark.parametrize("market", ["open", "quotes"])
@pytest.mark.long
def test_tables_show_the_mean_welfare_beside_the_interquartile_mean(market, capsys):
    evaluation = score(Simulation(env=scenario("tiny"), market=terms(market)), load("specialist"), 4, 0, record=True).evaluation
    evaluation.played["specialist"].metrics["welfare"][:] = 777, 777, 777, 4777
    Console(width=80).print(ResultsTable(evaluation))
    table = capsys.readouterr().out
    assert " 777" in table and " 1,777" in table
