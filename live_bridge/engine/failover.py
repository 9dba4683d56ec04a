"""Remembers which of the node's engines fail requests that others serve, so that similar requests avoid them.

As for sellers (peers/refusals.py), an error counts against an engine only once the same request has been served.
"""

import logging
import time

from live_bridge.context import NodeContext
from live_bridge.engine.monitor import AVOID_S, EngineFault, EngineMonitor
from live_bridge.engine.pool import EnginePool
from live_bridge.execution.attempt import NO_ROUTE, Attempt, Failure
from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.request import MAX_FEATURES, PATHS, TOKENIZING, features_of, has_remote_media
from live_bridge.execution.retry import RetryBudget
from live_bridge.http.server import MAX_ID_BYTES, log_ids
from live_bridge.http.types import header_of
from live_bridge.observability.faults import RECENT_S
from live_bridge.scheduler.events import EngineAvoided

LOG = logging.getLogger(__name__)
_MAX_FAULTS = 16
"""Faults that are remembered for each engine."""


def describe_faults(pool: EnginePool) -> str:
    """Name each engine with a recent fault. It quotes no error, since that may quote a prompt."""
    texts = []
    for engine in pool.listed:
        if faults := _recent_faults(engine):
            fault = faults[-1]
            what = f"answers with status {fault.status}" if fault.status else "gives no answer"
            model = f" for {fault.model!r}" if fault.model else ""
            texts.append(f"engine {engine.label} ({engine.endpoint or engine.root}) {what} on {fault.path}{model}")
    return f"{'; '.join(texts)}; retries have served these requests; check the engine's log and settings" if texts else ""


def _recent_faults(engine: EngineMonitor) -> list[EngineFault]:
    engine.faults = [fault for fault in engine.faults if time.monotonic() - fault.seen_s < RECENT_S]
    return engine.faults


def _faults_for(job: InFlightRequest, engine: EngineMonitor) -> list[EngineFault]:
    """Return the faults that an engine has shown on requests like this one."""
    faults = [fault for fault in _recent_faults(engine) if fault.model in ("", engine.models.listed_name(job.facts.model))]
    features = features_of(job.path, job.body) if any(fault.features for fault in faults) else frozenset()
    return [fault for fault in faults if fault.features <= features and fault.tokens <= job.facts.context_tokens]


def is_avoided(job: InFlightRequest, engine: EngineMonitor) -> bool:
    return any(fault.is_fresh for fault in _faults_for(job, engine))


def _proves_fault(job: InFlightRequest, error: Attempt, engine: EngineMonitor, server: EngineMonitor | None) -> bool:
    """Return whether an engine should have served what `server` has; None is a peer, which can pretend to serve anything."""
    model = job.facts.model
    if error.status in (0, 400, 422, 500) and has_remote_media(job.body):  # its client decides which download fails
        return False
    if error.is_request_fault or not error.was_received or error.failure is Failure.DROPPED:
        return False
    if not error.is_about_request:
        return True
    if server is None or job.facts.needs_store:
        return False
    is_replica = engine.models.listed_name(model) or engine.models.keys() == server.models.keys()
    name = engine.models.listed_name(model) or next(iter(engine.models), "")
    return bool(is_replica) and (error.status in NO_ROUTE or engine.models.context(name) >= server.models.context(name))


class Failover:
    """What the retries of many requests share. The monitors hold the faults."""

    def __init__(self, node: NodeContext) -> None:
        self.runner = node.runner
        self.metrics = node.metrics
        self.budget = RetryBudget(1 + node.settings.peers.max_retries)

    def record(self, job: InFlightRequest, pool: EnginePool) -> None:
        """Learn from a request's latest attempt."""
        attempt, engine = job.attempt, pool.engine_of(job)
        if attempt.is_served:
            self.record_success(job, pool)
        elif attempt.failure and not attempt.peer:
            for fault in _faults_for(job, engine):
                if fault.status == attempt.status and _proves_fault(job, attempt, engine, None):  # it has not recovered
                    self._avoid(engine, fault)

    def record_success(self, job: InFlightRequest, pool: EnginePool) -> None:
        """End the faults that an engine has disproved by serving a request, and blame those that have failed it."""
        server = None if job.attempt.peer else pool.engine_of(job)
        if server and not is_avoided(job, server):  # otherwise the request may be older than the fault
            for fault in _faults_for(job, server):
                if job.path == fault.path or job.path not in TOKENIZING:
                    server.faults.remove(fault)
                    LOG.info("the engine serves again", extra={"engine": server.label, "path": fault.path, **_ids_of(job)})
        errors = {attempt.target: attempt for attempt in job.attempts if attempt.failure}
        for engine in pool.listed:
            if (error := errors.get(engine.endpoint or engine.index)) and _proves_fault(job, error, engine, server):
                self._blame(job, engine, error)

    def _blame(self, job: InFlightRequest, engine: EngineMonitor, error: Attempt) -> None:
        self.metrics.engine_fault(engine.label, error.status)
        fault = next((one for one in _faults_for(job, engine) if one.status == error.status), None)
        if fault is None:
            fault = EngineFault(error.status, job.path, engine.models.listed_name(job.facts.model), began_s=error.failed_s)
            if error.is_about_request and error.status not in NO_ROUTE:
                fault.features = features_of(job.path, job.body)
                fault.tokens = job.facts.context_tokens * 3 // 4
            elif error.is_about_request or job.path not in PATHS:
                fault.features = frozenset({job.path})
            if len(fault.features) > MAX_FEATURES:
                return
            engine.faults = [*engine.faults, fault][-_MAX_FAULTS:]
            details = {"engine": engine.label, "url": engine.root, "status": error.status, "path": job.path, "model": fault.model}
            LOG.warning("the engine has failed a request that a retry has served", extra=details | _ids_of(job))
        if error.failure is Failure.ERROR and abs(error.failed_s - fault.began_s) >= AVOID_S:  # it is no passing fault
            engine.canaries.note_served_elsewhere(job)
            engine.doubt(error)
        self._avoid(engine, fault)

    def _avoid(self, engine: EngineMonitor, fault: EngineFault) -> None:
        fault.seen_s = time.monotonic()
        if not fault.features:
            self.runner.dispatch(EngineAvoided(engine.index, AVOID_S * self.runner.clock.time_scale))


def _ids_of(job: InFlightRequest) -> dict[str, str | None]:
    return log_ids(job.id, (header_of(job.headers, b"x-request-id") or job.engines_id or b"")[:MAX_ID_BYTES])
