"""Routes that the own engine answers without the scheduler, under the node's API keys and limits; and those that stay closed."""

import re
import sys

from live_bridge.api.auth import ApiKey
from live_bridge.api.completions import CompletionsHandler
from live_bridge.engine.client import NO_RESPONSE, EngineClient, error_of
from live_bridge.engine.failover import best_error
from live_bridge.engine.monitor import EngineMonitor
from live_bridge.engine.pool import EnginePool
from live_bridge.execution.job import EngineError, InFlightRequest
from live_bridge.execution.request import (
    GENERATING,
    READING,
    RESPONSES,
    ROUTES,
    TOKENIZING,
    RequestInfo,
    engine_headers,
    parse_request,
    passed_out,
)
from live_bridge.execution.usage import token_counts
from live_bridge.execution.writers import is_streamed
from live_bridge.http.server import Response, send_error
from live_bridge.http.types import HttpError, Request
from live_bridge.peers.refusals import MAX_REFUSALS

STORED = f"{RESPONSES}/{{response_id}}"
STORED_ID = re.compile(rf"^{RESPONSES}/(?!render$|input_tokens$)[\w-]+(?=/|$)", re.ASCII)
"""Without dots and escapes, so that no id leads to another route of the engine."""
PASSED = (
    *(("POST", path) for path in (*GENERATING, *READING, *TOKENIZING, f"{STORED}/cancel", "/ping")),
    *(("GET", path) for path in ("/version", "/ping", "/load", "/tokenizer_info", STORED, f"{STORED}/input_items")),
    ("DELETE", STORED),
)
CLOSED = frozenset(
    {
        *("/sleep", "/wake_up", "/is_sleeping", "/pause", "/resume", "/is_paused", "/abort_requests", "/release_kv_cache_memory"),
        *("/v1/load_lora_adapter", "/v1/unload_lora_adapter", "/lora-adapters", "/scale_elastic_ep", "/is_scaling_elastic_ep"),
        *("/reset_prefix_cache", "/reset_mm_cache", "/reset_encoder_cache", "/start_profile", "/stop_profile", "/collective_rpc"),
        *("/init_weight_transfer_engine", "/shutdown_weight_transfer_engine", "/start_weight_update", "/start_draft_weight_update"),
        *("/update_weights", "/update_weight_version", "/finish_weight_update", "/weight_info", "/weight_checker"),
        *("/server_info", "/get_world_size", "/kv_event_sources", "/fault_tolerance/status", "/fault_tolerance/apply"),
        *("/slots", "/props"),
    }
)
"""They administer the engine, or show its configuration or other users' prompts."""


def route_of(path: str) -> str:
    """Return a path as the tables have it."""
    return STORED_ID.sub(STORED, path)


async def pass_on(handler: CompletionsHandler, request: Request, response: Response, user: ApiKey | None) -> None:
    """Send a request to the own engine, and its response back unchanged, unless it must go the way of completions."""
    sent = Request(request.method, request.path, request.query, engine_headers(request), request.body)
    facts = parse_request(sent, handler.default_max_tokens, 0) if request.path in ROUTES else None
    if facts and handler.needs_scheduler(request.path, facts.model):
        await handler.answer(request, response, user)
        return
    if handler.refuse_if_draining(response):
        return
    bucket = user.tokens if user and request.path in (*GENERATING, *READING) else None
    reserved = facts.prompt + facts.most if facts else 0
    if bucket and not handler.reserve(bucket, reserved, response):
        return
    client, stored = handler.engine_client, STORED_ID.match(request.path)
    holder = await client.holder(stored[0].rpartition("/")[2]) if stored else None
    engine = holder or client.engines.pick(model=facts.model if facts else "")
    used, error = await _send(client, engine, sent, facts, response)
    if facts and (error or engine.faults):
        job = InFlightRequest.of("", sent, facts, 0.0)
        while error and not response.started:
            job.engine_errors[engine] = error
            other = _next_replica(client.engines, job)
            if other is None:
                error = best_error(job)
                break
            engine = other
            used, error = await _send(client, engine, sent, facts, response)
        if error is None:
            handler.failover.record_success(job, engine, client.engines)
    if bucket:
        bucket.give_back(reserved if error and not response.started else reserved - (used or reserved))
    if error:
        _send_engine_error(response, error)
    if facts and request.path not in TOKENIZING:
        handler.record_passed(facts, user, error)


async def _send(
    client: EngineClient, engine: EngineMonitor, request: Request, facts: RequestInfo | None, response: Response
) -> tuple[int, EngineError | None]:
    """Forward an engine's answer, but no error. Return the tokens that it reports, and the error."""
    try:
        with engine.in_use(), await client.send(request, engine) as reply:
            status, headers = reply.status, passed_out(reply.headers)
            if status < 400 and is_streamed(headers):
                response.start(status, headers)
                async for chunk in reply:
                    await response.write(chunk)
                response.end()
                return 0, None
            body = await reply.body(sys.maxsize)
    except HttpError:
        return 0, NO_RESPONSE
    answer = status, headers, body
    if status >= 400:
        return 0, error_of(engine, facts, status, answer) if facts else EngineError(status, answer)
    response.send(*answer)
    return sum(token_counts(body)), None


def _next_replica(pool: EnginePool, job: InFlightRequest) -> EngineMonitor | None:
    if len(job.engine_errors) >= MAX_REFUSALS:
        return None
    able = [pool.monitors[index] for index in pool.able(job.facts.model)] or pool.listed
    untried = [engine for engine in able if engine.is_in_service and engine.alive and engine not in job.engine_errors]
    return min(untried, key=lambda engine: engine.is_suspect, default=None)


def _send_engine_error(response: Response, error: EngineError) -> None:
    if response.started:
        response.abort()
    elif error is NO_RESPONSE:
        send_error(response, 502, "the engine does not answer; GET /ready says why", "executor_failed")
    elif error.status == 401:  # users would take their own key for wrong
        send_error(response, 502, "the engine refuses the node's key; set engine.api_key_file", "executor_failed")
    else:
        response.send(*error.response)
