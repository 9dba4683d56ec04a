"""The same demand in the simulator and in live state machines on a virtual clock: every decision is the same, and all money.

Each simulated provider has a live counterpart: the state machine of a node over a transport in memory, with the simulated
delays. Its engine and the ledger follow the rules of the simulator, so that both worlds know the same; how a node estimates a
real engine has tests of its own. This file covers fixed prices and fleets, and open_market/ the default game.
"""

from collections import Counter, defaultdict
from dataclasses import asdict, replace
from typing import Any

import numpy as np
import pytest

import wwwserve
from benchmarks.virtual_schedulers.network import Network, Node, fixed_price
from live_bridge.engine.limits import limits_for
from live_bridge.node.deployment.setup import node_settings
from live_bridge.scheduler import events as on
from live_bridge.scheduler.duels import DUPLICATE_SUFFIX, VERDICTS
from live_bridge.scheduler.requests import SchedulerConfig
from live_bridge.scheduler.state_machine import Scheduler
from live_bridge.tools.traffic.scenario import FAILED, FINISHED
from tests.envs.small_market import PROFILES, market, who
from tests.live_bridge.scheduler.twins import inherit, inherit_engine, logged_requests, network_like
from tests.market.rows import TERMS
from wwwserve.envs.batch import BatchedMarket
from wwwserve.envs.scenario import Demand, WorkloadClass
from wwwserve.limits import FrontDoor
from wwwserve.market import admission, duel_protocol, engine_model, ledger, protocol, queues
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


class Duellist(Node):
    """Begins as a simulated provider. It adds duels to the harness, whose votes it draws as the simulator does."""

    def __init__(self, network, batch, decisions):
        p, w = len(network.nodes), batch.world
        scheduler = Scheduler(
            SchedulerConfig(str(p), batch.terms, PROFILES["cpu_tiny"], tuple(w.node[p].tier_slo_s), w.net[0].key, 0)
        )
        inherit(scheduler, w, p, set(PROVIDER.names) - {"network", "first"})
        scheduler.world.terms[:] = w.terms
        scheduler.world.net[0].max_prompt = w.net[0].max_prompt
        super().__init__(network, scheduler)
        decisions.watch("live", scheduler.world, [*map(int, scheduler.peers.ids)])
        self.tell(on.PolicyDecided(*ACTIONS[p]))
        network.every(batch.terms.gossip_s, w.driver[p].gossip_next_s, self.tell, on.GossipRound())

    def execute(self, command):
        network = self.network
        match command:
            case on.MoveStake():  # after all providers' upkeep
                network.at(network.now, super().execute, command)
            case on.StartDuel(request, duplicate):
                network.requests[duplicate] = network.requests[request]
            case on.CancelDuel() | on.CancelDuplicate():
                pass
            case on.RequestVote(duel, name, fee_micro):
                judge = network.nodes[int(name)]
                network.at(network.now + self.delay_s(judge), self._ask_judge, judge, f"{duel}:{name}", fee_micro)
            case on.AbandonPeer(request):
                self.pay(self.index, self.escrows.pop(request)[0].max_micro, 0)
                has_answer = request.removesuffix(DUPLICATE_SUFFIX) in network.outcomes
                self.tell(on.RequestFinished(request, False, 0.0) if has_answer else on.ExecutorFailed(request))
            case on.SettleDuel(_, a, b, votes):
                self._settle(int(a), int(b), votes)
            case _:
                super().execute(command)

    def _ask_judge(self, judge, request, fee_micro):
        if on.Accept(request) in judge.tell(on.OfferReceived(request, str(self.index), is_vote=True, **self.describe(request))):
            self.escrows[request] = fixed_price(fee_micro), queues.NEVER
            judge.tell(on.WorkReceived(request))

    def hand_out(self, request, executed, engine):
        """A node counts its income at once, and the simulator on arrival: a tick can lie between."""
        node, before = self.scheduler.node, self.scheduler.node.income_micro
        buyer = self.network.nodes[int(self.scheduler.peers.ids[executed.origin])]
        arrives_s = executed.finish_s + self.scheduler.world.profile[0].http_overhead_s + self.delay_s(buyer)
        super().hand_out(request, executed, engine)
        earned = node.income_micro - before
        node.income_micro = before
        self.network.at(arrives_s, lambda: setattr(node, "income_micro", node.income_micro + earned))

    def receive(self, request, executor, *args):
        scheduler, nodes = self.scheduler, self.network.nodes
        if request not in scheduler.slots:  # the duel is over
            return
        if request in self.network.requests:
            super().receive(request, executor, *args)
            return
        duel = scheduler.world.duel[self.record_of(request).duel]
        quality = [nodes[int(scheduler.peers.ids[k])].engines[0].profile.quality for k in (duel.executor_a, duel.executor_b)]
        chance = queues.next_uniform(nodes[executor].scheduler.world, 0, queues.MARKET)
        vote = duels.sample_vote(*quality, self.network.terms.judge_temperature, chance)
        self.tell(on.VoteReceived(request.rpartition(":")[0], str(executor), "A" if vote == duels.FOR_A else "B"))

    def finish(self, request, outcome, billed_micro=None):
        super().finish(request, outcome, billed_micro)
        outcomes = self.network.outcomes
        outcomes.setdefault(request.removesuffix(DUPLICATE_SUFFIX), outcomes.pop(request))  # the first of two answers counts

    def _settle(self, a, b, votes):
        duel = allocate_records(duels.DUEL, 1)[0]
        duel.executor_a, duel.executor_b, duel.judges = a, b, len(votes)
        for index, (judge, verdict) in enumerate(votes):
            duel.judge[index], duel.vote[index] = int(judge), VERDICTS[verdict]
        terms = self.scheduler.world.terms[0]
        duels.settle_duel(duel, self.network.accounts, terms.slash_per_mille, terms.min_stake_micro, terms.minority_slash_per_mille)


def repeat_episode(network, batch):
    for spec in logged_requests(batch):
        network.submit(spec)
    for p, leave_s in LEAVES.items():
        network.at(leave_s + 1e-9, network.nodes[p].crash)  # after the messages of that moment
    for node in network.nodes:
        node.execute(on.MoveStake(protocol.before_tick(node.scheduler.world, 0, 0.0, 1.0)))
    while network.now < batch.scenario.horizon_s:
        network.run_until(network.now + 1.0)
        for node in network.nodes:
            if not node.has_crashed:
                node.tick(1.0)
                node.engines[0].run()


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
    live = network_like(batch)
    nodes = [Duellist(live, batch, decisions) for _ in range(batch.providers)]
    for _ in range(scenario.steps):
        allowed = np.take_along_axis(batch.masks.reshape(-1, 3, LEVELS), np.array(ACTIONS)[..., None], 2)[..., 0]
        batch.step((allowed * ACTIONS)[None].astype(int))
    demand = batch.outcomes()
    repeat_episode(live, batch)
    for p in range(batch.providers):
        assert decisions.made["live", p] == decisions.made["simulated", p]
    made = Counter(decision[0] for p in range(batch.providers) for decision in decisions.made["live", p])
    assert min(made[what] for what in ("offer", "accept", "decline", "run", "ask to judge")) > 40 and made["give up"] > give_ups
    answered = demand[demand["status"] == 1]
    latencies_s = [one.latency_s for one in live.outcomes.values() if one.status == FINISHED]
    assert sorted(latencies_s) == pytest.approx(sorted(answered["latency_s"]))
    is_late = answered["latency_s"] > answered["slo_s"]
    assert (is_late & (answered["delegated"] == 1)).sum() > 10 and len(answered) < len(demand)
    assert set(demand["tier"]) == {0, 2}
    assert list(map(ledger.total_balance, live.accounts)) == list(map(ledger.total_balance, batch.world.account))
    for p in set(range(batch.providers)) - set(LEAVES):
        counterpart, node = nodes[p].scheduler.node, batch.world.node[p]
        assert [getattr(counterpart, name) for name in MONEY] == pytest.approx([getattr(node, name) for name in MONEY])


class FrontDoorNode(Node):
    """One scheduler whose engines begin as the providers behind the front door of a simulated market."""

    def __init__(self, batch):
        w, door = batch.world, batch.scenario.front_door
        profile = PROFILES["cpu_tiny"]
        scheduler = Scheduler(SchedulerConfig("0", batch.terms, profile, tuple(w.node[0].tier_slo_s), 1, 0))
        settings = node_settings(None, {"market": "quotes", "engine.release": "sleep", "capacity.all_on_s": door.all_on_s})
        for event in limits_for(settings), *(on.EngineAdded(index, asdict(profile)) for index in range(1, batch.providers)):
            scheduler.handle(event, 0.0)
        for engine in scheduler.engines:
            inherit_engine(engine.world, w, engine.index)
        super().__init__(Network(batch.terms, [*scheduler.world.account], [[0.0]], is_exact=True), scheduler)
        self.answers = {}  # engine and latency by the time of arrival
        for index, node in enumerate(w.node):
            self.tell(on.EngineConfigured(index, node.price, True, node.start_s, ["m"]))

    def hand_out(self, request, executed, engine):
        super().hand_out(request, executed, engine)
        self.answers[self.network.requests[request].arrival_s] = engine, self.network.outcomes[request].latency_s

    def finish(self, request, outcome, billed_micro=None):
        """A node looks for room whenever a request fails, but the modelled engine tells of room only when an iteration ends."""
        with pytest.MonkeyPatch.context() as patch:
            if outcome.status == FAILED:
                patch.setattr(protocol, "admit_to_engine", lambda *_: None)
            super().finish(request, outcome, billed_micro)

    def play(self, demand, policy, horizon_s, interval_s):
        """Yield the observation and the engines' states before each decision."""
        for spec in demand:
            self.network.submit(spec._replace(provider=0))
        for second in range(horizon_s):
            if second % interval_s == 0:
                self.tell(on.PolicyQueried(0, 4))
                yield self.scheduler.seen, [engine.node.power for engine in self.scheduler.engines]
                first, *others = policy.act(*self.scheduler.seen).tolist()
                self.tell(on.PolicyDecided(*first, others))
            self.end_starts()
            self.network.run_until(second + 1.0)
            self.tick(1.0)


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
    live, policy, simulated = FrontDoorNode(batch), wwwserve.load("target_rule").policy, []
    for _ in range(scenario.steps):
        simulated.append((batch.observations[0].copy(), batch.masks[0].copy()))
        batch.step(policy.act(batch.observations[0], batch.masks[0])[None])
    outcomes = batch.outcomes()
    played = list(live.play(logged_requests(batch), policy, 1200, 20))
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
    assert (
        batch.world.fleet[0].caution > 0.0
        and [one.node.starts for one in live.scheduler.engines] == batch.engines()["starts"][0].tolist()
    )
