"""A wrong system time stays out of the journal."""

import time

import pytest

from live_bridge.ledger import steady_clock
from live_bridge.ledger.steady_clock import PATIENCE_S, SteadyClock
from live_bridge.ledger.store import MemoryStore, StoreError
from tests.live_bridge.ledger.helpers import FakeWallClock, ledger_on, opened

STEP_S = 40 * 86_400


@pytest.mark.parametrize("step_s", [STEP_S, -STEP_S])
def test_a_step_counts_once_a_witness_confirms_it_or_after_an_hour(monkeypatch, step_s):
    wall = FakeWallClock()
    right_s, clock = wall.s, SteadyClock(wall)
    wall.s += step_s
    for claimed_s in (right_s, right_s + 2 * step_s):
        clock.witness(claimed_s)
        assert clock() == pytest.approx(right_s, abs=30)
    clock.witness(wall.s)
    assert not clock.has_stepped
    wall.s = right_s
    assert clock.has_stepped
    later_s = time.monotonic() + PATIENCE_S + 1
    monkeypatch.setattr(time, "monotonic", lambda: later_s)
    assert not clock.has_stepped


@pytest.mark.parametrize("step_s", [STEP_S, -STEP_S])
async def test_a_ledger_that_starts_with_a_contradicted_clock_waits_for_its_correction(monkeypatch, step_s):
    monkeypatch.setattr(steady_clock, "WITNESS_S", 600)
    store, wall = MemoryStore(), FakeWallClock()
    async with ledger_on(store, wall) as ledger:
        await opened(ledger, 2)
    wall.s += step_s
    async with ledger_on(store, wall) as ledger:
        await ledger.guard_clock()
        ledger.clock.witness(wall.s - step_s)
        for step in (ledger.tick(), ledger.view(), ledger.submit_all([])):
            with pytest.raises(StoreError, match="clock"):
                await step
        wall.s -= step_s
        assert not ledger.clock.has_stepped
        ledger.clock.witness(wall.s)
        assert (await ledger.view()).at_us < 60e6


@pytest.mark.parametrize("is_trusted", [False, True])
def test_a_calendar_ignores_a_jump_and_a_strangers_ledger(monkeypatch, is_trusted):
    wall = FakeWallClock()
    right_s = wall.s
    monkeypatch.setattr(time, "time", wall)
    calendar = steady_clock.Calendar()
    wall.s += STEP_S
    calendar.follow(lambda: right_s - STEP_S, is_trusted=is_trusted)
    assert calendar() == pytest.approx(right_s - STEP_S if is_trusted else right_s, abs=30)
