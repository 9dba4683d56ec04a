"""Signed messages between nodes. A signature binds sender, receiver, network, expiry time and a nonce that is used once.

The signature covers method, path and body; all other headers are unsigned and ignored. Replies are signed, too. Received messages
are stored with the first reply to each, in memory and in files, until they expire. This module uses no sockets.
"""

import hashlib
import os
from base64 import b64decode, b64encode
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import orjson

from live_bridge.encoding import canonical_bytes, shrink_to_fit
from live_bridge.http.types import JSON, Headers, Request
from live_bridge.identity import ID_BYTES, KEY_BYTES, SIGNATURE_BYTES, Identity, node_id, verify

CLAIM = "/peer/v1/claim"
"""The only path on which a node accepts messages with its own key; see clones.py."""
DOMAIN = "wwwserve/1/message"
REPLY_DOMAIN = "wwwserve/1/reply"
FROM = b"x-peer-from"  # public key, hex
TO = b"x-peer-to"  # id of the receiver
NETWORK = b"x-peer-network"
NONCE = b"x-peer-nonce"  # hex
EXPIRES = b"x-peer-expires"  # unix ms
SIGNATURE = b"x-peer-signature"  # hex
STAMP = frozenset({FROM, TO, NETWORK, NONCE, EXPIRES, SIGNATURE})
REPLY_STAMP = frozenset({FROM, NONCE, SIGNATURE})
NONCE_BYTES = 16

REASONS = {
    "unsigned": (401, "a message of a peer needs the headers " + ", ".join(sorted(name.decode() for name in STAMP))),
    "form": (400, "an x-peer- header is repeated or malformed"),
    "query": (400, "a signed message has no query: it would not be covered by the signature"),
    "receiver": (403, "the message is for another node"),
    "network": (403, "the message is for another network"),
    "own": (403, "the message has this node as its sender"),
    "expired": (401, "the message has expired; compare the clocks"),
    "early": (401, "x-peer-expires is too far in the future; compare the clocks, and peers.signature_ttl_s"),
    "signature": (401, "the signature does not match the message"),
    "duplicate": (409, "the message was received before; its first reply is no longer stored"),
    "nonce": (409, "the nonce was used for another message"),
    "full": (503, "too many recent messages; try again later"),
}
"""Reasons for rejecting a message -> HTTP status and text. A `duplicate` gets the stored reply, if there is one."""
PREFIX, SUFFIX = "messages-", ".seen"
"""Names of the files of received messages."""
_MIN_SKIP_S = 120.0


class Reply(NamedTuple):
    """A response as it was sent."""

    status: int
    headers: Headers
    body: bytes


class ReplayBounds(NamedTuple):
    """Limits of one generation of a ReplayCache."""

    span_s: float  # wall-clock s: the maximum lifetime of a message
    messages: int
    of_one_sender: int
    reply_bytes: int  # maximum size of one reply; a longer one is not kept
    replies_bytes: int  # maximum size of all replies


class Entry:
    """A received message."""

    __slots__ = ("digest", "reply")

    def __init__(self, digest: bytes) -> None:
        self.digest = digest
        self.reply: Reply | None = None


class _Generation:
    def __init__(self, start_s: float) -> None:
        self.start_s = start_s
        self.entries: dict[bytes, Entry] = {}
        self.of_sender: dict[bytes, int] = {}
        self.reply_bytes = 0
        self.skipped = (0.0, 0.0)  # unix s; see ReplayCache
        self.path: Path | None = None
        self.file = -1

    def add(self, sender: bytes, key: bytes, digest: bytes) -> None:
        self.entries[key] = Entry(digest)
        self.of_sender[sender] = self.of_sender.get(sender, 0) + 1

    def close(self) -> None:
        if self.file >= 0:
            os.close(self.file)
            self.file = -1


class ReplayCache:
    """A cache of received messages; it survives the process if it has a folder.

    There are two generations, each as long as the lifetime of a message. The older one is dropped as a whole, without sorting or
    compaction.

    Setting the clock back does not make old messages valid: until it has caught up, messages count as expired. The exception is the
    latest period that the clock has skipped. No message from it was accepted, so a corrected clock can continue there.
    """

    def __init__(self, folder: Path | None, bounds: ReplayBounds, unix_s: float) -> None:
        """Load the files of an earlier run from `folder` (None: memory only).

        unix_s   seconds since 1970
        """
        self._folder = folder
        self._bounds = bounds
        self._old = _Generation(0.0)
        self._new = _Generation(unix_s)
        self._new.skipped = 0.0, unix_s
        self._expiry_s = 0.0  # no message so far lasts longer
        if folder is not None:
            with suppress(OSError):  # each message tries to open its file again
                self._load(folder)

    def _load(self, folder: Path) -> None:
        paths = sorted(folder.glob(f"{PREFIX}{'[0-9]' * 15}{SUFFIX}"))
        # without a message there is nothing to protect: a start that has failed for a wrong clock must not leave its time behind
        latest = paths[-2:] if any(path.stat().st_size for path in paths) else []
        kept = [_read(path) for path in latest]
        if kept:
            self._new = kept.pop()
            self._expiry_s = self._new.start_s + 2 * self._bounds.span_s
        if kept:
            self._old = kept.pop()
        for path in paths[: len(paths) - len(latest)]:
            path.unlink()
        self._open(self._new)

    @property
    def floor_s(self) -> float:
        """Return the latest time (unix s) seen so far: setting the clock back must not make old messages valid."""
        return self._new.start_s

    def now_s(self, unix_s: float) -> float:
        """Return the time by which messages expire."""
        return max(unix_s, self._new.skipped[0] if self._is_skipped(unix_s) else self.floor_s)

    def _is_skipped(self, unix_s: float) -> bool:
        return unix_s + self._bounds.span_s < self._new.skipped[1]

    def __len__(self) -> int:
        return len(self._old.entries) + len(self._new.entries)

    def find(self, key: bytes) -> Entry | None:
        """Return the message with this key, if it was received before."""
        return self._new.entries.get(key) or self._old.entries.get(key)

    def add(self, sender: bytes, key: bytes, digest: bytes, unix_s: float) -> bool:
        """Store a message before it takes effect; return False when there is no room, so that it must have none.

        errors   OSError when it cannot be written: the message must then have no effect, either
        """
        if self._is_skipped(unix_s):
            self._rewind(unix_s)
        elif unix_s >= self._new.start_s + self._bounds.span_s:
            self._turn(unix_s)
        new = self._new
        if len(new.entries) >= self._bounds.messages or new.of_sender.get(sender, 0) >= self._bounds.of_one_sender:
            return False
        comment = b"" if new.entries else b"# %f %f\n" % new.skipped
        self._write(new, comment + orjson.dumps([sender.hex(), key.hex(), digest.hex()]))
        self._expiry_s = max(self._expiry_s, unix_s + self._bounds.span_s)
        new.add(sender, key, digest)
        return True

    def keep(self, key: bytes, reply: Reply) -> None:
        """Store the first reply to a message, if it is small."""
        generation = self._new if key in self._new.entries else self._old
        entry = generation.entries.get(key)
        size = len(reply.body)
        if entry is None or entry.reply is not None or size > self._bounds.reply_bytes:
            return
        if generation.reply_bytes + size > self._bounds.replies_bytes:
            return
        generation.reply_bytes += size
        entry.reply = reply._replace(body=shrink_to_fit(reply.body))
        headers = [[name.decode("latin-1"), value.decode("latin-1")] for name, value in reply.headers]
        self._write(generation, orjson.dumps([key.hex(), reply.status, headers, b64encode(reply.body).decode()]))

    def close(self) -> None:
        """Close the files and keep them for the next run."""
        self._old.close()
        self._new.close()

    def _turn(self, unix_s: float) -> None:
        self._old.close()
        if self._old.path is not None:
            self._old.path.unlink(missing_ok=True)
        self._old, self._new = self._new, _Generation(unix_s)
        self._new.skipped = (self._expiry_s, unix_s) if unix_s > self._expiry_s + _MIN_SKIP_S else self._old.skipped

    def _rewind(self, unix_s: float) -> None:
        self.close()
        for generation in (self._old, self._new):
            if generation.path is not None:
                generation.path.unlink(missing_ok=True)
        self._old = _Generation(0.0)
        self._new = _Generation(unix_s)
        self._expiry_s = unix_s

    def _open(self, generation: _Generation) -> None:
        assert self._folder is not None
        self._folder.mkdir(parents=True, exist_ok=True)
        if generation.path is None:
            generation.path = self._folder / f"{PREFIX}{int(generation.start_s * 1000):015d}{SUFFIX}"
        generation.file = os.open(generation.path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)

    def _write(self, generation: _Generation, line: bytes) -> None:
        if self._folder is None:
            return
        if generation.file < 0:
            self._open(generation)
        line = b"\n" + line  # a leading line break ends a line that a crash or a full disk has left incomplete
        if os.write(generation.file, line) != len(line):
            raise OSError(f"{generation.path}: the disk is full")


def _read(path: Path) -> _Generation:
    """Load a generation; an incomplete line belongs to a message that had no effect."""
    generation = _Generation(int(path.name[len(PREFIX) : -len(SUFFIX)]) / 1000)
    generation.path = path
    for line in path.read_bytes().splitlines():
        with suppress(ValueError, TypeError, LookupError, AttributeError):
            if line.startswith(b"# "):
                first_s, last_s = map(float, line.split()[1:])
                generation.skipped = first_s, min(last_s, generation.start_s)
            elif len(fields := orjson.loads(line)) == 3:
                generation.add(*map(bytes.fromhex, fields))
            else:
                headers = [(name.encode("latin-1"), value.encode("latin-1")) for name, value in fields[2]]
                reply = generation.entries[bytes.fromhex(fields[0])].reply = Reply(fields[1], headers, b64decode(fields[3]))
                generation.reply_bytes += len(reply.body)
    return generation


class SignedRequest(NamedTuple):
    """A verified message: signed by its sender for this node, new and not expired."""

    sender: str  # id
    nonce: bytes
    body: bytes
    key: bytes


class _Stamp(NamedTuple):
    public: bytes
    to: bytes
    network: bytes
    nonce: bytes
    expires_ms: int
    signature: bytes


class MessageSigner:
    """Signs and verifies messages and replies of a node."""

    def __init__(self, identity: Identity, network: str, ttl_s: float, replays: ReplayCache, count: Callable[[str], None]) -> None:
        """Take the node's key and the replay cache.

        ttl_s     wall-clock s for which a message is valid; clocks may differ by as much, so a message can be valid here for
                  twice that: the span of `replays`
        count     called with the reason of each rejection: one of REASONS, or that of a reply (`reply_...`)
        """
        self._identity = identity
        self._me = identity.id.encode()
        self.network = network
        self._network = network.encode()
        self.ttl_s = ttl_s
        self._ttl_ms = int(ttl_s * 1000)
        self._replays = replays
        self._count = count

    def sign_request(self, to: str, path: str, body: bytes, unix_s: float) -> Headers:
        """Sign a message to the node with id `to`; return the headers to POST it with.

        path     without a query
        unix_s   seconds since 1970
        """
        nonce = os.urandom(NONCE_BYTES)
        expires_ms = int(unix_s * 1000) + self._ttl_ms
        payload = _payload(self.network, to, self._identity.id, "POST", path, nonce, expires_ms, body)
        return [
            (FROM, self._identity.public.hex().encode()),
            (TO, to.encode()),
            (NETWORK, self._network),
            (NONCE, nonce.hex().encode()),
            (EXPIRES, str(expires_ms).encode()),
            (SIGNATURE, self._identity.sign(DOMAIN, payload).hex().encode()),
        ]

    def verify_request(self, request: Request, unix_s: float) -> SignedRequest | Reply:
        """Accept a message once, or return the response to send instead: an error, or the first reply to a repeated message.

        unix_s   seconds since 1970; setting the clock back makes no message valid again
        errors   OSError when the message cannot be stored: it must then have no effect
        """
        stamp = _stamp(request.headers)
        if isinstance(stamp, str):
            return self._refuse(stamp)
        now_s = self._replays.now_s(unix_s)
        reason = self._stale(stamp, request.path, request.query, now_s)
        if reason:
            return self._refuse(reason)
        sender = node_id(stamp.public)
        if sender == self._identity.id and request.path != CLAIM:
            return self._refuse("own")
        payload = _payload(
            self.network, self._identity.id, sender, request.method, request.path, stamp.nonce, stamp.expires_ms, request.body
        )
        digest = hashlib.sha256(payload + stamp.signature).digest()
        sender_bytes = bytes.fromhex(sender)
        key = sender_bytes + stamp.nonce
        known = self._replays.find(key)
        if known is not None and known.digest == digest:
            if known.reply is None:
                return self._refuse("duplicate")
            self._count("duplicate")
            return known.reply
        if not verify(stamp.public, DOMAIN, payload, stamp.signature):
            return self._refuse("signature")
        if known is not None:
            return self._refuse("nonce")
        if not self._replays.add(sender_bytes, key, digest, now_s):
            return self._refuse("full")
        return SignedRequest(sender, stamp.nonce, request.body, key)

    def reply(self, message: SignedRequest, status: int, body: bytes) -> Headers:
        """Sign the reply to a message and store it for repeated messages; return the headers to send with it."""
        payload = _reply_payload(self.network, self._identity.id, message.sender, message.nonce, status, body)
        headers = [
            *JSON,
            (FROM, self._identity.public.hex().encode()),
            (NONCE, message.nonce.hex().encode()),
            (SIGNATURE, self._identity.sign(REPLY_DOMAIN, payload).hex().encode()),
        ]
        self._replays.keep(message.key, Reply(status, headers, body))
        return headers

    def verify_response(self, sent: Headers, to: str, status: int, headers: Headers, body: bytes) -> bool:
        """Return whether a reply to this message is signed by its receiver; a failure's reason is counted.

        sent   headers of the message, from `sign_request`
        to     id of the node that was asked
        """
        reason = self._doubt(dict(sent)[NONCE], to, status, headers, body)
        if reason:
            self._count(reason)
        return not reason

    def _doubt(self, asked: bytes, to: str, status: int, headers: Headers, body: bytes) -> str:
        found = _collect(headers, REPLY_STAMP)
        if isinstance(found, str):
            return f"reply_{found}"
        public, nonce = _unhex(found[FROM], KEY_BYTES), _unhex(found[NONCE], NONCE_BYTES)
        signature = _unhex(found[SIGNATURE], SIGNATURE_BYTES)
        if public is None or nonce is None or signature is None:
            return "reply_form"
        if node_id(public) != to:
            return "reply_sender"
        if found[NONCE] != asked:
            return "reply_other"
        payload = _reply_payload(self.network, to, self._identity.id, nonce, status, body)
        return "" if verify(public, REPLY_DOMAIN, payload, signature) else "reply_signature"

    def _stale(self, stamp: _Stamp, path: str, query: str, now_s: float) -> str:
        if query or not path.isascii():
            return "query" if query else "form"
        if stamp.to != self._me:
            return "receiver"
        if stamp.network != self._network:
            return "network"
        left_ms = stamp.expires_ms - now_s * 1000
        if left_ms <= 0:
            return "expired"
        return "early" if left_ms > 2 * self._ttl_ms else ""

    def _refuse(self, reason: str) -> Reply:
        self._count(reason)
        status, text = REASONS[reason]
        error: dict[str, object] = {"message": text, "type": "peer_message", "code": reason}
        if reason == "early":
            error["signature_ttl_s"] = self.ttl_s
        return Reply(status, JSON, orjson.dumps({"error": error}))


def _payload(network: str, to: str, sender: str, method: str, path: str, nonce: bytes, expires_ms: int, body: bytes) -> bytes:
    return canonical_bytes(network, to, sender, method, path, nonce, expires_ms, hashlib.sha256(body).digest())


def _reply_payload(network: str, sender: str, to: str, nonce: bytes, status: int, body: bytes) -> bytes:
    return canonical_bytes(network, sender, to, nonce, status, hashlib.sha256(body).digest())


def _collect(headers: Headers, wanted: frozenset[bytes]) -> dict[bytes, bytes] | str:
    """Collect headers that must each occur exactly once; on failure return the reason."""
    found: dict[bytes, bytes] = {}
    for name, value in headers:
        if name in wanted:
            if name in found:
                return "form"
            found[name] = value
    return found if len(found) == len(wanted) else "unsigned"


def _stamp(headers: Headers) -> _Stamp | str:
    found = _collect(headers, STAMP)
    if isinstance(found, str):
        return found
    public, nonce = _unhex(found[FROM], KEY_BYTES), _unhex(found[NONCE], NONCE_BYTES)
    signature, expires = _unhex(found[SIGNATURE], SIGNATURE_BYTES), found[EXPIRES]
    if public is None or nonce is None or signature is None or len(found[TO]) != 2 * ID_BYTES:
        return "form"
    if not expires.isdigit() or len(expires) > 15 or expires.startswith(b"0"):
        return "form"
    return _Stamp(public, found[TO], found[NETWORK], nonce, int(expires), signature)


def _unhex(value: bytes, size: int) -> bytes | None:
    """Decode lower-case hexadecimal of `size` bytes. Other forms are rejected, so that each message has exactly one form."""
    try:
        raw = bytes.fromhex(value.decode("ascii"))
    except ValueError:
        return None
    return raw if len(raw) == size and raw.hex().encode() == value else None
