"""Engines that follow requests and not the policy: they are released when idle, or take turns on a GPU that they share."""

from collections.abc import Sequence

from live_bridge.scheduler import events as on
from live_bridge.scheduler.engines import OwnEngine
from live_bridge.scheduler.releases import ReleaseGuard
from wwwserve.market.provider import RELEASED, STARTING
from wwwserve.market.queues import NONE

FIRST_REQUEST_S = 1.0
"""Market seconds that a started engine waits for its first request, which may have waited for its list of models."""


def release_idle(engines: Sequence[OwnEngine], guard: ReleaseGuard, now: float) -> None:
    """Withdraw the engines that have been idle for their `idle_s`. Requests that bypass the node count as work."""
    for engine in engines:
        if not engine.idle_s or engine.node.power == RELEASED:
            continue
        if engine.has_work or engine.load.record.running or (engine.node.power == STARTING and not engine.load.is_down):
            engine.used_s = now
            engine.commit(now, "a request is waiting")
        elif now >= max(engine.used_s + engine.idle_s, engine.node.keep_until_s) and guard.is_spare(engine):
            engine.withdraw(now, f"idle for {engine.idle_s:g} s")


def take_turns(engines: Sequence[OwnEngine], guard: ReleaseGuard, now: float) -> list[on.Command]:
    """Give each shared GPU to one engine. Requests wait in the queue of their engine, which groups them by model."""
    groups: dict[str, list[OwnEngine]] = {}
    for engine in engines:
        if engine.gpu and not engine.is_paused:
            groups.setdefault(engine.gpu, []).append(engine)
    return [command for group in groups.values() for command in _take_turns(group, guard, now)]


def _take_turns(group: list[OwnEngine], guard: ReleaseGuard, now: float) -> list[on.Command]:
    holders = [engine for engine in group if engine.node.power != RELEASED]
    released = [engine for engine in group if engine.node.power == RELEASED]
    for engine in released:
        if engine.node.queue_head != NONE:
            engine.commit(now, "a request is waiting")
        elif holders and engine.models:  # its clients have left; without models, it has to start once to list them
            engine.withdraw(now, engine.reason)
    following = min((one for one in released if not one.node.withdrawn), key=lambda one: one.node.switched_s, default=None)

    is_free = not holders or (following is not None and _is_turn_over(holders[0], following, now))
    out: list[on.Command] = []
    for engine in holders if is_free else holders[1:]:
        engine.withdraw(now, f"another engine needs GPU {engine.gpu}")
        engine.node.power = RELEASED  # it admits no more requests, and is stopped when the running ones have ended
        out.append(guard.released(engine, now))
    if is_free and following is not None:
        guard.expect_start(following, now)
        out.append(on.StartEngine(following.index))
    return out


def _is_turn_over(holder: OwnEngine, following: OwnEngine, now: float) -> bool:
    """A start is not interrupted, and neither is an engine that is down while requests wait for their error."""
    if holder.load.is_down:
        return not holder.has_work
    if holder.node.power == STARTING:
        return False
    if holder.has_work:
        return bool(now >= max(holder.node.ready_s, following.node.switched_s) + holder.max_turn_s)
    return bool(holder.used_s > holder.node.ready_s or now >= holder.node.ready_s + FIRST_REQUEST_S)
