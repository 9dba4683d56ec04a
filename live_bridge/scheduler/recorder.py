"""Notes in the records of requests what the scheduler has compared, and which rule has decided. It changes none of its state."""

import math
from collections.abc import Mapping, Sequence
from copy import copy

from live_bridge.execution.job import NO_CREDIT, OWNERS_LIMITS, InFlightRequest
from live_bridge.execution.record import NO_QUOTE, OF_PEERS, Candidate, Decision, EngineChoice, RequestRecord
from live_bridge.scheduler import events as on
from live_bridge.scheduler.engines import OwnEngine
from live_bridge.scheduler.routing import believed_total, weighted_price
from live_bridge.scheduler.state_machine import Scheduler
from live_bridge.scheduler.tables import SELF
from live_bridge.scheduler.view import SchedulerView
from wwwserve.market import membership, payment, provider, quotes
from wwwserve.market.action import NO_LIMIT
from wwwserve.market.autoscaler.placement import IS_RELEASED
from wwwserve.market.market_config import MICRO
from wwwserve.market.profile import EngineProfile
from wwwserve.market.queues import NONE, OFFERED, Request
from wwwserve.market.quote_function import Kind

MAX_PEERS = 16
"""In one decision. A request that only peers can serve may be offered to any number."""
_LIMITS = frozenset({*OWNERS_LIMITS, NO_CREDIT})
_NOTED = frozenset({on.QuotesReceived, on.OfferAnswered, on.ExecutorFailed, on.EngineRefused})
_CHANGE_PROFILES = frozenset({on.EngineAdded, on.EngineMeasured, on.EngineSize, on.EngineQueueing, on.EngineLoad})


class Recorder:
    def __init__(self, scheduler: Scheduler, jobs: Mapping[str, InFlightRequest]) -> None:
        self.open: dict[str, RequestRecord] = {}  # by request id
        self.quoted_latency_s = 0.0  # the forecast behind the latest quote for a peer
        self._scheduler = scheduler
        self._view = SchedulerView(scheduler)
        self._jobs = jobs
        self._quoter = scheduler.world.quoter[SELF]
        self._own_kind = self._view.quote().kind
        self._ids = scheduler.requests.ids
        self._members = scheduler.peers.ids
        self._profiles: dict[int, EngineProfile] = {}  # copies by engine, since forecasts must not follow later measurements
        self._offers_then = 0.0, 0  # of the request that is being routed; the rules change them when they look for a peer
        scheduler.placement.on_choice = self._engine_chosen

    def _engine_chosen(self, r: int, engine: OwnEngine, bids: dict[int, float] | None, now: float) -> None:
        """The request is in no queue yet, so it does not count in its own forecast."""
        request, node = engine.world.request[r], engine.node
        record = self.open.get(self._ids.get(r, ""))
        if request.origin == NONE:
            self.quoted_latency_s = _forecast_s(engine, request)
        if record is None:
            return
        record.placed_s = now
        record.is_handed_over = engine.follows_standby
        self._offers_then = request.offered_s, request.excluded_count
        if node.power >= provider.RELEASED or engine.load.is_down:
            record.own_forecast = None
        elif node.admission or node.queued:
            record.own_forecast = _forecast_s(engine, request)
        else:  # the arithmetic can wait until somebody asks
            load = engine.load.record
            cached = request.shared_tokens and _cached(request)
            profile = self._profiles.get(engine.index) or self._profiles.setdefault(engine.index, copy(engine.load.profile))
            record.own_forecast = (
                profile, load.running, load.kv_tokens + cached, load.remaining_tokens,
                load.waiting, load.waiting_prompt, load.waiting_output, request.prompt_tokens - cached, request.forecast_tokens,
            )  # fmt: skip
        if bids is not None:
            record.choice = self._choice(r, engine, bids, now)

    def _choice(self, r: int, engine: OwnEngine, bids: dict[int, float], now: float) -> EngineChoice:
        if not bids:
            is_only = len(self._scheduler.placement.able_for(r)) == 1
            return EngineChoice(engine.index, "only_engine" if is_only else "readiest_engine", NO_QUOTE, {})
        if engine.readiness(now) == IS_RELEASED:
            return EngineChoice(engine.index, "cheapest_engine", NO_QUOTE, {})
        kind = self._kind(engine.world.request[r])
        is_replaced = self._scheduler.own_engines.uses_formula and kind.has_weights
        return EngineChoice(engine.index, "lowest_engine", Kind.FORMULA if is_replaced else kind, bids)

    def _kind(self, request: Request) -> Kind:
        return Kind.FORMULA if self._quoter.is_learned and request.wants_formula else self._own_kind

    def peer_answered(self, request: str, peer: str, result: str, cost: float | None, latency_s: object, now: float) -> None:
        """Note a peer's answer to a question for a quote, which the scheduler does not see if a limit refuses its price."""
        record = self.open.get(request)
        if record and (candidate := record.last.peers.get(peer)):
            candidate.reply = result
            candidate.quote = cost if result == "quoted" else None
            if isinstance(latency_s, float) and 0.0 <= latency_s < 1e9:
                candidate.forecast_latency_s = now - record.arrived_s + latency_s

    def ask_refused(self, request: str, peer: str, price: float) -> None:
        if (record := self.open.get(request)) and (candidate := record.last.peers.get(peer)):
            candidate.price = price

    def handled(self, event: on.Event, commands: Sequence[on.Command], now: float) -> None:
        """Take an event that the scheduler has just handled, before its commands run."""
        kind = type(event)
        if kind is on.RequestFinished and not commands:
            return
        if kind in _NOTED or (kind is on.RequestArrived and len(self._members) > 1):
            if record := self.open.get(getattr(event, "request", "")):
                self._note_event(record, event, commands, now)
        elif kind in _CHANGE_PROFILES:
            self._profiles.clear()
        elif kind is on.QuoteFunctionLoaded:
            self._own_kind = self._view.quote().kind
        for command in commands:
            record = self.open.get(getattr(command, "request", ""))
            if record is None:
                continue
            if type(command) is on.AskQuotes:
                self._note_bidders(record.undecided(now), self._scheduler.slots[record.id], command.peers)
            elif (
                type(command) is not on.RunLocally or record.choice or (record.decisions and record.decisions[-1].reason == "held")
            ):
                self._note_command(record, command, now)

    def _note_event(self, record: RequestRecord, event: on.Event, commands: Sequence[on.Command], now: float) -> None:
        r = self._scheduler.slots.get(record.id)
        if r is None or (commands and isinstance(commands[-1], on.Ignored)):
            return
        if isinstance(event, (on.RequestArrived, on.ExecutorFailed)):
            if r in self._scheduler.peer_router.candidates:
                record.add(Decision(now, needs_peer=_why_only_peers(self._jobs[record.id])))
            elif self._scheduler.world.request[r].state == OFFERED:
                record.add(Decision(now))
            else:
                record.add(Decision(now, self._why_unasked(record, r)))
        elif isinstance(event, on.QuotesReceived):
            self._note_quotes(record, r, event)
            self._conclude(record, r, commands, now)
        elif isinstance(event, on.OfferAnswered) and (candidate := record.last.peers.get(event.peer)):
            is_refusal = event.answer in ("declined", "refused")
            candidate.reply = self._refusal(record, event.peer, "declined") if is_refusal else event.answer
            if event.answer != "accepted":
                self._conclude(record, r, commands, now)
        elif isinstance(event, on.EngineRefused):
            record.add(Decision(now, "failover"))

    def _note_command(self, record: RequestRecord, command: on.Command, now: float) -> None:
        decision, r = record.last, self._scheduler.slots[record.id]
        if isinstance(command, (on.RunLocally, on.RunOnEngine)):
            if record.choice and record.choice.engine != (engine := getattr(command, "engine", 0)):
                record.choice = record.choice._replace(engine=engine, reason="free_engine")
                record.own_forecast = None
            if decision.reason == "held" and self._scheduler.world.request[r].placed:  # a review of the queue has decided
                decision.reason = "paper_keeps" if self._view.uses_paper_rules() else "below_threshold"
        elif isinstance(command, on.SendOffer):
            self._note_offer(record.undecided(now), command)
        elif isinstance(command, on.SendWork):
            decision.reason = self._why_sent(decision, command.peer)
        elif isinstance(command, (on.Fail, on.Reject)):
            record.undecided(now).reason = command.reason

    def _note_bidders(self, decision: Decision, r: int, peers: Sequence[str]) -> None:
        decision.quote = self._kind(self._scheduler.world.request[r])
        for peer in peers:
            candidate = decision.peers[peer] = Candidate()
            candidate.lacks_learned_quote = decision.quote is not self._own_kind and self._view.forces_formula(peer)
        if decision.needs_peer and decision.quote != Kind.BY_TIER:
            decision.quote = OF_PEERS

    def _note_offer(self, decision: Decision, offer: on.SendOffer) -> None:
        if offer.peer not in decision.peers:
            if len(decision.peers) >= MAX_PEERS:
                decision.peers.popitem()
            decision.peers[offer.peer] = Candidate()
        candidate = decision.peers[offer.peer]
        candidate.was_offered = True
        decision.offers += 1
        if not self._scheduler.config.terms.payment:
            candidate.price = offer.price_micro / MICRO

    def _note_quotes(self, record: RequestRecord, r: int, event: on.QuotesReceived) -> None:
        decision, request = record.last, self._scheduler.world.request[r]
        if not decision.needs_peer and request.own_cost < math.inf:
            decision.own_total = request.own_cost
            decision.own_weighted_price = request.own_price
        for slot, ((peer, candidate), cost) in enumerate(zip(decision.peers.items(), event.costs, strict=False)):
            candidate.price = request.ask[slot] or candidate.price
            if self._quoter.is_learned and self._view.forces_formula(peer):
                candidate.lacks_learned_quote = True
            if cost is None:
                candidate.reply = self._refusal(record, peer, candidate.reply or "skipped")
            elif cost == quotes.CANNOT_QUOTE:
                candidate.reply = "unsupported"
            else:
                candidate.quote = candidate.total = cost
                candidate.reply = "quoted"
                record.quote = decision.quote
                if request.ask[slot]:
                    self._note_price(candidate, r, slot, event.congestion[slot] if event.congestion else 0.0)

    def _note_price(self, candidate: Candidate, r: int, slot: int, congestion: float) -> None:
        world = self._scheduler.placement.engine_of(r).world
        request = world.request[r]
        candidate.congestion = congestion = min(congestion, request.ask[slot])
        candidate.weighted_price = weighted_price(world, request, slot) - congestion / payment.miss_price(world.terms[0])
        if quotes.discounts_fair_price_only(world.node[SELF]):
            candidate.overcharge = max(request.undiscounted[slot] - congestion, 0.0)

    def _refusal(self, record: RequestRecord, peer: str, otherwise: str) -> str:
        reply = self._jobs[record.id].replies.get(peer, "declined")
        return otherwise if reply in ("declined", "cheaper_here") else reply

    def _conclude(self, record: RequestRecord, r: int, commands: Sequence[on.Command], now: float) -> None:
        """Note the totals by which the scheduler has just chosen the next peer, or has kept the request."""
        engine, decision = self._scheduler.placement.engine_of(r), record.last
        request = engine.world.request[r]
        offered = None
        for command in commands:
            if type(command) is on.SendOffer and command.request == record.id:
                offered = command.peer
        for slot, (peer, candidate) in enumerate(decision.peers.items()):
            if candidate.quote is not None and candidate.total is not None and not candidate.was_offered:
                offers_then = request.bidder_offers[slot] + int(peer == offered)  # its own offer came after the comparison
                candidate.total = believed_total(engine.world, request, slot, candidate.quote, offers_then, now)
        if request.state != OFFERED and not decision.needs_peer:
            decision.reason = "pinned" if self._jobs[record.id].is_pinned else _why_kept(decision, engine)

    def _why_unasked(self, record: RequestRecord, r: int) -> str:
        """Name the branch of `protocol.route_request` that has kept a request."""
        world = self._scheduler.world
        request, node, terms = world.request[r], self._scheduler.placement.engine_of(r).node, world.terms[0]
        price_micro = payment.reserve_micro(terms, request.prompt_tokens, request.forecast_tokens, request.tier)
        if not any(row.status == membership.ALIVE for row in world.row[1:]):
            reason = "no_peer"
        elif self._jobs[record.id].is_pinned:
            reason = "pinned"
        elif self._offers_then != (request.offered_s, request.excluded_count):
            reason = "no_seller"
        elif not node.online:
            reason = "leaving"
        elif not node.paper_rules and node.forward_above[request.tier] >= NO_LIMIT:
            reason = "never_forwards"
        elif world.account[SELF].credit_micro < price_micro:
            reason = NO_CREDIT
        elif not request.placed:
            reason = "held"
        elif node.paper_rules:
            reason = "paper_keeps"
        else:
            reason = "no_need_to_ask" if terms.quote_peers else "below_threshold"
        return reason

    def _why_sent(self, decision: Decision, peer: str) -> str:
        if peer not in decision.peers or decision.peers[peer].total is None:
            if decision.needs_peer:
                return "drawn"
            return "paper_forwards" if self._view.uses_paper_rules() else "above_threshold"
        if decision.own_total is None and not decision.needs_peer:
            decision.needs_peer = "not_serving"
        return "next_quote" if decision.offers > 1 else "lowest_quote"


def _forecast_s(engine: OwnEngine, request: Request) -> float:
    return quotes.forecast(engine.world, SELF, request, _cached(request))[1]


def _cached(request: Request) -> int:
    """`quotes.cached_at` would evict from the cache's model."""
    return min(request.shared_tokens, request.prompt_tokens) if request.warm_host == SELF else 0


def _why_only_peers(job: InFlightRequest) -> str:
    if job.is_overflow:
        return "late_here"
    if job.is_stranded:
        return "not_serving"
    if any(not attempt.peer for attempt in job.attempts):
        return "failed_here"
    return "too_long_here" if job.own_context else "model_of_peers"


def _why_kept(decision: Decision, engine: OwnEngine) -> str:
    """For a request that peers were asked about. A limit has decided only if the peer that it refused would have won."""
    peers = decision.peers.values()
    has_quotes = False
    for one in peers:
        if one.reply in _LIMITS and (one.was_offered or _would_win(one, decision, engine)):
            return one.reply
        has_quotes = has_quotes or one.total is not None or one.reply in _LIMITS
    if decision.offers:
        return "offers_failed"
    if has_quotes:
        return "make_or_buy" if engine.node.overpays else "cheaper_here"
    return "below_threshold" if any(one.reply == "unsupported" for one in peers) else "no_quote"


def _would_win(peer: Candidate, decision: Decision, engine: OwnEngine) -> bool:
    per_credit = quotes.purchase_weight(engine.node) / max(payment.miss_price(engine.world.terms[0]), 1e-9)
    return decision.own_total is None or (peer.quote or 0.0) + per_credit * (peer.price or 0.0) < decision.own_total
