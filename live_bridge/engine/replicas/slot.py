"""One engine of a replica set, as the scheduler knows it. Replicas take this slot in turn."""

from collections.abc import Awaitable, Callable
from typing import Protocol

from live_bridge.engine.billing import Bill
from live_bridge.engine.controller import EngineController, Tell
from live_bridge.engine.driver import EngineDriver
from live_bridge.engine.replicas.discovery import ReplicaMonitor
from live_bridge.engine.replicas.scaler import Scaler
from live_bridge.engine.states import SERVING, SILENT, STARTING, STOPPED, STOPPING, UNKNOWN, Finding, Observed, Wanted
from live_bridge.errors import UserError
from live_bridge.scheduler import events as on
from live_bridge.scheduler.runner import SchedulerRunner


class SlotOwner(Protocol):
    scaler: Scaler
    is_scaled: bool
    why_kept: str | None

    @property
    def has_stand_in(self) -> bool: ...

    @property
    def wanted(self) -> int: ...

    def wake(self) -> None: ...


class ReplicaSlot(EngineController):
    """It starts and stops nothing itself: its set counts the slots that want a replica, and hands out those that run."""

    monitor: ReplicaMonitor

    def __init__(
        self, runner: SchedulerRunner, monitor: ReplicaMonitor, driver: EngineDriver, bill: Bill, tell: Tell, owner: SlotOwner
    ) -> None:
        super().__init__(runner, monitor, driver, bill, tell)
        self.is_parked = False
        """Whether it is no engine of the node for now. The scheduler keeps it, paused, with the demand that it has measured."""
        self._owner = owner
        self._started_from = UNKNOWN

    @property
    def is_vacant(self) -> bool:
        return self.monitor.address is None

    @property
    def holds_replica(self) -> bool:
        """Whether it is on, or on its way there."""
        return not self.is_parked and self.observed not in (STOPPING, STOPPED)

    @property
    def can_stop(self) -> bool:
        return self._owner.is_scaled and self.settings.can_stop

    @property
    def is_releasable(self) -> bool:
        return (self.can_stop and not self._is_kept) or self._is_dry_run

    @property
    def _is_kept(self) -> bool:
        return self.holds_replica and self._owner.why_kept is not None

    @property
    def is_late(self) -> bool:
        """Whether it has waited for a replica for start_timeout_s."""
        is_waiting = self.is_vacant and self.observed is STARTING
        return is_waiting and self._clock.to_wall_seconds(self._elapsed_s) > self.settings.start_timeout_s

    @property
    def _can_start(self) -> bool:
        return self._owner.is_scaled and not self.is_parked

    @property
    def _overdue_s(self) -> float:
        """Only a measured start time asks for a stand-in, and for one at a time. A replica that is replaced may first drain."""
        settings, scale = self.settings, self._clock.time_scale
        if not self.start_s or self._owner.has_stand_in:
            return settings.start_timeout_s * scale
        drain_s = settings.stop_timeout_s * scale if self._started_from in (SERVING, SILENT) else 0.0
        return min(super()._overdue_s + drain_s, settings.start_timeout_s * scale)

    def _has_seen_whole_start(self, took_s: float) -> bool:
        """Not if the replica was there already, replaces another, has been pending, or was not asked for."""
        is_new = self._can_start and self.monitor.found_s > self._clock.now() - took_s
        return self._started_from is STOPPED and is_new and self._clock.to_wall_seconds(took_s) < self.settings.start_timeout_s

    def _probe_result(self) -> Finding | None:
        if self.is_parked:
            return None
        if self.observed is STOPPING:
            scaler = self._owner.scaler
            is_done = not scaler.is_busy and (scaler.count or 0) <= self._owner.wanted
            is_wanted_again = self.wanted is Wanted.RUNNING  # it does not wait for the command, which may hang
            return Finding.DOWN if self.is_vacant and (is_done or is_wanted_again) else None
        return Finding.UP if self.monitor.alive else Finding.DOWN

    def _failure(self) -> UserError | None:
        """The orchestrator restarts what fails, and the set reports what stays away."""
        return None

    def _act(self, work: Callable[[], Awaitable[None]]) -> None:
        self._owner.wake()

    def _enter(self, state: Observed, *, has_failed: bool) -> None:
        if state is STARTING:
            self._started_from = self.observed
        super()._enter(state, has_failed=has_failed)

    def why_running(self) -> str | None:
        reason = super().why_running()
        if reason and self._owner.scaler.has_yielded:
            return "the node only routes for now"
        return self._owner.why_kept if reason and self._is_kept else reason

    def start_now(self) -> None:
        self._runner.dispatch(on.EngineStarting(self.monitor.index))

    def count(self) -> None:
        if self.is_parked:
            self.meter.counted_s = self._clock.now()
        super().count()

    def take(self, monitor: ReplicaMonitor) -> None:
        """Let another replica, or none, be this engine. Requests under way finish on the former one."""
        former, self.monitor = self.monitor, monitor
        monitor.settings, monitor.headers = former.settings, former.headers
        monitor.in_service, former.in_service = former.in_service, lambda: False
        monitor.traffic.requests = former.traffic.requests
        former.interrupt()
        if self.is_vacant and self._can_start and self.observed in (SERVING, SILENT):  # requests wait for its replacement
            self._started_from = self.observed
            self._assume(STARTING)

    def abort_stop(self) -> None:
        """The node has lost its say in the number of replicas."""
        if self.observed is STOPPING:
            self._assume(UNKNOWN)

    async def until_released(self) -> bool:
        await super().until_released()
        has_failed = self.provider.is_paused and self._owner.scaler.has_yielded
        if has_failed:
            self.error = UserError(str(self._owner.scaler.error))
        return not has_failed

    def park(self) -> None:
        self.count()
        self.is_parked = True
        self._assume(STOPPED)
        self._runner.dispatch(on.EnginePaused(self.monitor.index, is_paused=True))

    def unpark(self, *, is_released: bool) -> None:
        self.count()
        self.is_parked = False
        self._assume(STOPPED if is_released else UNKNOWN)
        self._runner.dispatch(on.EnginePaused(self.monitor.index, is_paused=False))
        if is_released:
            self._runner.dispatch(on.EngineStopped(self.monitor.index))
