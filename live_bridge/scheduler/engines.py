"""The engines of a node as providers: each has its own queue, load, profile and levels, and quotes for every request.

An engine is provider 0 of a world of its own, which shares the tables of requests, peers and accounts with the other engines. Its
policy sees these as peers, while real peers see one member.
"""

import math
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from copy import copy
from typing import Any

from live_bridge.scheduler.events import EngineProgress, OfferReceived, QuoteRequested
from live_bridge.scheduler.standing import counts_on_no_peer
from live_bridge.scheduler.tables import OWN_MODEL, SELF, EngineLoadEstimate
from wwwserve.market import admission, capacity, membership, pacing, payment, pricing, protocol, provider, quotes, saturation
from wwwserve.market.action import TIER_NAMES, TIERS
from wwwserve.market.autoscaler import make_or_buy, placement, reasons
from wwwserve.market.autoscaler.cheapest_set import CANDIDATE
from wwwserve.market.engine_model import BLOCK_TOKENS, decode_s
from wwwserve.market.jit import allocate_records
from wwwserve.market.profile import EngineProfile
from wwwserve.market.profile import to_record as profile_record
from wwwserve.market.provider import PROVIDER
from wwwserve.market.queues import NONE, REQUEST_STATE, RNG_STREAMS
from wwwserve.market.quote_weights import WEIGHT_NAMES
from wwwserve.market.tables import World
from wwwserve.reserve_model import FALLBACK, FORMULA, LEARNED

_NO_DEMAND_TPS = 0.01
_MAX_SESSIONS = 10_000
_MAX_PROVEN_LOAD = 3.0
"""A queue also holds the excess of earlier minutes."""
_USUAL_TOKENS = 500
"""Length of prompt and answer for posted prices, until the engine has seen a request."""
_BATCH_SLOWDOWN = 2.0
"""Over its time on an idle engine: the least that the price of a request without a deadline allows it."""
TIE_BREAK = 1e-6
"""Relative difference in cost by which equal engines have an order."""

POLICY, LEARNED_RESERVE, FORMULA_RESERVE = "policy", "learned reserve", "formula"
"""What decides starts and releases, beside the fixed limits."""
STANDBY = "default provider"
"""What stands for POLICY after a handover."""


class OwnEngine:
    """One engine of the node. Times are market seconds."""

    def __init__(self, index: int, world: World, load: EngineLoadEstimate) -> None:
        self.index, self.world, self.load, self.node = index, world, load, world.node[SELF]
        self.row = allocate_records(membership.MEMBER, 1)[0]  # what the other engines know of it
        self.context_tokens = BLOCK_TOKENS * load.profile.kv_blocks
        self.models: list[str] = []  # empty = unknown
        self.idle_s = 0.0  # this and the next five as in EngineConfigured
        self.gpu = ""
        self.max_turn_s = 0.0
        self.keeps_minimum = True
        self.market_cost_per_s = 0.0
        self.is_replica = False
        self.cost_per_s = 0.0  # as configured; under a target, that of `node` follows the worth of a miss
        self.next_wake_s = 0.0  # see Autoscaler.wake
        self.used_s = 0.0  # when it last had a request
        self.answers = True
        self.is_paused = False  # by its owner, or removed from the settings
        self.down_since_s = 0.0
        self.turn = 0.0  # own requests that counted as its users', over its capacity
        self.queue_inside = 0  # requests in a lasting queue inside the engine
        self.unknown_until_s = 0.0  # see DemandUnknown
        self.never_forwards = False  # by the policy's choice, not by that of the warm-up
        self.has_standby_levels = False  # the default provider took the latest decision
        self.is_switched_by_standby = False  # it took the latest one that started or released the engine

    @property
    def peers_of_model(self) -> list[membership.Member]:
        """The rows of living peers with this engine's model."""
        alive = (row for row in self.world.row[1:] if row.status == membership.ALIVE)
        return [row for row in alive if membership.serves(row.model, self.node.model)]

    @property
    def proven_load(self) -> float:
        """The engines like this one that its requests need, as a lasting queue shows; 0 without one."""
        if not self.queue_inside or not self.load.running or self.load.is_down:
            return 0.0
        return min(1.0 + float(self.queue_inside + self.node.queued) / max(int(self.load.record.running), 1), _MAX_PROVEN_LOAD)

    def complete_row(self, row: membership.Member) -> None:
        """State its rent in the network's unit, and raise the demand to the proven load, so that the market's reserve grows."""
        row.rent = self.market_cost_per_s
        if load := self.proven_load:
            for tier, running in enumerate(self.node.tier_running):
                proven_tps = load * self.node.goodput_tps[tier] * running / len(self.load.running)
                row.demand_tps[tier] = max(row.demand_tps[tier], proven_tps)

    @property
    def has_work(self) -> bool:
        """Whether requests run here or wait in its queue. An offer that a peer has not paid for is no work."""
        return bool(self.load.running) or self.node.queue_head != NONE

    @property
    def avoids_purchases(self) -> bool:
        """Whether it serves, and the make-or-buy limit already keeps its requests at home."""
        return bool(self.node.overpays and self.node.power == provider.SERVING)

    @property
    def _reason(self) -> int:
        is_forced = self.node.withdrawn and self.node.power == provider.STARTING
        return reasons.WAITING if is_forced else int(self.node.reason)

    @property
    def reserve_rule(self) -> str:
        """What sizes the market's reserve now. A formula that asks for less than the demand is only a fallback."""
        if self.node.is_learned:
            return LEARNED
        return FALLBACK if 0.0 < self.node.headroom < 1.0 else FORMULA

    def decider(self) -> str:
        """Name what has just started or released it. A reserve releases nothing itself: it allows the policy to."""
        node, reason = self.node, self._reason
        rule = LEARNED_RESERVE if node.is_learned else self.reserve_rule
        if node.is_learned and node.min_headroom:
            rule += " with capacity.headroom"
        chooser = STANDBY if self.is_switched_by_standby else POLICY
        if reason == reasons.POLICY_RELEASE and node.target:
            return f"{chooser}, allowed by the {rule}"
        if reason in (reasons.POLICY_START, reasons.POLICY_RELEASE):
            return chooser
        if reason == reasons.RESERVE:
            return "fixed limit: it counts on no peer" if counts_on_no_peer(node) else rule
        return "operator" if reason in (reasons.UNCHANGED, reasons.RESUMED) else f"fixed limit: {self.explain()}"

    @property
    def follows_standby(self) -> bool:
        """Whether the levels in force are those of the default provider."""
        return self.has_standby_levels and not self.node.paper_rules

    def explain(self) -> str:
        """Tell the operator why it was last started or released."""
        text = reasons.TEXTS[self._reason]
        if self.is_switched_by_standby and self._reason in (reasons.POLICY_START, reasons.POLICY_RELEASE):
            text = text.replace(POLICY, STANDBY)
        return "paused" if self.is_paused else text.format(gpu=self.gpu, idle_s=self.idle_s)

    def write_flags(self) -> None:
        """Tell the autoscaler's rules about its settings and health."""
        self.node.paused = int(self.is_paused)
        self.node.unverified = int(not (self.answers and self.models))
        self.node.on_demand = int(bool(self.idle_s or self.gpu))
        self.node.skips_minimum = int(not self.keeps_minimum)

    def set_availability(self, now: float, *, answers: bool, is_paused: bool) -> None:
        """An engine that is down or paused counts as none: it starts no request, and its forecasts never end."""
        self.answers, self.is_paused = answers, is_paused
        is_down = is_paused or not answers
        self.world.profile[SELF] = copy(self.load.profile) if is_down else self.load.profile
        if is_down:
            self.down_since_s = now
            protocol.remove_engine(self.world.profile[SELF])
        self.node.down = int(is_down)
        self.load.set_down(is_down)
        self.write_flags()

    def tick(self, span_s: float, generated: dict[int, int], now: float) -> None:
        """Advance the estimates; `generated` has the tokens of streams by request slot."""
        self.load.progress(span_s, generated)
        provider.tick(self.node, span_s)
        admission.relax_busy_limit(self.node)
        if self.node.admission:
            pacing.record_unread(self.node, self.load.unread(generated), now)

    def record_progress(
        self, event: EngineProgress, last_read: int, overtaken: set[int], answer_tokens: Sequence[float], now: float
    ) -> None:
        """`last_read` and `overtaken` are the slots of those requests, and `answer_tokens` the mean length of answers by tier."""
        slots = sorted(self.load.running, key=lambda slot: slot in overtaken)
        running = [self.world.request[slot] for slot in slots]
        read = slots.index(last_read) + 1 if last_read in slots else 0
        saturation.record_progress(self.node, running, read, event.tokens, event.stream_tiers, answer_tokens, now)

    def discount_hits(self, record: Any) -> None:
        """Take unforeseen cache hits out of the prefills that an answer has met, before it corrects the profile."""
        node = self.node
        foreseen = node.shape_shared[record.tier] / max(node.shape_prompt[record.tier], 1.0)
        if node.hit_share > foreseen:
            record.prefilled += (node.prefilled - record.prefilled) * (node.hit_share - foreseen) / (1.0 - foreseen)

    def readiness(self, now: float) -> int:
        """Return 0 for an engine that serves, and more the worse a place it is for a request."""
        return placement.readiness(self.node, now)

    def show_tiers_in_use(self, slo_s: Sequence[float]) -> None:
        """Let the policy see the objectives of tiers with recent demand, as in training: an unused strict one keeps engines on."""
        node = self.node
        used = [limit_s if demand > _NO_DEMAND_TPS else 0.0 for limit_s, demand in zip(slo_s, node.slow_demand, strict=True)]
        node.tier_slo_s[:] = used if any(used) else [limit_s if limit_s == max(slo_s) else 0.0 for limit_s in slo_s]
        node.slo_s = min(filter(None, node.tier_slo_s))

    def unattainable_objectives(self, ttft_s: Sequence[float], tpot_s: Sequence[float]) -> Iterator[tuple[str, float, float]]:
        """Yield the key and value of each objective that it misses when idle, and the time that it needs, once it has answered."""
        node, profile = self.node, self.load.profile
        for tier, name in enumerate(TIER_NAMES if node.paced_answers else ()):
            step_s = pacing.idle_step_s(node, profile, node.shape_prompt[tier])
            first_s = step_s + pacing.stall_s(node, profile, node.shape_prompt[tier], node.shape_shared[tier])
            for key, objective_s, least_s in (("ttft_s", ttft_s[tier], first_s), ("tpot_s", tpot_s[tier], step_s)):
                if 0.0 < objective_s <= least_s:
                    yield f"{key}.{name}", objective_s, least_s

    def quote(self, record: Any, now: float) -> tuple[float, float]:
        """A replica that the node cannot release bids without the markup of `commit`, which would make its siblings queue."""
        commit = self.node.commit
        if self.is_replica and not self.node.releasable:
            self.node.commit = 1.0
        try:
            return placement.bid(self.world, SELF, record, bool(self.load.running), now)
        finally:
            self.node.commit = commit

    def protected_output(self, tier: int, slo_s: float, sellers: Sequence[membership.Member], *, is_expected: bool) -> float:
        """Return the answer length of a tier's local users, present or expected, if no seller would serve them; otherwise 0."""
        output: float = self.node.shape_output[tier] or (self.node.tier_output[tier] if is_expected else 0.0)
        is_attainable = output * decode_s(self.load.profile, 1, 1) < capacity.BUDGET * slo_s
        has_users = (is_expected and is_attainable) or self.node.tier_rate[tier] > pricing.IDLE_RATE
        return output if has_users and not any(row.hosts[tier] for row in sellers) else 0.0

    @contextmanager
    def at_market_cost(self) -> Iterator[None]:
        """Let prices follow the engine's cost in credits. That of a fleet's engine is in other units, which peers' are not."""
        node = self.node
        former = node.cost_per_s, node.cost_advantage
        if node.cost_per_s != self.market_cost_per_s:
            node.cost_per_s = self.market_cost_per_s
            node.cost_advantage = 1.0
        try:
            yield
        finally:
            node.cost_per_s, node.cost_advantage = former

    def record_answer(self, record: Any, tokens: int, bill_micro: int) -> None:
        """Tell the make-or-buy limit of an answer to a local user."""
        if self.node.make_or_buy:
            with self.at_market_cost():
                make_or_buy.record_answer(self.node, self.world.terms[0], self.load.profile, record, tokens, bill_micro)

    def record_sale(self, bill_micro: int) -> None:
        self.node.income_micro += bill_micro
        with self.at_market_cost():
            make_or_buy.record_sale(self.node, self.world.terms[0], bill_micro)

    def price(self, record: Any, offer: OfferReceived | QuoteRequested, now: float) -> tuple[payment.Rates, payment.Job, float]:
        """Return the rates for a peer's request, one sequence's costs, and the part of its quote (misses) that they charge for.

        Each of its sequences is priced like a request of its own.
        """
        world, terms = self.world, self.world.terms[0]
        record = copy(record)
        record.prompt_tokens = math.ceil(record.prompt_tokens * offer.samples / offer.sequences)
        record.forecast_tokens = math.ceil(record.forecast_tokens / offer.sequences)
        with self.at_market_cost():
            features = quotes.features_of(world, SELF, record, now)
            ask, surcharge = quotes.ask_for(world, SELF, record, features)
            if not offer.has_deadline:  # the time of its tier would cost a long answer as if it had the engine to itself
                alone_s = provider.forecast_alone(self.load.profile, record.prompt_tokens, record.forecast_tokens)
                record.deadline_s = max(record.deadline_s, record.arrival_s + _BATCH_SLOWDOWN * alone_s)
            job = payment.job_of(terms, self.node, self.load.profile, record, features.cached_tokens)
            rates = self._rates(job, ask)
        congestion = ask / payment.miss_price(terms) - surcharge
        of_others = (offer.sequences - 1) * congestion
        of_others = max(min(of_others, 1.0 - rates.fixed / payment.miss_price(terms)), 0.0)
        return rates._replace(fixed=rates.fixed + of_others * payment.miss_price(terms)), job, congestion + of_others

    def usual_rates(self, slo_s: float) -> tuple[payment.Rates, int, int]:
        """Return the rates for a request like the recent ones of the least urgent tier, with its prompt and output tokens."""
        node, record = self.node, allocate_records(REQUEST_STATE, 1)[0]
        record.tier = max((tier for tier in range(TIERS) if node.shape_count[tier]), default=TIERS - 1)
        record.prompt_tokens = int(node.shape_prompt[record.tier]) or _USUAL_TOKENS
        record.forecast_tokens = int(node.shape_output[record.tier]) or _USUAL_TOKENS
        record.deadline_s = node.tier_slo_s[record.tier] or slo_s
        with self.at_market_cost():
            job = payment.job_of(self.world.terms[0], node, self.load.profile, record, 0.0)
            return self._rates(job, 0.0), record.prompt_tokens, record.forecast_tokens

    def _rates(self, job: payment.Job, ask: float) -> payment.Rates:
        """The cap on an ask limits the bill, but not the rates: a buyer could lower them by overstating its forecast."""
        terms, seller = self.world.terms[0], self.world.quoter[SELF]
        uncapped = max(ask, payment.price_of(terms, self.node, seller, job, 0.0, 0.0))
        return payment.rates_of(terms, self.node, seller, job, uncapped, 0.0)

    def queued(self) -> Iterator[int]:
        """Yield the waiting requests from the head of the queue; the caller may remove the latest."""
        r = self.node.queue_head
        while r != NONE:
            following = self.world.request[r].next
            yield r
            r = following


class OwnEngines:
    """The engines of a node by index. The record of the first also counts the node's business with peers."""

    def __init__(self, world: World, load: EngineLoadEstimate) -> None:
        self.all = [OwnEngine(0, world, load)]
        self.is_provider = False  # as in LimitsConfigured
        self.is_plain = True  # there is one engine, which is never released: its world is the node's
        self.siblings_alive = 0  # other engines among the first one's `peers_alive`
        self.uses_formula = False  # among its own engines, in place of a learned quote
        self._sessions: dict[int, int] = {}  # the engine that has cached a conversation, the most recent last

    @property
    def is_single(self) -> bool:
        """Whether the node's world is that of its only engine, which peers then see as in the simulator."""
        return self.is_plain or (self.is_provider and len(self.all) == 1)

    def add(self, index: int, profile: EngineProfile) -> None:
        """Add an engine after the last, or in the place of one that was removed."""
        first = self.all[0]
        world = _with_tables(first.world, node=allocate_records(PROVIDER, 1), profile=profile_record(profile), engine=[])
        engine = OwnEngine(index, world, EngineLoadEstimate(world))
        node = engine.node
        provider.reset_provider(node, first.node.slo_s)
        node.tier_slo_s[:], node.first_stream, node.lot = first.node.tier_slo_s, index * RNG_STREAMS, 1.0 + index * TIE_BREAK
        node.tier_tpot_s[:] = first.node.tier_tpot_s
        node.paper_rules, node.online = 1, first.node.online
        provider.estimate_capacity(node, world.profile[SELF])
        protocol.before_tick(world, SELF, 0.0, 0.0)
        world.candidate.extend(allocate_records(CANDIDATE, int(index == len(self.all))))
        self.all[index : index + 1] = [engine]
        self.is_plain = False
        for other in self.all:
            other.turn = 0.0

    def note_model(self, *, is_named: bool) -> None:
        """Once requests name a provider's model, only the peers that serve it count as its market."""
        if is_named and self.is_provider:
            for engine in self.all:
                engine.node.model = engine.node.named_model = OWN_MODEL

    def able(self, indices: Sequence[int]) -> Sequence[OwnEngine]:
        """Return the engines that an event names; none means all."""
        return [self.all[index] for index in indices] if indices else self.all

    def choose(
        self, record: Any, able: Sequence[OwnEngine], now: float, *, for_peer: bool = False, bids: dict[int, float] | None = None
    ) -> OwnEngine:
        """Return the engine with the lowest quote among the readiest ones. A peer's work goes to those that host its tier.

        bids   receives the quotes by engine, if any were compared
        """
        ranks = [(placement.readiness(engine.node, now), for_peer and not engine.node.hosts[record.tier]) for engine in able]
        best = min(ranks)
        ready = [engine for engine, rank in zip(able, ranks, strict=True) if rank == best]
        chosen = ready[0]
        if len(ready) > 1 and best[0] < placement.IS_DOWN:
            with self._own_quote():
                costs = [self._bid(record, engine, now) for engine in ready]
            chosen = ready[costs.index(min(costs))]
            if bids is not None:
                for engine, (cost, _) in zip(ready, costs, strict=True):
                    bids[engine.index] = cost
        self._mark_warm(record, chosen)
        return chosen

    @contextmanager
    def _own_quote(self) -> Iterator[None]:
        """Put the quote in force that compares the node's own engines."""
        quoter = self.all[0].world.quoter[SELF]
        former = quoter.weights, quoter.is_learned
        if self.uses_formula:
            quoter.weights = [0.0] * len(WEIGHT_NAMES)
            quoter.is_learned = 0
        try:
            yield
        finally:
            quoter.weights, quoter.is_learned = former

    def _bid(self, record: Any, engine: OwnEngine, now: float) -> tuple[float, float]:
        engine.load.list_running()
        self._mark_warm(record, engine)
        return engine.quote(record, now)

    def _mark_warm(self, record: Any, engine: OwnEngine) -> None:
        if record.shared_tokens and record.warm_host in (SELF, NONE) and len(self.all) > 1:
            record.warm_host = SELF if self._sessions.get(record.session) == engine.index else NONE

    def remember(self, session: int, engine: OwnEngine) -> None:
        """Record where a conversation is cached."""
        self._sessions.pop(session, None)
        self._sessions[session] = engine.index
        if len(self._sessions) > _MAX_SESSIONS:
            del self._sessions[next(iter(self._sessions))]

    @staticmethod
    def origin(able: Sequence[OwnEngine]) -> OwnEngine:
        """Return the engine whose demand a request counts as. Each gets its share, as providers have users in training."""
        engine = min(able, key=lambda one: (one.load.is_down, one.turn))
        engine.turn += 1.0 / engine.node.capacity_tps
        return engine

    def age(self, span_s: float) -> None:
        """Let the record of each engine fade."""
        least = min((engine.turn for engine in self.all if not engine.load.is_down), default=0.0)
        for engine in self.all:
            engine.node.experience *= math.exp(-span_s / placement.EXPERIENCE_S)
            engine.turn = min(max(engine.turn - least, 0.0), 1.0 / max(engine.node.capacity_tps, 1e-9))

    def siblings(self, engine: OwnEngine) -> list[OwnEngine]:
        """Return the other engines that share a model with one."""
        models = set(engine.models)
        return [one for one in self.all if one is not engine and not (models and one.models and models.isdisjoint(one.models))]

    def survey(self, now: float) -> list[World]:
        """Let each engine sum up its market; return the worlds in which the other engines are peers, to observe in."""
        if self.is_single:
            protocol.aggregate_peers(self.all[0].world, SELF, now)
            return [self.all[0].world]
        for engine in self.all:
            node, profile = engine.node, engine.world.profile[SELF]
            provider.estimate_capacity(node, profile)
            capacity.estimate(node, profile)
            provider.fill_heartbeat(engine.row, node, engine.load.record, profile, now, 0)
            capacity.publish(engine.row, node)
            engine.complete_row(engine.row)
            engine.row.status = membership.DEAD if engine.load.is_down else membership.ALIVE
        views = [self._view(engine) for engine in self.all]
        for view in views:
            protocol.aggregate_peers(view, SELF, now)
        self.siblings_alive = sum(not one.load.is_down and not one.node.withdrawn for one in self.siblings(self.all[0]))
        return views

    def _view(self, engine: OwnEngine) -> World:
        world, rows = engine.world, [one.row for one in (engine, *self.siblings(engine))]
        limits = copy(world.setting[0])
        limits.providers += len(rows) - 1
        return _with_tables(
            world, setting=[limits], row=rows + world.row[1:], account=world.account[:1] * len(rows) + world.account[1:]
        )

    def publish(self, *, is_dry_run: bool) -> None:
        """Sum up the latest survey in the row that peers get. Released engines add nothing but their share of the demand."""
        row = self.all[0].world.row[SELF]
        running = [one for one in self.all if not one.load.is_down and (is_dry_run or not one.node.withdrawn)]
        rows = [one.row for one in running]
        serving = [one.row for one in running if one.node.power != provider.STARTING] or rows  # peers would count a start at once
        row.capacity_tps, row.free_places = sum(one.capacity_tps for one in rows), sum(one.free_places for one in rows)
        row.withdrawn = int(not rows)
        if rows:
            row.token_cost = min(one.token_cost for one in rows)
            row.wait_s, row.pace_s = min(one.wait_s for one in rows), min(one.pace_s for one in rows)
            row.usage = sum(one.usage * one.capacity_tps for one in rows) / row.capacity_tps
        released = sorted((one.row for one in self.all if one.node.withdrawn), key=lambda one: one.rent)
        ranked = serving or released[:1]  # otherwise the engine that it would start
        row.standing = max((one.standing for one in ranked), default=membership.UNRANKED)
        row.rent = sum(one.rent for one in ranked if one.standing != membership.STAYS_ON) or sum(one.rent for one in ranked)
        row.needed_tps = max(one.row.needed_tps for one in self.all)
        row.miss_floor_tps = max(one.row.miss_floor_tps for one in self.all)
        for tier in range(TIERS):
            row.hosts[tier] = max((one.hosts[tier] for one in rows), default=0)
            row.goodput_tps[tier] = sum(one.goodput_tps[tier] for one in serving)
            row.demand_tps[tier] = sum(one.row.demand_tps[tier] for one in self.all)


def _with_tables(world: World, **tables: Any) -> World:
    return World(**{name: table for name, table in vars(world).items() if isinstance(table, list)} | tables)
