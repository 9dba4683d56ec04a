"""Reports to the scheduler the load that an engine's monitor has scraped, and sizes that its profile lacks."""

import logging
import math

from live_bridge.config import NodeSettings, defaults
from live_bridge.engine import adapters
from live_bridge.engine.learner import learns
from live_bridge.engine.monitor import EngineMonitor
from live_bridge.engine.queue_watch import QueueWatch
from live_bridge.scheduler.events import EngineLoad, EngineMeasured, EngineQueueing, EngineSize, MetricsStale
from live_bridge.scheduler.runner import SchedulerRunner
from wwwserve.market.engine_model import BLOCK_TOKENS

LOG = logging.getLogger(__name__)
_FULL = 0.9
"""Share of the KV cache from which an engine counts as full."""
_USAGE_ERROR = 0.1
"""Share of the KV cache by which a scrape may lag behind the node's estimate."""
_MOST_ROOM, _MOST_SEQS = 64.0, 4096
"""Limits of what is learned: the factor of the KV cache, and requests at once."""


class LoadReporter:
    def __init__(self, runner: SchedulerRunner, monitor: EngineMonitor, settings: NodeSettings) -> None:
        """Take the node's settings with this engine as `engine`."""
        self.monitor, self._runner, self._index = monitor, runner, monitor.index
        self._provider = runner.view.engine(monitor.index)
        self._learns, self._has_limit = learns(settings), settings.engine.max_num_seqs is not None
        self._is_guess = settings.engine.profile == defaults()["engine"]["profile"]
        self._kv_blocks = self._provider.load.profile.kv_blocks
        self._is_in_service = False  # at the latest report
        self._room = 1.0  # tokens by the node's estimate that fit into one token of the KV cache
        self._waited_s = math.inf  # since when requests wait in the node, and its limits are the same
        self._queue = QueueWatch()
        self._max_num_seqs = 0  # of the profile, while a queue lowers it
        self._has_priorities = settings.engine.priority_scheduling
        self._bypassed = 0  # places added for requests that wait in the engine, but take none of its own

    def report(self) -> None:
        runner, monitor, index = self._runner, self.monitor, self._index
        was_in_service, self._is_in_service = self._is_in_service, monitor.is_in_service
        if not monitor.is_in_service:
            if was_in_service:  # its last load would stay for as long as it is released
                runner.dispatch(MetricsStale(index))
                self._watch_queue(None)
            return
        load = monitor.load()
        if load is None:
            runner.dispatch(MetricsStale(index))
        else:
            most = self._provider.load.profile.max_num_seqs
            runner.dispatch(EngineLoad(load.running, load.blocking, load.usage or 0.0, index))
            if load.running > most and not self._queue.places:
                LOG.info("the engine runs more requests at once than engine.max_num_seqs says", extra={"running": load.running})
        has_alternative = not runner.view.has_one_fixed_engine() or len(runner.view.members()) > 1
        self._watch_queue(load, has_alternative=has_alternative)
        if self._learns and monitor.alive:
            self._make_room(load)
        self._resize(load and load.kv_blocks)

    def _watch_queue(self, load: adapters.EngineLoad | None, *, has_alternative: bool = False) -> None:
        """Plan with the batch at which an engine has proved full, so that further requests go elsewhere, or start capacity."""
        queue, provider = self._queue, self._provider
        before = queue.waiting, queue.places, self._bypassed
        if not self._lowers_places:
            self._max_num_seqs = provider.load.profile.max_num_seqs - self._bypassed
        watched = load if has_alternative else None
        queue.update(watched, holds_requests=provider.node.queued > 0, foreseen=provider.load.record.waiting)
        places = min(queue.places, self._max_num_seqs) if self._lowers_places else self._max_num_seqs
        self._bypassed = self._count_bypassed(load) if load else 0
        if (queue.waiting, queue.places, self._bypassed) != before:
            self._runner.dispatch(EngineQueueing(self._index, queue.waiting, places + self._bypassed))

    @property
    def _lowers_places(self) -> bool:
        """Under priority scheduling, the engine takes an urgent request before its queue, so the node must not hold it."""
        return bool(self._queue.places) and not self._has_priorities

    def _count_bypassed(self, load: adapters.EngineLoad) -> int:
        """In a full engine, vLLM goes on reporting a request as deferred after its grammar is ready, so those add no places."""
        if load.running >= self._max_num_seqs or (load.usage or 0.0) >= _FULL:
            return 0
        return min(load.waiting - load.blocking, _MOST_SEQS if self._has_limit else self._max_num_seqs)

    def _make_room(self, load: adapters.EngineLoad | None) -> None:
        """Send the engine more while it reports room for requests that the node holds back, and less when they pile up in it.

        Prompts with a common prefix share their blocks, and vLLM does not tell how many requests it can run. An engine that
        reports no load, and whose size nobody has stated, queues for itself.
        """
        now, record, profile = self._runner.clock.now(), self._provider.load.record, self._provider.load.profile
        if self._is_guess and self.monitor.adapter.load_path is None:
            self._room, load = _MOST_ROOM, adapters.EngineLoad(record.running, 0, None, None, now)
        node = self._provider.node
        lacks_room = node.queued and not node.busy_at and (record.waiting or not node.admission)
        self._waited_s = min(self._waited_s, now) if lacks_room else math.inf
        if load is None:
            return
        if load.max_num_seqs and load.max_num_seqs != profile.max_num_seqs and not (self._has_limit or self._queue.places):
            self._runner.dispatch(EngineMeasured({"max_num_seqs": load.max_num_seqs}, self._index))
        if load.fails_when_full:
            return
        may_grow = not self._has_limit and not load.max_num_seqs and profile.max_num_seqs < _MOST_SEQS
        usage = load.usage or 0.0
        if load.waiting > 1 + load.running // 10 and usage >= _FULL:
            self._room = max(_FULL * self._room, 1.0)
        elif load.blocking == 0 and load.running > 0 and usage < _FULL and load.read_s >= self._waited_s:
            self._waited_s = now
            if record.running < _FULL * profile.max_num_seqs:
                estimated = 1.0 if record.waiting else record.blocks_used / profile.kv_blocks
                if estimated > usage + _USAGE_ERROR:  # otherwise the estimate is right, and requests wait for another reason
                    self._room = min(self._room * estimated / max(usage, _USAGE_ERROR), _MOST_ROOM)
            elif load.running >= _FULL * profile.max_num_seqs and may_grow and not load.waiting:
                self._runner.dispatch(EngineMeasured({"max_num_seqs": 2 * profile.max_num_seqs}, self._index))

    def _resize(self, kv_blocks: int | None) -> None:
        """Believe the engine and not its profile, where it tells its sizes."""
        profile, monitor = self._provider.load.profile, self.monitor
        self._kv_blocks = kv_blocks or self._kv_blocks
        blocks = round(self._room * self._kv_blocks)
        context = min(BLOCK_TOKENS * blocks, max(map(monitor.models.context, monitor.models), default=0) or BLOCK_TOKENS * blocks)
        if (blocks, context) != (profile.kv_blocks, self._provider.context_tokens):
            sizes = {"kv_blocks": blocks, "context_tokens": context, "profile_kv_blocks": int(profile.kv_blocks)}
            LOG.info("the engine's own sizes replace those of engine.profile", extra=sizes)
            self._runner.dispatch(EngineSize(blocks, context, self._index))
