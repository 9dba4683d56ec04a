"""Finds what could make a request cost an executor more than its offer says. An offer names it, and the executor decides.

Only known fields pass, since engines add new ones with each release. Those of vLLM 0.36 that are left out on purpose are listed
in docs/node_reference.md.
"""

import json
from collections.abc import Callable, Iterator
from typing import Any

from live_bridge.execution.request import (
    BYTES_PER_TOKEN,
    DECISIONS,
    GENERATING,
    MEDIA,
    MEDIA_TOKENS,
    PATHS,
    ROUTES,
    count_choices,
    count_questions,
    file_sizes,
    read_object,
    whole_number,
)

NO_LIMIT = "no_max_tokens"
OTHER_ROUTE = "other_route"
"""Names a route outside PATHS. Every seller allows it, and refuses work on such a route if the offer did not name it."""
UNPAID_TOKENS = "unpaid_tokens"
"""Names work with tokens that its buyer would not pay for."""
WEB_SEARCH = "web_search"
MAX_NAMES = 32
_PLAIN = frozenset(
    """
    model messages prompt input instructions system suffix stream stream_options stream_interval service_tier n echo
    max_tokens max_completion_tokens max_output_tokens min_tokens ignore_eos
    temperature top_p top_k min_p seed frequency_penalty presence_penalty repetition_penalty length_penalty
    tool_choice parallel_tool_calls max_tool_calls functions function_call text output_config verbosity include
    reasoning reasoning_effort include_reasoning thinking thinking_token_budget context_management
    add_generation_prompt continue_final_message add_special_tokens skip_special_tokens spaces_between_special_tokens
    include_stop_str_in_output truncation truncation_side truncate_prompt_tokens return_token_ids return_tokens_as_token_ids
    user metadata store safety_identifier prompt_cache_key prompt_cache_retention cache_salt cache_control cache_prompt
    client_metadata prediction
    dimensions encoding_format embed_dtype endianness use_activation
    """.split()  # noqa: SIM905 - grouped by purpose
)
_OF_OTHER_ROUTES = frozenset(
    """
    query queries documents top_n return_documents text_1 text_2 data_1 data_2 items texts input_type task
    tokens content return_token_strs
    """.split()  # noqa: SIM905
)
_CLIENT_TOOLS = None, "function", "custom", "tool_search", "apply_patch", "local_shell"
"""The client runs tools of these types; the engine itself would run others."""
_THINKING = {"enable_thinking", "thinking", "preserve_thinking", "clear_thinking", "reasoning_effort"}


def _at_most(items: int) -> Callable[[Any], bool]:
    return lambda value: not isinstance(value, (list, dict)) or len(value) <= items


def _is_type(value: Any, *types: str | None) -> bool:
    return isinstance(value, dict) and value.get("type") in types


def _is_harmless_tool(tool: Any) -> bool:
    if _is_type(tool, "namespace"):
        return isinstance(tool.get("tools"), list) and all(_is_type(one, *_CLIENT_TOOLS) for one in tool["tools"])
    return _is_type(tool, *_CLIENT_TOOLS, WEB_SEARCH)  # the last has a name of its own: it depends on the engine


def _is_plain_cache_option(value: Any) -> bool:
    """`comparison_response_id` names a stored response of the seller's engine, and `prewarm` fills a cache without an answer."""
    return isinstance(value, dict) and all(name in ("mode", "ttl") or not option for name, option in value.items())


_BOUNDED: dict[str, Callable[[Any], bool]] = {
    **dict.fromkeys(("logprobs", "top_logprobs"), lambda value: whole_number(value) in range(21)),  # -1 is the whole vocabulary
    **dict.fromkeys(("stop", "stop_sequences", "stop_token_ids"), _at_most(32)),
    **dict.fromkeys(("use_beam_search", "background", "priority"), lambda value: not value),
    "best_of": lambda value: value == 1,
    "logit_bias": _at_most(300),
    "response_format": lambda value: _is_type(value, "text", "json_object", "json_schema"),
    "prompt_cache_options": _is_plain_cache_option,
    "modalities": lambda value: value == ["text"],
    "tools": lambda value: isinstance(value, list) and all(map(_is_harmless_tool, value)),
    "chat_template_kwargs": lambda value: (
        isinstance(value, dict)
        and all(key in _THINKING and isinstance(level, (bool, str)) and len(str(level)) <= 16 for key, level in value.items())
    ),
}
_MAX_CHOICES = 16


def restricted_fields(path: str, body: bytes) -> frozenset[str]:
    """Return the names that an executor must allow before it runs a request."""
    request = read_object(body) if json.detect_encoding(body).startswith("utf-8") else {}  # sizes are estimated from UTF-8
    if not request and body.strip() != b"{}":  # the engine's parser may read what ours cannot
        return frozenset({"unreadable_body"})
    request = {name: value for name, value in request.items() if value is not None}
    others = request.keys() - _PLAIN - (frozenset() if path in PATHS or path in GENERATING else _OF_OTHER_ROUTES)
    names = {name for name in others if name not in _BOUNDED or not _BOUNDED[name](request[name])}
    if path == DECISIONS and count_questions(request) <= _MAX_CHOICES:
        names.discard("questions")
    if path not in PATHS:
        names.add(OTHER_ROUTE)
    if isinstance(request.get("tools"), list) and any(_is_type(tool, WEB_SEARCH) for tool in request["tools"]):
        names.add(WEB_SEARCH)
    names.update(_media([request.get(name) for name in ("messages", "input", "system", "prompt", *_OF_OTHER_ROUTES)]))
    if request.get("echo") and (request.get("logprobs", False) is not False or request.get("top_logprobs")):
        names.add("prompt_logprobs")
    if "messages" in request and "input" in request:  # the offer may have counted only one of them
        names.add("messages")
    if count_choices(request) > _MAX_CHOICES:
        names.add("n")
    keys = ("max_tokens",) if path == "/v1/completions" else ROUTES[path][1]
    limits = [whole_number(request[key]) for key in keys if key in request]
    if keys and (not limits or any(limit is None or limit < 0 for limit in limits)):
        names |= {NO_LIMIT, *(name for name in ("ignore_eos", "min_tokens") if request.get(name))}
    return frozenset(name if name.isidentifier() and len(name) <= 64 else "unreadable_body" for name in names)


def _media(below: list[Any]) -> Iterator[str]:
    """Name all media in messages except inline images, which the size of an offer covers."""
    while below:
        one = below.pop()
        if isinstance(one, list):
            below += [part for part in one if isinstance(part, (dict, list))]
        for name, value in one.items() if isinstance(one, dict) else ():
            if name in {"input", "arguments"}:  # of a tool call: nothing is fetched, but long text must not pass for a file
                yield from ("file" for size in file_sizes([value]) if size > MEDIA_TOKENS * BYTES_PER_TOKEN)
            elif name in {"url", "image_url"} and isinstance(value, str):
                if not value.startswith("data:"):
                    yield "media_url"
            elif value:
                if name != "image_url" and (name in MEDIA or name in {"uuid", "image_pil"}):  # a uuid is a key of a shared cache
                    yield name
                if name.endswith("_url") and isinstance(value, str):
                    value = {"url": value}  # noqa: PLW2901 - the long form
                below.append(value)
