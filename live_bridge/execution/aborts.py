"""Recognises answers that an engine has aborted, as vLLM does when it is stopped, paused or put to sleep. Their status is 200."""

import re
from typing import Any

from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.request import EMBEDDINGS, MESSAGES, RESPONSES, TOKENIZING, read_object
from live_bridge.http.types import HttpError

_ABORT = b'"abort"'
_ABORTED_CHOICE = re.compile(rb'"finish_reason": ?"abort"')
_DRAINING = re.compile(
    rb'"message": ?"cannot schedule new futures after (?:interpreter )?shutdown"'
    rb'|"error": ?"This data-parallel rank has been retired'
)
_FAULTED = re.compile(rb'"message": ?"[\w ]{0,20}has faulted\b')
_PAUSED = re.compile(rb'"message": ?"[\w ]{0,20}\bpaused\b|"error": ?"The model is currently scaling')
"""These three match only the beginning of a message, and so no quotation of a request."""
_MARKERS = {MESSAGES: b"message_delta", RESPONSES: b'"output_tokens"'}
_WITHOUT_CHOICES = frozenset({MESSAGES, RESPONSES, EMBEDDINGS, *TOKENIZING})
"""Some of these routes quote objects, into which a client could write any finish reason."""


class AnswerAborted(HttpError):  # noqa: N818 - it says what happened
    """Counts against the engine like a dropped connection, but not against the request."""

    def __init__(self) -> None:
        super().__init__("has aborted the answer")


def is_drain_error(status: int, body: bytes) -> bool:
    """Return whether this is how vLLM refuses new requests while it finishes the running ones, with --shutdown-timeout."""
    return status >= 500 and _DRAINING.search(body) is not None


def is_fault_error(status: int, body: bytes) -> bool:
    """Return whether this is how vLLM refuses all requests until somebody repairs it, with --enable-fault-tolerance."""
    return status >= 500 and _FAULTED.search(body) is not None


def is_pause_error(status: int, body: bytes) -> bool:
    """Return whether this is how vLLM refuses requests while its owner updates its weights, or adds ranks."""
    return status >= 500 and _PAUSED.search(body) is not None


def abort_marker(path: str) -> bytes:
    """Return bytes without which no event of this route shows an abort, so that the others need no parsing."""
    return _MARKERS.get(path, _ABORT)


def has_aborted_choice(path: str, text: bytes) -> bool:
    """Read an answer or an event without parsing it."""
    return path not in _WITHOUT_CHOICES and text.find(_ABORT) >= 0 and _ABORTED_CHOICE.search(text) is not None


def lacks_choice(job: InFlightRequest) -> bool:
    """In a stream of /v1/completions, vLLM sends nothing for a choice that it aborts before its first token."""
    if job.path != "/v1/completions" or not 0 < job.attempt.ended_choices < job.facts.choices:
        return False
    prompt = read_object(job.body).get("prompt")  # a client can inflate `facts.choices` by fields that vLLM ignores
    prompts = len(prompt) if isinstance(prompt, list) and all(isinstance(one, str | list) for one in prompt) else 1
    return job.attempt.ended_choices < prompts * job.samples


def is_aborted(content: Any, *, is_vllm: bool, has_output: bool = False) -> bool:
    """Read a parsed answer or last event of /v1/messages or /v1/responses, which have no reason for an abort.

    vLLM leaves out `stop_reason`, or claims a complete answer of no tokens, although it counts even an immediate end as one.
    """
    match content:
        case {"type": "response.completed" | "response.incomplete", "response": response}:
            return is_aborted(response, is_vllm=is_vllm, has_output=has_output)
        case {"object": "response", "status": "cancelled"}:
            return True
        case {"object": "response", "status": "completed" | "incomplete", "usage": {"output_tokens": 0}, "output": list(items)}:
            return is_vllm and not has_output and all(isinstance(one, dict) and one.get("content") == [] for one in items)
        case {"type": "message", "usage": _, **rest}:
            return is_vllm and not rest.get("stop_reason")
        case {"type": "message_delta", "delta": {"stop_reason": None}}:
            return is_vllm
        case {"type": "message_delta", "usage": {"output_tokens": 0}}:
            return is_vllm and not has_output
    return False
