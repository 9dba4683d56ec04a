"""Routes that the own engine answers without the scheduler, under the node's API keys and limits; and those that stay closed."""

import re
import sys

from live_bridge.api.auth import ApiKey
from live_bridge.api.completions import CompletionsHandler
from live_bridge.api.proxy import is_streamed, token_counts
from live_bridge.api.request import (
    MEDIA_TOKENS,
    RESPONSES,
    count_choices,
    estimate_prompt,
    output_limit,
    passed_in,
    passed_out,
    read_object,
)
from live_bridge.http.server import Response, send_error
from live_bridge.http.types import HttpError, Request

STORED = f"{RESPONSES}/{{response_id}}"
STORED_ID = re.compile(rf"^{RESPONSES}/(?!render$|input_tokens$)[\w-]+(?=/|$)", re.ASCII)
"""Without dots and escapes, so that no id leads to another route of the engine."""
GENERATING = ("/v1/chat/completions/batch", "/inference/v1/generate", "/invocations", "/cohere/v2/chat", "/completion", "/infill")
READING = (
    *("/rerank", "/v1/rerank", "/v2/rerank", "/score", "/v1/score", "/generative_scoring", "/classify", "/pooling", "/v2/embed"),
    *("/v1/systemone", "/v1/audio/transcriptions", "/v1/audio/translations", "/v1/audio/speech"),
)
FREE = (
    *("/tokenize", "/detokenize", "/apply-template", "/v1/messages/count_tokens", f"{RESPONSES}/input_tokens", f"{STORED}/cancel"),
    *(f"/v1/{api}/render" for api in ("chat/completions", "completions", "messages", "responses")),
    *("/v1/chat/completions/derender", "/v1/completions/derender", "/ping"),
)
"""The model does not run for these, so they cost an API key no tokens."""
PASSED = (
    *(("POST", path) for path in (*GENERATING, *READING, *FREE)),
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
    """Send a request to the own engine, and its response back unchanged."""
    if handler.draining:
        send_error(response, 503, "this node is shutting down", "draining", [(b"retry-after", b"1")])
        return
    bucket = user.tokens if user and request.path in (*GENERATING, *READING) else None
    reserved = used = _most_tokens(request, handler.default_max_tokens) if bucket else 0
    if bucket and not handler.reserve(bucket, reserved, response):
        return
    headers, kind = passed_in(request.headers), request.header(b"content-type") or b""
    if kind.lower().startswith(b"multipart/"):
        headers[0] = b"content-type", kind
    try:
        with await handler.engine_client.send(request, headers) as reply:
            if reply.status == 401:  # users would take their own key for wrong
                used = 0
                send_error(response, 502, "the engine refuses the node's key; set engine.api_key_file", "executor_failed")
            elif is_streamed(reply.headers):
                response.start(reply.status, passed_out(reply.headers))
                async for chunk in reply:
                    await response.write(chunk)
                response.end()
            else:
                body = await reply.body(sys.maxsize)
                used = (sum(token_counts(body)) or reserved) if reply.status < 400 else 0
                response.send(reply.status, passed_out(reply.headers), body)
    except HttpError:
        if response.started:
            response.abort()
        else:
            used = 0
            send_error(response, 502, "the engine does not answer; GET /ready says why", "executor_failed")
    if bucket:
        bucket.give_back(reserved - used)


def _most_tokens(request: Request, default_max_tokens: int) -> int:
    """Estimate the tokens of a request and of its longest answer."""
    body = read_object(request.body)
    if not body:  # a form with a file
        return MEDIA_TOKENS
    prompt = estimate_prompt([body], request.body)
    if request.path not in GENERATING:
        return prompt
    limits = body["sampling_params"] if isinstance(body.get("sampling_params"), dict) else body
    return prompt + count_choices(limits) * output_limit(
        limits, ("max_tokens", "max_completion_tokens", "n_predict"), default_max_tokens
    )
