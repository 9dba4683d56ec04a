"""Carries out the commands of schedulers in virtual time: their messages, their payments and the starts of their engines."""

import heapq
from collections.abc import Callable, Sequence
from itertools import count
from operator import attrgetter
from typing import Any, NamedTuple

from benchmarks.virtual_schedulers.engines import EstimatedEngine, ExactEngine
from live_bridge.scheduler import events as on
from live_bridge.scheduler.state_machine import Scheduler
from live_bridge.scheduler.tables import CAPACITY, RESERVE, SELF, TRADE
from live_bridge.tools.traffic.scenario import FAILED, FINISHED, RequestSpec
from live_bridge.trade.asks import Ask, Usage
from wwwserve.market import ledger, membership, payment
from wwwserve.market.deadlines import meets_token_objectives
from wwwserve.market.market_config import MICRO, MarketConfig

_GOSSIPED = attrgetter(*membership.POSTED, *CAPACITY, *TRADE, *RESERVE)

_NEEDS_NO_ACTION = on.Quote, on.Price, on.Congestion, on.Accept, on.Decline, on.SendWork, on.AllStarted, on.PeerLost
"""Answers that the caller reads, and news for an operator."""


class Outcome(NamedTuple):
    executor: int
    latency_s: float = float("inf")
    ttft_s: float = float("inf")
    status: int = FAILED


class Network:
    """What nodes share. Their ids are their indices, and `delay_s` has the one-way delay of each pair."""

    def __init__(self, terms: MarketConfig, accounts: list[Any], delay_s: Sequence[Sequence[float]], *, is_exact: bool) -> None:
        self.terms = terms
        self.accounts = accounts
        self.delay_s = delay_s
        self.is_exact = is_exact  # whether schedulers read the state of their engines, or estimate it
        self.now = 0.0
        self.nodes: list[Node] = []
        self.engines: list[EstimatedEngine | ExactEngine] = []
        self.requests: dict[str, RequestSpec] = {}
        self.outcomes: dict[str, Outcome] = {}
        self._timers: list[tuple[float, int, Callable[..., object], tuple[Any, ...]]] = []
        self._order = count()

    def at(self, time_s: float, function: Callable[..., object], *args: Any) -> None:
        heapq.heappush(self._timers, (time_s, next(self._order), function, args))

    def every(self, span_s: float, first_s: float, function: Callable[..., object], *args: Any) -> None:
        self.at(first_s, function, *args)
        self.at(first_s, self.every, span_s, first_s + span_s, function, *args)

    def submit(self, spec: RequestSpec) -> None:
        request = str(len(self.requests))
        self.requests[request] = spec
        self.at(spec.arrival_s, self.nodes[spec.provider].arrive, request)

    def run_until(self, until_s: float) -> None:
        while True:
            engine = min(self.engines, key=attrgetter("next_s"))
            timer_s = self._timers[0][0] if self._timers else until_s
            self.now = min(timer_s, engine.next_s, until_s)
            if self.now == until_s:
                return
            if self.now == timer_s:
                _, _, function, args = heapq.heappop(self._timers)
                function(*args)
            else:
                engine.run()


class Node:
    """A scheduler, and what the rest of a node does for it."""

    def __init__(self, network: Network, scheduler: Scheduler) -> None:
        self.network = network
        self.scheduler = scheduler
        self.index = len(network.nodes)
        self.account = network.accounts[self.index]
        self.has_crashed = False
        self.asks: dict[tuple[str, int], Ask] = {}  # by request and seller
        self.escrows: dict[str, tuple[Ask, float]] = {}  # with the deadline, by request
        self._ready_s: dict[int, float] = {}  # of engines that start
        for peer, account in enumerate(network.accounts):
            scheduler.world.account[scheduler.peers.index_of(str(peer))] = account
        kind = ExactEngine if network.is_exact else EstimatedEngine
        self.engines = [kind(self, engine.index) for engine in scheduler.engines]
        network.nodes.append(self)
        network.engines += self.engines

    def crash(self) -> None:
        self.has_crashed = True
        self.network.engines = [engine for engine in self.network.engines if engine not in self.engines]

    def tell(self, event: on.Event) -> list[on.Command]:
        commands = [] if self.has_crashed else self.scheduler.handle(event, self.network.now)
        for command in commands:
            self.execute(command)
        return commands

    def execute(self, command: on.Command) -> None:
        network, now = self.network, self.network.now
        match command:
            case _ if isinstance(command, _NEEDS_NO_ACTION):
                pass
            case on.RunLocally(request) | on.RunOnEngine(request):
                self.engines[getattr(command, "engine", 0)].submit(request)
            case on.AskQuotes(request, peers):
                network.at(now, self.collect_quotes, request, [network.nodes[int(peer)] for peer in peers])
            case on.SendOffer(request, peer, price_micro):
                seller = network.nodes[int(peer)]
                network.at(now + self.delay_s(seller), self._offer, request, seller, price_micro)
            case on.Fail(request) | on.Reject(request):
                network.at(now, self.finish, request, Outcome(self.index))
            case on.AdmitLater(delay_s):
                network.at(now + delay_s, self.tell, on.AdmissionDue())
            case on.SendGossip(peer):
                self.gossip_with(network.nodes[int(peer)])
            case on.MoveStake(amount_micro) if amount_micro > 0:
                ledger.stake(self.account, amount_micro)
            case on.MoveStake(amount_micro):
                ledger.unstake(self.account, -amount_micro, now + network.terms.unbonding_period_s)
            case on.StartEngine(engine):
                self._ready_s[engine] = now + self.scheduler.engines[engine].node.start_s
            case on.ReleaseEngine(engine):
                self._ready_s.pop(engine, None)
            case _:
                raise NotImplementedError(f"node {self.index} at {now:g} s: this harness cannot execute {command}")

    def delay_s(self, peer: Node) -> float:
        return self.network.delay_s[self.index][peer.index]

    def record_of(self, request: str) -> Any:
        return self.scheduler.world.request[self.scheduler.slots[request]]

    # -- periodic tasks

    def tick(self, span_s: float) -> None:
        ledger.release_unbonded(self.account, self.network.now)
        for engine in self.engines:
            engine.report()
        self.tell(on.Tick(span_s, {}))

    def end_starts(self) -> None:
        for engine, ready_s in sorted(self._ready_s.items()):
            if ready_s <= self.network.now:
                del self._ready_s[engine]
                self.tell(on.EngineStarted(engine))

    def gossip_with(self, peer: Node) -> None:
        if peer.has_crashed:
            self.tell(on.PeerUnresponsive(str(peer.index)))
            return
        now = self.network.now
        for listener, speaker in (self, peer.scheduler), (peer, self.scheduler):
            known = dict(zip(listener.scheduler.peers.ids, listener.scheduler.world.row, strict=True))
            news = [
                [name, row.version, now - row.heartbeat_s, *_GOSSIPED(row)]
                for name, row in zip(speaker.peers.ids, speaker.world.row, strict=True)
                if row.version > known[name].version
            ]
            listener.tell(on.PeersUpdated(news))

    # -- a request

    def arrive(self, request: str) -> None:
        spec = self.network.requests[request]
        self.tell(on.RequestArrived(request, spec.tier, spec.prompt_tokens, spec.forecast_tokens))

    def describe(self, request: str) -> dict[str, Any]:
        """Return what a peer is told of an own request."""
        record, now = self.record_of(request), self.network.now
        details = on.Details(now - record.arrival_s, record.ttft_slo_s, record.tpot_slo_s)
        return {
            "tier": record.tier,
            "prompt_tokens": record.prompt_tokens,
            "forecast_tokens": record.forecast_tokens,
            "remaining_s": record.deadline_s - now,
            "details": [*details] if record.wants_formula else [*details, on.WANTS_LEARNED_QUOTE],
        }

    def collect_quotes(self, request: str, sellers: list[Node]) -> on.QuotesReceived:
        network, record = self.network, self.record_of(request)
        asked = on.QuoteRequested(request, **self.describe(request))
        asked.wants_congestion = bool(self.scheduler.autoscaler.own_limits.checks_prices)
        costs: list[float | None] = [None] * len(sellers)
        prices, congestion = [0.0] * len(sellers), [0.0] * len(sellers)
        for place, seller in enumerate(sellers):
            for command in seller.tell(asked):
                if isinstance(command, on.Quote):
                    costs[place] = command.cost
                elif isinstance(command, on.Congestion):
                    congestion[place] = command.credits
                elif isinstance(command, on.Price):
                    rates = payment.Rates(*command.rates)
                    max_micro = payment.bill_micro(self.scheduler.world.terms[0], rates, record.prompt_tokens, 0, record.max_tokens)
                    ask = self.asks[request, seller.index] = Ask(rates, max_micro)
                    prices[place] = ask.expected_price(record.prompt_tokens, record.forecast_tokens)
        wait_s = max(network.terms.quote_timeout_s if one.has_crashed else 2.0 * self.delay_s(one) for one in sellers)
        received = on.QuotesReceived(request, costs, prices, congestion)
        network.at(network.now + wait_s, self.tell, received)
        return received

    def _offer(self, request: str, seller: Node, price_micro: int) -> None:
        network, record = self.network, self.record_of(request)
        wait_s = seller.delay_s(self)
        offer = on.OfferReceived(request, str(self.index), is_vote=False, max_tokens=record.max_tokens, **self.describe(request))
        ask = self.asks.get((request, seller.index)) or fixed_price(price_micro)
        answer: on.Answer = "declined"
        if seller.has_crashed:
            answer = "timeout"
            wait_s = max(network.terms.offer_timeout_s - wait_s, 0.0)
        elif self.account.credit_micro >= ask.max_micro and on.Accept(request) in seller.tell(offer):
            answer = "accepted"
            ledger.escrow(self.account, ask.max_micro)
            self.escrows[request] = ask, record.deadline_s
            seller.tell(on.WorkReceived(request))
        network.at(network.now + wait_s, self.tell, on.OfferAnswered(request, str(seller.index), answer))

    def hand_out(self, request: str, executed: Any, engine: int) -> None:
        """Send an answer to its origin. `executed` is the engine's record of it."""
        network, record = self.network, self.record_of(request)
        buyer = network.nodes[int(self.scheduler.peers.ids[record.origin])]
        done_s = executed.finish_s + self.scheduler.engines[engine].world.profile[SELF].http_overhead_s
        decoding_s = executed.finish_s - executed.first_token_s
        if buyer is self:
            self.receive(request, self.index, done_s, decoding_s)
            return
        ask, deadline_s = buyer.escrows.pop(request)
        arrives_s = done_s + self.delay_s(buyer)
        is_late = arrives_s > deadline_s
        tokens = executed.output_tokens
        billed_micro = 0 if is_late else ask.bill_micro(Usage(executed.prompt_tokens, 0, tokens))
        self.tell(on.RequestFinished(request, True, done_s - record.arrival_s, tokens, billed_micro=billed_micro))
        if is_late:
            fee = network.terms.late_fee_per_mille
            network.at(arrives_s, ledger.refund_late, network.accounts, buyer.index, self.index, ask.max_micro, fee, 1)
        else:
            network.at(arrives_s, buyer.pay, self.index, ask.max_micro, billed_micro)
        network.at(arrives_s, buyer.receive, request, self.index, arrives_s, decoding_s, billed_micro)

    def pay(self, seller: int, held_micro: int, billed_micro: int) -> None:
        ledger.settle(self.network.accounts, self.index, seller, held_micro, billed_micro)

    def receive(self, request: str, executor: int, time_s: float, decoding_s: float, billed_micro: int | None = None) -> None:
        if not self.has_crashed:
            latency_s = time_s - self.record_of(request).arrival_s
            self.finish(request, Outcome(executor, latency_s, latency_s - decoding_s, FINISHED), billed_micro)

    def finish(self, request: str, outcome: Outcome, billed_micro: int | None = None) -> None:
        record = self.record_of(request)
        self.network.outcomes.setdefault(request, outcome)
        if outcome.status == FAILED:
            self.tell(on.RequestFinished(request, False, self.network.now - record.arrival_s, is_missed=True))
            return
        tokens = self.network.requests[request].output_tokens
        is_met = meets_token_objectives(outcome.ttft_s, outcome.latency_s, tokens, record.ttft_slo_s, record.tpot_slo_s)
        self.tell(on.RequestFinished(request, True, outcome.latency_s, tokens, not is_met, billed_micro))


def fixed_price(price_micro: int) -> Ask:
    return Ask(payment.Rates(price_micro / MICRO, 0.0, 0.0, 0.0), price_micro)
