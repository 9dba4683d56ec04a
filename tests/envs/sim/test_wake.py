"""The provider with the earliest event."""

from types import SimpleNamespace

import numpy as np
import pytest

from wwwserve.envs.sim.wake import first_awake, rank_all, set_wake


@pytest.mark.parametrize("count", [1, 16, 17, 32, 45])
def test_the_earliest_provider_is_found_and_ties_go_to_the_lower_index(count):
    rng = np.random.default_rng(count)
    world = SimpleNamespace(
        setting=[SimpleNamespace(providers=count)],
        net=[SimpleNamespace(present=count)] * 2,
        node=[SimpleNamespace(first=index - index % count, engine_next_s=np.inf) for index in range(2 * count)],
        driver=[SimpleNamespace(gossip_next_s=np.inf, churn_next_s=np.inf) for _ in range(2 * count)],
        wake=rng.integers(20, size=2 * count).astype(float),
        earliest=[0] * (2 * count),
    )
    rank_all(world, 1)
    for index in rng.integers(count, 2 * count, size=300):
        assert first_awake(world, 1) == count + np.argmin(world.wake[count:])
        world.driver[index].arrival_next_s = float(rng.integers(20))
        set_wake(world, index)
