"""The requests by which a node finds out whether an error is due to a request or to its engine. They quote no prompt."""

import json
from typing import Any

from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.request import READING, ROUTES, features_of, read_object

_WORD = " the"
"""One token for common tokenizers, and by the node's estimate."""
_TEMPLATE_TOKENS = 64
"""Room in the context for a chat template."""
_MAX_INPUTS = 256
_BATCH_FIELDS = "prompt", "input", "documents", "text_2"
_PLAIN_FIELDS = {
    *("model", "messages", "prompt", "input", "system", "instructions", "stream", "stream_options", "store", "user"),
    *("max_tokens", "max_completion_tokens", "max_output_tokens", "n", "stop", "seed", "service_tier", "metadata"),
    *("temperature", "top_p", "top_k", "frequency_penalty", "presence_penalty"),
}


def short_canary(job: InFlightRequest) -> bytes:
    """Return a request for one token on the route of `job`."""
    return json.dumps(_canary(job, ["Hi"], 1)).encode()


def similar_canary(job: InFlightRequest, context: int, serial: int) -> bytes:
    """Return a plain request that needs as much memory as `job`.

    context   tokens that the engine holds; 0 = unknown
    serial    begins the prompt, so that no prefix cache has it
    """
    facts, request = job.facts, read_object(job.body)
    is_plain = features_of(job.path, job.body) <= {job.path, *_PLAIN_FIELDS}
    limit = facts.most // facts.choices if is_plain else 2  # a schema is the likelier cause, so one step of decoding will do
    batches = (one for one in map(request.get, _BATCH_FIELDS) if isinstance(one, list) and one and isinstance(one[0], str))
    inputs = len(next(batches, [""]))
    tokens = max(facts.prompt, job.expected_prompt) // inputs
    if context:
        tokens = min(tokens, context - _TEMPLATE_TOKENS)
        limit = max(min(limit, context - _TEMPLATE_TOKENS - tokens), 1)
    canary = _canary(job, [f"{serial}{_WORD * tokens}. Say OK."] * min(inputs, _MAX_INPUTS), limit)
    return json.dumps(canary | {"stream": True} if facts.stream else canary).encode()


def _canary(job: InFlightRequest, texts: list[str], limit: int) -> dict[str, Any]:
    prompt, limits = ROUTES[job.path]
    text = texts if len(texts) > 1 else texts[0]
    fields: dict[str, Any]
    if job.path in READING:  # for /classify, /rerank and /score; vLLM ignores the fields of the other routes
        fields = {"input": text, "query": "Hi", "documents": texts, "text_1": "Hi", "text_2": text}
    elif prompt == "messages":
        chat = [{"role": "user", "content": texts[0]}]
        fields = {prompt: [chat] if job.path.endswith("/batch") else chat}
    else:
        fields = {prompt: text}
    return {"model": job.facts.model or None, **fields, **dict.fromkeys(limits[:1], limit)}
