"""Simulated providers whose reserve a network sizes."""

import pickle
import shutil

import numpy as np
import pytest

from benchmarks.reserve.cases import CASES, CONTENDERS, DAYS, RESERVE, Case, Contender, score
from benchmarks.study import TARGET, simulation_of
from wwwserve.agents.policies.policy import load
from wwwserve.conf import ConfigError
from wwwserve.envs.config_files import scenario
from wwwserve.reserve_model import CARD_FILE, SHIPPED, WEIGHTS_FILE, ReserveModel, linear_rule, load_reserve

MARKET = DAYS[12]
HOURS = {"env.horizon_s": 7200, "env.arrivals_until_s": 7200, "env.providers.0.demand.schedule": [[7200, 0.05, 0.08]]}


def write_reserve(folder, bias):
    folder.mkdir(exist_ok=True)
    for name, content in ReserveModel(linear_rule({"load": {"bias": bias}, "formula": {"bias": -5.0}})).files({}).items():
        (folder / name).write_bytes(content)
    return str(folder)


def scored(reserve, **settings):
    return score(MARKET, Case([], settings=HOURS | settings), Contender(reserve))


@pytest.mark.long
def test_the_shipped_reserve_costs_less_than_the_formula_on_a_recorded_day():
    attainment, cost, starts = score(MARKET, CASES["days"], CONTENDERS["node"])
    _, formula_cost, formula_starts = score(MARKET, CASES["days"], Contender("formula", CONTENDERS["node"].policy))
    assert attainment > 99.0
    assert cost < 0.9 * formula_cost
    assert starts < 0.5 * formula_starts


def test_a_higher_target_buys_more_reserve():
    assert scored("learned", **{TARGET: 0.999})[1] > scored("learned")[1]


def test_an_invalid_output_leaves_the_formula_in_force(tmp_path):
    assert scored(write_reserve(tmp_path, np.nan)) == scored("formula")


@pytest.mark.parametrize("limit", [{"env.limits.headroom": 2.0}, {"env.limits.min_running": 1}])
@pytest.mark.long
def test_the_owners_limits_override_a_reserve_that_is_too_small(tmp_path, limit):
    small = write_reserve(tmp_path, -2.0)
    assert scored(small, **limit)[1] >= scored("formula", **limit)[1] - 0.02 > scored(small)[1]


@pytest.mark.long
def test_a_copy_in_plain_python_continues_with_the_same_reserve():
    simulation = simulation_of(scenario(str(MARKET)), HOURS | {RESERVE: "learned"})
    batch = simulation.batch()
    player = load("always_on").player_in(batch)

    def required_after(market, steps):
        for _ in range(steps):
            market.step(player.act(market.observations[0], market.masks[0]))
        return market.save()["node"]["required_tps"]

    required_after(batch, 50)
    assert batch.world.node["is_learned"].all()
    copy, plain = pickle.loads(pickle.dumps(batch)), simulation.batch(compiled=False)
    plain.restore(batch.save())
    expected = required_after(batch, 6)
    np.testing.assert_array_equal(required_after(copy, 6), expected)
    np.testing.assert_allclose(required_after(plain, 6), expected)


@pytest.mark.parametrize(
    ("file", "content", "message"),
    [
        (WEIGHTS_FILE, None, "formula, learned, fallback, or a folder"),
        (WEIGHTS_FILE, "cut", "checksum"),
        (CARD_FILE, "a: 1", "version"),
    ],
)
def test_a_damaged_folder_is_refused(tmp_path, file, content, message):
    write_reserve(tmp_path, 0.0)
    (tmp_path / file).unlink()
    if content:
        (tmp_path / file).write_text(content)
    with pytest.raises(ConfigError, match=f"{RESERVE}: .*{message}"):
        load_reserve(RESERVE, str(tmp_path))


def test_a_trained_reserve_with_a_built_in_name_is_pointed_out(tmp_path, monkeypatch, caplog):
    shutil.copytree(SHIPPED, tmp_path / "fallback")
    monkeypatch.chdir(tmp_path)
    assert load_reserve("hidden", "fallback") is None and "write ./fallback" in caplog.text
    assert load_reserve("hidden", "./fallback") is not None
