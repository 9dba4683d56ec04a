"""Sets the number of replicas by the operator's command, and backs off if the number that runs does not follow."""

import asyncio
import logging
import math
from collections.abc import Awaitable, Callable
from enum import Enum

from live_bridge.clock import Clock
from live_bridge.engine.controller import Tell
from live_bridge.errors import UserError

LOG = logging.getLogger(__name__)
MAX_PAUSE_S = 3600.0
"""Market seconds of the longest pause. A problem that has stayed away for as long counts as new."""
QUICK_RETRIES_S = 1.0, 2.0
"""Market seconds after which a failed command is repeated, before it counts as refused."""
_OVERLAP_S = 60.0
"""Market seconds after a node's start in which the node that it replaces may still have set a lower number."""
_RETRY_WITHIN_S = 30.0
"""A command that has taken longer to fail is not repeated."""


class Problem(Enum):
    REFUSED = "refused"
    MISSING = "missing"  # fewer replicas run than the command has asked for
    SURPLUS = "surplus"


_FIRST_PAUSE_S = {Problem.REFUSED: 30.0, Problem.MISSING: 300.0, Problem.SURPLUS: 300.0}


class Scaler:
    """Runs the command when the wanted number changes, and never to undo what somebody else has done. Times are market seconds."""

    def __init__(self, scale: Callable[[int], Awaitable[None]], clock: Clock, tell: Tell, on_end: Callable[[], None]) -> None:
        """`on_end` is called when a command has ended."""
        self.count: int | None = None
        """The number that the orchestrator is believed to have."""
        self.error: str | None = None
        self.problem: Problem | None = None
        self._scale, self._clock, self._tell, self._on_end = scale, clock, tell, on_end
        self._command: asyncio.Task[None] | None = None
        self._surplus_since_s = math.inf
        self._reached = 0  # the most that have run of `count`
        self._repeats_until_s = clock.now() + _OVERLAP_S
        self._pauses: dict[Problem, tuple[float, float]] = {}  # length and end of the latest one

    @property
    def is_busy(self) -> bool:
        return self._command is not None

    @property
    def has_yielded(self) -> bool:
        """Whether the node has no say in the number for now, and only routes."""
        return self.problem in (Problem.REFUSED, Problem.SURPLUS) and self._is_paused

    @property
    def _is_paused(self) -> bool:
        return self.problem is not None and self._clock.now() < self._pauses[self.problem][1]

    def has_lost(self, running: int) -> bool:
        """Return whether a replica has ended unasked, and none has taken its place, as in a rollout that is stuck."""
        return running < min(self._reached, self.count or 0)

    def step(self, wanted: int, running: int, *, is_overdue: bool, surplus_s: float, hint: str) -> None:
        """Run the command if that is due.

        is_overdue   a replica has not started within start_timeout_s
        surplus_s    time for which more may run than are wanted, as in a rollout
        hint         why a replica that the name lists does not answer, if there is one
        """
        if self.is_busy or self.has_yielded:
            return
        now = self._clock.now()
        count = self.count = running if self.count is None else self.count
        self._reached = min(max(self._reached, running), count)
        self._surplus_since_s = min(self._surplus_since_s, now) if running > max(wanted, count) else math.inf
        if self.problem is Problem.SURPLUS or (self.problem is Problem.MISSING and running >= count):
            self._resolve(f"{running} replicas run, and the node sets their number")
        if wanted < count:
            self.ask(wanted)
        elif now - self._surplus_since_s > surplus_s:
            text = (
                f"scale_command has set {count} replicas, but {running} run, so the node only routes for now; "
                "remove the other autoscaler or scale_command, or check that the command names the right replicas"
            )
            self._report(Problem.SURPLUS, text)
        elif is_overdue and running < count and self.problem is not Problem.MISSING:
            advice = hint or "look for a pod that is pending or fails, and for another autoscaler that sets the number"
            self._report(Problem.MISSING, f"{count} replicas are wanted, but only {running} have started in time; {advice}")
        elif self.problem is Problem.MISSING and not self._is_paused:
            self._pause(Problem.MISSING)
            self.ask(wanted)
        elif wanted > max(count, running) and not self._is_paused:
            self.ask(wanted)
        elif now < self._repeats_until_s and self.has_lost(running):
            self._repeats_until_s = now
            self.ask(wanted)

    def ask(self, replicas: int) -> None:
        self._command = asyncio.create_task(self._run(replicas))

    async def _run(self, replicas: int) -> None:
        try:
            error = await self._try(replicas)
        finally:
            self._command = None
        if error:
            text = f"cannot set {replicas} replicas, so the node only routes for now: {error}"
            self._report(Problem.REFUSED, text, detail=str(error.__cause__ or ""))
        else:
            if replicas != self.count:
                self._tell(f"scaled to {replicas}", logging.INFO)
            self.count = replicas
            if self.problem is Problem.REFUSED:
                self._resolve("scale_command works again")
        self._on_end()

    async def _try(self, replicas: int) -> UserError | None:
        until_s = self._clock.now() + _RETRY_WITHIN_S
        for wait_s in (0.0, *QUICK_RETRIES_S):
            await self._clock.sleep(wait_s)
            try:
                await self._scale(replicas)
            except UserError as error:
                failure = error
                if self._clock.now() > until_s:
                    break
            else:
                return None
        return failure

    def _report(self, problem: Problem, text: str, detail: str = "") -> None:
        """`detail` goes to the log alone, since it may quote a secret."""
        self.problem, self.error = problem, text
        if self._pause(problem):
            self._tell(text, logging.WARNING)
            if detail:
                LOG.info("scale_command said: %s", detail)
        if self.has_yielded:
            self.count, self._surplus_since_s = None, math.inf

    def _pause(self, problem: Problem) -> bool:
        """Begin a pause, twice as long as the last one; return whether the problem is new."""
        now = self._clock.now()
        length_s, end_s = self._pauses.get(problem, (0.0, -math.inf))
        is_new = now > end_s + MAX_PAUSE_S
        length_s = _FIRST_PAUSE_S[problem] if is_new else min(2.0 * length_s, MAX_PAUSE_S)
        self._pauses[problem] = length_s, now + length_s
        return is_new

    def _resolve(self, text: str) -> None:
        self.problem = self.error = None
        self._tell(text, logging.INFO)

    def reset(self) -> None:
        """Forget all problems and pauses: the operator may have mended their cause."""
        if self.problem is not None:
            self.count = None
        self._reached = 0
        self.problem = self.error = None
        self._pauses.clear()

    async def close(self) -> None:
        if self._command is not None:
            self._command.cancel()
            await asyncio.wait([self._command])
