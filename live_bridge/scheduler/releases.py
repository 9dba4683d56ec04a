"""Starts and releases the engines of a node as its policy commits them, within limits that no policy can break."""

import math
from collections import deque
from collections.abc import Iterable

from live_bridge.scheduler import events as on
from live_bridge.scheduler.engines import OwnEngine
from wwwserve.market import power
from wwwserve.market.provider import DRAINING, RELEASED, SERVING, STARTING
from wwwserve.market.queues import NONE

HOUR_S = 3600.0
_JUDGED = 50
"""Latest requests by which attainment is compared with its floor."""
_KEEP_S = 60.0
"""Market seconds for which an engine is kept after its start, and after the node's: the policy has to see the demand first."""


class ReleaseGuard:
    """Owns `withdrawn` and `power` of each engine. In a dry run only the former changes."""

    def __init__(self, engines: list[OwnEngine]) -> None:
        self.limits = on.LimitsConfigured(1, 0.0, 0.0, 1_000_000, is_dry_run=False)
        self._engines = engines
        self._starts: dict[int, deque[float]] = {}  # within the last hour, by engine
        self._missed: deque[bool] = deque()  # an event log would lose `maxlen`

    def _recent_starts(self, engine: OwnEngine, now: float) -> int:
        starts = self._starts.get(engine.index, deque())
        while starts and starts[0] <= now - HOUR_S:
            starts.popleft()
        return len(starts)

    def may_release(self, engine: OwnEngine, now: float) -> bool:
        """A node that shuts down releases nothing, although its policy can only choose level 0."""
        if not (engine.node.releasable and engine.node.online and engine.answers) or engine.is_on_demand:
            return False
        if now < max(engine.keep_until_s, min(self.limits.all_on_s, _KEEP_S)):
            return False
        return self.is_spare(engine) and bool(engine.models) and self._recent_starts(engine, now) < self.limits.max_starts_per_hour

    def is_spare(self, engine: OwnEngine) -> bool:
        """Return whether each of its models has `min_running` engines without it."""
        others = [one for one in self._engines if one is not engine and _is_committed(one) and one.node.power == SERVING]
        return not engine.keeps_minimum or all(len(_serving(model, others)) >= self.limits.min_running for model in engine.models)

    def permitted(self, engine: OwnEngine, level: int, now: float) -> int:
        """Return the level of commit that takes effect: the adjacent one where a release or a start is not allowed."""
        if level == power.START and engine.is_on_demand and engine.node.withdrawn:
            return level - 1
        is_refused = level == power.RELEASE and engine.node.releasable and not engine.node.withdrawn
        return level + 1 if is_refused and not self.may_release(engine, now) else level

    def commit_all(self, now: float, reason: str) -> None:
        """Commit all engines that the policy controls."""
        for engine in self._engines:
            if not engine.is_on_demand:
                self.commit(engine, now, self.limits.all_on_s, reason)

    def commit_one(self, candidates: Iterable[OwnEngine], now: float, reason: str) -> None:
        """Commit the released engine that is ready soonest and costs least, if there is one."""
        spare = [one for one in candidates if one.node.withdrawn and not one.load.is_down and not self._is_gpu_taken(one)]
        if spare:
            engine = min(spare, key=lambda one: (one.node.power == RELEASED, one.node.token_cost))
            self.commit(engine, now, engine.node.start_s + _KEEP_S, reason)

    def _is_gpu_taken(self, engine: OwnEngine) -> bool:
        rivals = (one for one in self._engines if one is not engine and one.gpu == engine.gpu)
        return bool(engine.gpu) and any(one.node.power != RELEASED for one in rivals)

    def commit(self, engine: OwnEngine, now: float, keep_s: float, reason: str) -> None:
        """Commit an engine, and keep the policy from releasing it for `keep_s`."""
        engine.commit(now, reason)
        if not engine.is_on_demand:
            engine.keep_until_s = max(engine.keep_until_s, now + keep_s)

    def record(self, now: float, *, missed: bool) -> list[on.Command]:
        """Record the end of an own request. Attainment below its floor commits all engines for a while."""
        self._missed.append(missed)
        if len(self._missed) > _JUDGED:
            self._missed.popleft()
        if not missed or sum(self._missed) <= (1.0 - self.limits.min_attainment) * _JUDGED + 1e-9:
            return []
        self._missed.clear()
        was_saving = any(engine.node.withdrawn and not engine.is_on_demand for engine in self._engines)
        reason = "attainment is below capacity.min_attainment"
        self.commit_all(now, reason)
        return [on.AllStarted(reason)] if was_saving else []

    def keep_minimum(self, now: float) -> None:
        """Commit engines until each model has `min_running` that answer or start."""
        for model in dict.fromkeys(model for engine in self._engines if engine.node.withdrawn for model in engine.models):
            engines = _serving(model, self._engines)
            for _ in range(self.limits.min_running - sum(map(_is_committed, engines))):
                self.commit_one((one for one in engines if one.keeps_minimum), now, "capacity.min_running")

    def update(self, engine: OwnEngine, now: float) -> list[on.Command]:
        """Move an engine to its next state; return the command that makes it so."""
        node, before = engine.node, engine.node.power
        if engine.is_paused:
            node.power = DRAINING if engine.load.running else RELEASED
        elif before == RELEASED and engine.gpu:
            return []  # it waits for its turn
        elif before == RELEASED:
            if node.withdrawn and node.queue_head != NONE:  # not for a peer's offer, which is not paid yet
                self.commit(engine, now, node.start_s + _KEEP_S, "a request is waiting")
            if not node.withdrawn or self.limits.is_dry_run:
                self.expect_start(engine, now)
        elif self.limits.is_dry_run:
            node.power = STARTING if now < node.ready_s else SERVING
        elif before == DRAINING and node.withdrawn and node.queue_head == NONE and not any(node.tier_running):
            node.power = RELEASED  # also with a peer's offer, likewise
        else:
            power.update(node, engine.load.record, now)
        if (before == RELEASED) == (node.power == RELEASED):
            return []
        return [self.released(engine, now) if node.power == RELEASED else on.StartEngine(engine.index)]

    def released(self, engine: OwnEngine, now: float) -> on.Command:
        """Forget that an engine has failed, which its next start will show; return the command that stops it."""
        engine.is_overdue = False
        engine.set_availability(now, answers=True, is_paused=engine.is_paused)
        return on.ReleaseEngine(engine.index)

    def expect_start(self, engine: OwnEngine, now: float) -> None:
        """Hold the engine's requests until it reports that it has started."""
        engine.node.power, engine.node.ready_s = STARTING, math.inf
        self._starts.setdefault(engine.index, deque()).append(now)
        self._recent_starts(engine, now)

    def started(self, engine: OwnEngine, now: float) -> None:
        """Put an engine into service, also one that somebody else has started, unless another holds its GPU."""
        if engine.node.power == RELEASED and self._is_gpu_taken(engine):
            return
        if engine.node.power == RELEASED and not engine.is_paused:
            self.commit(engine, now, self.limits.all_on_s, "somebody else started it")
        engine.node.power, engine.node.ready_s = SERVING, now
        engine.is_overdue, engine.used_s = False, now
        if not engine.is_on_demand:
            engine.keep_until_s = max(engine.keep_until_s, now + min(self.limits.all_on_s, _KEEP_S))
        engine.set_availability(now, answers=True, is_paused=engine.is_paused)


def _is_committed(engine: OwnEngine) -> bool:
    return not (engine.node.withdrawn or engine.load.is_down or engine.is_overdue)


def _serving(model: str, engines: Iterable[OwnEngine]) -> list[OwnEngine]:
    return [engine for engine in engines if model in engine.models]
