"""Recorded demand: the bundled days, users' files, and the episodes that follow them."""

from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest

from wwwserve import ConfigError, RunConfig, Simulation, configure, evaluate, load, parallel_env, play, scenario, terms
from wwwserve.agents.evaluation.episodes import make_batch, play_episodes
from wwwserve.conf.count_format import CountFormat
from wwwserve.envs.config_files import with_overrides
from wwwserve.envs.demand import recorded
from wwwserve.errors import warn_once


def write(folder: Path, text: str) -> str:
    (folder / "counts.csv").write_text(text, encoding="utf-8")
    return str(folder / "counts.csv")


def test_bundled_training_and_test_days_are_whole_and_disjoint():
    train, test = (recorded.days("bundled", split) for split in ("train", "test"))
    assert (len(train), len(test), len({day.name for day in train + test})) == (17, 17, 34)
    assert {day.step_s * len(day.counts) for day in train + test} == {86_400}
    assert [day.counts.shape for day in recorded.days("servegen_m_small_clients", "test")] == [(144, 16)] * 2


@pytest.mark.parametrize("saved_split", [b'"test"', b"null"], ids=["today", "0.17.0"])
def test_a_state_continues_on_its_days_until_a_reset_with_a_seed(saved_split):
    def market(split):
        short = {"env.horizon_s": 600, "env.arrivals_until_s": 600, "env.recorded.split": split}
        env, open_market = with_overrides(scenario("recorded"), terms("open"), short)
        return Simulation(env=env, market=open_market).batch(seed=1)

    def played(batch):
        for _ in range(3):
            batch.step(np.full((1, batch.providers, 4), [4, 1, 4, 2]))
        return batch.observations.tolist()

    saved, restored = market("test"), market(None)
    state = saved.save()
    state["settings"] = np.array(state["settings"].item().replace(b'split": "test"', b'split": ' + saved_split))
    with pytest.raises(ValueError, match="env.recorded.split"):
        market("train").restore(state)
    restored.restore(state)
    assert played(restored) == played(saved)
    restored.reset(1)
    assert played(restored) == played(market(None)) != played(market("test"))


def test_the_last_whole_days_of_a_file_are_held_out(tmp_path):
    file = write(tmp_path, "hour,requests\n" + "".join(f"{hour},{hour // 24}\n" for hour in range(7 * 24 + 5)))
    splits = [recorded.days(file, split, CountFormat(values="counts")) for split in ("train", "test")]
    assert [[day.counts.mean() for day in days] for days in splits] == [[0, 1, 2, 3, 4], [5, 6]]


@pytest.mark.parametrize(
    "text",
    [
        '\ufeffsep=,\r\n"Time","sum(rate(a{b=""c"",d=""e""}))"\r\n2024-05-10 09:30:00,1.2 K\r\n2024-05-10 09:31:00,0\r\n2024-05-10 09:32:00,30',  # noqa: E501
        "Time,a\n1715333400000,20 req/s\n1715333460000,0 req/s\n1715333520000,0.5 req/s",
        "Report\nDate;10.05.2024\n\nDate;Time;a;note\n10.05.2024;09:30;1.200,0;ok\n10.05.2024;09:31;0;\n;;;\n10.05.2024;09:32;30;",
        'a,Timestamp\n30,5/11/2024 12:01 AM\n0,5/11/2024 12:00 AM\n"1,200",5/10/2024 11:59 PM',
        "\ttime\ta\n0\t45422.5\t1200\n1\t45422.5006944\t0\n2\t45422.5013889\t30",
    ],
    ids=["grafana", "grafana rates", "german spreadsheet", "newest first", "day numbers and an index"],
)
def test_exports_of_grafana_and_spreadsheets_give_the_same_counts(tmp_path, text):
    (day,) = recorded.days(write(tmp_path, text), "test")
    assert (day.step_s, day.counts.tolist()) == (60, [[1200], [0], [30]])


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("t_s,a\n0,1\n60,1\n\n7320,1\n7380,1", "line 3: a gap may last 1 h, got 2 h"),
        ("t_s,a\n0,1\n60,1\n60,2", "line 4: repeats the time of line 3"),
        ("t_s,a,b\n0,1,1\n60,1,x", "line 3: b must be a number >= 0, got 'x'"),
        ("t_s,a\n0,-1\n60,1", "line 2: a must be a number >= 0, got '-1'"),
        ("t_s,a\n0,1\n60,1\nlater,2", "line 4: t_s must be"),
        ("t_s,a\n0,1,200\n60,1", "line 2: column 3 has no name"),
        ("t_s;a\n0;1.200\n60;1", "line 2: a can be 1.2 or 1200"),
        ("time,a\n0,1\n60,1", "line 2: time has no unit"),
        ("t_s,a\n0,0\n60,0", "a count above 0"),
        ("0,1\n60,1", "needs a header"),
    ],
)
def test_gaps_and_bad_rows_are_reported_with_their_line(tmp_path, text, message):
    with pytest.raises(ValueError, match=f"counts.csv: .*{message}"):
        recorded.days(write(tmp_path, text), "test")


def simulation(name, overrides):
    warn_once.cache_clear()
    env, market = with_overrides(scenario(name), terms("open"), {f"env.{key}": value for key, value in overrides.items()})
    return Simulation(env=env, market=market)


def evaluated(settings):
    return make_batch(settings, load("always_on"), 0, range(1), record=False)


def test_columns_drive_providers_in_true_time_and_repeat_with_a_warning(tmp_path, caplog):
    source = write(tmp_path, "t_s,a,b,c\n0,1000,0,9\n300,0,400,9")
    overrides = {"recorded": {"source": source, "columns": ["a", "b"], "normalize": False, "start_s": 300}}
    overrides |= {"horizon_s": 900, "arrivals_until_s": 900, "providers.0.count": 3}
    overrides |= {"providers.0.demand": {"unit": "requests_per_s", "schedule": [[60, 1, 1]]}}
    batch = simulation("recorded", overrides).batch(record=True, autoreset=False)
    play_episodes(batch, load("local_only"))
    log = batch.outcomes()
    counts = np.histogram2d(log["origin"], log["arrival_s"], (range(4), range(0, 901, 300)))[0]
    assert counts == pytest.approx(np.array([[0, 500, 0], [400, 0, 400], [0, 500, 0]]), rel=0.15)
    assert "its demand repeats" in caplog.text


def test_a_column_that_is_named_twice_is_shared(tmp_path):
    demand = recorded.RecordedDemand(write(tmp_path, "t_s,a,b\n0,60,90\n30,0,0"), columns=("a", "a", "b"), normalize=False)
    assert recorded.factors(demand, 3, 30).ravel().tolist() == [1, 1, 3]


def test_a_week_follows_its_recording_and_its_training_days_peak_at_the_schedule():
    (week,) = recorded.factors(recorded.RecordedDemand("servegen_m_large_clients", "all"), 12, 7 * 86_400)
    counts = np.concatenate([day.counts.sum(axis=1) for day in recorded.days("servegen_m_large_clients", "all")])
    assert week.mean(axis=0)[::20] == pytest.approx(counts / counts[144 : 4 * 144].max())


def test_episodes_begin_at_any_hour_and_stay_in_their_split(tmp_path):
    file = write(tmp_path, "hour,a\n" + "".join(f"{hour},{100 - hour}\n" for hour in range(72)))
    episodes = recorded.factors(recorded.RecordedDemand(file, "train", any_hour=True), 1, 7200)
    assert 100 * episodes[:, 0, [0, -1]] == pytest.approx(100 - np.array([[hour, (hour + 1) % 48] for hour in range(48)]))


def test_a_run_trains_and_evaluates_on_different_days_of_a_file_beside_its_scenario(tmp_path):
    write(tmp_path, "hour,a\n0,1\n24,4")
    (tmp_path / "own.yaml").write_text("defaults: [recorded]\nrecorded: {source: counts.csv}")
    run = configure(RunConfig, [f"env={tmp_path / 'own.yaml'}", "agents.networks=1"])
    assert [np.mean(batch.world.wave) for batch in (run.training_batch(0, 1), evaluated(run))] == pytest.approx([1.0, 4.0])


@pytest.mark.parametrize(
    ("key", "value", "meant"), [("source", "azure_code", "azure2024_code"), ("columns", ["request"], "requests")]
)
def test_an_unknown_recording_or_column_suggests_the_nearest(key, value, meant):
    with pytest.raises(ConfigError, match=f"did you mean {meant}"):
        simulation("recorded", {f"recorded.{key}": value})


@pytest.mark.parametrize(
    ("name", "keys", "cause"),
    [
        ("tiny", ["horizon_s", "arrivals_until_s"], "providers.0.demand.schedule"),
        ("waves", ["horizon_s"], "arrivals_until_s"),
        ("trace-azure", ["horizon_s", "arrivals_until_s"], "providers.0.demand.trace"),
    ],
)
def test_demand_that_ends_before_the_episode_is_refused(name, keys, cause):
    with pytest.raises(ConfigError, match=f"env.{cause} must"):
        simulation(name, dict.fromkeys(keys, 4800))
    with pytest.raises(ValueError, match=f"env.{cause} must"):
        Simulation(env=replace(scenario(name), **dict.fromkeys(keys, 4800)), market=terms("open"))


@pytest.mark.parametrize(("name", "until_s"), [("waves", 2400), ("trace-azure", 4800)])
def test_an_episode_may_idle_as_long_as_it_states(name, until_s):
    assert simulation(name, {"horizon_s": 4800, "arrivals_until_s": until_s, "max_idle_s": 4300}).env.horizon_s == 4800


@pytest.mark.parametrize(
    ("name", "overrides", "cause"),
    [
        ("trace-azure", {"providers.0.demand.trace": "servegen-reasoning"}, "raise workloads.chat.max_tokens"),
        ("waves", {"providers.0.demand.trace": "servegen-reasoning"}, "min_providers must be null"),
    ],
)
def test_an_inherited_value_that_changes_recorded_demand_is_refused(name, overrides, cause):
    with pytest.raises(ConfigError, match=cause):
        simulation(name, overrides)


@pytest.mark.parametrize(("split", "trained", "scored"), [(None, 1.0, 4.0), ("train", 1.0, 1.0), ("test", 4.0, 4.0)])
def test_only_evaluations_get_the_test_days_unasked(tmp_path, split, trained, scored):
    source = write(tmp_path, "hour,a\n0,1\n24,4")
    short = simulation("recorded", {"recorded": {"source": source, "split": split}, "horizon_s": 400, "arrivals_until_s": 400})
    env, made = parallel_env(short.env), []

    def make(**arguments):
        made.append(short.batch(record=True, autoreset=False, **arguments))
        return made[-1]

    play("always_on", env)
    evaluate(make, ["always_on"], 2, 0)
    batches = env.own_batch, short.batch(), env.batch, evaluated(short), *made
    assert [np.mean(batch.world.wave) for batch in batches] == pytest.approx([trained] * 2 + [scored] * 3)
