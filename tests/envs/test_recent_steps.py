import numpy as np

from wwwserve.envs.recent_steps import NO_LEVEL, RecentSteps, fingerprints


def test_the_ring_holds_the_last_steps_in_order_whenever_it_is_read():
    random = np.random.default_rng(0)
    ring = RecentSteps(np.zeros((3, 20), np.int8), agent=1)
    steps = ring.capacity + 500
    seen = random.random((steps, 3, 7), np.float32)
    masks = random.integers(2, size=(steps, 3, 20), dtype=np.int8)
    levels = random.integers(5, size=(steps, 3, 4), dtype=np.int32)
    for step in range(steps):
        ring.note_observations(seen[step], masks[step])
        if step % 1000 == 0:
            assert (ring.read()[1][-1] == NO_LEVEL).all()
        ring.note_levels(levels[step])
    for kept, given in zip(ring.read(), (fingerprints(seen), levels, masks), strict=True):
        assert np.array_equal(kept, given[500:, 1:2])


def test_the_version_of_the_observations_may_change_between_steps():
    masks = np.ones((2, 20), np.int8)
    steps = RecentSteps(masks)
    shown = [np.full((2, entries), 0.5, np.float32) for entries in (95, 106, 106, 95)]
    for observations in shown:
        steps.note_observations(observations, masks)
    assert np.array_equal(steps.read()[0], [fingerprints(observations) for observations in shown])
