"""Series that look alike: counters and ramps, gauges and services, rates and increases, missed samples and empty bins."""

import json

import numpy as np
import pytest

from wwwserve.conf.count_format import CountFormat
from wwwserve.envs.demand import recorded
from wwwserve.envs.demand.count_table import read_counts

TRAFFIC = np.random.default_rng(0).poisson(50, 1440)


def csv_file(folder, **columns):
    """Write a row per minute, and none where a value is NaN."""
    table = np.column_stack(list(columns.values()))
    rows = [",".join(map(str, [minute, *row])) for minute, row in enumerate(table) if not np.isnan(row).any()]
    path = folder / "counts.csv"
    path.write_text("\n".join([",".join(["minute", *columns]), *rows]), encoding="utf-8")
    return path


def nameless_answer(folder, values):
    points = [[1_750_000_000 + 300 * index, str(value)] for index, value in enumerate(values)]
    path = folder / "answer.json"
    path.write_text(json.dumps({"data": {"result": [{"metric": {}, "values": points}]}}), encoding="utf-8")
    return path


@pytest.mark.parametrize("name", ["total_requests", "requests", "chat"])
@pytest.mark.parametrize("minutes", [40, 1440])
def test_a_counter_plays_its_increases(tmp_path, name, minutes):
    table = read_counts(csv_file(tmp_path, **{name: TRAFFIC[:minutes].cumsum()}))
    assert table.counts[:-1, 0].tolist() == TRAFFIC[1:minutes].tolist()


RAMPS = {
    "curved": np.rint(900 - 800 * np.cos(np.linspace(0, 3, 90))),
    "straight": 30 + np.arange(300),
    "from a high level": 5000 + np.arange(100),
    "slowing": np.interp(np.arange(601), [0, 300, 600], [10, 3010, 3610]),
    "with jitter": 20 * np.arange(1, 400) + np.random.default_rng(0).integers(-8, 9, 399),
    "repeated": np.arange(600) % 100 * 5,
    "frequent restarts": TRAFFIC.reshape(-1, 20).cumsum(axis=1).ravel(),
    "restarts every six bins": TRAFFIC.reshape(-1, 6).cumsum(axis=1).ravel(),
    "bursty": np.random.default_rng(0).gamma(0.5, 1200, 24).round().cumsum(),
    "short": 90_000 + TRAFFIC[:10].cumsum(),
}


@pytest.mark.parametrize("shape", RAMPS)
def test_a_rise_that_fits_both_a_counter_and_counts_needs_the_setting(tmp_path, shape):
    path = csv_file(tmp_path, requests=RAMPS[shape])
    with pytest.raises(ValueError, match=r"can be a cumulative counter.*env\.recorded\.values=counters"):
        read_counts(path)
    assert read_counts(path, CountFormat(values="counts")).counts[:, 0].tolist() == RAMPS[shape].tolist()


@pytest.mark.parametrize("shape", ["frequent restarts", "short"])
def test_a_stated_counter_plays_its_increases(tmp_path, shape):
    table = read_counts(csv_file(tmp_path, requests=RAMPS[shape]), CountFormat(values="counters"))
    assert table.counts.mean() == pytest.approx(50, rel=0.1)


@pytest.mark.parametrize("name", ["requests", "total_requests"])
def test_measured_counts_that_grow_play_their_values(tmp_path, name):
    values = np.random.default_rng(0).poisson(500 * np.arange(1, 60))
    assert read_counts(csv_file(tmp_path, **{name: values})).counts[:, 0].tolist() == values.tolist()


def test_a_counter_of_four_rows_is_refused(tmp_path):
    with pytest.raises(ValueError, match="cumulative counter"):
        read_counts(csv_file(tmp_path, requests=5000 + TRAFFIC[:4].cumsum()))


def test_a_nameless_sum_with_restarts_is_refused(tmp_path):
    with pytest.raises(ValueError, match="cumulative counter"):
        read_counts(nameless_answer(tmp_path, np.arange(60) % 6 * 200))


def test_nameless_fractions_have_a_shape_but_no_true_size(tmp_path):
    source = str(nameless_answer(tmp_path, [1.5] * 10))
    assert recorded.factors(recorded.RecordedDemand(source), 1, 600) == pytest.approx(1.0)
    with pytest.raises(ValueError, match=r"env\.recorded\.values=counts or rates"):
        recorded.factors(recorded.RecordedDemand(source, normalize=False), 1, 600)


def test_gauges_beside_services_are_left_out(tmp_path):
    services = "chat", "search", "price_lookup", "long_running", "queue_a"
    gauges = "running", "chat_waiting", "gpu_memory", "active_sessions", "queue_len", "in_flight", "kv_cache_usage"
    path = csv_file(tmp_path, **dict.fromkeys(services + gauges, TRAFFIC[:30]), memory_arena=TRAFFIC[:30] / 7)
    assert read_counts(path).columns == services


@pytest.mark.parametrize("columns", [{"chat": TRAFFIC, "price_lookup": 100 * TRAFFIC}, {"connections": TRAFFIC}])
def test_a_dominant_or_only_column_that_may_be_a_gauge_plays(tmp_path, columns):
    table = read_counts(csv_file(tmp_path, **columns))
    assert table.columns == tuple(columns) and "env.recorded.columns" in table.summary


@pytest.mark.parametrize("zero_gaps", [False, True])
@pytest.mark.parametrize("missed", [slice(3, 7), slice(10, 30), slice(1, 59, 4)])
def test_missed_samples_of_a_busy_series_repeat_the_previous_value(tmp_path, missed, zero_gaps):
    values = np.full(60, 50.0)
    values[missed] = np.nan
    assert read_counts(csv_file(tmp_path, requests=values), CountFormat(zero_gaps=zero_gaps)).counts.sum() == 3000


def test_zero_gaps_empties_the_short_gaps_of_a_nearly_idle_series(tmp_path):
    path = csv_file(tmp_path, requests=[2, 1, 3, np.nan, 1, 4, 2, 2])
    assert read_counts(path, CountFormat(zero_gaps=True)).counts.sum() == 15
