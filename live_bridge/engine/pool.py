"""The monitors of a node's engines: which of them can execute a request. The scheduler chooses among these."""

import asyncio
import re
import time
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Sequence

from live_bridge.engine.adapters import Adapter
from live_bridge.engine.api_check import DENIED, NO_API
from live_bridge.engine.canaries import FAULTED
from live_bridge.engine.monitor import EngineMonitor
from live_bridge.execution.attempt import Attempt, Failure
from live_bridge.execution.health import Health
from live_bridge.execution.job import InFlightRequest

MAX_RESPONSES = 100_000
"""Stored responses whose engine is remembered; for older ones, the node asks its engines."""
_RESPONSE_ID = re.compile(rb'"id"\s*:\s*"([\w-]{1,200})"')


def _is_usable(engine: EngineMonitor) -> bool:
    return engine.is_in_service and engine.alive and not engine.api.fault


class EnginePool:
    def __init__(self, engines: Sequence[EngineMonitor], max_num_seqs: int = 0) -> None:
        self.monitors = list(engines)
        self.listed = list(engines)
        """The engines that have not been removed."""
        self.unassigned: list[EngineMonitor] = []
        """Replicas that are no engine now. They may still finish requests."""
        self._max_num_seqs = max_num_seqs
        self._holders: OrderedDict[str, EngineMonitor] = OrderedDict()
        self._turned: Callable[[], None] = lambda: None
        self.health = Health()
        self.discover: Callable[[str], Awaitable[list[str]]] | None = None
        """Waits until an engine lists a model, or none that starts can; returns the engines that are down and might have it."""
        self.check_models: Callable[[], Awaitable[None]] | None = None
        """Waits until the lists of models that the node only remembers are read again, where that is due."""
        for index, engine in enumerate(engines):
            engine.index = index

    def add(self, engine: EngineMonitor) -> None:
        self.monitors[engine.index : engine.index + 1] = [engine]
        self.listed.append(engine)
        engine.turned = self._turned

    def swap(self, former: EngineMonitor, engine: EngineMonitor) -> None:
        """Put another replica in an engine's place."""
        engine.index, engine.turned = former.index, self._turned
        self.monitors[engine.index] = engine
        self.listed[self.listed.index(former)] = engine

    def forget(self, engine: EngineMonitor) -> None:
        """Drop a replica that has left, with the responses that it stored."""
        self.unassigned.remove(engine)
        self._holders = OrderedDict((name, holder) for name, holder in self._holders.items() if holder is not engine)

    @property
    def first(self) -> EngineMonitor:
        return self.monitors[0]

    @property
    def adapter(self) -> Adapter:
        return self.first.adapter

    def lists(self, model: str) -> bool:
        return any(model in engine.models or model in engine.models.aliases for engine in self.listed)

    @property
    def takes_other_names(self) -> bool:
        """Whether a name that no engine lists is for the engines to judge. It is not if they have different models."""
        engines = self.listed
        return all(one.adapter.takes_other_names and one.models.keys() == engines[0].models.keys() for one in engines)

    def resolve_aliases(self) -> list[str]:
        """Give each engine the aliases of its settings, and `NAME` for Ollama's `NAME:latest`. Return errors for those left out."""
        owners, errors = {model: engine for engine in self.listed for model in engine.models}, []
        for engine in self.listed:
            untagged = {model.removesuffix(":latest"): model for model in engine.models}
            engine.models.aliases = {name: model for name, model in untagged.items() if name not in owners}
            is_ambiguous = len(engine.models) > 1 and engine.adapter.takes_other_names
            for alias in engine.settings.engine.aliases if engine.settings and engine.models else ():
                if alias not in owners:
                    engine.models.aliases.setdefault(alias, alias if is_ambiguous else next(iter(engine.models)))
                elif alias not in engine.models:
                    rule = f"aliases must not name a model of another engine, got {alias!r}, which {owners[alias].label} lists"
                    errors.append(f"engine {engine.label}: {rule}; remove the alias")
            engine.models.aliases |= {  # SGLang's BASE:ADAPTER
                f"{alias}:{lora}": f"{base}:{lora}"
                for alias, base in engine.models.aliases.items()
                for lora in engine.models
                if f"{base}:{lora}" in engine.models and f"{alias}:{lora}" not in owners
            }
        return errors

    def able(self, model: str, context_tokens: int = 0) -> tuple[int, ...]:
        """Return the indices of the engines that list a model, and whose context is long enough or the longest; none = all.

        A name that no engine lists may be a model of those that have not listed theirs yet.
        """
        if len(self.monitors) == 1:
            return ()
        fits = {
            engine.index: min(engine.models.context(model) or context_tokens, context_tokens)
            for engine in self.listed
            if model in engine.models or model in engine.models.aliases
        }
        if not fits:
            return tuple(engine.index for engine in self.listed if model and not engine.models)
        longest = max(fits.values())
        return tuple(index for index, tokens in fits.items() if tokens == longest)

    def pick(self, *, model: str = "") -> EngineMonitor:
        """Return the idlest engine with a model, for what needs no scheduler: a page, or a question of the node itself."""
        able = [self.monitors[index] for index in self.able(model)] or self.monitors
        return min(able, key=lambda engine: (not _is_usable(engine), engine.is_suspect, engine.traffic.in_flight))

    def engine_of(self, job: InFlightRequest) -> EngineMonitor:
        return self.monitors[job.engine]

    def begin_attempt(self, job: InFlightRequest) -> Attempt:
        """Begin one on `job.engine`. It names its replica, by which retries know what they have tried."""
        engine = self.engine_of(job)
        attempt = job.begin_attempt(engine.index)
        attempt.endpoint = engine.endpoint
        engine.note_attempt(job)
        return attempt

    def engine_at(self, attempt: Attempt) -> EngineMonitor:
        """Return the own engine that got an attempt, or else the one that has its index now."""
        replicas = [*self.monitors, *self.unassigned] if attempt.endpoint else []
        return next((one for one in replicas if one.endpoint == attempt.endpoint), self.monitors[int(attempt.executor)])

    def record(self, attempt: Attempt, engine: EngineMonitor) -> None:
        """Note what an attempt that has ended shows about its engine."""
        self.health.record(attempt, time.monotonic())
        if attempt.failure is None:
            return
        if attempt.status in DENIED:
            engine.api.recheck()
        if attempt.failure is Failure.UNREACHABLE:
            attempt.is_alive = False
            self.drop(engine)
        if attempt.failure in (Failure.ERROR, Failure.UNREACHABLE):
            engine.wake()
            engine.on_failure()

    def note_response(self, engine: EngineMonitor, beginning: bytes) -> None:
        """Remember which engine stores the response that begins so."""
        if found := _RESPONSE_ID.search(beginning, 0, 4096):
            self._holders[found[1].decode()] = engine
            if len(self._holders) > MAX_RESPONSES:
                self._holders.popitem(last=False)

    def holder(self, response_id: str) -> EngineMonitor | None:
        engine = self._holders.get(response_id)
        return None if engine not in self.listed else engine

    def drop(self, engine: EngineMonitor) -> bool:
        """Use an engine that refuses connections no more until its monitor reaches it; return whether another one is there."""
        engine.gone()
        return self.alive

    @property
    def healthy(self) -> bool:
        """Return whether any engine answers and has not just failed."""
        return any(_is_usable(engine) and not engine.failing for engine in self.monitors)

    def rescue(self, *, elsewhere: bool) -> None:
        """Take unanswered requests back from engines that have stopped answering, if somebody else can execute them.

        Requests that an engine has lost end in any case.

        elsewhere   peers can, or an engine that the node would start
        """
        elsewhere = elsewhere or self.healthy
        for engine in (*self.monitors, *self.unassigned):
            has_spoken = engine.traffic.has_spoken()
            for job, execution in () if engine.may_finish or has_spoken else engine.traffic.executions.items():
                can_move = not job.is_answered and (elsewhere or job.sink is None)  # a peer's: the peer finds somebody
                if can_move or engine.has_lost(job):
                    execution.recall()

    @property
    def age_s(self) -> float:
        """Return the market s since the oldest of the latest metrics of the engines in service."""
        return max((engine.age_s for engine in self.monitors if engine.is_in_service), default=0.0)

    @property
    def alive(self) -> bool:
        """Return whether any engine answers."""
        return any(engine.alive for engine in self.listed)

    @property
    def error(self) -> str | None:
        """Return what is wrong with the engines; None if nothing is."""
        return "; ".join(engine.error for engine in self.listed if engine.error) or None

    def setup_faults(self, indices: Sequence[int]) -> list[str]:
        """Tell a client what keeps these engines, or else all, from serving until their operator acts."""
        engines = [engine for engine in self.listed if engine.is_in_service and (not indices or engine.index in indices)]
        faults = [engine.api.fault or (NO_API if engine.lists_no_model else "") for engine in engines]
        faults += [FAULTED for engine in engines if engine.canaries.refusal == FAULTED]
        return [f"an engine of this node {fault}" for fault in dict.fromkeys(faults) if fault]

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
