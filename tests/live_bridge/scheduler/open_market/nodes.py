"""Real schedulers that trade in the open market, on the simulator's clock, network, ledger and engine model."""

import copy
import heapq
from collections import defaultdict
from itertools import count
from unittest.mock import patch

from live_bridge.config import engine_profile
from live_bridge.engine.limits import limits_for
from live_bridge.engine.reserve import query_reserve
from live_bridge.scheduler import events as on
from live_bridge.scheduler.state_machine import Scheduler, SchedulerConfig
from live_bridge.scheduler.tables import CAPACITY, TRADE
from live_bridge.trade.asks import Ask, Usage
from tests.live_bridge.schedulers import EngineOfNode
from wwwserve.market import engine_model, ledger, membership, payment, power, protocol, provider, queues
from wwwserve.market.action import TIER_NAMES
from wwwserve.market.autoscaler import learned
from wwwserve.market.deadlines import meets_token_objectives
from wwwserve.market.forecast import forecast_output
from wwwserve.market.market_config import MICRO, OPEN_VERSION

GOSSIPED = (*membership.POSTED, *CAPACITY, *TRADE)
INHERITED = ("first_stream", "draws", "review_next_s", "mean_prompt", "mean_forecast")
"""What a node takes from its simulated provider before the episode: random numbers, and the expected size of requests."""


def config_for(settings, **values):
    objectives = {
        name: tuple(getattr(getattr(settings, name), tier) or 0.0 for tier in TIER_NAMES) for name in ("slo_s", "ttft_s", "tpot_s")
    }
    return SchedulerConfig(incarnation=0, max_waiting=settings.limits.max_waiting, **objectives, **values)


class Network:
    """One node for each provider of a market that has just been reset. From then on, they share only requests and actions."""

    def __init__(self, batch, settings, quote):
        self.batch = batch
        self.now = 0.0
        self.history = defaultdict(list)  # rows of numbers, by their kind
        self.requests = {}  # rows of the simulator's log, by id
        self.accounts = copy.deepcopy(batch.world.account)
        self.max_tokens = {TIER_NAMES.index(kind.service_tier): kind.max_tokens for kind in batch.scenario.workloads.values()}
        self._timers = []
        self._order = count()
        self.nodes = [Node(self, index, one, quote) for index, one in enumerate(settings)]

    def at(self, time_s, function, *args):
        heapq.heappush(self._timers, (time_s, next(self._order), function, args))

    def step(self, actions, arrivals):
        for row in arrivals:
            request = str(len(self.requests))
            self.requests[request] = row
            self.at(row.arrival_s, self.nodes[row.origin].arrive, request)
        for node, (accept, forward, commit, price) in zip(self.nodes, actions.tolist(), strict=True):
            node.tell(on.PolicyDecided(accept, forward, commit, price=price))
        for _ in range(int(self.batch.scenario.decision_interval_s)):
            self._run_until(self.now + 1.0)
            for node in self.nodes:
                node.tick()
        for node in self.nodes:
            node.observe()
            node.size_reserve()

    def _run_until(self, until_s):
        while True:
            node = min(self.nodes, key=lambda one: one.state.engine_next_s)
            self.now = min(self._timers[0][0], node.state.engine_next_s, until_s)
            if self.now == until_s:
                return
            if self.now == self._timers[0][0]:
                _, _, function, args = heapq.heappop(self._timers)
                function(*args)
            else:
                node.run_engine()


class Node:
    """A scheduler, and what the rest of a node does for it."""

    def __init__(self, network, index, settings, quote):
        self.network = network
        self.index = index
        self._reserve = settings.capacity.reserve_model
        self._ready_s = queues.NEVER
        self._asks = {}  # by request and seller
        simulated = network.batch.world
        twin = simulated.node[index]
        profile = engine_profile(settings.engine)
        config = config_for(settings, me=str(index), terms=network.batch.terms, profile=profile, key=simulated.net[0].key)
        self.scheduler = Scheduler(config)
        self.world = self.scheduler.world
        self.state = self.scheduler.node
        self._inherit(simulated)
        self.tell(limits_for(settings))
        cost = twin.cost_per_s
        self.tell(on.EngineConfigured(0, cost, settings.may_release, twin.start_s, ["m"], lot=twin.lot, market_cost_per_s=cost))
        self.tell(on.QuoteFunctionLoaded(list(quote.weights), ""))
        self.tell(on.PolicyDecided(*power.WARM_UP_ACTION))
        provider.estimate_capacity(self.state, self.world.profile[0])
        protocol.survey_capacity(self.world, 0, 0.0)
        network.at(simulated.driver[index].gossip_next_s, self._gossip)

    def _inherit(self, simulated):
        world, index, size = self.world, self.index, len(simulated.node)
        for peer in range(size):
            place = self.scheduler.peers.index_of(str(peer))
            world.row[place] = copy.deepcopy(simulated.row[index * size + peer])
            world.account[place] = self.network.accounts[peer]
        for name in INHERITED:
            setattr(self.state, name, copy.copy(getattr(simulated.node[index], name)))
        world.profile[0] = copy.copy(simulated.profile[index])
        world.engine[0] = copy.deepcopy(simulated.engine[index])
        self.scheduler.engines[0].load = EngineOfNode(world.engine[0], world.profile[0], self.state)

    def tell(self, event):
        commands = self.scheduler.handle(event, self.network.now)
        for command in commands:
            self._carry_out(command)
        return commands

    def _carry_out(self, command):
        network, now = self.network, self.network.now
        match command:
            case on.AskQuotes(request, peers):
                network.at(now, self._collect_quotes, request, [network.nodes[int(peer)] for peer in peers])
            case on.SendOffer(request, peer):
                seller = network.nodes[int(peer)]
                network.at(now + self._delay_s(seller), self._offer, request, seller)
            case on.Fail(request) | on.Reject(request):
                latency_s = now - network.requests[request].arrival_s
                network.at(now, self.tell, on.RequestFinished(request, False, latency_s, is_missed=True))
            case on.SendGossip(peer):
                self._hear(network.nodes[int(peer)])
                network.nodes[int(peer)]._hear(self)
            case on.MoveStake(amount_micro) if amount_micro > 0:
                ledger.stake(self.world.account[0], amount_micro)
            case on.MoveStake(amount_micro):
                ledger.unstake(self.world.account[0], -amount_micro, now + network.batch.terms.unbonding_period_s)
            case on.StartEngine():
                self._ready_s = now + self.state.start_s
                network.history["starts"].append((now, self.index))
            case on.ReleaseEngine():
                self._ready_s = queues.NEVER
                network.history["releases"].append((now, self.index))
            case on.Ignored(reason):
                raise RuntimeError(reason)

    def _delay_s(self, peer):
        return queues.delay_s(self.network.batch.world, self.index, peer.index)

    # -- periodic tasks

    def tick(self):
        ledger.release_unbonded(self.world.account[0], self.network.now)
        self.tell(on.Tick(1.0, {}))
        if self.network.now >= self._ready_s:
            self._ready_s = queues.NEVER
            self.tell(on.EngineStarted(0))

    def observe(self):
        self.tell(on.PolicyQueried(0, OPEN_VERSION))
        observations, masks = self.scheduler.seen
        self.network.history["observations"].extend(observations)
        self.network.history["masks"].extend(masks)

    def size_reserve(self):
        if learned.is_due(self.state, self.network.now):
            self.tell(query_reserve(self._reserve, self.scheduler.engines[0]))

    def _gossip(self):
        self.tell(on.GossipRound())
        self.network.at(self.network.now + self.network.batch.terms.gossip_s, self._gossip)

    def _hear(self, peer):
        news = [
            [member, row.version, self.network.now - row.heartbeat_s, *(getattr(row, name) for name in GOSSIPED)]
            for member, row in zip(peer.scheduler.peers.ids, peer.world.row, strict=True)
        ]
        self.tell(on.PeersUpdated(news))

    # -- a request

    def arrive(self, request):
        row = self.network.requests[request]
        max_tokens = self.network.max_tokens[row.tier]
        forecast = forecast_output(self.state, row.tier, max_tokens)
        self.tell(on.RequestArrived(request, row.tier, row.prompt_tokens, forecast, max_tokens=max_tokens))

    def _describe(self, request):
        """Return the record of an own request, and what a peer is told of it."""
        record, now = self.world.request[self.scheduler.slots[request]], self.network.now
        flags = [] if record.wants_formula else [on.WANTS_LEARNED_QUOTE]
        return record, {
            "tier": record.tier,
            "prompt_tokens": record.prompt_tokens,
            "forecast_tokens": record.forecast_tokens,
            "remaining_s": record.deadline_s - now,
            "details": [now - record.arrival_s, record.ttft_slo_s, record.tpot_slo_s, 0, 0, *flags],
        }

    def _collect_quotes(self, request, sellers):
        network = self.network
        record, told = self._describe(request)
        costs, prices = [], []
        for seller in sellers:
            *others, quote = seller.tell(on.QuoteRequested(request, **told))
            price = 0.0
            if quote.cost is not None:
                rates = payment.Rates(*others[-1].rates)
                max_micro = payment.bill_micro(self.world.terms[0], rates, record.prompt_tokens, 0, record.max_tokens)
                ask = self._asks[request, seller] = Ask(rates, max_micro)
                price = ask.expected_price(record.prompt_tokens, record.forecast_tokens)
                network.history["asks"].append((network.now, self.index, seller.index, price))
            costs.append(quote.cost)
            prices.append(price)
        network.at(network.now + 2.0 * max(map(self._delay_s, sellers)), self.tell, on.QuotesReceived(request, costs, prices))

    def _offer(self, request, seller):
        record, told = self._describe(request)
        offer = on.OfferReceived(request, str(self.index), is_vote=False, max_tokens=record.max_tokens, **told)
        is_accepted = on.Accept(request) in seller.tell(offer)
        answer = on.OfferAnswered(request, str(seller.index), "accepted" if is_accepted else "declined")
        self.network.at(self.network.now + self._delay_s(seller), self.tell, answer)
        if is_accepted:
            assert ledger.escrow(self.world.account[0], self._asks[request, seller].max_micro)
            seller.tell(on.WorkReceived(request))

    def request_in(self, slot):
        return next(request for request, one in self.scheduler.slots.items() if one == slot)

    def run_engine(self):
        """The engine model hands out all answers of an iteration before it takes further requests."""
        world, now = self.world, self.network.now
        engine_model.advance(world.engine[0], world.profile[0], world.request, now)
        while (slot := engine_model.pop_finished(world.engine[0], world.request, now)) != queues.NONE:
            with patch.object(protocol, "admit_to_engine", lambda *_: None):
                self._hand_out(self.request_in(slot), world.request[slot])
        self.tell(on.AdmissionDue())

    def _hand_out(self, request, record):
        network, row = self.network, self.network.requests[request]
        buyer = network.nodes[row.origin]
        decoding_s = record.finish_s - record.first_token_s
        if buyer is self:
            self._answer(request, decoding_s, None)
            return
        ask = buyer._asks[request, self]
        arrives_s = record.finish_s + self._delay_s(buyer)
        is_late = arrives_s > record.deadline_s
        billed_micro = 0 if is_late else ask.bill_micro(Usage(row.prompt_tokens, 0, row.output_tokens))
        self.tell(on.RequestFinished(request, True, network.now - record.arrival_s, row.output_tokens, billed_micro=billed_micro))
        network.at(arrives_s, buyer._settle, self, ask.max_micro, billed_micro, is_late)
        network.at(arrives_s, buyer._answer, request, decoding_s, billed_micro)

    def _settle(self, seller, held_micro, billed_micro, is_late):
        network = self.network
        if is_late:
            ledger.refund_late(network.accounts, self.index, seller.index, held_micro, network.batch.terms.late_fee_per_mille, 1)
        else:
            ledger.settle(network.accounts, self.index, seller.index, held_micro, billed_micro)
            network.history["bills"].append((network.now, self.index, seller.index, billed_micro / MICRO))

    def _answer(self, request, decoding_s, billed_micro):
        row = self.network.requests[request]
        latency_s = self.network.now - row.arrival_s
        is_met = meets_token_objectives(latency_s - decoding_s, latency_s, row.output_tokens, row.ttft_slo_s, row.tpot_slo_s)
        self.tell(on.RequestFinished(request, True, latency_s, row.output_tokens, not is_met, billed_micro))
