"""The monitors of a node's engines: which of them can execute a request. The scheduler chooses among these."""

import asyncio
import re
from collections import OrderedDict
from collections.abc import Callable, Sequence

from live_bridge.api.request import InFlightRequest
from live_bridge.engine.adapters import Adapter
from live_bridge.engine.monitor import EngineMonitor
from live_bridge.former_names import restore_former_names

MAX_RESPONSES = 100_000
"""Stored responses whose engine is remembered; for older ones, the node asks its engines."""
_RESPONSE_ID = re.compile(rb'"id"\s*:\s*"([\w-]{1,200})"')


class EnginePool:
    def __init__(self, engines: Sequence[EngineMonitor], max_num_seqs: int = 0) -> None:
        self.monitors = list(engines)
        self._max_num_seqs = max_num_seqs
        self._holders: OrderedDict[str, EngineMonitor] = OrderedDict()
        self._turned: Callable[[], None] = lambda: None
        self.reassign: Callable[[InFlightRequest, EngineMonitor], bool] | None = None
        """Lets the scheduler choose another engine, in `job.engine`. Without it, each request goes to the idlest one."""
        for index, engine in enumerate(engines):
            engine.index = index

    def add(self, engine: EngineMonitor) -> None:
        self.monitors[engine.index : engine.index + 1] = [engine]
        engine.turned = self._turned

    @property
    def first(self) -> EngineMonitor:
        return self.monitors[0]

    @property
    def adapter(self) -> Adapter:
        return self.first.adapter

    @property
    def listed(self) -> list[EngineMonitor]:
        """The engines that have not been removed."""
        return [engine for engine in self.monitors if not engine.is_removed]

    def able(self, model: str, context_tokens: int = 0) -> tuple[int, ...]:
        """Return the indices of the engines that list a model, and whose context is long enough or the longest; none = all.

        A name that no engine lists may be a model of those that have not listed theirs yet.
        """
        if len(self.monitors) == 1:
            return ()
        fits = {
            engine.index: min(engine.context(model) or context_tokens, context_tokens)
            for engine in self.monitors
            if model in engine.models
        }
        if not fits:
            return tuple(engine.index for engine in self.listed if model and not engine.models)
        longest = max(fits.values())
        return tuple(index for index, tokens in fits.items() if tokens == longest)

    def pick(self, body: bytes = b"", *, model: str = "") -> EngineMonitor:
        """Return the idlest engine with a model, for what needs no scheduler: a page, or a question of the node itself."""
        able = [self.monitors[index] for index in self.able(model)] or self.monitors
        return min(able, key=lambda engine: (not (engine.is_in_service and engine.alive), engine.failing, engine.in_flight))

    def engine_of(self, job: InFlightRequest) -> EngineMonitor:
        if self.reassign:
            return self.monitors[job.engine]
        return self.first if job.is_pinned else self.pick(model=job.facts.model)

    def take_over(self, job: InFlightRequest, failed: EngineMonitor) -> bool:
        """Return whether another engine takes a request that one has failed."""
        return self.reassign(job, failed) if self.reassign else self.engine_of(job) is not failed and self.healthy

    def note_response(self, engine: EngineMonitor, beginning: bytes) -> None:
        """Remember which engine stores the response that begins so."""
        if found := _RESPONSE_ID.search(beginning, 0, 4096):
            self._holders[found[1].decode()] = engine
            if len(self._holders) > MAX_RESPONSES:
                self._holders.popitem(last=False)

    def holder(self, response_id: str) -> EngineMonitor | None:
        engine = self._holders.get(response_id)
        return None if engine is None or engine.is_removed else engine

    def drop(self, engine: EngineMonitor) -> bool:
        """Use an engine that refuses connections no more until its monitor reaches it; return whether another one is there."""
        engine.gone()
        return self.alive

    @property
    def healthy(self) -> bool:
        """Return whether any engine answers and has not just failed."""
        return any(engine.alive and engine.is_in_service and not engine.failing for engine in self.monitors)

    def rescue(self, *, elsewhere: bool) -> None:
        """Take unanswered requests back from engines that have stopped answering, if somebody else can execute them.

        elsewhere   peers can, or an engine that the node would start
        """
        elsewhere = elsewhere or self.healthy
        for engine in self.monitors:
            has_spoken = engine.has_spoken()
            for job, execution in () if engine.alive or has_spoken else engine.executions.items():
                if not job.is_answered and (elsewhere or job.sink is None):  # a peer's: the peer finds somebody
                    execution.recall()

    @property
    def age_s(self) -> float:
        """Return the market s since the oldest of the latest metrics of the engines in service."""
        return max((engine.age_s for engine in self.monitors if engine.is_in_service), default=0.0)

    @property
    def alive(self) -> bool:
        """Return whether any engine answers."""
        return any(engine.alive and not engine.is_removed for engine in self.monitors)

    @property
    def error(self) -> str | None:
        """Return what is wrong with the engines; None if nothing is."""
        return "; ".join(engine.error for engine in self.listed if engine.error) or None

    def when_down(self, call: Callable[[], None]) -> None:
        """Call `call` whenever an engine stops answering."""
        self._turned = call
        for engine in self.monitors:
            engine.turned = call

    async def poll(self) -> None:
        await asyncio.gather(*(engine.poll() for engine in self.monitors))

    async def run(self) -> None:
        """Monitor all engines until cancelled, or until an error, which ends all."""
        async with asyncio.TaskGroup() as group:
            for engine in self.monitors:
                group.create_task(engine.run())


restore_former_names(__name__)
