"""The paper's scenarios have the fitted lengths, and its rules are compared with their tuned settings."""

import pytest

from benchmarks import tuned_paper
from benchmarks.baselines.report import open_scores
from benchmarks.paper import latencies, report
from benchmarks.published import SETTINGS, TUNED, kept, settings_of
from wwwserve import ConfigError, Simulation, load, scenario, terms
from wwwserve.agents.evaluation.metrics import FIRST_SEED
from wwwserve.agents.evaluation.results import merge
from wwwserve.agents.evaluation.scoring import score
from wwwserve.conf import FOLDER
from wwwserve.errors import warn_once

LATENCIES, TUNING = kept("simulator/paper-latencies"), kept("simulator/paper-tuned")
WORKLOAD = "env.workloads.reasoning"


@pytest.mark.parametrize("name", sorted(path.stem for path in FOLDER.glob("env/paper/[!_]*.yaml")))
def test_scenario_has_the_fitted_lengths_and_no_warning(name, caplog):
    warn_once.cache_clear()
    env = Simulation(env=scenario(name), market=terms("quotes")).env
    assert LATENCIES["fit"].items() <= vars(env.workloads["reasoning"].lengths).items()
    assert not caplog.text


def test_other_lengths_are_not_truncated_unasked():
    with pytest.raises(ConfigError, match="outputs are truncated"):
        latencies.simulation_of("setting-1", f"{WORKLOAD}.lengths.output_median=5000")


@pytest.mark.long
@pytest.mark.parametrize("setting", SETTINGS[:2])
def test_published_latencies_are_current_and_within_the_stated_error(setting):
    for policy, result in latencies.predict(setting, 32).items():
        published = LATENCIES["settings"][setting][policy]
        assert result["latency_s"][0] == pytest.approx(published["latency_s"][0], rel=0.04)
        assert abs(report.relative_error(published)) < 0.14


def test_benchmark_task_trains_on_the_lengths_that_it_scores():
    task = settings_of("learners").chosen_tasks["paper-2"]
    assert set(task.set) <= set(task.train)


@pytest.mark.long
@pytest.mark.parametrize("setting", SETTINGS[:2])
def test_shipped_policy_is_no_worse_than_a_load_balancer_with_shorter_answers(setting):
    simulation = latencies.simulation_of(setting, f"{WORKLOAD}.lengths=reasoning")
    policies = "ppo_general", "least_requests"
    evaluation = merge([score(simulation, load(name), 24, FIRST_SEED, record=True).evaluation for name in policies])
    assert evaluation.difference(*policies, "slo_attainment").low >= -0.005
    for metric in ("latency_s_mean", "latency_s_p95"):
        ours, balancer = (evaluation.estimate(name, metric).point for name in policies)
        assert ours <= 1.1 * balancer


def test_search_repeats_until_no_setting_improves(monkeypatch):
    def welfare_in(simulation, _episodes):
        market = simulation.market
        return lambda _policy: -abs(market.paper_usage_target - market.paper_queue) - 2 * abs(market.paper_queue - 0.5)

    monkeypatch.setattr(tuned_paper, "welfare_in", welfare_in)
    best = tuned_paper.tune(latencies.simulation_of("setting-1"))
    assert best == {"paper_usage_target": 0.5, "paper_offload": 0.8, "paper_accept": 0.8, "paper_queue": 0.5}


@pytest.mark.parametrize("name", [*SETTINGS, "join", "leave"])
def test_benchmark_plays_the_tuned_settings(name):
    overrides = [f"market.{key}={value:g}" for key, value in TUNING["settings"][name].items()]
    assert latencies.experiment(name).entrants[TUNED].set == overrides
    assert kept(f"paper/{name}")["entrants"][TUNED]["set"][1:] == overrides


def test_tuned_rules_play_the_episodes_of_the_leaderboard():
    assert TUNING["default"]["paper"]["welfare"] == open_scores()["paper"]["welfare"][0].round().tolist()
