"""Traces requests with OpenTelemetry: a span for each client's request, and one for each execution of it. No span holds text.

Imported only when the environment asks for traces (`factory.tracer_for`).
"""

import os
import time
from collections.abc import Callable, Sequence
from hashlib import blake2b
from typing import Any

import orjson
from opentelemetry import trace
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.resources import OTELResourceDetector, Resource
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor, ConsoleSpanExporter
from opentelemetry.trace import Link, NonRecordingSpan, Span, SpanContext, SpanKind, StatusCode, TraceFlags
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from live_bridge.clock import Clock
from live_bridge.execution.attempt import SUCCESS, Attempt
from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.outcome import RequestOutcome
from live_bridge.execution.record import RequestRecord
from live_bridge.execution.request import EMBEDDINGS, MESSAGES, MOST_TOKENS, RESPONSES
from live_bridge.execution.tracer import Run, Tracer
from live_bridge.execution.writers import ResponseWriter
from live_bridge.http.types import Headers

EXPORT_S = 2.0
"""Time limit of an export, unless one of TIMEOUTS sets it: the node's exit waits for the last one."""
TIMEOUTS = "OTEL_EXPORTER_OTLP_TRACES_TIMEOUT", "OTEL_EXPORTER_OTLP_TIMEOUT"
OPERATIONS = {
    **dict.fromkeys(("/v1/chat/completions", "/v1/chat/completions/batch", MESSAGES, RESPONSES), "chat"),
    **dict.fromkeys(("/v1/completions", "/completion", "/infill", "/inference/v1/generate"), "text_completion"),
    **dict.fromkeys((EMBEDDINGS, "/v2/embed"), "embeddings"),
}
"""Names in the semantic conventions for generative AI. Any other operation is named after the end of its path."""
MAX_TEXT = 256
"""Characters of a name that a client or a peer has chosen."""
HEADERS = frozenset((b"traceparent", b"tracestate"))
PROPAGATOR = TraceContextTextMapPropagator()
TRACER = trace.get_tracer("live_bridge")


def start(node_id: str) -> None:
    """Start to export spans, as the standard variables OTEL_... say."""
    resource = Resource({"service.name": "wwwserve", "service.instance.id": node_id}).merge(OTELResourceDetector().detect())
    provider = TracerProvider(resource=resource)
    timeout_s = None if any(os.environ.get(name) for name in TIMEOUTS) else EXPORT_S
    is_console = os.environ.get("OTEL_TRACES_EXPORTER") == "console"
    provider.add_span_processor(BatchSpanProcessor(ConsoleSpanExporter() if is_console else OTLPSpanExporter(timeout=timeout_s)))
    trace.set_tracer_provider(provider)


class SpanWriter:
    """Passes an answer on, and records its status and the time to its first byte in a span; see ResponseWriter."""

    def __init__(self, sink: ResponseWriter, span: Span) -> None:
        self._sink = sink
        self._span = span
        self._began_s = time.monotonic()
        self.write, self.end, self.cut = sink.write, sink.end, sink.cut

    async def whole(self, status: int, headers: Headers, body: bytes) -> None:
        self._span.set_attribute("http.response.status_code", status)
        await self._sink.whole(status, headers, body)

    async def head(self, status: int, headers: Headers) -> None:
        self._span.set_attribute("http.response.status_code", status)
        self._span.set_attribute("gen_ai.response.time_to_first_chunk", time.monotonic() - self._began_s)
        await self._sink.head(status, headers)


def shared_context(request_id: str) -> SpanContext:
    """Return the parent of a peer's span. Both nodes derive it from the request's id, so the peer learns nothing of the client."""
    digest = blake2b(request_id.encode(), digest_size=24).digest()
    return SpanContext(int.from_bytes(digest[:16]), int.from_bytes(digest[16:]), True, TraceFlags(TraceFlags.SAMPLED))


def _exportable(text: str) -> str:
    """A batch of spans is one message. It is lost as a whole if it is too large, or holds half a surrogate pair."""
    return text[:MAX_TEXT].encode(errors="replace").decode()


def _start_span(request_id: str, path: str, headers: Headers, model: str, kind: SpanKind, links: Sequence[Link] = ()) -> Span:
    parent = PROPAGATOR.extract({name.decode(): value.decode("latin-1") for name, value in headers if name in HEADERS})
    if kind is SpanKind.CLIENT and not trace.get_current_span(parent).get_span_context().is_valid:  # a peer's request
        parent = trace.set_span_in_context(NonRecordingSpan(shared_context(request_id)))
    operation, model = OPERATIONS.get(path) or path.rpartition("/")[2], _exportable(model)
    attributes = {
        "gen_ai.operation.name": operation,
        "gen_ai.provider.name": "wwwserve",
        "gen_ai.request.model": model,
        "wwwserve.request_id": _exportable(request_id),
    }
    return TRACER.start_span(f"{operation} {model}".strip(), parent, kind, attributes, links)


def _start_span_of(job: InFlightRequest, kind: SpanKind, links: Sequence[Link] = ()) -> Span:
    """Start a span, and name it as the parent in the headers of `job`."""
    span = _start_span(job.id, job.path, job.headers, job.facts.model, kind, links)
    span.set_attribute("gen_ai.request.stream", job.facts.stream)
    carrier: dict[str, str] = {}
    PROPAGATOR.inject(carrier, trace.set_span_in_context(span))
    job.headers = [pair for pair in job.headers if pair[0] not in HEADERS]
    job.headers += [(name.encode(), value.encode("latin-1")) for name, value in carrier.items()]
    return span


def _end_span(span: Span, job: InFlightRequest | None, outcome: str) -> None:
    if job:
        span.set_attribute("wwwserve.executor", job.executor)
        for name, tokens in ("input_tokens", job.prompt_tokens), ("output_tokens", job.tokens):
            if 0 < tokens <= MOST_TOKENS:  # a peer can claim any number
                span.set_attribute(f"gen_ai.usage.{name}", tokens)
    if outcome != SUCCESS:
        span.set_attribute("error.type", outcome)
        span.set_status(StatusCode.ERROR)
    span.end()


def _attributes_of(report: dict[str, Any]) -> dict[str, Any]:
    """Attributes cannot nest, so lists become JSON. The span states the outcome itself."""
    return {
        f"wwwserve.request.{key}": orjson.dumps(value).decode() if isinstance(value, list) else value
        for key, value in report.items()
        if value not in (None, []) and key != "outcome"
    }


class SpanTracer(Tracer):
    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._spans: dict[InFlightRequest, Span] = {}

    def begin(self, job: InFlightRequest) -> None:
        self._spans[job] = _start_span_of(job, SpanKind.SERVER)

    async def attempt[Target](
        self, run: Run[Target], job: InFlightRequest, sink: ResponseWriter, target: Target, *, at_peer: bool
    ) -> Attempt:
        """An own engine that exports traces continues the span. That of a peer's execution links to the peer's trace."""
        headers = job.headers
        span = _start_span_of(job, SpanKind.CLIENT, [Link(shared_context(job.id))] if at_peer else ())
        try:
            return await run(job, SpanWriter(sink, span), target)
        finally:
            job.headers = headers
            _end_span(span, job, SUCCESS if job.attempt.is_served else job.attempt.outcome)

    def end(self, outcome: RequestOutcome, record: RequestRecord, report: Callable[[RequestRecord], dict[str, Any]]) -> None:
        job, request = outcome.job, outcome.request
        span = self._spans.pop(job) if job else _start_span(record.id, request.path, request.headers, "", SpanKind.SERVER)
        if span.is_recording():
            span.set_attributes(_attributes_of(report(record)))
        if outcome.response.status:
            span.set_attribute("http.response.status_code", outcome.response.status)
        if job and job.facts.stream and outcome.ttft_s is not None:
            span.set_attribute("gen_ai.response.time_to_first_chunk", self._clock.to_wall_seconds(outcome.ttft_s))
        _end_span(span, job, outcome.result)
