"""The prefix cache of an engine: contexts of finished turns, kept in the KV blocks that no request holds.

source   vLLM V1 automatic prefix caching: whole blocks, least recently used first, a context's last blocks before its first
differs  an entry belongs to one session, so a prefix that sessions have in common is not shared
"""

from typing import Annotated

from wwwserve.market.jit import Int32, jit

MAX_ENTRIES = 512


class PrefixCache:
    """The part of an engine's record that holds its cache."""

    cache_entries: int
    cache_blocks: int  # of all entries
    peak_blocks: int  # most blocks in use or cached since the last eviction
    queried_tokens: int  # prompt tokens of sessions, as vLLM's prefix_cache_queries
    hit_tokens: int  # those of them that were cached
    entry_session: Annotated[list[Int32], MAX_ENTRIES]  # the least recently used first
    entry_blocks: Annotated[list[Int32], MAX_ENTRIES]


@jit
def _remove(cache: PrefixCache, position: int) -> None:
    cache.cache_blocks -= cache.entry_blocks[position]
    cache.cache_entries -= 1
    for later in range(position, cache.cache_entries):
        cache.entry_session[later] = cache.entry_session[later + 1]
        cache.entry_blocks[later] = cache.entry_blocks[later + 1]


@jit
def _find(cache: PrefixCache, session: int) -> int:
    position = cache.cache_entries - 1
    while position >= 0 and cache.entry_session[position] != session:
        position -= 1
    return position


@jit
def note_usage(cache: PrefixCache, blocks_used: int) -> None:
    """Record the blocks that requests hold, before any is freed: they have overwritten what did not fit beside them."""
    cache.peak_blocks = max(cache.peak_blocks, blocks_used + cache.cache_blocks)


@jit
def evict(cache: PrefixCache, blocks_used: int, kv_blocks: int) -> None:
    """Drop what requests have overwritten; call it before the cache is read."""
    note_usage(cache, blocks_used)
    excess = cache.peak_blocks - kv_blocks
    cache.peak_blocks = 0
    while excess > 0 and cache.cache_entries > 0:
        dropped = min(excess, cache.entry_blocks[0])
        excess -= dropped
        cache.entry_blocks[0] -= dropped
        cache.cache_blocks -= dropped
        if cache.entry_blocks[0] == 0:
            _remove(cache, 0)


@jit
def blocks_of(cache: PrefixCache, session: int) -> int:
    """Cached blocks of a session's context."""
    position = _find(cache, session)
    return cache.entry_blocks[position] if position >= 0 else 0


@jit
def take(cache: PrefixCache, session: int) -> None:
    """Hand the blocks of a session to its next turn."""
    position = _find(cache, session)
    if position >= 0:
        _remove(cache, position)


@jit
def store(cache: PrefixCache, session: int, blocks: int) -> None:
    """Keep the blocks that a turn has freed, as the most recently used."""
    take(cache, session)
    if cache.cache_entries == MAX_ENTRIES:
        cache.peak_blocks -= cache.entry_blocks[0]
        _remove(cache, 0)
    cache.entry_session[cache.cache_entries] = session
    cache.entry_blocks[cache.cache_entries] = blocks
    cache.cache_entries += 1
    cache.cache_blocks += blocks
