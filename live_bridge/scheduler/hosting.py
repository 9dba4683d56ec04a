"""Work for peers: quote it, accept or decline its offer, and queue it when it arrives."""

from collections.abc import Sequence
from typing import Any

from live_bridge.scheduler import events as on
from live_bridge.scheduler.demand_refunds import shape_of
from live_bridge.scheduler.requests import RequestTable, SchedulerConfig
from live_bridge.scheduler.tables import SELF, PeerTable
from wwwserve.market import admission, capacity, payment, protocol, provider, quotes
from wwwserve.market.action import TIERS
from wwwserve.market.queues import NONE, RESERVED, USER, count_queued


class Hosting:
    def __init__(self, config: SchedulerConfig, requests: RequestTable, peers: PeerTable) -> None:
        self.config = config
        self.requests = requests
        self.world = requests.world
        self.node = self.world.node[SELF]
        self.placement = requests.placement
        self.own_engines = self.placement.own_engines
        self.autoscaler = self.placement.autoscaler
        self.peers = peers
        self.income: dict[int, int] = {}  # price of accepted work (micro-credits), by slot

    def _add_details(self, r: int, told: Sequence[Any]) -> on.Details:
        details = on.Details(*told[: len(on.Details._fields)])
        record = self.world.request[r]
        record.ttft_slo_s, record.tpot_slo_s = details.ttft_slo_s, details.tpot_slo_s
        record.session, record.shared_tokens, record.warm_host = details.session, details.shared_tokens, SELF
        record.wants_formula = int(on.WANTS_LEARNED_QUOTE not in told)
        record.offered_s = record.arrival_s  # that is now; quotes forecast the prefill backlog for this time
        return details

    def quote(self, asked: on.QuoteRequested, now: float) -> list[on.Command]:
        r = self.requests.open(
            asked.request, NONE, asked.tier, (asked.prompt_tokens, asked.forecast_tokens), now, asked.remaining_s
        )
        details = self._add_details(r, asked.details)
        self.world.request[r].arrival_s -= details.age_s
        engine = self.placement.choose_among(r, asked.engines, now)
        engine.load.list_running()
        cost = quotes.quote(engine.world, SELF, self.world.request[r], now)
        if cost == quotes.NO_QUOTE and asked.is_only_here and self._has_room(r, now, has_deadline=asked.has_deadline):
            cost = quotes.own_cost(engine.world, SELF, self.world.request[r], now)  # as for its own users
        out: list[on.Command] = []
        if cost < quotes.NO_QUOTE and self.config.terms.payment:
            rates, job, charged = engine.price(self.world.request[r], asked, now)
            out.append(on.Price(asked.request, [*rates], int(job.tokens.cached), job=job))
            if not asked.wants_congestion:
                charged *= quotes.price_weight(engine.node)
            elif asked.has_fixed_price:
                charged = 0.0
            else:
                out.append(on.Congestion(asked.request, charged * payment.miss_price(self.world.terms[0])))
            cost = max(cost - charged, 0.0)  # the buyer adds the price
        self.requests.close(r)
        return [*out, on.Quote(asked.request, cost if cost < quotes.NO_QUOTE else None)]

    def consider(self, offer: on.OfferReceived, now: float) -> list[on.Command]:
        """Handle a peer's offer. Judges are drawn by stake, so a provider with stake has agreed to vote."""
        origin = self.peers.index.get(offer.origin, NONE)  # an unknown sender gets no index
        # long work is not urgent, whatever a peer claims
        slo_s = self.config.slo_s[offer.tier] or max(self.config.slo_s)
        remaining_s = offer.remaining_s if offer.is_vote else min(offer.remaining_s, slo_s)
        r = self.requests.open(offer.request, origin, offer.tier, (offer.prompt_tokens, offer.forecast_tokens), now, remaining_s)
        self.requests.max_tokens[r] = offer.max_tokens
        details = self._add_details(r, offer.details)
        if not offer.is_vote:
            self.world.request[r].arrival_s -= min(details.age_s, slo_s - max(remaining_s, 0.0))  # a peer can claim any age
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
            self.requests.close(r)
            if offer.is_only_here:
                self.autoscaler.wake(engine, now)
            return [on.Decline(offer.request)]
        record = w.request[r]
        out: list[on.Command] = []
        if offer.needs_price:
            rates, job, _ = engine.price(record, offer, now)
            out.append(on.Price(offer.request, [*rates], int(job.tokens.cached), job=job))
        record.state = RESERVED
        self.income[r] = w.terms[0].judge_fee_micro if offer.is_vote else self.requests.price(r)
        protocol.take_work(w, SELF, r)
        if record.kind == USER:
            self.requests.refunds.charge_shape(offer.request, engine.index, node, record.tier, shape_of(record))
        if node.admission:
            admission.assess(w, SELF, record)
        count_queued(node, record, 1)
        return [*out, on.Accept(offer.request)]

    def _would_violate_own_slo(self, r: int, offer: on.OfferReceived, now: float) -> bool:
        """Protect the own users where `quotes.admits_peer` cannot: without a reserve, or against a peer that lacks the model."""
        limits, engine, record = self.autoscaler.limits, self.placement.engine_of(r), self.world.request[r]
        if not limits.protects_users or offer.is_vote or (engine.node.target and not offer.is_only_here):
            return False
        sellers = [] if offer.is_only_here or record.origin == NONE else self.autoscaler.sellers(now)
        others = [row for row in sellers if row is not self.world.row[record.origin]]
        answered = (tier for tier in range(TIERS) if self.node.tier_answers[tier])
        tiers = [*limits.own_tiers, *answered]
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

    def receive_work(self, event: on.WorkReceived, now: float) -> list[on.Command]:
        r = self.requests.slots.get(event.request)
        if r is None or self.world.request[r].state != RESERVED:
            return [on.Ignored("work_without_offer")]
        engine = self.placement.engine_of(r)
        record = self.world.request[r]
        count_queued(engine.node, record, -1)
        record.extra_sequences = event.sequences - 1
        record.extra_samples = event.samples - 1
        engine.next_wake_s = 0.0
        if event.is_only_here or not self.own_engines.is_provider:  # a provider's policy decides what to run for other sales
            fleet = self.autoscaler.record_arrival([engine], record)
            if fleet:
                self.requests.refunds.charge_fleet(event.request, fleet, record.tier, shape_of(record))
        self.own_engines.note_model(is_named=event.names_model)
        if event.is_only_here and self.own_engines.is_provider:  # its origin publishes only the demand for its own models
            provider.record_arrival(engine.node, record.prompt_tokens, record.forecast_tokens, record.tier)
            self.requests.refunds.charge_origin(event.request, engine.index, engine.node, record.tier, shape_of(record))
        protocol.enqueue(engine.world, SELF, r, now, 1)
        return self.placement.settle(now) if engine.readiness(now) else []
