"""The state machine of a live provider: events in, commands out, by the handlers of the simulator (`market/protocol.py`).

The provider is number 0 of a world in which it knows all others by gossip only. Its messages to them, and to its own engine,
become commands. A node with several engines is such a provider for each (engines.py), and a request belongs to the one with the
lowest quote (placement.py). This module uses no clock, socket or file, so that the same events lead to the same commands again.
"""

import math
from itertools import islice
from typing import NamedTuple

import numpy as np

from live_bridge.scheduler import events as on
from live_bridge.scheduler.autoscaler import Autoscaler
from live_bridge.scheduler.engines import OwnEngine, OwnEngines
from live_bridge.scheduler.placement import Placement
from live_bridge.scheduler.tables import (
    OWN_MODEL,
    SELF,
    EngineLoadEstimate,
    FairQueue,
    PeerTable,
    dequeue,
    drop_late,
    order_deferred,
    push_fairly,
)
from live_bridge.scheduler.user_quote import NamedQuote
from wwwserve.former_names import grown_from
from wwwserve.market import (
    admission,
    capacity,
    forecast,
    membership,
    pacing,
    payment,
    power,
    protocol,
    provider,
    quotes,
    saturation,
    selection,
)
from wwwserve.market.action import COMMIT, TIERS, mask_index
from wwwserve.market.autoscaler import decide, demand, reasons
from wwwserve.market.duel import ABSTAIN, DUEL, FOR_A, FOR_B, PENDING
from wwwserve.market.engine_model import BLOCK_TOKENS
from wwwserve.market.jit import allocate_records
from wwwserve.market.ledger import ACCOUNT
from wwwserve.market.market_config import OPEN_VERSION, MarketConfig
from wwwserve.market.market_config import to_record as terms_record
from wwwserve.market.membership import MEMBER
from wwwserve.market.observation import FLEET_VERSION, SIZE_BY_VERSION, mask_size, write_fleet, write_fleet_mask
from wwwserve.market.profile import EngineProfile
from wwwserve.market.profile import to_record as profile_record
from wwwserve.market.provider import PROVIDER
from wwwserve.market.queues import (
    FREE,
    JUDGE,
    LIMITS,
    MARKET,
    MESSAGE,
    NETWORK,
    NONE,
    OFFERED,
    QUEUED,
    REMOTE,
    REQUEST_STATE,
    RESERVED,
    RETURNING,
    RUNNING,
    USER,
    alloc_request,
    count_queued,
    free_request,
    next_uniform,
    pop_message,
)
from wwwserve.market.tables import World

DUPLICATE_SUFFIX = ":copy"
"""Suffix of a duplicate's id; ids of requests never end with it."""
TOO_LATE = "the deadline passed while the request was waiting"
"""The reason when a request waits until its deadline has passed."""
NO_PROVIDER = "no peer that serves this model accepts such work now"
"""The reason when a request's model is served by peers only, and none of them can be asked."""
QUEUE_FULL = "too many requests are waiting"
"""The reason when a request arrives while `max_waiting` others wait."""
EXPECTED_LATE = "the node is overloaded, and would answer after the deadline"
"""The reason when a waiting request is forecast to miss its deadline."""
SET_BACK = "the node is overloaded, and the request can no longer meet its objectives (limits.reject_set_back is true)"
QUEUE_FULL_RETRY_S = 1.0
DOWN_PATIENCE_S = 5.0
"""Market seconds that requests wait for an engine that does not answer, or for a peer that can be asked."""
_AVOID_S = 5.0
"""Market seconds for which an engine that has broken off an answer gets no request that another can execute."""
SLOTS = 256
"""Number of request and duel slots that are added at a time."""
RESERVE = 128
"""Upper limit of slots that one event takes."""
_RENEW_S = 1.0
"""Market seconds by which the deadline of a patient request stays ahead of the clock, at least."""
_MOST_OFFERED = 1000
"""Requests for models of peers that a tick offers again, if there are patient ones."""
VERDICTS = {"A": FOR_A, "B": FOR_B, "abstain": ABSTAIN, "absent": PENDING}
NAMES = {vote: name for name, vote in VERDICTS.items()}


@grown_from(7)
class SchedulerConfig(NamedTuple):
    me: str
    terms: MarketConfig
    profile: EngineProfile
    slo_s: tuple[float, ...]  # latency target of own clients by service tier; 0 = none
    key: int  # seed of all random numbers
    incarnation: int  # increases with every start of the node
    max_waiting: int | None = None  # waiting requests of a tier and more urgent ones; None = reject nothing, as the simulator
    ttft_s: tuple[float, ...] = (0.0,) * TIERS  # further objectives by service tier; 0 = none
    tpot_s: tuple[float, ...] = (0.0,) * TIERS


class Scheduler:
    """The state of a provider and its reactions to events."""

    # defaults, also for the state in event logs of release 0.2.0
    _patient: dict[int, None] | None = None  # slots of own requests that are never late
    _renew_s = math.inf  # when their deadlines are moved next
    _accepted_s = 0.0  # when a peer last accepted a request for a model that this node lacks

    def __init__(self, config: SchedulerConfig) -> None:
        self.config = config
        terms = terms_record(config.terms, 1)
        limits, network = allocate_records(LIMITS, 1), allocate_records(NETWORK, 1)
        limits[0].providers, network[0].key = 1, config.key
        own = {
            "node": allocate_records(PROVIDER, 1),
            "profile": profile_record(config.profile),
            "engine": [],
            "row": allocate_records(MEMBER, 1),
            "reputation": allocate_records(quotes.REPUTATION, 1),
            "quoter": allocate_records(quotes.QUOTER, 1),
        }
        empty = {"request": [], "event": [], "duel": [], "delay": [0.0]}
        self.world = w = World(setting=limits, terms=terms, net=network, account=allocate_records(ACCOUNT, 1), **own, **empty)
        self.node = w.node[SELF]
        self.engine = EngineLoadEstimate(w)
        self.providers = OwnEngines(w, self.engine)
        self.engines = self.providers.all
        self.guard = Autoscaler(self.engines)
        self.placement = Placement(self.providers, self.guard)
        self.peers = PeerTable(w, config.me, config.terms)
        provider.reset_provider(self.node, min(slo_s for slo_s in config.slo_s if slo_s > 0.0))
        self.node.markup = config.terms.fixed_markup
        self.node.tier_slo_s[:] = config.slo_s
        self.node.tier_tpot_s[:] = config.tpot_s
        provider.estimate_capacity(self.node, w.profile[SELF])
        network[0].free_head = NONE
        network[0].max_prompt = BLOCK_TOKENS * config.profile.kv_blocks
        self.slots: dict[str, int] = {}  # request slots by id
        self._ids: dict[int, str] = {}
        self._duels: dict[int, str] = {}  # the duelled request by duel slot
        self._income: dict[int, int] = {}  # price of delegated work (micro-credits), by slot
        self._only_at: dict[int, list[str]] = {}  # peers that serve a request's model when this node does not, by slot
        self._quoted: dict[int, dict[int, float]] = {}  # for such a request, once they are in: quotes by peer
        self._limits: dict[int, int] = {}  # max_tokens, by slot; 0 = the forecast
        self.seen = np.empty((0, 0)), np.empty((0, 0))  # the latest observation of the policy
        self._answer_tokens = [0.0] * TIERS  # mean length of answers, by service tier; 0 = none yet
        self._shares = [FairQueue() for _ in range(TIERS)]
        self._deferred_shares = [FairQueue() for _ in range(TIERS)]  # among the requests that are set back
        self._reserve()
        self._use_paper_rules(0.0)
        protocol.write_heartbeat(w, SELF, 0.0, config.incarnation * membership.INCARNATION)  # the node's first gossip record

    def handle(self, event: on.Event, now: float) -> list[on.Command]:  # noqa: C901, PLR0912 - one place for all events
        """Handle an event at `now` (market s); return commands in order."""
        net = self.world.net[0]
        if net.free < RESERVE or self.world.setting[0].duels - net.duels < RESERVE:
            self._reserve()
        if now >= self._renew_s:
            self._renew(now)
        out = self._drain(now) if net.events else []  # run due timers first
        match event:
            case on.RequestArrived():
                out += self._arrive(event, now)
            case on.RequestFinished():
                out += self._finish(event, now)
            case on.QuoteRequested():
                out += self._quote(event, now)
            case on.QuotesReceived():
                out += self._compare_quotes(event, now)
            case on.PaymentRuleLoaded(function):
                self.world.quoter[SELF].payment_function = NamedQuote(function)
            case on.PurchaseBlocked():
                self.guard.block_purchases(now)
            case on.QuoteFunctionLoaded(weights, function):
                quoter = self.world.quoter[SELF]
                quoter.weights, quoter.function = weights, NamedQuote(function) if function else 0
            case on.OfferReceived():
                out += self._consider(event, now)
            case on.WorkReceived():
                out += self._receive_work(event, now)
            case on.OfferAnswered(request, peer, answer):
                out += self._offer_answered(request, peer, answer, now)
            case on.ExecutorFailed(request, refused):
                out += self._reroute(request, now, refused=refused, is_outage=event.is_outage)
            case on.EngineFailed(request, avoid_s):
                self._take_over(self.slots[request], avoid_s, now)
            case on.EngineRefused(request):
                self._remove(self.slots[request])
                out += self.placement.redirect(self.slots[request], event, now)
            case on.EngineBusy(request):
                self._remove(self.slots[request])
                self.placement.requeue(self.slots[request], now)
            case on.EngineProgress(index, _, last_read):
                overtaken = {self.slots.get(request, NONE) for request in event.overtaken}
                self.engines[index].record_progress(event, self.slots.get(last_read, NONE), overtaken, self._answer_tokens, now)
            case on.EngineAdded(index, profile):
                self.placement.add_engine(index, EngineProfile(**profile), self.slots.values())
            case on.LimitsConfigured():
                self.guard.limits, self.providers.is_provider = event, event.is_provider
                for engine in () if event.is_provider else self.engines:
                    engine.node.model = engine.node.named_model = membership.ANY_MODEL
                self.guard.regroup()
            case on.Tick(span_s, generated):
                out += self._tick(span_s, generated, now)
            case on.PolicyQueried(_, observation_version):
                self.seen = self.observe(now, observation_version)
            case on.PolicyDecided():
                self.guard.apply([event.levels, *event.others], now)
                out += self.placement.settle(now)
            case on.PolicyLoaded():
                if event.starts_engines:
                    out += self.guard.start_for_new_policy(now)
                    out += self.placement.settle(now)
            case on.FallbackActive():
                self._use_paper_rules(now)
                out += self.placement.settle(now)
            case on.GossipRound():
                out += self._gossip(now)
            case on.PeersUpdated(rows):
                self.peers.merge(rows, now)
                self.providers.survey(now)
            case on.PeersHeard(ages):
                self.peers.refresh(ages, now)
                self.providers.survey(now)
            case on.PeerUnresponsive(peer):
                self.peers.suspect(peer, now)
            case on.PeerLeaving(peer) if peer == self.config.me:
                for engine in self.engines:
                    engine.node.online = 0
            case on.PeerLeaving(peer):
                self.peers.leave(peer, now)
            case on.PeerEvicted(peer):
                if all(self.world.request[r].executor != self.peers.index.get(peer) for r in self.slots.values()):
                    self.peers.evict(peer)
            case on.BalancesUpdated(rows):
                self.peers.update_balances(rows)
            case on.VoteReceived(duel, judge, verdict):
                out += self._vote(duel, judge, verdict)
            case on.DuelFinished(won):
                self.node.duels_won += won
                self.node.duels_lost += not won
            case _:
                out += self.placement.handle(event, now)
        return out + self._drain(now) if net.events else out

    @property
    def peers_alive(self) -> int:
        return int(self.node.peers_alive - self.providers.siblings_alive)

    @property
    def is_down(self) -> bool:
        """Whether no engine can execute a request, now or after a start."""
        return all(engine.load.is_down for engine in self.engines)

    def _take_over(self, r: int, avoid_s: float, now: float) -> None:
        """Run a request on another engine that serves, past its queue: it has had its turn."""
        self.placement.engine_of(r).node.avoid_until_s = now + avoid_s
        if able := self.placement.stand_ins(r, now):
            self._remove(r)
            self.placement.move(r, able, now)

    # -- slots

    def _reserve(self) -> None:
        """Add slots for requests and duels, and a message for each: a recovered engine may start all requests at once."""
        w = self.world
        first = len(w.request)
        w.request.extend(allocate_records(REQUEST_STATE, SLOTS))
        for r in range(first, first + SLOTS):
            w.request[r].duel = NONE
            free_request(w, 0, r)
        duels = allocate_records(DUEL, SLOTS)
        for duel in duels:
            duel.origin = NONE
        w.duel.extend(duels)
        w.event.extend(allocate_records(MESSAGE, 2 * SLOTS))
        w.setting[0].events, w.setting[0].duels = len(w.event), len(w.duel)

    def _open(self, request: str, origin: int, tier: int, size: tuple[int, int], now: float, remaining_s: float) -> int:
        """Allocate a slot for a request; `size` is tokens of prompt and forecast."""
        r: int = alloc_request(self.world, 0, 0)
        record = self.world.request[r]
        record.kind, record.origin, record.executor, record.tier = USER, origin, SELF, tier
        record.prompt_tokens, record.forecast_tokens = size
        record.output_tokens = size[1]  # the true length is unknown on a live node
        record.arrival_s, record.deadline_s = now, now + remaining_s
        self._name(r, request)
        return r

    def _name(self, r: int, request: str) -> None:
        self.slots[request] = r
        self._ids[r] = request

    def _close(self, r: int) -> None:
        free_request(self.world, 0, r)
        del self.slots[self._ids.pop(r)]
        self.placement.forget(r)
        self._only_at.pop(r, None)
        self._quoted.pop(r, None)
        self._limits.pop(r, None)
        if self._patient:
            self._patient.pop(r, None)

    def own_requests(self) -> int:
        """Return the number of own clients' requests in flight."""
        request = self.world.request
        return sum(request[r].kind == USER and request[r].origin == SELF for r in self.slots.values())

    def duels_open(self) -> int:
        """Return the number of own duels that wait for answers or votes."""
        return len(self._duels)

    def waiting(self) -> int:
        """Return the number of requests that wait for the own engine, or for a peer since it cannot execute them."""
        queued = sum(engine.node.queued for engine in self.engines)
        return int(queued + sum(self.world.request[r].state == OFFERED for r in self._only_at))

    def decoded(self, request: str) -> int:
        """Return the tokens that the engine's measured pace has given a running request; 0 without admission control."""
        r = self.slots.get(request)
        return 0 if r is None else int(self.world.request[r].decoded)

    def set_backs(self) -> int:
        """Return the number of requests that admission control has set back so far."""
        return sum(engine.node.set_backs for engine in self.engines)

    def price(self, r: int) -> int:
        """Return the credit needed to delegate a request (micro-credits). It covers the longest answer, whatever the forecast."""
        record = self.world.request[r]
        tokens = self._limits.get(r) or record.forecast_tokens
        return payment.reserve_micro(self.world.terms[0], record.prompt_tokens, tokens, record.tier)

    def _note_model(self, *, is_named: bool) -> None:
        """Once requests name a provider's model, only the peers that serve it count as its market."""
        if is_named and self.providers.is_provider:
            for engine in self.engines:
                engine.node.model = engine.node.named_model = OWN_MODEL

    def is_too_slow(self, tier: int, prompt_tokens: int, forecast_tokens: int, remaining_s: float) -> bool:
        """Return whether even the fastest idle engine would miss the deadline of a peer's request."""
        alone_s: float = min(provider.forecast_alone(one.load.profile, prompt_tokens, forecast_tokens) for one in self.engines)
        return alone_s > min(remaining_s, self.config.slo_s[tier] or max(self.config.slo_s))

    # -- own requests

    def _arrive(self, event: on.RequestArrived, now: float) -> list[on.Command]:
        tier, size = event.tier, (event.prompt_tokens, event.forecast_tokens)
        r = self._open(event.request, SELF, tier, size, now, self.config.slo_s[tier])
        record = self.world.request[r]
        self._limits[r] = record.max_tokens = event.max_tokens
        record.extra_sequences = event.sequences - 1
        record.extra_samples = event.samples - 1
        record.ttft_slo_s, record.tpot_slo_s = self.config.ttft_s[tier], self.config.tpot_s[tier]
        if event.session:
            record.session, record.warm_host = event.session, self.peers.index.get(event.warm_host or self.config.me, NONE)
            record.shared_tokens = 0 if record.warm_host == NONE else event.shared_tokens
        if event.is_stored:
            self.placement.mark_stored(r)
        if event.is_patient:
            self._patient = self._patient or {}
            self._patient[r] = None
            self._renew_s = min(self._renew_s, now + self.config.slo_s[tier])
        if event.is_counted and not self.providers.is_plain:
            self.placement.counted_at[r] = self.providers.able(event.engines)
        if event.peers:
            if self._is_full(tier):
                return [self._reject(r)]
            self._only_at[r] = event.peers
            record.excluded[0], record.excluded_count, record.offered_s = SELF, 1, now
            return (event.asks_quotes and self._ask_providers(r)) or self._offer_by_model(r, now)
        self._note_model(is_named=event.names_model)
        if event.client:
            # not what the client expects: a low number would get it more than its share
            self._shares[tier].arrive(r, event.client, size[0] + (event.sequences * self._answer_tokens[tier] or size[1]))
            record.key_requests = self._shares[tier].open_requests[event.client]
        if event.is_counted:
            protocol.route_request(self.placement.choose_among(r, event.engines, now).world, SELF, r, now)
            return self._queued(r, now)
        largest = self.world.net[0].max_prompt  # a client can ask for more than the KV cache holds; averages must not follow
        if self.guard.fleets:
            self.guard.record_arrival(self.providers.able(event.engines), record)
        if self.providers.is_single:
            provider.record_arrival(self.node, min(size[0], largest), min(size[1], largest), tier)
            protocol.receive_request(self.world, SELF, r, now)
            return self._queued(r, now)
        origin = self.providers.origin(self.providers.able(event.engines)).node
        provider.record_arrival(origin, min(size[0], largest), min(size[1], largest), tier)
        capacity.record_shape(origin, record)
        protocol.route_request(self.placement.choose_among(r, event.engines, now).world, SELF, r, now)
        return self._queued(r, now)

    def _renew(self, now: float) -> None:
        """Keep the deadlines of patient requests just ahead: the rules offer them to peers as urgent, and never give them up."""
        for r in self._patient or ():
            record = self.world.request[r]
            record.deadline_s = max(record.deadline_s, now + 2.0 * _RENEW_S)
        self._renew_s = now + _RENEW_S if self._patient else math.inf

    def _is_full(self, tier: int) -> bool:
        """Return whether too many requests wait for an executor, not counting those in the queue behind a tier."""
        elsewhere = self.node.delegated_out
        for engine in self.engines:
            elsewhere += sum(engine.node.tier_running) + sum(engine.node.tier_queued[tier + 1 :])
            elsewhere += sum(engine.node.tier_set_back[tier + 1 :]) if engine.node.yielding else 0
        return self.config.max_waiting is not None and len(self.slots) - elsewhere > self.config.max_waiting

    def _reject(self, r: int) -> on.Command:
        self._remove(r)
        self.world.request[r].state = RETURNING
        return on.Reject(self._ids[r], QUEUE_FULL, QUEUE_FULL_RETRY_S)

    def _queued(self, r: int, now: float) -> list[on.Command]:
        """Handle that an own request may have joined the queue: order its tier fairly, and reject the last one if too many wait."""
        record = self.world.request[r]
        if record.state != QUEUED or record.set_back:
            return []
        tags, engine = self._shares[record.tier].tags, self.placement.engine_of(r)
        if r in tags and tags[r] >= self._shares[record.tier].highest and r == engine.node.queue_tail[record.tier]:
            pass  # it is in its place, and a long queue need not be walked
        elif r in tags:
            self._remove(r)
            push_fairly(engine.world, r, tags)
        if self._is_full(record.tier):
            last = engine.node.queue_tail[record.tier]
            if engine.node.needs_evidence and engine.node.tier_set_back[record.tier]:
                last = max(last, engine.node.set_back_tail[record.tier], key=self._shares[record.tier].open_requests_of)
            return [self._reject(last if self.world.request[last].origin == SELF else r)]
        out = self._reject_late(engine, now, r) if record.placed else []  # otherwise it may still be offered to peers
        if engine.node.power == provider.RELEASED:
            out += self.placement.settle(now) if engine.gpu else self.guard.update(engine, now)
        return out

    def _restore_order(self, now: float) -> None:
        """Order requests fairly that a review has put before all of their tier, since there was no peer to offer them to."""
        request = self.world.request
        for share in self._shares:
            moved = [r for r in share.tags if request[r].offered_s == now and request[r].state == QUEUED]
            moved = [r for r in moved if not request[r].set_back]
            for r in moved:
                self._remove(r)
            for r in moved:
                push_fairly(self.placement.engine_of(r).world, r, share.tags)

    def _reject_late(self, engine: OwnEngine, now: float, only: int = NONE) -> list[on.Command]:
        """Reject own waiting requests, or one of them, that would miss their deadline."""
        if self.config.max_waiting is None or self.world.terms[0].give_up == 0 or engine.load.is_down:
            return []
        if self.config.terms.wait_for_start and engine.node.power >= provider.RELEASED:
            return []
        patient = self._patient or {}
        if only in patient or len(patient) == len(self.slots):
            return []
        late = drop_late(engine.world, self._answer_tokens, now, only, patient)
        return [on.Reject(self._ids[r], EXPECTED_LATE, late_s) for r, late_s in late]

    def _ask_providers(self, r: int) -> list[on.Command]:
        """Ask for quotes among the peers that can execute a request: the host of the turn before, and others by stake."""
        w, record = self.world, self.world.request[r]
        known = (self.peers.index.get(peer, SELF) for peer in self._only_at[r])
        alive = [index for index in known if index != SELF and w.row[index].status == membership.ALIVE]
        if len(alive) < 2:
            return []
        lots = {index: math.log(next_uniform(w, SELF, MARKET)) / max(w.account[index].stake_micro, 1) for index in alive}
        bidders = sorted(alive, key=lambda index: (index != quotes.warm_host(record), -lots[index]))[: w.terms[0].quote_peers]
        record.state, record.asked, record.bidders = OFFERED, 0, len(bidders)
        record.bidder[: len(bidders)] = bidders
        record.bidder_offers[: len(bidders)] = [w.reputation[index].offers for index in bidders]
        return [on.AskQuotes(self._ids[r], [self.peers.ids[index] for index in bidders])]

    def _take_cheapest(self, r: int, candidates: list[int], now: float) -> int:
        """Return the position of the live candidate with the lowest quote for such a request, or NONE."""
        w, record, quoted = self.world, self.world.request[r], self._quoted.get(r, {})
        costs = {
            index: quotes.believed_cost(w.reputation[index], quoted[index], record.bidder_offers[slot], now)
            + quotes.purchase_weight(self.node) * self._in_misses(record.ask[slot])
            for slot, index in enumerate(record.bidder[: record.bidders])
            if index in quoted and index in candidates and w.row[index].status == membership.ALIVE
        }
        if not costs:
            record.quoted = 1.0  # a peer that gave no quote has promised nothing
            return int(NONE)
        best = min(costs, key=costs.__getitem__)
        record.quoted = quoted[best]
        w.reputation[best].offers += 1
        return candidates.index(best)

    def _offer_by_model(self, r: int, now: float) -> list[on.Command]:
        """Offer a request to the next peer that can execute it, whatever levels the policy has chosen.

        Peers that have quoted come first, then by stake those that host its tier, then the others. When all have declined, it waits
        for the next tick; when none has hosted its tier or been busy for DOWN_PATIENCE_S, it fails.
        """
        w, record = self.world, self.world.request[r]
        record.state = OFFERED
        asked = record.excluded[: record.excluded_count]
        candidates = [index for peer in self._only_at[r] if (index := self.peers.index.get(peer, SELF)) not in asked]
        if len(asked) > w.terms[0].max_offers or w.account[SELF].credit_micro < self.price(r):
            candidates = []
        accounts, rows = [w.account[index] for index in candidates], [w.row[index] for index in candidates]
        chance, least = next_uniform(w, SELF, MARKET), w.terms[0].min_stake_micro
        drawn = self._take_cheapest(r, candidates, now)
        if drawn == NONE:
            drawn = selection.sample_by_stake(accounts, rows, 0, 0, len(candidates), (), 0, least, record.tier, chance)
        if drawn != NONE:
            record.offered_s = now
        elif others := [k for k, row in enumerate(rows) if row.status == membership.ALIVE]:
            drawn = others[int(chance * len(others))]
        else:
            record.excluded_count = 1
            return [on.Fail(self._ids[r], NO_PROVIDER)] if now - record.offered_s >= DOWN_PATIENCE_S else []
        record.excluded[len(asked)] = candidates[drawn]
        record.excluded_count += 1
        return [on.SendOffer(self._ids[r], self.peers.ids[candidates[drawn]], self.price(r))]

    def _in_misses(self, price: float) -> float:
        return price / payment.miss_price(self.world.terms[0]) if price else 0.0

    def _compare_quotes(self, event: on.QuotesReceived, now: float) -> list[on.Command]:
        r, costs = self.slots.get(event.request), event.costs
        if r is None or (record := self.world.request[r]).state != OFFERED or record.asked or record.bidders != len(costs):
            return [on.Ignored("answer_without_offer")]
        record.ask[: len(costs)] = event.asks or [0.0] * len(costs)
        if r in self._only_at:
            record.asked = 1
            self._quoted[r] = {record.bidder[slot]: cost for slot, cost in enumerate(costs) if cost is not None and cost >= 0.0}
            return self._offer_by_model(r, now)
        for slot, cost in enumerate(costs):
            record.quote[slot] = quotes.NO_QUOTE if cost is None else cost + self._in_misses(record.ask[slot])
        engine = self.placement.choose(r, now)  # again: the engines have taken other requests meanwhile
        engine.load.list_running()
        with engine.at_market_cost():
            protocol.quotes_received(engine.world, SELF, r, now)
        return self._queued(r, now)

    def _offer_answered(self, request: str, peer: str, answer: on.Answer, now: float) -> list[on.Command]:
        r, index = self.slots.get(request), self.peers.index.get(peer)
        if r is None or self.world.request[r].state != OFFERED:
            return [on.Ignored("answer_without_offer")]
        record = self.world.request[r]
        if record.excluded[record.excluded_count - 1] != index:
            return [on.Ignored("answer_without_offer")]
        if answer != "accepted" and r in self._only_at:
            if answer == "timeout":
                self.peers.suspect(peer, now)
            elif answer == "busy":
                record.offered_s = now
            elif answer == "refused":
                self._only_at[r] = [other for other in self._only_at[r] if other != peer]
            return self._offer_by_model(r, now) if self._only_at[r] else self._give_up(r)
        if answer != "accepted":
            protocol.offer_refused(self.placement.choose(r, now).world, SELF, r, index, now, int(answer == "timeout"))
            return self._dropped(r) or self._queued(r, now)
        if r in self._only_at:
            self._accepted_s = now
        record.state, record.executor = REMOTE, index
        self.placement.hand_to_peer(r)
        self._shares[record.tier].start(r)
        protocol.offer_accepted(self.world, SELF, r, now)
        return [on.SendWork(request, peer)]

    def _give_up(self, r: int) -> list[on.Command]:
        self.world.request[r].state = RETURNING
        return [on.Fail(self._ids[r], NO_PROVIDER)]

    def _dropped(self, r: int) -> list[on.Command]:
        """Report that no peer accepts a duplicate: its slot is free again."""
        if self.world.request[r].state != FREE:
            return []
        duplicate = self._ids.pop(r)
        del self.slots[duplicate]
        return [on.CancelDuplicate(duplicate), *self._cancel_duel(r)]

    def _reroute(self, request: str, now: float, *, refused: bool, is_outage: bool) -> list[on.Command]:
        """Route a request again after its executor has failed, but not to the same peer."""
        r = self.slots.get(request)
        if r is None or self.world.request[r].state not in {REMOTE, RUNNING} or self.world.request[r].origin != SELF:
            return [on.Ignored("failure_without_work")]
        out = self._cancel_duel(r)
        if self.world.request[r].state == RUNNING:
            engine = self.placement.engine_of(r)
            engine.node.avoid_until_s = max(engine.node.avoid_until_s, now + _AVOID_S)
        elif not is_outage:
            protocol.judge_quote(self.world, SELF, self.world.request[r], True, now)
        self._remove(r)
        if r in self._only_at:
            if refused:
                peer = self.peers.ids[self.world.request[r].executor]
                self._only_at[r] = [other for other in self._only_at[r] if other != peer]
            self.world.request[r].offered_s = now
            return out + self._offer_by_model(r, now)
        if self.world.request[r].kind == USER:
            if refused:  # this counts as a declined offer: after max_offers of them, the request runs here
                self.world.request[r].state = OFFERED
                protocol.offer_refused(self.placement.choose(r, now).world, SELF, r, self.world.request[r].executor, now, 0)
            else:
                protocol.route_request(self.placement.choose(r, now).world, SELF, r, now)
            out += self._queued(r, now)
        else:
            self._close(r)
        return out

    def _remove(self, r: int) -> None:
        """Remove a request from the queue or engine that holds it."""
        engine = self.placement.engine_of(r)
        record, node = self.world.request[r], engine.node
        if record.state == RUNNING:
            engine.load.ended(r)
            saturation.record_removal(node, engine.load.profile, record)
            node.tier_running[record.tier] -= 1
        elif record.state == QUEUED:
            dequeue(engine.world, r)
        elif record.state == RESERVED:
            count_queued(node, record, -1)
        elif record.state == REMOTE:
            node.delegated_out -= 1

    def _finish(self, event: on.RequestFinished, now: float) -> list[on.Command]:
        r, answered, latency_s, tokens = self.slots.get(event.request), event.answered, event.latency_s, event.tokens
        if r is None:
            return [on.Ignored("end_without_work")]
        engine = self.placement.engine_of(r)
        record, node = self.world.request[r], engine.node
        was_remote, was_running = record.state == REMOTE, record.state == RUNNING
        is_own = record.origin == SELF and record.kind == USER
        is_paid = answered and latency_s <= record.deadline_s - record.arrival_s  # the price of a late answer is refunded
        if answered and tokens:
            self._record_answer(r, event, now, is_own=is_own)
        self._correct_charges(r, event)
        self._remove(r)
        out: list[on.Command] = []
        if record.origin != SELF:
            node.delegated_in -= 1
            price_micro = self._income.pop(r)
            node.income_micro += is_paid * price_micro if event.billed_micro is None else event.billed_micro
        elif was_remote and answered:
            node.spend_micro += is_paid * self.price(r) if event.billed_micro is None else event.billed_micro
            record.arrival_s = now - latency_s
            protocol.answer_received(self.world, SELF, r, now)
            if record.duel in self._duels and self.world.duel[record.duel].open == 0:  # there are too few judges
                out.append(on.CancelDuel(self._duels.pop(record.duel)))
        elif record.duel != NONE:
            out = self._cancel_duel(r)
        if was_remote and not (answered or event.is_outage) and latency_s > self.config.slo_s[record.tier]:
            protocol.judge_quote(self.world, SELF, record, True, now)
        if was_running and not self.providers.is_plain:
            self.placement.end(r, now)
        elif not was_remote and node.queue_head != NONE:
            protocol.admit_to_engine(engine.world, SELF, now)
        if is_own and not self.providers.is_plain and not event.arrives_again:
            able = self.placement.counted_at.get(r) or (() if r in self._only_at else self.placement.able_for(r))
            missed = event.is_missed or latency_s > self.config.slo_s[record.tier]
            out += self.guard.record_end(able, now - latency_s, now, missed=missed)
        self._close(r)
        return out + self.placement.settle(now) if engine.gpu and not engine.has_work else out

    def _correct_charges(self, r: int, event: on.RequestFinished) -> None:
        """Replace the estimates of an ended request by the work that was done."""
        record = self.world.request[r]
        if record.unread_tokens and (event.answered or event.tokens):
            saturation.record_prefill(self.placement.engine_of(r).node, record)
        if r in self._shares[record.tier].tags:
            used = event.tokens or (int(record.generated) if record.state == RUNNING else 0)  # the latter is an estimate
            has_run = record.state in {RUNNING, REMOTE} and not record.unread_tokens
            for shares in self._shares, self._deferred_shares:
                shares[record.tier].end(r, record.prompt_tokens + used if has_run else 0)

    def _record_answer(self, r: int, event: on.RequestFinished, now: float, *, is_own: bool) -> None:
        record = self.world.request[r]
        tier, tokens = record.tier, event.tokens
        if self.node.admission and is_own and record.state == RUNNING:  # a peer could read slowly, to throttle the engine
            engine = self.placement.engine_of(r)
            pacing.record_prompt(engine.node, record.prompt_tokens, event.prompt_tokens or record.prompt_tokens)
            pacing.record_answer(engine.node, engine.load.record, engine.load.profile, record, tokens, now)
        mean = self._answer_tokens[tier]
        self._answer_tokens[tier] += (provider.EMA_WEIGHT if mean else 1.0) * (pacing.per_sequence(record, tokens) - mean)
        if is_own:  # a peer can report any length
            length = pacing.per_sequence(record, min(tokens, self._limits.get(r) or tokens))
            limit = pacing.per_sequence(record, self._limits.get(r) or 0)
            forecast.record_answer(self.node, tier, math.ceil(length), math.ceil(limit))

    # -- work for peers

    def _add_details(self, r: int, details: on.Details) -> None:
        record = self.world.request[r]
        record.ttft_slo_s, record.tpot_slo_s = details.ttft_slo_s, details.tpot_slo_s
        record.session, record.shared_tokens, record.warm_host = details.session, details.shared_tokens, SELF

    def _quote(self, asked: on.QuoteRequested, now: float) -> list[on.Command]:
        details = on.Details(*asked.details)
        r = self._open(asked.request, NONE, asked.tier, (asked.prompt_tokens, asked.forecast_tokens), now, asked.remaining_s)
        self._add_details(r, details)
        self.world.request[r].arrival_s -= details.age_s
        engine = self.placement.choose_among(r, asked.engines, now)
        engine.load.list_running()
        cost = quotes.quote(engine.world, SELF, self.world.request[r], now)
        if cost == quotes.NO_QUOTE and asked.is_only_here and self._has_room(r, now, has_deadline=asked.has_deadline):
            cost = quotes.own_cost(engine.world, SELF, self.world.request[r], now)  # as for its own users
        out: list[on.Command] = []
        if cost < quotes.NO_QUOTE and self.config.terms.payment:
            rates, cached, charged = engine.price(self.world.request[r], now)
            cost = max(cost - quotes.price_weight(engine.node) * charged, 0.0)  # the buyer adds the price
            out.append(on.Price(asked.request, [*rates], cached))
        self._close(r)
        return [*out, on.Quote(asked.request, cost if cost < quotes.NO_QUOTE else None)]

    def _consider(self, offer: on.OfferReceived, now: float) -> list[on.Command]:
        """Handle a peer's offer. Judges are drawn by stake, so a provider with stake has agreed to vote."""
        origin = self.peers.index.get(offer.origin, NONE)  # an unknown sender gets no index
        # long work is not urgent, whatever a peer claims
        slo_s = self.config.slo_s[offer.tier] or max(self.config.slo_s)
        remaining_s = offer.remaining_s if offer.is_vote else min(offer.remaining_s, slo_s)
        r = self._open(offer.request, origin, offer.tier, (offer.prompt_tokens, offer.forecast_tokens), now, remaining_s)
        self._limits[r] = offer.max_tokens
        self._add_details(r, on.Details(*offer.details))
        engine = self.placement.choose_among(r, offer.engines, now)
        w, node = engine.world, engine.node
        if w.terms[0].most_losses > 0.0 or w.terms[0].quote_peers > 0:
            engine.load.list_running()
        may_vote = node.online == 1 and not engine.load.is_down and node.power == provider.SERVING
        taken = may_vote if offer.is_vote else protocol.consider_offer(w, SELF, r, now)
        if not taken and offer.is_only_here and self._has_room(r, now, has_deadline=offer.has_deadline):
            taken, node.offers_declined = True, node.offers_declined - 1
        if taken and self._would_violate_own_slo(r, offer, now):
            taken = False
            node.offers_declined += 1
        if not taken:
            self._close(r)
            if offer.is_only_here and self.guard.limits.wakes_for_peers:
                self.guard.wake(engine, now)
            return [on.Decline(offer.request)]
        record = w.request[r]
        out: list[on.Command] = []
        if offer.needs_price:
            rates, cached, _ = engine.price(record, now)
            out.append(on.Price(offer.request, [*rates], cached))
        record.state = RESERVED
        self._income[r] = w.terms[0].judge_fee_micro if offer.is_vote else self.price(r)
        protocol.take_work(w, SELF, r)
        if node.admission:
            admission.assess(w, SELF, record)
        count_queued(node, record, 1)
        return [*out, on.Accept(offer.request)]

    def _would_violate_own_slo(self, r: int, offer: on.OfferReceived, now: float) -> bool:
        """Protect the own users where `quotes.admits_peer` cannot: without a reserve, or against a peer that lacks the model."""
        limits, engine, record = self.guard.limits, self.placement.engine_of(r), self.world.request[r]
        if not limits.protects_users or offer.is_vote or (engine.node.target and not offer.is_only_here):
            return False
        sellers = [] if offer.is_only_here or record.origin == NONE else self.guard.sellers(now)
        others = [row for row in sellers if row is not self.world.row[record.origin]]
        answered = (tier for tier in range(TIERS) if self.node.tier_answers[tier])
        tiers = [] if limits.own_tiers is None else [*limits.own_tiers, *answered]
        slo_s = self.config.slo_s
        outputs = [engine.protected_output(tier, slo_s[tier], others, is_expected=tier in tiers) for tier in range(TIERS)]
        return capacity.would_violate_own_slo(engine.node, engine.load.record, engine.load.profile, record, outputs, slo_s)

    def _has_room(self, r: int, now: float, *, has_deadline: bool) -> bool:
        """Return whether the engine has a place for a request and would answer in time, whatever levels the policy has chosen."""
        engine, record = self.placement.engine_of(r), self.world.request[r]
        node = engine.node
        fits = provider.has_place(node, engine.load.record, 1.0) and quotes.admits_peer(engine.world, SELF, record, now)
        alone_s = provider.forecast_alone(engine.world.profile[SELF], record.prompt_tokens, record.forecast_tokens)
        alone_s += node.start_s if node.power >= provider.RELEASED else 0.0
        return node.online == 1 and not engine.load.is_down and fits and (alone_s <= record.deadline_s - now or not has_deadline)

    def _receive_work(self, event: on.WorkReceived, now: float) -> list[on.Command]:
        r = self.slots.get(event.request)
        if r is None or self.world.request[r].state != RESERVED:
            return [on.Ignored("work_without_offer")]
        engine = self.placement.engine_of(r)
        record = self.world.request[r]
        count_queued(engine.node, record, -1)
        record.extra_sequences = event.sequences - 1
        record.extra_samples = event.samples - 1
        engine.next_wake_s = 0.0
        if event.is_only_here or not self.providers.is_provider:  # a provider's policy decides what to run for other sales
            self.guard.record_arrival([engine], record)
        self._note_model(is_named=event.names_model)
        if event.is_only_here and self.providers.is_provider:  # its origin publishes only the demand for its own models
            provider.record_arrival(engine.node, record.prompt_tokens, record.forecast_tokens, record.tier)
        protocol.enqueue(engine.world, SELF, r, now, 1)
        return self.placement.settle(now) if engine.readiness(now) else []

    # -- time

    def _tick(self, span_s: float, generated: dict[str, int], now: float) -> list[on.Command]:
        """Do the maintenance for `span_s` market seconds."""
        w, node = self.world, self.node
        counted = {self.slots[request]: count for request, count in generated.items() if request in self.slots}
        out: list[on.Command] = []
        for engine in self.engines:
            engine.tick(span_s, counted, now)
        changes = [protocol.before_tick(engine.world, SELF, now, span_s) for engine in self.engines if node.online == 1]
        if any(changes) and (change := max(changes)):  # one account: the largest stake that an engine wants
            out.append(on.MoveStake(change))
        for engine in self.engines:
            if protocol.review_queue(engine.world, SELF, now):
                self._restore_order(now)
            order_deferred(engine.world, self._shares, self._deferred_shares, now)
            protocol.admit_to_engine(engine.world, SELF, now)
        if not self.providers.is_plain:
            self.providers.age(span_s)
            self.guard.tick(span_s, now)
            out += self.placement.settle(now)
        for engine in self.engines:
            out += self._reject_late(engine, now)
        for r in islice(self._only_at, _MOST_OFFERED + node.delegated_out if self._patient else None):
            record = w.request[r]
            is_asking = record.bidders and r not in self._quoted
            if record.state == OFFERED and record.excluded_count == 1 and not is_asking:  # all have declined
                late = record.deadline_s < now
                if r in (self._patient or ()):  # it waits as long as peers take such work at all
                    late = max(record.arrival_s, self._accepted_s) + self.config.slo_s[record.tier] < now
                out += [on.Fail(self._ids[r], TOO_LATE)] if late else self._offer_by_model(r, now)
        for engine in self.engines:
            if engine.node.queued and engine.load.is_down and now - engine.down_since_s >= DOWN_PATIENCE_S:
                reason = f"the engine is {'paused' if engine.is_paused else 'down'} and no peer accepts work"
                waiting = set(engine.queued())
                out += [on.Fail(request, reason) for request, r in self.slots.items() if r in waiting]
        return out

    def _use_paper_rules(self, now: float) -> None:
        """They never release an engine; after a failure of the policy, neither does that for a while."""
        if not self.node.paper_rules and self.node.decision_s:
            decide.start_all(self.guard.all, reasons.POLICY_FAILED, now)
        for engine in self.engines:
            engine.node.paper_rules = 1
            protocol.before_tick(engine.world, SELF, now, 0.0)

    def observe(self, now: float, version: int = 2) -> tuple[np.ndarray, np.ndarray]:
        """Return the policy's input: observations (engines, size of their version) float32, masks (engines, levels) int8."""
        size = SIZE_BY_VERSION[version]
        seen = [[0.0] * size for _ in self.engines]
        masks = [[0] * mask_size(size, len(self.config.terms.markups)) for _ in self.engines]
        worlds = [self.world] if self.providers.is_single else self.providers.survey(now)
        for own in self.guard.fleets:
            demand.rank(own)
        for engine, world, row, mask in zip(self.engines, worlds, seen, masks, strict=True):
            if engine.node.releasable and not self.providers.is_provider:
                engine.show_tiers_in_use(self.config.slo_s)
            protocol.observe(world, SELF, now, row, mask)
            fleet = self.guard.fleet_of([engine])
            if (fleet and fleet.limits.target_attainment) or version != OPEN_VERSION:  # a floor counts the sellers for all engines
                engine.node.lacks_sellers = 0
            decide.write_mask(mask, fleet or self.guard.all, engine.index, now)
            if version == FLEET_VERSION:
                if fleet:
                    write_fleet(row, fleet, engine.index, now)
                elif engine.node.online and not engine.node.withdrawn:  # the policy sees no demand, so it must not release it
                    mask[mask_index(COMMIT, power.RELEASE)] = 0
                write_fleet_mask(mask, engine.node, decide.may_run(fleet or self.guard.all, engine.index, now))
        return np.array(seen, np.float32), np.array(masks, np.int8)

    def _gossip(self, now: float) -> list[on.Command]:
        """Run a gossip round; reclaim requests from peers that now count as dead."""
        w = self.world
        before = set(self.peers.with_status(membership.DEAD))
        partner = protocol.begin_gossip(w, SELF, now)
        if self.providers.is_single:
            protocol.end_gossip(w, SELF, now)
        else:
            for row in w.row[1:]:
                membership.detect_failure(row, now, w.terms[0].suspect_s, w.terms[0].gone_s)
            self.providers.survey(now)
            self.providers.publish(is_dry_run=self.guard.limits.is_dry_run)
        out: list[on.Command] = []
        for peer in self.peers.with_status(membership.DEAD):
            if peer not in before:
                out += [on.PeerLost(peer), *(on.AbandonPeer(self._ids[r]) for r in self._work_at(self.peers.index[peer]))]
        return [*out, on.SendGossip(self.peers.ids[partner])] if partner != NONE else out

    def _work_at(self, index: int) -> list[int]:
        """Return own requests that a peer executes, the oldest first. A missing judge is handled by the duel's timeout."""
        request = self.world.request
        there = [r for r in self.slots.values() if request[r].state == REMOTE and request[r].executor == index]
        return sorted((r for r in there if request[r].kind != JUDGE), key=lambda r: request[r].arrival_s)

    # -- duels

    def _vote(self, duel: str, judge: str, verdict: on.Verdict) -> list[on.Command]:
        """Count a judge's vote; the last one ends the duel."""
        w = self.world
        r = self.slots.get(_vote_id(duel, judge))
        if r is None:
            return [on.Ignored("vote_without_duel")]
        k = w.request[r].duel
        is_over = protocol.vote_received(w, r, VERDICTS[verdict])
        self.node.spend_micro += 0 if verdict == "absent" else w.request[r].held_micro
        self.node.delegated_out -= 1
        self._close(r)
        return self._end_duel(k) if is_over else []

    def _end_duel(self, k: int) -> list[on.Command]:
        """Submit the votes received so far to the ledger; without any, cancel the duel."""
        w = self.world
        duel, ids, record = self._duels.pop(k), self.peers.ids, w.duel[k]
        judges = [ids[record.judge[slot]] for slot in range(record.judges)]
        for judge in judges:
            r = self.slots.get(_vote_id(duel, judge))
            if r is not None:  # this judge has not voted
                self.node.delegated_out -= 1
                self._close(r)
        votes = [[judge, NAMES[record.vote[slot]]] for slot, judge in enumerate(judges)]
        if all(verdict == "absent" for _, verdict in votes):
            return [on.CancelDuel(duel)]
        return [on.SettleDuel(duel, ids[record.executor_a], ids[record.executor_b], votes)]

    def _cancel_duel(self, r: int) -> list[on.Command]:
        record = self.world.request[r]
        k = record.duel
        if not protocol.is_open(self.world, k, record.generation):
            return []
        protocol.cancel_duel(self.world, r)
        duel = self._duels.pop(k, None)
        return [] if duel is None else [on.CancelDuel(duel)]

    # -- messages

    def _drain(self, now: float) -> list[on.Command]:
        """Convert messages of the handlers to commands; later messages are timers and stay."""
        w, ids = self.world, self.peers.ids
        out: list[on.Command] = []
        while w.net[0].events > 0 and w.event[0].time_s <= now:
            message = w.event[0]
            kind, r, peer, content = message.kind, message.request, message.peer, message.content
            pop_message(w, 0)  # overwrites `message`: read its fields above
            if kind == protocol.START:
                engine = self.placement.engine_of(r)
                engine.load.started(r)
                self._shares[w.request[r].tier].start(r)
                self._deferred_shares[w.request[r].tier].start(r)
                if w.request[r].session and len(self.engines) > 1:
                    self.providers.remember(w.request[r].session, engine)
                out.append(on.RunOnEngine(self._ids[r], engine.index) if engine.index else on.RunLocally(self._ids[r]))
            elif kind == protocol.GIVE_UP:
                is_rejected = w.request[r].set_back and self.node.admission == admission.REJECT
                out.append(
                    on.Reject(self._ids[r], SET_BACK, QUEUE_FULL_RETRY_S) if is_rejected else on.Fail(self._ids[r], TOO_LATE)
                )
            elif kind == protocol.WAKE:
                out.append(on.AdmitLater(content))
            elif kind == protocol.ASK_QUOTES:
                out.append(on.AskQuotes(self._ids[r], [ids[index] for index in w.request[r].bidder[: w.request[r].bidders]]))
            elif kind == protocol.OFFER:
                if r not in self._ids:
                    out.append(self._begin_duel(r))
                out.append(on.SendOffer(self._ids[r], ids[peer], self.price(r)))
            elif kind == protocol.DISPATCH:
                duel = self._duels[w.request[r].duel]
                self._name(r, _vote_id(duel, ids[peer]))
                out.append(on.RequestVote(duel, ids[peer], w.request[r].held_micro))
            elif kind == protocol.DUEL_TIMEOUT:
                if protocol.duel_timeout(w, 0, r) and r in self._duels:
                    out += self._end_duel(r)
            else:
                raise NotImplementedError(f"Scheduler._drain has no command for messages of kind {kind} (market/protocol.py)")
        return out

    def _begin_duel(self, duplicate: int) -> on.Command:
        """Return the first offer of a duplicate: the duel has the id of its request."""
        k = self.world.request[duplicate].duel
        duel = self._duels[k] = self._ids[self.world.duel[k].request]
        self._name(duplicate, duel + DUPLICATE_SUFFIX)
        self._limits[duplicate] = self._limits.get(self.slots[duel], 0)
        return on.StartDuel(duel, duel + DUPLICATE_SUFFIX)


def _vote_id(duel: str, judge: str) -> str:
    return f"{duel}:{judge}"
