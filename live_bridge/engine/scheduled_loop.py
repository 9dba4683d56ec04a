"""Attempts on the node's own engines, in the order of the scheduler's queues."""

from collections.abc import Awaitable
from functools import partial

from live_bridge.engine.attempt_loop import AttemptLoop
from live_bridge.engine.client import EngineClient
from live_bridge.engine.failover import Failover, is_avoided
from live_bridge.execution.assignment import Assignment, Failed, Local, Rejected
from live_bridge.execution.attempt import Attempt, Failure
from live_bridge.execution.job import LOCAL, PEER, InFlightRequest
from live_bridge.execution.retry import Action, Candidates, Step
from live_bridge.execution.writers import ResponseWriter
from live_bridge.scheduler.events import EngineAvoided, EngineBusy, EngineRefused
from wwwserve.market.autoscaler.placement import IS_DOWN, IS_STARTING


class ScheduledLoop(AttemptLoop):
    def __init__(self, job: InFlightRequest, sink: ResponseWriter, client: EngineClient, failover: Failover) -> None:
        self.runner = failover.runner
        super().__init__(
            job, client.engines, failover.budget, partial(client.attempt, job, sink, self.runner.clock.now), client.is_at_fault
        )
        self.sink = sink
        self.assignment: Assignment | None = None  # the latest one
        self._client = client
        self._failover = failover

    async def attempt(self) -> Attempt | None:
        job = self.job
        self.assignment = await self.next_assignment()
        while self.assignment == Local() and self.pool.monitors[job.engine].faults and self._steer_away():
            self.assignment = await self.next_assignment()
        if isinstance(self.assignment, Failed | Rejected):
            return None
        try:
            return await self.execute()
        finally:
            if len(job.attempts) > 1 or self.pool.monitors[job.engine].faults:
                self._failover.record(job, self.pool)

    def next_assignment(self) -> Awaitable[Assignment]:
        return self.job.next_assignment()

    def execute(self) -> Awaitable[Attempt]:
        return self._send()

    def _steer_away(self) -> bool:
        """Queue the request at another replica if its engine has just refused a similar one; return whether it has moved."""
        if not is_avoided(self.job, self.pool.engine_of(self.job)):
            return False
        candidates = self.candidates()
        if preferred := self._preferred(candidates):
            self.runner.dispatch(EngineRefused(self.job.id, [*preferred, *candidates.released], skips_queue=False))
        return bool(preferred)

    def _preferred(self, candidates: Candidates) -> list[int]:
        return [index for index in candidates.running if not is_avoided(self.job, self.pool.monitors[index])]

    def candidates(self) -> Candidates:
        readiness = self.runner.view.readiness(self.job.engines, self.runner.clock.now)
        usable = [one.index for one in self.untried() if readiness.get(one.index, IS_DOWN) < IS_DOWN]
        running = [index for index in usable if readiness[index] < IS_STARTING]
        return Candidates(running, [index for index in usable if index not in running], healthy=self.healthy(usable))

    async def serves_canary(self) -> bool:
        return await self._client.serves_canary(self.job)

    def apply(self, step: Step, candidates: Candidates) -> bool:
        job, last = self.job, self.job.attempt
        if last.was_received and last.failure is not Failure.DROPPED:
            self._failover.metrics.retry(PEER if last.peer else LOCAL)
        match step.action:
            case Action.WAIT:
                self.runner.dispatch(EngineBusy(job.id))
            case Action.REPEAT:
                job.set_assignment(Local())
            case Action.TRY_REPLICA:  # released ones remain an option, in case these are overloaded or go down
                if not last.status and last.endpoint == self.pool.engine_of(job).endpoint:
                    self.runner.dispatch(EngineAvoided(job.engine, self.pool.engine_of(job).stale_s))
                preferred = self._preferred(candidates) or candidates.running
                healthy = [index for index in preferred if index in candidates.healthy]
                self.runner.dispatch(EngineRefused(job.id, [*(healthy or preferred), *candidates.released], skips_queue=True))
            case Action.START_REPLICA:
                self.runner.dispatch(EngineRefused(job.id, candidates.released, skips_queue=False))
        return True
