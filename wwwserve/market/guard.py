"""Limits on the starts and releases of one owner's engines, which no policy can break.

The engines are `nodes[first:last]`: all of a simulated network, or those of a node that serve one model.
"""

from collections.abc import Sequence
from typing import Protocol

from wwwserve.market import power
from wwwserve.market.jit import jit
from wwwserve.market.provider import RELEASED, REMEMBERED_STARTS, SERVING, STARTING, Provider
from wwwserve.market.queues import NONE

HOUR_S = 3600.0
JUDGED = 50
"""Latest requests by which attainment is compared with `min_attainment`."""
KEEP_S = 60.0
"""Time for which an engine is kept after its start, and after the node's: the policy has to see the demand first."""


class Limits(Protocol):
    """A node's settings under `capacity`, or a scenario's under `front_door`."""

    min_running: int
    min_attainment: float
    all_on_s: float
    max_starts_per_hour: int
    target_attainment: float  # 0 = none: a miss has a fixed worth, and there is no floor
    floor_headroom: float


class Outcomes(Protocol):
    recent_misses: int  # a bit for each of the last JUDGED requests, the latest lowest


@jit
def is_committed(node: Provider) -> bool:
    return node.withdrawn == 0 and node.down == 0 and node.overdue == 0


@jit
def is_serving(node: Provider) -> bool:
    return is_committed(node) and node.power == SERVING


@jit
def has_started(node: Provider, count: int, now: float) -> bool:
    """Whether an engine has started `count` times within the last hour."""
    return count <= min(node.starts, REMEMBERED_STARTS) and node.started_s[(node.starts - count) % REMEMBERED_STARTS] > now - HOUR_S


@jit
def is_held(node: Provider, limits: Limits, now: float) -> bool:
    """Whether an engine must stay on, whatever the others do. Under a target, a start is never aborted."""
    if node.releasable == 0 or node.online == 0 or now < max(node.keep_until_s, min(limits.all_on_s, KEEP_S)):
        return True
    return has_started(node, limits.max_starts_per_hour, now) or (limits.target_attainment > 0.0 and node.power == STARTING)


@jit
def is_spare(nodes: Sequence[Provider], first: int, last: int, index: int, limits: Limits) -> bool:
    """Whether `min_running` other engines serve."""
    others = 0
    for other in range(first, last):
        others += other != index and is_serving(nodes[other])
    return others >= limits.min_running


@jit
def commit(node: Provider, now: float, keep_s: float) -> None:
    """Commit an engine, and keep the policy from releasing it for `keep_s`."""
    power.commit(node, power.START, now)
    node.keep_until_s = max(node.keep_until_s, now + keep_s)


@jit
def start(node: Provider, now: float) -> None:
    """Commit an engine until it has served for a while."""
    commit(node, now, node.start_s + KEEP_S)


@jit
def keep_after_start(node: Provider, limits: Limits, now: float) -> None:
    node.keep_until_s = max(node.keep_until_s, now + min(limits.all_on_s, KEEP_S))


@jit
def token_price(node: Provider) -> float:
    """What ranks engines by the cost of their work."""
    return node.price / node.share if node.share > 0.0 else node.token_cost


@jit
def next_to_start(nodes: Sequence[Provider], first: int, last: int) -> int:
    """The withdrawn engine that is ready soonest and costs least, or NONE."""
    best, least = NONE, (True, 0.0)
    for index in range(first, last):
        node = nodes[index]
        rank = node.power == RELEASED, token_price(node)
        if node.withdrawn == 1 and node.down == 0 and (best == NONE or rank < least):
            best, least = index, rank
    return best


@jit
def next_for_minimum(nodes: Sequence[Provider], first: int, last: int, limits: Limits) -> int:
    """The engine to start while fewer than `min_running` answer or start, or NONE."""
    committed = 0
    for index in range(first, last):
        committed += is_committed(nodes[index])
    return next_to_start(nodes, first, last) if committed < limits.min_running else NONE


@jit
def next_for_queue(nodes: Sequence[Provider], first: int, last: int) -> int:
    """The engine to start for a request that no running one takes; NONE while one is starting."""
    for index in range(first, last):
        if nodes[index].power == STARTING and nodes[index].down == 0 and nodes[index].overdue == 0:
            return NONE
    return next_to_start(nodes, first, last)


@jit
def record_outcome(outcomes: Outcomes, limits: Limits, missed: bool) -> bool:
    """Record the end of an own request; returns whether attainment has fallen below `min_attainment`, which starts all engines."""
    outcomes.recent_misses = (2 * outcomes.recent_misses + missed) % (1 << JUDGED)
    if not missed:
        return False
    misses = 0
    for bit in range(JUDGED):
        misses += (outcomes.recent_misses >> bit) & 1
    if misses <= (1.0 - limits.min_attainment) * JUDGED + 1e-9:
        return False
    outcomes.recent_misses = 0
    return True
