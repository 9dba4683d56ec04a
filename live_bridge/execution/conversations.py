"""Recognises the later turns of a conversation by its messages, and those of other prompts by the beginning of the body."""

import secrets
from collections import OrderedDict
from dataclasses import dataclass
from typing import Any

import orjson

BLOCK_BYTES = 512
"""Requests are compared in blocks of this size."""
MOST_BLOCKS = 128
"""Blocks of a request that are compared."""
MOST_PREFIXES = 100_000
"""Beginnings that are remembered; the least recently used is forgotten first."""
_PARSED_BYTES = 4 << 20
"""Longest body whose messages are read: orjson reserves 12 times its size."""
_PER_REQUEST = "x-anthropic-billing-header"
"""Begins a block of Claude Code's system prompt that differs in each request."""


@dataclass(slots=True)
class Turn:
    session: int  # random, so that it tells a peer nothing about the prompt
    body_bytes: int
    shared_tokens: int = 0  # with the turn before
    host: str = ""  # the peer that executes it, and until then that of the turn before; empty = this node


class Conversations:
    """The latest turn for each of the MOST_PREFIXES most recent beginnings."""

    def __init__(self) -> None:
        self._turns: OrderedDict[int, Turn] = OrderedDict()

    def turn_of(self, body: bytes, prompt_tokens: int, salt: str = "") -> Turn | None:
        """Link a request to the turn with its salt that it extends, or start a session; None if it is too short to be cached."""
        if len(body) < BLOCK_BYTES:
            return None
        if chat := _chat_prefixes(body, salt):
            # many conversations begin alike, so a first turn is known only as a whole; a later one also without its last message
            shared_bytes, before = next(((size, self._turns[key]) for key, size in chat[-2::-1] if key in self._turns), (0, None))
            shared_tokens, beginnings = (
                prompt_tokens * shared_bytes // chat[-1][1],
                [key for key, _ in chat[-2 if before else -1 :]],
            )
        else:
            beginnings = prefix_hashes(body, salt)
            matched = next((count for count in range(len(beginnings), 0, -1) if beginnings[count - 1] in self._turns), 0)
            before = self._turns[beginnings[matched - 1]] if matched else None
            shared_bytes = before.body_bytes if before and matched == MOST_BLOCKS else matched * BLOCK_BYTES
            shared_tokens = prompt_tokens * shared_bytes // len(body)
        if before and _extends(body, before):
            turn = Turn(before.session, len(body), shared_tokens, before.host)
        else:
            turn = Turn(1 + secrets.randbits(48), len(body))
        for beginning in beginnings:
            self._turns[beginning] = turn
            self._turns.move_to_end(beginning)
        while len(self._turns) > MOST_PREFIXES:
            self._turns.popitem(last=False)
        return turn


def _extends(body: bytes, before: Turn) -> bool:
    """Tell a later turn from a new conversation with the same system prompt: it is longer, and a chat quotes an answer."""
    return len(body) > before.body_bytes and (b'"role"' not in body or b'"assistant"' in body or b'_call"' in body)


def _chat_prefixes(body: bytes, salt: str) -> list[tuple[int, int]]:
    """Return hash and size of a chat up to each message but those of the system prompt; [] for another request.

    The order is the engine's, whatever that of the fields in the body.
    """
    try:
        request = orjson.loads(body) if len(body) <= _PARSED_BYTES else None
        messages = request.get("messages", request.get("input")) if isinstance(request, dict) else None
        if not isinstance(request, dict) or not isinstance(messages, list) or not all(isinstance(one, dict) for one in messages):
            return []
        head = orjson.dumps(
            [request.get("model"), request.get("tools"), request.get("instructions"), _blocks(request.get("system"))]
        )
        prefixes, key, size = [], hash((salt, head)), len(head)
        for message in messages:
            text = orjson.dumps(message | {"content": _blocks(message.get("content"))})
            key, size = hash((key, text)), size + len(text)
            if message.get("role") not in ("system", "developer"):
                prefixes.append((key, size))
    except orjson.JSONDecodeError, orjson.JSONEncodeError:
        return []
    return prefixes


def _blocks(content: Any) -> Any:
    """Return content without what clients change between turns: the marks for a cache, and whether a text is in a block."""
    if not isinstance(content, list):
        return [content]
    blocks = [one.get("text") or one | {"cache_control": None} if isinstance(one, dict) else one for one in content]
    return [block for block in blocks if not (isinstance(block, str) and block.startswith(_PER_REQUEST))]


def prefix_hashes(body: bytes, salt: str = "") -> list[int]:
    """Return a hash for each beginning of a request that is a whole number of blocks long."""
    found, last = [], hash(salt)
    for at in range(0, min(len(body) - BLOCK_BYTES + 1, MOST_BLOCKS * BLOCK_BYTES), BLOCK_BYTES):
        last = hash((last, body[at : at + BLOCK_BYTES]))
        found.append(last)
    return found
