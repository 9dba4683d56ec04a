"""Whether an engine runs: it is serving, draining, released or starting, and costs money in all states but released.

In an elastic market, commit level 0 releases an engine and the highest level starts it. The levels between change neither:
a release that the next random action ended would cost a start and save nothing, so that no learner would find its worth.
"""

from wwwserve.market.action import LEVELS, TIERS
from wwwserve.market.decoding import Engine
from wwwserve.market.jit import jit
from wwwserve.market.provider import DRAINING, RELEASED, REMEMBERED_STARTS, SERVING, STARTING, Provider, up_to

STATE_NAMES = ("serving", "draining", "released", "starting")
RELEASE, START = 0, LEVELS - 1
"""Levels of commit."""
WARM_UP_ACTION = 0, 0, START
"""What a provider does until it has seen the market's demand: its engine runs, for its own users alone."""
NOTICE_S = 15.0
"""Time for which an engine of a reserve drains at least: if peers withdraw theirs at the same moment, it resumes at once."""


@jit
def gives_notice(node: Provider, now: float) -> bool:
    return node.needs_notice == 1 and node.power <= DRAINING and now < node.switched_s + NOTICE_S


@jit
def begin_start(node: Provider, ready_s: float, now: float) -> None:
    node.power, node.ready_s = STARTING, ready_s
    node.started_s[node.starts % REMEMBERED_STARTS] = now
    node.starts += 1


@jit
def update(node: Provider, engine: Engine, now: float) -> None:
    """Move the engine to its next state. A request that no peer took starts it, even if it is withdrawn."""
    has_work = node.queued + up_to(node.tier_running, TIERS - 1) + node.delegated_in > 0
    if node.target > 0.0 and node.power == RELEASED:  # `keep_reserve` decides whether waiting requests are worth a start
        has_work = False
    if node.withdrawn == 1 and not has_work and not gives_notice(node, now):
        node.power = RELEASED
        engine.cache_entries = engine.cache_blocks = engine.peak_blocks = 0
    elif node.power == RELEASED:
        begin_start(node, now + node.start_s, now)
    elif now >= node.ready_s:
        node.power = DRAINING if node.withdrawn == 1 else SERVING
