"""The loop that makes attempts at a request, and does what execution/retry.py decides after each failure."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterable

from live_bridge.engine.monitor import EngineMonitor
from live_bridge.engine.pool import EnginePool
from live_bridge.execution.attempt import PROXY_STATUSES, Attempt, Executor, Failure
from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.request import has_remote_media, uses_optional_feature
from live_bridge.execution.retry import Action, Candidates, RequestTraits, RetryBudget, Step, next_step

PAUSE_POLL_S = 0.5
"""Wall-clock seconds after which a request outside the scheduler's queues asks a paused engine again."""


class AttemptLoop:
    """Tries running replicas without the scheduler. Subclasses add the scheduler's queues, released engines and peers."""

    def __init__(
        self,
        job: InFlightRequest,
        pool: EnginePool,
        budget: RetryBudget,
        send: Callable[[], Awaitable[Attempt]],
        is_at_fault: Callable[[InFlightRequest], Awaitable[bool]] | None = None,
    ) -> None:
        """`send` makes one attempt on the engine `job.engine`; for `is_at_fault`, see EngineClient."""
        self.job = job
        self.pool = pool
        self.budget = budget
        self._send = send
        self._is_at_fault = is_at_fault

    async def run(self) -> None:
        """Continue until the last of `job.attempts` is final, or no executor takes the request."""
        self.budget.earn()
        while (attempt := await self.attempt()) and attempt.failure and self.can_continue():
            await self._look_behind_proxy(attempt)
            await self._probe_replicas()
            step, candidates = await self._decide()
            if step.uses_budget:
                self.budget.spend()
            if step.action is Action.FINISH or not (self.apply(step, candidates) or await self._wait_out_pause(attempt)):
                await self._judge_final_error(attempt)
                break
        if attempt and attempt.failure:
            self._doubt_engines()

    async def _wait_out_pause(self, attempt: Attempt) -> bool:
        """Return whether there is another attempt, on the same engine."""
        if attempt.is_paused:
            await asyncio.sleep(PAUSE_POLL_S)
            if any(one.is_paused and one.target == attempt.target for one in self.job.attempts[:-1]):
                self.job.attempts.pop()  # a pause may last for hours
        return attempt.is_paused

    async def _look_behind_proxy(self, attempt: Attempt) -> None:
        """A proxy also answers so if it limits the rate, or if this very request has crashed the engine."""
        is_suspect = attempt.failure is Failure.ERROR and attempt.response and attempt.response[0] in PROXY_STATUSES
        if is_suspect and isinstance(attempt.executor, int):
            engine = self.pool.engine_at(attempt)
            if await engine.is_cut_off():
                attempt.fail(Failure.ERROR, f"engine: {engine.error}")
                attempt.is_alive = False

    async def _probe_replicas(self) -> None:
        """Keep a request that is suspected of a crash from engines that are down already.

        A proxy answers alike if its engine was gone and if the request has crashed it, so only an earlier probe tells.
        """
        if any(one.may_have_crashed and (one.is_alive is False or not one.status) for one in self.job.attempts):
            await asyncio.gather(*(self.pool.monitors[index].is_cut_off() for index in self.candidates().running))

    def _doubt_engines(self) -> None:
        if not self.job.attempt.is_about_request:
            for attempt in self.job.attempts:
                if isinstance(attempt.executor, int) and attempt.failure is Failure.ERROR:
                    self.pool.engine_at(attempt).doubt(attempt)
                if isinstance(attempt.executor, int) and attempt.status == 401:
                    self.pool.engine_at(attempt).api.recheck(was_denied=True)

    async def _judge_final_error(self, attempt: Attempt) -> None:
        """Find out whether the request is to blame for an own engine's 500, since that is no miss."""
        is_unexplained = attempt.status == 500 and not (attempt.peer or attempt.is_request_fault or attempt.is_answered)
        if is_unexplained and attempt.is_alive is not False and self._is_at_fault and await self._is_at_fault(self.job):
            attempt.is_request_fault = True
            self.pool.health.excuse(self.job.attempts)

    async def _decide(self) -> tuple[Step, Candidates]:
        job = self.job
        traits = RequestTraits(job.facts.choices > 1, has_remote_media(job.body), uses_optional_feature(job.body))
        while True:
            candidates = self.candidates()
            step = next_step(job.attempts, traits, candidates, self.budget)
            if step.action is Action.CHECK_HEALTH:
                await asyncio.sleep(step.delay_s)
                await self._check_health()
            elif step.action is Action.SEND_CANARY:
                job.attempt.is_request_fault = await self.serves_canary()
                if job.attempt.is_request_fault:
                    self.pool.health.excuse(job.attempts)
            else:
                return step, candidates

    async def _check_health(self) -> None:
        for attempt in self.job.attempts:
            if isinstance(attempt.executor, int) and attempt.is_alive is None:
                engine = self.pool.engine_at(attempt)
                await engine.shared_poll()
                attempt.is_alive = engine.serves

    def untried(self) -> list[EngineMonitor]:
        """Return the engines that have not failed the request. One that was only busy can take over from one that fails."""
        attempts = self.job.attempts
        failed = {one.target for one in attempts if one.failure is not Failure.BUSY or attempts[-1].failure is Failure.BUSY}
        return [engine for engine in self.pool.listed if (engine.endpoint or engine.index) not in failed]

    def healthy(self, engines: Iterable[int]) -> list[Executor]:
        return [index for index in engines if self.pool.health.is_healthy(index, time.monotonic())]

    async def attempt(self) -> Attempt | None:
        """Return None if no executor takes the request."""
        return await self._send()

    def can_continue(self) -> bool:
        return not self.job.attempt.is_answered

    def candidates(self) -> Candidates:
        able = self.job.engines or self.pool.able(self.job.facts.model)
        engines = [one for one in self.untried() if one.is_in_service and one.alive and (not able or one.index in able)]
        running = [one.index for one in sorted(engines, key=lambda one: bool(one.is_suspect))]
        return Candidates(running, healthy=self.healthy(running))

    async def serves_canary(self) -> bool:
        """Return whether the engine that has just failed is known to serve a trivial request."""
        return False

    def apply(self, step: Step, candidates: Candidates) -> bool:
        """Prepare the next attempt; return whether there is one."""
        if step.action is not Action.REPEAT and candidates.running:
            self.job.engine = candidates.running[0]
        return step.action is Action.REPEAT or bool(candidates.running)
