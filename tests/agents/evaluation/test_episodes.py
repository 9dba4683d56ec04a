"""The figures of played episodes are what their names say."""

import errno
import math
import weakref
from dataclasses import replace

import numpy as np
import pytest
from rich.console import Console

from benchmarks.study import simulation_of
from wwwserve.agents.evaluation import episodes, scoring
from wwwserve.agents.evaluation.results import ResultsTable
from wwwserve.agents.evaluation.scoring import Scores, score
from wwwserve.agents.policies.policy import load, mix_policies
from wwwserve.conf import ConfigError
from wwwserve.envs import memory
from wwwserve.envs.config_files import Simulation, scenario, terms
from wwwserve.envs.sim import tables
from wwwserve.limits import FrontDoor

TINY = Simulation(env=scenario("tiny"), market=terms("open"))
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


def test_a_large_evaluation_thins_only_what_its_pictures_show(monkeypatch):
    whole = score(TINY, "always_on", 2, 0, record=True).evaluation
    monkeypatch.setattr(episodes, "_PICTURED_VALUES", 200)
    thinned = score(TINY, "always_on", 2, 0, record=True).evaluation
    [all_values], [some] = whole.played.values(), thinned.played.values()
    assert len(all_values.latencies_s[0]) == all_values.metrics["requests"][0]
    assert some.latencies_s[0].tolist() == all_values.latencies_s[0][::2].tolist()
    assert thinned.times_s.tolist() == whole.times_s[::2].tolist() and (some.wealth == all_values.wealth[::2]).all()
    np.testing.assert_equal((some.metrics, some.providers), (all_values.metrics, all_values.providers))


def test_batches_change_no_draw_of_a_policy_nor_its_next_ones(monkeypatch):
    def rewards():
        trained, steps = load("ppo_provider", seed=3), []
        scores = [score(TINY, trained, 5, 0, own={1: "random"}, on_step=lambda: steps.append(1)), score(TINY, trained, 1, 0)]
        return [one.rewards.tolist() for one in scores], len(steps)

    whole = rewards()
    monkeypatch.setattr(scoring, "batch_size", lambda *_, **__: 2)
    assert rewards() == whole


def test_a_played_batch_is_freed_at_once():
    batches, policy = [], load("hpa")
    score(TINY, policy, 2, 0, record=True, on_batch=lambda batch, *_: batches.append(weakref.ref(batch)))
    assert batches[0]() is None


@pytest.mark.parametrize("free", [(math.inf, math.inf), (200e6, math.inf), (1e9, 1e9)])
def test_a_batch_of_waves_fits_its_budget_the_memory_and_the_address_space(monkeypatch, free):
    monkeypatch.setattr(memory, "free_bytes", lambda: free)
    waves = Simulation(env=scenario("waves"), market=terms("open"))
    size, market = episodes.batch_size(waves, load("always_on"), record=True), (waves.env, waves.market, waves.profiles, True)
    assert size > 1 and size * tables.network_bytes(*market) < min(1e9, free[0]) and size * tables.reserved_bytes(*market) < free[1]
    episodes.check_size(waves, "seeds", 512, 1)


@pytest.mark.parametrize(("free", "what"), [((1e6, math.inf), "memory"), ((3e8, 3e8), "address space")])
def test_an_episode_that_cannot_fit_is_refused_with_the_settings_to_change(monkeypatch, free, what):
    monkeypatch.setattr(memory, "free_bytes", lambda: free)
    with pytest.raises(ConfigError, match=f"one episode of env=waves needs .* GB of {what}.*env.horizon_s"):
        episodes.check_size(Simulation(env=scenario("waves"), market=terms("open")), "seeds", 2, 1)


@pytest.mark.parametrize("error", [MemoryError(), OSError(errno.ENOMEM, "Cannot allocate memory")])
def test_a_failed_allocation_names_its_setting(error):
    with pytest.raises(ConfigError, match="seeds=9 needs more memory"), memory.refusing("seeds", 9):
        raise error


@pytest.mark.parametrize("market", ["open", "quotes"])
@pytest.mark.long
def test_tables_show_the_mean_welfare_beside_the_interquartile_mean(market, capsys):
    evaluation = score(Simulation(env=scenario("tiny"), market=terms(market)), load("specialist"), 4, 0, record=True).evaluation
    evaluation.played["specialist"].metrics["welfare"][:] = 777, 777, 777, 4777
    Console(width=80).print(ResultsTable(evaluation))
    table = capsys.readouterr().out
    assert " 777" in table and " 1,777" in table
