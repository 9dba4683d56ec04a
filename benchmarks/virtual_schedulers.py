"""Plays an episode of the simulator on the schedulers of live nodes.

They trade in virtual time, with modelled engines and without a network: messages take no time,
and no credit changes hands.
"""

import heapq
import itertools
from collections.abc import Callable
from functools import partial
from typing import Any

from live_bridge.engine.reserve import query_reserve
from live_bridge.scheduler import events as on
from live_bridge.scheduler.policy_runner import ask, load_policy, player_of
from live_bridge.scheduler.state_machine import Scheduler, SchedulerConfig
from live_bridge.scheduler.tables import CAPACITY, OWN_MODEL, SELF
from live_bridge.tools.scenario import Episode
from wwwserve.conf import validate
from wwwserve.market import engine_model, ledger, membership, payment
from wwwserve.market.action import ACCEPT, COMMIT, FORWARD, PRICE
from wwwserve.market.autoscaler import learned
from wwwserve.market.autoscaler.reserve import HEADROOM
from wwwserve.market.autoscaler.state import HOUR_S, NO_LIMITS
from wwwserve.market.jit import allocate_records
from wwwserve.market.market_config import MICRO, MarketConfig
from wwwserve.market.profile import EngineProfile, to_record
from wwwserve.market.provider import RELEASED
from wwwserve.reserve_model import FALLBACK, FALLBACK_HEADROOM, FORMULA, load_reserve


class VirtualNode:
    """A scheduler with its policy and engine. Requests are named by their index in the demand."""

    def __init__(self, market: "VirtualMarket", index: int, policy: str) -> None:
        episode = market.episode
        spec = episode.places[index]
        self.market = market
        self.name = str(index)
        self.profile = EngineProfile(**spec.profile)
        seed = len(episode.places) * episode.seed + index
        self.scheduler = Scheduler(SchedulerConfig(self.name, market.terms, self.profile, tuple(spec.slo_s), 2 * seed + 1, 0))
        self.policy = load_policy(policy, episode.decision_interval_s, seed)
        self.policy.adapt(market.terms)
        self.account = allocate_records(ledger.ACCOUNT, 1)[0]
        ledger.open_account(self.account, round(market.terms.initial_credit * MICRO), round(market.terms.initial_stake * MICRO))
        self.engine = allocate_records(engine_model.ENGINE, 1)[0]
        self.timings = to_record(self.profile)[0]
        engine_model.reset_engine(self.engine, 0.0)
        self.engine_next_s = engine_model.NEVER
        cost_per_s = self.profile.cost_per_hour / (HOUR_S * episode.reward.miss_cost)
        limits = getattr(spec, "limits", {}) or NO_LIMITS | {"target_attainment": 0.0, "headroom": 0.0}
        self.reserve = load_reserve("env.limits.reserve", limits.get("reserve", FORMULA))
        is_fallback = limits.get("reserve") == FALLBACK and limits["headroom"] == HEADROOM
        target = limits["target_attainment"]
        self.tell(
            on.LimitsConfigured(
                **{key: limits[key] for key in NO_LIMITS},
                is_dry_run=False,
                target_attainment=target * spec.releasable,
                is_provider=True,
                protects_users=target > 0.0,
                reserve_target=target,
                reserve_headroom=FALLBACK_HEADROOM if is_fallback else limits["headroom"],
                make_or_buy=bool(limits.get("make_or_buy")),
            )
        )
        rent = cost_per_s, spec.releasable, self.profile.start_s
        self.tell(on.EngineConfigured(0, *rent, ["m"], lot=1.0 + (spec.markup or 0.0), market_cost_per_s=cost_per_s))
        self.tell(on.QuoteFunctionLoaded(list(self.policy.quote.weights), ""))

    def tell(self, event: on.Event) -> list[Any]:
        commands = self.scheduler.handle(event, self.market.now)
        for command in commands:
            self.market.after(0.0, partial(self._execute, command))
        return commands

    def _execute(self, command: on.Command) -> None:
        market = self.market
        match command:
            case on.RunLocally(request):
                engine_model.advance(self.engine, self.timings, market.requests, market.now)
                engine_model.enqueue(self.engine, market.requests, int(request), market.now)
                self.run_engine()
            case on.AskQuotes(request, peers):
                costs, asks = zip(*(market.nodes[peer].quote(request) for peer in peers), strict=True)
                self.tell(on.QuotesReceived(request, [*costs], asks))
            case on.SendOffer(request, peer):
                offer = on.OfferReceived(request, self.name, *market.describe(request), False, details=self.details(request))
                answer = market.nodes[peer].tell(offer)
                self.tell(on.OfferAnswered(request, peer, "accepted" if on.Accept(request) in answer else "declined"))
            case on.SendWork(request, peer):
                market.nodes[peer].tell(on.WorkReceived(request))
            case on.Fail(request):
                market.finish(request, self, is_answered=False)
            case on.StartEngine():
                market.after(self.profile.start_s, partial(self._end_start, self.scheduler.node.starts))
            case on.MoveStake(amount_micro) if amount_micro > 0:
                ledger.stake(self.account, amount_micro)
            case on.MoveStake(amount_micro):
                ledger.unstake(self.account, -amount_micro, market.now + market.terms.unbonding_period_s)

    def _end_start(self, starts: int) -> None:
        if self.scheduler.node.starts == starts and self.scheduler.node.power != RELEASED:
            self.tell(on.EngineStarted(0))

    def details(self, request: str) -> list[Any]:
        """All nodes have the same policy, and so want its quote."""
        return [*on.Details(self.market.now - self.market.episode.demand[int(request)].arrival_s), on.WANTS_LEARNED_QUOTE]

    def quote(self, request: str) -> tuple[float | None, float]:
        """Return the cost of a peer's request without its price, and the price in credits."""
        tier, prompt, forecast, remaining_s = self.market.describe(request)
        *prices, quote = self.tell(on.QuoteRequested(request, tier, prompt, forecast, remaining_s, self.details(request)))
        if not prices:
            return quote.cost, 0.0
        price_micro = payment.bill_micro(self.scheduler.world.terms[0], payment.Rates(*prices[0].rates), prompt, 0, forecast)
        self.market.prices_micro[request, self.name] = price_micro
        return quote.cost, price_micro / MICRO

    def run_engine(self) -> None:
        market = self.market
        engine_model.advance(self.engine, self.timings, market.requests, market.now)
        while (index := engine_model.pop_finished(self.engine, market.requests, market.now)) != engine_model.NONE:
            market.finish(str(index), self, is_answered=True)
        self.engine_next_s = engine_model.schedule_next(self.engine, self.timings, market.requests, market.now)

    def tick(self) -> None:
        self.run_engine()
        ledger.release_unbonded(self.account, self.market.now)
        self.tell(on.EngineLoad(self.engine.running, self.engine.waiting, engine_model.kv_cache_usage(self.engine, self.timings)))
        self.tell(on.Tick(self.market.episode.tick_s, {}))
        if self.reserve and learned.is_due(self.scheduler.node, self.market.now):
            self.tell(query_reserve(self.reserve, self.scheduler.engines[0]))
        if self.scheduler.node.power != RELEASED:
            self.market.dollars += self.market.episode.tick_s * self.profile.cost_per_hour / HOUR_S

    def gossip(self) -> None:
        self.tell(on.GossipRound())
        nodes = self.market.nodes.values()
        self.tell(on.BalancesUpdated([[one.name, one.account.credit_micro, one.account.stake_micro, 0, 0] for one in nodes]))
        self.tell(on.PeersUpdated([one.posted() for one in nodes]))

    def posted(self) -> list[Any]:
        row = self.scheduler.world.row[SELF]
        values = (getattr(row, name) for name in (*membership.POSTED, *CAPACITY, "markup"))
        return [self.name, row.version, self.market.now - row.heartbeat_s, *values, OWN_MODEL, OWN_MODEL]

    def decide(self) -> None:
        self.tell(on.PolicyQueried(0, self.market.terms.observation_version))
        levels = ask(player_of(self.policy, self.scheduler.seen), *self.scheduler.seen).action
        assert levels is not None
        self.tell(on.PolicyDecided(levels[ACCEPT], levels[FORWARD], levels[COMMIT], (), *levels[PRICE:]))


class VirtualMarket:
    def __init__(self, episode: Episode, policy: str) -> None:
        self.episode = episode
        self.terms = validate(MarketConfig, episode.terms, "the episode")
        self.now = self.dollars = self.welfare = 0.0
        self.attained: set[int] = set()
        self.prices_micro: dict[tuple[str, str], int] = {}  # by request and seller
        self.requests = allocate_records(engine_model.REQUEST, len(episode.demand))
        self._timers: list[tuple[float, int, Callable[[], object]]] = []
        self._order = itertools.count()
        self.nodes = {str(index): VirtualNode(self, index, policy) for index in range(len(episode.places))}
        for index, (spec, request) in enumerate(zip(episode.demand, self.requests, strict=True)):
            request.prompt_tokens = spec.prompt_tokens
            request.output_tokens = spec.output_tokens
            request.forecast_tokens = spec.forecast_tokens
            arrival = on.RequestArrived(str(index), spec.tier, spec.prompt_tokens, spec.forecast_tokens)
            self.after(spec.arrival_s, partial(self.nodes[str(spec.provider)].tell, arrival))
        for node in self.nodes.values():
            self._every(episode.tick_s, node.tick)
            self._every(self.terms.gossip_s, node.gossip)
            self._every(episode.decision_interval_s, node.decide)

    def after(self, delay_s: float, work: Callable[[], object]) -> None:
        heapq.heappush(self._timers, (self.now + delay_s, next(self._order), work))

    def _every(self, span_s: float, work: Callable[[], None]) -> None:
        work()
        self.after(span_s, partial(self._every, span_s, work))

    def describe(self, request: str) -> tuple[int, int, int, float]:
        """Return tier, prompt tokens, forecast tokens and the time until the deadline."""
        spec = self.episode.demand[int(request)]
        return spec.tier, spec.prompt_tokens, spec.forecast_tokens, spec.arrival_s + spec.slo_s - self.now

    def finish(self, request: str, executor: VirtualNode, *, is_answered: bool) -> None:
        spec = self.episode.demand[int(request)]
        origin = self.nodes[str(spec.provider)]
        latency_s = self.now - spec.arrival_s
        billed_micro = 0
        if is_answered and latency_s <= spec.slo_s:
            self.attained.add(int(request))
            billed_micro = self.prices_micro.get((request, executor.name), 0)
        for node in dict.fromkeys((executor, origin)):
            node.tell(on.RequestFinished(request, is_answered, latency_s, spec.output_tokens, not is_answered, billed_micro))

    def play(self) -> tuple[float, float]:
        """Return the attainment of the requests that were due, and the GPU cost as a share of always on."""
        horizon_s = self.episode.horizon_s
        while True:
            node = min(self.nodes.values(), key=lambda one: one.engine_next_s)
            self.now = min(node.engine_next_s, self._timers[0][0])
            if self.now >= horizon_s:
                break
            work = node.run_engine if self.now < self._timers[0][0] else heapq.heappop(self._timers)[2]
            work()
        due = {index for index, spec in enumerate(self.episode.demand) if spec.arrival_s + spec.slo_s <= horizon_s}
        always_on = sum(node.profile.cost_per_hour for node in self.nodes.values()) * horizon_s / HOUR_S
        attained = len(due & self.attained)
        self.welfare = self.episode.reward.reward(attained=attained, missed=len(due) - attained, earned=0, dollars=self.dollars)
        return attained / len(due), self.dollars / always_on
