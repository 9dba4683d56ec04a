"""API keys of clients. The node stores only the SHA-256 of a key, with its rate limit and expiry date.

Keys are neither logged nor forwarded: `passed_in` (execution/request.py) removes them, and all headers that identify the client.
"""

import hmac
import math
import os
import re
from collections import deque
from collections.abc import Collection
from datetime import UTC, date, datetime
from hashlib import blake2b, sha256
from pathlib import Path
from typing import NamedTuple

import orjson

from live_bridge.http.token_bucket import WINDOW_S, TokenBucket
from live_bridge.http.types import JSON, Headers
from wwwserve.market.action import TIER_NAMES

LONGEST_RETRY_S = 120
"""OpenAI's client gives up when it shall wait longer."""
LONGEST_KEY = 512
MOST_PER_MINUTE, MOST_TOKENS_PER_MINUTE = 1_000_000, 1_000_000_000
NAME = re.compile(r"[A-Za-z0-9._@+-]{1,64}")
DIGEST = re.compile(r"[0-9a-f]{64}")
REVOKED = "revoked"
NEVER = "-"


class ApiKeysError(ValueError):
    """An unusable file of API keys; the text names file, line, rule and the way out, and never a key."""


class ApiKey(NamedTuple):
    """One API key: a line of the file."""

    digest: bytes
    name: str
    per_minute: int  # requests per minute; 0 = unlimited
    ends: date | None  # last day (UTC) on which the key is valid
    revoked: bool
    tokens: TokenBucket | None = None  # None = unlimited
    tier: int | None = None  # service tier of requests that name none; None = that of the node

    @property
    def pseudonym(self) -> str:
        """Return what the event log calls the client."""
        return self.digest[:4].hex()


class AuthFailure(NamedTuple):
    """The response to a client that is not authorised."""

    reason: str
    status: int
    headers: Headers
    body: bytes


class SlidingWindowLimiter:
    """An exact sliding-window rate limit: at most a fixed number of requests in any 60 s, since it stores the time of each."""

    def __init__(self, per_minute: int) -> None:
        self.per_minute = per_minute
        self._taken: deque[float] = deque()

    def take(self, now_s: float) -> float:
        """Count one request, or reject it.

        now_s     monotonic seconds
        returns   0 when the request is within the limit, else the seconds until the next one is
        """
        if not self.per_minute:
            return 0.0
        taken = self._taken
        while taken and now_s - taken[0] >= WINDOW_S:
            taken.popleft()
        if len(taken) < self.per_minute:
            taken.append(now_s)
            return 0.0
        return taken[len(taken) - self.per_minute] + WINDOW_S - now_s


class ApiKeys:
    """The API keys of a node, from a file that can change while the node runs."""

    def __init__(self, path: Path, tiers: Collection[str] = TIER_NAMES) -> None:
        """Read the file.

        tiers    service tiers that the node offers
        errors   ApiKeysError
        """
        self.path, self._tiers = path, tiers
        self._secret = os.urandom(32)
        self._users: dict[bytes, ApiKey] = {}
        self._rates: dict[bytes, SlidingWindowLimiter] = {}
        self._seen: tuple[int, int, int] | None = None
        self.reload()

    def reload(self) -> bool:
        """Reload the file if it has changed; return whether it had. Requests counted so far still count.

        errors   ApiKeysError; the former keys stay in force, except those that the file revokes or omits
        """
        try:
            facts = self.path.stat()
            seen = (facts.st_mtime_ns, facts.st_size, facts.st_ino)
            if seen == self._seen:
                return False
            content = self.path.read_bytes()
            self._apply_revocations(content.decode("utf-8-sig", errors="replace"))
            text = content.decode("utf-8-sig")
        except (OSError, UnicodeDecodeError) as error:
            raise ApiKeysError(f"{self.path}: cannot be read: {error}") from None
        found = read(text, str(self.path), self._tiers)
        rates = {user.digest: self._rate_of(user) for user in found}
        self._users = {self._lookup_key(user.digest): user._replace(tokens=self._bucket_of(user)) for user in found}
        self._rates = rates
        self._seen = seen
        return True

    def _apply_revocations(self, text: str) -> None:
        """End revoked and deleted keys before the file is validated, so that no mistake in it keeps them working."""
        lines = [line.partition("#")[0] for line in text.lower().splitlines()]
        listed = {bytes.fromhex(digest) for line in lines for digest in DIGEST.findall(line)}
        revoked = {bytes.fromhex(digest) for line in lines if REVOKED in line.split()[2:] for digest in DIGEST.findall(line)}
        if listed:  # otherwise this is no file of keys
            kept = {key: user for key, user in self._users.items() if user.digest in listed}
            self._users = {key: user._replace(revoked=user.revoked or user.digest in revoked) for key, user in kept.items()}

    def authenticate(self, headers: Headers, now_s: float, unix_s: float) -> ApiKey | AuthFailure:
        """Authenticate a client and count the request, or return the error response.

        now_s    monotonic seconds, for the rate limit
        unix_s   seconds since 1970, for the expiry date
        """
        user = self.identify(headers, unix_s)
        if isinstance(user, AuthFailure):
            return user
        wait_s = self._rates[user.digest].take(now_s)
        if wait_s > 0.0:
            return _denied("key_rate", 429, f"more than {user.per_minute} requests in 60 s", wait_s)
        return user

    def identify(self, headers: Headers, unix_s: float) -> ApiKey | AuthFailure:
        """As `authenticate`, for a request that no rate limit counts."""
        key = api_key_in(headers)
        if key is None:
            return _denied("key_missing", 401, "send an API key: Authorization: Bearer KEY, or x-api-key: KEY", 0.0)
        digest = sha256(key).digest()
        user = self._users.get(self._lookup_key(digest))
        if not hmac.compare_digest(digest, user.digest if user else bytes(32)) or user is None:
            return _denied("key_wrong", 401, "unknown API key", 0.0)
        if user.revoked:
            return _denied("key_revoked", 403, "this API key was revoked", 0.0)
        if user.ends is not None and datetime.fromtimestamp(unix_s, UTC).date() > user.ends:
            return _denied("key_expired", 403, f"this API key expired after {user.ends.isoformat()}", 0.0)
        return user

    def _lookup_key(self, digest: bytes) -> bytes:
        """Return the lookup key: an HMAC with a random secret, so that lookup times reveal nothing about stored digests."""
        return blake2b(digest, key=self._secret, digest_size=16).digest()

    def _rate_of(self, user: ApiKey) -> SlidingWindowLimiter:
        rate = self._rates.get(user.digest) or SlidingWindowLimiter(user.per_minute)
        rate.per_minute = user.per_minute
        return rate

    def _bucket_of(self, user: ApiKey) -> TokenBucket | None:
        former = self._users.get(self._lookup_key(user.digest))
        if user.tokens is None or former is None or former.tokens is None:
            return user.tokens
        former.tokens.per_minute = user.tokens.per_minute
        return former.tokens


def read(text: str, source: str, tiers: Collection[str] = TIER_NAMES) -> list[ApiKey]:
    """Parse lines of `SHA-256 name requests-per-minute expiry [tokens-per-minute [service-tier]]`; # starts a comment.

    errors   ApiKeysError that names file and line
    """
    users: list[ApiKey] = []
    lines: dict[bytes, int] = {}
    for number, line in enumerate(text.splitlines(), 1):
        words = line.partition("#")[0].split()
        if not words:
            continue
        user = parse_key(words, f"{source}, line {number}", tiers)
        if user.digest in lines:
            raise ApiKeysError(f"{source}, line {number}: the key of line {lines[user.digest]} is listed twice; remove one")
        lines[user.digest] = number
        users.append(user)
    return users


def parse_key(words: list[str], source: str, tiers: Collection[str]) -> ApiKey:
    if len(words) not in {4, 5, 6}:
        raise ApiKeysError(
            f"{source}: must be SHA-256 of the key, name, requests per minute, expiry (YYYY-MM-DD, - or revoked), "
            "and optionally tokens per minute and service tier"
        )
    digest, name, rate, ends, tokens, tier = (*words, NEVER, NEVER)[:6]
    if not DIGEST.fullmatch(digest):
        raise ApiKeysError(f"{source}: must begin with the SHA-256 of the key in 64 lower-case hexadecimal characters")
    if not NAME.fullmatch(name):
        raise ApiKeysError(f"{source}: the name must be 1 to 64 letters, digits or . _ @ + -")
    per_minute = _limit(rate, f"{source}: requests per minute", MOST_PER_MINUTE)
    tokens_per_minute = _limit(tokens, f"{source}: tokens per minute", MOST_TOKENS_PER_MINUTE)
    bucket = TokenBucket(tokens_per_minute) if tokens_per_minute else None
    if tier != NEVER and tier not in tiers:
        raise ApiKeysError(
            f"{source}: service tier must be one that slo_s offers ({', '.join(tiers)}), or - for the node's own, got {tier!r:.40}"
        )
    return ApiKey(
        bytes.fromhex(digest),
        name,
        per_minute,
        _ends(ends, source),
        ends == REVOKED,
        bucket,
        None if tier == NEVER else TIER_NAMES.index(tier),
    )


def _limit(text: str, source: str, most: int) -> int:
    """Parse a limit; 0 = none."""
    if text == NEVER:
        return 0
    if not (text.isascii() and text.isdecimal() and 1 <= int(text) <= most):
        raise ApiKeysError(f"{source} must be 1 to {most}, or - for no limit, got {text!r}")
    return int(text)


def _ends(text: str, source: str) -> date | None:
    if text in {NEVER, REVOKED}:
        return None
    try:
        return date.fromisoformat(text)
    except ValueError:
        raise ApiKeysError(f"{source}: the expiry must be YYYY-MM-DD, - or {REVOKED}, got {text!r}") from None


def api_key_in(headers: Headers) -> bytes | None:
    found, anthropic = [], []
    for name, value in headers:
        if name == b"authorization":
            found.append(value)
        elif name == b"x-api-key":
            anthropic.append(b"Bearer " + value)
    found = found or anthropic
    if len(found) != 1 or found[0][:7].lower() != b"bearer ":
        return None
    key = found[0][7:].strip()
    return key if 0 < len(key) <= LONGEST_KEY else None


def retry_after(wait_s: float) -> Headers:
    """Return the header that says when to send a request again, in whole seconds."""
    return [(b"retry-after", str(min(max(math.ceil(wait_s), 1), LONGEST_RETRY_S)).encode())]


def _denied(reason: str, status: int, text: str, wait_s: float) -> AuthFailure:
    kind = "rate_limit_error" if status == 429 else "authentication_error" if status == 401 else "permission_error"
    body = orjson.dumps({"error": {"message": text, "type": kind, "code": reason}})
    headers = [*JSON]
    if status == 401:
        headers.append((b"www-authenticate", b"Bearer"))
    if status == 429:
        headers += retry_after(wait_s)
    return AuthFailure(reason, status, headers, body)
