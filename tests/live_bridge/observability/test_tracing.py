"""Traces go from a client to the engine; a node exports spans when the environment asks for them, and peers learn nothing."""

import asyncio
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest

from live_bridge.clock import Clock
from live_bridge.http.client import HttpClient
from live_bridge.http.server import HttpServer, Response
from live_bridge.http.types import Request
from live_bridge.node.factory import tracer_for
from live_bridge.observability import tracing
from live_bridge.tools.cluster.local_cluster import LocalCluster, node, reserve_ports
from tests.live_bridge.real_nodes import ALWAYS, NEVER, PATIENCE_S, Engine, RunningNodes, running_nodes, steady, stream

TRACE, SPAN = "4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7"
HEADERS = [(b"traceparent", f"00-{TRACE}-{SPAN}-01".encode()), (b"tracestate", b"shop=alice")]


def trace_of(request: Request) -> tuple[str, str]:
    """Ids of trace and parent span, as an engine reads them."""
    _, trace, span, _ = (request.header(b"traceparent") or b"---").decode().split("-")
    return trace, span


class Collector:
    """Receives spans, with their attributes, by trace and name."""

    def __init__(self) -> None:
        self.spans: list[Any] = []
        self.raw = b""
        self.environment: dict[str, str] = {}

    async def handle(self, request: Request, response: Response) -> None:
        self.raw += request.body
        for resource in ExportTraceServiceRequest.FromString(request.body).resource_spans:
            self.spans += [span for scope in resource.scope_spans for span in scope.spans]
        response.send(200, [], b"")

    def attributes(self, at: int) -> dict[str, Any]:
        return {one.key: getattr(one.value, one.value.WhichOneof("value")) for one in self.spans[at].attributes}


@asynccontextmanager
async def collector() -> AsyncIterator[Collector]:
    found = Collector()
    server = HttpServer(found.handle)
    url = f"http://127.0.0.1:{await server.listen('127.0.0.1', 0)}"
    found.environment = {"OTEL_EXPORTER_OTLP_ENDPOINT": url, "OTEL_BSP_SCHEDULE_DELAY": "50"}
    yield found
    server.close()


@pytest.mark.promise("P16")
async def test_an_engine_gets_the_clients_trace_and_a_peer_does_not(tmp_path: Path) -> None:
    async with (
        Engine() as mine,
        Engine() as theirs,
        running_nodes(tmp_path, [mine, theirs], policy=[ALWAYS, NEVER], **steady()) as nodes,
    ):
        await nodes.ask(1, headers=HEADERS)
        await nodes.ask(0, headers=[*HEADERS, (b"x-stainless-os", b"Linux")])
        near, far = theirs.asked
        assert [near.header(name) for name, _ in HEADERS] == [value for _, value in HEADERS]
        assert {name for name, _ in far.headers} <= {b"host", b"content-type", b"content-length"}


async def test_a_request_and_its_execution_are_spans_between_client_and_engine(tmp_path: Path) -> None:
    async with (
        collector() as traces,
        Engine(stream(5)) as engine,
        running_nodes(tmp_path, [engine], environment=traces.environment) as nodes,
    ):
        await nodes.ask(headers=HEADERS, prompt="a secret", model="stub", stream=True)
        await nodes.until(lambda: asyncio.sleep(0, len(traces.spans) == 2))
        execution, request = traces.spans
        assert request.trace_id.hex() == execution.trace_id.hex() == TRACE
        assert (request.parent_span_id.hex(), execution.parent_span_id) == (SPAN, request.span_id)
        assert trace_of(engine.asked[0]) == (TRACE, execution.span_id.hex())
        assert request.name == execution.name == "text_completion stub"
        for at in (0, 1):
            content = traces.attributes(at)
            assert (content["gen_ai.request.model"], content["gen_ai.usage.output_tokens"]) == ("stub", 5)
        assert (content["wwwserve.request.reason"], content["wwwserve.request.output_tokens"]) == ("no_peer", 5)
        assert b"secret" not in traces.raw


@pytest.mark.long
async def test_a_peers_span_is_linked_but_not_in_the_clients_trace(tmp_path: Path) -> None:
    async with (
        collector() as traces,
        Engine() as mine,
        Engine() as theirs,
        running_nodes(tmp_path, [mine, theirs], policy=[ALWAYS, NEVER], environment=traces.environment, **steady()) as nodes,
    ):
        await nodes.ask(headers=HEADERS)
        await nodes.until(lambda: asyncio.sleep(0, len(traces.spans) == 3))
        of_client = [span for span in traces.spans if span.trace_id.hex() == TRACE]
        [of_peer] = [span for span in traces.spans if span.trace_id.hex() != TRACE]
        [link] = [link for span in of_client for link in span.links]
        assert (link.trace_id, link.span_id) == (of_peer.trace_id, of_peer.parent_span_id)
        assert trace_of(theirs.asked[0]) == (of_peer.trace_id.hex(), of_peer.span_id.hex())


def test_the_last_export_delays_an_exit_by_two_seconds_at_most(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("OTLPSpanExporter", "BatchSpanProcessor", "trace"):
        monkeypatch.setattr(tracing, name, Mock())
    tracing.start("node")
    tracing.OTLPSpanExporter.assert_called_once_with(timeout=2.0)


@pytest.mark.long
async def test_a_node_serves_and_stops_though_nobody_collects_its_traces(tmp_path: Path) -> None:
    async with Engine() as engine, LocalCluster(HttpClient(), ready_s=PATIENCE_S, stop_s=10.0) as cluster:
        settings = {"engine": {"url": engine.url}, "policy": NEVER}
        port, closed = reserve_ports(2)
        alone = node("alone", tmp_path, port, settings, {"OTEL_EXPORTER_OTLP_ENDPOINT": f"http://127.0.0.1:{closed}"})
        await cluster.start([alone])
        nodes = RunningNodes([alone], [], cluster, HttpClient())
        assert (await nodes.ask())[0] == 200
        assert await nodes.tell(0, signal.SIGTERM) == 0


@pytest.mark.parametrize(
    ("environment", "writes"),
    [
        ({"OTEL_TRACES_EXPORTER": "console"}, True),
        ({"OTEL_TRACES_EXPORTER": "none"}, False),
        ({"OTEL_EXPORTER_OTLP_ENDPOINT": "http://127.0.0.1:1", "OTEL_TRACES_EXPORTER": "none"}, False),
        ({"OTEL_EXPORTER_OTLP_ENDPOINT": "http://127.0.0.1:1", "OTEL_SDK_DISABLED": "true"}, False),
    ],
)
def test_the_environment_can_switch_traces_off(
    monkeypatch: pytest.MonkeyPatch, environment: dict[str, str], *, writes: bool
) -> None:
    started: list[str] = []
    monkeypatch.setattr(tracing, "start", started.append)
    for name, value in environment.items():
        monkeypatch.setenv(name, value)
    assert isinstance(tracer_for("me", Clock()), tracing.SpanTracer) is writes is bool(started)


@pytest.mark.parametrize(("name", "timeout_s"), [("TRACES_TIMEOUT", None), ("TIMEOUT", None), ("ENDPOINT", tracing.EXPORT_S)])
def test_the_time_limit_of_an_export_is_left_to_the_environment(
    monkeypatch: pytest.MonkeyPatch, name: str, timeout_s: float
) -> None:
    exporter = Mock()
    monkeypatch.setattr(tracing, "OTLPSpanExporter", exporter)
    monkeypatch.setattr(tracing, "BatchSpanProcessor", Mock())
    monkeypatch.setattr(tracing.trace, "set_tracer_provider", Mock())
    monkeypatch.setenv(f"OTEL_EXPORTER_OTLP_{name}", "7")
    tracing.start("me")
    exporter.assert_called_once_with(timeout=timeout_s)
