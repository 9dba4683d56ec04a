"""API keys of clients. The node stores only the SHA-256 of a key, with its user's name, limits and expiry date.

Keys are neither logged nor forwarded: `passed_in` (execution/request.py) removes them, and all headers that identify the client.
"""

import hmac
import io
import math
import os
import re
from collections import deque
from collections.abc import Collection, Iterator
from datetime import UTC, date, datetime
from hashlib import blake2b, sha256
from pathlib import Path
from typing import NamedTuple

import orjson

from live_bridge.http.token_bucket import WINDOW_S, TokenBucket
from live_bridge.http.types import JSON, Headers
from wwwserve.market.action import TIER_NAMES
from wwwserve.text_encoding import decode

LONGEST_RETRY_S = 120
"""OpenAI's client gives up when it shall wait longer."""
LONGEST_KEY = 512
MOST_PER_MINUTE, MOST_TOKENS_PER_MINUTE = 1_000_000, 1_000_000_000
MAX_BUDGET = 10**15
NAME = re.compile(r"[A-Za-z0-9._@+-]{1,64}")
DIGEST = re.compile(r"[0-9a-f]{64}")
REVOKED = "revoked"
OPERATOR = "operator"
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
    is_operator: bool = False  # it also reads what concerns other users, the engines and the ledger
    daily_tokens: int = 0  # its budget; 0 = none
    monthly_tokens: int = 0

    @property
    def has_budget(self) -> bool:
        return bool(self.daily_tokens or self.monthly_tokens)

    @property
    def tokens_per_minute(self) -> int:
        return self.tokens.per_minute if self.tokens else 0

    def is_valid_on(self, day: date) -> bool:
        return not self.revoked and (self.ends is None or day <= self.ends)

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
    name: str = ""  # of the user, if a limit has refused a valid key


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
        self._rates: dict[str, SlidingWindowLimiter] = {}  # by name, of those who have such a limit
        self._buckets: dict[str, TokenBucket] = {}  # likewise
        self._seen: tuple[int, int, int, date] | None = None
        self._mistake = ""  # in the file as it was last seen
        self.reload()

    def reload(self) -> bool:
        """Reload the file if it or the day has changed; return whether that was so. Requests counted so far still count.

        errors   ApiKeysError; the former keys stay in force, except those that the file revokes or omits
        """
        try:
            facts = self.path.stat()
            seen = (facts.st_mtime_ns, facts.st_size, facts.st_ino, today())
            text = None if seen == self._seen else decode(self.path.read_bytes())
        except OSError as error:
            raise ApiKeysError(f"{self.path}: cannot be read: {error}") from None
        if text is not None:
            self._seen = seen
            self._mistake = ""
            try:
                self._apply(with_shared_limits(read(text, str(self.path), self._tiers)))
            except ApiKeysError as error:
                self._mistake = str(error)
                self._apply_revocations(text)
        if self._mistake:
            raise ApiKeysError(self._mistake)
        return text is not None

    def _apply(self, keys: list[ApiKey]) -> None:
        """Give the keys of each name one counter of requests, and one of tokens."""
        rates, buckets, users = {}, {}, {}
        for key in keys:
            if key.per_minute:
                rates[key.name] = self._rates.get(key.name) or SlidingWindowLimiter(key.per_minute)
                rates[key.name].per_minute = key.per_minute
            if key.tokens and key.name not in buckets:
                buckets[key.name] = self._buckets.get(key.name, key.tokens)
                buckets[key.name].per_minute = key.tokens.per_minute
            users[self._lookup_key(key.digest)] = key._replace(tokens=buckets[key.name]) if key.tokens else key
        self._rates, self._buckets, self._users = rates, buckets, users

    def _apply_revocations(self, text: str) -> None:
        """Take away what an invalid file no longer grants, so that no mistake in it keeps a key working."""
        listed: dict[str, list[str]] = {}
        for _, words in _lines(text.lower()):
            for digest in DIGEST.findall(" ".join(words)):
                listed.setdefault(digest, []).extend(words[2:])
        kept = {}
        for place, user in self._users.items():
            stated = listed.get(user.digest.hex())
            if stated is not None:
                is_operator = user.is_operator and OPERATOR in stated
                kept[place] = user._replace(revoked=user.revoked or REVOKED in stated, is_operator=is_operator)
        self._users = kept

    def authenticate(self, headers: Headers, now_s: float, unix_s: float) -> ApiKey | AuthFailure:
        """Authenticate a client and count the request, or return the error response.

        now_s    monotonic seconds, for the rate limit
        unix_s   seconds since 1970, for the expiry date
        """
        user = self.identify(headers, unix_s)
        if isinstance(user, AuthFailure):
            return user
        wait_s = self._rates[user.name].take(now_s) if user.per_minute else 0.0
        if wait_s > 0.0:
            text = f"more than {user.per_minute} requests in 60 s with the API keys of {user.name}"
            return _denied("key_rate", 429, text, wait_s)._replace(name=user.name)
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

    def users(self, name: str | None) -> list[ApiKey]:
        """Return the valid keys of a name, or of all."""
        return [key for key in self._users.values() if name in (None, key.name) and key.is_valid_on(today())]

    def _lookup_key(self, digest: bytes) -> bytes:
        """Return the lookup key: an HMAC with a random secret, so that lookup times reveal nothing about stored digests."""
        return blake2b(digest, key=self._secret, digest_size=16).digest()


def today() -> date:
    return datetime.now(UTC).date()


def _lines(text: str) -> Iterator[tuple[int, list[str]]]:
    """Yield number and words of each line that has any. `splitlines` would also end a comment at a form feed or U+2028."""
    for number, line in enumerate(io.StringIO(text, newline=None), 1):
        if words := line.partition("#")[0].split():
            yield number, words


def with_shared_limits(keys: list[ApiKey]) -> list[ApiKey]:
    """Give all keys of a name the lowest limits that its valid keys state."""
    day = today()
    lowest: dict[str, ApiKey] = {}
    for key in keys:
        if key.is_valid_on(day):
            other = lowest.setdefault(key.name, key)
            if other is not key:
                lowest[key.name] = key._replace(
                    per_minute=_lowest(key.per_minute, other.per_minute),
                    tokens=min(key, other, key=lambda one: one.tokens_per_minute or math.inf).tokens,
                    daily_tokens=_lowest(key.daily_tokens, other.daily_tokens),
                    monthly_tokens=_lowest(key.monthly_tokens, other.monthly_tokens),
                )
    shared = []
    for key in keys:
        limits = lowest.get(key.name, key)
        rates = key._replace(per_minute=limits.per_minute, tokens=limits.tokens)
        shared.append(rates._replace(daily_tokens=limits.daily_tokens, monthly_tokens=limits.monthly_tokens))
    return shared


def _lowest(*limits: int) -> int:
    """0 is no limit."""
    return min(filter(None, limits), default=0)


def read(text: str, source: str, tiers: Collection[str] = TIER_NAMES) -> list[ApiKey]:
    """Parse the lines of a file of keys; # starts a comment.

    errors   ApiKeysError that names file and line
    """
    users: list[ApiKey] = []
    lines: dict[bytes, int] = {}
    for number, words in _lines(text):
        user = parse_key(words, f"{source}, line {number}", tiers)
        if user.digest in lines:
            raise ApiKeysError(f"{source}, line {number}: the key of line {lines[user.digest]} is listed twice; remove one")
        lines[user.digest] = number
        users.append(user)
    return users


def parse_key(words: list[str], source: str, tiers: Collection[str]) -> ApiKey:
    if not 4 <= len(words) <= 9:
        raise ApiKeysError(
            f"{source}: must be SHA-256 of the key, name, requests per minute, expiry (YYYY-MM-DD, - or revoked), "
            f"and optionally tokens per minute, service tier, the word {OPERATOR}, tokens per day and tokens per month"
        )
    digest, name, rate, ends, tokens, tier, role, daily, monthly = (*words, *[NEVER] * 5)[:9]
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
    if role not in {OPERATOR, NEVER}:
        raise ApiKeysError(f"{source}: the word after the service tier must be {OPERATOR}, or - for a user's key")
    return ApiKey(
        bytes.fromhex(digest),
        name,
        per_minute,
        _ends(ends, source),
        ends == REVOKED,
        bucket,
        None if tier == NEVER else TIER_NAMES.index(tier),
        role == OPERATOR,
        _limit(daily, f"{source}: tokens per day", MAX_BUDGET),
        _limit(monthly, f"{source}: tokens per month", MAX_BUDGET),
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


def token_refusal(bucket: TokenBucket, tokens: int, wait_s: float) -> tuple[str, Headers]:
    """Return the message and the headers for a request that must wait for tokens. Unlike a forecast, this wait has no cap."""
    seconds = math.ceil(wait_s)
    text = (
        f"too few of the {bucket.per_minute} tokens per minute of this API key are left: prompt and max_tokens need {tokens}; "
        f"send the request again in {seconds} s, or sooner if a running request ends below its max_tokens"
    )
    return text, [(b"retry-after", b"%d" % seconds)]


def _denied(reason: str, status: int, text: str, wait_s: float) -> AuthFailure:
    kind = "rate_limit_error" if status == 429 else "authentication_error" if status == 401 else "permission_error"
    body = orjson.dumps({"error": {"message": text, "type": kind, "code": reason}})
    headers = [*JSON]
    if status == 401:
        headers.append((b"www-authenticate", b"Bearer"))
    if status == 429:
        headers += retry_after(wait_s)
    return AuthFailure(reason, status, headers, body)


OPERATOR_KEY_REQUIRED = _denied(
    "operator_key_required",
    403,
    "a user's key reads only /usage and /requests; for this route, the operator makes a key with `live_bridge keys add --operator`",
    0.0,
)
