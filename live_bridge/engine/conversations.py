"""Recognises the later turns of a conversation by the beginning of their request bodies."""

import secrets
from collections import OrderedDict
from dataclasses import dataclass

BLOCK_BYTES = 512
"""Requests are compared in blocks of this size."""
MOST_BLOCKS = 128
"""Blocks of a request that are compared."""
MOST_PREFIXES = 100_000
"""Beginnings that are remembered; the least recently used is forgotten first."""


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

    def turn_of(self, body: bytes, prompt_tokens: int) -> Turn | None:
        """Link a request to the turn that it extends, or start a session; None if it is too short to be worth caching."""
        beginnings = prefix_hashes(body)
        if not beginnings:
            return None
        matched = next((count for count in range(len(beginnings), 0, -1) if beginnings[count - 1] in self._turns), 0)
        before = self._turns[beginnings[matched - 1]] if matched else None
        if before and _extends(body, before):
            shared_bytes = before.body_bytes if matched == MOST_BLOCKS else matched * BLOCK_BYTES
            turn = Turn(before.session, len(body), prompt_tokens * shared_bytes // len(body), before.host)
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
    return len(body) > before.body_bytes and (b'"role"' not in body or b'"assistant"' in body or b'"function_call"' in body)


def prefix_hashes(body: bytes) -> list[int]:
    """Return a hash for each beginning of a request that is a whole number of blocks long."""
    found, last = [], 0
    for at in range(0, min(len(body) - BLOCK_BYTES + 1, MOST_BLOCKS * BLOCK_BYTES), BLOCK_BYTES):
        last = hash((last, body[at : at + BLOCK_BYTES]))
        found.append(last)
    return found
