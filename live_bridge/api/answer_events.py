"""Reads a streamed answer event by event: counts its tokens, finds the engine's errors, removes usage that only the node asked for.

Engines report a failure behind a status of 200 by an event with `error`, and vLLM puts several tokens into one event. So neither
the status nor the number of events says what a client has received.
"""

import re
from http import HTTPStatus

import orjson

from live_bridge.api.request import ALL_USAGE, KEEP_BYTES, LAST_USAGE, RESPONSES, InFlightRequest
from live_bridge.encoding import parse_json_or_none

USAGE = re.compile(rb',\s*"usage":\s*\{[^{}]*(?:\{[^{}]*\}[^{}]*)*\}')
"""The token counts of an event. Quotes within an answer's text are escaped, so text never matches."""
USED_TOKENS = re.compile(rb'"(?:completion|output)_tokens"\s*:\s*([0-9]{1,9})\b')
CHOICE = re.compile(rb'"choices":\s*\[\s*\{(?:\s*"index":\s*([0-9]+))?')
FIRST_CHOICE = b'"choices":[{"index":0,'
"""The same as most engines write it, which is found faster."""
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
"""What is longer is no error message, and no mere greeting before an answer."""
MOST_EVENT = 16 << 20
"""What is longer is passed on in pieces."""
MOST_CHOICES = 1024
"""Choices of an answer whose tokens are told apart: a peer can name any number."""

NO_ANSWER = b'{"error":{"message":"the stream ended without an answer","type":"server_error","param":null,"code":502}}'


class AnswerError(Exception):
    """An engine reports within its answer that it has failed, or that the request is wrong.

    status   with which it would have answered, had it known in time
    body     the error as JSON, as OpenAI's API has it
    """

    def __init__(self, status: int, body: bytes) -> None:
        super().__init__(f"status {status}: {body[:200]!r}")
        self.status, self.body = status, body


def error_in(text: bytes) -> AnswerError | None:
    """Return the error that an answer or the content of an event reports, if it is one."""
    found = parse_json_or_none(text) if len(text) <= ERROR_BYTES and text.find(b'"error"') >= 0 else None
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
    elif fields.get("type") == "invalid_request_error":
        status = HTTPStatus.BAD_REQUEST
    else:
        status = HTTPStatus.INTERNAL_SERVER_ERROR
    return AnswerError(status, text if "error" in found else orjson.dumps({"error": error}))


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
        return found.get("type") not in NO_OUTPUT
    for choice in choices:
        if not isinstance(choice, dict) or choice.get("finish_reason"):
            return True
        delta = choice.get("delta", choice)
        if not isinstance(delta, dict) or any(value for name, value in delta.items() if name not in {"index", "role"}):
            return True
    return False


class AnswerEvents:
    """The events of one execution of a request; counts what they hold in `job.tokens`."""

    def __init__(self, job: InFlightRequest, usage: int = ALL_USAGE) -> None:
        """Start to count.

        usage   which of the engine's token counts the client gets: NO_USAGE, LAST_USAGE or ALL_USAGE
        """
        self._job, self._usage = job, usage
        self._rest = bytearray()  # an event that is incomplete
        self._held = b""  # events before the first output
        self._used: dict[bytes, int] = {}  # tokens of each choice by the engine's count
        self.began = False
        """Whether the client has got anything."""
        self.error: AnswerError | None = None
        """What the engine has reported instead of the rest."""
        job.tokens = 0

    def feed(self, chunk: bytes) -> bytes:
        """Return what the client gets of the events that `chunk` completes; nothing until there is output."""
        return self.count(chunk) if self.is_usual(chunk) else self._pass(self._complete(chunk))

    def is_usual(self, chunk: bytes) -> bool:
        """Return whether a chunk is one event amid a sound answer, so that `count` is all that it needs."""
        is_one = not self._rest and chunk.find(b"\n\n") + 2 == len(chunk) > 1
        return is_one and self.began and chunk.find(b"error") < 0 and self._job.keep is None

    def finish(self) -> bytes:
        """Return what the client gets at the end of the stream; without any output, that is an error."""
        out = self._pass([bytes(self._rest)])
        if not self.began and self.error is None:
            if b"[DONE]" not in self._held:
                self.error = AnswerError(HTTPStatus.BAD_GATEWAY, NO_ANSWER)
                return b""
            out, self.began = self._held, True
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
            if b"error" in event:
                self.error = error_in(_content(event))
            if self.error is not None:
                if not self.began:  # another engine may start anew
                    self._job.tokens = 0
                    return b""
                break
            out += self.count(event)
            has_begun = has_begun or has_output(event) or len(out) > ERROR_BYTES
            if not has_begun and not self._used:  # what shows nothing is no token, such as the role of a message
                self._job.tokens = 0
        if not has_begun:
            self._held = out
            return b""
        self._held, self.began = b"", True
        keep = self._job.keep
        if keep is not None and len(keep) < KEEP_BYTES:
            keep += out
        return out

    def count(self, event: bytes) -> bytes:
        """Count the tokens of an event; return it as the client gets it."""
        job, at = self._job, event.rfind(b'"usage":')
        usage = USAGE.search(event, max(at - 2, 0)) if at >= 0 else None
        tokens = USED_TOKENS.search(usage[0]) if usage else None
        if usage is None or tokens is None:
            if not self._used and (DELTA if job.path == RESPONSES else HAS_DATA).search(event):
                job.tokens += 1
            return event
        index: bytes | None = b"0"
        if event.find(FIRST_CHOICE) < 0:  # for bytes, `in` is slower
            choice = CHOICE.search(event)
            index = choice and (choice[1] or b"0")
        used = self._used
        if index is None or not used:  # the last event counts the tokens of all choices; what was counted before was estimated
            used.clear()
            job.tokens = 0
        key = index or b""
        if key in used or len(used) < MOST_CHOICES:
            count = int(tokens[1])
            job.tokens += count - used.get(key, 0)
            used[key] = count
        if self._usage == ALL_USAGE or (self._usage == LAST_USAGE and index is None):
            return event
        return b"" if index is None else event[: usage.start()] + event[usage.end() :]


def _content(event: bytes) -> bytes:
    """Return the JSON of an event; llama.cpp has written errors as a field of their own."""
    return b'{"error":%b}' % event[6:] if event.startswith(b"error:") else b"".join(DATA.findall(event))
