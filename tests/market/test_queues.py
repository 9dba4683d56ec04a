"""Slots, messages and lists of a network do what a plain Python list does, through any course of operations."""

import random
from collections.abc import Iterator
from typing import Any

import pytest

from tests.envs.play import BatchedMarket
from tests.envs.small_market import PROFILES, Tables, market, who
from tests.market.rows import TERMS
from wwwserve.market import queues
from wwwserve.market.action import TIERS
from wwwserve.market.queues import FREE, NONE, QUEUED

SEEDS = range(8)
MOVES = 300
N = 1
"""The second of two networks: nothing that is done to it may touch the first."""


@pytest.fixture
def world() -> Any:
    """Two empty networks of two providers."""
    scenario = market(who(), who(), max_requests=24, max_duels=2)
    return BatchedMarket(scenario, TERMS, PROFILES, networks=2, seed=1, autoreset=False, compiled=False).world


def walk(world: Any, link: str, head: int) -> Iterator[int]:
    """The slots of a linked list, in order."""
    while head != NONE:
        yield int(head)
        head = getattr(Tables(world).request[head], link)


def own_slots(world: Any) -> range:
    """Places of the second network's slots."""
    count = Tables(world).setting[0].requests
    return range(N * count, (N + 1) * count)


@pytest.mark.parametrize("seed", SEEDS)
def test_a_slot_is_in_one_hand_at_a_time_and_some_are_kept_back(world: Any, seed: int) -> None:
    rng, held = random.Random(seed), set[int]()
    for _ in range(MOVES):
        keep = rng.choice((0, 0, 1, 5))
        if held and rng.random() < 0.45:
            r = held.pop()
            queues.free_request(world, N, r)
            assert Tables(world).request[r].state == FREE
        else:
            r = queues.alloc_request(world, N, keep)
            assert (r == NONE) == (len(own_slots(world)) - len(held) <= keep)
            if r != NONE:
                assert r in own_slots(world) and r not in held
                held.add(r)
        assert Tables(world).net[N].free == len(own_slots(world)) - len(held)
    assert Tables(world).net[0].free == len(own_slots(world))


def test_a_slot_comes_without_what_its_last_user_left_in_it(world: Any) -> None:
    r = queues.alloc_request(world, N, 0)
    request = Tables(world).request[r]
    request.held_micro, request.waited, request.duel, request.next, request.offered_s, request.tier = 7, 1, 1, 3, 5.0, 2
    queues.free_request(world, N, r)
    assert queues.alloc_request(world, N, 0) == r, "the slot that was freed last is taken first"
    assert (request.held_micro, request.waited, request.duel, request.next, request.tier) == (0, 0, NONE, NONE, 0)
    assert request.offered_s < -1e9


def test_a_duel_learns_that_its_request_is_gone_and_a_later_duel_of_its_slot_does_not(world: Any) -> None:
    k = N * Tables(world).setting[0].duels
    r = queues.alloc_request(world, N, 0)
    for mine, theirs, left in ((4, 4, NONE), (4, 5, r)):
        Tables(world).duel[k].request, Tables(world).duel[k].generation = r, theirs
        Tables(world).request[r].duel, Tables(world).request[r].generation = k, mine
        queues.free_request(world, N, r)
        assert Tables(world).duel[k].request == left
        assert queues.alloc_request(world, N, 0) == r


@pytest.mark.parametrize("seed", SEEDS)
def test_messages_come_in_the_order_of_time_and_equal_times_in_the_order_of_sending(world: Any, seed: int) -> None:
    rng, model, sent = random.Random(seed), [], 0
    base = N * Tables(world).setting[0].events
    for _ in range(MOVES):
        if model and (rng.random() < 0.48 or len(model) == Tables(world).setting[0].events):
            wanted = min(model)
            first = Tables(world).event[base]
            assert (first.time_s, first.order, first.request) == wanted
            queues.pop_message(world, N)
            model.remove(wanted)
        else:
            time_s = float(rng.randrange(12))
            queues.send(world, N, time_s, 1, sent % 1000, 0)
            model.append((time_s, sent, sent % 1000))
            sent += 1
        assert Tables(world).net[N].events == len(model) and Tables(world).net[0].events == 0


@pytest.mark.parametrize("seed", SEEDS)
def test_a_queue_serves_urgent_tiers_first_in_order_of_arrival_within_one_and_counts_what_waits(world: Any, seed: int) -> None:
    rng = random.Random(seed)
    model: list[list[int]] = [[] for _ in range(TIERS)]
    g = N * 2
    spare = list(own_slots(world))
    request, node = Tables(world).request, Tables(world).node[g]
    for r in spare:
        request[r].prompt_tokens, request[r].forecast_tokens = rng.randrange(1, 99), rng.randrange(1, 99)
    for _ in range(MOVES):
        move = rng.random()
        waiting = [r for tier in model for r in tier]
        if waiting and (move < 0.5 or not spare):
            at = rng.randrange(len(waiting))
            r = waiting[at]
            queues.drop_queue(world, g, r, waiting[at - 1] if at else NONE)
            model[request[r].tier].remove(r)
            spare.append(r)
            assert request[r].next == NONE
        else:
            r, tier = spare.pop(rng.randrange(len(spare))), rng.randrange(TIERS)
            request[r].tier = tier
            front = move < 0.75
            model[tier].insert(0 if front else len(model[tier]), r)
            (queues.push_front if front else queues.push_queue)(world, g, r)
            assert (request[r].state, request[r].waited) == (QUEUED, 1)
        assert list(walk(world, "next", node.queue_head)) == [r for tier in model for r in tier]
        assert list(node.queue_tail) == [tier[-1] if tier else NONE for tier in model]
        assert node.queued == sum(len(tier) for tier in model) and list(node.tier_queued) == [len(tier) for tier in model]
        assert list(node.tier_queued_prompt) == [sum(int(request[r].prompt_tokens) for r in tier) for tier in model]
        assert list(node.tier_queued_output) == [sum(int(request[r].forecast_tokens) for r in tier) for tier in model]


def test_an_emptied_queue_takes_new_requests(world: Any) -> None:
    g = N * 2
    for tier in range(TIERS):
        r = queues.alloc_request(world, N, 0)
        Tables(world).request[r].tier = tier
        queues.push_queue(world, g, r)
    node = Tables(world).node[g]
    queues.empty_queue(world.node[g])
    assert node.queue_head == NONE and node.queued == 0 and not any(node.tier_queued)
    queues.push_queue(world, g, r)
    assert list(walk(world, "next", node.queue_head)) == [r]


def test_chance_is_a_stream_for_each_purpose_of_each_provider(world: Any) -> None:
    def draws(n: int, p: int, purpose: int) -> list[float]:
        return [queues.next_uniform(world, 2 * n + p, purpose) for _ in range(5)]

    begun = [int(count) for count in Tables(world).node[N * 2].draws]
    streams = [draws(n, p, purpose) for n in (0, 1) for p in (0, 1) for purpose in (0, 3)]
    assert len({value for stream in streams for value in stream}) == 8 * 5, "no two streams share a draw"
    assert all(0.0 < value < 1.0 for stream in streams for value in stream)
    moved = [now - then for now, then in zip(Tables(world).node[N * 2].draws, begun, strict=True)]
    assert moved == [5, 0, 0, 5, 0, 0, 0, 0], "asking for one purpose moves no other"
