"""The ranges of a training, and the warning about inputs outside them."""

import numpy as np
import pytest
from stand_ins import policy_with_ranges

from wwwserve.agents.evaluation import evaluate
from wwwserve.agents.policies.input_drift import InputDrift
from wwwserve.agents.policies.input_ranges import RangeRecorder
from wwwserve.agents.policies.registry import PolicyError, read_card
from wwwserve.market.observation import AT, NAMES_BY_VERSION

NAMES = NAMES_BY_VERSION[5]
RANGES = dict.fromkeys(NAMES, (0.4, 0.6))


def observation(**entries):
    return np.array([[entries.get(name, 0.5) for name in NAMES]])


def after(drift, seconds, **entries):
    for _ in range(seconds // 20):
        drift.record(observation(**entries), 20.0)
    return drift.outliers(drift.is_outside)


def drift_of(**layout):
    return InputDrift({"observation": layout}, 1, len(NAMES))


def test_ranges_leave_out_offline_providers_and_rare_values():
    recorder = RangeRecorder(len(NAMES))
    assert recorder.ranges() == {}
    rows = observation().repeat(30, axis=0)
    rows[:, AT.prompt] = [0.0, 0.2, 0.7] * 10
    rows[::3, AT.online] = 0.0
    for step in [observation(prompt=1.0), *[rows] * 100]:
        recorder.record(step)
    assert recorder.ranges()["prompt"] == (0.2, 0.7)


def test_a_warning_needs_a_lasting_difference_and_ends_after_it():
    drift = drift_of(ranges=RANGES)
    assert not after(drift, 300, prompt=0.9)
    assert after(drift, 300, prompt=0.9) == {"prompt": "prompt 9,000 tokens (trained on 670 to 1,500)"}
    assert after(drift, 60)
    assert not after(drift, 600)
    assert after(drift, 600, load_slow=0.9).keys() == {"load_slow"}


@pytest.mark.parametrize(
    "entries",
    [
        {"prompt": 0.65, "load_slow": 0.8},
        {"credit": 1.0, "runway": 1.0, "sellers": 1.0, "oldest": 1.0, "since_switch": 1.0},
        {"market_load": 0.01, "kv_usage": 0.0},
        {"market_load": 0.0, "load_slow": 0.0, "mix_flex": 0.0},
        {"load_slow": 0.0, "prompt": 0.1},
    ],
    ids=["near", "credit and limits", "light load", "idle", "only sells"],
)
def test_the_usual_differences_of_a_node_cause_no_warning(entries):
    assert not after(drift_of(ranges=RANGES), 1200, **entries)


@pytest.mark.parametrize("layout", [{}, {"ranges": RANGES, "entries": ["queue"]}], ids=["old card", "unread entry"])
def test_only_entries_that_the_policy_reads_and_has_ranges_for_count(layout):
    assert not after(drift_of(**layout), 1200, prompt=0.9)


@pytest.mark.parametrize("ranges", [None, {"prompt": [0.6, 0.4]}, {"prompt": "ab"}], ids=str)
def test_damaged_ranges_are_refused(tmp_path, ranges):
    with pytest.raises(PolicyError, match=r"observation\.ranges must"):
        read_card(policy_with_ranges(tmp_path, ranges))


def test_evaluate_names_the_entries_outside_their_range(tmp_path, capsys, monkeypatch):
    monkeypatch.setattr(evaluate, "write", lambda *_, **__: [])
    folder = policy_with_ranges(tmp_path, {"prompt": [0.99, 1.0], "output": [0.0, 1.0]})
    short = ["env=tiny", "seeds=2"]
    assert evaluate.main([f"policies=[{folder},always_on]", *short, f"output={tmp_path}"]) == 0
    [warning] = [line for line in capsys.readouterr().err.splitlines() if "preset=finetune" in line]
    assert "prompt" in warning and "output" not in warning


@pytest.mark.parametrize(("swing", "is_outside"), [(0.06, False), (0.01, True), (0.3, False)])
def test_only_demand_that_is_steadier_than_any_in_training_is_outside(swing, is_outside):
    def steps(swing, count):
        for step in range(count):
            rows = np.full((64, len(NAMES)), 0.5, np.float32)
            rows[:, NAMES.index("trend")] += swing * (-1) ** step
            yield rows

    recorder = RangeRecorder(len(NAMES), 20.0)
    for count, has_range in (100, False), (1500, True):
        for rows in steps(0.06, count):
            recorder.record(rows)
        assert ("demand_variation" in recorder.ranges()) == has_range, "a short training has not seen its calmest demand"
    drift = InputDrift({"observation": {"ranges": {"demand_variation": recorder.ranges()["demand_variation"]}}}, 64, len(NAMES))
    for rows in steps(swing, 60):
        drift.record(rows, 20.0)
    expected = {"demand_variation": "demand_variation 0.01 (trained on 0.06)"} if is_outside else {}
    assert drift.outliers(drift.is_outside) == expected


@pytest.mark.parametrize("step_s", [20, 100, 300])
def test_idle_time_counts_in_full_however_rarely_it_is_observed(step_s):
    drift = drift_of(ranges=RANGES)
    assert after(drift, 3000, prompt=0.9)
    for _ in range(300 // step_s):
        drift.record(observation(market_load=0.0, load_slow=0.0), step_s)
    assert drift.is_outside.any()
    drift.record(observation(), 300.0)
    assert not drift.is_outside.any()


def test_one_observation_after_a_long_gap_neither_begins_nor_ends_a_warning():
    drift = drift_of(ranges=RANGES)
    drift.record(observation(prompt=0.9), 3000.0)
    assert not drift.is_outside.any()
    after(drift, 600, prompt=0.9)
    drift.record(observation(), 3000.0)
    assert drift.is_outside.any()
