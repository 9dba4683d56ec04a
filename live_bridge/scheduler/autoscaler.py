"""Connects a node to `market/autoscaler/`: events become proposals, and wanted states become commands."""

import math
import statistics
from collections.abc import Container, Sequence
from dataclasses import asdict

from live_bridge.scheduler import events as on
from live_bridge.scheduler.engines import POLICY, STANDBY, OwnEngine
from live_bridge.scheduler.standing import explain_standing
from live_bridge.scheduler.tables import SELF
from wwwserve.limits import OwnerLimits
from wwwserve.market import capacity, payment, power, protocol
from wwwserve.market.action import ACCEPT, ALL_TIERS, COMMIT, FORWARD
from wwwserve.market.autoscaler import decide, demand, forecast, handover, make_or_buy, reasons, reserve, state
from wwwserve.market.autoscaler.reserve_state import OFF, Bills, ProviderLimits
from wwwserve.market.autoscaler.state import NO_LIMITS, FleetState
from wwwserve.market.jit import allocate_records, dtype_of
from wwwserve.market.membership import STAYS_ON, UNRANKED, Member
from wwwserve.market.provider import DRAINING, RELEASED, SERVING, STARTING
from wwwserve.market.queues import NONE, OFFERED, Request
from wwwserve.market.tables import clear_fields

FIRST_DEMAND_S = 10.0
"""Time from the market's first demand until a provider follows its policy, which has to see the demand first."""
FIRST_REQUEST_S = 1.0
"""Time that a started engine keeps a shared GPU for its first request, which may have waited for its list of models."""
_BILLS = dtype_of(Bills)
_IDLE_RATE = 1e-4
"""Requests per s below which an engine has had no recent users, as in merit_order.survey."""
_AFTER_START = "the minimum run after a start"


def _describe_hold(reason: int) -> str:
    """Name the limit that keeps an engine on after a proposal of this reason."""
    if reason in (reasons.LOW_ATTAINMENT, reasons.POLICY_FAILED, reasons.STARTED_ELSEWHERE):
        return f"the time for which engines stay on (capacity.all_on_s), because {reasons.TEXTS[reason]}"
    if reason == reasons.STORES_RESPONSES:
        return "the hour after it has stored a response"
    if reason == reasons.PURCHASE_BLOCKED:
        return reasons.TEXTS[reason]
    return f"{_AFTER_START} (reason: {reasons.TEXTS[reason]})" if reason >= reasons.WAITING else _AFTER_START


def _why_paused_runs(engine: OwnEngine, *, is_dry_run: bool) -> str | None:
    if not engine.node.releasable:
        return f"it is paused, but {reasons.TEXTS[reasons.UNRELEASABLE]}"
    if is_dry_run:
        return "it is paused, but a dry run stops no engine"
    return "it is paused, and finishes its running requests" if engine.load.running else None


def _until_configured() -> on.LimitsConfigured:
    return on.LimitsConfigured(
        **NO_LIMITS | {"min_running": 1},
        is_dry_run=False,
        target_attainment=0.0,
        floor_headroom=0.0,
        is_provider=False,
        protects_users=False,
        admission=0,
        own_tiers=(),
        never_forwards=False,
        own=asdict(OwnerLimits().resolved().own),
        handed_over=None,
    )


class Autoscaler:
    """Moves each engine's `power` towards its wanted state, except in a dry run. Times are market seconds."""

    def __init__(self, engines: list[OwnEngine]) -> None:
        self.recent_misses = 0  # see state.Outcomes
        self.fleets: list[FleetState] = []  # of the engines that share models and follow the policy; none without a target
        self.able: dict[int, Sequence[int]] = {}  # as in FleetState
        self._engines = engines
        self._begun_s = 0.0  # when a provider last awaited demand
        self._blocked_until_s = 0.0  # it cannot pay, or a limit of the owner keeps it from buying
        self._holds: dict[int, tuple[float, str]] = {}  # end and limit by engine; the rules themselves hold only what they start
        self.configure(_until_configured())

    def configure(self, limits: on.LimitsConfigured) -> None:
        self.limits = limits
        unpaid = {} if self._engines[0].world.terms[0].payment_rule else {"make_or_buy": OFF}
        self.own_limits = ProviderLimits(**limits.own | unpaid)
        self._handed_over_limits = ProviderLimits(**(limits.handed_over or limits.own) | unpaid)
        self.regroup()

    def _limits_of(self, is_handed_over: int) -> ProviderLimits:
        return self._handed_over_limits if is_handed_over else self.own_limits

    def regroup(self) -> None:
        """Follow a change of the limits or the engines. A fleet keeps the history of a former one with any of its engines."""
        engines = self._engines
        gpus = ["", *(engine.gpu for engine in engines)]
        for engine in engines:
            engine.node.gpu = gpus.index(engine.gpu)
            engine.node.admission = self.limits.admission
            engine.node.needs_evidence = int(bool(self.limits.admission))
            engine.node.ignores_outliers = 1
            engine.write_flags()
        models = dict.fromkeys(model for engine in engines for model in engine.models)
        self.all = FleetState(
            node=[engine.node for engine in engines],
            engine=[engine.load.record for engine in engines],
            profile=[engine.load.profile for engine in engines],
            request=engines[0].world.request,
            members=[engine.index for engine in engines],
            replicas=[*dict.fromkeys(tuple(one.index for one in engines if model in one.models) for model in models)],
            able=self.able,
            demand=allocate_records(state.DEMAND, 1)[0],
            limits=self.limits,
            is_provider=self.limits.is_provider,
        )
        for node in self.all.node:  # gossip does not tell the models of one node apart
            node.target = self.own_limits.target if len(self.all.replicas) <= 1 and not node.on_demand else 0.0
            node.checks_prices = self.own_limits.checks_prices
            handover.take_limits(node, self._limits_of(node.handed_over))
            if not node.make_or_buy:
                clear_fields(node, _BILLS)
            if not node.target:
                node.in_reserve = node.must_start = node.needs_notice = 0
                node.credit_shortage = node.needed_tps = node.miss_floor_tps = 0.0
        unused, self.fleets = self.fleets, []
        for members in self._groups() if self.limits.target_attainment else ():
            kept = next((one for one in unused if not members.isdisjoint(one.members)), None)
            unused = [one for one in unused if one is not kept]
            record = kept.demand if kept else allocate_records(state.DEMAND, 1)[0]
            self.fleets.append(self.all._replace(members=sorted(members), demand=record))
            mean = statistics.fmean(engines[index].cost_per_s for index in members)
            for index in members:
                engines[index].node.price = engines[index].cost_per_s / mean if mean else 1.0

    def _groups(self) -> list[set[int]]:
        """An engine that has not listed its models yet joins the others if they are one fleet."""
        followers = {engine.index for engine in self._engines if not engine.node.on_demand}
        groups: list[set[int]] = []
        for replicas in filter(None, map(followers.intersection, self.all.replicas)):
            joined = replicas.union(*(group for group in groups if group & replicas))
            groups = [*(group for group in groups if not group & replicas), joined]
        return [followers] if len(groups) == 1 else groups

    def fleet_of(self, engines: Sequence[OwnEngine]) -> FleetState | None:
        """Return the fleet of the first of some engines that has one."""
        for engine in engines if self.fleets else ():
            for fleet in self.fleets:
                if engine.index in fleet.members:
                    return fleet
        return None

    # -- proposals

    def propose(self, engine: OwnEngine, reason: int, now: float) -> None:
        former_s = engine.node.keep_until_s
        decide.decide(self.fleet_of([engine]) or self.all, engine.index, reason, now)
        if engine.node.keep_until_s > former_s:
            self._name_hold(engine, engine.node.keep_until_s, _describe_hold(reason))

    def start_after_policy_failure(self, now: float) -> None:
        decide.start_all(self.all, reasons.POLICY_FAILED, now)
        self._name_all_on(reasons.POLICY_FAILED, now)

    def _name_hold(self, engine: OwnEngine, until_s: float, limit: str) -> None:
        """Remember the limit of a hold that has just begun, unless a longer one is in force."""
        if engine.node.keep_until_s == until_s:
            self._holds[engine.index] = until_s, limit

    def _name_all_on(self, reason: int, now: float) -> None:
        for engine in self._engines:
            self._name_hold(engine, now + self.limits.all_on_s, _describe_hold(reason))

    def _keep_after_start(self, engine: OwnEngine, limit: str, now: float) -> None:
        former_s = engine.node.keep_until_s
        decide.keep_after_start(engine.node, self.limits, now)
        if engine.node.keep_until_s > former_s:
            self._name_hold(engine, engine.node.keep_until_s, limit)

    def _explain_hold(self, engine: OwnEngine, now: float) -> str:
        node = engine.node
        if now < node.keep_until_s <= engine.unknown_until_s:
            return "running answers, of its users or of a buyer's, may be longer than forecast, so the demand is uncertain"
        if now < node.keep_until_s:
            until_s, limit = self._holds.get(engine.index, (0.0, ""))
            if until_s != node.keep_until_s:
                limit = _describe_hold(node.reason)
            return f"a safety limit holds it for another {math.ceil(node.keep_until_s - now)} s: {limit}"
        if state.has_started(node, self.limits.max_starts_per_hour, now):
            return "it has used up its starts of this hour, so it could not start again (capacity.max_starts_per_hour)"
        return "it has just started"

    def may_release(self, engine: OwnEngine, now: float) -> bool:
        return decide.verdict(self.fleet_of([engine]) or self.all, engine.index, reasons.POLICY_RELEASE, now) < 0

    def why_running(self, engine: OwnEngine, now: float) -> str | None:
        """Tell the operator what keeps an engine on now, which may differ from what started it; None if nothing does."""
        node = engine.node
        if engine.is_paused:
            return _why_paused_runs(engine, is_dry_run=self.limits.is_dry_run)
        if node.withdrawn or node.down or node.power == RELEASED:
            return None
        if node.must_make and node.releasable and not node.on_demand:
            times = make_or_buy.expected_bills(node)
            return f"buying from peers would cost {times:.1f}x as much as running it (capacity.make_or_buy)"
        reason = decide.verdict(self.fleet_of([engine]) or self.all, engine.index, reasons.POLICY_RELEASE, now)
        if reason == reasons.HELD:
            return self._explain_hold(engine, now)
        if reason == reasons.RESERVE:
            return explain_standing(node, now)
        if reason > 0:
            return reasons.TEXTS[reason]
        if node.on_demand:
            return "it runs on demand"
        if self.awaits_demand:
            return "the market has had no demand yet"
        return f"the {STANDBY if engine.follows_standby else POLICY} has not released it"

    def apply(self, actions: Sequence[Sequence[int]], now: float) -> None:
        """Put a decision in force. Until it has seen demand, a provider runs its engines, as in the simulator."""
        if self.limits.never_forwards:  # the owner's choice overrides the reserve's mask
            actions = [(accept, 0, *others) for accept, _, *others in actions]
        for engine, action in zip(self._engines, actions, strict=False):
            engine.never_forwards = action[FORWARD] == 0
        if self.awaits_demand or (self.limits.is_provider and now < self._begun_s + FIRST_DEMAND_S):
            actions = [self._warm_up(engine, actions[min(engine.index, len(actions) - 1)]) for engine in self._engines]
        added = [power.START - 1] * (len(self._engines) - len(actions))  # since the policy was asked
        were_withdrawn = [engine.node.withdrawn for engine in self._engines]
        for fleet in self.fleets or [self.all]:
            decide.follow_policy(fleet, [action[COMMIT] for action in actions] + added, now)
        for engine, was_withdrawn in zip(self._engines, were_withdrawn, strict=True):
            engine.has_standby_levels = bool(engine.node.handed_over)
            if engine.node.withdrawn != was_withdrawn:
                engine.is_switched_by_standby = engine.has_standby_levels
        for engine, (accept, forward, commit, *price) in zip(self._engines, actions, strict=False):
            engine.node.paper_rules = 0
            protocol.apply_action(engine.world, SELF, accept, forward, decide.level_in_force(engine.node, commit), now, *price)

    def _warm_up(self, engine: OwnEngine, wanted: Sequence[int]) -> Sequence[int]:
        """The reserve's mask makes a young market trade. An engine outside the reserve trades as its policy wants."""
        if not self.own_limits.target:
            return power.WARM_UP_ACTION
        if not engine.node.target:
            return wanted[ACCEPT], wanted[FORWARD], power.START
        return ALL_TIERS, min(wanted[FORWARD], 1), power.START

    def start_for_new_policy(self, now: float) -> list[on.Command]:
        """Run and hold the engines that a restart would run: the new policy may never start what the old one has released."""
        engines = [engine for engine in self._engines if not (engine.node.on_demand or engine.is_paused)]
        released = [engine for engine in engines if engine.node.withdrawn]
        for engine in released:
            self.propose(engine, reasons.RESUMED, now)
        for engine in engines:
            self._keep_after_start(engine, "the minimum run after a change of policy", now)
        return [on.AllStarted("the policy has changed")] if released else []

    def hand_over(self, engines: Container[int], now: float) -> None:
        for engine in self._engines:
            is_outside = int(engine.index in engines)
            has_changed = engine.node.handed_over != is_outside
            handover.follow(engine.node, is_outside, self._limits_of(is_outside), now)
            if has_changed:
                self._name_hold(engine, now + decide.KEEP_S, "the minimum run after a handover")

    def doubt_demand(self, engines: Sequence[OwnEngine], until_s: float) -> None:
        for engine in engines:
            engine.unknown_until_s = max(engine.unknown_until_s, until_s)
            decide.hold(engine.node, until_s)
            capacity.shorten_memory(engine.node)
        if fleet := self.fleet_of(engines):
            capacity.shorten_memory(fleet.demand)

    def block_purchases(self, now: float) -> None:
        self._blocked_until_s = now + decide.WITHOUT_PEERS_S
        self.propose(min(self._engines, key=lambda engine: engine.readiness(now)), reasons.PURCHASE_BLOCKED, now)

    def serve_locally(self, until_s: float, now: float) -> None:
        """Run an engine for each model with recent users. Engines that run on demand start for their queues anyway."""
        self._blocked_until_s = max(self._blocked_until_s, until_s)
        for replicas in self.all.replicas or [self.all.members]:
            engines = [self._engines[index] for index in replicas]
            able = [one for one in engines if not (one.is_paused or one.node.on_demand or state.is_gpu_taken(self.all, one.index))]
            if able and any(one.node.arrivals or one.node.queued or one.node.rate_fast > _IDLE_RATE for one in engines):
                engine = min(able, key=lambda one: (one.readiness(now), one.node.withdrawn))
                engine.node.keep_until_s = max(engine.node.keep_until_s, until_s)
                self._name_hold(engine, until_s, "the node cannot pay its peers")
                self.propose(engine, reasons.NO_SELLER, now)

    def record_arrival(self, able: Sequence[OwnEngine], request: Request) -> FleetState | None:
        """Return the fleet in whose demand the request counts."""
        if fleet := self.fleet_of(able):
            demand.record_arrival(fleet.demand, request)
        return fleet

    def record_purchase(self, able: Sequence[OwnEngine], request: Request, tokens: int, bill_micro: int, now: float) -> None:
        """Hold a bill against the engine that could best have saved it: the running ones come first, then the next to start."""
        candidates = [engine for engine in able if engine.node.make_or_buy and not engine.node.down]
        if candidates:
            engine = min(candidates, key=lambda one: (one.avoids_purchases, one.readiness(now), one.node.token_cost))
            engine.record_answer(request, tokens, bill_micro)

    def record_end(self, able: Sequence[OwnEngine], arrival_s: float, now: float, *, missed: bool) -> list[on.Command]:
        """Record the end of an own request. Under a target it counts only if a fleet can execute it: others are beyond its help."""
        for engine in able if self.own_limits.target else ():
            reserve.record_outcome(engine.node, missed)
        if fleet := self.fleet_of(able):
            demand.record_outcome(fleet.demand, self.limits, arrival_s, missed)
        elif self.limits.target_attainment:
            return []
        was_saving = missed and any(node.withdrawn and not node.on_demand for node in self.all.node)
        is_too_low = decide.keep_min_attainment(self.all, self, missed, now)
        if is_too_low:
            self._name_all_on(reasons.LOW_ATTAINMENT, now)
        return [on.AllStarted(reasons.TEXTS[reasons.LOW_ATTAINMENT])] if is_too_low and was_saving else []

    def tick(self, span_s: float, now: float) -> None:
        for engine in self._engines:
            if engine.idle_s and engine.node.power != RELEASED:
                self._release_if_idle(engine, now)
            self.keep_reserve(engine, now)
            if engine.proven_load:
                decide.hold(engine.node, now + decide.KEEP_S)
                self._name_hold(engine, now + decide.KEEP_S, "the minimum run after a lasting queue inside the engine")
        if self.limits.is_provider:
            self._begin_episode(span_s, now)
        if not self._is_left_to_policy:
            decide.relieve_queues(self.all, since_s=now - span_s, now=now)
        for fleet in self.fleets if span_s > 0.0 else ():
            fleet.demand.peers_share = demand.peers_share(fleet, self.sellers(now))
            proven = sum(self._engines[index].proven_load * fleet.node[index].share for index in fleet.members)
            fleet.demand.load = max(fleet.demand.load, proven)
            decide.keep_target(fleet, span_s, now)

    def keep_reserve(self, engine: OwnEngine, now: float) -> None:
        if engine.node.target and engine.node.online and not engine.is_paused:
            decide.keep_reserve(self.fleet_of([engine]) or self.all, engine.index, now)
        elif not engine.node.target and self.limits.is_provider:
            stays_on = not engine.node.on_demand and decide.is_kept(self.all, engine.index, now)
            engine.node.standing = STAYS_ON if stays_on else UNRANKED

    def wake(self, engine: OwnEngine, now: float) -> None:
        """Start a released engine for a peer's next requests. Offers are free, so this pauses if no work follows."""
        if engine.node.power == RELEASED and not engine.gpu and now >= engine.next_wake_s:
            engine.next_wake_s = now + engine.node.start_s + forecast.IDLE_S
            self.propose(engine, reasons.SOUGHT, now)

    def sellers(self, now: float) -> list[Member]:
        """Return the peers to count on. It is only known whether one has any of the node's models, so all engines need the same."""
        if not self.limits.is_provider or now < self._blocked_until_s or len(self.all.replicas) > 1:
            return []
        world, node = self._engines[0].world, self._engines[0].node
        reserve_micro = payment.reserve_micro(world.terms[0], int(node.mean_prompt), int(node.mean_forecast), tier=1)
        return demand.sellers_among(world.row[1:], node.model) if world.account[SELF].credit_micro >= reserve_micro else []

    def _release_if_idle(self, engine: OwnEngine, now: float) -> None:
        """Requests that bypass the node count as work."""
        if engine.has_work or engine.load.record.running or (engine.node.power == STARTING and not engine.load.is_down):
            engine.used_s = now
            self.propose(engine, reasons.WAITING, now)
        elif now >= engine.used_s + engine.idle_s:
            self.propose(engine, reasons.IDLE, now)

    @property
    def _is_left_to_policy(self) -> bool:
        """Whether the node is one provider as in the simulator, for which a waiting request does not commit the engine at once."""
        fleet = self.fleet_of(self._engines) or self.all
        return fleet.is_provider and len(self._engines) == 1 and not state.has_floor(fleet)

    @property
    def awaits_demand(self) -> bool:
        """Whether the node is a provider whose market has had no demand yet: its episode has not begun."""
        return self.limits.is_provider and not any(any(node.slow_demand) or any(node.tier_rate) for node in self.all.node)

    def _begin_episode(self, span_s: float, now: float) -> None:
        """Count a provider's time, and average the demand, from the market's first demand."""
        for node in self.all.node:
            if self.awaits_demand:
                self._begun_s = node.switched_s = now
            elif 0.0 < now - self._begun_s < capacity.TREND_S:
                weight = span_s / (now - self._begun_s) - span_s / min(now, capacity.TREND_S)  # beyond that of capacity.survey
                for tier, demand_tps in enumerate(node.market_demand):
                    node.slow_demand[tier] += min(weight, 1.0) * (demand_tps - node.slow_demand[tier])

    # -- commands

    def update(self, engine: OwnEngine, now: float) -> list[on.Command]:
        """Move an engine to its next state; return the command that makes it so."""
        node, before = engine.node, engine.node.power
        is_needed = node.queue_head != NONE  # not for a peer's offer, which is not paid yet
        if engine.is_paused:
            node.power = DRAINING if engine.load.running else RELEASED
        elif before == RELEASED and engine.gpu:
            return []  # it waits for its turn
        elif before == RELEASED:
            if not self._is_left_to_policy:
                decide.start_for_queue(self.fleet_of([engine]) or self.all, engine.index, may_buy=False, now=now)
            self.keep_reserve(engine, now)
            if not node.withdrawn or (is_needed and not node.target) or self.limits.is_dry_run:
                power.begin_start(node, ready_s=math.inf, now=now)
        elif self.limits.is_dry_run:
            node.power = STARTING if now < node.ready_s else SERVING
        elif before == DRAINING and node.withdrawn and not (is_needed or any(node.tier_running) or power.gives_notice(node, now)):
            node.power = RELEASED
        elif not _awaits_quotes(engine):
            power.update(node, engine.load.record, now)
        if (before == RELEASED) == (node.power == RELEASED):
            return []
        return [self.release(engine, now) if node.power == RELEASED else on.StartEngine(engine.index)]

    def release(self, engine: OwnEngine, now: float) -> on.Command:
        """Admit no more requests, and forget that the engine has failed, which its next start will show."""
        engine.node.power = RELEASED
        engine.node.overdue = 0
        engine.set_availability(now, answers=True, is_paused=engine.is_paused)
        return on.ReleaseEngine(engine.index)

    def starting(self, engine: OwnEngine, now: float) -> None:
        if engine.node.power == RELEASED:
            self.propose(engine, reasons.MODELS_UNKNOWN, now)
        else:
            power.begin_start(engine.node, ready_s=math.inf, now=now)

    def started(self, engine: OwnEngine, now: float) -> None:
        """Put an engine into service, also one that somebody else has started, unless another holds its GPU."""
        if engine.node.power == RELEASED and state.is_gpu_taken(self.all, engine.index):
            return
        if engine.node.power == RELEASED and not engine.is_paused:
            self.propose(engine, reasons.STARTED_ELSEWHERE, now)
        engine.node.power, engine.node.ready_s = SERVING, now
        engine.node.overdue, engine.used_s = 0, now
        self._keep_after_start(engine, _AFTER_START, now)
        engine.set_availability(now, answers=True, is_paused=engine.is_paused)

    def take_turns(self, gpu: str, now: float) -> list[on.Command]:
        """Give a shared GPU to one engine. Requests wait in the queue of their engine, which groups them by model."""
        group = [engine for engine in self._engines if engine.gpu == gpu and not engine.is_paused]
        holders = [engine for engine in group if engine.node.power != RELEASED]
        released = [engine for engine in group if engine.node.power == RELEASED]
        for engine in released:
            if engine.node.queue_head != NONE:
                self.propose(engine, reasons.WAITING, now)
            elif holders and engine.models:  # its clients have left; without models, it has to start once to list them
                self.propose(engine, reasons.GPU_NEEDED, now)
        following = min((one for one in released if not one.node.withdrawn), key=lambda one: one.node.switched_s, default=None)

        is_free = not holders or (following is not None and _is_turn_over(holders[0], following, now))
        out: list[on.Command] = []
        for engine in holders if is_free else holders[1:]:
            self.propose(engine, reasons.GPU_NEEDED, now)
            out.append(self.release(engine, now))
        if is_free and following is not None:
            power.begin_start(following.node, ready_s=math.inf, now=now)
            out.append(on.StartEngine(following.index))
        return out


def _awaits_quotes(engine: OwnEngine) -> bool:
    """Whether a start has no work only because its requests are on offer again: they return if no peer takes them."""
    if engine.node.power != STARTING or not engine.world.terms[0].wait_for_start:
        return False
    return any(request.state == OFFERED and request.offered_s > request.arrival_s for request in engine.world.request)


def _is_turn_over(holder: OwnEngine, following: OwnEngine, now: float) -> bool:
    """A start is not interrupted, and neither is an engine that is down while requests wait for their error."""
    if holder.load.is_down:
        return not holder.has_work
    if holder.node.power == STARTING:
        return False
    if holder.has_work:
        return bool(now >= max(holder.node.ready_s, following.node.switched_s) + holder.max_turn_s)
    return bool(holder.used_s > holder.node.ready_s or now >= holder.node.ready_s + FIRST_REQUEST_S)
