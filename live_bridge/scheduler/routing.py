"""Finds an executor for a local user's request. Both routers handle the same events, and name a request by its slot."""

import math
from collections.abc import Sequence
from itertools import islice

from live_bridge.execution.assignment import EXPECTED_LATE, TOO_LATE
from live_bridge.scheduler import events as on
from live_bridge.scheduler.demand_refunds import Shape, shape_of
from live_bridge.scheduler.engines import OwnEngine
from live_bridge.scheduler.requests import RequestTable, SchedulerConfig
from live_bridge.scheduler.tables import SELF, FairQueue, PeerTable, drop_late, push_fairly
from wwwserve.market import capacity, forecast, membership, pacing, payment, protocol, provider, quotes, saturation, selection
from wwwserve.market.action import TIERS
from wwwserve.market.queues import MARKET, NONE, OFFERED, QUEUED, REMOTE, RETURNING, RUNNING, Request, next_uniform
from wwwserve.market.tables import World

NO_PROVIDER = "no peer that serves this model accepts such work now"
"""The reason when a request's model is served by peers only, and none of them can be asked."""
QUEUE_FULL = "too many requests are waiting"
"""The reason when a request arrives while `max_waiting` others wait."""
QUEUE_FULL_RETRY_S = 1.0
DOWN_PATIENCE_S = 5.0
"""Market seconds that requests wait for an engine that does not answer, or for a peer that can be asked."""
_AT_RISK = 0.8
_MAX_OFFERED = 1000
"""Requests for models of peers that a tick offers again, if there are patient ones."""


class MarketRouter:
    """Routes by the market's rules what an own engine can execute, and keeps the engines' queues fair and bounded."""

    def __init__(self, config: SchedulerConfig, requests: RequestTable, peers: PeerTable) -> None:
        self.config = config
        self.requests = requests
        self.world = requests.world
        self.node = self.world.node[SELF]
        self.placement = requests.placement
        self.own_engines = self.placement.own_engines
        self.autoscaler = self.placement.autoscaler
        self.peers = peers
        self.answer_tokens = [0.0] * TIERS  # mean length of answers, by service tier; 0 = none yet
        self.shares = [FairQueue() for _ in range(TIERS)]
        self.deferred_shares = [FairQueue() for _ in range(TIERS)]  # among the requests that are set back

    def route(self, r: int, event: on.RequestArrived, now: float) -> list[on.Command]:
        record = self.world.request[r]
        tier = event.tier
        size = event.prompt_tokens, event.forecast_tokens
        self.own_engines.note_model(is_named=event.names_model)
        if event.client:
            # not what the client expects: a low number would get it more than its share
            self.shares[tier].arrive(r, event.client, size[0] + (event.sequences * self.answer_tokens[tier] or size[1]))
            record.key_requests = self.shares[tier].open_requests[event.client]
        if event.is_too_long and not event.is_counted:
            self.requests.uncounted[event.request] = event.engines
        elif not event.is_counted:
            self.count_demand(r, event.engines, is_received=self.own_engines.is_single)
            if self.own_engines.is_single:
                return self._receive(r, now)
        protocol.route_request(self.placement.choose_among(r, event.engines, now).world, SELF, r, now)
        return self._queued(r, now)

    @property
    def _has_refunds(self) -> bool:
        """The demand of a node with one fixed engine and no market starts no GPU."""
        return self.own_engines.is_provider or not self.own_engines.is_plain

    def _receive(self, r: int, now: float) -> list[on.Command]:
        record = self.world.request[r]
        shape = shape_of(record) if self._has_refunds else None
        protocol.receive_request(self.placement.choose(r, now).world, SELF, r, now)
        if shape:
            self.requests.refunds.charge_shape(self.requests.ids[r], 0, self.node, record.tier, shape)
        return self._queued(r, now)

    def count_demand(self, r: int, engines: Sequence[int], *, is_received: bool = False) -> None:
        """Count a request as demand for some engines; none = all. If `is_received`, the rule that routes it records its shape."""
        record, own_engines = self.world.request[r], self.own_engines
        fleet = self.autoscaler.record_arrival(own_engines.able(engines), record) if self.autoscaler.fleets else None
        origin = own_engines.all[0] if own_engines.is_single else own_engines.origin(own_engines.able(engines))
        node, tier = origin.node, record.tier
        largest = self.world.net[0].max_prompt  # a client can ask for more than the KV cache holds; averages must not follow
        prompt, output = min(record.prompt_tokens, largest), min(record.forecast_tokens, largest)
        is_first = not (node.tier_rate[tier] or node.tier_arrivals[tier])
        if is_first:  # what was learned before a restart replaces the first guess
            node.tier_output[tier] = float(output)
        provider.record_arrival(node, prompt, output, tier)
        if not is_received:
            capacity.record_shape(node, record)
        if self._has_refunds:
            refunds, request, shape = self.requests.refunds, self.requests.ids[r], shape_of(record)
            if fleet:
                refunds.charge_fleet(request, fleet, tier, shape)
            if not is_received:
                refunds.charge_shape(request, origin.index, node, tier, shape)
            refunds.charge_origin(request, origin.index, node, tier, Shape(prompt, 0.0, output, 0.0, 0.0))

    def quotes_received(self, r: int, costs: Sequence[float | None], now: float) -> list[on.Command]:
        record = self.world.request[r]
        for slot, cost in enumerate(costs):
            record.quote[slot] = quotes.NO_QUOTE if cost is None else cost + _in_misses(self.world, record.ask[slot])
        engine = self.placement.choose(r, now)  # again: the engines have taken other requests meanwhile
        engine.load.list_running()
        with engine.at_market_cost():
            protocol.quotes_received(engine.world, SELF, r, now)
        return self._queued(r, now)

    def offer_declined(self, r: int, peer: str, answer: on.Answer, now: float) -> list[on.Command]:
        protocol.offer_refused(self.placement.choose(r, now).world, SELF, r, self.peers.index[peer], now, int(answer == "timeout"))
        return self._queued(r, now)

    def offer_accepted(self, r: int, now: float) -> None:
        self.shares[self.world.request[r].tier].start(r)

    def reroute(self, r: int, now: float, *, refused: bool) -> list[on.Command]:
        if refused:  # this counts as a declined offer: after max_offers of them, the request runs here
            self.world.request[r].state = OFFERED
            protocol.offer_refused(self.placement.choose(r, now).world, SELF, r, self.world.request[r].executor, now, 0)
        else:
            protocol.route_request(self.placement.choose(r, now).world, SELF, r, now)
        return self._queued(r, now)

    def able_engines(self, r: int) -> Sequence[OwnEngine]:
        return self.placement.able_for(r)

    def is_full(self, tier: int) -> bool:
        """Return whether too many requests wait for an executor, not counting those in the queue behind a tier."""
        elsewhere = self.node.delegated_out
        for engine in self.own_engines.all:
            elsewhere += sum(engine.node.tier_running) + sum(engine.node.tier_queued[tier + 1 :])
            elsewhere += sum(engine.node.tier_set_back[tier + 1 :]) if engine.node.yielding else 0
        return self.config.max_waiting is not None and len(self.requests.slots) - elsewhere > self.config.max_waiting

    def reject(self, r: int) -> on.Command:
        self.requests.remove(r)
        self.world.request[r].state = RETURNING
        return on.Reject(self.requests.ids[r], QUEUE_FULL, QUEUE_FULL_RETRY_S)

    def _queued(self, r: int, now: float) -> list[on.Command]:
        """Handle that an own request may have joined the queue: order its tier fairly, and reject the last one if too many wait."""
        record = self.world.request[r]
        if record.state != QUEUED or record.set_back:
            return []
        tags, engine = self.shares[record.tier].tags, self.placement.engine_of(r)
        if r in tags and tags[r] >= self.shares[record.tier].highest and r == engine.node.queue_tail[record.tier]:
            pass  # it is in its place, and a long queue need not be walked
        elif r in tags:
            self.requests.remove(r)
            push_fairly(engine.world, r, tags)
        if self.is_full(record.tier):
            last = engine.node.queue_tail[record.tier]
            if engine.node.needs_evidence and engine.node.tier_set_back[record.tier]:
                last = max(last, engine.node.set_back_tail[record.tier], key=self.shares[record.tier].open_requests_of)
            return [self.reject(last if self.world.request[last].origin == SELF else r)]
        out = self.reject_late(engine, now, r) if record.placed else []  # otherwise it may still be offered to peers
        if engine.node.power == provider.RELEASED:
            out += self.placement.settle(now) if engine.gpu else self.autoscaler.update(engine, now)
        return out

    def restore_order(self, now: float) -> None:
        """Order requests fairly that a review has put before all of their tier, since there was no peer to offer them to."""
        request = self.world.request
        for share in self.shares:
            moved = [r for r in share.tags if request[r].offered_s == now and request[r].state == QUEUED]
            moved = [r for r in moved if not request[r].set_back]
            for r in moved:
                self.requests.remove(r)
            for r in moved:
                push_fairly(self.placement.engine_of(r).world, r, share.tags)

    def is_at_risk(self, r: int) -> bool:
        """Whether a request that has just queued at a serving engine would need most of its time, and be rejected if it is late."""
        record = self.world.request[r]
        if record.state != QUEUED or r in self.requests.patient or self.config.max_waiting is None or not self.config.terms.give_up:
            return False
        engine, size = self.placement.engine_of(r), (record.prompt_tokens, record.forecast_tokens)
        if engine.load.is_down or engine.node.power != provider.SERVING:
            return False
        done_s: float = provider.local_completion(engine.node, engine.load.record, engine.load.profile, *size, record.tier)
        return bool(done_s > _AT_RISK * self.config.slo_s[record.tier])

    def reject_late(self, engine: OwnEngine, now: float, only: int = NONE) -> list[on.Command]:
        """Reject own waiting requests, or one of them, that would miss their deadline."""
        if self.config.max_waiting is None or self.world.terms[0].give_up == 0 or engine.load.is_down:
            return []
        if self.config.terms.wait_for_start and engine.node.power >= provider.RELEASED:
            return []
        patient = self.requests.patient
        if only in patient or len(patient) == len(self.requests.slots):
            return []
        late = drop_late(engine.world, self.answer_tokens, now, only, patient)
        return [on.Reject(self.requests.ids[r], EXPECTED_LATE, late_s) for r, late_s in late]

    def correct_charges(self, r: int, event: on.RequestFinished) -> None:
        """Replace the estimates of an ended request by the work that was done."""
        record = self.world.request[r]
        if record.unread_tokens and (event.answered or event.tokens):
            saturation.record_prefill(self.placement.engine_of(r).node, record)
        if r in self.shares[record.tier].tags:
            used = event.tokens or (int(record.generated) if record.state == RUNNING else 0)  # the latter is an estimate
            has_run = record.state in {RUNNING, REMOTE} and not record.unread_tokens
            for shares in self.shares, self.deferred_shares:
                shares[record.tier].end(r, record.prompt_tokens + used if has_run else 0)

    def record_answer(self, r: int, event: on.RequestFinished, now: float, *, is_own: bool) -> None:
        record = self.world.request[r]
        tier, tokens = record.tier, event.tokens
        if self.node.admission and is_own and record.state == RUNNING:  # a peer could read slowly, to throttle the engine
            engine = self.placement.engine_of(r)
            pacing.record_prompt(engine.node, record.prompt_tokens, event.prompt_tokens or record.prompt_tokens)
            engine.discount_hits(record)
            pacing.record_answer(engine.node, engine.load.record, engine.load.profile, record, tokens, now)
        mean = self.answer_tokens[tier]
        self.answer_tokens[tier] += (provider.EMA_WEIGHT if mean else 1.0) * (pacing.per_sequence(record, tokens) - mean)
        if is_own:  # a peer can report any length
            length = pacing.per_sequence(record, min(tokens, self.requests.max_tokens.get(r) or tokens))
            limit = pacing.per_sequence(record, self.requests.max_tokens.get(r) or 0)
            forecast.record_answer(self.node, tier, math.ceil(length), math.ceil(limit))


class PeerOnlyRouter:
    """Routes requests for models that only peers serve."""

    def __init__(self, config: SchedulerConfig, requests: RequestTable, peers: PeerTable) -> None:
        self.config = config
        self.requests = requests
        self.world = requests.world
        self.node = self.world.node[SELF]
        self.peers = peers
        self.candidates: dict[int, list[str]] = {}  # peers that serve a request's model, by slot
        self.quoted: dict[int, dict[int, float]] = {}  # quotes by slot and peer, once they are in
        self.accepted_s = 0.0  # when a peer last accepted a request

    def __contains__(self, r: int) -> bool:
        return r in self.candidates

    def route(self, r: int, event: on.RequestArrived, now: float) -> list[on.Command]:
        record = self.world.request[r]
        self.candidates[r] = event.peers
        record.excluded[0], record.excluded_count, record.offered_s = SELF, 1, now
        return (event.asks_quotes and self._ask_quotes(r)) or self._offer(r, now)

    def quotes_received(self, r: int, costs: Sequence[float | None], now: float) -> list[on.Command]:
        record = self.world.request[r]
        record.asked = 1
        if quotes.discounts_fair_price_only(self.node):  # no own engine tells what a fair price is
            record.undiscounted[:] = record.ask
        self.quoted[r] = {record.bidder[slot]: cost for slot, cost in enumerate(costs) if cost is not None and cost >= 0.0}
        return self._offer(r, now)

    def offer_declined(self, r: int, peer: str, answer: on.Answer, now: float) -> list[on.Command]:
        record = self.world.request[r]
        if answer == "timeout":
            self.peers.suspect(peer, now)
        elif answer == "busy":
            record.offered_s = now
        elif answer == "refused":
            self.candidates[r] = [other for other in self.candidates[r] if other != peer]
        if self.candidates[r]:
            return self._offer(r, now)
        return self._fail(r, NO_PROVIDER)

    def _fail(self, r: int, reason: str) -> list[on.Command]:
        """Offer a request no more. It may stay open while it waits for credit."""
        self.world.request[r].state = RETURNING
        return [on.Fail(self.requests.ids[r], reason)]

    def offer_accepted(self, r: int, now: float) -> None:
        self.accepted_s = now

    def reroute(self, r: int, now: float, *, refused: bool) -> list[on.Command]:
        if refused:
            peer = self.peers.ids[self.world.request[r].executor]
            self.candidates[r] = [other for other in self.candidates[r] if other != peer]
        self.world.request[r].offered_s = now
        return self._offer(r, now)

    def able_engines(self, r: int) -> Sequence[OwnEngine]:
        return ()

    def tick(self, now: float) -> list[on.Command]:
        """Offer again the requests that all peers have declined, or fail those that are late."""
        out: list[on.Command] = []
        for r in islice(self.candidates, _MAX_OFFERED + self.node.delegated_out if self.requests.patient else None):
            record = self.world.request[r]
            is_asking = record.bidders and r not in self.quoted
            if record.state == OFFERED and record.excluded_count == 1 and not is_asking:  # all have declined
                late = record.deadline_s < now
                if r in self.requests.patient:  # it waits as long as peers take such work at all
                    late = max(record.arrival_s, self.accepted_s) + self.config.slo_s[record.tier] < now
                out += self._fail(r, TOO_LATE) if late else self._offer(r, now)
        return out

    def waiting(self) -> int:
        return sum(self.world.request[r].state == OFFERED for r in self.candidates)

    def forget(self, r: int) -> None:
        self.candidates.pop(r, None)
        self.quoted.pop(r, None)

    def _ask_quotes(self, r: int) -> list[on.Command]:
        """Ask for quotes among the peers that can execute a request: the host of the turn before, and others by stake."""
        w, record = self.world, self.world.request[r]
        known = (self.peers.index.get(peer, SELF) for peer in self.candidates[r])
        alive = [index for index in known if index != SELF and w.row[index].status == membership.ALIVE]
        if len(alive) < 2:
            return []
        lots = {index: math.log(next_uniform(w, SELF, MARKET)) / max(w.account[index].stake_micro, 1) for index in alive}
        bidders = sorted(alive, key=lambda index: (index != quotes.warm_host(record), -lots[index]))[: w.terms[0].quote_peers]
        record.state, record.asked, record.bidders = OFFERED, 0, len(bidders)
        record.bidder[: len(bidders)] = bidders
        record.bidder_offers[: len(bidders)] = [w.reputation[index].offers for index in bidders]
        protocol.choose_quote_function(w, SELF, record)
        return [on.AskQuotes(self.requests.ids[r], [self.peers.ids[index] for index in bidders])]

    def _take_cheapest(self, r: int, candidates: list[int], now: float) -> int:
        """Return the position of the live candidate with the lowest quote for such a request, or NONE."""
        w, record, quoted = self.world, self.world.request[r], self.quoted.get(r, {})
        costs = {
            index: believed_total(w, record, slot, quoted[index], record.bidder_offers[slot], now)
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

    def _offer(self, r: int, now: float) -> list[on.Command]:
        """Offer a request to the next peer that can execute it, whatever levels the policy has chosen.

        Peers that have quoted come first, then by stake those that host its tier, then the others. When all have declined, it waits
        for the next tick; when none has hosted its tier or been busy for DOWN_PATIENCE_S, it fails.
        """
        w, record = self.world, self.world.request[r]
        record.state = OFFERED
        asked = record.excluded[: record.excluded_count]
        candidates = [index for peer in self.candidates[r] if (index := self.peers.index.get(peer, SELF)) not in asked]
        if len(asked) > w.terms[0].max_offers or w.account[SELF].credit_micro < self.requests.price(r):
            candidates = []
        accounts, rows = [w.account[index] for index in candidates], [w.row[index] for index in candidates]
        chance, least = next_uniform(w, SELF, MARKET), w.terms[0].min_stake_micro
        drawn = self._take_cheapest(r, candidates, now)
        if drawn == NONE and candidates:
            selection.sum_stakes(w.stake_sums, accounts, rows, range(len(candidates)), 0, least, record.tier)
            drawn = selection.sample_by_stake(w.stake_sums, range(len(candidates)), chance)
        if drawn != NONE:
            record.offered_s = now
        elif others := [k for k, row in enumerate(rows) if row.status == membership.ALIVE]:
            drawn = others[int(chance * len(others))]
        else:
            record.excluded_count = 1
            return self._fail(r, NO_PROVIDER) if now - record.offered_s >= DOWN_PATIENCE_S else []
        record.excluded[len(asked)] = candidates[drawn]
        record.excluded_count += 1
        return [on.SendOffer(self.requests.ids[r], self.peers.ids[candidates[drawn]], self.requests.price(r))]


def believed_total(world: World, record: Request, slot: int, quote: float, offers_then: int, now: float) -> float:
    """Return what the origin makes of a bidder's quote and price (misses), as `protocol._take_cheapest` does."""
    believed = quotes.believed_cost(world.reputation[record.bidder[slot]], quote, offers_then, now)
    return believed + weighted_price(world, record, slot)


def weighted_price(world: World, record: Request, slot: int) -> float:
    return quotes.price_cost(world.node[SELF], record, slot, payment.miss_price(world.terms[0])) if record.ask[slot] else 0.0


def _in_misses(world: World, price: float) -> float:
    return price / payment.miss_price(world.terms[0]) if price else 0.0
