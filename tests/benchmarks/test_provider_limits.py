"""A market of default nodes against the simulator."""

import pytest

from benchmarks.provider_limits import measure


@pytest.mark.e2e
def test_default_nodes_keep_most_of_what_the_simulator_promises():
    scores = measure("ppo_provider", seed=0)
    for (attainment, cost), (live_attainment, live_cost) in (scores[:2], scores[2:]):
        assert live_attainment == pytest.approx(attainment, abs=0.03)
        assert live_cost == pytest.approx(cost, abs=0.05)
