"""Connects events to the state machine: logs each event with its commands, then executes them."""

import asyncio
from collections.abc import Callable
from typing import Any, get_args

from live_bridge.clock import Clock
from live_bridge.execution.assignment import Assignment, Failed, Local, Peer, Rejected
from live_bridge.execution.job import InFlightRequest
from live_bridge.observability.metrics import NodeMetrics
from live_bridge.scheduler import events as on
from live_bridge.scheduler.event_log import EventLog
from live_bridge.scheduler.events import to_json
from live_bridge.scheduler.recorder import Recorder
from live_bridge.scheduler.state_machine import Scheduler
from live_bridge.scheduler.view import SchedulerView
from wwwserve.market.profile import MAX_BATCH


class SchedulerRunner:
    """The state machine of a node, its clock, its event log, and the requests in flight by id.

    The parts that talk to peers `register` for the commands that they execute.
    """

    def __init__(
        self, scheduler: Scheduler, clock: Clock, log: EventLog, metrics: NodeMetrics, failed: Callable[[Exception], None]
    ) -> None:
        """`failed` gets the error of a command; the commands after it still run, since other requests wait for them."""
        self.scheduler = scheduler
        self.view = SchedulerView(scheduler)
        self.config = scheduler.config
        self.me = scheduler.config.me
        self.clock = clock
        self.jobs: dict[str, InFlightRequest] = {}
        self.recorder = Recorder(scheduler, self.jobs)
        self.before_admission: Callable[[], None] = lambda: None
        """Called before held requests are considered again, to report fresh measurements."""
        self._log = log
        self._failed = failed
        self._serial = 0
        self._prefix = f"{scheduler.config.me[:12]}.{scheduler.config.incarnation}"
        self._handlers: dict[type, Callable[[Any], object]] = {}
        self.register(on.RunLocally, lambda run: self._run_on(run.request, 0))
        self.register(on.RunOnEngine, lambda run: self._run_on(run.request, run.engine))
        self.register(on.SendWork, lambda work: self._assign(work.request, Peer(work.peer)))
        self.register(on.Fail, lambda fail: self._assign(fail.request, Failed(fail.reason, self.view.balance().free_micro)))
        self.register(on.Reject, lambda reject: self._assign(reject.request, Rejected(reject.reason, reject.retry_s)))
        self.register(on.CancelDuplicate, lambda cancel: self._assign(cancel.duplicate, Failed("no peer takes the duplicate")))
        self.register(on.Ignored, lambda ignored: metrics.ignored(ignored.reason))
        self.register(on.Accept, lambda _: None)  # the task that has dispatched the offer answers it
        self.register(on.Decline, lambda _: None)
        self.register(on.Price, lambda _: None)
        self.register(on.AdmitLater, self._admit_later)

    def register[C: on.Command](self, kind: type[C], handler: Callable[[C], None]) -> None:
        """Let `handler` execute the commands of a kind. It must return at once, and spawn what takes time."""
        self._handlers[kind] = handler

    def check_handlers(self) -> None:
        """Fail when the node starts, and not at the first command that no part executes."""
        for kind in (*get_args(on.Command), *on.MESSAGES.values()):
            if kind not in self._handlers and kind is not on.Message:
                raise NotImplementedError(f"no part executes the command {kind.__name__}; one must call runner.register for it")

    @property
    def terms(self) -> Any:
        """The market's terms, as a record: money in micro-credits."""
        return self.scheduler.world.terms[0]

    def next_id(self) -> str:
        """Return a new request id, unique among all nodes and runs of this node."""
        self._serial += 1
        return f"{self._prefix}.{self._serial}"

    def dispatch(self, event: on.Event) -> list[on.Command]:
        """Handle an event now; execute the commands and return them.

        The log shows an event that raises in the state machine without commands; a replay raises there, too, with the same state.
        """
        if isinstance(event, (on.RequestArrived, on.WorkReceived)) and (job := self.jobs.get(event.request)):
            event.sequences = min(job.facts.choices, MAX_BATCH)  # a client can state any number
            event.samples = min(job.samples, MAX_BATCH)
        now = self.clock.now()
        commands: list[on.Command] | None = None
        try:
            commands = self.scheduler.handle(event, now)
        finally:
            logged = None if commands is None else [*map(to_json, commands)]
            self._log.write([now, to_json(event), logged])
        try:
            self.recorder.handled(event, commands, now)
        except Exception as error:  # noqa: BLE001 - requests wait for the commands
            self._failed(error)
        for command in commands:
            try:
                self._handlers[type(command)](command)
            except Exception as error:  # noqa: BLE001 - every error is reported
                self._failed(error)
        return commands

    def _admit_later(self, command: on.AdmitLater) -> None:
        def admit() -> None:
            if self.jobs:  # otherwise the node may have shut down
                self.before_admission()
                self.dispatch(on.AdmissionDue())

        asyncio.get_running_loop().call_later(self.clock.to_wall_seconds(command.delay_s), admit)

    def _run_on(self, request: str, engine: int) -> None:
        job = self.jobs.get(request)
        if job is not None:
            job.engine = engine
            job.set_assignment(Local())

    def _assign(self, request: str, assignment: Assignment) -> None:
        job = self.jobs.get(request)
        if job is not None:
            job.set_assignment(assignment)
