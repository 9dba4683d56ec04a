"""Which of one owner's engines gets a request: the one with the lowest bid among the readiest."""

import math

from wwwserve.market import quotes
from wwwserve.market.action import TIERS
from wwwserve.market.jit import jit
from wwwserve.market.provider import DRAINING, SERVING, STARTING, Provider
from wwwserve.market.queues import Request

IS_SERVING, IS_DRAINING, IS_STARTING, IS_RELEASED, IS_OVERDUE, IS_DOWN = 0, 2, 4, 5, 6, 7
"""The order in which engines get a request, whatever they bid. On a node, one that has just failed a request counts one more."""
EXPERIENCE_S = 600.0
"""Time constant with which the answers of an engine stop counting as evidence of its speed."""
_OTHER_TIER_MARKUP = 5.0
"""On the latency of a tier that an engine leaves to the others: that of a provider which always forwards."""


@jit
def readiness(node: Provider) -> int:
    if node.down == 1:
        return IS_DOWN
    if node.overdue == 1:
        return IS_OVERDUE
    if node.power == SERVING:
        return IS_SERVING
    if node.power == DRAINING:
        return IS_DRAINING
    return IS_STARTING if node.power == STARTING else IS_RELEASED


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
    """The cost of a request at an engine, and its forecast latency, which breaks ties.

    An idle engine gives a discount on new conversations until it has answered many requests: one that is believed too slow would
    get no work, and never correct that.
    """
    node = world.node[host]
    features = quotes.features_of(world, host, request, now)
    cost = quotes.cost_of(world, host, features, _OTHER_TIER_MARKUP if leaves_to_others(node, request.tier) else 0.0)
    share = 1.0 if is_busy or request.shared_tokens > 0 else 1.0 - 1.0 / math.sqrt(1.0 + node.experience)
    return share * cost, share * features.completion_s
