"""Finds the conversations in a trace: by a column `session`, or by Mooncake's `hash_ids` (docs/traces.md)."""

import re
from collections.abc import Iterable, Iterator

_HASH_BLOCK_TOKENS = 512
_LEAST_SHARED_BLOCKS = 2
"""Blocks that a prompt must share with an earlier one to continue its session; the first is often a common system prompt."""
_SESSION_COLUMNS = ("session", "session_id", "conversation_id")
Turn = tuple[int, dict[str, str], int]
"""Number of a row, its cells by column, and its prompt tokens."""


def link(columns: list[str], turns: Iterable[Turn]) -> list[tuple[int, int]]:
    """Return each request's session, numbered from 1, and the prompt tokens that it shares with the turn before.

    errors   ValueError naming the row
    """
    if column := next((name for name in _SESSION_COLUMNS if name in columns), None):
        return list(_by_column(column, turns))
    if "hash_ids" in columns:
        return list(_by_hashes(turns))
    raise ValueError(f"needs a column {', '.join(_SESSION_COLUMNS)} or hash_ids for its sessions; add one, or set sessions: false")


def _by_column(column: str, turns: Iterable[Turn]) -> Iterator[tuple[int, int]]:
    latest: dict[str | int, tuple[int, int, int]] = {}  # number, turn and prompt tokens
    for row, cells, prompt in turns:
        name = cells.get(column) or row
        number, turn_before, prompt_before = latest.get(name, (len(latest) + 1, -1, 0))
        turn = _integer(row, cells, "turn", turn_before + 1)
        if turn <= turn_before:
            raise ValueError(f"row {row}: turn must rise within session {name!r}, got {turn} after {turn_before}; check its times")
        shared = _integer(row, cells, "shared_tokens", prompt_before if prompt >= prompt_before else 0)
        if shared > prompt:
            raise ValueError(f"row {row}: shared_tokens must be at most the prompt's {prompt}, got {shared}; correct the row")
        latest[name] = number, turn, prompt
        yield number, shared if prompt_before else 0


def _by_hashes(turns: Iterable[Turn]) -> Iterator[tuple[int, int]]:
    sessions, owners = 0, dict[str, int]()
    for _, cells, prompt in turns:
        blocks = re.findall(r"[\w-]+", cells.get("hash_ids", ""))
        known = next((index for index, block in enumerate(blocks) if block not in owners), len(blocks))
        if known < _LEAST_SHARED_BLOCKS:
            sessions, known = sessions + 1, 0
        number = owners[blocks[known - 1]] if known else sessions
        owners.update(dict.fromkeys(blocks, number))
        yield number, min(known * _HASH_BLOCK_TOKENS, prompt)


def _integer(row: int, cells: dict[str, str], column: str, default: int) -> int:
    text = cells.get(column) or str(default)
    if not text.removesuffix(".0").isdecimal():
        raise ValueError(f"row {row}: {column} must be an integer >= 0, got {text!r}; correct the row")
    return int(text.removesuffix(".0"))
