"""Which of one owner's engines gets a request: the one with the lowest bid among the readiest."""

import math
from collections.abc import Sequence

from wwwserve.market import protocol, quotes
from wwwserve.market.action import TIERS
from wwwserve.market.autoscaler.state import FleetState, able_for
from wwwserve.market.jit import jit
from wwwserve.market.provider import DRAINING, SERVING, STARTING, Provider
from wwwserve.market.queues import NONE, Request, drop_queue

IS_SERVING, IS_DRAINING, IS_STARTING, IS_RELEASED, IS_OVERDUE, IS_DOWN, IS_PAUSED = 0, 2, 4, 5, 6, 7, 8
"""The order in which engines get a request, whatever they bid. On a node, one that has just failed a request counts one more."""
EXPERIENCE_S = 600.0
"""Time constant with which the answers of an engine stop counting as evidence of its speed."""
_OTHER_TIER_MARKUP = 5.0
"""On the latency of a tier that an engine leaves to the others: that of a provider which always forwards."""


@jit
def readiness(node: Provider, now: float) -> int:
    if node.down == 1:
        return IS_PAUSED if node.paused == 1 else IS_DOWN
    if node.overdue == 1:
        return IS_OVERDUE
    if node.power == SERVING:
        return IS_SERVING + (now < node.avoid_until_s)
    if node.power == DRAINING:
        return IS_DRAINING + (now < node.avoid_until_s)
    return IS_STARTING if node.power == STARTING else IS_RELEASED


@jit
def readiest(fleet: FleetState, candidates: Sequence[int], now: float) -> int:
    best = IS_PAUSED
    for index in candidates:
        best = min(best, readiness(fleet.node[index], now))
    return best


@jit
def leaves_to_others(node: Provider, tier: int) -> bool:
    """Whether an engine specialises in another tier, and there is demand for that."""
    if node.hosts[tier] == 0:
        for other in range(TIERS):
            if node.hosts[other] == 1 and node.market_demand[other] > 1.0:
                return True
    return False


@jit
def bid(world: quotes.Tables, host: int, request: Request, is_busy: bool, now: float) -> tuple[float, float]:
    """The cost of a request at an engine, and its forecast latency, which breaks ties. One that is off bids its token cost.

    An idle engine gives a discount on new conversations until it has answered many requests: one that is believed too slow would
    get no work, and never correct that.
    """
    node = world.node[host]
    if readiness(node, now) in (IS_RELEASED, IS_DOWN):
        return node.token_cost, 0.0
    features = quotes.features_of(world, host, request, now)
    markup = _OTHER_TIER_MARKUP if leaves_to_others(node, request.tier) else 0.0
    cost = quotes.cost_of(world, host, features, markup, request.wants_formula)
    share = 1.0 if is_busy or request.shared_tokens > 0 else 1.0 - 1.0 / math.sqrt(1.0 + node.experience)
    return share * cost, share * features.completion_s


@jit
def evacuate(fleet: FleetState, host: int, now: float) -> int:
    """Take the next request that a readier engine can execute from the queue of one that cannot work, or return NONE."""
    own = readiness(fleet.node[host], now)
    previous, request = NONE, fleet.node[host].queue_head
    if request == NONE or own < IS_STARTING or readiest(fleet, fleet.members, now) == own:
        return NONE
    while request != NONE and readiest(fleet, able_for(fleet.able, request, fleet.members), now) >= own:
        previous, request = request, fleet.request[request].next
    if request != NONE:
        drop_queue(fleet, host, request, previous)
    return request


@jit
def _first_to_steal(fleet: FleetState, host: int, donor: int) -> tuple[int, int]:
    """The first request near the head of a queue that `host` takes, or NONE, and the one before it."""
    previous, request = NONE, fleet.node[donor].queue_head
    for _ in range(protocol.REVIEWED):
        if request == NONE:
            break
        is_able = host in able_for(fleet.able, request, fleet.members)
        if is_able and not leaves_to_others(fleet.node[host], fleet.request[request].tier):
            return request, previous
        previous, request = request, fleet.request[request].next
    return NONE, NONE


@jit
def steal(fleet: FleetState, host: int, donor: int, now: float) -> tuple[int, int]:
    """Take a waiting request for an engine with room: from the last `donor`, else from the longest queue. Returns both, or NONE."""
    if fleet.node[host].queued > 0 or fleet.engine[host].waiting > 0 or readiness(fleet.node[host], now) != IS_SERVING:
        return NONE, NONE
    if donor == NONE or _first_to_steal(fleet, host, donor)[0] == NONE:
        donor, longest = NONE, 0
        for other in fleet.members:
            if fleet.node[other].queued > longest and _first_to_steal(fleet, host, other)[0] != NONE:
                donor, longest = other, fleet.node[other].queued
    if donor == NONE:
        return NONE, NONE
    request, previous = _first_to_steal(fleet, host, donor)
    drop_queue(fleet, donor, request, previous)
    return request, donor
