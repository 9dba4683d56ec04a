"""The same demand in the simulator and in live state machines on a virtual clock: every decision is the same, and all money.

Each simulated provider has a live counterpart: the state machine of a node over a transport in memory, with the simulated
delays. Its engine and the ledger follow the rules of the simulator, so that both worlds know the same; how a node estimates a
real engine has tests of its own. This file covers fixed prices and fleets, and open_market/ the default game.
"""

import copy
import heapq
from collections import Counter, defaultdict
from collections.abc import Callable
from dataclasses import asdict, replace
from itertools import count
from typing import Any

import numpy as np
import pytest

import wwwserve
from live_bridge.config import node_settings
from live_bridge.engine.limits import limits_for
from live_bridge.scheduler import events as on
from live_bridge.scheduler.state_machine import VERDICTS, Scheduler, SchedulerConfig
from tests.envs.small_market import PROFILES, market, who
from tests.live_bridge.schedulers import EngineOfNode, SimulatedEngine
from tests.market.rows import TERMS
from wwwserve.envs.batch import BatchedMarket
from wwwserve.envs.scenario import Demand, FrontDoor, WorkloadClass
from wwwserve.market import admission, duel_protocol, engine_model, ledger, membership, protocol, queues
from wwwserve.market import duel as duels
from wwwserve.market.action import LEVELS
from wwwserve.market.jit import allocate_records
from wwwserve.market.observation import AT
from wwwserve.market.provider import PROVIDER, RELEASED, STARTING

ACTIONS = ((4, 3, 3), (1, 3, 3), (3, 2, 3), (4, 3, 4), (4, 0, 2), (3, 0, 4))
"""What each provider has posted: some host a single tier and forward the other, some host all."""
RATES = (4.0, 2.5, 2.0, 0.5, 0.0, 0.1)
"""Own requests a second of each provider."""
KINDS = {
    "interactive": WorkloadClass("reasoning", 5.0, 2048, "priority"),
    "batch": WorkloadClass("reasoning", 15.0, 2048, "flex"),
}
LEAVES = {3: 40.0}
"""When a provider crashes for good (s)."""
SENT = {protocol.OFFER: "offer", protocol.DISPATCH: "ask to judge", protocol.GIVE_UP: "give up"}
"""Messages that are decisions."""
MONEY = ("income_rate", "spend_rate")
"""What a provider remembers of its money, and its policy sees."""


class Decisions:
    """What each provider has decided in each world, in order: a request is known by its deadline, a peer by its number."""

    def __init__(self, patch: pytest.MonkeyPatch) -> None:
        """Listen to the handlers of the protocol, whichever world calls them."""
        self.made: defaultdict[tuple[str, int], list[tuple[Any, ...]]] = defaultdict(list)
        self.providers: dict[int, tuple[str, list[int]]] = {}  # name of a world, and the numbers of its providers by index
        self.engines: dict[int, tuple[str, int]] = {}
        send, enqueue, consider = protocol.send, engine_model.enqueue, protocol.consider_offer

        def noted_send(w: Any, n: int, time_s: float, kind: int, r: int, peer: int) -> None:
            if kind in SENT:
                world, number = self.providers[id(w)]
                self._note((world, number[w.request[r].origin]), SENT[kind], w.request[r], number[peer])
            send(w, n, time_s, kind, r, peer)

        def noted_enqueue(engine: Any, requests: Any, r: int, now: float) -> None:
            self._note(self.engines[id(engine)], "run", requests[r])
            enqueue(engine, requests, r, now)

        def noted_consider(w: Any, g: int, r: int, now: float) -> bool:
            taken: bool = consider(w, g, r, now)
            world, number = self.providers[id(w)]
            self._note((world, number[g]), "accept" if taken else "decline", w.request[r])
            return taken

        for module in (protocol, duel_protocol, admission):
            patch.setattr(module, "send", noted_send)
        patch.setattr(engine_model, "enqueue", noted_enqueue)
        patch.setattr(protocol, "consider_offer", noted_consider)

    def _note(self, who: tuple[str, int], what: str, request: Any, *peer: int) -> None:
        self.made[who].append((what, round(float(request.deadline_s), 5), *peer))

    def watch(self, world: str, w: Any, numbers: list[int]) -> None:
        """Know the providers of a world by number."""
        self.providers[id(w)] = world, numbers
        self.engines |= {id(engine): (world, number) for engine, number in zip(w.engine, numbers, strict=False)}


class LiveMarket:
    """Live state machines that begin as the providers of a simulated market."""

    def __init__(self, batch: BatchedMarket, decisions: Decisions) -> None:
        w = self.simulated = batch.world
        self.scenario, self.terms = batch.scenario, batch.terms
        self.now = 0.0
        self.heap: list[tuple[float, bool, int, Callable[[], None]]] = []
        self.order = count()
        self.accounts = [copy.deepcopy(account) for account in w.account]
        self.latency: dict[float, float] = {}
        self.all = range(batch.providers)
        self.gone: set[int] = set()
        self.schedulers = [self._duplicate(p, decisions) for p in self.all]
        self.delegated_out: dict[
            str, tuple[int, int, float]
        ] = {}  # executor, money in escrow, and until when it is earned, by request
        self.duels: dict[str, tuple[int, int]] = {}

    def _duplicate(self, p: int, decisions: Decisions) -> Scheduler:
        w = self.simulated
        config = SchedulerConfig(str(p), self.terms, PROFILES["cpu_tiny"], tuple(w.node[p].tier_slo_s), w.net[0].key, 0)
        counterpart = Scheduler(config)
        others = [p, *(q for q in self.all if q != p)]
        for q in others:
            counterpart.peers.index_of(str(q))
        mine = counterpart.world
        mine.row[:] = [copy.deepcopy(w.row[p * len(others) + q]) for q in others]
        mine.account[:] = [self.accounts[q] for q in others]
        mine.terms[:] = w.terms
        mine.net[0].max_prompt = w.net[0].max_prompt
        mine.profile[0] = copy.copy(w.profile[p])
        for name in PROVIDER.names:  # in place, since the parts of a scheduler share this record
            setattr(counterpart.node, name, copy.copy(getattr(w.node[p], name)))
        mine.node[0].network = mine.node[0].first = 0
        mine.engine[0] = copy.deepcopy(w.engine[p])
        counterpart.engine = SimulatedEngine(mine.engine[0], mine.profile[0])
        counterpart.engines[0].load = counterpart.engine
        decisions.watch("live", mine, others)
        return counterpart

    def at(self, time_s: float, do: Callable[[], None], *, is_tick: bool = False) -> None:
        """Let something happen at a time; a tick comes before all else of its time."""
        heapq.heappush(self.heap, (time_s, not is_tick, next(self.order), do))

    def delay_s(self, p: int, q: int) -> float:
        """From one provider to another."""
        return float(queues.delay_s(self.simulated, p, q))

    def tell(self, p: int, event: on.Event) -> list[on.Command]:
        """Let an event reach a provider, and carry out what it wants."""
        if p in self.gone:
            return []
        commands = self.schedulers[p].handle(event, self.now)
        for command in commands:
            self._carry_out(p, command)
        return commands

    def _carry_out(self, p: int, command: on.Command) -> None:
        match command:
            case on.SendOffer(request, peer, price_micro):
                q = int(peer)
                self.at(self.now + self.delay_s(p, q), lambda: self._offer(p, q, request, price_micro))
            case on.AskQuotes(request, peers):
                self.at(self.now, lambda: self._collect_quotes(p, request, [int(peer) for peer in peers]))
            case on.SendGossip(peer):
                self._exchange(p, int(peer))
            case on.RequestVote(duel, judge, fee_micro):
                q = int(judge)
                self.at(self.now + self.delay_s(p, q), lambda: self._host(p, q, f"{duel}:{judge}", fee_micro, is_vote=True))
            case on.Fail(request):
                self.tell(p, on.RequestFinished(request, answered=False, latency_s=0.0))
            case on.AbandonPeer(request):
                ledger.settle(self.accounts, p, p, self.delegated_out.pop(request)[1], 0)
                scheduler = self.schedulers[p]
                has_answer = round(scheduler.world.request[scheduler.slots[request]].deadline_s, 5) in self.latency
                over = on.RequestFinished(request, answered=False, latency_s=0.0)  # the duplicate has answered
                self.tell(p, over if has_answer else on.ExecutorFailed(request))
            case on.SettleDuel(_, a, b, votes):
                self._settle(int(a), int(b), votes)

    def _collect_quotes(self, p: int, request: str, peers: list[int]) -> None:
        asked = self.schedulers[p].world.request[self.schedulers[p].slots[request]]
        size = asked.prompt_tokens, asked.forecast_tokens
        event = on.QuoteRequested(request, asked.tier, *size, asked.deadline_s - self.now, [self.now - asked.arrival_s])
        costs = [next((one.cost for one in self.tell(q, event) if isinstance(one, on.Quote)), None) for q in peers]
        wait_s = max(self.terms.quote_timeout_s if q in self.gone else 2 * self.delay_s(p, q) for q in peers)
        self.at(self.now + wait_s, lambda: self.tell(p, on.QuotesReceived(request, costs)))

    def _offer(self, p: int, q: int, request: str, price_micro: int) -> None:
        back_s = self.delay_s(q, p)
        if q in self.gone:
            late_s = max(self.now, self.now - back_s + self.terms.offer_timeout_s)
            self.at(late_s, lambda: self.tell(p, on.OfferAnswered(request, str(q), "timeout")))
            return
        answer: on.Answer = "accepted" if self._host(p, q, request, price_micro, is_vote=False) else "declined"
        self.at(self.now + back_s, lambda: self.tell(p, on.OfferAnswered(request, str(q), answer)))

    def _host(self, p: int, q: int, request: str, price_micro: int, *, is_vote: bool) -> bool:
        """Let q take p's work, if it wants to; its content and its price are there at once."""
        asked = self.schedulers[p].world.request[self.schedulers[p].slots[request]]
        size = asked.prompt_tokens, asked.forecast_tokens
        answer = self.tell(q, on.OfferReceived(request, str(p), asked.tier, *size, asked.deadline_s - self.now, is_vote))
        if on.Accept(request) not in answer:
            return False
        if not is_vote:
            assert ledger.escrow(self.accounts[p], price_micro)
        self.delegated_out[request] = q, price_micro, queues.NEVER if is_vote else asked.deadline_s
        self.tell(q, on.WorkReceived(request))
        return True

    def _exchange(self, p: int, q: int) -> None:
        if q in self.gone:
            self.tell(p, on.PeerUnresponsive(str(q)))
            return
        for here, there in ((p, q), (q, p)):
            peers, rows = self.schedulers[there].peers, self.schedulers[there].world.row
            members = [(peer, rows[k]) for peer, k in peers.index.items()]
            posted = [[getattr(row, name) for name in membership.POSTED] for _, row in members]
            news = [
                [peer, row.version, self.now - row.heartbeat_s, *content]
                for (peer, row), content in zip(members, posted, strict=True)
            ]
            self.tell(here, on.PeersUpdated(news))

    def _finished(self, p: int, r: int) -> None:
        """The engine of p has finished a request: its user gets the answer, or its origin, after the way there."""
        scheduler = self.schedulers[p]
        record = scheduler.world.request[r]
        request = next(name for name, slot in scheduler.slots.items() if slot == r)
        done_s = record.finish_s + scheduler.world.profile[0].http_overhead_s
        origin = int(scheduler.peers.ids[record.origin])
        if origin == p:
            self.latency[round(record.deadline_s, 5)] = done_s - record.arrival_s
        else:
            self.at(done_s + self.delay_s(p, origin), lambda: self._result(origin, p, request))
        node, before = scheduler.node, scheduler.node.income_micro
        self.tell(p, on.RequestFinished(request, answered=True, latency_s=done_s - record.arrival_s))
        if earned := node.income_micro - before:  # a node counts it at once, the simulator on arrival: a tick can lie between
            node.income_micro = before
            self.at(done_s + self.delay_s(p, origin), lambda: setattr(node, "income_micro", node.income_micro + earned))

    def _result(self, p: int, q: int, request: str) -> None:
        """An answer, or a vote, by q reaches its origin."""
        _, price_micro, due_s = self.delegated_out.pop(request)
        if self.now <= due_s:
            ledger.settle(self.accounts, p, q, price_micro, price_micro)
        else:
            ledger.refund_late(self.accounts, p, q, price_micro, self.terms.late_fee_per_mille, 1)
        scheduler = self.schedulers[p]
        if request not in scheduler.slots:  # the duel is over
            return
        record = scheduler.world.request[scheduler.slots[request]]
        if ":" in request and not request.endswith(":copy"):
            duel = scheduler.world.duel[record.duel]
            quality = [self.simulated.profile[int(scheduler.peers.ids[k])].quality for k in (duel.executor_a, duel.executor_b)]
            judge = self.schedulers[q]
            vote = duels.sample_vote(*quality, self.terms.judge_temperature, queues.next_uniform(judge.world, 0, queues.MARKET))
            self.tell(p, on.VoteReceived(request.rpartition(":")[0], str(q), "A" if vote == duels.FOR_A else "B"))
            return
        deadline_s = round(record.deadline_s, 5)
        if p not in self.gone:  # the users of a crashed provider get nothing
            self.latency.setdefault(deadline_s, self.now - record.arrival_s)  # the first of two answers counts
        self.tell(p, on.RequestFinished(request, answered=True, latency_s=self.now - record.arrival_s))

    def _settle(self, a: int, b: int, votes: list[list[str]]) -> None:
        duel = allocate_records(duels.DUEL, 1)[0]
        duel.executor_a, duel.executor_b, duel.judges = a, b, len(votes)
        for index, (judge, verdict) in enumerate(votes):
            duel.judge[index], duel.vote[index] = int(judge), VERDICTS[verdict]
        terms = self.simulated.terms[0]
        duels.settle_duel(duel, self.accounts, terms.slash_per_mille, terms.min_stake_micro, terms.minority_slash_per_mille)

    def _gossip(self, p: int) -> None:
        self.tell(p, on.GossipRound())
        self.at(self.now + self.terms.gossip_s, lambda: self._gossip(p))

    def _tick(self, k: int) -> None:
        """All providers' upkeep, then what it does to their stakes."""
        changes = {}
        for p in self.all:
            if p in self.gone:
                continue
            if k:
                moved = [command.amount_micro for command in self.tell(p, on.Tick(1.0, {})) if isinstance(command, on.MoveStake)]
                self._run_engine(p)
            else:
                moved = [protocol.before_tick(self.schedulers[p].world, 0, self.now, 1.0)]
            changes[p] = sum(moved)
        for p, change in changes.items():
            ledger.release_unbonded(self.accounts[p], self.now)
            if change > 0:
                ledger.stake(self.accounts[p], change)
            else:
                ledger.unstake(self.accounts[p], -change, self.now + self.terms.unbonding_period_s)
        if k < self.scenario.horizon_s:
            self.at(k + 1.0, lambda: self._tick(k + 1), is_tick=True)

    def _run_engine(self, p: int) -> None:
        """Tell what the engine has finished; only then it gets more, as in the simulator."""
        w = self.schedulers[p].world
        engine_model.advance(w.engine[0], w.profile[0], w.request, self.now)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(protocol, "admit_to_engine", lambda *_: None)
            while (r := engine_model.pop_finished(w.engine[0], w.request, self.now)) >= 0:
                self._finished(p, r)
        protocol.admit_to_engine(w, 0, self.now)

    def play(self, demand: Any, gossip_s: list[float]) -> None:
        """Let users ask as they did in the simulator, until the end."""
        for p, scheduler in enumerate(self.schedulers):
            scheduler.handle(on.PolicyDecided(*ACTIONS[p]), 0.0)
            self.at(gossip_s[p], lambda p=p: self._gossip(p))
        self.at(0.0, lambda: self._tick(0))
        for number, row in enumerate(demand.view(np.recarray)):
            arrived = on.RequestArrived(f"{row.origin}.{number}", int(row.tier), int(row.prompt_tokens), int(row.forecast_tokens))
            self.at(float(row.arrival_s), lambda p=int(row.origin), arrived=arrived: self.tell(p, arrived) and None)
        for p, leave_s in LEAVES.items():
            self.at(leave_s + 1e-9, lambda p=p: self.gone.add(p))  # after the messages of that moment
        while self.now < self.scenario.horizon_s:
            engines = {p: self.schedulers[p].node.engine_next_s for p in self.all if p not in self.gone}
            p = min(engines, key=engines.__getitem__)
            if self.heap[0][0] <= engines[p]:
                self.now, _, _, do = heapq.heappop(self.heap)
                do()
            else:
                self.now = engines[p]
                self._run_engine(p)


@pytest.mark.promise("V1")
@pytest.mark.parametrize(("quote_peers", "give_ups"), [(0, 10), pytest.param(3, 0, marks=pytest.mark.long)])
def test_live_providers_decide_as_simulated_ones(monkeypatch: pytest.MonkeyPatch, quote_peers: int, give_ups: int) -> None:
    """With two tiers, refusals, duels, a provider that crashes with work of others, late answers and work that is given up."""
    groups = [replace(who(rate, leave_s=LEAVES.get(p)), workloads=list(KINDS)) for p, rate in enumerate(RATES)]
    scenario = market(*groups, workloads=KINDS, length_forecast_sigma=0.0, max_duels=500)
    terms = replace(
        TERMS, duel_rate=0.5, initial_credit=1000.0, late_fee_per_mille=500, give_up=1, quote_peers=quote_peers, latency_cost=0.1
    )
    batch = BatchedMarket(scenario, terms, PROFILES, networks=1, seed=5, record=True, autoreset=False, compiled=False)
    decisions = Decisions(monkeypatch)
    decisions.watch("simulated", batch.world, list(range(batch.providers)))
    live = LiveMarket(batch, decisions)
    gossip_s = [float(driver.gossip_next_s) for driver in batch.world.driver]
    for _ in range(scenario.steps):
        allowed = np.take_along_axis(batch.masks.reshape(-1, 3, LEVELS), np.array(ACTIONS)[..., None], 2)[..., 0]
        batch.step((allowed * ACTIONS)[None].astype(int))
    demand = batch.outcomes()
    live.play(demand, gossip_s)
    for p in range(batch.providers):
        assert decisions.made["live", p] == decisions.made["simulated", p]
    made = Counter(decision[0] for p in range(batch.providers) for decision in decisions.made["live", p])
    assert min(made[what] for what in ("offer", "accept", "decline", "run", "ask to judge")) > 40 and made["give up"] > give_ups
    answered = demand[demand["status"] == 1]
    assert sorted(live.latency.values()) == pytest.approx(sorted(answered["latency_s"]))
    is_late = answered["latency_s"] > answered["slo_s"]
    assert (is_late & (answered["delegated"] == 1)).sum() > 10 and len(answered) < len(demand)
    assert set(demand["tier"]) == {0, 2}
    assert list(map(ledger.total_balance, live.accounts)) == list(map(ledger.total_balance, batch.world.account))
    for p in set(live.all) - live.gone:
        counterpart, node = live.schedulers[p].node, batch.world.node[p]
        assert [getattr(counterpart, name) for name in MONEY] == pytest.approx([getattr(node, name) for name in MONEY])


class LiveNode:
    """One scheduler whose engines begin as the providers behind the front door of a simulated market."""

    def __init__(self, batch):
        w, door = batch.world, batch.scenario.front_door
        profile = PROFILES["cpu_tiny"]
        self.scheduler = Scheduler(SchedulerConfig("me", batch.terms, profile, tuple(w.node[0].tier_slo_s), 1, 0))
        self.engines, self.now, self.ready_s = self.scheduler.engines, 0.0, {}
        self.given_up = []  # requests whose clients hear of it once time passes
        self.answers = {}  # engine and latency by the time of arrival
        settings = node_settings(None, {"market": "quotes", "engine.release": "sleep", "capacity.all_on_s": door.all_on_s})
        self.tell(limits_for(settings))
        for index in range(1, batch.providers):
            self.tell(on.EngineAdded(index, asdict(profile)))
        for engine, node in zip(self.engines, w.node, strict=True):
            world = engine.world
            world.profile[0], world.engine[0] = copy.copy(w.profile[engine.index]), copy.deepcopy(w.engine[engine.index])
            engine.load = EngineOfNode(world.engine[0], world.profile[0], engine.node)
            self.tell(on.EngineConfigured(engine.index, node.price, True, node.start_s, ["m"]))

    def tell(self, event):
        for command in self.scheduler.handle(event, self.now):
            self._carry_out(command)

    def _carry_out(self, command):
        if isinstance(command, on.StartEngine):
            self.ready_s[command.engine] = self.now + self.engines[command.engine].node.start_s
        elif isinstance(command, on.Fail):
            self.given_up.append(command.request)

    def run_until(self, until_s):
        while True:
            self._end_given_up()
            engine = min(self.engines, key=lambda one: one.node.engine_next_s)
            if engine.node.engine_next_s >= until_s:
                break
            self.now = engine.node.engine_next_s
            self._end_iteration(engine)
        self.now = until_s

    def _end_given_up(self):
        """A node looks for room whenever a request ends, but the modelled engine tells of room only when an iteration ends."""
        terms = self.scheduler.world.terms[0]
        backlog, terms.max_engine_queue = terms.max_engine_queue, 0
        while self.given_up:
            request = self.given_up.pop(0)
            node = self.scheduler.placement.engine_of(self.scheduler.slots[request]).node
            iteration_end_s = node.engine_next_s
            self.tell(on.RequestFinished(request, False, self.now - float(request), is_missed=True))
            node.engine_next_s = iteration_end_s
        terms.max_engine_queue = backlog

    def _end_iteration(self, engine):
        """The modelled engine hands out all answers of an iteration before it takes more, so it reports no room until the last."""
        w, record = engine.world, engine.load.record
        engine_model.advance(record, w.profile[0], w.request, self.now)
        r = engine_model.pop_finished(record, w.request, self.now)
        if r == queues.NONE:
            self.tell(on.EngineLoad(record.running, record.waiting, 0.0, engine.index))
        while r != queues.NONE:
            arrival_s = w.request[r].arrival_s
            latency_s = self.now + w.profile[0].http_overhead_s - arrival_s
            self.answers[arrival_s] = engine.index, latency_s
            padding = 0 if record.finished_head == queues.NONE else w.terms[0].max_engine_queue
            record.waiting += padding
            self.tell(on.RequestFinished(str(arrival_s), True, latency_s))
            record.waiting -= padding
            r = engine_model.pop_finished(record, w.request, self.now)

    def play(self, demand, policy, horizon_s, interval_s):
        """Yield the observation and the engines' states before each decision."""
        for second in range(horizon_s):
            if second % interval_s == 0:
                self.tell(on.PolicyQueried(0, 4))
                yield self.scheduler.seen, [engine.node.power for engine in self.engines]
                first, *others = policy.act(*self.scheduler.seen).tolist()
                self.tell(on.PolicyDecided(*first, others))
            for index in [index for index, ready_s in sorted(self.ready_s.items()) if ready_s <= second]:
                del self.ready_s[index]
                self.tell(on.EngineStarted(index))
            for row in demand[demand["arrival_s"] // 1 == second].view(np.recarray):
                self.run_until(float(row.arrival_s))
                self.tell(on.RequestArrived(str(row.arrival_s), int(row.tier), int(row.prompt_tokens), int(row.forecast_tokens)))
            self.run_until(second + 1.0)
            self.tell(on.Tick(1.0, {}))


@pytest.mark.parametrize("seed", [5, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(20) if seed != 5)])
def test_a_node_places_requests_and_releases_engines_as_a_simulated_front_door(seed):
    """Four unequal engines under `target_rule`, in a lull and a sudden overload: queues, stolen work, misses and feedback."""
    demand = Demand("requests_per_s", [(200.0, 0.02, 0.02), (260.0, 2.0, 2.0), (500.0, 0.1, 0.1)])
    groups = [
        replace(who(), workloads=list(KINDS), demand=demand, cost_per_hour=cost, start_s=(20.0, 40.0)) for cost in (3, 1, 2, 4)
    ]
    changes = {"engine_jitter": 0.1, "decision_interval_s": 20.0, "arrivals_until_s": 500.0, "front_door": FrontDoor(all_on_s=60.0)}
    scenario = market(*groups, horizon_s=1200.0, workloads=KINDS, length_predictor=True, length_forecast_sigma=0.0, **changes)
    batch = BatchedMarket(scenario, wwwserve.terms("elastic"), PROFILES, seed=seed, record=True, autoreset=False, compiled=False)
    live, policy, simulated = LiveNode(batch), wwwserve.load("target_rule").policy, []
    for _ in range(scenario.steps):
        simulated.append((batch.observations[0].copy(), batch.masks[0].copy()))
        batch.step(policy.act(batch.observations[0], batch.masks[0])[None])
    outcomes = batch.outcomes()
    played = list(live.play(outcomes, policy, 1200, 20))
    answered = np.sort(outcomes[outcomes["status"] == 1], order="arrival_s")
    for row in answered:
        assert live.answers.pop(row["arrival_s"], None) == pytest.approx((row["executor"], row["latency_s"])), row["arrival_s"]
    assert not live.answers
    for ((seen, mask), _), (expected, expected_mask) in zip(played[1:], simulated[1:], strict=True):
        assert seen[:, AT.fleet_share :] == pytest.approx(expected[:, AT.fleet_share :], abs=1e-4)
        assert (mask[:, 2 * LEVELS :] == expected_mask[:, 2 * LEVELS :]).all()
    states = np.array([states for _, states in played])
    assert seed != 5 or RELEASED in states[-1], "with other seeds, caution may keep all engines on"
    assert RELEASED in states[8] and (states == STARTING).any(axis=0).sum() >= 2
    assert batch.world.fleet[0].caution > 0.0 and [one.node.starts for one in live.engines] == batch.engines()["starts"][0].tolist()
