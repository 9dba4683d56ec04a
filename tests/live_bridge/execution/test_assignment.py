import pytest

from live_bridge.execution.assignment import EXPECTED_LATE, TOO_LATE, Failed, Recourse, Rejected, Untried, after_no_executor

NOBODY = Failed("nobody takes it")
EVERYTHING = Untried(avoided_sellers=True, freed_budget=True, own_engine=True)


@pytest.mark.parametrize(
    ("assignment", "untried", "recourse"),
    [
        (NOBODY, EVERYTHING, Recourse.ASK_AVOIDED_SELLERS),
        (NOBODY, Untried(freed_budget=True, own_engine=True), Recourse.WAIT_FOR_BUDGET),
        (NOBODY, Untried(own_engine=True), Recourse.TRY_OWN_ENGINE),
        (NOBODY, Untried(), Recourse.NONE),
        (Failed(TOO_LATE), Untried(avoided_sellers=True), Recourse.NONE),
        (Failed(TOO_LATE), EVERYTHING, Recourse.WAIT_FOR_BUDGET),
        (NOBODY, Untried(sellers=True), Recourse.ASK_ALL_SELLERS),
        (Failed(TOO_LATE), Untried(sellers=True), Recourse.NONE),
        (Rejected(EXPECTED_LATE, 1.0), Untried(sellers=True), Recourse.ASK_IDLE_SELLERS),
        (Rejected(EXPECTED_LATE, 1.0), EVERYTHING, Recourse.NONE),
        (Rejected("the queue is full", 1.0), Untried(sellers=True), Recourse.NONE),
    ],
)
def test_what_follows_if_nobody_takes_a_request(assignment, untried, recourse):
    assert after_no_executor(assignment, untried) is recourse
