"""Routes that the own engine answers without the scheduler, under the node's API keys and limits; and those that stay closed."""

import re
import sys
from functools import partial

from live_bridge.api.auth import ApiKey
from live_bridge.api.client_writer import ClientWriter
from live_bridge.api.completions import CompletionsHandler
from live_bridge.api.stored_responses import IdRecorder
from live_bridge.engine.answers import read_answer, record_error
from live_bridge.engine.api_check import key_fault
from live_bridge.engine.attempt_loop import AttemptLoop
from live_bridge.engine.monitor import EngineMonitor
from live_bridge.execution.aborts import AnswerAborted, has_aborted_choice
from live_bridge.execution.attempt import SUCCESS, Attempt, Failure
from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.request import (
    ALL_USAGE,
    GENERATING,
    READING,
    RESPONSES,
    ROUTES,
    TOKENIZING,
    BadRequestError,
    RequestInfo,
    engine_headers,
    passed_out,
)
from live_bridge.execution.retry import best_error, final_response
from live_bridge.execution.usage import token_counts
from live_bridge.execution.writers import is_streamed
from live_bridge.http.server import Response, send_error
from live_bridge.http.types import ConnectFailed, HttpError, Request, header_of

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
        *("/v1/fault_tolerance/status", "/v1/fault_tolerance/apply", "/health_generate", "/inference/v1/render_fingerprint"),
        *("/checkpoint/prepare", "/checkpoint/restore", "/checkpoint/status"),
        *("/slots", "/props"),
    }
)
"""They administer the engine, or show its configuration or other users' prompts."""
_NO_MODEL = RequestInfo(0, 0, stream=False, model="", most=0, tier=0)


def route_of(path: str) -> str:
    """Return a path as the tables have it."""
    return STORED_ID.sub(STORED, path)


async def pass_on(handler: CompletionsHandler, request: Request, response: Response, user: ApiKey | None) -> None:
    """Send a request to the own engine, and its response back unchanged, unless it must go the way of completions."""
    sent = Request(request.method, request.path, request.query, engine_headers(request), request.body)
    facts = handler.parse_with_tier(sent, user, handler.default_max_tokens) if request.path in ROUTES else None
    if facts and handler.needs_scheduler(request.path, facts.model):
        await handler.answer(request, response, user)
        return
    if handler.refuse_if_draining(response, user) or (user and await _refuse_foreign_ids(handler, request, response, user)):
        return
    if facts and user and user.has_budget:
        try:
            await handler.hold_budget(request, user, handler.parse_with_tier(sent, user, 0))
        except BadRequestError as refusal:
            handler.refuse(request, response, user, facts, refusal)
            return
    bucket = user.tokens if user and request.path in (*GENERATING, *READING) else None
    reserved = facts.prompt + facts.most if facts else 0
    if bucket and not handler.reserve(bucket, reserved, response):
        handler.end_refused(request, response, user, facts, 429, "key_tokens")
        return
    client, stored = handler.engine_client, STORED_ID.match(request.path)
    if facts and request.path not in TOKENIZING:
        priority = client.priority_of(sent.headers, sent.body, facts.tier)
        sent.headers, sent.body = client.with_tier(request.path, sent.headers, sent.body, priority)
    holder = await client.holder(stored[0].rpartition("/")[2]) if stored else None
    engine = holder or client.engines.pick(model=facts.model if facts else "")
    job = InFlightRequest.of(response.request_id, sent, facts or _NO_MODEL, handler.now())
    job.salt = handler.salt_of(user, job.facts)
    job.engine = engine.index
    job.engines = () if facts else (engine.index,)
    if facts:
        handler.begin(job)
        sent.headers = job.headers  # with the span as parent
    try:
        is_at_fault = client.is_at_fault if request.path in (*GENERATING, *READING) else None
        recorder = IdRecorder(handler.owners, user) if user and stored else None  # a background response gains items
        attempt = partial(_attempt, handler, job, sent, response, recorder)
        await AttemptLoop(job, client.engines, handler.failover.budget, attempt, is_at_fault).run()
        error = best_error(job.attempts) if job.attempt.failure else None
        if bucket:
            is_uncounted = job.is_answered and not job.prompt_tokens  # a stream without `usage` costs what it has reserved
            used = 0 if is_uncounted else job.prompt_tokens + job.tokens
            bucket.give_back(reserved if error and not response.started else reserved - (used or reserved))
        if error:
            _send_error(job, response, error, client.engines.engine_at(error))
        elif facts:
            handler.failover.record_success(job, client.engines)
    finally:
        if facts:
            handler.end_unscheduled(request, response, user, job)


async def _refuse_foreign_ids(handler: CompletionsHandler, request: Request, response: Response, user: ApiKey) -> bool:
    """Send an error and return True if a request names anything stored that is not this key's."""
    try:
        if stored := STORED_ID.match(request.path):
            handler.owners.require(stored[0].rpartition("/")[2], user)
        elif request.path.startswith(RESPONSES):
            await handler.owners.check(request, user, handler.engine_client)
    except BadRequestError as error:
        send_error(response, error.status, str(error), error.code)
        handler.count_refusal(user.name)
        return True
    return False


def _send_error(job: InFlightRequest, response: Response, error: Attempt, engine: EngineMonitor) -> None:
    if response.started:
        response.abort()
        return
    fault = key_fault(engine.headers) if error.status else "does not answer; `live_bridge doctor` says why"
    response.send(*final_response(error, job.attempts, job.path, f"the engine {fault}"))


async def _attempt(
    handler: CompletionsHandler, job: InFlightRequest, request: Request, response: Response, recorder: IdRecorder | None
) -> Attempt:
    """As `EngineClient.attempt`, for a request that is forwarded unchanged."""
    client, runs_model = handler.engine_client, job.path in (*GENERATING, *READING)
    engine = client.engines.engine_of(job)
    attempt = client.engines.begin_attempt(job)
    try:
        with engine.traffic.in_use(), await client.send(request, job, engine) as reply:
            status, headers = reply.status, passed_out(reply.headers)
            job.engines_id = header_of(headers, b"x-request-id")
            if status >= 400:
                record_error(job, engine, status, (status, headers, await reply.body(sys.maxsize)))
            elif is_streamed(headers) and runs_model and engine.acts_as_vllm:  # other engines may frame these routes in any way
                sink = ClientWriter(response, job, handler.node_id, handler.now)
                job.keep_alive = sink.keep_alive
                await read_answer(reply, job, sink, handler.now, ALL_USAGE, engine)
            elif is_streamed(headers):
                attempt.is_answered = True
                response.start(status, headers)
                async for chunk in reply:
                    if runs_model and has_aborted_choice(job.path, chunk):
                        raise AnswerAborted
                    if runs_model:
                        prompt_tokens, tokens = token_counts(chunk)
                        attempt.prompt_tokens = max(attempt.prompt_tokens, prompt_tokens)
                        attempt.tokens = max(attempt.tokens, tokens)
                    if recorder:
                        recorder.feed(chunk)
                    await response.write(chunk)
                response.end()
            else:
                body = await reply.body(sys.maxsize)
                if runs_model and has_aborted_choice(job.path, body):
                    raise AnswerAborted
                attempt.prompt_tokens, attempt.tokens = token_counts(body)
                if recorder:
                    recorder.whole(headers, body)
                response.send(status, headers, body)
    except HttpError as error:
        attempt.fail(Failure.UNREACHABLE if isinstance(error, ConnectFailed) else Failure.ERROR, f"engine: {error}")
        attempt.is_aborted = isinstance(error, AnswerAborted)
    if attempt.failure is None:
        attempt.outcome = SUCCESS
    engine.record_speed(job)
    client.engines.record(attempt, engine)
    return attempt
