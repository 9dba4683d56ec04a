"""A node's scheduler in front of a modelled engine, in virtual time."""

import heapq
import itertools
import random
from dataclasses import replace
from functools import partial

import pytest

from live_bridge.config import load_profile, load_terms
from live_bridge.engine.speed import COSTS
from live_bridge.scheduler import events as on
from live_bridge.scheduler.requests import SchedulerConfig
from live_bridge.scheduler.state_machine import Scheduler
from tests.live_bridge.schedulers import limits
from wwwserve.market import capacity, engine_model, pacing
from wwwserve.market.admission import OFF, REJECT, WAIT
from wwwserve.market.jit import allocate_records
from wwwserve.market.profile import to_record
from wwwserve.plan.fleet import slowed

PROFILE = load_profile("a100_qwen3_8b")
CAPACITY = 9.5  # requests per s
PRIORITY, FLEX = 0, 2


class Node:
    def __init__(
        self, mode=WAIT, *, slo_s=300.0, ttft_s=4.0, tpot_s=0.1, believed=1.0, estimate=1.0, cap=10_000, max_waiting=30_000
    ):
        objectives = (ttft_s,) * 3, (tpot_s,) * 3
        config = SchedulerConfig(
            "me", load_terms("quotes"), slowed(PROFILE, believed), (slo_s,) * 3, 1, 1, max_waiting, *objectives
        )
        self.scheduler = Scheduler(config)
        self.estimate, self.cap = estimate, cap
        self.engine = allocate_records(engine_model.ENGINE, 1)[0]
        self.profile = to_record(PROFILE)[0]
        engine_model.reset_engine(self.engine, 0.0)
        self.now, self.engine_next_s = 0.0, engine_model.NEVER
        self.requests, self.arrivals, self.timers, self.refused = [], [], [], []
        self.running, self.order, self.random = {}, itertools.count(), random.Random(0)
        self.busy = self.sampled = 0
        self.ttft_s, self.tpot_s = ttft_s, tpot_s
        self.tell(limits(admission=mode))
        self.tell(on.PolicyDecided(4, 1, 4))
        self.tick()

    def at(self, time_s, work):
        heapq.heappush(self.timers, (time_s, next(self.order), work))

    def send(self, rate, span_s, *, tier=FLEX, is_patient=True, client="", prompt=1000, output=200, forecast=0):
        first, time_s = len(self.requests), self.now
        for index in range(first, first + int(rate * span_s)):
            [request] = allocate_records(engine_model.REQUEST, 1)
            request.prompt_tokens = self.random.randint(prompt // 2, 3 * prompt // 2)
            request.output_tokens = self.random.randint(output // 2, 3 * output // 2)
            request.finish_s = engine_model.NEVER
            time_s += self.random.expovariate(rate)
            self.requests.append(request)
            self.arrivals.append(time_s)
            estimate = int(self.estimate * request.prompt_tokens)
            self.at(
                time_s,
                partial(self.tell, on.RequestArrived(str(index), tier, estimate, forecast or output, [], client, is_patient)),
            )
        return range(first, len(self.requests))

    def tell(self, event):
        commands = self.scheduler.handle(event, self.now)
        for command in commands:
            match command:
                case on.RunLocally(request):
                    self.at(self.now, partial(self.start, int(request)))
                case on.AdmitLater(delay_s):
                    self.at(self.now + delay_s, self.admit)
                case on.Reject(request) | on.Fail(request):
                    self.refused.append(command)
                    self.tell(on.RequestFinished(request, False, 0.0))
        return commands

    def start(self, index):
        if len(self.running) >= self.cap:
            self.busy += 1
            self.tell(on.EngineBusy(str(index)))
            return
        self.running[index] = self.now
        engine_model.advance(self.engine, self.profile, self.requests, self.now)
        engine_model.enqueue(self.engine, self.requests, index, self.now)
        self.run_engine()

    def finish(self, index):
        del self.running[index]
        request, latency_s = self.requests[index], self.now - self.arrivals[index]
        self.tell(on.RequestFinished(str(index), True, latency_s, request.output_tokens, prompt_tokens=request.prompt_tokens))

    def run_engine(self):
        engine_model.advance(self.engine, self.profile, self.requests, self.now)
        while (index := engine_model.pop_finished(self.engine, self.requests, self.now)) != engine_model.NONE:
            self.finish(index)
        self.engine_next_s = engine_model.schedule_next(self.engine, self.profile, self.requests, self.now)

    def generated(self, index):
        request = self.requests[index]
        return self.engine.iteration - request.joined if request.first_token_s < self.now else 0

    def sample(self):
        engine_model.advance(self.engine, self.profile, self.requests, self.now)
        tokens, self.sampled = self.engine.iteration - self.sampled, self.engine.iteration
        last_read = next((str(index) for index in reversed(self.running) if self.requests[index].first_token_s <= self.now), "")
        if self.scheduler.node.admission:
            self.tell(on.EngineProgress(0, tokens, last_read, [PRIORITY, FLEX]))

    def admit(self):
        self.sample()
        self.tell(on.AdmissionDue())

    def tick(self):
        self.sample()
        self.tell(on.Tick(1.0, {str(index): self.generated(index) for index in self.running}))
        self.at(self.now + 1.0, self.tick)

    def play(self, until_s=200.0):
        while (now := min(self.engine_next_s, self.timers[0][0])) < until_s:
            self.now = now
            work = self.run_engine if now < self.timers[0][0] else heapq.heappop(self.timers)[2]
            work()
        return self

    def ttfts_s(self, indices):
        answered = (index for index in indices if self.requests[index].finish_s <= self.now)
        return {index: self.requests[index].first_token_s - self.arrivals[index] for index in answered}

    def in_time(self, indices):
        prompt = (self.requests[index] for index, ttft_s in self.ttfts_s(indices).items() if ttft_s <= self.ttft_s)
        return sum(one.finish_s - one.first_token_s <= self.tpot_s * (one.output_tokens - 1) for one in prompt)


def test_without_admission_control_an_overload_makes_most_requests_late():
    node = Node(OFF)
    sent = node.send(14, 60)
    assert node.play().in_time(sent) < 0.4 * len(sent)


@pytest.mark.parametrize("beliefs", [{}, {"estimate": 0.4}, {"believed": 0.7}, {"believed": 2.0}], ids=str)
@pytest.mark.long
def test_only_the_excess_is_late_and_all_are_answered(beliefs):
    node = Node(**beliefs)
    sent = node.send(14, 60)
    assert node.play().in_time(sent) > 0.9 * 60 * CAPACITY
    assert len(node.ttfts_s(sent)) == len(sent)
    assert node.scheduler.set_backs() > 0 == node.scheduler.node.yielding


def test_nothing_is_set_back_below_capacity():
    node = Node()
    sent = node.send(8, 30)
    assert node.play().in_time(sent) == len(sent)
    assert node.scheduler.set_backs() == 0


@pytest.mark.long
def test_a_request_that_has_yielded_for_its_slo_gets_a_turn_and_the_others_stay_in_time():
    node = Node(slo_s=40.0)
    sent = node.send(14, 100)
    late_s = [ttft_s for ttft_s in node.play(100.0).ttfts_s(sent).values() if ttft_s > 5.0]
    assert len(late_s) > 20 and 40.0 < late_s[0] < 43.0
    assert node.play().in_time(sent[-14 * 30 :]) > 0.85 * 30 * CAPACITY
    assert len(node.ttfts_s(sent)) == len(sent)


def test_own_users_pass_the_batch_of_a_peer():
    node = Node()
    for index, request in enumerate(allocate_records(engine_model.REQUEST, 120)):
        request.prompt_tokens, request.output_tokens = 2000, 200
        node.requests.append(request)
        node.arrivals.append(0.0)
        node.tell(on.OfferReceived(str(index), "peer", FLEX, 2000, 200, 300.0, False, is_only_here=True))
        node.tell(on.WorkReceived(str(index)))
    assert node.scheduler.node.delegated_in > 50
    sent = node.send(4, 20)
    assert node.play().in_time(sent) >= 0.95 * len(sent)


@pytest.mark.parametrize(("mode", "ending"), [(WAIT, on.Fail), (REJECT, on.Reject)])
@pytest.mark.long
def test_a_request_that_is_set_back_ends_at_its_deadline_or_is_rejected_on_request(mode, ending):
    node = Node(mode, slo_s=30.0)
    node.send(20, 50, is_patient=False)
    assert {type(one) for one in node.play().refused} == {ending}
    assert not node.scheduler.slots


@pytest.mark.parametrize("favoured", [{"tier": PRIORITY, "client": "flood"}, {"client": "modest"}], ids=str)
@pytest.mark.long
def test_urgent_tiers_and_modest_api_keys_stay_in_time(favoured):
    node = Node()
    node.send(18, 30, client="flood")
    sent = node.send(2, 30, **favoured)
    assert node.play().in_time(sent) == len(sent)


def test_an_overloaded_seller_declines_until_its_own_users_are_served():
    node = Node()
    node.send(20, 20)
    offer = on.OfferReceived("theirs", "peer", FLEX, 1000, 200, 300.0, False, is_only_here=True)
    assert on.Decline("theirs") in node.play(19.0).tell(offer)
    assert on.Accept("theirs") in node.play().tell(offer)


@pytest.mark.parametrize("key", ["ttft_s", "tpot_s"])
def test_an_unattainable_objective_is_reported_and_does_not_throttle(key):
    ends_s = []
    for mode in (OFF, REJECT):
        node = Node(mode, **{"ttft_s": 0.0, "tpot_s": 0.0, key: 0.005})
        node.send(14, 20)
        ends_s.append(max(one.finish_s for one in node.play().requests))
    assert ends_s[1] < 1.03 * ends_s[0]
    config = node.scheduler.config
    assert f"{key}.flex" in [name for name, *_ in node.scheduler.engines[0].unattainable_objectives(config.ttft_s, config.tpot_s)]


@pytest.mark.parametrize("mode", [OFF, WAIT])
def test_requests_wait_for_a_busy_engine_without_flooding_it(mode):
    node = Node(mode, cap=20)
    sent = node.send(14, 20)
    assert len(node.play().ttfts_s(sent)) == len(sent)
    assert 0 < node.busy < len(sent) / 2
    assert node.scheduler.node.busy_at == 0


WRONG_ESTIMATES = {
    "whole profile": lambda node: node.tell(on.EngineMeasured({name: 5 * getattr(PROFILE, name) for name in COSTS})),
    "step": lambda node: node.tell(on.EngineMeasured({"weight_read_s": 0.09})),
    "prefill": lambda node: node.tell(on.EngineMeasured({"token_s": 30 * PROFILE.token_s})),
    "fixed prefill time": lambda node: node.tell(on.EngineMeasured({"prefill_fixed_s": 3.9})),
    "attention": lambda node: node.tell(on.EngineMeasured({"prefill_attention_s": 2e-6})),
    "batch": lambda node: node.tell(on.EngineMeasured({"sequence_s": 0.02})),
    "KV reads": lambda node: node.tell(on.EngineMeasured({"kv_read_s": 100 * PROFILE.kv_read_s})),
    "prompt tokens": lambda node: setattr(node, "estimate", 8.0),
    "learned tokens per byte": lambda node: pacing.record_prompt(node.scheduler.node, 100_000, 400_000),
    "learned speed": lambda node: setattr(node.scheduler.node, "pace_error", 1.5),
    "answer length": lambda node: setattr(node, "send", partial(node.send, forecast=8000)),
}


@pytest.mark.parametrize("estimate", WRONG_ESTIMATES)
def test_a_wrong_estimate_holds_no_request_while_the_engine_has_room(estimate):
    node = Node(REJECT)
    WRONG_ESTIMATES[estimate](node)
    sent = node.send(6, 8, output=400)
    assert node.play(30.0).in_time(sent) == len(sent)
    assert max(node.ttfts_s(sent).values()) < 1.0


def test_a_burst_that_the_streams_can_make_up_for_is_not_paced():
    node = Node(tpot_s=0.03)
    sent = node.send(500, 0.1, output=800)
    assert node.play(40.0).in_time(sent) == len(sent)


@pytest.mark.parametrize("ending", [on.RequestFinished("huge", False, 0.0), on.EngineBusy("huge")], ids=["ended", "busy"])
def test_a_prompt_that_the_engine_never_read_is_refunded(ending):
    node = Node()
    node.tell(on.RequestArrived("0", FLEX, 100, 100))
    record = node.scheduler.node
    before = record.backlog_s, record.prefilled, record.unread_tokens
    assert on.RunLocally("huge") in node.scheduler.handle(on.RequestArrived("huge", FLEX, 200_000, 20), 0.0)
    node.tell(ending)
    assert (record.backlog_s, record.prefilled, record.unread_tokens) == pytest.approx(before)


def test_urgent_requests_do_not_wait_for_a_slow_batch_of_a_lower_tier():
    node = Node(ttft_s=0.0, tpot_s=0.0)
    node.scheduler.config = node.scheduler.config._replace(tpot_s=(0.02, 0.0, 0.0))
    node.send(40, 2, prompt=2000, output=2000)
    sent = node.play(15.0).send(2, 4, tier=PRIORITY, prompt=200)
    assert [ttft_s < 0.5 for ttft_s in node.play(35.0).ttfts_s(sent).values()] == [True] * len(sent)


def test_api_keys_take_turns_among_deferred_requests():
    node = Node(cap=4)
    large = node.send(100, 1, client="large", prompt=200)
    small = node.play(2.0).send(20, 1, client="small", prompt=200)
    node.play(45.0)
    assert len(node.ttfts_s(small)) == len(small) <= len(node.ttfts_s(large)) < 0.6 * len(large)


def test_a_full_queue_rejects_a_deferred_request_of_the_api_key_that_fills_it():
    node = Node(cap=1, max_waiting=9)
    large = node.send(10, 1, client="large", output=4000)
    node.play(8.5).send(100, 0.03, client="small")
    assert [int(one.request) in large for one in node.play(9.0).refused] == [True] * 3


def test_a_chance_cluster_near_capacity_costs_no_request():
    node = Node(ttft_s=2.0, tpot_s=0.05)
    sent = node.send(2.3, 30, prompt=3000, output=600)
    assert node.play(80.0).in_time(sent) == len(sent)


@pytest.mark.parametrize(("long_answers", "lags"), [(1, False), (10, True)])
def test_long_answers_set_the_pace_only_where_they_are_usual(long_answers, lags):
    scheduler = Node().scheduler
    for index in range(10):
        scheduler.handle(on.RequestArrived(str(index), FLEX, 100, 3000, max_tokens=16_000), 0.0)
        record = scheduler.world.request[scheduler.slots[str(index)]]
        record.generated = record.decoded = 12_000 if index < long_answers else 2000
    for now in (1.0, 2.0, 3.0):
        scheduler.handle(on.EngineProgress(0, 20.0, "9", [FLEX]), now)
    assert (scheduler.node.lag_s > 0.0) == lags


@pytest.mark.parametrize("is_sold", [False, True])
@pytest.mark.parametrize(("samples", "kv_tokens"), [(4, 4000), (1, 1000)], ids=["choices", "prompts"])
def test_sequences_count_until_the_metrics_show_that_they_have_ended(samples, kv_tokens, is_sold):
    node = Node()
    if is_sold:
        node.tell(on.OfferReceived("0", "peer", FLEX, 1000, 800, 300.0, False, is_only_here=True))
        node.tell(on.WorkReceived("0", sequences=4, samples=samples))
    else:
        node.tell(on.RequestArrived("0", FLEX, 1000, 800, sequences=4, samples=samples))
    engine = node.scheduler.engine.record
    assert (engine.running, engine.kv_tokens, engine.remaining_tokens) == (4, kv_tokens, 800)
    node.tell(on.EngineLoad(2, 0, 0.0))
    assert engine.running == 2
    node.tell(on.RequestFinished("0", True, 1.0, 800))
    assert engine.running == 0
    assert node.scheduler.node.tier_answer_tokens[FLEX] == (0 if is_sold else 200)


def test_measured_cache_hits_add_capacity_and_do_not_make_the_engine_look_fast():
    def play(hit_share):
        node = Node()
        node.tell(on.CacheMeasured(0, hit_share))
        for index in node.send(1.0, 60.0, prompt=6000, output=10):
            node.requests[index].prompt_tokens //= 10  # what the engine has to read
        tell = node.tell
        node.tell = lambda event: tell(replace(event, prompt_tokens=0) if isinstance(event, on.RequestFinished) else event)
        provider = node.play(80.0).scheduler.node
        capacity.estimate(provider, node.profile)
        return pacing.correction(provider), provider.goodput_tps[FLEX]

    (misled, low_tps), (correction, tps) = play(0.0), play(0.9)
    assert misled < 0.5 and correction == pytest.approx(1.0, abs=0.2)
    assert tps > 5 * low_tps
