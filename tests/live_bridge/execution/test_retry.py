"""The failure tables of docs/http_api.md and docs/engines.md, without sockets."""

import random
from dataclasses import replace

import pytest

from live_bridge.execution.attempt import NO_RETRY, SUCCESS, Attempt, Failure
from live_bridge.execution.health import FAILING_S, Health
from live_bridge.execution.retry import Action, Candidates, RequestTraits, RetryBudget, best_error, final_response, next_step
from tests.live_bridge.api.helpers import failed


def spent_budget():
    budget = RetryBudget()
    while budget.spend():
        pass
    return budget


ALONE = Candidates(can_reroute=True)
REPLICA = replace(ALONE, running=[9], healthy=[9])
RELEASED = replace(ALONE, released=[9], healthy=[9])
PEER = replace(ALONE, peers=["zoe"], healthy=["zoe"])
ONLY_PEERS = replace(PEER, needs_peer=True)
PLAIN = RequestTraits()
TOOLS = RequestTraits(uses_optional_feature=True)
LINK = RequestTraits(uses_optional_feature=True, has_remote_media=True)
BUSY = failed(0, Failure.BUSY)
UNREACHABLE = failed(0, Failure.UNREACHABLE, is_alive=False)
DROPPED = failed(0, Failure.DROPPED)
ABORTS = [failed(k, 0, is_aborted=True) for k in range(5)]
ROWS = {
    "five replicas abort": (ABORTS, PLAIN, REPLICA, Action.TRY_REPLICA),
    "an abort and a crash": ([ABORTS[0], failed(1, 0, is_alive=False)], PLAIN, REPLICA, Action.TRY_REPLICA),
    "an abort between two crashes": ([failed(7, 0), ABORTS[0], failed(8, 0)], PLAIN, REPLICA, Action.FINISH),
    "an abort beside a released replica": (ABORTS[:1], PLAIN, RELEASED, Action.START_REPLICA),
    "all replicas abort": (ABORTS[:2], PLAIN, ALONE, Action.REROUTE),
    "an engine that always aborts": (ABORTS[:1] * 5, PLAIN, ALONE, Action.FINISH),
    "two sellers abort": ([failed(name, 0, is_aborted=True) for name in ("ann", "bob")], PLAIN, ONLY_PEERS, Action.REROUTE),
    "a full queue": ([BUSY] * 9, PLAIN, ALONE, Action.WAIT),
    "more choices than the queue holds": ([BUSY] * 4, RequestTraits(has_several_choices=True), ALONE, Action.FINISH),
    "a dropped stream": ([DROPPED], PLAIN, REPLICA, Action.REPEAT),
    "a stream that is always dropped": ([DROPPED] * 4, PLAIN, ALONE, Action.FINISH),
    "a refused connection": ([UNREACHABLE], PLAIN, ALONE, Action.REROUTE),
    "connections that are always refused": ([UNREACHABLE] * 4, PLAIN, ALONE, Action.FINISH),
    "a first failure": ([failed(0, 500)], PLAIN, ALONE, Action.REROUTE),
    "a second failure": ([failed(0, 500)] * 2, PLAIN, ALONE, Action.FINISH),
    "a second failure beside a peer": ([failed(0, 500)] * 2, PLAIN, PEER, Action.TRY_PEERS),
    "a failure of sold work": ([failed(0, 500)], PLAIN, Candidates(), Action.FINISH),
    **{f"{code} beside a replica": ([failed(0, code)], PLAIN, REPLICA, Action.TRY_REPLICA) for code in (0, 400, 404, 429, 500)},
    "four replicas refuse": ([failed(k, 400) for k in range(4)], PLAIN, REPLICA, Action.FINISH),
    **{f"outage {code}": ([failed(0, code)], PLAIN, RELEASED, Action.START_REPLICA) for code in (401, 403, 429)},
    "a possible crash before a start": ([failed(0, 503)], PLAIN, RELEASED, Action.CHECK_HEALTH),
    "an engine that restarts and crashes again": ([DROPPED, UNREACHABLE] * 2, PLAIN, ALONE, Action.FINISH),
    "an outage beside a peer": ([failed(0, 429)], PLAIN, PEER, Action.TRY_PEERS),
    "a missing route": ([failed(0, 501)], PLAIN, PEER, Action.TRY_PEERS),
    "refused tools": ([failed(0, 400)], TOOLS, PEER, Action.TRY_PEERS),
    "a long prompt": ([failed(0, 400)], PLAIN, replace(PEER, longer_context=["zoe"]), Action.TRY_PEERS),
    "an invalid request": ([failed(0, 400)], PLAIN, replace(PEER, released=[9]), Action.FINISH),
    "500 before a start": ([failed(0, 500)], PLAIN, RELEASED, Action.SEND_CANARY),
    "500 for a link": ([failed(0, 500)], LINK, ALONE, Action.SEND_CANARY),
    "500 for the canary too": ([failed(0, 500, is_request_fault=False, is_alive=True)], LINK, RELEASED, Action.START_REPLICA),
    "500 for this request alone": ([failed(0, 500, is_request_fault=True), failed(0, 500)], LINK, RELEASED, Action.FINISH),
    "two errors": ([failed(k, 500) for k in (0, 1)], PLAIN, REPLICA, Action.CHECK_HEALTH),
    "two errors of healthy engines": ([failed(k, 500, is_alive=True) for k in (0, 1)], PLAIN, REPLICA, Action.TRY_REPLICA),
    "two crashes": ([failed(k, 500, is_alive=False) for k in (0, 1)], PLAIN, REPLICA, Action.FINISH),
    "two crashes without an error": ([DROPPED, UNREACHABLE, failed(1, 0)], PLAIN, REPLICA, Action.FINISH),
    "a peer fails": ([failed("ann", 500)], PLAIN, REPLICA, Action.REROUTE),
    "two peers fail": ([failed("ann", 500), failed("bob", 0)], PLAIN, ONLY_PEERS, Action.FINISH),
    "a peer declines accepted work": ([failed("ann", Failure.UNREACHABLE)] * 3, PLAIN, ALONE, Action.REROUTE),
    "a peer refuses": ([failed("ann", 400)], PLAIN, REPLICA, Action.TRY_ANY),
    "a peer refuses its model": ([failed("ann", 400)], PLAIN, ONLY_PEERS, Action.TRY_PEERS),
    "a peer refuses what is not worth a start": ([failed("ann", 400)], PLAIN, RELEASED, Action.FINISH),
    "a peer refuses tools": ([failed("ann", 400)], TOOLS, RELEASED, Action.TRY_ANY),
    "a peer meets a dead link": ([failed("ann", 500, is_request_fault=True)], LINK, RELEASED, Action.FINISH),
    "the only seller reports crashes": (
        [failed("ann", 500, forbids_retry=True)],
        PLAIN,
        replace(ALONE, needs_peer=True),
        Action.FINISH,
    ),
    "a seller cannot forbid others": ([failed("ann", 500, forbids_retry=True)], PLAIN, ONLY_PEERS, Action.REROUTE),
}


@pytest.mark.parametrize("row", ROWS)
def test_the_step_after_a_failure(row):
    attempts, request, candidates, action = ROWS[row]
    assert next_step(attempts, request, candidates, RetryBudget()).action is action


@pytest.mark.promise("R3", "R5")
@pytest.mark.parametrize(("executor", "candidates"), [(0, REPLICA), (0, PEER), ("ann", REPLICA), ("ann", ONLY_PEERS)])
def test_the_budget_limits_retries_only_while_all_executors_fail(executor, candidates):
    overloaded = replace(candidates, healthy=[])
    error, lost = [failed(executor, 503)], [failed(executor, 0, is_alive=False)]
    assert next_step(error, PLAIN, candidates, spent_budget()).action is not Action.FINISH
    assert next_step(lost, PLAIN, overloaded, spent_budget()).action is not Action.FINISH
    assert next_step(error, PLAIN, overloaded, spent_budget()).action is Action.FINISH
    assert next_step(error, PLAIN, overloaded, RetryBudget()).uses_budget


@pytest.mark.parametrize("candidates", [ALONE, replace(REPLICA, healthy=[])])
def test_an_abort_needs_no_budget(candidates):
    assert next_step(ABORTS[:1], PLAIN, candidates, spent_budget()).action in (Action.REROUTE, Action.TRY_REPLICA)


def test_an_owner_who_allows_no_retry_gets_none_after_an_abort():
    assert next_step(ABORTS[:1], PLAIN, ALONE, RetryBudget(1)).action is Action.FINISH


def test_an_engine_is_probed_before_the_budget_fails_its_work():
    assert next_step([failed(0, 500)], PLAIN, replace(REPLICA, healthy=[]), spent_budget()).action is Action.CHECK_HEALTH


@pytest.mark.promise("R5")
def test_a_request_crashes_at_most_two_of_many_replicas_however_they_fail():
    chance = random.Random(0)
    for _ in range(500):
        attempts, engine, action = [], 0, Action.REPEAT
        while action is not Action.FINISH:
            if action in (Action.TRY_REPLICA, Action.START_REPLICA, Action.REROUTE):
                engine += 1
            is_dead = attempts and attempts[-1].executor == engine
            how = chance.choice([Failure.UNREACHABLE, 500] if is_dead else [0, 500, 503, Failure.DROPPED])
            attempts.append(failed(engine, how, is_alive=False))
            action = next_step(attempts, PLAIN, chance.choice([REPLICA, RELEASED]), RetryBudget(6)).action
        assert engine == 1
        assert NO_RETRY in final_response(best_error(attempts), attempts, "/v1/messages", "")[1]


def test_the_client_gets_the_error_about_its_request_and_none_about_a_key_of_the_node():
    attempts = [failed(0, 404), failed("ann", 400), failed("bob", 403), failed(1, 401)]
    assert best_error(attempts).status == 400
    assert final_response(attempts[-1], attempts, "/v1/completions", "")[0] == 502


def test_one_outage_counts_once_and_each_further_one_doubles_the_pause():
    health = Health()
    for start_s, pause_s in (0.0, 2.0), (100.0, 4.0), (200.0, 8.0):
        for _ in range(24):
            health.record(failed("ann", 0, started_s=start_s), start_s + 10.0)
        assert health.is_avoided("ann", start_s + 9.9 + pause_s)
        assert not health.is_avoided("ann", start_s + 10.0 + pause_s)
    health.record(Attempt("ann", outcome=SUCCESS), 211.0)
    assert not health.is_avoided("ann", 211.0) and health.is_healthy("ann", 211.0)


def test_an_error_with_a_status_is_no_outage_by_itself():
    health = Health()
    health.record(failed("ann", 500, started_s=0.0), 1.0)
    assert not health.is_avoided("ann", 1.0)
    assert not health.is_healthy("ann", 1.0) and health.is_healthy("ann", 1.1 + FAILING_S)
