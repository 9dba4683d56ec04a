"""The benchmark of the batched environment measures the market that it names."""

import dataclasses

import numpy as np
import pytest

from benchmarks import simulator
from wwwserve.envs import config_files


def test_the_measured_scenario_is_the_default_one_with_eight_providers() -> None:
    measured, every_tick = simulator.default(every_tick=False), simulator.default(every_tick=True)
    shipped = config_files.scenario("waves")
    assert dataclasses.replace(every_tick, decision_interval_s=shipped.decision_interval_s) == measured
    assert dataclasses.replace(measured, providers=shipped.providers, min_providers=shipped.min_providers) == shipped
    assert every_tick.decision_interval_s == shipped.tick_s and every_tick.population == 8


def test_the_crowd_is_the_same_market_with_more_providers() -> None:
    small = simulator.default(every_tick=True)
    large = simulator.crowd(small)
    assert large.population == simulator.CROWD == 64


def test_play_takes_the_levels_that_the_masks_allow_and_counts_agent_steps() -> None:
    batch = simulator.batch_of(config_files.scenario("tiny"), 3)
    before = batch.save()["net"]["step"]
    rate = simulator.play(batch, simulator.BEHAVIOURS["busy"], 4 * batch.networks * batch.providers)
    assert rate.wall > 0.0 and rate.cpu > 0.0
    assert (batch.save()["net"]["step"] - before == 4).all()
    online = batch.save()["node"]["online"] == 1
    assert batch.save()["node"]["hosts"][online].any()


@pytest.mark.parametrize("view", [simulator.market_view, simulator.turn_view])
def test_views_are_stepped_past_the_end_of_an_episode(view: object, monkeypatch: pytest.MonkeyPatch) -> None:
    tiny = config_files.scenario("tiny")
    monkeypatch.setattr(simulator, "default", lambda *, every_tick: tiny)
    rate = view(tiny.steps + 3)
    assert np.isfinite(rate.wall) and rate.wall > 0.0


def test_a_peer_is_stepped_past_the_end_of_an_episode() -> None:
    pytest.importorskip("mpe2")
    assert simulator.spread_view(3)(1_005).wall > 0.0
