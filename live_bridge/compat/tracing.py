"""The subclasses by which earlier releases traced requests. Today's classes take a tracer."""

from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from opentelemetry.trace import Link, SpanKind

from live_bridge.api.completions import CompletionsHandler
from live_bridge.clock import Clock
from live_bridge.engine.client import EngineClient
from live_bridge.execution.attempt import CANCELLED, SUCCESS
from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.writers import ResponseWriter
from live_bridge.observability.tracing import SpanTracer, SpanWriter, _end_span, _start_span_of
from live_bridge.peers.delegation_client import DelegationClient


class _Traced:
    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        runner = getattr(self, "_runner", None)
        vars(self)["_tracer"] = SpanTracer(runner.clock if runner else Clock())


class TracedCompletionsHandler(_Traced, CompletionsHandler):
    pass


class TracedEngineClient(_Traced, EngineClient):
    pass


class TracedDelegationClient(_Traced, DelegationClient):
    pass


async def traced(
    job: InFlightRequest,
    sink: ResponseWriter,
    kind: SpanKind,
    run: Callable[[ResponseWriter], Awaitable[str]],
    links: Sequence[Link] = (),
) -> str:
    """Run an execution inside a span; return its outcome. Meanwhile the headers of `job` name the span as parent."""
    headers = job.headers
    span = _start_span_of(job, kind, links)
    outcome = CANCELLED
    try:
        outcome = await run(SpanWriter(sink, span))
        return outcome
    finally:
        job.headers = headers
        _end_span(span, job, SUCCESS if job.attempt.is_served else outcome)
