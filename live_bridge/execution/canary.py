"""The requests by which a node finds out whether an error is due to a request or to its engine. They quote no prompt."""

import json
from typing import Any

from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.request import READING, ROUTES, features_of, read_object

_WORD = " the"
"""One token for common tokenizers, and by the node's estimate."""
_TOKEN_ID = 1
"""Every vocabulary has it."""
_TEMPLATE_TOKENS = 64
"""Room in the context for a chat template."""
_MAX_INPUTS = 256
_BATCH_FIELDS = "prompt", "input", "documents", "text_2", "items", "texts"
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
    limits = ROUTES[job.path][1]
    return {"model": job.facts.model or None, **_prompt_fields(job, texts, limit), **dict.fromkeys(limits[:1], limit)}


def _prompt_fields(job: InFlightRequest, texts: list[str], limit: int) -> dict[str, Any]:
    """Follow the protocol of each route, as vLLM and llama.cpp define it."""
    text = texts if len(texts) > 1 else texts[0]
    chat = [{"role": "user", "content": texts[0]}]
    match job.path:
        case "/v1/chat/completions/batch":
            return {"messages": [chat]}
        case "/generative_scoring":
            return {"query": "Hi", "items": texts, "label_token_ids": [_TOKEN_ID]}
        case "/v1/systemone":
            return {"state": texts[0], "questions": {"ok": {"type": "noul", "instructions": "Is this a text?"}}}
        case "/v1/decisions":
            return {"input": texts[0], "questions": [{"type": "predicate", "instructions": "Is this a text?"}]}
        case "/v2/embed":
            return {"texts": texts}
        case "/inference/v1/generate":
            return {"token_ids": [_TOKEN_ID] * len(texts[0].split()), "sampling_params": {"max_tokens": limit}}
        case "/completion" | "/infill":
            return {"prompt": texts[0], "input_prefix": "", "input_suffix": "", "n_predict": limit}
        case "/invocations" if not {"messages", "prompt"}.isdisjoint(request := read_object(job.body)):
            return {"messages": chat} if "messages" in request else {"prompt": text}
    if job.path in (*READING, "/invocations"):  # for /classify, /rerank and /score; vLLM ignores the fields of the other routes
        return {"input": text, "query": "Hi", "documents": texts, "text_1": "Hi", "text_2": text}
    prompt = ROUTES[job.path][0]
    return {prompt: chat if prompt == "messages" else text}
