"""A short-lived key for the owner's commands, derived from `node.key`. It reads what is private, and runs no request."""

import hmac
import time

from live_bridge.identity import Identity

_LIFETIME_S = 60


def owner_key(identity: Identity, until_s: int | None = None) -> bytes:
    """`until_s` is in seconds since 1970."""
    until_s = int(time.time()) + _LIFETIME_S if until_s is None else until_s
    claim = b"owner.%d" % until_s
    return claim + b"." + hmac.digest(identity.seed, claim, "sha256").hex().encode()


def is_owner_key(identity: Identity, key: bytes) -> bool:
    match key.split(b"."):
        case [b"owner", until, _] if until.isdigit() and time.time() <= int(until):
            return hmac.compare_digest(key, owner_key(identity, int(until)))
    return False
