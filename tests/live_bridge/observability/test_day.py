"""The curves of the last day."""

from live_bridge.observability.day import DAY_S, MAX_POINTS, DayHistory, Totals


def test_after_three_days_the_curves_span_the_last_one_with_few_points_and_true_means():
    day = DayHistory()
    for at_s in range(0, int(3 * DAY_S), 10):
        day.add(Totals(at_s, 2 * at_s, 3.0 * at_s))
    series = day.series()
    assert MAX_POINTS / 2 < len(series["t"]) <= MAX_POINTS and 0.98 * DAY_S < series["t"][-1] - series["t"][0] <= DAY_S
    assert (set(series["demand"]), set(series["engines"])) == ({120.0}, {3.0})
