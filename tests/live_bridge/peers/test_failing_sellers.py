"""A node does not count on a seller that keeps failing its requests."""

import time

import pytest

from live_bridge.execution.attempt import SUCCESS, Attempt, Failure
from live_bridge.peers.failing_sellers import FIRST_HOLD_S, FailingSellers
from tests.live_bridge.peers.members import Member, rounds


def failed(at_s, failure=Failure.ERROR, seller="ann", **fields):
    return Attempt(seller, at_s, failure=failure, failed_s=at_s + 1.0, **fields)


def blamed(*attempts):
    """Return the memory of requests that each have failed in one attempt, and were then served."""
    sellers = FailingSellers()
    for attempt in attempts:
        sellers.blame([attempt], "m", attempt.failed_s)
    return sellers


@pytest.mark.parametrize("failure", [Failure.ERROR, Failure.UNAVAILABLE, Failure.UNREACHABLE])
@pytest.mark.parametrize("times", [(0.0, 10.0), (10.0, 0.0)])
def test_two_failures_in_a_row_count_against_that_seller_and_model(failure, times):
    sellers = blamed(*(failed(at_s, failure) for at_s in times))
    assert sellers.is_failing("ann", ["m"], 20.0)
    assert not sellers.is_failing("ann", ["other"], 20.0)
    assert not sellers.is_failing("bob", ["m"], 20.0)


@pytest.mark.parametrize(
    "attempts",
    [
        pytest.param([failed(0.1 * number) for number in range(9)], id="one restart"),
        pytest.param([failed(2.0 * number, is_request_fault=True) for number in range(9)], id="the request's fault"),
        pytest.param([failed(2.0 * number, Failure.INVALID) for number in range(9)], id="invalid there"),
    ],
)
def test_a_working_seller_is_not_blamed(attempts):
    assert not blamed(*attempts).is_failing("ann", ["m"], 20.0)


@pytest.mark.parametrize(("served_between", "is_failing"), [(1, True), (9, False)])
def test_answers_outweigh_only_rare_failures(served_between, is_failing):
    sellers = FailingSellers()
    for at_s in range(0, 100, 10):
        for _ in range(served_between):
            sellers.record(Attempt("ann", outcome=SUCCESS), "m", at_s)
        sellers.blame([failed(at_s)], "m", at_s)
    assert sellers.is_failing("ann", ["m"], 100.0) == is_failing


def test_answers_that_keep_breaking_off_count_without_a_retry():
    sellers = FailingSellers()
    for at_s in range(0, 40, 10):
        assert not sellers.is_failing("ann", ["m"], at_s)
        sellers.record(failed(at_s, is_answered=True), "m", at_s)
    assert sellers.is_failing("ann", ["m"], 40.0)


def test_requests_that_hang_together_count_as_each_times_out():
    sellers = blamed(*(Attempt("ann", at_s, failure=Failure.ERROR, failed_s=at_s + 600.0) for at_s in (0.0, 10.0)))
    assert sellers.is_failing("ann", ["m"], 620.0)


def test_a_seller_gets_another_chance_and_waits_twice_as_long_after_a_relapse():
    sellers = blamed(failed(0.0), failed(10.0))
    relapse_s = FIRST_HOLD_S + 20.0
    assert not sellers.is_failing("ann", ["m"], relapse_s)
    sellers.blame([failed(relapse_s)], "m", relapse_s)
    assert [sellers.is_failing("ann", ["m"], relapse_s + holds * FIRST_HOLD_S) for holds in (1.9, 2.1)] == [True, False]


async def test_the_scheduler_sees_no_capacity_at_a_failing_seller_whatever_it_publishes():
    world = {}
    guest, host = Member(1, world), Member(2, world)
    guest.models = host.models = {"m": 0}
    await host.membership.exchange(guest.id)

    async def offers():
        await rounds([host, guest], 2)
        row = guest.runner.view.gossip_row(guest.runner.view.members()[host.id])
        return any(row.hosts), row.capacity_tps > 0.0

    assert await offers() == (True, True)
    guest.membership.failing_sellers = blamed(*(failed(time.monotonic() - ago_s, seller=host.id) for ago_s in (20.0, 10.0)))
    assert await offers() == (False, False)
    assert guest.alive() == [host.id]
    guest.membership.failing_sellers = FailingSellers()
    assert await offers() == (True, True)
