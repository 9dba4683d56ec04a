"""A fake engine with the timing of a real one, by `wwwserve.market.engine_model` on a node's clock. This module does not use HTTP.

A request enters the engine `http_overhead_s` after its arrival, and leaves when the model says so. The model only simulates
time that has passed: a late timer delays a notification, not the simulation.
"""

import asyncio
import math
from collections import deque
from collections.abc import Sequence
from typing import Any, NamedTuple

from live_bridge.clock import Clock
from live_bridge.engine.adapters import EngineLoad
from live_bridge.execution.conversations import Turn
from wwwserve.market import engine_model
from wwwserve.market.decoding import abort
from wwwserve.market.jit import record_class
from wwwserve.market.profile import EngineProfile, to_record

GAP_S = 0.01
"""Tokens generated within this wall-clock time are reported together."""
FAST_GAP_S = 0.5
"""Likewise in market s, on a fast clock: the work of relaying streams then falls with the time scale."""


class Size(NamedTuple):
    prompt: int  # tokens, > 0
    output: int  # tokens that it will generate, > 0
    limit: int  # maximum tokens, as known to the engine


class FakeSequence:
    """One sequence in the engine."""

    __slots__ = ("entry_s", "finish_s", "first_token_s", "index", "preemptions", "size", "ticket", "visible")

    def __init__(self, size: Size, entry_s: float, ticket: Submission) -> None:
        self.size, self.entry_s, self.ticket = size, entry_s, ticket
        self.index = engine_model.NONE
        self.visible = 0  # tokens reported so far
        self.preemptions = 0
        self.first_token_s = math.inf  # market s
        self.finish_s = math.inf


class Submission:
    """A submitted request: one sequence per choice."""

    def __init__(self, sizes: Sequence[Size], entry_s: float, watched: bool) -> None:
        """Take the sizes of the choices; `watched` = report every token, not only the end."""
        self.jobs = [FakeSequence(size, entry_s, self) for size in sizes]
        self.left = len(self.jobs)  # unfinished sequences
        self.watched = watched
        self.turn: Turn | None = None
        self.interval = 1  # tokens between two reports after the first
        self._changed = asyncio.Event()

    def tell(self) -> None:
        """Report new output."""
        self._changed.set()

    async def change(self) -> None:
        """Wait for output since the last call; supports one waiter at a time."""
        await self._changed.wait()
        self._changed.clear()


class Totals:
    """Totals since the start."""

    __slots__ = ("aborted", "finished", "generated", "latency_s", "preemptions", "prompt", "ttft_s")

    def __init__(self) -> None:
        self.finished = self.aborted = self.prompt = self.generated = self.preemptions = 0
        self.latency_s = self.ttft_s = 0.0


class FakeEngine:
    """Simulates a batch of sequences with one timer."""

    def __init__(self, profile: EngineProfile, clock: Clock) -> None:
        """Start idle; `submit` needs a running event loop."""
        self.profile: Any = to_record(profile)[0]
        self.totals = Totals()
        self._clock = clock
        self._gap_s = max(GAP_S * clock.time_scale, FAST_GAP_S if clock.time_scale > 1.0 else 0.0)
        self._report_s = 0.0  # when tokens other than the first are due next
        self._kind = record_class(engine_model.REQUEST)
        self._requests: list[Any] = []
        self._free: list[int] = []
        self._jobs: dict[int, FakeSequence] = {}
        self._watched: set[FakeSequence] = set()
        self._coming: deque[FakeSequence] = deque()
        self._record: Any = record_class(engine_model.ENGINE)()
        engine_model.reset_engine(self._record, clock.now())
        self._timer: asyncio.TimerHandle | None = None

    def submit(self, sizes: Sequence[Size], watched: bool, turn: Turn | None = None) -> Submission:
        """Submit the choices of one request; each must fit into the KV cache."""
        capacity = engine_model.BLOCK_TOKENS * self.profile.kv_blocks
        for size in sizes:
            if size.prompt < 1 or size.output < 1 or size.prompt + size.output > capacity:
                raise ValueError(f"{size}: prompt and output must be > 0 and fit in {capacity} tokens of KV cache together")
        ticket = Submission(sizes, self._clock.now() + self.profile.http_overhead_s, watched)
        ticket.turn = turn
        self._coming.extend(ticket.jobs)
        self._settle()
        return ticket

    def abort(self, ticket: Submission) -> None:
        """Abort unfinished sequences after the client has disconnected; nothing more is reported."""
        if ticket.left == 0:
            return
        self._advance(self._clock.now())
        for job in ticket.jobs:
            if job.finish_s < math.inf:
                continue
            self.totals.aborted += 1
            ticket.left -= 1
            self._watched.discard(job)
            if job.index == engine_model.NONE:
                self._coming.remove(job)
            elif abort(self._record, self._requests, job.index):
                self.totals.generated += self._requests[job.index].generated - job.visible
                self._release(job)
        self._settle()

    def load(self) -> EngineLoad:
        now = self._clock.now()
        self._advance(now)
        record = self._record
        return EngineLoad(
            running=record.running + (record.prefilling != engine_model.NONE),
            waiting=record.waiting + len(self._coming),
            usage=engine_model.kv_cache_usage(record, self.profile),
            kv_blocks=self.profile.kv_blocks,
            read_s=now,
        )

    def generated(self) -> int:
        """Return all output tokens up to the last `load`, including those that no client has been told of."""
        unreported = 0
        for job in self._jobs.values():
            request = self._requests[job.index]
            is_decoding = request.prefill_left == 0 and request.finish_s == math.inf
            steps = 1 + self._record.iteration - request.joined if is_decoding else 0
            unreported += request.generated + steps - job.visible
        return self.totals.generated + unreported

    def close(self) -> None:
        """Stop the timer."""
        if self._timer is not None:
            self._timer.cancel()

    def _release(self, job: FakeSequence) -> None:
        del self._jobs[job.index]
        self._free.append(job.index)

    def _enter(self, job: FakeSequence) -> None:
        """Add a sequence to the engine, which has been advanced to its time of entry."""
        if self._free:
            job.index = self._free.pop()
        else:
            job.index = len(self._requests)
            self._requests.append(self._kind())
        request = self._requests[job.index]
        request.prompt_tokens, request.output_tokens, request.forecast_tokens = job.size
        turn = job.ticket.turn
        request.session, request.shared_tokens = (turn.session, turn.shared_tokens) if turn else (0, 0)
        self._jobs[job.index] = job
        if job.ticket.watched:
            self._watched.add(job)
        self.totals.prompt += job.size.prompt
        engine_model.enqueue(self._record, self._requests, job.index, job.entry_s)

    def _advance(self, now: float) -> None:
        """Advance to `now`, adding each sequence at its own time."""
        while self._coming and self._coming[0].entry_s <= now:
            job = self._coming.popleft()
            engine_model.advance(self._record, self.profile, self._requests, job.entry_s)
            self._enter(job)
        engine_model.advance(self._record, self.profile, self._requests, now)

    def _settle(self) -> None:
        """Advance to the current time, report output, and set the timer for the next one."""
        now = self._clock.now()
        self._advance(now)
        while (index := engine_model.pop_finished(self._record, self._requests, now)) != engine_model.NONE:
            self._finish(index)
        next_s = engine_model.schedule_next(self._record, self.profile, self._requests, now)
        if self._coming:
            next_s = min(next_s, self._coming[0].entry_s)
        if self._watched:
            next_s = min(next_s, self._tell_tokens(now))
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if next_s < math.inf:
            # round up to the next millisecond, the resolution of event loops: an early timer would have to be set again
            wall_s = math.ceil(self._clock.to_wall_seconds(next_s - now) * 1000.0) / 1000.0
            self._timer = asyncio.get_running_loop().call_later(max(wall_s, 0.0), self._settle)

    def _finish(self, index: int) -> None:
        request, job = self._requests[index], self._jobs[index]
        self._release(job)
        if job.ticket.left == 0:
            return
        job.first_token_s, job.finish_s, job.preemptions = request.first_token_s, request.finish_s, request.preemptions
        self._watched.discard(job)
        totals, arrival_s = self.totals, job.entry_s - self.profile.http_overhead_s
        totals.finished += 1
        totals.generated += job.size.output - job.visible
        totals.preemptions += job.preemptions
        totals.latency_s += job.finish_s - arrival_s
        totals.ttft_s += job.first_token_s - arrival_s
        job.visible = job.size.output
        job.ticket.left -= 1
        job.ticket.tell()

    def _tell_tokens(self, now: float) -> float:
        """Report the output of watched sequences until `now`; return the time of the next output (s)."""
        record, requests = self._record, self._requests
        under_way = record.clock_s > now
        is_due = now >= self._report_s
        if is_due:
            self._report_s = now + self._gap_s
        soon = False
        for job in self._watched:
            request = requests[job.index]
            visible = request.generated
            if request.finish_s < math.inf:
                visible -= 1  # the last token comes with the current iteration
            elif request.prefill_left == 0:
                visible += 1 + record.iteration - request.joined - under_way
                soon = soon or visible == 0
            if visible > job.visible and (is_due or job.visible == 0):
                self.totals.generated += visible - job.visible
                interval = job.ticket.interval
                if (visible - 1) // interval > (job.visible - 1) // interval:
                    job.ticket.tell()
                job.visible = visible
        if record.running == 0:
            return math.inf
        end_s = record.clock_s
        if not under_way:
            end_s += engine_model.decode_s(self.profile, record.running, record.kv_tokens + record.running)
        return float(end_s if soon else max(end_s, self._report_s))
