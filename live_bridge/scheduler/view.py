"""What the rest of a node may ask about the scheduler's tables. Only events change the state."""

from collections.abc import Callable, Mapping, Sequence
from copy import deepcopy
from types import MappingProxyType
from typing import Any, NamedTuple

import numpy as np

from live_bridge.observability.capacity import capacity_report
from live_bridge.scheduler.engines import OwnEngine
from live_bridge.scheduler.state_machine import Scheduler
from live_bridge.scheduler.tables import SELF
from wwwserve.market import payment, protocol, standby
from wwwserve.market.action import MASK_SIZE, TIERS
from wwwserve.market.autoscaler.cheapest_set import CANDIDATE
from wwwserve.market.engine_model import decode_s, prefill_s
from wwwserve.market.jit import allocate_records
from wwwserve.market.membership import ANY_MODEL, MEMBER, Member
from wwwserve.market.observation import OBSERVATION_SIZE
from wwwserve.market.provider import REFERENCE_BATCH, RELEASED, SERVING, has_place, local_queue_delay
from wwwserve.market.quote_function import QuoteFunction


class Balance(NamedTuple):
    free_micro: int
    stake_micro: int
    unbonding_micro: int
    escrow_micro: int

    @property
    def total_micro(self) -> int:
        return sum(self)


class SchedulerView:
    """A `member` is an index into the table of peers, and this node by default."""

    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler

    def balance(self, member: int = SELF) -> Balance:
        account = self._scheduler.world.account[member]
        return Balance(account.credit_micro, account.stake_micro, account.unbonding_micro, account.escrow_micro)

    def credit_after_purchases_micro(self) -> int:
        """Return the credit that is free after the running purchases: in the open market, most of an escrow comes back."""
        balance = self.balance()
        return balance.free_micro + (balance.escrow_micro if self._scheduler.world.terms[0].payment_rule else 0)

    def balance_of(self, peer: str) -> tuple[int, int, int, int]:
        return self._scheduler.peers.balances(peer)

    def usual_price_micro(self) -> int:
        """Return the credit that a purchase of a usual request needs, in the most expensive tier."""
        node, terms = self._scheduler.node, self._scheduler.world.terms[0]
        return max(payment.reserve_micro(terms, int(node.mean_prompt), int(node.mean_forecast), tier) for tier in range(TIERS))

    def usual_rates(self, model: str) -> tuple[payment.Rates, int, int]:
        engines = self._scheduler.engines
        return next((one for one in engines if model in one.models), engines[0]).usual_rates(max(self._scheduler.config.slo_s))

    def miss_price(self) -> float:
        """Return the credits that count as much as one missed deadline."""
        return float(payment.miss_price(self._scheduler.world.terms[0]))

    def markup(self) -> float:
        return float(self._scheduler.node.markup)

    # -- peers

    def members(self) -> Mapping[str, int]:
        """Return the known members by id."""
        return MappingProxyType(self._scheduler.peers.index)

    def member_ids(self) -> list[str]:
        return [*self._scheduler.peers.ids]

    def is_member(self, peer: str) -> bool:
        return self._scheduler.peers.is_member(peer)

    def peers_with_status(self, status: int) -> list[str]:
        return self._scheduler.peers.with_status(status)

    def peers_alive(self) -> int:
        """Count the peers that are alive, serve the node's model, and have not released their engine."""
        return self._scheduler.peers_alive

    def split_news(self, rows: Sequence[list[Any]]) -> tuple[list[list[Any]], str]:
        return self._scheduler.peers.split_news(rows)

    def gossip_row(self, member: int = SELF) -> Member:
        row: Member = self._scheduler.world.row[member]
        return deepcopy(row)

    def shares_rent_with(self, peer: str) -> bool:
        """Whether the standby charge applies between this node and a peer."""
        world, node, index = self._scheduler.world, self._scheduler.node, self._scheduler.peers.index.get(peer)
        return index is not None and standby.applies(world.terms[0], node) and standby.takes_part(node, world.row[index])

    def has_standby_charge(self) -> bool:
        return bool(standby.applies(self._scheduler.world.terms[0], self._scheduler.node))

    def needed_rent(self) -> float:
        """Return the rent of the cheapest own engines that serve and cover the reserve, in misses per s."""
        engines = self._scheduler.engines
        rows = [one.row for one in engines if one.node.power == SERVING and not one.load.is_down]
        if len(engines) == 1 or not rows:
            return float(self._scheduler.world.row[SELF].rent)
        return float(standby.cheapest_rent(self._scheduler.node, rows, allocate_records(CANDIDATE, len(rows)), range(len(rows))))

    def row_of_outsiders(self) -> Member:
        """Return a row that stands for the buyers of this node's model that lack it. They add demand, and owe no standby charge."""
        row: Member = allocate_records(MEMBER, 1)[0]
        row.named_model = self._scheduler.node.model
        return row

    def accrue_standby(self, rows: Sequence[Member], accounts: Sequence[standby.Account], span_s: float) -> None:
        """Advance the caller's accounts, which are indexed like its rows. Its own comes first."""
        scratch, terms = allocate_records(CANDIDATE, len(rows)), self._scheduler.world.terms[0]
        standby.accrue(self._scheduler.node, terms, rows, accounts, scratch, range(len(rows)), SELF, span_s)

    # -- requests

    def own_requests(self) -> int:
        return self._scheduler.own_requests()

    def waiting(self) -> int:
        return self._scheduler.waiting()

    def set_backs(self) -> int:
        return self._scheduler.set_backs()

    def duels_open(self) -> int:
        return self._scheduler.duels_open()

    def decoded(self, request: str) -> int:
        """Return the tokens that the engine's measured pace has given a running request; 0 without admission control."""
        slot = self._scheduler.slots.get(request)
        return 0 if slot is None else int(self._scheduler.world.request[slot].decoded)

    def fastest_step_s(self, engine: int, peer: str = "") -> float:
        """Return the time per token of an own engine when it is idle, or of a peer's, scaled by the pace that it publishes."""
        profile = self._scheduler.engines[engine].load.profile
        index = self._scheduler.peers.index.get(peer)
        usual_s = decode_s(profile, *REFERENCE_BATCH)
        pace_s = usual_s if index is None else self._scheduler.world.row[index].pace_s or usual_s
        return float(decode_s(profile, 1, 0) * pace_s / usual_s)

    def expected_pace(self, request: str, sequences: int) -> tuple[float, float]:
        """Return the seconds until the first token of accepted work, and then for each token, at its engine's present load."""
        slot = self._scheduler.slots[request]
        engine, record = self._scheduler.placement.engine_of(slot), self._scheduler.world.request[slot]
        load, profile = engine.load.record, engine.load.profile
        first_s = local_queue_delay(engine.node, load, profile, record.tier) + prefill_s(profile, 0.0, record.prompt_tokens)
        kv_tokens = load.kv_tokens + record.prompt_tokens + record.forecast_tokens / 2
        return float(first_s), float(decode_s(profile, load.running + sequences, kv_tokens))

    def present_pace(self, engine: int, prompt_tokens: int) -> tuple[float, float]:
        """The same for a request that runs."""
        load = self._scheduler.engines[engine].load
        step_s = decode_s(load.profile, max(load.record.running, 1), load.record.kv_tokens)
        return float(prefill_s(load.profile, 0.0, prompt_tokens)), float(step_s)

    def is_at_risk(self, request: str) -> bool:
        return self._scheduler.market_router.is_at_risk(self._scheduler.slots[request])

    def keeps_at_home(self, engines: Sequence[int]) -> bool:
        """Whether a healthy one of a request's engines has the forward level `never`. Released ones count only if none runs."""
        healthy = [one for one in self._scheduler.own_engines.able(engines) if not (one.load.is_down or one.node.overdue)]
        running = [one for one in healthy if one.node.power != RELEASED]
        is_fixed = self._scheduler.autoscaler.limits.never_forwards
        return any(is_fixed or (one.never_forwards and not one.node.paper_rules) for one in running or healthy)

    def is_too_slow(self, tier: int, prompt_tokens: int, forecast_tokens: int, remaining_s: float) -> bool:
        return self._scheduler.is_too_slow(tier, prompt_tokens, forecast_tokens, remaining_s)

    def max_context_tokens(self) -> int:
        return int(self._scheduler.world.net[0].max_prompt)

    def open_requests(self) -> int:
        """Count the requests of local users and peers, with duplicates and votes."""
        return len(self._scheduler.slots)

    def is_open(self, request: str) -> bool:
        return request in self._scheduler.slots

    def cached_tokens(self, request: str, session: int, shared_tokens: int) -> int:
        """Estimate how many of a session's shared tokens the engine of an open request has cached."""
        engine = self._scheduler.placement.engine_of(self._scheduler.slots[request])
        return engine.load.cached_tokens(session, shared_tokens)

    # -- engines and policy; no `indices` means all engines

    def engine(self, index: int) -> OwnEngine:
        """Return an engine's live record, for the parts that follow that engine. They must not change it."""
        return self._scheduler.engines[index]

    def engines(self) -> Sequence[OwnEngine]:
        return tuple(self._scheduler.engines)

    def has_one_fixed_engine(self) -> bool:
        return self._scheduler.own_engines.is_plain

    def is_provider(self) -> bool:
        return self._scheduler.own_engines.is_provider

    def is_model_named(self) -> bool:
        return bool(self._scheduler.node.model != ANY_MODEL)

    def is_down(self, indices: Sequence[int] = ()) -> bool:
        """Whether none of them can execute a request, now or after a start."""
        return all(one.load.is_down for one in self._scheduler.own_engines.able(indices))

    def has_replica(self, engine: OwnEngine) -> bool:
        """Whether another own engine can execute an engine's requests, now or after a start."""
        return any(not one.load.is_down for one in self._scheduler.own_engines.siblings(engine))

    def is_paused(self, indices: Sequence[int]) -> bool:
        return all(one.is_paused for one in self._scheduler.own_engines.able(indices))

    def may_start(self, indices: Sequence[int]) -> bool:
        """Whether a request may have to wait for one of them to start."""
        able = [] if self.has_one_fixed_engine() else self._scheduler.own_engines.able(indices)
        return any(one.gpu or (one.node.power >= RELEASED and not one.is_paused) for one in able)

    def needs_start(self, indices: Sequence[int]) -> bool:
        able = self._scheduler.own_engines.able(indices)
        return not self.has_one_fixed_engine() and all(one.node.power == RELEASED or one.load.is_down for one in able)

    def is_nearly_idle(self, indices: Sequence[int]) -> bool:
        """Whether one of them serves, and at least half of its places are free."""
        able = self._scheduler.own_engines.able(indices)
        return any(one.node.power == SERVING and has_place(one.node, one.load.record, 0.5) for one in able if not one.load.is_down)

    def readiness(self, indices: Sequence[int], now: Callable[[], float]) -> dict[int, int]:
        return {one.index: one.readiness(now()) for one in self._scheduler.own_engines.able(indices)}

    def controls_admission(self) -> bool:
        return bool(self._scheduler.node.admission)

    def uses_paper_rules(self) -> bool:
        return bool(self._scheduler.node.paper_rules)

    def seen(self) -> tuple[np.ndarray, np.ndarray]:
        """Return the observations and masks that the policy last got."""
        return self._scheduler.seen

    def observation(self, now: float) -> list[float]:
        """Return the first engine's observation. Unlike `Scheduler.observe`, this does not survey the market first."""
        values = [0.0] * OBSERVATION_SIZE
        protocol.observe(self._scheduler.world, SELF, now, values, [0] * MASK_SIZE)
        return values

    def quote(self) -> QuoteFunction:
        quoter = self._scheduler.world.quoter[SELF]
        return QuoteFunction(tuple(quoter.weights), quoter.function or None)

    def forces_formula(self, peer: str) -> bool:
        """Whether this node has a quote by tier, and the peer had none when it last quoted."""
        return self.is_news_of_quote(peer, is_learned=True)

    def has_learned_quote(self) -> bool:
        return bool(self._scheduler.world.quoter[SELF].is_learned)

    def checks_prices(self) -> bool:
        scheduler = self._scheduler
        return bool(scheduler.autoscaler.own_limits.checks_prices and scheduler.config.terms.payment)

    def wants_learned_quote(self, request: str) -> bool:
        slot = self._scheduler.slots.get(request)
        return slot is not None and self.has_learned_quote() and not self._scheduler.world.request[slot].wants_formula

    def is_news_of_quote(self, peer: str, *, is_learned: bool) -> bool:
        """Whether it matters, and differs from what is known, that a peer has or lacks a learned quote."""
        index = self._scheduler.peers.index.get(peer)
        if index is None or not self.has_learned_quote():
            return False
        return bool(self._scheduler.world.reputation[index].uses_formula) == is_learned

    def is_dry_run(self) -> bool:
        return self._scheduler.autoscaler.limits.is_dry_run

    def target_attainment(self) -> float:
        return self._scheduler.autoscaler.limits.target_attainment

    def handed_over(self) -> list[int]:
        """Return the engines for which the default provider decides."""
        return [engine.index for engine in self._scheduler.engines if engine.node.handed_over]

    def awaits_demand(self) -> bool:
        return self._scheduler.autoscaler.awaits_demand

    def may_release_an_engine(self, now: float) -> bool:
        return any(not one.node.withdrawn and self._scheduler.autoscaler.may_release(one, now) for one in self._scheduler.engines)

    def why_running(self, engine: OwnEngine, now: float) -> str | None:
        return self._scheduler.autoscaler.why_running(engine, now)

    def models_below_target(self) -> list[str]:
        """Return the models that miss the target attainment although all their engines serve."""
        enforced = [fleet for fleet in self._scheduler.autoscaler.fleets if fleet.limits.target_attainment]
        failing = [index for fleet in enforced if fleet.demand.is_unreachable for index in fleet.members]
        return list(dict.fromkeys(model for index in failing for model in self._scheduler.engines[index].models))

    def capacity(self, engines: Sequence[OwnEngine], fallback: str | None) -> list[dict[str, Any]]:
        return capacity_report(engines, self._scheduler.autoscaler.fleets, fallback)
