"""Sends a request that one of the node's engines refuses to another replica, and steers similar requests away from that engine.

As for sellers (peers/refusals.py), an error counts against an engine only once the same request has been served.
"""

import logging
import re
import time

import orjson

from live_bridge.context import NodeContext
from live_bridge.engine.monitor import AVOID_S, EngineFault, EngineMonitor
from live_bridge.engine.pool import EnginePool
from live_bridge.execution.job import LOCAL, EngineError, InFlightRequest
from live_bridge.execution.request import PATHS, TOKENIZING, read_object
from live_bridge.observability.faults import RECENT_S
from live_bridge.peers.refusals import MAX_FEATURES, MAX_REFUSALS, NO_ROUTE, features_of
from live_bridge.scheduler.events import EngineAvoided, EngineRefused
from wwwserve.market.autoscaler.placement import IS_DOWN, IS_STARTING

LOG = logging.getLogger(__name__)
_MAX_FAULTS = 16
"""Faults that are remembered for each engine."""
_REMOTE_MEDIA = re.compile(rb'(?:url|"image|"video|"audio)":"(?!data:)')


def describe_faults(pool: EnginePool) -> str:
    """Name each engine with a recent fault. It quotes no error, since that may quote a prompt."""
    texts = []
    for engine in pool.listed:
        if faults := _recent_faults(engine):
            fault = faults[-1]
            what = f"answers with status {fault.status}" if fault.status else "gives no answer"
            model = f" for {fault.model!r}" if fault.model else ""
            texts.append(f"engine {engine.label} ({engine.root}) {what} on {fault.path}{model}")
    return f"{'; '.join(texts)}; retries have served these requests; check the engine's log and settings" if texts else ""


def _recent_faults(engine: EngineMonitor) -> list[EngineFault]:
    engine.faults = [fault for fault in engine.faults if time.monotonic() - fault.seen_s < RECENT_S]
    return engine.faults


def _faults_for(job: InFlightRequest, engine: EngineMonitor) -> list[EngineFault]:
    """Return the faults that an engine has shown on requests like this one."""
    faults = [fault for fault in _recent_faults(engine) if fault.model in ("", engine.listed_name(job.facts.model))]
    features = features_of(job) if any(fault.features for fault in faults) else frozenset()
    return [fault for fault in faults if fault.features <= features and fault.tokens <= job.facts.context_tokens]


def _is_avoided(job: InFlightRequest, engine: EngineMonitor) -> bool:
    return any(fault.is_fresh for fault in _faults_for(job, engine))


def best_error(job: InFlightRequest) -> EngineError:
    """Return the error for the client of a request that no replica has served: if possible, one about the request itself."""
    errors = reversed(job.engine_errors.values())
    return max(errors, key=lambda error: (not error.is_outage, error.status not in NO_ROUTE, error.is_refusal))


def _has_remote_media(job: InFlightRequest) -> bool:
    try:
        return bool(_REMOTE_MEDIA.search(orjson.dumps(read_object(job.body))))  # without the client's escapes and white space
    except orjson.JSONEncodeError:
        return True


def _proves_fault(job: InFlightRequest, error: EngineError, engine: EngineMonitor, server: EngineMonitor | None) -> bool:
    """Return whether an engine should have served what `server` has; None is a peer, which can pretend to serve anything."""
    model = job.facts.model
    if error.status in (0, 400, 422, 500) and _has_remote_media(job):  # its client decides which download fails
        return False
    if error.is_outage:
        return True
    if server is None or job.facts.needs_store:
        return False
    is_replica = engine.listed_name(model) or engine.models.keys() == server.models.keys()
    name = engine.listed_name(model) or next(iter(engine.models), "")
    return bool(is_replica) and (error.status in NO_ROUTE or engine.context(name) >= server.context(name))


class Failover:
    """Decides where a request goes after an engine's error, for local clients and for peers. The monitors hold the faults."""

    def __init__(self, node: NodeContext) -> None:
        self._runner = node.runner
        self._metrics = node.metrics

    def steer_away(self, job: InFlightRequest, engine: EngineMonitor, pool: EnginePool) -> bool:
        """Queue a request at another replica if this one has just refused a similar one; return whether it has moved."""
        if not _is_avoided(job, engine):
            return False
        others = [one for one in self._untried(job, pool, IS_STARTING) if not _is_avoided(job, one)]
        if others:
            self._move(job, pool, others, skips_queue=False)
        return bool(others)

    def retry(self, job: InFlightRequest, engine: EngineMonitor, pool: EnginePool) -> bool:
        """Give a request that an engine has answered with an error to another replica; if none is left, set `job.engine_error`."""
        error = job.engine_errors[engine]
        for fault in _faults_for(job, engine):
            if fault.status == error.status and error.is_outage:  # it has not recovered
                self._avoid(engine, fault)
        job.engine_error = best_error(job)
        if len(job.engine_errors) >= MAX_REFUSALS:
            return False
        serving = self._untried(job, pool, IS_STARTING)
        others = [one for one in serving if not _is_avoided(job, one)] or serving
        may_start = job.sink is not None or error.status != 500  # a peer can provoke that, and would not pay for the start
        if not others and job.engine_error.is_outage and may_start:
            others = self._untried(job, pool, IS_DOWN)
        if others:
            self._metrics.retry(LOCAL)
            self._move(job, pool, others, skips_queue=bool(serving))
        return bool(others)

    def _move(self, job: InFlightRequest, pool: EnginePool, targets: list[EngineMonitor], *, skips_queue: bool) -> None:
        """Released replicas remain an option, in case the targets are overloaded or go down."""
        serving = self._untried(job, pool, IS_STARTING)
        engines = [one.index for one in self._untried(job, pool, IS_DOWN) if one in targets or one not in serving]
        self._runner.dispatch(EngineRefused(job.id, engines, skips_queue))

    def _untried(self, job: InFlightRequest, pool: EnginePool, readier_than: int) -> list[EngineMonitor]:
        able = self._runner.scheduler.providers.able(job.engines)
        ready = {engine.index for engine in able if engine.readiness(self._runner.clock.now()) < readier_than}
        return [engine for engine in pool.listed if engine.index in ready and engine not in job.engine_errors]

    def record_success(self, job: InFlightRequest, server: EngineMonitor | None, pool: EnginePool) -> None:
        """End the faults that an engine (None: a peer) has disproved by serving a request, and blame those that have failed it."""
        if server and not _is_avoided(job, server):  # otherwise the request may be older than the fault
            for fault in _faults_for(job, server):
                if job.path == fault.path or job.path not in TOKENIZING:
                    server.faults.remove(fault)
                    LOG.info("the engine serves again", extra={"engine": server.label, "path": fault.path})
        for engine, error in job.engine_errors.items():
            if engine in pool.listed and _proves_fault(job, error, engine, server):
                self._blame(job, engine, error)
        job.engine_errors.clear()

    def _blame(self, job: InFlightRequest, engine: EngineMonitor, error: EngineError) -> None:
        self._metrics.engine_fault(engine.label, error.status)
        fault = next((one for one in _faults_for(job, engine) if one.status == error.status), None)
        if fault is None:
            fault = EngineFault(error.status, job.path, engine.listed_name(job.facts.model))
            if not error.is_outage and error.status not in NO_ROUTE:
                fault.features = features_of(job)
                fault.tokens = job.facts.context_tokens * 3 // 4
            elif not error.is_outage or job.path not in PATHS:
                fault.features = frozenset({job.path})
            if len(fault.features) > MAX_FEATURES:
                return
            engine.faults = [*engine.faults, fault][-_MAX_FAULTS:]
            details = {"engine": engine.label, "url": engine.root, "status": error.status, "path": job.path, "model": fault.model}
            LOG.warning("the engine has failed a request that a retry has served", extra=details)
        self._avoid(engine, fault)

    def _avoid(self, engine: EngineMonitor, fault: EngineFault) -> None:
        fault.seen_s = time.monotonic()
        if not fault.features:
            self._runner.dispatch(EngineAvoided(engine.index, AVOID_S * self._runner.clock.time_scale))
