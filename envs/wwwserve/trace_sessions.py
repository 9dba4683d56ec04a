"""Finds the conversations in a trace: by a column `session`, or by Mooncake's `hash_ids` (docs/traces.md)."""

import logging
import re
from collections.abc import Iterable, Iterator

_BLOCK_SIZES = (512, *(2**power for power in range(13) if power != 9))
"""Tokens that a hash may stand for; Mooncake's size comes first."""
_SYSTEM_PROMPT_TOKENS = 512
"""A prompt continues a session if it shares more than this with an earlier one; less is often a common system prompt."""
_LOG = logging.getLogger(__name__)
_SESSION_COLUMNS = ("session", "session_id", "conversation_id")
Turn = tuple[int, dict[str, str], int]
"""Number of a row, its cells by column, and its prompt tokens."""


def link(path: str, turns: list[Turn]) -> list[tuple[int, int]]:
    """Return each request's session, numbered from 1, and the prompt tokens that it shares with the turn before.

    errors   ValueError naming the row
    """
    present = [name for name in (*_SESSION_COLUMNS, "hash_ids") if any(name in cells for _, cells, _ in turns)]
    filled = [name for name in present if any(cells.get(name) for _, cells, _ in turns)]
    if present:
        column = (filled or present)[0]
        return list(_by_hashes(turns, _block_tokens(path, turns)) if column == "hash_ids" else _by_column(column, turns))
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


def _hashes(cells: dict[str, str]) -> list[str]:
    return re.findall(r"[\w-]+", cells.get("hash_ids", ""))


def _block_tokens(path: str, turns: list[Turn]) -> int:
    """Find the block size with which the most prompts have their number of hashes; a partial last block may have one."""
    counts = [(prompt, hashes) for _, cells, prompt in turns if (hashes := len(_hashes(cells)))]
    misfits = {size: sum(abs(hashes * size - prompt) >= size for prompt, hashes in counts) for size in _BLOCK_SIZES}
    size: int = min(misfits, key=misfits.__getitem__)
    if misfits[size]:
        _LOG.warning("%s: hash_ids are read as blocks of %d tokens, which %d prompts do not fit", path, size, misfits[size])
    return size


def _by_hashes(turns: Iterable[Turn], block_tokens: int) -> Iterator[tuple[int, int]]:
    sessions, owners = 0, dict[str, int]()
    for _, cells, prompt in turns:
        blocks = _hashes(cells)
        known = next((index for index, block in enumerate(blocks) if block not in owners), len(blocks))
        if known * block_tokens <= _SYSTEM_PROMPT_TOKENS:
            sessions, known = sessions + 1, 0
        number = owners[blocks[known - 1]] if known else sessions
        owners.update(dict.fromkeys(blocks, number))
        yield number, min(known * block_tokens, prompt)


def _integer(row: int, cells: dict[str, str], column: str, default: int) -> int:
    text = cells.get(column) or str(default)
    if not text.removesuffix(".0").isdecimal():
        raise ValueError(f"row {row}: {column} must be an integer >= 0, got {text!r}; correct the row")
    return int(text.removesuffix(".0"))
