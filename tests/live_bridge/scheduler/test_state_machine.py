"""The scheduler of a node: which commands an event leads to, and that nothing is left of a request that has ended.

The rules themselves are tested in tests/market, and that both worlds decide the same in test_two_worlds.py.
"""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, precondition, rule

from live_bridge.execution.assignment import TOO_LATE
from live_bridge.observability.metrics import IGNORED, NodeMetrics
from live_bridge.scheduler import events as on
from live_bridge.scheduler.replay import dump
from live_bridge.scheduler.routing import NO_PROVIDER, QUEUE_FULL
from live_bridge.scheduler.state_machine import Scheduler
from tests.live_bridge.schedulers import (
    ALWAYS,
    NEVER,
    PATIENT,
    PEERS,
    PROFILE,
    SLOW,
    TERMS,
    URGENT,
    news,
    runner_of,
    scheduler,
)
from wwwserve.market import membership
from wwwserve.market.engine_model import BLOCK_TOKENS

ARRIVAL = on.RequestArrived("r", PATIENT, 100, 50)
OFFER = on.OfferReceived("g", "ann", PATIENT, 100, 50, 200.0, is_vote=False)
VOTE = on.OfferReceived("v", "ann", URGENT, 100, 16, 200.0, is_vote=True)
TICK = on.Tick(1.0, {})


def offered_to(commands: list[on.Command]) -> str:
    """The peer that the last of these commands offers a request to."""
    assert isinstance(commands[-1], on.SendOffer)
    return commands[-1].peer


def delegated(provider: Scheduler, request: str = "r") -> str:
    """Let a request arrive and a peer accept it; returns the peer."""
    peer = offered_to(provider.handle(on.RequestArrived(request, PATIENT, 100, 50), 1.0))
    assert provider.handle(on.OfferAnswered(request, peer, "accepted"), 1.0) == [on.SendWork(request, peer)]
    return peer


# -- own requests


def test_a_request_that_fits_runs_here() -> None:
    assert scheduler().handle(ARRIVAL, 1.0) == [on.RunLocally("r")]


def test_a_request_that_does_not_fit_is_offered_for_its_price() -> None:
    [command] = scheduler(policy=ALWAYS).handle(ARRIVAL, 1.0)
    assert isinstance(command, on.SendOffer) and command.peer in PEERS
    assert (command.request, command.price_micro) == ("r", 1_000_000)


def test_a_declined_request_is_offered_to_each_peer_once_and_then_runs_here() -> None:
    provider = scheduler(policy=ALWAYS)
    asked = [offered_to(provider.handle(ARRIVAL, 1.0))]
    for answer in ("declined", "timeout"):
        asked.append(offered_to(provider.handle(on.OfferAnswered("r", asked[-1], answer), 1.0)))
    assert sorted(asked) == sorted(PEERS)
    assert provider.handle(on.OfferAnswered("r", asked[-1], "declined"), 1.0) == [on.RunLocally("r")]
    assert provider.peers.with_status(membership.SUSPECT) == [asked[1]], "silence makes a peer suspect, a refusal does not"


def test_a_request_whose_peer_failed_is_offered_to_another() -> None:
    provider = scheduler(policy=ALWAYS, peers=("ann", "ben"))
    failed = delegated(provider)
    assert {failed, offered_to(provider.handle(on.ExecutorFailed("r"), 2.0))} == {"ann", "ben"}


def test_work_that_peers_accept_and_then_refuse_runs_here() -> None:
    provider, refused = scheduler(policy=ALWAYS), list[str]()
    commands = provider.handle(ARRIVAL, 1.0)
    for _ in PEERS:
        refused.append(offered_to(commands))
        provider.handle(on.OfferAnswered("r", refused[-1], "accepted"), 1.0)
        commands = provider.handle(on.ExecutorFailed("r", refused=True), 1.0)
    assert sorted(refused) == sorted(PEERS) and commands == [on.RunLocally("r")]
    assert provider.node.delegated_out == 0


def test_a_peer_that_refuses_work_for_its_model_is_not_asked_again() -> None:
    provider = scheduler()
    arrival = on.RequestArrived("r", PATIENT, 100, 50, ["ann"])
    assert offered_to(provider.handle(arrival, 1.0)) == "ann"
    provider.handle(on.OfferAnswered("r", "ann", "accepted"), 1.0)
    commands = [
        provider.handle(event, now) for event, now in ((on.ExecutorFailed("r", refused=True), 1.0), (TICK, 2.0), (TICK, 7.0))
    ]
    assert [[command for command in found if not isinstance(command, on.MoveStake)] for found in commands] == [
        [],
        [],
        [on.Fail("r", NO_PROVIDER)],
    ]


def test_a_request_for_more_tokens_than_the_engine_can_hold_says_nothing_about_the_others() -> None:
    provider = scheduler()
    provider.handle(on.RequestArrived("r", PATIENT, 10**6, 10**14), 1.0)
    largest = BLOCK_TOKENS * PROFILE.kv_blocks
    assert (provider.node.mean_prompt, provider.node.mean_forecast) == (largest, largest)


def test_a_request_whose_engine_failed_is_routed_anew() -> None:
    provider = scheduler()
    provider.handle(ARRIVAL, 1.0)
    provider.handle(on.PolicyDecided(*ALWAYS), 1.0)
    assert offered_to(provider.handle(on.ExecutorFailed("r"), 2.0)) in PEERS


def test_requests_wait_in_order_for_a_full_engine() -> None:
    provider = scheduler(policy=NEVER, profile=SLOW)
    started = [provider.handle(on.RequestArrived(f"r{k}", PATIENT, 10, 10), 1.0) for k in range(5)]
    assert started == [[on.RunLocally("r0")], [on.RunLocally("r1")], [on.RunLocally("r2")], [], []], "one waits in the engine"
    assert provider.handle(on.RequestFinished("r0", answered=True, latency_s=1.0), 2.0) == [on.RunLocally("r3")]


def test_urgent_requests_are_served_before_patient_ones() -> None:
    provider = scheduler(policy=NEVER, profile=SLOW)
    for k, tier in enumerate((PATIENT, PATIENT, PATIENT, PATIENT, URGENT, PATIENT, URGENT)):
        provider.handle(on.RequestArrived(f"r{k}", tier, 10, 10), 1.0)
    started = [provider.handle(on.RequestFinished(f"r{k}", answered=True, latency_s=1.0), 2.0) for k in (0, 1, 2, 4)]
    assert started == [[on.RunLocally("r4")], [on.RunLocally("r6")], [on.RunLocally("r3")], [on.RunLocally("r5")]]


def test_a_request_that_still_waits_at_its_deadline_fails_where_the_terms_say_so() -> None:
    given_up = on.Fail("r3", TOO_LATE)
    for give_up in (0, 1):
        provider = scheduler(policy=NEVER, profile=SLOW, terms=replace(TERMS, give_up=give_up))
        for k in range(4):
            provider.handle(on.RequestArrived(f"r{k}", URGENT, 10, 10), 1.0)
        assert given_up not in provider.handle(TICK, 20.0)
        assert (given_up in provider.handle(TICK, 21.1)) == bool(give_up)


@pytest.mark.promise("R15")
def test_a_request_that_would_wait_past_its_deadline_is_rejected_at_once_and_a_waiting_one_when_it_would() -> None:
    provider = scheduler(policy=NEVER, profile=SLOW, terms=replace(TERMS, give_up=1), max_waiting=100)
    provider.handle(on.RequestArrived("r", URGENT, 10, 10), 0.0)
    provider.handle(on.RequestFinished("r", answered=True, latency_s=10.0, tokens=10), 10.0)
    tiers = (URGENT, URGENT, URGENT, URGENT, PATIENT)
    *_, [rejected], waiting = [provider.handle(on.RequestArrived(f"r{k}", tier, 10, 1000), 10.0) for k, tier in enumerate(tiers)]
    assert isinstance(rejected, on.Reject) and 0.0 < rejected.retry_s < 20.0, "two run, one waits in the engine"
    assert provider.handle(on.RequestFinished("r3", answered=False, latency_s=0.0), 10.0) == waiting == []
    later = [[type(command) for command in provider.handle(TICK, now)] for now in (11.0, 205.0)]
    assert [on.Reject in commands for commands in later] == [False, True]


@pytest.mark.promise("R15")
def test_a_request_is_rejected_when_too_many_wait_that_are_served_before_it() -> None:
    provider = scheduler(policy=NEVER, profile=SLOW, max_waiting=2)
    commands = [
        provider.handle(on.RequestArrived(f"r{k}", tier, 10, 10), 1.0)
        for k, tier in enumerate((PATIENT, PATIENT, PATIENT, PATIENT, PATIENT, PATIENT, URGENT))
    ]
    assert commands[3:] == [[], [], [on.Reject("r5", QUEUE_FULL, 1.0)], []]


@pytest.mark.promise("R15")
def test_a_client_that_floods_the_queue_delays_and_displaces_its_own_requests() -> None:
    provider = scheduler(policy=NEVER, profile=SLOW, max_waiting=6)

    def arrive(client: str, count: int) -> list[on.Command]:
        arrivals = [on.RequestArrived(f"{client}{k}", PATIENT, 10, 10, [], client) for k in range(count)]
        return [command for arrival in arrivals for command in provider.handle(arrival, 1.0)]

    assert arrive("flood", 9) == [on.RunLocally(f"flood{k}") for k in range(3)]
    assert arrive("calm", 2) == [on.Reject(f"flood{k}", QUEUE_FULL, 1.0) for k in (8, 7)]
    started = ["flood0", "flood1", "flood2"]
    for request in started:  # which grows
        commands = provider.handle(on.RequestFinished(request, answered=True, latency_s=1.0, tokens=10), 2.0)
        started += [command.request for command in commands if isinstance(command, on.RunLocally)]
    assert started[3:] == ["calm0", "flood3", "calm1", "flood4", "flood5", "flood6"], "turn by turn while both wait"


def test_a_request_that_no_peer_can_be_asked_to_take_keeps_its_place_among_those_of_other_clients() -> None:
    provider = scheduler(policy=(4, 1, 2), profile=SLOW)
    provider.handle(on.BalancesUpdated([[peer, 0, 0, 0, 0] for peer in PEERS]), 0.0)  # without stake no peer is drawn
    for client, count in (("flood", 8), ("calm", 2)):
        for k in range(count):
            provider.handle(on.RequestArrived(f"{client}{k}", PATIENT, 10, 90, [], client), 0.0)
    for now in range(1, 6):
        provider.handle(TICK, float(now))
    assert provider.handle(on.RequestFinished("flood0", answered=True, latency_s=6.0), 6.0) == [on.RunLocally("calm0")]


def test_what_a_client_got_from_peers_before_does_not_delay_it_now() -> None:
    provider = scheduler(policy=ALWAYS, profile=SLOW)
    for k in range(9):
        peer = offered_to(provider.handle(on.RequestArrived(f"d{k}", PATIENT, 10, 10, [], "old"), 1.0))
        provider.handle(on.OfferAnswered(f"d{k}", peer, "accepted"), 1.0)
        provider.handle(on.RequestFinished(f"d{k}", answered=True, latency_s=1.0, tokens=10), 2.0)
    provider.handle(on.PolicyDecided(*NEVER), 3.0)
    for request, client in (("r0", ""), ("r1", ""), ("r2", ""), ("new0", "new"), ("new1", "new"), ("new2", "new"), ("old0", "old")):
        provider.handle(on.RequestArrived(request, PATIENT, 10, 10, [], client), 3.0)
    started = [provider.handle(on.RequestFinished(f"r{k}", answered=True, latency_s=1.0), 4.0) for k in range(3)]
    assert [on.RunLocally("old0")] in started


def test_a_waiting_request_that_no_longer_fits_is_offered_at_the_next_tick() -> None:
    provider = scheduler(policy=NEVER, profile=SLOW)
    for k in range(6):
        provider.handle(on.RequestArrived(f"r{k}", PATIENT, 10, 60), 1.0)
    provider.handle(on.PolicyDecided(4, 3, 2), 2.0)
    offered = [command.request for command in provider.handle(TICK, 3.0) if isinstance(command, on.SendOffer)]
    assert sorted(offered) == ["r3", "r4", "r5"]


# -- a model that only peers serve

ELSEWHERE = on.RequestArrived("r", PATIENT, 100, 50, ["ben", "cas"])


def test_a_request_whose_model_only_peers_serve_is_offered_to_them_whatever_the_policy() -> None:
    provider = scheduler(policy=NEVER)
    asked = [offered_to(provider.handle(ELSEWHERE, 1.0))]
    asked.append(offered_to(provider.handle(on.OfferAnswered("r", asked[0], "declined"), 1.0)))
    assert sorted(asked) == ["ben", "cas"]
    assert provider.handle(on.OfferAnswered("r", asked[1], "accepted"), 1.0) == [on.SendWork("r", asked[1])]


def test_it_waits_while_they_decline_and_is_given_up_at_its_deadline() -> None:
    provider = scheduler(policy=NEVER)
    commands = provider.handle(replace(ELSEWHERE, peers=["ben"]), 1.0)
    for asked_s, now in ((1.0, 100.0), (100.0, 201.0)):
        assert offered_to(commands) == "ben"
        assert provider.handle(on.OfferAnswered("r", "ben", "declined"), asked_s) == []
        commands = provider.handle(TICK, now)
    assert provider.handle(on.OfferAnswered("r", "ben", "declined"), 201.0) == []
    assert provider.handle(TICK, 202.0)[-1] == on.Fail("r", TOO_LATE)


def test_it_fails_when_none_of_them_can_be_asked() -> None:
    provider = scheduler(policy=NEVER)
    assert provider.handle(replace(ELSEWHERE, peers=["a peer that is gone"]), 1.0) == []
    assert [provider.handle(TICK, now)[-1] == on.Fail("r", NO_PROVIDER) for now in (5.0, 6.0)] == [False, True]


@pytest.mark.parametrize(("answer", "fails"), [("declined", True), ("busy", False)])
def test_peers_that_host_another_tier_are_asked_last_and_waited_for_while_they_are_busy(answer: on.Answer, *, fails: bool) -> None:
    provider = scheduler(policy=NEVER)
    provider.handle(on.PeersUpdated([news("ben", 6, hosts=(1, 0, 0))]), 1.0)
    assert offered_to(provider.handle(ELSEWHERE, 1.0)) == "cas"
    assert offered_to(provider.handle(on.OfferAnswered("r", "cas", "timeout"), 1.0)) == "ben"
    assert provider.handle(on.OfferAnswered("r", "ben", answer), 1.0) == []
    assert offered_to(provider.handle(TICK, 5.0)) == "ben"
    commands = provider.handle(on.OfferAnswered("r", "ben", answer), 6.0)
    assert commands == ([on.Fail("r", NO_PROVIDER)] if fails else [])


@pytest.mark.parametrize("policy", [(0, 0, 0), (1, 4, 2), None])
def test_work_for_a_model_that_the_origin_lacks_is_taken_while_there_is_a_place(policy: tuple[int, int, int] | None) -> None:
    provider = scheduler(policy=policy, profile=SLOW)
    offers = [replace(OFFER, request=f"g{k}", forecast_tokens=10, is_only_here=True) for k in range(4)]
    answers = [provider.handle(offer, 1.0)[0] for offer in offers]
    assert answers == [on.Accept("g0"), on.Accept("g1"), on.Decline("g2"), on.Decline("g3")]
    assert provider.node.offers_declined == 2
    assert provider.handle(replace(offers[0], request="late", remaining_s=1.0), 1.0) == [on.Decline("late")]


# -- an engine that is down


def test_a_provider_without_an_engine_offers_its_requests_and_accepts_nothing() -> None:
    provider = scheduler()
    provider.handle(on.EngineDown(), 1.0)
    assert offered_to(provider.handle(ARRIVAL, 1.0)) in PEERS
    assert provider.handle(OFFER, 1.0) == [on.Decline("g")]
    assert provider.handle(VOTE, 1.0) == [on.Decline("v")]


def test_requests_fail_when_the_engine_stays_down() -> None:
    provider = scheduler(peers=())
    provider.handle(on.EngineDown(), 1.0)
    assert provider.handle(ARRIVAL, 1.0) == []
    assert not [command for command in provider.handle(TICK, 5.0) if isinstance(command, on.Fail)]
    assert on.Fail("r", "the engine is down and no peer accepts work") in provider.handle(TICK, 6.0)


def test_all_waiting_requests_start_when_a_large_engine_returns() -> None:
    provider = scheduler(peers=(), profile=replace(PROFILE, max_num_seqs=1000, kv_blocks=100_000))
    provider.handle(on.EngineDown(), 1.0)
    for k in range(500):
        assert provider.handle(on.RequestArrived(f"r{k}", PATIENT, 10, 10), 1.0) == []
    assert provider.handle(on.EngineUp(), 2.0) == [on.RunLocally(f"r{k}") for k in range(500)]


# -- work of others


def test_accepted_work_runs_when_its_content_arrives() -> None:
    provider = scheduler()
    assert provider.handle(OFFER, 1.0) == [on.Accept("g")]
    assert provider.handle(on.WorkReceived("g"), 1.1) == [on.RunLocally("g")]


def test_offers_that_claim_endless_time_take_no_more_than_the_committed_places() -> None:
    provider = scheduler(policy=(4, 2, 2))
    provider.handle(on.GossipRound(), 0.0)  # places are counted anew
    offers = [replace(OFFER, request=f"g{k}", prompt_tokens=1, forecast_tokens=1, remaining_s=1e8) for k in range(100)]
    accepted = [offer.request for offer in offers if provider.handle(offer, 0.0) == [on.Accept(offer.request)]]
    assert accepted == [f"g{k}" for k in range(5)], "40 % of 27,168 KV tokens, at 2,000 a request"


def test_late_answers_are_neither_income_nor_spending() -> None:
    provider = scheduler(policy=ALWAYS)
    delegated(provider)
    provider.handle(OFFER, 1.0)
    for request in ("r", "g"):
        provider.handle(on.RequestFinished(request, answered=True, latency_s=201.0), 202.0)
    assert (provider.node.income_micro, provider.node.spend_micro) == (0, 0)


def test_a_provider_that_accepts_no_work_votes_all_the_same() -> None:
    provider = scheduler(policy=(0, 2, 2))
    assert provider.handle(OFFER, 1.0) == [on.Decline("g")]
    assert provider.handle(VOTE, 1.0) == [on.Accept("v")]


def test_a_provider_that_leaves_declines_everything() -> None:
    provider = scheduler()
    provider.handle(on.PeerLeaving("me"), 1.0)
    assert provider.handle(OFFER, 1.0) == [on.Decline("g")]
    assert provider.handle(VOTE, 1.0) == [on.Decline("v")]


@pytest.mark.promise("R15")
def test_a_patient_request_waits_however_long_beside_one_that_is_rejected() -> None:
    provider = scheduler(policy=NEVER, profile=SLOW, terms=replace(TERMS, give_up=1, stake_rate=0.0), max_waiting=99)
    for name in "abcde":
        provider.handle(on.RequestArrived(name, PATIENT, 10, 10, is_patient=name != "e"), 0.0)
    assert [(type(command), command.request) for command in provider.handle(TICK, 1000.0)] == [(on.Reject, "e")]
    assert provider.handle(on.RequestFinished("a", True, 5000.0), 5000.0) == [on.RunLocally("d")]


# -- stake and decisions


def test_stake_moves_towards_the_collateral_for_the_places_that_the_policy_commits() -> None:
    provider = scheduler(policy=(4, 2, 4), profile=SLOW, terms=replace(TERMS, collateral=5.0))
    assert provider.handle(TICK, 1.0) == [on.MoveStake(2_000_000)], "towards 10, as fast as the terms allow"
    provider.handle(on.PolicyDecided(4, 2, 0), 1.0)
    assert provider.handle(TICK, 2.0) == [on.MoveStake(-1_000_000)]
    provider.handle(on.PolicyDecided(4, 2, 1), 2.0)
    assert provider.handle(TICK, 3.0) == []


def test_the_papers_rules_apply_until_a_policy_decides_and_when_it_fails() -> None:
    provider = scheduler(policy=None, terms=replace(TERMS, paper_offload=1.0, paper_usage_target=0.0))
    assert offered_to(provider.handle(on.RequestArrived("a", PATIENT, 100, 50), 1.0)) in PEERS
    provider.handle(on.PolicyDecided(*NEVER), 1.0)
    assert provider.handle(on.RequestArrived("b", PATIENT, 100, 50), 1.0) == [on.RunLocally("b")]
    provider.handle(on.FallbackActive(), 1.0)
    assert offered_to(provider.handle(on.RequestArrived("c", PATIENT, 100, 50), 1.0)) in PEERS


# -- peers


def test_a_silent_peer_is_lost_and_only_its_requests_are_abandoned() -> None:
    provider = scheduler(peers=("ann", "ben"), policy=ALWAYS)
    at = {f"r{k}": delegated(provider, f"r{k}") for k in range(12)}
    assert set(at.values()) == {"ann", "ben"}
    commands: list[on.Command] = []
    for second in range(1, 60):
        provider.handle(on.PeersUpdated([news("ben", 5 + second)]), float(second))
        commands += [each for each in provider.handle(on.GossipRound(), float(second)) if each != on.SendGossip("ben")]
    assert commands[-1 - list(at.values()).count("ann") :] == [
        on.PeerLost("ann"),
        *(on.AbandonPeer(request) for request, peer in at.items() if peer == "ann"),
    ]


def test_a_node_that_joins_says_at_once_what_it_hosts() -> None:
    row = scheduler(policy=None, peers=()).world.row[0]
    assert (row.version, list(row.hosts)) == (membership.INCARNATION, [1, 1, 1])


def test_what_peers_say_about_this_node_changes_nothing() -> None:
    provider = scheduler()
    before = dump(provider.world.row)
    provider.handle(on.PeersUpdated([news("me", 1 << 60, wait_s=99.0)]), 0.0)
    assert dump(provider.world.row) == before


def test_a_peer_that_leaves_gets_no_offers() -> None:
    provider = scheduler(policy=ALWAYS, peers=("ann",))
    provider.handle(on.PeerLeaving("ann"), 1.0)
    assert provider.handle(ARRIVAL, 1.0) == [on.RunLocally("r")]


def test_the_index_of_an_evicted_peer_is_used_again_but_members_keep_theirs() -> None:
    provider = scheduler(peers=("ann",))
    provider.handle(on.PeersUpdated([news("dee")]), 0.0)
    for peer in ("ann", "dee"):
        provider.handle(on.PeerLeaving(peer), 1.0)
        provider.handle(on.PeerEvicted(peer), 1.0)
    provider.handle(on.PeersUpdated([news("eve")]), 0.0)
    assert provider.peers.ids == ["me", "ann", "eve"]


# -- duels

DUELS = replace(TERMS, duel_rate=1.0, duel_timeout_s=60.0)


def duel() -> tuple[Scheduler, str, str]:
    """A request that was accepted by one peer, and its duplicate by another."""
    provider = scheduler(policy=ALWAYS, peers=("ann", "ben", "cas", "dee", "eve"), terms=DUELS)
    a = offered_to(provider.handle(ARRIVAL, 1.0))
    sent, started, offer = provider.handle(on.OfferAnswered("r", a, "accepted"), 1.0)
    assert (sent, started) == (on.SendWork("r", a), on.StartDuel("r", "r:copy"))
    b = offered_to([offer])
    assert provider.handle(on.OfferAnswered("r:copy", b, "accepted"), 1.0) == [on.SendWork("r:copy", b)]
    return provider, a, b


def judged() -> tuple[Scheduler, str, str, list[str]]:
    """A duel with both answers, and its judges."""
    provider, a, b = duel()
    assert provider.handle(on.RequestFinished("r", answered=True, latency_s=4.0), 5.0) == []
    commands = provider.handle(on.RequestFinished("r:copy", answered=True, latency_s=5.0), 6.0)
    judges = [command.judge for command in commands if isinstance(command, on.RequestVote)]
    assert commands == [on.RequestVote("r", judge, 1_000_000) for judge in judges]
    return provider, a, b, judges


def test_a_duel_is_settled_when_all_have_voted() -> None:
    provider, a, b, judges = judged()
    assert provider.handle(on.VoteReceived("r", judges[0], "A"), 7.0) == []
    assert provider.handle(on.VoteReceived("r", judges[1], "abstain"), 7.0) == []
    votes = [[judges[0], "A"], [judges[1], "abstain"], [judges[2], "B"]]
    assert provider.handle(on.VoteReceived("r", judges[2], "B"), 8.0) == [on.SettleDuel("r", a, b, votes)]


@pytest.mark.promise("J5")
def test_a_duel_is_settled_with_the_votes_in_hand_when_its_time_is_over() -> None:
    provider, a, b, judges = judged()
    provider.handle(on.VoteReceived("r", judges[1], "B"), 7.0)
    votes = [[judges[0], "absent"], [judges[1], "B"], [judges[2], "absent"]]
    assert on.SettleDuel("r", a, b, votes) not in provider.handle(TICK, 60.0)
    assert on.SettleDuel("r", a, b, votes) in provider.handle(TICK, 61.0)


def test_a_duel_without_a_vote_is_cancelled() -> None:
    provider, _, _, judges = judged()
    assert [provider.handle(on.VoteReceived("r", judge, "absent"), 7.0) for judge in judges] == [[], [], [on.CancelDuel("r")]]
    assert on.CancelDuel("r") in judged()[0].handle(TICK, 61.0)


@pytest.mark.parametrize("request_id", ["r", "r:copy"])
def test_a_duel_without_one_of_its_answers_is_cancelled(request_id: str) -> None:
    provider, _, _ = duel()
    assert provider.handle(on.RequestFinished(request_id, answered=False, latency_s=4.0), 5.0) == [on.CancelDuel("r")]
    assert on.CancelDuel("r") in duel()[0].handle(TICK, 61.0)


def test_a_duel_is_cancelled_when_its_first_executor_fails() -> None:
    provider, a, _ = duel()
    cancelled, offer = provider.handle(on.ExecutorFailed("r"), 5.0)
    assert cancelled == on.CancelDuel("r") and offered_to([offer]) != a


def test_a_duel_for_which_there_are_too_few_judges_is_cancelled() -> None:
    provider = scheduler(policy=ALWAYS, peers=("ann", "ben"), terms=DUELS)
    a = offered_to(provider.handle(ARRIVAL, 1.0))
    b = offered_to(provider.handle(on.OfferAnswered("r", a, "accepted"), 1.0))
    provider.handle(on.OfferAnswered("r:copy", b, "accepted"), 1.0)
    provider.handle(on.RequestFinished("r", answered=True, latency_s=4.0), 5.0)
    assert provider.handle(on.RequestFinished("r:copy", answered=True, latency_s=4.0), 5.0) == [on.CancelDuel("r")]
    assert provider.duels_open() == 0


def test_a_duplicate_that_nobody_takes_is_cancelled_and_its_request_goes_on() -> None:
    provider = scheduler(policy=ALWAYS, peers=("ann", "ben"), terms=DUELS)
    a = offered_to(provider.handle(ARRIVAL, 1.0))
    b = offered_to(provider.handle(on.OfferAnswered("r", a, "accepted"), 1.0))
    assert provider.handle(on.OfferAnswered("r:copy", b, "declined"), 2.0) == [on.CancelDuplicate("r:copy"), on.CancelDuel("r")]
    assert list(provider.slots) == ["r"]


# -- events that do not fit the state


def finished(provider: Scheduler) -> None:
    provider.handle(ARRIVAL, 1.0)
    provider.handle(on.RequestFinished("r", answered=False, latency_s=0.5), 1.5)


def offered(provider: Scheduler) -> None:
    provider.handle(ARRIVAL, 1.0)


def nothing(_: Scheduler) -> None: ...


UNFIT: list[tuple[str, Callable[[Scheduler], Any], on.Event]] = [
    ("answer_without_offer", finished, on.OfferAnswered("r", "ann", "accepted")),
    ("answer_without_offer", offered, on.OfferAnswered("r", "a peer that was not asked", "accepted")),
    ("answer_without_offer", delegated, on.OfferAnswered("r", "ann", "declined")),
    ("work_without_offer", nothing, on.WorkReceived("g")),
    ("work_without_offer", offered, on.WorkReceived("r")),
    ("failure_without_work", finished, on.ExecutorFailed("r")),
    ("failure_without_work", offered, on.ExecutorFailed("r")),
    ("end_without_work", finished, on.RequestFinished("r", answered=True, latency_s=1.0)),
    ("vote_without_duel", nothing, on.VoteReceived("r", "ann", "A")),
]


@pytest.mark.parametrize(("reason", "prepare", "event"), UNFIT)
def test_an_event_that_does_not_fit_the_state_changes_nothing_and_is_counted(
    reason: str, prepare: Callable[[Scheduler], Any], event: on.Event
) -> None:
    provider, metrics = scheduler(policy=ALWAYS), NodeMetrics()
    prepare(provider)
    provider.handle(on.MetricsStale(), 2.0)  # tables grow before an event is handled, if at all
    before = dump(provider)
    assert runner_of(provider, metrics=metrics).dispatch(event) == [on.Ignored(reason)]
    assert dump(provider) == before
    assert metrics.registry.get_sample_value("wwwserve_ignored_events_total", {"reason": reason}) == 1.0


def test_every_reason_to_ignore_an_event_is_tested() -> None:
    assert {reason for reason, *_ in UNFIT} == set(IGNORED)


# -- what is known of the engine


def load_of(provider: Scheduler) -> tuple[int, int]:
    """Requests running and waiting in the engine, as estimated."""
    return provider.engine.record.running, provider.engine.record.waiting


def running(count: int, **changes: Any) -> Scheduler:
    """A provider with so many requests in its engine."""
    provider = scheduler(policy=NEVER, **changes)
    for k in range(count):
        assert provider.handle(on.RequestArrived(f"r{k}", PATIENT, 100, 50), 1.0) == [on.RunLocally(f"r{k}")]
    return provider


@pytest.mark.parametrize("event", [on.EngineLoad(0, 0, 0.0), on.MetricsStale()])
def test_own_requests_count_whatever_the_metrics_say(event: on.Event) -> None:
    provider = running(1)
    provider.handle(event, 1.0)
    assert load_of(provider) == (1, 0)


def test_a_reading_adds_requests_of_others() -> None:
    provider = running(1)
    provider.handle(on.EngineLoad(3, 2, 0.5), 1.0)
    assert load_of(provider) == (3, 2)
    assert provider.engine.record.blocks_used == round(0.5 * PROFILE.kv_blocks)


def test_own_requests_that_ended_since_the_last_reading_are_not_counted_as_those_of_others() -> None:
    provider = running(4)
    for k in range(3):
        provider.handle(on.RequestFinished(f"r{k}", answered=True, latency_s=1.0), 1.0)
    provider.handle(on.EngineLoad(4, 0, 0.0), 1.0)
    assert load_of(provider) == (1, 0)


def test_a_request_beyond_the_places_of_the_engine_waits_in_it() -> None:
    assert load_of(running(3, profile=SLOW)) == (2, 1)


def test_an_engine_that_runs_more_than_its_profile_says_has_more_places() -> None:
    provider = running(3, profile=SLOW)
    assert load_of(provider) == (2, 1)
    provider.handle(on.EngineLoad(3, 0, 0.0), 1.0)
    assert load_of(provider) == (3, 0)


def test_the_sizes_that_an_engine_tells_replace_those_of_its_profile() -> None:
    provider = scheduler(peers=(), policy=NEVER)
    provider.handle(on.EngineSize(kv_blocks=64, context_tokens=512), 1.0)
    provider.handle(on.EngineLoad(1, 0, 0.5), 1.0)
    assert provider.engine.record.blocks_used == 32
    provider.handle(replace(ARRIVAL, prompt_tokens=10_000), 1.0)
    assert provider.node.mean_prompt <= 512


def test_progress_is_counted_for_streams_and_estimated_for_others() -> None:
    provider = running(2, profile=SLOW)
    provider.handle(on.Tick(10.0, {"r0": 7}), 11.0)
    generated = [provider.world.request[provider.slots[request]].generated for request in ("r0", "r1")]
    assert generated == [7, pytest.approx(10.0, rel=0.2)]


# -- whatever happens

TIER = st.sampled_from([URGENT, PATIENT])


class AnyHistory(RuleBasedStateMachine):
    """A provider, and surroundings that answer its commands in any order and in any way, or not yet."""

    def __init__(self) -> None:
        super().__init__()
        self.scheduler = self.new_scheduler()
        self.now = 0.0
        self.count = 0
        self.log: list[tuple[float, on.Event, list[on.Command]]] = []
        self.unanswered: dict[str, on.Command] = {}
        self.users: list[str] = []

    def new_scheduler(self) -> Scheduler:
        terms = replace(TERMS, duel_rate=0.8, paper_accept=0.5, duel_timeout_s=30.0, give_up=1)
        profile = replace(PROFILE, max_num_seqs=4)
        return scheduler(terms=terms, profile=profile, policy=ALWAYS, peers=("ann", "ben", "cas", "dee", "eve"), max_waiting=10)

    def happen(self, event: on.Event) -> None:
        self.now += 0.7
        commands = self.scheduler.handle(event, self.now)
        self.log.append((self.now, event, commands))
        for command in commands:
            late = isinstance(event, on.VoteReceived)  # the time of its duel may end just before it
            assert late or not isinstance(command, on.Ignored), (event, command)
            if isinstance(command, (on.SendOffer, on.SendWork, on.RunLocally, on.Accept, on.Fail, on.Reject)):
                self.unanswered[command.request] = command
            elif isinstance(command, on.RequestVote):
                self.unanswered[f"{command.duel}:{command.judge}"] = command
            elif isinstance(command, (on.SettleDuel, on.CancelDuel)):  # no vote is waited for any more, nor the duplicate
                for name in [name for name in self.unanswered if name.startswith(f"{command.duel}:")]:
                    if not isinstance(self.unanswered.pop(name), on.RequestVote):
                        self.end(name, answered=False)

    def new_id(self) -> str:
        self.count += 1
        return f"{self.count}"

    @rule(
        tier=TIER,
        tokens=st.integers(1, 4000),
        peers=st.sampled_from([[], [], ["ben", "cas"]]),
        client=st.sampled_from(["", "a", "b"]),
    )
    def arrive(self, tier: int, tokens: int, peers: list[str], client: str) -> None:
        self.users.append(self.new_id())
        self.happen(on.RequestArrived(self.users[-1], tier, tokens, tokens, peers, client))

    @rule(tier=TIER, tokens=st.integers(1, 4000), is_vote=st.booleans())
    def offer(self, tier: int, tokens: int, is_vote: bool) -> None:
        self.happen(on.OfferReceived(self.new_id(), "ann", tier, tokens, tokens, 200.0, is_vote))

    @precondition(lambda self: self.unanswered)
    @rule(pick=st.integers(0), well=st.sampled_from([True, True, True, False]), how=st.integers(0, 2))
    def answer(self, pick: int, well: bool, how: int) -> None:
        """Something comes of a command."""
        name = list(self.unanswered)[pick % len(self.unanswered)]
        match self.unanswered.pop(name):
            case on.SendOffer(request, peer):
                self.happen(on.OfferAnswered(request, peer, "accepted" if well else ("declined", "timeout")[how % 2]))
            case on.RequestVote(duel, judge):
                self.happen(on.VoteReceived(duel, judge, ("A", "B", "abstain")[how] if well else "absent"))
            case on.Accept(request) if well:
                self.happen(on.WorkReceived(request))
            case on.SendWork(request) | on.RunLocally(request) if not well and how and request in self.users:
                self.happen(on.ExecutorFailed(request))
            case _:
                self.end(name, well)

    def end(self, request: str, answered: bool) -> None:
        self.unanswered.pop(request, None)
        if request in self.users:
            self.users.remove(request)
        self.happen(on.RequestFinished(request, answered, 1.0, 100 * answered))

    @precondition(lambda self: self.users)
    @rule(pick=st.integers(0))
    def leave(self, pick: int) -> None:
        """A user waits no longer, wherever the request is."""
        self.end(self.users[pick % len(self.users)], answered=False)

    @rule(
        event=st.one_of(
            st.sampled_from([TICK, on.GossipRound(), on.EngineDown(), on.EngineUp(), on.MetricsStale(), on.FallbackActive()]),
            st.builds(on.EngineLoad, st.integers(0, 6), st.integers(0, 3), st.floats(0, 1)),
            st.builds(on.EngineSize, st.integers(8, 10_000), st.integers(1, 100_000)),
            st.builds(on.PolicyDecided, st.integers(0, 4), st.sampled_from([0, 2, 4, 4]), st.integers(0, 4)),
        )
    )
    def go_on(self, event: on.Event) -> None:
        self.happen(event)

    def teardown(self) -> None:
        """With an engine, and peers that take nothing more, every request gets an executor; then nothing is left."""
        for event in (on.EngineUp(), on.EngineLoad(0, 0, 0.0), on.PolicyDecided(*NEVER)):
            self.happen(event)
        for _ in range(1000):
            if self.unanswered:
                first = next(iter(self.unanswered.values()))
                self.answer(0, well=isinstance(first, (on.SendWork, on.RunLocally)), how=0)
            elif self.scheduler.slots or self.scheduler.duels_open():
                self.happen(TICK)
        node, engine = self.scheduler.node, self.scheduler.engine.record
        assert (self.users, self.scheduler.slots, self.scheduler.duels_open()) == ([], {}, 0)
        assert (node.queued, node.delegated_out, node.delegated_in) == (0, 0, 0)
        assert [*node.tier_queued, *node.tier_queued_prompt, *node.tier_queued_output, *node.tier_running] == [0] * 12
        assert (engine.running, engine.waiting, engine.kv_tokens, engine.blocks_used, engine.remaining_tokens) == (0,) * 5
        again = self.new_scheduler()
        assert [again.handle(event, now) for now, event, _ in self.log] == [commands for *_, commands in self.log]


AnyHistory.TestCase.settings = settings(deadline=None, max_examples=25, stateful_step_count=50)
test_every_request_gets_an_end_and_the_same_events_lead_to_the_same_commands = AnyHistory.TestCase
