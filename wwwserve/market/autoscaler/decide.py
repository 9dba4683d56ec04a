"""Whether an engine runs. Policies, limits and events only propose a reason; `decide` writes the wanted state."""

import math
from collections.abc import MutableSequence, Sequence

from wwwserve.market import pricing
from wwwserve.market.action import COMMIT, mask_index
from wwwserve.market.autoscaler import demand, reasons, routing, standing, state
from wwwserve.market.autoscaler.cheapest_set import EXCHANGE_SAVING
from wwwserve.market.autoscaler.reserve_state import DEFERRED_PATIENCE
from wwwserve.market.autoscaler.state import HOUR_S, FleetState, Limits, Outcomes
from wwwserve.market.jit import jit
from wwwserve.market.power import RELEASE, START
from wwwserve.market.provider import RELEASED, STARTING, Provider
from wwwserve.market.queues import NONE, Request

KEEP_S = 60.0
"""Time for which an engine is kept after its start, and after the node's: the policy has to see the demand first."""
WITHOUT_PEERS_S = 600.0
"""Time for which an engine is kept after peers have failed to take its users' requests."""
_MIN_WITHOUT_PEERS_S = 120.0
"""Among any number of peers, which may be fresh accounts."""
_PATIENCE_S = 15.0
"""Time for which a provider under a target offers a request again before it starts its engine for it."""
JUDGED = 50
"""Latest requests by which attainment is compared with `min_attainment`."""
_LASTING_HOLD_S = 900.0
"""An engine that is held for longer than this is there anyway, so that others need not run beside it."""


@jit
def verdict(fleet: FleetState, index: int, proposal: int, now: float) -> int:  # noqa: C901 - one list of priorities
    """The reason that prevails over a proposal, or the proposal itself: the first rule that applies wins."""
    node = fleet.node[index]
    # 1. operator
    if proposal in (reasons.RESUMED, reasons.UNUSED):
        return proposal
    if node.releasable == 0:
        return reasons.UNRELEASABLE
    # 2. shared GPU
    if proposal == reasons.GPU_NEEDED:
        return proposal
    # 3. holds
    if proposal >= reasons.WAITING:
        return proposal
    if node.withdrawn == 0 and _is_held(node, fleet.limits, now):
        return reasons.HELD
    # 4. minimums
    if node.withdrawn == 0 and not _keeps_min_running(fleet, index):
        return reasons.MIN_RUNNING
    if node.on_demand == 1:
        return proposal if proposal == reasons.IDLE else reasons.UNCHANGED
    if node.must_make == 1:
        return reasons.OVERPAYING
    if node.withdrawn == 0 and not demand.keeps_floor(fleet, index):
        return reasons.FLOOR
    if node.withdrawn == 0 and node.in_reserve == 1:
        return reasons.RESERVE
    if node.lacks_sellers == 1:
        return reasons.NO_SELLER
    # 5. ceiling
    if demand.has_no_demand(fleet, node):
        return reasons.NO_DEMAND
    # 6. policy
    return proposal


@jit
def decide(fleet: FleetState, index: int, proposal: int, now: float) -> None:
    """Write the wanted state of an engine, `withdrawn`, and its reason. Nothing else changes them."""
    node = fleet.node[index]
    reason = verdict(fleet, index, proposal, now)
    if proposal >= reasons.WAITING and (node.on_demand == 0 or proposal == reasons.STORES_RESPONSES):
        node.keep_until_s = max(node.keep_until_s, now + _hold_s(fleet, node, proposal))
    withdrawn = int(reason < 0)
    if proposal not in (reasons.RESUMED, reasons.UNUSED):
        if reason == reasons.UNCHANGED or withdrawn == node.withdrawn:
            return
        node.switched_s = now
    node.withdrawn = withdrawn
    node.reason = reason


# -- holds


@jit
def _hold_s(fleet: FleetState, node: Provider, reason: int) -> float:
    if reason in (reasons.LOW_ATTAINMENT, reasons.POLICY_FAILED, reasons.STARTED_ELSEWHERE):
        return fleet.limits.all_on_s
    if reason == reasons.STORES_RESPONSES:
        return HOUR_S
    if reason == reasons.PURCHASE_BLOCKED:
        return WITHOUT_PEERS_S
    if (
        fleet.is_provider and node.target == 0.0 and reason in (reasons.WAITING, reasons.FLOOR)
    ):  # the more peers, the sooner one fills a gap
        peers = node.peers_alive + node.peers_withdrawn - (len(fleet.members) - 1)
        return max(WITHOUT_PEERS_S / max(peers, 1), _MIN_WITHOUT_PEERS_S)
    return node.start_s if reason == reasons.MODELS_UNKNOWN else node.start_s + KEEP_S


@jit
def _is_held(node: Provider, limits: Limits, now: float) -> bool:
    """Whether an engine must stay on, whatever the others do. Under a target, a start is never aborted."""
    if node.on_demand == 1:
        return now < node.keep_until_s
    if node.releasable == 0 or node.unverified == 1 or now < max(node.keep_until_s, min(limits.all_on_s, KEEP_S)):
        return True
    return state.has_started(node, limits.max_starts_per_hour, now) or (limits.target_attainment > 0.0 and node.power == STARTING)


@jit
def hold(node: Provider, until_s: float) -> None:
    """Keep the policy from releasing an engine. This starts none."""
    if node.on_demand == 0:
        node.keep_until_s = max(node.keep_until_s, until_s)


@jit
def keep_after_start(node: Provider, limits: Limits, now: float) -> None:
    hold(node, now + min(limits.all_on_s, KEEP_S))


@jit
def start_one(fleet: FleetState, candidates: Sequence[int], reason: int, now: float) -> bool:
    """Commit the withdrawn engine that is ready soonest and costs least; returns whether there is one."""
    best, least = NONE, (True, 0.0)
    for index in candidates:
        node = fleet.node[index]
        if node.withdrawn == 0 or node.down == 1 or (reason == reasons.MIN_RUNNING and node.skips_minimum == 1):
            continue
        rank = node.power == RELEASED, state.token_price(node)
        if (best == NONE or rank < least) and not state.is_gpu_taken(fleet, index):
            best, least = index, rank
    if best != NONE:
        decide(fleet, best, reason, now)
    return best != NONE


@jit
def start_all(fleet: FleetState, reason: int, now: float) -> None:
    for index in fleet.members:
        if fleet.node[index].on_demand == 0:
            decide(fleet, index, reason, now)


@jit
def _patience_s(node: Provider, request: Request) -> float:
    """A start cannot save a deferred request, so under the learned reserve it waits longer for a seller."""
    is_patient = request.set_back == 1 and node.is_learned == 1 and not node.disabled & DEFERRED_PATIENCE
    return max(node.slo_s, _PATIENCE_S) if is_patient else _PATIENCE_S


@jit
def start_for_queue(fleet: FleetState, index: int, may_buy: bool, now: float) -> None:
    """Commit a withdrawn engine for which a request waits. A provider that may buy first offers it to peers for a while."""
    node = fleet.node[index]
    if node.withdrawn == 0 or node.queue_head == NONE:
        return
    head = fleet.request[node.queue_head]
    has_no_seller = node.power == RELEASED and (node.peers_alive == 0 or head.origin != index)
    if not may_buy or has_no_seller or now - head.arrival_s >= _patience_s(node, head):
        decide(fleet, index, reasons.WAITING, now)


@jit
def relieve_queues(fleet: FleetState, since_s: float, now: float) -> None:
    """Start one more engine for each queue whose head has waited since `since_s`, unless one is starting."""
    for index in fleet.members:
        head = fleet.node[index].queue_head
        if head != NONE and fleet.request[head].arrival_s <= since_s:
            candidates = state.able_for(fleet.able, head, fleet.members)
            for other in candidates:
                node = fleet.node[other]
                if node.power == STARTING and node.down == 0 and node.overdue == 0:
                    break
            else:
                start_one(fleet, candidates, reasons.QUEUEING, now)


@jit
def keep_min_attainment(fleet: FleetState, outcomes: Outcomes, missed: bool, now: float) -> bool:
    """Record the end of an own request; returns whether attainment has fallen so low that all engines start."""
    outcomes.recent_misses = (2 * outcomes.recent_misses + missed) % (1 << JUDGED)
    if not missed:
        return False
    misses = 0
    for bit in range(JUDGED):
        misses += (outcomes.recent_misses >> bit) & 1
    if misses <= (1.0 - fleet.limits.min_attainment) * JUDGED + 1e-9:
        return False
    outcomes.recent_misses = 0
    start_all(fleet, reasons.LOW_ATTAINMENT, now)
    return True


# -- minimums


@jit
def _keeps_min_running(fleet: FleetState, index: int) -> bool:
    """Whether each of an engine's models has `min_running` other engines that serve."""
    for replicas in fleet.replicas:
        others = 0
        for other in replicas:
            others += other != index and state.is_serving(fleet.node[other])
        if others < fleet.limits.min_running and index in replicas:
            return fleet.node[index].skips_minimum == 1
    return True


@jit
def keep_min_running(fleet: FleetState, now: float) -> None:
    """Commit engines until each model has `min_running` that answer or start."""
    for replicas in fleet.replicas:
        missing = fleet.limits.min_running
        for index in replicas:
            missing -= state.is_committed(fleet.node[index])
        while missing > 0 and start_one(fleet, replicas, reasons.MIN_RUNNING, now):
            missing -= 1


@jit
def keep_target(fleet: FleetState, span_s: float, now: float) -> None:
    """Measure the demand, and commit the engines that the floor needs, or a cheaper one in exchange for the last."""
    demand.tick(fleet, span_s, now)
    reason = reasons.UNREACHABLE if fleet.demand.is_unreachable == 1 else reasons.FLOOR
    while demand.committed_share(fleet) < demand.floor(fleet) and start_one(fleet, fleet.members, reason, now):
        pass
    keeps_one = fleet.limits.min_running == 1 or (fleet.limits.min_running == 0 and not fleet.is_provider)
    if keeps_one and demand.has_demand(fleet.demand, HOUR_S):
        _exchange(fleet, now)


@jit
def is_kept(fleet: FleetState, index: int, now: float) -> bool:
    """Whether an engine's owner keeps it on, whatever peers do."""
    node = fleet.node[index]
    is_held = node.releasable == 0 or node.keep_until_s > now + _LASTING_HOLD_S
    makes = node.must_make == 1 and node.peers_alive <= 2  # among many, a slow one would displace those that urgent work needs
    return is_held or makes or (fleet.limits.min_running > 0 and not _keeps_min_running(fleet, index))


@jit
def keep_reserve(fleet: FleetState, index: int, now: float) -> None:
    """Start a provider's engine for the market, in place of costlier ones, or for its own users. One in the reserve sells."""
    node = fleet.node[index]
    if node.withdrawn == 1 and node.must_start == 1:
        decide(fleet, index, reasons.RESERVE, now)
    elif node.withdrawn == 1 and node.chosen_s > 0.0 and standing.exchange_in_s(node) < 0.0:
        decide(fleet, index, reasons.EXCHANGE, now)
        node.exchanges += 1.0
    node.is_kept = int(is_kept(fleet, index, now))
    node.is_free = int(node.withdrawn == 0 and node.in_reserve == 0 and not _is_held(node, fleet.limits, now))
    start_for_queue(fleet, index, may_buy=True, now=now)
    routing.keep_selling(node)


@jit
def _exchange(fleet: FleetState, now: float) -> None:
    """Start a cheaper engine in place of the only committed one. It then stands first, and the other is spare."""
    only = NONE
    for index in fleet.members:
        if state.is_committed(fleet.node[index]):
            if only != NONE:
                return
            only = index
    if only == NONE or fleet.node[only].online == 0 or _is_held(fleet.node[only], fleet.limits, now):
        return
    best = demand.cheapest_sufficient(fleet)
    if best == NONE:
        return
    is_worthwhile = fleet.node[best].price < (1.0 - EXCHANGE_SAVING) * fleet.node[only].price
    carries_reserve = fleet.node[only].in_reserve == 0 or fleet.node[best].own_tps >= fleet.node[only].needed_tps
    if is_worthwhile and carries_reserve and not state.has_started(fleet.node[best], 1, now):
        decide(fleet, best, reasons.EXCHANGE, now)


@jit
def lacks_sellers(node: Provider, can_pay: bool) -> bool:
    """Whether no peer of the open market would serve an engine's users. A released one waits while any peer runs or starts."""
    sellers = pricing.fewest_sellers(node)
    if node.online == 0 or node.target > 0.0 or sellers == math.inf:
        return False
    return not can_pay or (sellers == 0 and (node.withdrawn == 0 or node.peers_markup == 0.0))


# -- the policy


@jit
def proposal_of(level: int) -> int:
    """What a level of commit proposes."""
    return reasons.POLICY_RELEASE if level == RELEASE else reasons.POLICY_START if level == START else reasons.UNCHANGED


@jit
def follow_policy(fleet: FleetState, levels: Sequence[int], now: float) -> None:
    """Decide on each engine's level of commit, the least useful engine first. A node that shuts down releases nothing."""
    visited = (math.inf, 0)
    for _ in fleet.members:
        highest = (-math.inf, 0)
        for index in fleet.members:
            node = fleet.node[index]
            place = (node.ahead if fleet.limits.target_attainment > 0.0 else node.published_cost, -index)
            if highest < place < visited:
                highest = place
        visited = highest
        index = -highest[1]
        if fleet.node[index].online == 1:
            decide(fleet, index, proposal_of(levels[index]), now)


@jit
def level_in_force(node: Provider, level: int) -> int:
    """The adjacent level of commit where a release or a start was refused."""
    if node.withdrawn == 1:
        return min(level, START - 1)
    return max(level, RELEASE + 1) if node.releasable == 1 else level


@jit
def write_mask(mask: MutableSequence[int], fleet: FleetState, index: int, now: float) -> None:
    """Forbid a release that `decide` would refuse, and all but the start of a released engine that has to run."""
    node = fleet.node[index]
    if node.online == 1 and node.target > 0.0:
        routing.write_mask(mask, node)
    if node.online == 0 or node.releasable == 0:
        return
    reason = verdict(fleet, index, reasons.POLICY_RELEASE, now)
    if node.withdrawn == 0 and reason >= 0:
        mask[mask_index(COMMIT, RELEASE)] = 0
    elif reason > 0:
        for level in range(START):
            mask[mask_index(COMMIT, level)] = 0


@jit
def may_run(fleet: FleetState, index: int, now: float) -> bool:
    return fleet.node[index].withdrawn == 0 or verdict(fleet, index, reasons.POLICY_START, now) > 0
