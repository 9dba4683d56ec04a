"""Metrics are what a loop over the rows, written from docs/metrics.md alone, counts, and refuse what no episode can give."""

import math
from typing import Any

import numpy as np
import pytest
from hypothesis import assume, given
from hypothesis import strategies as st
from stand_ins import OUTCOME

from wwwserve.agents.evaluation import metrics
from wwwserve.agents.evaluation.metrics import FAILED, FINISHED, UNFINISHED

HORIZON_S = 100.0
PROVIDERS = 4
INF = math.inf


def request(arrival_s: float = 0.0, latency_s: float = INF, slo_s: float = 10.0, status: int | None = None) -> tuple[float, ...]:
    """One row of outcomes; without a status it is finished when its latency is finite."""
    state = (FINISHED if latency_s < INF else UNFINISHED) if status is None else status
    return (0, 0, 0, arrival_s, 100, 11, latency_s, latency_s / 2, slo_s, state, 0)


def outcomes(*rows: tuple[float, ...]) -> np.ndarray:
    return np.array(list(rows), OUTCOME)


def measured(*rows: tuple[float, ...]) -> dict[str, float]:
    return metrics.measure(outcomes(*rows), horizon_s=HORIZON_S)


def test_a_deadline_at_the_very_end_of_the_window_is_due() -> None:
    assert measured(request(0, 5.0), request(90, INF))["slo_attainment"] == 0.5


def test_a_failed_request_is_missed_even_when_a_latency_stands_in_its_row() -> None:
    assert measured(request(0, 5.0), request(0, 5.0, status=FAILED))["slo_attainment"] == 0.5


def test_no_due_request_is_an_error_and_says_what_to_change() -> None:
    with pytest.raises(ValueError, match="none of 1 requests is due within 100 s under their SLO; use a longer horizon"):
        measured(request(95, 2.0))
    with pytest.raises(ValueError, match="under a threshold of 200 s"):
        metrics.attainment_curve(outcomes(request(0, 2.0)), [10.0, 200.0], HORIZON_S)


@pytest.mark.parametrize(
    ("row", "text"),
    [
        (request(math.nan, 2.0), "arrival_s must be >= 0 seconds, got nan in row 1"),
        (request(-1.0, 2.0), "arrival_s must be >= 0 seconds, got -1.0 in row 1"),
        (request(0.0, 2.0, slo_s=INF), "slo_s must be >= 0 seconds, got inf in row 1"),
        (request(0.0, INF, status=FINISHED), "status 1 does not go with latency inf s in row 1"),
        (request(0.0, 2.0, status=9), "status 9 does not go with"),
    ],
)
def test_an_impossible_row_is_refused_by_field_value_and_row(row: tuple[float, ...], text: str) -> None:
    with pytest.raises(ValueError, match=text):
        measured(request(0, 5.0), row)


def test_outcomes_without_a_needed_field_are_refused_by_its_name() -> None:
    with pytest.raises(ValueError, match="has no field origin, output_tokens"):
        metrics.measure(
            outcomes(request(0, 1.0))[["arrival_s", "latency_s", "ttft_s", "slo_s", "status", "delegated"]], horizon_s=9.0
        )


def test_a_window_of_no_length_is_refused() -> None:
    with pytest.raises(ValueError, match="horizon_s must be a number of seconds > 0, got 0"):
        metrics.measure(outcomes(request()), horizon_s=0.0)


def test_every_measured_name_is_in_the_dictionary() -> None:
    names = set(measured(request(0, 5.0))) | set(
        metrics.measure_market(
            wealth=[1.0, 2.0],
            rewards=[0.0, 1.0],
            counters={"offers_received": [2, 0], "offers_declined": [1, 0], "duels_won": [0, 1]},
        )
    )
    trade = metrics.measure_trade({"sales": [1, 3], "revenue": [0.5, 0.5]}, np.array([2.0, -1.0]))
    assert trade == {"price": 0.25, "worst_provider_reward": -1.0, "best_provider_reward": 2.0}
    assert names | set(trade) | set(metrics.measure_engines({})) | {
        "attainment",  # from the rewards
        *metrics.RELATIVE,
        *metrics.BUYER_METRICS,
        *metrics.AS_TRAINED_METRICS,
    } == set(metrics.METRICS)
    assert all(metric.meaning and metric.unit and metric.direction for metric in metrics.METRICS.values())


def test_gini_is_zero_when_all_own_the_same_and_near_one_when_one_owns_all() -> None:
    assert metrics.gini([5.0] * 7) == 0.0
    assert metrics.gini([0.0] * 4) == 0.0
    assert metrics.gini([0.0, 0.0, 0.0, 8.0]) == pytest.approx(0.75)
    with pytest.raises(ValueError, match="must be finite"):
        metrics.gini([1.0, math.inf])


@st.composite
def requests(draw: Any) -> dict[str, Any]:
    """One request with a fate that an episode can give it."""
    arrival_s = draw(st.floats(0, HORIZON_S))
    status = draw(st.sampled_from([UNFINISHED, FINISHED, FINISHED, FAILED]))
    latency_s = draw(st.floats(0.01, HORIZON_S)) if status == FINISHED else math.inf
    first = draw(st.floats(0, 1)) if status == FINISHED or draw(st.booleans()) else math.inf
    return {
        "network": 0,
        "origin": draw(st.integers(0, PROVIDERS - 1)),
        "executor": draw(st.integers(0, PROVIDERS - 1)),
        "arrival_s": arrival_s,
        "prompt_tokens": 10,
        "output_tokens": draw(st.integers(1, 5)),
        "latency_s": latency_s,
        "ttft_s": first * min(latency_s, HORIZON_S - arrival_s) if math.isfinite(first) else math.inf,
        "slo_s": draw(st.sampled_from([5.0, 20.0, 60.0])),
        "status": status,
        "delegated": draw(st.integers(0, 1)),
    }


EPISODES = st.lists(requests(), min_size=1, max_size=25)


def table(rows: list[dict[str, Any]]) -> np.ndarray:
    return np.array([tuple(row[name] for name in OUTCOME.names or ()) for row in rows], OUTCOME)


def judged(rows: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """A request counts when its deadline lies within the episode."""
    return [row for row in rows if row["arrival_s"] + row["slo_s"] <= HORIZON_S]


def attained(row: dict[str, Any]) -> bool:
    return row["status"] == FINISHED and row["latency_s"] <= row["slo_s"]


def waited(row: dict[str, Any], key: str = "latency_s") -> float:
    """Who has none waits from arrival to the end."""
    known = row["status"] == FINISHED if key == "latency_s" else math.isfinite(row[key])
    return float(row[key]) if known else HORIZON_S - row["arrival_s"]


def mean(values: list[float]) -> float:
    return sum(values) / len(values) if values else math.nan


def percentile(values: list[float], percent: float) -> float:
    """The straight line between the two values that stand around the place."""
    ordered = sorted(values)
    place = percent / 100 * (len(ordered) - 1)
    low = math.floor(place)
    high = min(low + 1, len(ordered) - 1)
    return ordered[low] + (place - low) * (ordered[high] - ordered[low])


def counted(rows: list[dict[str, Any]]) -> dict[str, float]:
    """All metrics of requests, one loop each."""
    due = judged(rows)
    latency, first = [waited(row) for row in due], [waited(row, "ttft_s") for row in due]
    by_origin = {row["origin"]: [attained(one) for one in due if one["origin"] == row["origin"]] for row in due}
    pace = [
        (row["latency_s"] - row["ttft_s"]) / (row["output_tokens"] - 1)
        for row in due
        if row["status"] == FINISHED and row["output_tokens"] >= 2
    ]
    return {
        "slo_attainment": mean([attained(row) for row in due]),
        "worst_provider_slo_attainment": min(map(mean, by_origin.values())),  # type: ignore[arg-type]
        "goodput_rps": sum(1 / (HORIZON_S - row["slo_s"]) for row in due if attained(row)),
        "latency_s_mean": mean(latency),
        "latency_s_p50": percentile(latency, 50),
        "latency_s_p95": percentile(latency, 95),
        "latency_s_p99": percentile(latency, 99),
        "ttft_s_mean": mean(first),
        "ttft_s_p99": percentile(first, 99),
        "tpot_s_mean": mean(pace),
        "unfinished_share": mean([row["status"] == UNFINISHED for row in due]),
        "failed_share": mean([row["status"] == FAILED for row in due]),
        "delegated_share": mean([row["delegated"] == 1 for row in due]),
        "requests": len(due),
    }


@given(EPISODES)
def test_the_metrics_of_an_episode_are_what_a_loop_counts(rows: list[dict[str, Any]]) -> None:
    assume(judged(rows))
    found = metrics.measure(table(rows), horizon_s=HORIZON_S)
    assert found == pytest.approx(counted(rows), nan_ok=True)


@given(EPISODES)
def test_what_is_told_of_a_provider_is_what_a_loop_over_its_own_counts(rows: list[dict[str, Any]]) -> None:
    found = metrics.measure_providers(table(rows), PROVIDERS, horizon_s=HORIZON_S)
    due = judged(rows)
    for provider in range(PROVIDERS):
        own = [row for row in due if row["origin"] == provider]
        assert found["slo_attainment"][provider] == pytest.approx(mean([attained(row) for row in own]), nan_ok=True)
        assert found["latency_s_mean"][provider] == pytest.approx(mean([waited(row) for row in own]), nan_ok=True)
        given_by_it = sum((row["status"] == FINISHED or row["delegated"]) and row["executor"] == provider for row in rows)
        assert found["executed"][provider] == given_by_it, "an answer is work done, whether its request is judged or not"


@given(EPISODES)
def test_latency_over_time_is_the_mean_of_those_who_came_in_that_part(rows: list[dict[str, Any]]) -> None:
    long_s = HORIZON_S / metrics.TIME_BINS
    parts = [row["arrival_s"] / long_s for row in rows]
    assume(all(abs(part - round(part)) > 1e-9 for part in parts))  # on a border, the last bit of a division would decide
    found = metrics.latency_over_time(table(rows), HORIZON_S)
    for part in range(metrics.TIME_BINS):
        came = [row for row in judged(rows) if part * long_s <= row["arrival_s"] < (part + 1) * long_s]
        assert found[part] == pytest.approx(mean([waited(row) for row in came]), nan_ok=True)


@given(EPISODES, st.sampled_from([0.25, 1.0, 1.5]))
def test_a_relative_curve_is_the_attainment_with_all_objectives_stretched(rows: list[dict[str, Any]], stretch: float) -> None:
    stretched = [row | {"slo_s": stretch * row["slo_s"]} for row in rows]
    assume(judged(stretched))
    (found,) = metrics.attainment_curve(table(rows), [stretch], HORIZON_S, relative=True)
    assert found == pytest.approx(mean([attained(row) for row in judged(stretched)]))


@given(EPISODES)
def test_the_latencies_of_a_picture_are_those_of_the_answers_and_infinite_for_the_others(rows: list[dict[str, Any]]) -> None:
    found = metrics.latencies(table(rows), HORIZON_S)
    assert list(found) == [row["latency_s"] if row["status"] == FINISHED else math.inf for row in judged(rows)]


@given(st.lists(st.floats(0, 1e6), min_size=1, max_size=12))
def test_gini_is_half_the_mean_difference_of_all_pairs_over_the_mean(wealth: list[float]) -> None:
    apart = mean([abs(a - b) for a in wealth for b in wealth])
    assert metrics.gini(wealth) == pytest.approx(apart / (2 * mean(wealth)) if sum(wealth) else 0.0, abs=1e-9)


@given(st.lists(st.tuples(st.integers(0, 50), st.integers(0, 50), st.integers(0, 9), st.floats(-10, 10)), min_size=1, max_size=8))
def test_the_markets_own_figures_are_sums_over_its_providers(told: list[tuple[int, int, int, float]]) -> None:
    received, declined, won, rewards = (list(column) for column in zip(*told, strict=True))
    counters = {"offers_received": received, "offers_declined": declined, "duels_won": won}
    found = metrics.measure_market(wealth=[1.0] * len(told), rewards=rewards, counters=counters)
    share = sum(declined) / sum(received) if sum(received) else math.nan
    expected = {"offers_declined_share": share, "duels": sum(won), "gini_wealth": 0.0, "welfare": sum(rewards)}
    expected["gini_reward"] = metrics.gini(rewards)
    expected |= {"cache_hit_rate": math.nan, "unshaped_welfare": sum(rewards)}
    assert found == pytest.approx(expected, nan_ok=True)


@given(EPISODES, st.floats(0.5, 60))
def test_a_curve_at_one_threshold_is_the_attainment_at_that_threshold(rows: list[dict[str, Any]], threshold: float) -> None:
    told = table(rows)
    assume(metrics.due(told["arrival_s"], threshold, HORIZON_S).any())
    curve = metrics.attainment_curve(told, [threshold], HORIZON_S)
    told["slo_s"] = threshold
    assert curve[0] == pytest.approx(metrics.measure(told, horizon_s=HORIZON_S)["slo_attainment"])
