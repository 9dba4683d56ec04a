"""Work that no engine had to do leaves the measured demand, and takes none of the others' with it."""

import json
import random
from dataclasses import asdict

import pytest

from live_bridge.config import load_terms
from live_bridge.scheduler import events as on
from live_bridge.scheduler.replay import STATE, dump, load
from tests.live_bridge.schedulers import PATIENT, PROFILE, PROVIDER, limits, scheduler

CHAT = 500, 200


class Node:
    """A router with two engines, or a provider with one. Each second brings a chat."""

    def __init__(self, *, is_provider=False):
        terms = load_terms("open" if is_provider else "quotes")
        self.scheduler, self.now, self.serial = scheduler(peers=(), terms=terms), 0.0, 0
        self.tell(limits(PROVIDER if is_provider else {"engine.release": "sleep"}, target_attainment=0.99))
        for index in range(1 if is_provider else 2):
            if index:
                self.tell(on.EngineAdded(index, asdict(PROFILE)))
            self.tell(on.EngineConfigured(index, 0.1, True, 45.0, ["m"]))

    def tell(self, event):
        return self.scheduler.handle(event, self.now)

    def arrive(self, prompt, forecast, **more):
        self.serial += 1
        self.tell(on.RequestArrived(f"r{self.serial}", PATIENT, prompt, forecast, **more))
        return f"r{self.serial}"

    def end(self, request, **more):
        self.tell(on.RequestFinished(request, False, 0.1, **more))

    def second(self):
        self.tell(on.RequestFinished(self.arrive(*CHAT), True, 0.1, CHAT[1]))
        self.now += 1.0
        self.tell(on.Tick(1.0, {}))

    @property
    def demand(self):
        return self.scheduler.autoscaler.fleets[0].demand

    @property
    def shape(self):
        return self.demand.shape_prompt[PATIENT], self.demand.shape_output[PATIENT]

    @property
    def published_tps(self):
        return sum(one.node.tier_rate[PATIENT] * one.node.tier_output[PATIENT] for one in self.scheduler.engines)


def after(seconds, each_second, **more):
    node = Node(**more)
    for _ in range(seconds):
        each_second(node)
        node.second()
    return node


@pytest.mark.parametrize("is_provider", [False, True])
def test_refused_requests_leave_the_demand_as_it_is_without_them(is_provider):
    chance, open_requests = random.Random(0), []

    def refusals(node):
        if node.now < 100:
            open_requests.extend(node.arrive(3000, chance.choice([1, 10**6])) for _ in range(chance.randrange(4)))
        chance.shuffle(open_requests)
        while len(open_requests) > (2 if node.now < 100 else 0):
            node.end(open_requests.pop(), is_void=True, is_excused=True)
        assert node.now == 0 or min(node.shape) >= 1.0

    node, calm = after(102, refusals, is_provider=is_provider), after(102, lambda _: None, is_provider=is_provider)
    assert node.shape == pytest.approx(CHAT, rel=1e-6)
    assert node.demand.tier_rate[PATIENT] == pytest.approx(calm.demand.tier_rate[PATIENT], rel=0.03)
    assert node.published_tps == pytest.approx(calm.published_tps, rel=0.15)


@pytest.mark.parametrize(("end", "requests_per_s"), [({"is_void": True}, 1.0), ({"is_missed": True}, 2.0)])
def test_a_prompt_that_seems_too_long_counts_unless_it_is_refused(end, requests_per_s):
    open_requests = []

    def too_long(node):
        if open_requests:
            node.end(open_requests.pop(), **end)
        open_requests.append(node.arrive(60_000, 200, is_too_long=True))

    node = after(60, too_long)
    assert node.demand.tier_rate[PATIENT] == pytest.approx(requests_per_s, rel=0.02)
    assert (node.shape == CHAT) == ("is_void" in end)


@pytest.mark.parametrize("is_provider", [False, True])
def test_closed_streams_count_with_the_tokens_that_were_made(is_provider):
    closed = after(200, lambda node: node.end(node.arrive(500, 4000), tokens=300, done_tokens=300), is_provider=is_provider)
    short = after(200, lambda node: node.end(node.arrive(500, 300)), is_provider=is_provider)
    assert short.demand.load <= closed.demand.load < 1.5 * short.demand.load
    assert closed.shape == pytest.approx(short.shape, rel=0.2)


def test_a_huge_forecast_buys_no_refund_beyond_one_context():
    node = after(60, lambda _: None)
    node.end(node.arrive(1, 10**7), tokens=1, done_tokens=1)
    accounts = node.scheduler.requests.refunds._fleets.values()
    assert sum(account.unused_tokens for account in accounts) == node.scheduler.world.net[0].max_prompt - 1


def test_a_request_that_is_stopped_after_its_deadline_counts_in_full():
    node = Node()
    request = node.arrive(500, 4000)
    node.now += 1000.0
    node.end(request, tokens=10, done_tokens=10)
    node.arrive(500, 4000)
    assert node.shape == (500, 4000)


def test_excused_requests_do_not_dilute_the_misses():
    node = Node()
    node.end(node.arrive(*CHAT), is_missed=True)
    for _ in range(100):
        node.end(node.arrive(*CHAT), is_void=True, is_excused=True)
    assert node.scheduler.autoscaler.recent_misses == 1


def test_an_open_charge_survives_in_the_header_of_an_event_log():
    node = after(3, lambda _: None)
    request = node.arrive(3000, 4000)
    node.scheduler = load(json.loads(json.dumps(dump(node.scheduler))), STATE)
    node.end(request, is_void=True)
    assert node.shape == pytest.approx(CHAT)


def test_a_burst_of_refused_requests_leaves_sizes_that_requests_had():
    node = Node()
    for _ in range(100):
        node.second()
    for request in reversed([node.arrive(2 * CHAT[0], 2 * CHAT[1]) for _ in range(1000)]):
        node.end(request, is_void=True)
    node.second()
    assert all(0.99 * usual < mean < 2.01 * usual for mean, usual in zip(node.shape, CHAT, strict=True))
