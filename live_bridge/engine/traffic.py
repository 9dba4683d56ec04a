"""The requests of this node at one engine: those in flight, and the times and sizes of the latest that have ended."""

import asyncio
import math
import time
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager

from live_bridge.clock import Clock
from live_bridge.engine.adapters import Adapter
from live_bridge.engine.cache_hits import cached_part
from live_bridge.engine.progress import StreamProgress
from live_bridge.engine.speed import Measured
from live_bridge.execution.attempt import CANCELLED, FAILED_BEFORE_OUTPUT, REJECTED
from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.request import EMBEDDINGS, READING

_REMEMBERED = 2048
"""Latest requests from which an engine's speed is learned."""


class Execution:
    """The task that waits for an engine's answer, and can be called back. asyncio.timeout costs several times as much."""

    __slots__ = ("_is_recalled", "_task", "start_s")
    start_s: float

    def __init__(self) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._task, self._is_recalled = task, False

    def recall(self) -> None:
        """Cancel the wait; for other tasks."""
        if not self._is_recalled:
            self._is_recalled = self._task.cancel()

    def was_recalled(self) -> bool:
        """Return whether `recall` alone has cancelled the task, which may then go on."""
        return self._is_recalled and self._task.uncancel() == 0


class Traffic:
    def __init__(self, clock: Clock, adapter: Callable[[], Adapter], shared_cache_tokens: Callable[[], int]) -> None:
        self.in_flight = 0
        """Requests of this node that the engine is executing."""
        self.requests = 0
        """Requests of this node that were sent to it."""
        self.executions: dict[InFlightRequest, Execution] = {}
        """Requests that it is executing, and their tasks."""
        self.served: deque[Measured] = deque(maxlen=_REMEMBERED)
        self.hit_share = 0.0
        """Share of its latest prompts' tokens that were cached."""
        self.reports_hits = False  # its `usage` has shown one, so a 0 there is no placeholder
        self.progress = StreamProgress()
        self.output_s = -math.inf
        """When an answer last grew or was completed, in market seconds."""
        self._clock = clock
        self._adapter = adapter
        self._shared_cache_tokens = shared_cache_tokens
        self._streamed = 0  # tokens in the answers under way
        self._reserved_tokens = 0
        self._turn = asyncio.Lock()
        self._freed = asyncio.Event()

    @contextmanager
    def in_use(self) -> Iterator[None]:
        """Count a request that the scheduler does not know: the engine is not stopped under it."""
        self.in_flight += 1
        try:
            yield
        finally:
            self.in_flight -= 1

    @asynccontextmanager
    async def room_for(self, tokens: int) -> AsyncIterator[None]:
        """Reserve a part of a cache whose overflow fails all running requests, in the order of arrival. A larger one runs alone."""
        async with self._turn:
            while self._reserved_tokens and self._reserved_tokens + tokens > self._shared_cache_tokens():
                self._freed.clear()
                await self._freed.wait()
        self._reserved_tokens += tokens
        try:
            yield
        finally:
            self._reserved_tokens -= tokens
            self._freed.set()

    def has_spoken(self) -> bool:
        """Return whether answers of the engine have grown or ended since the last call: a busy one may neglect its monitor."""
        before, self._streamed = self._streamed, sum(job.tokens for job in self.executions)
        if self._streamed > before:
            self.output_s = self._clock.now()
        return before != self._streamed

    def first_token_s(self, job: InFlightRequest) -> float:
        """Return when the engine generated the first token of a stream, which may be long before its first output; 0 = unknown."""
        if job.attempt.role_s and self._adapter().role_follows_prefill:
            return job.attempt.role_s
        return job.first_s if job.is_answered and not job.may_hide_tokens else 0.0

    def cached_tokens(self, job: InFlightRequest, prompt_tokens: int) -> tuple[int, bool]:
        """Return the cached tokens of a prompt, and whether they are only assumed."""
        reported = job.attempt.reported_cached
        if reported or (reported == 0 and self.reports_hits):
            return reported, False
        return cached_part(job, prompt_tokens), True

    def record(self, job: InFlightRequest, start_s: float | None) -> None:
        """Remember the time and size of an attempt that has just ended. `start_s` is when it was sent, if not at its beginning."""
        attempt, facts, now = job.attempt, job.facts, self._clock.now()
        if attempt.outcome in (REJECTED, FAILED_BEFORE_OUTPUT):
            return
        if start_s is None:
            start_s = now - (time.monotonic() - attempt.started_s) * self._clock.time_scale
        if attempt.is_served:
            self.output_s = now
        if attempt.reported_cached:
            self.reports_hits = True
        prompt = attempt.prompt_tokens or job.expected_prompt
        output, is_exact = self._output_tokens(job)
        is_whole = attempt.is_served or (attempt.outcome == CANCELLED and output > 0)
        served = Measured(
            start_s, now, prompt, output, is_whole, self.first_token_s(job), *self.cached_tokens(job, prompt), not is_exact
        )
        self.served.extend(served.split(facts.choices, job.samples))
        if attempt.is_served and facts.choices == 1:
            self.progress.learn(job)

    def _output_tokens(self, job: InFlightRequest) -> tuple[int, bool]:
        """Return the tokens of an answer, and whether they tell its steps exactly. Reading a prompt takes one step."""
        attempt = job.attempt
        if not attempt.is_served:
            return (self.progress.tokens(job) if job.facts.stream else attempt.tokens), False
        if attempt.tokens:  # several choices take as long as the longest, which is known only if all have reached the limit
            tokens = self.progress.tokens(job) if job.facts.stream else attempt.tokens
            return tokens, job.facts.choices == 1 or (job.has_limit and attempt.tokens >= job.facts.most)
        if job.facts.needs_store:  # it may run in the background
            return 0, False
        if job.path == EMBEDDINGS or job.path in READING or (attempt.prompt_tokens and not attempt.text_tokens):
            return job.facts.choices, attempt.prompt_tokens > 0
        return attempt.text_tokens, False
