"""How many tokens an honest engine can report for a request, judged by the request alone. Buyer and seller use the same bounds."""

import base64
import re
import string
import struct
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, NamedTuple

from live_bridge.execution.fields import NO_LIMIT
from live_bridge.execution.framing import MOST_TOKENS
from live_bridge.execution.request import (
    BYTES_PER_TOKEN,
    DECISIONS,
    MAY_HAVE_MEDIA,
    MEDIA,
    MEDIA_TOKENS,
    RESPONSES,
    RequestInfo,
    count_questions,
    files_in,
    is_true,
    read_object,
    whole_number,
)

COUNT_FACTOR = 2
"""Without a tokenizer, a count of prose may be this factor times its estimate."""
TEMPLATE_TOKENS = 64
"""Allowance for the markup of a chat or a tool call, which may differ between two hosts of a model."""
UNSEEN_TOKENS = 1 << 17
"""Allowance for what nothing in the request bounds, such as a video."""
_PREAMBLE_TOKENS, _LONG_PREAMBLE_TOKENS = 640, 1536
"""Allowance for a template's default system prompt, and again for its instructions for tools."""
_HAS_LONG_PREAMBLE = re.compile("devstral|gigachat", re.IGNORECASE)
_TOOL_TOKENS, _ARGUMENT_TOKENS = 80, 24
"""Allowance for the markup of each. Many templates wrap every argument of an earlier tool call in XML."""
_RERANK_TOKENS = 256
"""Allowance for the instructions that come with each document."""
_SPECIAL_TOKENS = 16
"""Allowance for the tokens of a sequence that have no text, such as its end."""
_DROPPED_CALL_TOKENS = 512
"""Under `parallel_tool_calls: false`, vLLM drops further calls after it has generated them."""
_PIXELS_PER_TOKEN, _MIN_PIXELS_PER_TOKEN = 28 * 28, 14 * 14
_TILE_TOKENS, _MAX_IMAGE_TOKENS = 3400, 16_500
"""Some models scale even a small image to 13 tiles of 256 tokens. Qwen2.5-VL scales a large one down to 16,384 tokens."""
_HEADER_CHARS, _MAX_SEGMENTS = 1 << 18, 64
_UNSEEN_PROMPT = MEDIA | {"chat_template", "mm_processor_kwargs", "media_io_kwargs", "tools", "unreadable_body"}
"""Restricted fields with which a prompt can have any length. As such, `tools` are those that the engine runs."""
_UNSEEN_OUTPUT = {"tools", "best_of", "use_beam_search", "modalities"}
_PAIRS = ("query", "queries", "text_1", "data_1"), ("documents", "items", "text_2", "data_2")
"""Fields of a request to score or rerank. The engine reads the query again with each document."""
_PROSE = f" {string.ascii_lowercase}".encode()


class Count(NamedTuple):
    """A node's own count of a prompt or an answer."""

    tokens: int
    limit: int  # the highest count of an honest seller
    verified: int = 0  # the highest count that a tokenizer confirms

    def billed(self, claimed: int) -> int:
        return claimed if claimed <= self.limit else self.tokens


class Bounds(NamedTuple):
    prompt: Count
    max_tokens: int  # of the offer
    is_unlimited: bool  # the request sets no limit, so its answer may exceed `max_tokens`
    is_streamed: bool
    template_tokens: int = 0  # the part of the prompt's limit that is for text which the engine adds
    has_unseen_prompt: bool = False  # the engine reads more than the request's text: files, or a query many times
    has_unseen_output: bool = False  # it generates text that the answer leaves out, such as reasoning
    textless_tokens: int = _SPECIAL_TOKENS  # of the answer, at most
    tokens_per_event: int = 1
    choices: int = 1


def count_dense_bytes(text: bytes) -> int:
    """Count the bytes that may each be a token: digits, capitals, punctuation and other scripts."""
    return len(text.translate(None, _PROSE))


def max_prompt_tokens(estimate: int, dense_bytes: int) -> int:
    """Return the limit for plain text."""
    return min(COUNT_FACTOR * estimate + dense_bytes, BYTES_PER_TOKEN * estimate) + TEMPLATE_TOKENS


def bounds_of(path: str, body: bytes, facts: RequestInfo, fields: frozenset[str], *, is_metered: bool = True) -> Bounds:
    """Bound a request whose restricted fields are `fields`. The body is read only if the market charges for tokens."""
    is_unlimited = NO_LIMIT in fields
    if not is_metered:
        return Bounds(Count(facts.prompt, MOST_TOKENS), facts.most, is_unlimited, facts.stream)
    request = read_object(body)
    template_tokens = _template_tokens(path, request)
    images = _images(request) if MAY_HAVE_MEDIA.search(body) or b'"media_type"' in body else []
    unseen = [*images, *_repeated_query(path, request)]
    if fields & _UNSEEN_PROMPT:
        unseen.append(Count(0, UNSEEN_TOKENS))
    text = max(facts.prompt - MEDIA_TOKENS * len(images), 1)
    escapes = body.count(b"\\u")  # the estimate gives each two bytes, and it may stand for three
    limit = max_prompt_tokens(text, count_dense_bytes(body)) + escapes + template_tokens + sum(part.limit for part in unseen)
    prompt = Count(min(text + sum(part.tokens for part in unseen), MOST_TOKENS), min(limit, MOST_TOKENS))
    match request.get("prompt"):
        case [int(), *_] as ids if path == "/v1/completions" and not unseen and not request.get("suffix"):
            prompt = Count(len(ids), len(ids), len(ids))
    has_unseen_output = _hides_reasoning(request) or bool(fields & _UNSEEN_OUTPUT)
    if has_unseen_output or is_true(request.get("ignore_eos")):  # after its end, an answer may be all special tokens
        textless_tokens = UNSEEN_TOKENS if is_unlimited else facts.most
    else:
        textless_tokens = facts.choices * _textless_tokens(request)
    return Bounds(
        prompt=prompt,
        max_tokens=facts.most,
        is_unlimited=is_unlimited,
        is_streamed=facts.stream,
        template_tokens=template_tokens,
        has_unseen_prompt=bool(unseen),
        has_unseen_output=has_unseen_output,
        textless_tokens=textless_tokens,
        tokens_per_event=min(max(whole_number(request.get("stream_interval", 1)) or 1, 1), facts.most),
        choices=facts.choices,
    )


def texts_in(below: list[Any]) -> Iterator[str]:
    while below:
        value = below.pop()
        if isinstance(value, str):
            yield value
        elif isinstance(value, list | dict):
            below += value.values() if isinstance(value, dict) else value


def _first(request: dict[str, Any], names: tuple[str, ...]) -> Any:
    return next(filter(None, map(request.get, names)), None)


def _batch_size(value: Any, *item_types: type) -> int:
    return len(value) if isinstance(value, list) and value and isinstance(value[0], item_types) else 1


def _template_tokens(path: str, request: dict[str, Any]) -> int:
    if path == DECISIONS:  # a chat for each question
        return count_questions(request) * _chat_template_tokens(request)
    if "messages" in request or path == RESPONSES:
        return _chat_template_tokens(request)
    if documents := _first(request, _PAIRS[1]):
        return _batch_size(documents, object) * _RERANK_TOKENS
    return (_batch_size(_first(request, ("prompt", "input", "texts")), str, list) - 1) * _SPECIAL_TOKENS


def _chat_template_tokens(request: dict[str, Any]) -> int:
    model = request.get("model")
    preamble = _LONG_PREAMBLE_TOKENS if isinstance(model, str) and _HAS_LONG_PREAMBLE.search(model) else _PREAMBLE_TOKENS
    if extras := _first(request, ("tools", "functions", "documents", "response_format")):
        preamble += _PREAMBLE_TOKENS + _batch_size(extras, object) * _TOOL_TOKENS
    return _batch_size(request.get("messages"), list) * preamble + count_call_arguments(request) * _ARGUMENT_TOKENS


def count_call_arguments(request: dict[str, Any]) -> int:
    """Count the arguments of a chat's earlier tool calls, and one for each call's name, in OpenAI's and Anthropic's formats."""
    count, below = 0, [_first(request, ("messages", "input"))]
    while below:
        match below.pop():
            case {"arguments": str(text)}:
                count += 1 + len(read_object(text.encode(errors="replace")))
            case {"arguments": dict(arguments)} | {"input": dict(arguments)}:
                count += 1 + len(arguments)
            case dict(value):
                below += value.values()
            case list(value):
                below += value
    return count


def _repeated_query(path: str, request: dict[str, Any]) -> list[Count]:
    """Count the further readings of a query that has several documents, or of an input that has several questions."""
    if path == DECISIONS:
        query, repeats = request.get("input"), count_questions(request) - 1
    else:
        query, documents = (_first(request, names) for names in _PAIRS)
        repeats = 0 if _batch_size(query, str, dict) > 1 else _batch_size(documents, object) - 1
    if not query or not repeats:
        return []
    text = "".join(texts_in([query])).encode(errors="replace")
    estimate = max(len(text) // BYTES_PER_TOKEN, _batch_size(query, int))  # the latter for token ids
    return [Count(repeats * estimate, repeats * max_prompt_tokens(estimate, count_dense_bytes(text)))]


def _images(request: dict[str, Any]) -> list[Count]:
    images = []
    for name, texts in files_in([value for key, value in request.items() if key != "tools"]):
        if name not in ("image_url", "data") or not texts:
            continue
        if pixels := _pixels(max(texts, key=len)):
            limit = min(_TILE_TOKENS + pixels // _MIN_PIXELS_PER_TOKEN, _MAX_IMAGE_TOKENS)
            images.append(Count(min(pixels // _PIXELS_PER_TOKEN, limit), limit))
        else:
            images.append(Count(MEDIA_TOKENS, _MAX_IMAGE_TOKENS))
    return images


def _pixels(encoded: str) -> int:
    """Read the size of a PNG or JPEG image in base64, or in a data URL; 0 for anything else."""
    start = encoded.find(",", 0, 100) + 1
    with suppress(ValueError, struct.error):
        header = base64.b64decode(encoded[start : start + _HEADER_CHARS])
        if header.startswith(b"\x89PNG"):
            width, height = struct.unpack_from(">II", header, 16)
            return int(width * height)
        offset = 2
        for _ in range(_MAX_SEGMENTS if header.startswith(b"\xff\xd8") else 0):
            marker, length, height, width = struct.unpack_from(">HHxHH", header, offset)
            if marker in (0xFFC0, 0xFFC1, 0xFFC2):  # start of frame
                return int(width * height)
            offset += 2 + length
    return 0


def _hides_reasoning(request: dict[str, Any]) -> bool:
    match request:
        case {"reasoning": {"exclude": True}} | {"thinking": {"display": "omitted" | "summarized"}}:
            return True
        case {"include_reasoning": flag}:
            return flag is not None and not is_true(flag)
    return False


def _textless_tokens(request: dict[str, Any]) -> int:
    """Return the allowance of one choice: special tokens, a stop string, and the markup of tool calls."""
    tokens = max(map(len, texts_in([_first(request, ("stop", "stop_sequences"))])), default=0)
    if not _first(request, ("tools", "functions")):
        return tokens + _SPECIAL_TOKENS
    return tokens + (_DROPPED_CALL_TOKENS if request.get("parallel_tool_calls") is False else TEMPLATE_TOKENS)
