"""Reads a streamed answer event by event: counts its tokens, finds the engine's errors, removes usage that only the node asked for.

Engines report a failure behind a status of 200 by an event with `error`, and vLLM puts several tokens into one event. So neither
the status nor the number of events says what a client has received.
"""

import json
import re
import time
from http import HTTPStatus
from itertools import islice
from typing import Any

import orjson

from live_bridge.encoding import parse_json_or_none
from live_bridge.execution.aborts import AnswerAborted, abort_marker, has_aborted_choice, is_aborted, lacks_choice
from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.request import (
    ALL_USAGE,
    KEEP_BYTES,
    LAST_USAGE,
    MESSAGES,
    NO_LAST_USAGE,
    NO_USAGE,
    RESPONSES,
)

USED_TOKENS = re.compile(rb'"(?:completion|output)_tokens"\s*:\s*([0-9]{1,9})\b')
EVENT = re.compile(rb"(?:[^\n]+\n)*?\r?\n")
"""Lines up to the first blank one."""
DATA = re.compile(rb"^data:(?! ?\[DONE\])(.*)$", re.MULTILINE)
"""The content of an event other than the last."""
HAS_DATA = re.compile(rb"^data:(?! ?\[DONE\])", re.MULTILINE)
DELTA = re.compile(rb"^event:[^\r\n]*\.delta\r?$", re.MULTILINE)
"""The events of /v1/responses that hold new text."""
NO_OUTPUT = frozenset({"response.created", "response.queued", "response.in_progress"})
"""Events of /v1/responses that come before an engine has begun."""
ERROR_BYTES = 65_536
"""What is longer is no mere greeting before an answer."""
MOST_EVENT = 16 << 20
"""What is longer is passed on in pieces."""
MOST_CHOICES = 1024
"""Choices of an answer whose tokens are told apart: a peer can name any number."""
_PARSED_BYTES = 1 << 20
"""A longer event is passed on unread: a peer could send one that takes seconds to parse."""
_LAST = re.compile(rb'^data: ?\[DONE\]|(?:^event: ?|"type": ?")(?:response\.(?:completed|incomplete)|message_stop)', re.MULTILINE)
"""The event that ends a complete answer."""
_DONE = b"data: [DONE]", b"data:[DONE]"
_GREETING_S = 0.5
"""Wall-clock seconds in which a comment waits with the headers, so that an error soon after it still has its status."""
_UNFINISHED = (b'"finish_reason":null', b'"finish_reason": null')
_FINISHED = re.compile(rb'"finish_reason": ?"[^"]')
_OF_THE_LAST = ("system_fingerprint", "timings")
"""Fields that vLLM and llama.cpp put into the last event, which is the one with usage if that is asked for."""
_QUOTED_STATUS = re.compile(r"\d+ validation errors? for ChatCompletionStreamResponse.*'code': ([45]\d\d)}}", re.DOTALL)
"""In a stream of /v1/messages, vLLM fails to parse its own error, and sends an `internal_error` that quotes the end of it."""
_SAMPLED_EVERY = 16
"""Of the events of a stream, for the tokens in each."""
_TOKEN = re.compile(r"\W?(?:[\u3040-\ud7a3]{1,4}|\w{1,24})|[^\w\s]+")
"""A word, a few characters of Chinese, Japanese or Korean, or signs. Common tokenizers join no two of these."""
_STATUS_BY_TYPE = {
    "invalid_request_error": 400,
    "BadRequestError": 400,
    "permission_error": 403,
    "not_found_error": 404,
    "request_too_large": 413,
    "rate_limit_error": 429,
}

NO_ANSWER = b'{"error":{"message":"the stream ended without an answer","type":"server_error","param":null,"code":502}}'


class AnswerError(Exception):
    """An engine reports within its answer that it has failed, or that the request is wrong.

    status   with which it would have answered, had it known in time
    body     the error as JSON, as OpenAI's API has it
    """

    def __init__(self, status: int, body: bytes) -> None:
        super().__init__(f"status {status}: {body[:200]!r}")
        self.status, self.body = status, body
        self.events = b""  # the events up to this error, as the engine has sent them, if it came before any output


def error_in(text: bytes) -> AnswerError | None:
    """Return the error that an answer or the content of an event reports, if it is one."""
    found = parse_json_or_none(text) if len(text) <= _PARSED_BYTES and text.find(b'"error"') >= 0 else None
    if not isinstance(found, dict):
        return None
    response = found.get("response")
    error = found.get("error") or (response.get("error") if isinstance(response, dict) else None)
    if not error and "error" in (found.get("type"), found.get("object")):
        error = found
    if not error:
        return None
    fields = error if isinstance(error, dict) else {}
    if re.fullmatch("[45][0-9][0-9]", str(fields.get("code"))):
        status = int(fields["code"])
    elif quoted := _QUOTED_STATUS.match(str(fields.get("message"))):
        status = int(quoted[1])
    else:
        status = _STATUS_BY_TYPE.get(str(fields.get("type")), HTTPStatus.INTERNAL_SERVER_ERROR)
    return AnswerError(status, text if "error" in found else orjson.dumps({"error": error}))


def check_whole(path: str, body: bytes, *, is_vllm: bool = False) -> None:
    """Check an answer that is not streamed, and has a status of success.

    errors   AnswerError, AnswerAborted
    """
    if error := error_in(body):
        raise error
    is_parsed = path in (RESPONSES, MESSAGES) and len(body) <= _PARSED_BYTES
    if is_aborted(parse_json_or_none(body), is_vllm=is_vllm) if is_parsed else has_aborted_choice(path, body):
        raise AnswerAborted


def has_output(event: bytes) -> bool:
    """Return whether an event shows a client anything of the answer: comments and the role of a message do not."""
    if len(event) > ERROR_BYTES:
        return True
    content = _content(event)
    found = parse_json_or_none(content)
    if not isinstance(found, dict):
        return bool(content.strip())
    choices = found.get("choices")
    if not isinstance(choices, list):
        return found.get("type") not in (*NO_OUTPUT, "message_start", "ping")
    return any(map(_is_output, choices))


def _is_output(choice: Any) -> bool:
    """Return whether a choice of an event adds to its text, or has a finish reason."""
    if not isinstance(choice, dict) or choice.get("finish_reason"):
        return True
    delta = choice.get("delta", choice)
    return not isinstance(delta, dict) or any(value for name, value in delta.items() if name not in {"index", "role"})


class AnswerEvents:
    """The events of one execution of a request; counts what they hold in `attempt.tokens`."""

    def __init__(self, job: InFlightRequest, usage: int = ALL_USAGE, *, is_vllm: bool = False) -> None:
        """Start to count.

        usage     which of the engine's token counts the client gets: NO_USAGE, LAST_USAGE or ALL_USAGE
        is_vllm   the engine leaves out a finish reason only if it aborts an answer
        """
        self._is_vllm = is_vllm
        self._abort_marker = abort_marker(job.path)
        self._job, self._usage = job, usage
        self._attempt = job.attempt
        self._choices = job.facts.choices
        self._rest = bytearray()  # an event that is incomplete
        self._held = b""  # events before the first output
        self._since_s = time.monotonic()
        self._samples = 0  # events in `attempt.event_tokens`
        self._next_sample = 2 * self._choices - 1  # the role and the first token of each choice may have events of their own
        self._used: dict[int, int] = {}  # tokens of each choice by the engine's count
        self._open: set[int] = set()  # choices that have begun, and have no finish reason yet
        self._ended: set[int] = set()  # choices that have had one; nothing opens them again
        self._unread_ends = 0  # finish reasons in events that are too long to parse, whose choices stay in `_open`
        self._closing = b""  # an event with a finish reason, which waits for the fields _OF_THE_LAST
        self.began = False
        """Whether the client has got anything."""
        self.error: AnswerError | AnswerAborted | None = None
        """What the engine has reported instead of the rest."""

    @property
    def has_role(self) -> bool:
        """Whether the role of a chat's message has come. /v1/responses sends its first events at once."""
        return bool(self._open) and self._job.path != RESPONSES

    @property
    def _has_open_choice(self) -> bool:
        return len(self._open) > self._unread_ends

    def feed(self, chunk: bytes) -> bytes:
        """Return what the client gets of the events that `chunk` completes; nothing until there is output."""
        return self.count(chunk) if self.is_usual(chunk) else self._pass(self._complete(chunk))

    def is_usual(self, chunk: bytes) -> bool:
        """Return whether a chunk is one event amid a sound answer, so that `count` is all that it needs."""
        is_one = not self._rest and chunk.find(b"\n\n") + 2 == len(chunk) > 1
        return is_one and self.began and chunk.find(b"error") < 0 and self._job.keep is None

    def finish(self) -> bytes:
        """Return what the client gets at the end of the stream; without output or without an end, that is an error."""
        rest = bytes(self._rest)
        is_torn = self._open and not _LAST.search(rest) and parse_json_or_none(_content(rest[:_PARSED_BYTES])) is None
        out = self._pass([rest] if (rest or self._closing) and not is_torn else []) + self.release()
        if not self.began and self.error is None:
            if b"[DONE]" not in self._held:
                self.error = AnswerError(HTTPStatus.BAD_GATEWAY, NO_ANSWER)
                return b""
            out, self.began = self._held, True
        if self._has_open_choice and self.error is None:
            self.error = AnswerError(HTTPStatus.BAD_GATEWAY, NO_ANSWER)
        return out

    def _complete(self, chunk: bytes) -> list[bytes]:
        rest = self._rest
        end = chunk.find(b"\n\n") + 2
        if not rest and end == len(chunk) > 1:  # one event, as usual
            return [chunk]
        start = max(len(rest) - 3, 0)
        rest += chunk
        end = max(rest.rfind(b"\n\n", start) + 2, rest.rfind(b"\n\r\n", start) + 3)
        if end <= 2:
            if len(rest) < MOST_EVENT:
                return []
            piece = bytes(rest)
            rest.clear()
            return [piece]
        events = bytes(rest[:end])
        del rest[:end]
        return EVENT.findall(events)

    def _pass(self, events: list[bytes]) -> bytes:
        out, has_begun = self._held, self.began
        for event in events:
            if not has_begun and self._keeps_alive(event):
                continue
            if b"error" in event and (error := error_in(_content(event))):
                self.error = error
                if self.began:
                    self._attempt.error_event = event
                else:
                    error.events = out + event
            else:
                out += self.count(event, has_begun=has_begun)
            if self.error is not None:
                if not self.began:  # another engine may start anew
                    self._attempt.tokens = 0
                    return b""
                break
            has_begun = has_begun or has_output(event) or len(out) > ERROR_BYTES
            if not has_begun and not self._used:  # what shows nothing is no token, such as the role of a message
                self._attempt.tokens = 0
        if not has_begun:
            self._held = out
            return b""
        self._held, self.began = b"", True
        keep = self._job.keep
        if keep is not None and len(keep) < KEEP_BYTES:
            keep += out
        return out

    def _is_abort(self, event: bytes, *, has_begun: bool) -> bool:
        """For a choice that it aborts before its first token, vLLM states no reason, and still ends the stream properly."""
        if event.find(self._abort_marker) < 0:
            if not (self._is_vllm and event.startswith(_DONE)):
                return False
            lacks_reason = self._has_open_choice and self._attempt.ended_choices if has_begun else not self._attempt.tokens
            return bool(lacks_reason or lacks_choice(self._job))
        path = self._job.path
        if path in (RESPONSES, MESSAGES) and len(event) <= _PARSED_BYTES:
            content = parse_json_or_none(_content(event))
            return not self._ended and is_aborted(content, is_vllm=self._is_vllm, has_output=has_begun)
        return has_aborted_choice(path, event) and not self._aborts_only_ended(event)

    def _aborts_only_ended(self, event: bytes) -> bool:
        """Return whether the choice that an event aborts has had its finish reason before."""
        match parse_json_or_none(_content(event)) if len(event) <= _PARSED_BYTES else None:
            case {"choices": [{"index": int(index)}]} if not self._unread_ends:
                return index in self._ended
        return self._is_finished

    @property
    def _is_finished(self) -> bool:
        """Whether all choices of the request have had their finish reasons."""
        return len(self._ended) + self._unread_ends >= self._choices and not self._has_open_choice

    def _keeps_alive(self, event: bytes) -> bool:
        """If an event is the comment of an engine that takes its time, send one to the receiver and return True."""
        keep_alive, is_comment = self._job.keep_alive, event.startswith(b":") and event.count(b"\n") == 2
        if keep_alive is None or not is_comment or time.monotonic() - self._since_s < _GREETING_S:
            return False
        keep_alive()
        return True

    def count(self, event: bytes, *, has_begun: bool = True) -> bytes:
        """Count the tokens of an event; return it as the client gets it. One that shows an abort only sets `error`."""
        if self._attempt.tokens == self._next_sample and not self._used:
            self._sample(event)
        is_amid = self._open and self._choices == 1 and event.startswith(_UNFINISHED, event.rfind(b'"finish_reason"'))
        if is_amid and not self._closing and event.find(b'"usage"') < 0:  # nothing to read or to change, as usual
            self._attempt.tokens += not self._used
            return event
        if self._is_abort(event, has_begun=has_begun):
            self.error = AnswerAborted()
            self._attempt.is_complete = False
            return b""
        content: Any = parse_json_or_none(_content(event)) if len(event) <= _PARSED_BYTES else _usage_alone(event)
        choices = content.get("choices") if isinstance(content, dict) else None
        if not isinstance(choices, list):
            self._count_other(event, content if isinstance(content, dict) else {})
            return self.release() + self._cost_comment(event) + event
        usage = content.get("usage")
        if usage and choices and self._attempt.ended_choices and self._is_finished and not any(map(_is_output, choices)):
            choices = []  # gateways such as LiteLLM put an empty choice into the event with the usage of the whole answer
        index, is_closing = self._follow(choices)
        if not usage:
            self._attempt.tokens += not self._used
        elif choices:
            self._take(usage, index)
            if self._usage in (NO_USAGE, LAST_USAGE):
                del content["usage"]
                event = _with_content(event, content)
        else:  # an engine that counts in each event unasked would have sent this one, too
            is_unasked = self._usage == NO_USAGE or (self._usage == NO_LAST_USAGE and not self._used)
            self._take(usage, None)
            if is_unasked:
                return self.release({name: content[name] for name in _OF_THE_LAST if content.get(name)})
            if self._job.cost and isinstance(usage, dict):
                event = _with_content(event, content | {"usage": usage | {"cost": self._job.cost()}})
        if is_closing and self._usage in (NO_USAGE, NO_LAST_USAGE):
            event, self._closing = self._closing, event
            return event
        return self.release() + event if self._closing else event

    def _sample(self, event: bytes) -> None:
        text = _new_text(parse_json_or_none(_content(event))) if len(event) <= ERROR_BYTES else ""
        self._samples += 1
        self._next_sample += _SAMPLED_EVERY
        self._attempt.event_tokens += (max(len(_TOKEN.findall(text)), 1) - self._attempt.event_tokens) / self._samples

    def _cost_comment(self, event: bytes) -> bytes:
        """Return the comment that goes before the last event of a bought answer: clients stop reading at that event."""
        cost = self._job.cost
        return b": cost-credits %.6f\n\n" % cost() if cost and _LAST.search(event) else b""

    def _follow(self, choices: list[Any]) -> tuple[int, bool]:
        """Note which choices are unfinished; return the index of the last one in an event, and whether it ends there."""
        index, is_closing = 0, False
        for choice in choices:
            if isinstance(choice, dict):
                index = named if isinstance(named := choice.get("index"), int) else 0
                is_closing = bool(choice.get("finish_reason"))
                if is_closing:
                    self._open.discard(index)
                    self._attempt.ended_choices += 1
                    if len(self._ended) < MOST_CHOICES:
                        self._ended.add(index)
                elif index not in self._ended and len(self._open) < MOST_CHOICES:
                    self._open.add(index)
        if choices and self._attempt.ended_choices:
            self._attempt.is_complete = self._choices == 1 and (is_closing or self._is_finished)
        return index, is_closing

    def _follow_unread(self, event: bytes) -> None:
        """Count the finish reasons of an event without parsing it."""
        ends = sum(1 for _ in islice(_FINISHED.finditer(event), MOST_CHOICES))
        self._unread_ends += ends
        self._attempt.ended_choices += ends
        if ends and self._choices == 1:
            self._attempt.is_complete = True

    def _count_other(self, event: bytes, content: dict[str, Any]) -> None:
        """Count an event without choices: of /v1/responses, of /v1/messages, [DONE], or one that is not understood."""
        attempt, kind = self._attempt, content.get("type")
        is_named = self._job.path in (RESPONSES, MESSAGES)
        if not is_named and (len(event) > _PARSED_BYTES or not (content or event.startswith(_DONE))):  # also a piece of a long one
            self._follow_unread(event)
        if kind == "content_block_delta" or (DELTA if is_named else HAS_DATA).search(event):
            attempt.tokens += not self._used
        elif _LAST.search(event):
            self._open.clear()
            attempt.is_complete = True
        if kind == "message_delta" and isinstance(delta := content.get("delta"), dict) and delta.get("stop_reason"):
            self._ended.add(0)
        if kind in ("response.created", "message_start"):
            self._open.add(0)
            if isinstance(message := content.get("message"), dict):
                attempt.prompt_tokens = _prompt_tokens(message.get("usage"))
                attempt.reported_cached = _cached_tokens(message.get("usage"))
        elif kind == "message-end" and isinstance(delta := content.get("delta"), dict):  # Cohere's chat
            self._take(usage.get("billed_units") if isinstance(usage := delta.get("usage"), dict) else None, None)
        elif "tokens_evaluated" in content:  # llama.cpp's own routes
            self._take({"input_tokens": content["tokens_evaluated"], "output_tokens": content.get("tokens_predicted")}, None)
        elif isinstance(holder := content.get("response", content), dict) and kind != "response.in_progress":
            self._take(holder.get("usage"), None)

    def _take(self, usage: Any, index: int | None) -> None:
        """Replace the estimate by the engine's count of one choice, or of all."""
        attempt, used = self._attempt, self._used
        count = _tokens(usage, "completion_tokens", "output_tokens")
        if count is None:
            return
        attempt.prompt_tokens = max(
            attempt.prompt_tokens, _prompt_tokens(usage)
        )  # the last event of a message may repeat only a part
        if (cached := _cached_tokens(usage)) is not None:
            attempt.reported_cached = cached
        if not used:
            attempt.counted_after = attempt.tokens
        if index is None or not used:
            used.clear()
            attempt.tokens = 0
        key = -1 if index is None else index
        if key in used or len(used) < MOST_CHOICES:
            attempt.tokens += count - used.get(key, 0)
            used[key] = count

    def release(self, fields: dict[str, Any] | None = None) -> bytes:
        """Return the event with a finish reason that has waited, if any, with further fields."""
        event, self._closing = self._closing, b""
        return _with_content(event, orjson.loads(_content(event)) | fields) if event and fields else event


def _new_text(content: Any) -> str:
    """Return the text that a parsed event of any API adds."""
    match content:
        case {"choices": [{"delta": {"tool_calls": [{"function": {"arguments": str(arguments)}}, *_]}}, *_]}:
            return arguments
        case {"choices": [{"delta": delta} | {"text": delta}, *_]} | {"delta": delta}:
            texts = [text for name, text in delta.items() if name not in {"type", "role"}] if isinstance(delta, dict) else [delta]
            return max((text for text in texts if isinstance(text, str)), key=len, default="")
    return ""


def _usage_alone(event: bytes) -> dict[str, Any]:
    """Read only the token counts of an event that is too long to parse, such as the last one of a long response."""
    _, key, rest = event.rpartition(b'"usage":')
    try:
        return {"usage": json.JSONDecoder().raw_decode(rest[:ERROR_BYTES].decode(errors="replace").lstrip())[0]} if key else {}
    except ValueError, RecursionError:
        return {}


def _prompt_tokens(usage: Any) -> int:
    """Return the tokens of the whole prompt: Anthropic's `input_tokens` leaves out those that a cache holds or stores."""
    names = "input_tokens", "cache_creation_input_tokens", "cache_read_input_tokens"
    stated = _tokens(usage, "prompt_tokens") or sum(_tokens(usage, name) or 0 for name in names)
    return stated or max((_tokens(usage, "total_tokens") or 0) - (_tokens(usage, "completion_tokens", "output_tokens") or 0), 0)


def _cached_tokens(usage: Any) -> int | None:
    details = usage.get("prompt_tokens_details") or usage.get("input_tokens_details") if isinstance(usage, dict) else None
    return _tokens(details or usage, "cached_tokens", "cache_read_input_tokens")


def _tokens(usage: Any, name: str, other_name: str = "") -> int | None:
    count: Any = usage.get(name, usage.get(other_name)) if isinstance(usage, dict) else None
    is_number = isinstance(count, int | float) and not isinstance(count, bool)  # Cohere's are floats
    return int(count) if is_number and 0 <= count < 10**9 and count == int(count) else None


def _with_content(event: bytes, content: dict[str, Any]) -> bytes:
    """Replace the data of an event; its other lines stay."""
    others = [line for line in event.splitlines() if line and not line.startswith(b"data:")]
    try:
        return b"\n".join([*others, b"data: " + orjson.dumps(content), b"\n"])
    except orjson.JSONEncodeError:  # nested too deeply
        return event


def _content(event: bytes) -> bytes:
    """Return the JSON of an event; llama.cpp has written errors as a field of their own."""
    return b'{"error":%b}' % event[6:] if event.startswith(b"error:") else b"".join(DATA.findall(event))
