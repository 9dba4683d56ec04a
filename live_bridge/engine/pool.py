"""Several engines with the same model behind one node: which of them executes a request, and what load they have together.

An engine caches the prompts that it has read. A request therefore goes to the engine that has seen the longest beginning of it,
such as the earlier turns of a conversation, unless that engine is much busier than the others.
"""

import asyncio
import math
from collections import OrderedDict
from collections.abc import Callable, Sequence
from dataclasses import replace

from live_bridge.engine.adapters import Adapter, EngineLoad
from live_bridge.engine.conversations import MOST_PREFIXES, prefix_hashes
from live_bridge.engine.monitor import EngineMonitor
from live_bridge.former_names import restore_former_names
from wwwserve.market.profile import EngineProfile

IMBALANCE = 1.25
"""A request leaves the engine that knows it for the idlest one when the first has more than this times the mean load."""


def combined(profile: EngineProfile, count: int) -> EngineProfile:
    """Describe `count` equal engines as one: each works on its share of the requests at the same time."""
    if count == 1:
        return profile
    costs = {name: getattr(profile, name) / count for name in ("token_s", "sequence_s", "kv_read_s", "prefill_attention_s")}
    sizes = {name: getattr(profile, name) * count for name in ("kv_blocks", "max_num_seqs", "max_num_batched_tokens")}
    return replace(profile, **costs, **sizes)


class EnginePool:
    """The engines of a node, monitored as if they were one."""

    def __init__(self, engines: Sequence[EngineMonitor], max_num_seqs: int) -> None:
        """Take the monitors of the engines, and how many requests each runs at once."""
        self.monitors = engines
        self._max_num_seqs = max_num_seqs
        self._known: OrderedDict[int, EngineMonitor] = OrderedDict()

    @property
    def first(self) -> EngineMonitor:
        """The engine that holds stored responses."""
        return self.monitors[0]

    @property
    def adapter(self) -> Adapter:
        return self.first.adapter

    def pick(self, body: bytes) -> EngineMonitor:
        """Return the engine that shall execute a request with this body."""
        if len(self.monitors) == 1:
            return self.monitors[0]
        alive = [engine for engine in self.monitors if engine.alive] or self.monitors
        alive = [engine for engine in alive if not engine.failing] or alive  # one that fails at once would seem the idlest
        idlest = min(alive, key=lambda engine: (engine.in_flight, engine.requests))
        most = math.ceil(IMBALANCE * (1 + sum(engine.in_flight for engine in alive)) / len(alive))
        beginnings = prefix_hashes(body)
        found = next((self._known[each] for each in reversed(beginnings) if each in self._known), idlest)
        if found not in alive or found.in_flight >= most:
            found = idlest
        for each in beginnings:
            self._known[each] = found
            self._known.move_to_end(each)
        found.requests += 1
        while len(self._known) > MOST_PREFIXES:
            self._known.popitem(last=False)
        return found

    def drop(self, engine: EngineMonitor) -> bool:
        """Use an engine that refuses connections no more until its monitor reaches it; return whether another one is there."""
        engine.gone()
        return self.alive

    @property
    def healthy(self) -> bool:
        """Return whether any engine answers and has not just failed."""
        return any(engine.alive and not engine.failing for engine in self.monitors)

    def rescue(self, *, elsewhere: bool) -> None:
        """Take unanswered requests back from engines that have stopped answering, if somebody else can execute them.

        elsewhere   peers can
        """
        elsewhere = elsewhere or self.healthy
        for engine in self.monitors:
            has_spoken = engine.has_spoken()
            for job, execution in () if engine.alive or has_spoken else engine.executions.items():
                if not job.is_answered and (elsewhere or job.sink is None):  # a peer's: the peer finds somebody
                    execution.recall()

    def load(self) -> EngineLoad | None:
        """Return the load of all engines; None when no metrics are recent. An engine that does not answer counts as full."""
        known = [load for engine in self.monitors if (load := engine.load())]
        if not known:
            return None
        down = sum(not engine.alive for engine in self.monitors)
        running = sum(load.running for load in known) + down * self._max_num_seqs
        usage = (sum(load.usage or 0.0 for load in known) + down) / len(self.monitors)
        blocks = [load.kv_blocks for load in known if load.kv_blocks]
        size = sum(blocks) if len(blocks) == len(self.monitors) else None
        seqs = sum(load.max_num_seqs or 0 for load in known) if len(known) == len(self.monitors) else 0
        waiting, read_s = sum(load.waiting for load in known), min(load.read_s for load in known)
        fails = any(load.fails_when_full for load in known)
        return EngineLoad(running, waiting, usage, size, read_s, max_num_seqs=seqs or None, fails_when_full=fails)

    @property
    def age_s(self) -> float:
        """Return the market s since the oldest of the engines' latest metrics."""
        return max(engine.age_s for engine in self.monitors)

    @property
    def alive(self) -> bool:
        """Return whether any engine answers."""
        return any(engine.alive for engine in self.monitors)

    @property
    def error(self) -> str | None:
        """Return what is wrong with the engines; None if nothing is."""
        return "; ".join(engine.error for engine in self.monitors if engine.error) or None

    def when_down(self, call: Callable[[], None]) -> None:
        """Call `call` whenever an engine stops answering."""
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
