"""A scheduler with several engines: where requests run, and which releases the policy may not make."""

import json
from collections import Counter
from dataclasses import asdict, replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from live_bridge.config import load_profile, load_terms
from live_bridge.engine.limits import limits_for
from live_bridge.node.deployment.loading import load_deployment
from live_bridge.node.deployment.setup import node_settings
from live_bridge.scheduler import events as on
from live_bridge.scheduler.replay import STATE, dump, load
from tests.live_bridge.schedulers import PATIENT, PROFILE, URGENT, limits, news, scheduler
from wwwserve.market.observation import AT
from wwwserve.market.power import STATE_NAMES

TERMS = replace(load_terms("quotes"), duel_rate=0.0)
SMALL = replace(PROFILE, max_num_seqs=2)
KEEP, RELEASE = (4, 2, 4), (4, 2, 0)


class Node:
    """A scheduler with releasable engines, and where its requests run."""

    def __init__(self, *profiles, models=None, costs=None, peers=(), min_running=1, max_starts=100, is_dry_run=False):
        self.scheduler, self.now, self.running, self.ended = scheduler(peers=peers, terms=TERMS, profile=profiles[0]), 60.0, {}, {}
        self.serial = 0
        self.tell(limits(min_running=min_running, max_starts_per_hour=max_starts, is_dry_run=is_dry_run))
        for index, profile in enumerate(profiles):
            if index:
                self.tell(on.EngineAdded(index, asdict(profile)))
            self.tell(on.EngineConfigured(index, costs[index] if costs else 0.1, True, 45.0, models[index] if models else ["m"]))
        self.decide(*[KEEP] * len(profiles))

    def tell(self, event):
        commands = self.scheduler.handle(event, self.now)
        for command in commands:
            if isinstance(command, on.RunLocally | on.RunOnEngine):
                self.running[command.request] = getattr(command, "engine", 0)
            elif isinstance(command, on.Fail | on.Reject):
                self.ended[command.request] = command.reason
                commands += self.tell(on.RequestFinished(command.request, False, 0.0))
        return commands

    def ask(self, count=1, tier=PATIENT, **more):
        for _ in range(count):
            self.serial += 1
            self.tell(on.RequestArrived(f"r{self.serial}", tier, 500, 100, **more))
        return f"r{self.serial}"

    def finish(self, request, latency_s=1.0):
        self.ended[request] = self.running.pop(request)
        return self.tell(on.RequestFinished(request, True, latency_s, 100))

    def decide(self, first, *others):
        self.tell(on.PolicyQueried(0, 3))
        return self.tell(on.PolicyDecided(*first, others))

    def wait(self, span_s=1.0):
        self.now += span_s
        return self.tell(on.Tick(span_s, {}))

    @property
    def states(self):
        return [STATE_NAMES[engine.node.power] for engine in self.scheduler.engines]

    @property
    def loads(self):
        return [Counter(self.running.values())[index] for index in range(len(self.scheduler.engines))]


def test_a_refused_request_starts_a_released_replica():
    node = Node(PROFILE, PROFILE)
    node.decide(KEEP, RELEASE)
    request = node.ask()
    assert on.StartEngine(1) in node.tell(on.EngineRefused(request, [1], skips_queue=False)) + node.wait()
    node.tell(on.EngineStarted(1))
    assert node.running == {request: 1}


def test_a_request_that_arrives_again_counts_once_as_demand_and_as_an_outcome():
    def counts(retries):
        node = Node(PROFILE, PROFILE)
        node.tell(limits(max_starts_per_hour=100, target_attainment=0.9))
        request = node.ask()
        for _ in range(retries):
            node.tell(on.RequestFinished(request, False, 0.0, arrives_again=True))
            node.tell(on.RequestArrived(request, PATIENT, 500, 100, is_counted=True))
        node.finish(request)
        node.wait()
        return dump(node.scheduler.autoscaler.fleets[0].demand), [engine.node.rate_fast for engine in node.scheduler.engines]

    assert counts(retries=2) == counts(retries=0)


def test_equal_engines_share_equally_and_a_faster_one_gets_more():
    equal, unequal = Node(PROFILE, PROFILE), Node(PROFILE, load_profile("h100_qwen3_8b"))
    equal.ask(20)
    unequal.ask(20)
    assert equal.loads == [10, 10] and unequal.loads == [1, 19]


def test_an_engine_that_specialises_leaves_other_tiers_alone_only_while_its_own_has_demand():
    node = Node(PROFILE, PROFILE)
    node.decide((1, 2, 4), KEEP)
    node.ask(4)
    assert node.loads == [2, 2]
    node.ask(4, URGENT)
    node.wait()
    node.decide((1, 2, 4), KEEP)
    assert {node.running[node.ask()] for _ in range(8)} == {1}


def test_a_free_engine_takes_what_waits_at_another_if_it_has_the_model():
    node = Node(SMALL, SMALL, SMALL, models=[["a"], ["a"], ["b"]])
    node.ask(16, engines=(0, 1))
    while requests := [request for request, engine in node.running.items() if engine == 1]:
        node.finish(requests[0])
    assert node.loads == [4, 0, 0] and node.scheduler.waiting() == 0


@pytest.mark.parametrize(("model", "taken"), [("m", 3), ("other", 0)])
def test_an_added_engine_takes_waiting_requests_for_its_model(model, taken):
    node = Node(SMALL)
    node.ask(10)
    node.tell(on.EngineAdded(1, asdict(SMALL)))
    node.wait()
    node.tell(on.EngineConfigured(1, 0.1, False, 45.0, [model]))
    assert node.loads == [4, taken]


def test_an_engine_is_released_when_it_is_drained_and_holds_requests_while_it_starts():
    node = Node(PROFILE, min_running=0)
    first = node.ask()
    assert node.decide(RELEASE) == [] and node.states == ["draining"]
    node.finish(first)
    assert on.ReleaseEngine(0) in node.wait()
    assert node.tell(on.RequestArrived("held", PATIENT, 10, 10)) == [on.StartEngine(0)]
    node.decide(RELEASE)
    node.wait(100.0)
    assert node.states == ["starting"] and not node.running and "held" not in node.ended
    assert node.tell(on.EngineStarted(0)) == [on.RunLocally("held")]


def test_each_model_keeps_its_cheapest_engine_and_the_mask_says_so():
    node = Node(*[PROFILE] * 4, models=[["a"], ["a"], ["a"], ["b"]], costs=[0.2, 0.1, 0.3, 0.1])
    node.decide(*[RELEASE] * 4)
    assert node.states == ["released", "serving", "released", "serving"]
    seen, masks = node.scheduler.observe(node.now, 3)
    assert masks[:, 10].tolist() == [1, 0, 1, 0] and (seen[:, AT.peers_withdrawn] > 0).tolist() == [True, True, True, False]


def test_the_policy_sees_an_objective_only_once_its_tier_has_demand():
    node, rooms = Node(PROFILE, PROFILE), []
    for tier in (PATIENT, URGENT):
        node.ask(tier=tier)
        for _ in range(2):
            node.wait()
            node.decide(KEEP, KEEP)
        rooms.append(node.scheduler.seen[0][:, AT.completion_priority].min() > 0.0)
    assert rooms == [False, True]


def test_a_request_that_has_to_wait_starts_one_more_engine():
    node = Node(SMALL, SMALL, SMALL)
    node.decide(KEEP, RELEASE, RELEASE)
    node.ask(10)
    node.wait()
    node.wait()
    assert node.states == ["serving", "starting", "released"]
    node.tell(on.EngineStarted(1))
    assert node.loads == [4, 3, 0]


def test_another_engine_steps_in_for_one_that_fails_to_start():
    node = Node(PROFILE, PROFILE, min_running=0)
    node.decide(RELEASE, RELEASE)
    request = node.ask()
    assert node.tell(on.EngineDown(0)) == [on.StartEngine(1)]
    assert node.tell(on.EngineStarted(1)) == [on.RunOnEngine(request, 1)]


@pytest.mark.parametrize("cause", ["policy", "attainment"])
def test_a_failing_policy_or_low_attainment_starts_all_engines_for_a_while(cause):
    node = Node(PROFILE, PROFILE)
    node.decide(KEEP, RELEASE)
    for _ in range(10):
        node.finish(node.ask(), 999.0)
    assert node.states[1] == "released"
    node.tell(on.FallbackActive()) if cause == "policy" else node.finish(node.ask(), 999.0)
    node.wait()
    node.tell(on.EngineStarted(1))
    for span_s, state in ((290.0, "serving"), (10.0, "released")):
        node.wait(span_s)
        node.decide(KEEP, RELEASE)
        assert node.states[1] == state


def test_an_engine_is_kept_for_a_minute_after_a_start_however_long_that_took():
    node = Node(PROFILE, PROFILE)
    node.wait(500.0)
    node.tell(on.EngineStarted(1))
    for state in ("serving", "released"):
        node.wait(40.0)
        node.decide(KEEP, RELEASE)
        assert node.states[1] == state


def test_an_engine_with_stored_responses_is_kept():
    node = Node(PROFILE, PROFILE)
    node.finish(node.ask(engines=(1,), is_stored=True))
    node.decide(KEEP, RELEASE)
    assert node.states == ["serving", "serving"]


def test_a_dry_run_releases_nothing_and_routes_as_ever():
    node = Node(PROFILE, PROFILE, is_dry_run=True)
    assert node.decide(KEEP, RELEASE) == [] and node.scheduler.engines[1].node.withdrawn
    node.wait()
    node.ask(2)
    assert node.loads == [1, 1]


def test_a_paused_engine_hands_on_its_queue_and_nothing_starts_it():
    node = Node(SMALL, SMALL)
    node.ask(12)
    node.tell(on.EnginePaused(0, True))
    while node.running:
        node.finish(next(iter(node.running)))
    assert Counter(node.ended.values()) == {0: 4, 1: 8} and on.ReleaseEngine(0) in node.wait()
    request = node.ask(engines=(0,))
    node.tell(on.FallbackActive())
    node.wait(10.0)
    assert node.states[0] == "released" and "paused" in node.ended[request]
    assert node.tell(on.EnginePaused(0, False)) == [on.StartEngine(0)]


def test_peers_see_one_member_with_the_capacity_that_runs():
    node = Node(PROFILE, PROFILE, PROFILE, peers=("ann",))
    node.decide(KEEP, KEEP, RELEASE)
    node.tell(on.PeersUpdated([news("ann", 6)]))
    node.tell(on.GossipRound())
    made = node.scheduler
    assert made.world.row[0].capacity_tps == 2 * made.node.capacity_tps and made.peers_alive == 1
    for request in "ab":
        assert node.tell(on.OfferReceived(request, "ann", PATIENT, 500, 100, 200.0, False)) == [on.Accept(request)]
        node.tell(on.WorkReceived(request))
    assert node.loads == [1, 1, 0]


def test_an_unpaid_offer_starts_no_engine():
    node = Node(PROFILE, peers=("ann",), min_running=0)
    node.decide(RELEASE)
    assert node.tell(on.OfferReceived("a", "ann", PATIENT, 500, 100, 200.0, False, True)) == [on.Accept("a")]
    assert on.StartEngine(0) not in node.wait()
    assert node.tell(on.WorkReceived("a")) == [on.StartEngine(0)]


def test_an_unpaid_offer_keeps_no_engine_running():
    node = Node(PROFILE, peers=("ann",), min_running=0)
    own = node.ask(engines=(0,))
    node.tell(on.QuotesReceived(own, [None]))
    node.decide(RELEASE)
    assert node.tell(on.OfferReceived("a", "ann", PATIENT, 500, 100, 200.0, False, True)) == [on.Accept("a")]
    node.finish(own)
    assert on.ReleaseEngine(0) in node.wait()


def test_a_node_that_shuts_down_releases_nothing():
    node = Node(PROFILE, PROFILE)
    node.tell(on.PeerLeaving("me"))
    assert node.decide((0, 0, 0), (0, 0, 0)) == []


def test_attainment_is_judged_by_the_latest_requests_in_a_replay_too():
    node = Node(PROFILE, PROFILE)
    node.decide(KEEP, RELEASE)
    node.scheduler = load(json.loads(json.dumps(dump(node.scheduler))), STATE)
    assert not [command for k in range(200) for command in node.finish(node.ask(), 1.0 if k % 10 else 999.0)]


STEPS = ("ask", "finish", "fail", "decide", "wait", "started", "down", "up", "pause", "resume", "gossip")


@settings(max_examples=20, deadline=None)
@given(st.lists(st.tuples(st.sampled_from(STEPS), st.integers(0, 2), st.integers(0, 124)), min_size=40, max_size=200))
@pytest.mark.long
def test_whatever_happens_to_engines_no_request_runs_on_a_stopped_one_or_hangs(steps):
    node = Node(SMALL, SMALL, SMALL, min_running=0)
    for step, index, number in steps:
        request = next((request for request, engine in node.running.items() if engine == index), None)
        events = {"started": on.EngineStarted(index), "down": on.EngineDown(index), "up": on.EngineUp(index)}
        events |= {"pause": on.EnginePaused(index, True), "resume": on.EnginePaused(index, False), "gossip": on.GossipRound()}
        if step in events:
            node.tell(events[step])
        elif step == "ask":
            node.ask(1 + number % 6, engines=[(), (0, 1), (2,)][index])
        elif step == "decide":
            node.decide(*[(number % 5, number // 25, 4 * (number >> k & 1)) for k in range(3)])
        elif step == "wait":
            node.wait(1.0 + number)
        elif request and step == "finish":
            node.finish(request)
        elif request:
            del node.running[request]
            node.tell(on.ExecutorFailed(request))
        assert all(node.states[engine] in ("serving", "draining") for engine in node.running.values())
    node.scheduler = load(json.loads(json.dumps(dump(node.scheduler))), STATE)  # as the next file of the event log begins
    for _ in range(3):
        node.wait(10.0)
        for index, state in enumerate(node.states):
            if state == "starting":
                node.tell(on.EngineStarted(index))
        while node.running:
            node.finish(next(iter(node.running)))
    assert len(node.ended) == node.serial and not node.scheduler.slots


def test_no_engine_is_released_while_the_demand_is_unknown():
    node = Node(PROFILE, PROFILE)
    node.tell(on.DemandUnknown((), 5.0))
    assert on.ReleaseEngine(1) not in node.decide(KEEP, RELEASE)
    node.wait(5.0)
    assert on.ReleaseEngine(1) in node.decide(KEEP, RELEASE)


def test_a_lasting_queue_inside_an_engine_starts_another_and_is_published_as_demand():
    node = Node(PROFILE, PROFILE)
    node.tell(limits(max_starts_per_hour=100, target_attainment=0.99))
    node.wait(300.0)
    node.decide(KEEP, RELEASE)
    node.ask(12)
    assert on.StartEngine(1) not in node.wait()
    node.tell(on.EngineQueueing(0, waiting=8, max_num_seqs=6))
    node.tell(on.GossipRound())
    row = node.scheduler.world.row[0]
    assert row.demand_tps[PATIENT] > 2 * row.goodput_tps[PATIENT]
    assert on.StartEngine(1) in node.wait()
    assert node.ask() not in node.running


@pytest.mark.parametrize("policy", ["ppo_router", "ppo_general"])
def test_weights_that_were_learned_among_peers_do_not_rank_own_engines(policy):
    def loads(*quote):
        node = Node(load_profile("l40s_qwen3_8b"), load_profile("h100_qwen3_8b"))
        node.tell(on.QuoteFunctionLoaded(*quote))
        node.decide(KEEP, KEEP)
        node.ask(150)
        return node.running

    deployment = load_deployment(node_settings(None, {"policy": policy, "market": "open"}), 0)
    weights = [*deployment.policy.quote.weights]
    assert loads(weights, "", deployment.quote_ranks_own_engines) == loads([0.0] * len(weights), "") != loads(weights, "")


def test_a_new_market_trades_from_its_first_request():
    node = scheduler(terms=load_terms("open"))
    node.handle(limits_for(node_settings(None, {"market": "open"})), 0.0)
    node.handle(on.PolicyDecided(*KEEP), 0.0)
    assert node.handle(on.QuoteRequested("q", PATIENT, 100, 100, 200.0, []), 0.0)[-1].cost is not None
    commands = [command for k in range(8) for command in node.handle(on.RequestArrived(f"r{k}", PATIENT, 1000, 1000), 0.0)]
    assert any(isinstance(command, on.AskQuotes) for command in commands)
