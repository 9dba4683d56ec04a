"""Which provider of a network has the earliest event.

In a large network, a tournament tree holds the answer: match k is between the winners of 2k and 2k + 1, and the providers are
the leaves from their number on. Of equal times, the lower index wins.
"""

from wwwserve.envs.sim.state import SimTables
from wwwserve.market.jit import hot, jit

_MAX_SCANNED = 16
"""Providers up to which a scan is faster than the tree."""


@hot
def _play(world: SimTables, first: int, count: int, match: int) -> None:
    left = world.earliest[first + 2 * match] if 2 * match < count else first + 2 * match - count
    right = world.earliest[first + 2 * match + 1] if 2 * match + 1 < count else first + 2 * match + 1 - count
    low, high = min(left, right), max(left, right)
    world.earliest[first + match] = high if world.wake[high] < world.wake[low] else low


@jit
def rank_all(world: SimTables, network: int) -> None:
    """Build the tree. It is no part of a saved state, and `wake` may be written between two steps."""
    count = world.setting[0].providers
    if count > _MAX_SCANNED:
        for match in range(count - 1, 0, -1):
            _play(world, network * count, count, match)


@hot
def set_wake(world: SimTables, index: int) -> None:
    """Update the time of a provider's next event."""
    node, driver, count = world.node[index], world.driver[index], world.setting[0].providers
    former_s = world.wake[index]
    world.wake[index] = min(min(driver.arrival_next_s, node.engine_next_s), min(driver.gossip_next_s, driver.churn_next_s))
    if count > _MAX_SCANNED and world.wake[index] != former_s:
        match = (count + index - node.first) >> 1
        while match > 0:
            _play(world, node.first, count, match)
            match >>= 1


@hot
def first_awake(world: SimTables, network: int) -> int:
    count = world.setting[0].providers
    first = network * count
    if count > _MAX_SCANNED:
        return world.earliest[first + 1]
    best, soonest = first, world.wake[first]
    for index in range(first + 1, first + world.net[network].present):
        best = index if world.wake[index] < soonest else best
        soonest = min(world.wake[index], soonest)
    return best
