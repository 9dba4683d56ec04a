"""The division of a history, and the sampling of its days."""

import numpy as np
import pytest

from wwwserve.conf import ConfigError
from wwwserve.plan import history
from wwwserve.plan.history import DAY_S, REQUEST, History, divide


def history_of(times):
    requests = np.zeros(len(times), REQUEST)
    requests["arrival_s"] = np.sort(times)
    return History("a test", None, requests)


def test_the_halves_hold_every_request_once():
    whole = history_of(np.linspace(0.0, 4000.0, 1000))
    earlier, later = (part.of(whole.requests) for part in divide("log", whole))
    assert len(earlier) == len(later) == 500
    assert later["arrival_s"][0] == pytest.approx(whole.requests["arrival_s"][500] - 2000.0)


def test_a_long_history_is_sampled_by_whole_days_with_the_busiest_and_says_so(monkeypatch):
    monkeypatch.setattr(history, "_SCORING_WORK", 600_000.0)
    counts = (50, 90, 50, 50, 60, 20, 80, 50)
    whole = history_of([*np.concatenate([DAY_S * (day + np.arange(n) / n) for day, n in enumerate(counts)]), 8 * DAY_S])
    _, later = divide("log", whole)
    assert later.periods == [(5 * DAY_S, 6 * DAY_S), (6 * DAY_S, 7 * DAY_S)]
    assert np.bincount((later.of(whole.requests)["arrival_s"] // DAY_S).astype(int)).tolist() == [20, 80]
    assert str(later).startswith("a sample of 2 days out of 4 days")


@pytest.mark.parametrize(
    ("times", "cause"),
    [
        ([], "too short"),
        (np.linspace(0.0, 600.0, 500), "got 10 minutes and 500"),
        (np.linspace(0.0, 9000.0, 50), "got 2.5 hours and 50"),
        ([*range(500), 90_000], "each half .* got 500 and 1"),
        ([*range(500), 1.7e9], "at most 1000 days"),
    ],
)
def test_an_unusable_history_is_refused(times, cause):
    with pytest.raises(ConfigError, match=f"^log: .*{cause}"):
        divide("log", history_of(times))
