"""Finds the conversations in a trace: by a column `session`, or by Mooncake's `hash_ids` (docs/formats.md)."""

import logging
import re
from collections.abc import Iterable, Iterator

import numpy as np

_BLOCK_SIZES = (512, *(2**power for power in range(13) if power != 9))
"""Tokens that a hash may stand for; Mooncake's size comes first."""
_SYSTEM_PROMPT_TOKENS = 512
"""A prompt continues a session if it shares more than this with an earlier one; less is often a common system prompt."""
_LOG = logging.getLogger(__name__)
SESSION_COLUMNS = ("session", "session_id", "conversation_id")
_NULLS = {"null", "none", "nan", "na", "n/a", "#n/a", "\\n"}
"""How databases, pandas and spreadsheets write a missing value, in small letters."""
Turn = tuple[int, dict[str, str], int]
"""Number of a row, its cells by column, and its prompt tokens."""


def link(path: str, turns: list[Turn], column: str | None, block_tokens: int | None) -> tuple[np.ndarray, str]:
    """Find the sessions; a column or a block size that is None is inferred.

    returns   (requests, 2): session, numbered from 1, and prompt tokens shared with the turn before; and how they were found
    errors    ValueError naming file and row
    """
    known = [column] if column else [*SESSION_COLUMNS, "hash_ids"]
    present = [name for name in known if any(name in cells for _, cells, _ in turns)]
    if not present:
        way_out = "name yours in trace_format.session_column, or set sessions: false"
        raise ValueError(f"{path}: needs a column {' or '.join(known)} for its sessions; {way_out}")
    source = next((name for name in present if any(identifier(cells.get(name, "")) for _, cells, _ in turns)), present[0])
    if source == "hash_ids":
        size = _block_tokens(path, turns, block_tokens)
        links = _by_hashes(turns, size)
        source += f", in blocks of {size} tokens ({'set by trace_format' if block_tokens else 'inferred from the prompt lengths'})"
    else:
        links = _by_column(source, turns)
    try:
        table = np.array(list(links))
    except ValueError as error:
        raise ValueError(f"{path}: {error}") from None
    return table, f"{table[:, 0].max()} from {source}"


def _by_column(column: str, turns: Iterable[Turn]) -> Iterator[tuple[int, int]]:
    latest: dict[str | int, tuple[int, int, int]] = {}  # number, turn and prompt tokens
    for row, cells, prompt in turns:
        name = identifier(cells.get(column, "")) or row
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
    return re.findall(r"([\w-]+)(?:\.0\b)?", cells.get("hash_ids", ""))


def identifier(text: str) -> str:
    """Name a session: 7.0 is 7, and a missing value is empty."""
    return "" if text.lower() in _NULLS else re.sub(r"^(\d+)\.0$", r"\1", text)


def _block_tokens(path: str, turns: list[Turn], given: int | None) -> int:
    """Find the block size with which the most prompts have their number of hashes; a partial last block may have one."""
    counts = [(prompt, hashes) for _, cells, prompt in turns if (hashes := len(_hashes(cells)))]
    sizes = [given] if given else _BLOCK_SIZES
    misfits = {size: sum(abs(hashes * size - prompt) >= size for prompt, hashes in counts) for size in sizes}
    size: int = min(misfits, key=misfits.__getitem__)
    if not given and misfits[size] > len(counts) / 2:
        got = f"{misfits[size]} of {len(counts)} that fit none of {', '.join(map(str, sizes))}"
        raise ValueError(f"{path}: prompts must fit hash blocks of one size, got {got}; set trace_format.block_tokens")
    if misfits[size]:
        _LOG.warning("%s: %d prompts do not fit hash blocks of %d tokens; set trace_format.block_tokens", path, misfits[size], size)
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
        raise ValueError(f"row {row}: {column} must be an integer >= 0, got {text!r}; write digits only")
    return int(text.removesuffix(".0"))
