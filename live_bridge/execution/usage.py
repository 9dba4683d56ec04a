"""Reads the token counts of an answer that is not streamed."""

import math
import re

from live_bridge.execution.answer_events import USED_TOKENS
from live_bridge.execution.request import BYTES_PER_TOKEN, ESCAPE_BYTES

USAGE_BYTES = 1000
"""Maximum length of `usage` that is searched."""
_PROMPT_TOKENS = re.compile(rb'"(?:prompt|input)_tokens"\s*:\s*([0-9]{1,9})\b')
_TOTAL_TOKENS = re.compile(rb'"total_tokens"\s*:\s*([0-9]{1,9})\b')
"""Some rerankers report nothing else."""
_CACHED_TOKENS = re.compile(rb'"cache_(?:creation|read)_input_tokens"\s*:\s*([0-9]{1,9})\b')
"""Anthropic's API leaves these out of `input_tokens`."""
_CACHE_HITS = re.compile(rb'"(?:cached|cache_read_input)_tokens"\s*:\s*([0-9]{1,9})\b')
_TEXT = re.compile(rb'"(?:content|text|reasoning|reasoning_content|thinking|arguments)"\s*:\s*"((?:[^"\\]++|\\.)*+)"')
_COUNT = re.compile(rb" ?([0-9]{1,9})\b")


def answer_tokens(body: bytes | bytearray) -> int:
    """Return the tokens of a complete answer from its `usage`; 0 without one.

    The body is not parsed: a peer could send one that takes seconds and gigabytes.
    """
    return token_counts(body)[1]


def text_tokens(body: bytes | bytearray) -> int:
    """Estimate the tokens of a complete answer from the length of its text, likewise."""
    size = sum(len(text[1]) - ESCAPE_BYTES * text[1].count(b"\\u") for text in _TEXT.finditer(body))
    return max(math.ceil(size / BYTES_PER_TOKEN), 0)


def cached_tokens(body: bytes) -> int | None:
    """Return the prompt tokens that were cached, likewise; None if the engine does not say."""
    start = body.rfind(b'"usage":')
    cached = _CACHE_HITS.search(body, start, start + USAGE_BYTES) if start >= 0 else None
    return int(cached[1]) if cached else None


def token_counts(body: bytes | bytearray) -> tuple[int, int]:
    """Return the tokens of prompt and answer, likewise."""
    start = body.rfind(b'"usage":')
    if start < 0:
        start = body.rfind(b'"billed_units":')  # Cohere's embeddings
    if start < 0:
        return _last_count(body, b'"tokens_evaluated":'), _last_count(body, b'"tokens_predicted":')  # llama.cpp's own routes
    prompt, answer = _PROMPT_TOKENS.search(body, start, start + USAGE_BYTES), USED_TOKENS.search(body, start, start + USAGE_BYTES)
    excludes_cached = prompt and prompt[0].startswith(b'"input')
    cached = sum(map(int, _CACHED_TOKENS.findall(body, start, start + USAGE_BYTES))) if excludes_cached else 0
    prompt_tokens = int(prompt[1]) + cached if prompt else 0
    output_tokens = int(answer[1]) if answer else 0
    if not prompt_tokens and (total := _TOTAL_TOKENS.search(body, start, start + USAGE_BYTES)):
        prompt_tokens = max(int(total[1]) - output_tokens, 0)
    return prompt_tokens, output_tokens


def _last_count(body: bytes | bytearray, key: bytes) -> int:
    start = body.rfind(key)
    count = _COUNT.match(body, start + len(key)) if start >= 0 else None
    return int(count[1]) if count else 0
