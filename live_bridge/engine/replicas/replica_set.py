"""Assigns the replicas behind one name to the node's engines, and asks for as many as the policy wants.

The orchestrator chooses which replica ends. So the scheduler only knows numbered slots, and a slot whose replica leaves takes over
that of a released one. Slots are reused, which bounds files, metric series and memory.
"""

import asyncio
import logging
import math
from collections.abc import Callable
from contextlib import AsyncExitStack, suppress
from functools import partial
from typing import Any

from live_bridge.config import MAX_REPLICAS, EngineSettings
from live_bridge.context import NodeContext
from live_bridge.engine.driver import scale
from live_bridge.engine.entries import Entry, EntryOwner, Evidence
from live_bridge.engine.monitor import engine_key
from live_bridge.engine.periodic import cancel_all, every
from live_bridge.engine.replicas.discovery import LOOKUP_S, Discovery, ReplicaMonitor
from live_bridge.engine.replicas.in_use import why_needed
from live_bridge.engine.replicas.scaler import MAX_PAUSE_S, Scaler
from live_bridge.engine.replicas.slot import ReplicaSlot
from live_bridge.engine.states import Wanted
from live_bridge.errors import UserError
from live_bridge.http.client import HttpClient
from live_bridge.node_plan import NodePlan
from live_bridge.scheduler.events import EnginePaused
from live_bridge.variables import as_written

_PROBE_S = 0.25
"""Wall-clock seconds for which a change of addresses waits for probes, so that a new replica can replace an old one at once."""
_LOOKUP_PATIENCE_S = 10.0
"""Wall-clock seconds after which failing lookups are reported."""
_FIRST_CHECK_PAUSE_S = 120.0
"""Market seconds after a start for a model that no replica had. It doubles with each further one."""


class ReplicaSet(Entry):
    def __init__(self, settings: NodePlan, node: NodeContext, client: HttpClient, fleet: EntryOwner) -> None:
        """Raise a UserError if the file with the engine's key cannot be read."""
        super().__init__(settings, node, client, fleet)
        self.all_slots: list[ReplicaSlot] = []
        self.scaler = Scaler(lambda replicas: scale(self.settings, replicas), node.runner.clock, self._tell, self.wake)
        self.is_scaled = self._should_scale
        """Whether the slots follow the policy. Otherwise they follow the addresses."""
        self._headers = engine_key(settings)
        self._discovery = Discovery(self._monitor_at, self._monitor_at(None).root)
        self._spares: list[ReplicaMonitor] = []  # in no slot
        self._probes: dict[ReplicaMonitor, asyncio.Task[None]] = {}
        self._tasks: list[asyncio.Task[None]] = []
        self._woken = asyncio.Event()
        self._last_wanted = self._max_replicas
        self.why_kept: str | None = None
        """Why the number must not fall now. The orchestrator may end any replica."""
        self._is_leaving = self._checks_models = False
        self._next_check_s, self._check_pause_s = -math.inf, _FIRST_CHECK_PAUSE_S
        self._failing_since_s = math.inf  # of lookups
        self._problems: dict[str, str] = {}  # by kind, beside that of the scaler

    @property
    def all_engines(self) -> list[ReplicaSlot]:
        return self.all_slots

    @property
    def engines(self) -> list[ReplicaSlot]:
        return [slot for slot in self.all_slots if not slot.is_parked]

    @property
    def wanted(self) -> int:
        return sum(slot.holds_replica or slot.wanted is Wanted.RUNNING for slot in self.engines)

    @property
    def has_stand_in(self) -> bool:
        return any(slot.provider.node.overdue for slot in self.all_slots)

    @property
    def _unpaused(self) -> list[ReplicaSlot]:
        return [slot for slot in self.engines if not slot.provider.is_paused]

    @property
    def _max_replicas(self) -> int:
        return min(self.settings.engine.max_replicas or 0, MAX_REPLICAS)

    @property
    def _should_scale(self) -> bool:
        return bool(self._max_replicas) and not (self.settings.capacity.dry_run or self.scaler.has_yielded)

    # -- life cycle

    def is_described_by(self, engine: EngineSettings, evidence: Evidence) -> bool:
        """It is known by its URL alone."""
        return engine.identity == self.settings.engine.identity

    async def open(self) -> None:
        """A set that was paused stays so, whatever its size is now. One that was paused in part keeps its other engines."""
        await self._discovery.look_up()
        self._discovery.update()
        await asyncio.gather(*(monitor.probe() for monitor in self._spares))
        self._discovery.update()
        count = self._max_replicas if self.is_scaled else max(sum(monitor.is_listed for monitor in self._spares), 1)
        were_paused = self._fleet.state_file.replicas(self.settings.engine)
        if any(were_paused.values()):
            count = min(max(count, *were_paused), MAX_REPLICAS)
        slots = [self._add_slot() for _ in range(count)]
        for slot in slots if were_paused and all(were_paused.values()) else ():
            self._node.runner.dispatch(EnginePaused(slot.monitor.index, is_paused=True))

    def _add_slot(self) -> ReplicaSlot:
        spare = self._best_spare()
        if spare:
            self._use(spare)
        settings = self.settings.replica(len(self.all_slots) + 1)
        slot = self._fleet.add(settings, spare or self._monitor_at(None), partial(ReplicaSlot, owner=self), AsyncExitStack())
        self.all_slots.append(slot)
        return slot

    def start(self, failed: Callable[[BaseException], None]) -> None:
        runner = self._node.runner
        rounds = self._look_up, self._follow_slots  # the second runs forever, and is restarted after an error
        self._tasks = [asyncio.create_task(every(runner, LOOKUP_S * runner.clock.time_scale, work, failed)) for work in rounds]

    def configure(self, settings: NodePlan) -> None:
        was_dry_run, engine = self.settings.capacity.dry_run, settings.engine
        super().configure(settings)
        with suppress(UserError):  # the reload has checked the file
            self._headers = engine_key(self.settings)
        for monitor in self._spares:
            monitor.headers = self._headers
        for number, slot in enumerate(self.all_slots, 1):
            slot.configure(engine.replica(number))
        self.scaler.reset()
        begins_dry_run = settings.capacity.dry_run and not was_dry_run
        if begins_dry_run and self._max_replicas and not self.scaler.is_busy and self.wanted < self._max_replicas:
            self.scaler.ask(self._max_replicas)  # bring back what the node has stopped
        self.wake()

    async def check_models(self) -> None:
        """Start a replica if none runs: the operator may have changed their model. Wait for the first that starts."""
        now = self._node.runner.clock.now()
        if not self.is_scaled or self._discovery.running or not self._unpaused:
            return
        if not self.wanted and now >= self._next_check_s:
            self._checks_models = True
            self._next_check_s = now + self._check_pause_s
            self._check_pause_s = min(2.0 * self._check_pause_s, MAX_PAUSE_S)
            self._unpaused[0].start_now()
        models = set(self.all_slots[0].monitor.models)
        while self._awaits_first_replica:
            await asyncio.sleep(_PROBE_S)
        if (sibling := self._sibling()) and sibling.models.keys() != models:
            self._next_check_s, self._check_pause_s = -math.inf, _FIRST_CHECK_PAUSE_S

    @property
    def _awaits_first_replica(self) -> bool:
        is_starting = any(slot.wanted is Wanted.RUNNING and not slot.is_late for slot in self.engines)
        return self.is_scaled and is_starting and self._sibling() is None

    def leave(self) -> None:
        """Only its successor sets the number from now on."""
        self._is_leaving = True

    async def close(self, *, is_removed: bool = False) -> None:
        """Leave the number of replicas as it is."""
        if is_removed:
            self._fleet.tell(f"replica set {self.label} is no longer in the settings; its replicas stay as they are", logging.INFO)
        tasks, self._tasks, self.is_scaled = self._tasks, [], False
        await cancel_all([*tasks, *self._probes.values()])
        await self.scaler.close()
        for slot in self.all_slots:
            slot.abort_stop()
        for monitor in self._spares:
            self._fleet.pool.forget(monitor)
        self._spares.clear()

    # -- the loops

    def wake(self) -> None:
        self._woken.set()

    async def _follow_slots(self) -> None:
        while True:
            await self._woken.wait()
            self._woken.clear()
            self.look()

    async def _look_up(self) -> None:
        await self._discovery.look_up()
        self._discovery.update(expected=self.scaler.count)
        for monitor in self._spares:
            if monitor not in self._probes:
                self._probes[monitor] = asyncio.create_task(monitor.probe())
                self._probes[monitor].add_done_callback(partial(self._end_probe, monitor))
        if self._probes:
            await asyncio.wait(self._probes.values(), timeout=_PROBE_S)
        self.look()

    def _end_probe(self, monitor: ReplicaMonitor, _probe: object) -> None:
        del self._probes[monitor]

    def look(self) -> None:
        """Move slots and replicas towards each other, and their number towards the wanted one."""
        if not self._tasks:
            return
        self._discovery.update(expected=self.scaler.count)
        if self.is_scaled != self._should_scale:
            self._switch_mode()
        self._assign()
        self._resize()
        self._share()
        self._protect()
        for slot in self.engines:
            slot.step()
        if self.is_scaled and not self._is_leaving:
            self._scale()
        self._report_problems()
        for monitor in [*filter(self._discovery.has_left, self._spares)]:
            self._spares.remove(monitor)
            self._fleet.pool.forget(monitor)
            del self._discovery.monitors[str(monitor.address)]

    def _switch_mode(self) -> None:
        self.is_scaled = not self.is_scaled
        self.scaler.count = None
        for slot in self.all_slots:
            slot.abort_stop()
        if not self.is_scaled:
            self._assign()
            self._resize()
        self._fleet.describe()

    def _assign(self) -> None:
        """Give the best spare replicas to the slots that have the worst."""
        for slot in self.all_slots:
            if not slot.is_vacant and not self._needs_replica(slot):
                self._swap(slot, None)
        for slot in sorted(filter(self._needs_replica, self.all_slots), key=lambda slot: slot.monitor.rank, reverse=True):
            spare = self._best_spare() if self.is_scaled or not slot.provider.is_paused else None
            is_lost = slot.monitor.has_ended if self.is_scaled else not slot.monitor.is_listed
            if spare and spare.rank < slot.monitor.rank:
                self._swap(slot, spare)
            elif is_lost and not slot.is_vacant:
                self._swap(slot, None)

    def _needs_replica(self, slot: ReplicaSlot) -> bool:
        return slot.holds_replica if self.is_scaled else not slot.is_parked

    def _resize(self) -> None:
        """Keep max_replicas engines, or else one for each address, and at least one. A set that is paused gains none."""
        is_paused = not self._unpaused
        for number, slot in enumerate(self.all_slots, 1):
            if self.is_scaled:
                is_surplus = number > self._max_replicas
            else:
                is_surplus = slot.is_vacant and not slot.provider.is_paused and len(self._unpaused) > 1
            if is_surplus and not slot.is_parked:
                slot.park()
                self.wake()
        former, added = [*self.all_slots], []
        while not self.engines or (self._lacks_engine() and not is_paused):
            parked = next((slot for slot in self.all_slots if slot.is_parked), None)
            if parked is None:
                added.append(self._add_slot())
                continue
            if not self.is_scaled:
                self._swap(parked, self._best_spare())
            parked.unpark(is_released=self.is_scaled)
        if added:
            self._fleet.run_added(added, like=former)

    def _lacks_engine(self) -> bool:
        if self.is_scaled:
            return len(self.engines) < self._max_replicas
        return len(self.engines) < MAX_REPLICAS and self._best_spare() is not None

    def _share(self) -> None:
        """Keep slots without a replica up to date with the others."""
        sibling = self._sibling()
        for slot in self.all_slots:
            if slot.is_vacant and sibling:
                slot.monitor.resemble(sibling)
            if slot.is_vacant and not (slot.is_parked or self.is_scaled):
                slot.monitor.error = self._discovery.error

    def _protect(self) -> None:
        """Keep the scheduler from releasing an engine while the end of some replica would be a loss."""
        self._checks_models = self._checks_models and self._awaits_first_replica
        serving, reason = self._discovery.serving, None
        if self._checks_models:
            reason = "a request names a model that its former replicas did not have"
        elif self.is_scaled and serving and self.scaler.has_lost(len(serving)):
            reason = "a replica has ended, and none has taken its place yet"
        elif self.is_scaled and len(serving) > 1:
            reason = why_needed(serving, self.settings, self._node.runner.clock.now())
        has_changed = (reason is None) != (self.why_kept is None)
        self.why_kept = reason
        if has_changed:
            self._fleet.describe(self.all_slots)

    def _scale(self) -> None:
        self._last_wanted = self.wanted
        errors = (f"{one.address}: {one.error}" for one in self._spares if one.is_listed and one.error and not one.alive)
        self.scaler.step(
            self._last_wanted,
            self._discovery.running,
            is_overdue=any(slot.is_late for slot in self.engines),
            surplus_s=self.settings.engine.stop_timeout_s * self._node.runner.clock.time_scale,
            hint=next(errors, ""),
        )

    def _report_problems(self) -> None:
        """A name has no address while the node waits for a first replica, or wants none."""
        discovery, clock = self._discovery, self._node.runner.clock
        is_usual = self.is_scaled and not discovery.running and not (discovery.is_name_server_down and self.scaler.count)
        self._failing_since_s = min(self._failing_since_s, clock.now()) if discovery.error and not is_usual else math.inf
        problems = {}
        if clock.to_wall_seconds(clock.now() - self._failing_since_s) > _LOOKUP_PATIENCE_S:
            problems["lookup"] = str(discovery.error)
        advice = f"a node uses at most {MAX_REPLICAS}; give the others their own name and node"
        if (self.settings.engine.max_replicas or 0) > MAX_REPLICAS:
            problems["size"] = f"max_replicas is {self.settings.engine.max_replicas}, but {advice}"
        elif discovery.ignored:
            problems["size"] = f"{discovery.host} has {MAX_REPLICAS + discovery.ignored} addresses, but {advice}"
        for kind in problems.keys() - self._problems.keys():
            self._tell(problems[kind], logging.WARNING)
        if "lookup" in self._problems and not discovery.error:
            self._tell("lookups work again", logging.INFO)
        self._problems = problems

    # -- replicas

    def _monitor_at(self, address: str | None) -> ReplicaMonitor:
        node = self._node
        monitor = ReplicaMonitor(self.settings, self._client, node.runner.clock, self._headers, node.metrics.reading, address)
        monitor.replica_set, monitor.on_failure = self, self.look
        if sibling := self._sibling() or next((slot.monitor for slot in self.all_slots), None):
            monitor.resemble(sibling)
        if address is not None:
            self._keep(monitor)
        return monitor

    def _sibling(self) -> ReplicaMonitor | None:
        """Return the newest replica that serves."""
        serving = [slot.monitor for slot in self.all_slots if slot.monitor.alive and slot.monitor.models]
        return max(serving, key=lambda monitor: monitor.found_s, default=None)

    def _best_spare(self) -> ReplicaMonitor | None:
        usable = [one for one in self._spares if one.is_listed and one.is_probed and (one.alive or not self.is_scaled)]
        return min(usable, key=lambda monitor: monitor.rank, default=None)

    def _keep(self, monitor: ReplicaMonitor) -> None:
        self._spares.append(monitor)
        self._fleet.pool.unassigned.append(monitor)

    def _use(self, monitor: ReplicaMonitor) -> None:
        self._spares.remove(monitor)
        self._fleet.pool.unassigned.remove(monitor)

    def _swap(self, slot: ReplicaSlot, spare: ReplicaMonitor | None) -> None:
        former, monitor = slot.monitor, spare or self._monitor_at(None)
        if spare:
            self._use(spare)
            self._fleet.tell(f"engine {slot.settings.label} is now at {spare.address}", logging.INFO)
        else:
            monitor.resemble(former)
        if not (spare or self.is_scaled or slot.is_parked):
            self._fleet.tell(f"engine {slot.settings.label} at {former.address} has left", logging.INFO)
        if not slot.is_vacant:
            self._keep(former)
        self._fleet.pool.swap(former, monitor)
        slot.take(monitor)
        self._fleet.note_new_monitors([slot], like=self.all_slots)

    # -- for the operator

    def report(self) -> dict[str, Any]:
        return {
            "name": self.label,
            "url": as_written(self.settings.engine.url),
            "wanted": self._last_wanted if self._max_replicas and not self.settings.capacity.dry_run else None,
            "running": self._discovery.running,
            "max_replicas": self._max_replicas or None,
            "error": "; ".join(filter(None, (self.scaler.error, *self._problems.values()))) or None,
        }

    def _tell(self, text: str, level: int) -> None:
        self._fleet.tell(f"replica set {self.label}: {text}", level)
