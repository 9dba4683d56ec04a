"""A host that cannot keep up with the clock is noticed."""

import pytest

from live_bridge.tools.traffic.node_lag import MAX_LAG_S, WINDOW, HostTooSlowError, NodeLag


def test_a_short_stall_is_ignored_and_a_lasting_lag_is_not():
    lag = NodeLag(aborts=True)
    for lag_s in [60.0] * 5 + [0.0] * WINDOW:
        lag.record(lag_s)
    assert not lag.warning
    with pytest.raises(HostTooSlowError):
        for _ in range(WINDOW):
            lag.record(2.0 * MAX_LAG_S)
