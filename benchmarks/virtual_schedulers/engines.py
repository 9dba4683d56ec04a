"""The simulator's engine model behind a scheduler, which either estimates its state or reads it exactly."""

from collections.abc import Callable
from contextlib import nullcontext
from copy import copy
from typing import Any, Protocol
from unittest.mock import patch

from live_bridge.scheduler import events as on
from live_bridge.scheduler.state_machine import Scheduler
from live_bridge.scheduler.tables import SELF, EngineLoadEstimate
from wwwserve.market import engine_model, protocol
from wwwserve.market.jit import allocate_records


class Host(Protocol):
    """An engine's node."""

    network: Any
    scheduler: Scheduler

    def tell(self, event: on.Event) -> list[on.Command]: ...

    def hand_out(self, request: str, executed: Any, engine: int) -> None: ...


class EstimatedEngine:
    """As on a node, the scheduler gets only metrics and whole answers."""

    def __init__(self, node: Host, index: int) -> None:
        self.next_s = engine_model.NEVER
        self._node = node
        self._index = index
        self._profile = copy(node.scheduler.engines[index].load.profile)
        self._requests: list[Any] = []
        self._ids: list[str] = []
        self._was_idle = False  # at the last report
        self.record = allocate_records(engine_model.ENGINE, 1)[0]
        engine_model.reset_engine(self.record, 0.0)

    def submit(self, request: str) -> None:
        network = self._node.network
        [record] = allocate_records(engine_model.REQUEST, 1)
        record.prompt_tokens = network.requests[request].prompt_tokens
        record.output_tokens = network.requests[request].output_tokens
        self._requests.append(record)
        self._ids.append(request)
        engine_model.advance(self.record, self._profile, self._requests, network.now)
        engine_model.enqueue(self.record, self._requests, len(self._ids) - 1, network.now)
        self.next_s = network.now

    def run(self) -> None:
        now = self._node.network.now
        engine_model.advance(self.record, self._profile, self._requests, now)
        while (index := engine_model.pop_finished(self.record, self._requests, now)) != engine_model.NONE:
            self._node.hand_out(self._ids[index], self._requests[index], self._index)
        self.next_s = engine_model.schedule_next(self.record, self._profile, self._requests, now)

    def report(self) -> None:
        if self._was_idle and self.next_s == engine_model.NEVER:
            return
        self.run()
        self._was_idle = self.next_s == engine_model.NEVER
        usage = engine_model.kv_cache_usage(self.record, self._profile)
        self._node.tell(on.EngineLoad(self.record.running, self.record.waiting, usage, self._index))


class ExactEngine(EngineLoadEstimate):
    """As in the simulator, the scheduler's record is the engine. It takes the place of the scheduler's estimate."""

    def __init__(self, node: Host, index: int) -> None:
        self._node = node
        self._index = index
        self._world = node.scheduler.engines[index].world
        self.is_down = False
        self.profile = self._world.profile[SELF]
        self.record = self._world.engine[SELF]
        if self.record.observed:
            engine_model.reset_engine(self.record, 0.0)
            self.record.observed = 0
        node.scheduler.engines[index].load = self
        vars(node.scheduler.requests)["open"] = self._with_true_length(node.scheduler.requests.open)

    def _with_true_length(self, open_request: Callable[..., int]) -> Callable[..., int]:
        def open_with_length(request: str, *args: Any) -> int:
            slot = open_request(request, *args)
            if spec := self._node.network.requests.get(request):
                self._world.request[slot].output_tokens = spec.output_tokens
            return slot

        return open_with_length

    @property
    def next_s(self) -> float:
        return float(self._world.node[SELF].engine_next_s)

    @property
    def running(self) -> range:  # type: ignore[override]
        return range(sum(self._world.node[SELF].tier_running))

    def run(self) -> None:
        """The simulator hands out all answers of an iteration before it reviews the queue and refills the engine."""
        node, requests, record = self._node, self._world.request, self.record
        now = node.network.now
        engine_model.advance(record, self.profile, requests, now)
        self._world.node[SELF].engine_next_s = now
        while (slot := engine_model.pop_finished(record, requests, now)) != engine_model.NONE:
            is_last = record.finished_head == engine_model.NONE
            with nullcontext() if is_last else patch.object(protocol, "admit_to_engine", self._ignore):
                node.hand_out(node.scheduler.requests.ids[slot], requests[slot], self._index)
        if self.next_s <= now:  # the scheduler has not yet refilled it
            node.tell(on.EngineLoad(record.running, record.waiting, 0.0, self._index))

    def _ignore(self, *_: Any, **__: Any) -> None:
        """There is nothing to estimate or to pass on."""

    submit = report = started = ended = progress = read = list_running = set_down = _ignore
