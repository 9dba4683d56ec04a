"""Decides what follows a failed attempt, for users, for peers, and on routes that bypass the scheduler. It does no I/O."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from itertools import pairwise, takewhile

import orjson

from live_bridge.execution.attempt import NO_RETRY, NO_ROUTE, Attempt, Executor, Failure, WholeResponse
from live_bridge.http.server import error_body
from live_bridge.http.types import JSON

MAX_REFUSALS = 4
"""After so many replicas, or so many peers, no further one gets a request."""
MAX_CRASHES = 2
"""Executors that one request may take down, whatever peers.max_retries says."""
MAX_REPEATS = 3
"""How often an engine is asked again that has not run the request."""
RETRY_SHARE = 0.1
"""Maximum retries as a share of requests: unlimited retries would double the load exactly when the network is overloaded."""
RETRY_SAVED = 10.0
_AMBIGUOUS = frozenset({0, 500, 504})
"""Statuses that either the request or the engine may have caused."""


class RetryBudget:
    """A retry budget that grows with traffic. `max_runs` limits each request."""

    def __init__(self, max_runs: int = 2) -> None:
        self.max_runs = max_runs
        self._saved = RETRY_SAVED

    def earn(self) -> None:
        """Count a request."""
        if self._saved < RETRY_SAVED:
            self._saved = min(self._saved + RETRY_SHARE, RETRY_SAVED)

    @property
    def is_spent(self) -> bool:
        return self._saved < 1.0

    def spend(self) -> bool:
        """Take one retry from the budget; return whether there was one."""
        if self.is_spent:
            return False
        self._saved -= 1.0
        return True


@dataclass(frozen=True)
class RequestTraits:
    has_several_choices: bool = False  # perhaps more than an engine ever takes
    has_remote_media: bool = False  # its client decides whether the download fails
    uses_optional_feature: bool = False  # it depends on how its engine was started


@dataclass(frozen=True)
class Candidates:
    """The executors that could serve a request, and have not failed it."""

    running: Sequence[int] = ()
    released: Sequence[int] = ()  # or starting
    peers: Sequence[str] = ()
    longer_context: Sequence[str] = ()  # peers that may hold a prompt which is too long here
    healthy: Collection[Executor] = ()  # they have not just failed another request
    can_reroute: bool = False  # the scheduler can choose again, since the request is a local user's
    needs_peer: bool = False  # the own engines are no option


class Action(Enum):
    FINISH = auto()
    WAIT = auto()  # in the queue
    REPEAT = auto()  # on the same engine, at once
    TRY_REPLICA = auto()
    START_REPLICA = auto()
    TRY_PEERS = auto()
    TRY_ANY = auto()  # a peer or an own engine that has not refused it
    REROUTE = auto()  # as the scheduler chooses, perhaps to the same executor
    CHECK_HEALTH = auto()  # set `is_alive` of the attempts, and decide again
    SEND_CANARY = auto()  # likewise `is_request_fault` of the last one


@dataclass(frozen=True)
class Step:
    action: Action
    peers: Sequence[str] = ()
    uses_budget: bool = False
    delay_s: float = 0.0  # of a health check


FINISH = Step(Action.FINISH)
_CHECK_FOR_CRASH = Step(Action.CHECK_HEALTH, delay_s=0.5)
"""An engine can take a moment to die after it has reported an error."""


def next_step(attempts: Sequence[Attempt], request: RequestTraits, candidates: Candidates, budget: RetryBudget) -> Step:
    """Return what to do with a request whose attempts have all failed. docs/http_api.md has the rules."""
    last = attempts[-1]
    may_repeat = repeats(attempts) <= MAX_REPEATS
    if last.failure is Failure.BUSY and (may_repeat or last.is_paused or not request.has_several_choices):
        return Step(Action.WAIT)
    if last.failure is Failure.DROPPED and may_repeat:
        return Step(Action.REPEAT)
    if crashes(attempts) >= MAX_CRASHES:
        is_unchecked = any(one.may_have_crashed and one.status and one.is_alive is None and not one.peer for one in attempts)
        return _CHECK_FOR_CRASH if is_unchecked else FINISH
    return (_after_peer if last.peer else _after_engine)(attempts, request, candidates, budget)


def _after_engine(attempts: Sequence[Attempt], request: RequestTraits, candidates: Candidates, budget: RetryBudget) -> Step:
    last = attempts[-1]
    local = [one for one in attempts if not one.peer]
    may_move = len({one.target for one in local if one.was_received and not one.is_aborted}) < MAX_REFUSALS
    is_free = _is_free(last, candidates.running, candidates)
    if candidates.running and may_move and (is_free or not budget.is_spent):
        return Step(Action.TRY_REPLICA, uses_budget=not is_free)
    if candidates.running and may_move and last.is_alive is None and last.status in _AMBIGUOUS:
        return Step(Action.CHECK_HEALTH)  # the work of a lost engine needs no budget
    may_wait = last.is_alive is False and not last.status and repeats(attempts) <= MAX_REPEATS
    if may_wait and candidates.can_reroute and _runs(attempts) < MAX_CRASHES:
        return Step(Action.REROUTE)  # to a peer, to a released replica, or to this engine after its restart

    error = best_error(local)
    if error.failure is Failure.INVALID:
        any_may_differ = error.status in NO_ROUTE or request.uses_optional_feature
        return _try_peers(candidates.peers if any_may_differ else candidates.longer_context)
    if error.is_request_fault:  # or the error was transient
        return Step(Action.REPEAT, uses_budget=True) if _may_run_again(attempts, candidates, budget) else FINISH
    is_unexplained = last.status in _AMBIGUOUS and last.is_alive is not False and last.is_request_fault is None
    if is_unexplained and not last.is_aborted and (candidates.released or request.has_remote_media):
        return Step(Action.SEND_CANARY)
    if candidates.released and may_move:  # by the end of a start, a crashed engine may be back
        return _CHECK_FOR_CRASH if last.may_have_crashed and last.is_alive is None else Step(Action.START_REPLICA)
    return _try_peers(candidates.peers) if error.is_refusal else _after_last_replica(attempts, candidates, budget)


def _after_last_replica(attempts: Sequence[Attempt], candidates: Candidates, budget: RetryBudget) -> Step:
    last = attempts[-1]
    if last.is_aborted and candidates.can_reroute and _has_run_left(attempts, budget):
        return Step(Action.REROUTE)  # a stop aborts more requests at once than the budget holds
    if _may_run_again(attempts, candidates, budget):
        return Step(Action.REROUTE, uses_budget=True)
    if budget.max_runs == 1 or any(one.peer for one in attempts):
        return FINISH
    is_free = _is_free(last, candidates.peers, candidates)
    if candidates.peers and (is_free or not budget.is_spent):
        return Step(Action.TRY_PEERS, candidates.peers, uses_budget=not is_free)
    may_be_gone = last.is_alive is None and not last.status
    return Step(Action.CHECK_HEALTH) if may_be_gone and candidates.healthy else FINISH


def _after_peer(attempts: Sequence[Attempt], request: RequestTraits, candidates: Candidates, budget: RetryBudget) -> Step:
    last = attempts[-1]
    if last.failure is Failure.UNREACHABLE:
        return Step(Action.REROUTE)  # it counts as a declined offer, and the market's terms limit those
    if last.is_refusal or last.is_request_fault:
        is_worth_start = not any(one.is_about_request for one in attempts) or (
            request.uses_optional_feature and not last.is_request_fault
        )
        if candidates.needs_peer or not (candidates.running or is_worth_start):
            return _try_peers(candidates.peers)
        return Step(Action.TRY_ANY)
    if not _has_run_left(attempts, budget) or (last.forbids_retry and candidates.needs_peer and not candidates.peers):
        return FINISH
    is_free = _is_free(last, candidates.healthy, candidates)
    return Step(Action.REROUTE, uses_budget=not is_free) if is_free or not budget.is_spent else FINISH


def _is_free(last: Attempt, targets: Collection[Executor], candidates: Candidates) -> bool:
    """The budget is for an overload, in which executors stay alive and all of them fail."""
    is_lost = last.is_alive is False or last.is_aborted
    return last.failure is not Failure.ERROR or is_lost or any(one in candidates.healthy for one in targets)


def _may_run_again(attempts: Sequence[Attempt], candidates: Candidates, budget: RetryBudget) -> bool:
    has_run_left = attempts[-1].failure is Failure.ERROR and _has_run_left(attempts, budget)
    return has_run_left and candidates.can_reroute and not budget.is_spent


def _has_run_left(attempts: Sequence[Attempt], budget: RetryBudget) -> bool:
    """An owner who allows no retry gets none after an abort either."""
    return budget.max_runs > 1 and _runs(attempts) < budget.max_runs


def _try_peers(peers: Sequence[str]) -> Step:
    return Step(Action.TRY_PEERS, peers) if peers else FINISH


def _runs(attempts: Sequence[Attempt]) -> int:
    """Count the attempts that ran. A dropped stream did if its engine was then gone. The first aborted ones are left out."""
    failures = [one.failure for one in attempts]
    excused = min(sum(one.is_aborted for one in attempts), MAX_REPEATS)
    return failures.count(Failure.ERROR) + [*pairwise(failures)].count((Failure.DROPPED, Failure.UNREACHABLE)) - excused


def repeats(attempts: Sequence[Attempt]) -> int:
    """Count the latest attempts that have failed in the same way."""
    return sum(1 for _ in takewhile(lambda one: one.failure is attempts[-1].failure, reversed(attempts)))


def crashes(attempts: Sequence[Attempt]) -> int:
    """Count the executors that a request may have taken down."""
    return len({one.target for one in attempts if one.may_have_crashed})


def were_engines_stopped(attempts: Sequence[Attempt]) -> bool:
    """Return whether each engine has aborted the request, or has not got it."""
    return all(one.is_aborted or one.failure is Failure.UNREACHABLE for one in attempts)


def best_error(attempts: Sequence[Attempt], avoided: Collection[str] = ()) -> Attempt:
    """Return the attempt whose error helps the client most. `avoided` sellers are known to refuse such requests."""

    def relevance(one: Attempt) -> tuple[bool, ...]:
        return (
            bool(one.peer) and one.status == 429,  # that seller may serve it later
            one.is_about_request and one.status not in NO_ROUTE,
            one.is_about_request or (bool(one.peer) and one.is_refusal),
            one.peer not in avoided,
            one.is_refusal,
            one.was_received,
            one.response is not None,
        )

    return max(reversed(attempts), key=relevance)


def final_response(error: Attempt, attempts: Sequence[Attempt], path: str, text: str) -> WholeResponse:
    """Return an attempt's error, or else 502 with `text`. A request that may crash engines must not be sent again."""
    status, headers, body = error.response or (502, JSON, orjson.dumps(error_body(path, 502, text, "executor_failed")))
    is_dangerous = error.forbids_retry or crashes(attempts) >= MAX_CRASHES
    return status, [*headers, NO_RETRY] if is_dangerous else headers, body
