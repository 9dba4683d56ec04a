"""Gives each user a part of its own of the engines' prefix caches, so that `cached_tokens` or a fast answer confirms no guess.

A node never forwards a salt that it has received. It derives one from that salt, its sender and `node.key`.
"""

from functools import lru_cache
from hashlib import blake2b

USER, PEER = "user", "peer"


@lru_cache(4096)
def derive_salt(secret: bytes, *parts: str | None) -> str:
    """Return a salt that shows nothing of `parts`, and that nobody without the secret can compute."""
    return blake2b(ascii(parts).encode(), key=secret, digest_size=16, person=b"cache_salt").hexdigest()


def salt_for_peer(salt: str, peer: str) -> str:
    """Return what a peer learns of a user's salt: that two requests come from the same user."""
    return salt and derive_salt(salt.encode(), peer)
