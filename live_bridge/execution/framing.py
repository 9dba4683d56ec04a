"""Framing of an executor's answer: a header, the bytes as they arrive, and a signed receipt for all of them at the end.

Before its engine starts, the executor signs a delivery deadline in the HTTP header DEADLINE. It is not in the body, because the
first byte of the body would end the origin's timeout for the first token.

A frame is a kind (1 byte), a length (4 bytes, big-endian) and that many bytes. Data is forwarded as it arrives, without waiting
for the rest of its frame.
"""

import hashlib
import re
from dataclasses import dataclass
from struct import Struct
from typing import NamedTuple

import orjson

from live_bridge.encoding import canonical_bytes, parse_json_or_none
from live_bridge.http.types import Headers
from live_bridge.identity import Identity, verify

RECEIPT_DOMAIN = "wwwserve/1/receipt"
DEADLINE_DOMAIN = "wwwserve/1/deadline"
DEADLINE = b"x-peer-deadline"
HEAD, DATA, END, ERROR = 1, 2, 3, 4
PREFIX = Struct(">BI")
LONGEST = 65536
"""Maximum size of a frame other than DATA."""
MOST_TOKENS = (1 << 53) - 1
TOLERANCE = 8
"""Tokens by which the counts of both sides may differ without a dispute: tokenizers merge text differently."""
DIGEST = re.compile(r"[0-9a-f]{64}")
SIGNED = re.compile(r"[0-9a-f]{128}")
PROMISED = re.compile(rb"([0-9]{1,18}) ([0-9]{1,18}) ([0-9a-f]{128})")
HEADER_NAME = re.compile(r"[a-z0-9!#$%&'*+.^_`|~-]+")
HEADER_VALUE = re.compile(r"[\t\x20-\x7e\x80-\xff]*")
REASONS = ("type", "order", "oversize", "form", "truncated", "digest", "receipt", "deadline")
"""Reasons for rejecting an answer."""


class FrameError(ValueError):
    """An answer violates the protocol or its signatures; `reason` is one of REASONS."""

    def __init__(self, reason: str, text: str) -> None:
        super().__init__(f"answer of a peer: {text}")
        self.reason = reason


class Head(NamedTuple):
    """Status and headers of an answer."""

    status: int
    headers: Headers


@dataclass(frozen=True, slots=True)
class Delivery:
    """An executor's signed receipt for the answer that one escrow pays for."""

    public: str  # of the executor
    tokens: int
    digest: str  # SHA-256 of all bytes of the answer
    signature: str

    @staticmethod
    def sign(identity: Identity, ledger: str, hold_id: str, tokens: int, digest: bytes) -> Delivery:
        """Sign the receipt, as the executor."""
        signature = identity.sign(RECEIPT_DOMAIN, canonical_bytes(ledger, hold_id, tokens, digest))
        return Delivery(identity.public.hex(), tokens, digest.hex(), signature.hex())

    def is_signed(self, ledger: str, hold_id: str) -> bool:
        """Return whether the owner of `public` has signed the receipt for this escrow."""
        signed = canonical_bytes(ledger, hold_id, self.tokens, bytes.fromhex(self.digest))
        return verify(bytes.fromhex(self.public), RECEIPT_DOMAIN, signed, bytes.fromhex(self.signature))


@dataclass(frozen=True, slots=True)
class Deadline:
    """An executor's signed deadline for the work that one escrow pays for."""

    public: str  # of the executor
    until_us: int  # market microseconds of the ledger
    tokens: int  # maximum length of the answer for which the deadline is valid: a low forecast cannot make the executor late
    signature: str

    def is_signed(self, ledger: str, hold_id: str) -> bool:
        """Return whether the owner of `public` has signed the deadline for this escrow."""
        signed = canonical_bytes(ledger, hold_id, self.until_us, self.tokens)
        return verify(bytes.fromhex(self.public), DEADLINE_DOMAIN, signed, bytes.fromhex(self.signature))


class ErrorFrame(NamedTuple):
    """The executor has failed."""

    code: str
    tokens: int  # tokens that it claims to have delivered


Frame = Head | bytes | Delivery | ErrorFrame
"""A decoded frame; bytes are a chunk of the answer."""


def billable_tokens(claimed: int, counted: int) -> tuple[int, bool]:
    """Return the number of tokens to pay for, and whether the claim is disputed.

    claimed   tokens by the executor's receipt or error
    counted   tokens counted by the origin
    """
    disputed = claimed > counted + TOLERANCE
    return (counted if disputed else claimed), disputed


class Encoder:
    """Encodes one answer, on the executor's side."""

    def __init__(self, identity: Identity, ledger: str, hold_id: str) -> None:
        """Start the answer that an escrow pays for."""
        self._identity = identity
        self._ledger = ledger
        self._hold_id = hold_id
        self._digest = hashlib.sha256()

    def deadline(self, until_us: int, tokens: int) -> bytes:
        """Return the header DEADLINE: up to `tokens` tokens will be delivered by `until_us` (market microseconds of the ledger)."""
        signature = self._identity.sign(DEADLINE_DOMAIN, canonical_bytes(self._ledger, self._hold_id, until_us, tokens))
        return f"{until_us} {tokens} {signature.hex()}".encode()

    def head(self, status: int, headers: Headers) -> bytes:
        """Encode status and headers; the first frame."""
        pairs = [(name.decode("latin-1"), value.decode("latin-1")) for name, value in headers]
        return _frame(HEAD, orjson.dumps((status, pairs)))

    def data(self, piece: bytes) -> bytes:
        self._digest.update(piece)
        return PREFIX.pack(DATA, len(piece)) + piece

    @property
    def digest(self) -> str:
        """Return the SHA-256 of the answer so far, hexadecimal."""
        return self._digest.hexdigest()

    def end(self, tokens: int) -> bytes:
        """Encode the receipt; the last frame of a complete answer."""
        signed = Delivery.sign(self._identity, self._ledger, self._hold_id, tokens, self._digest.digest())
        return _frame(END, orjson.dumps((self._hold_id, tokens, signed.digest, signed.signature)))

    def error(self, code: str, tokens: int) -> bytes:
        """Encode an error; the last frame of an incomplete answer."""
        return _frame(ERROR, orjson.dumps((code, tokens)))


class Decoder:
    """Decodes one answer, on the origin's side, from chunks of any size."""

    def __init__(self, ledger: str, hold_id: str, executor: bytes, most_bytes: int) -> None:
        """Start to decode the answer that an escrow pays for.

        executor     public key of the executor
        most_bytes   maximum size of the answer
        """
        self._ledger = ledger
        self._hold_id = hold_id
        self._executor = executor
        self._room = most_bytes
        self._digest = hashlib.sha256()
        self._begun = False
        self._ended = False
        self._left = 0  # remaining bytes of a DATA frame
        self._kept = bytearray()  # an incomplete prefix or small frame

    def deadline(self, header: bytes | None, latest_us: int, tokens: int) -> Deadline:
        """Verify the header DEADLINE.

        latest_us   latest deadline that is accepted
        tokens      forecast length of the answer, which the deadline must cover
        errors      FrameError when it is missing, too late, too short, or not signed by the executor for this work
        """
        found = PROMISED.fullmatch(header or b"")
        if found is None:
            raise FrameError("deadline", "names no deadline")
        deadline = Deadline(self._executor.hex(), int(found[1]), int(found[2]), found[3].decode())
        if deadline.until_us > latest_us or deadline.tokens < tokens or not deadline.is_signed(self._ledger, self._hold_id):
            raise FrameError("deadline", "has a deadline that is not what was asked for, or not signed for this work")
        return deadline

    def feed(self, chunk: bytes) -> list[Frame]:
        """Decode more bytes; return the frames that they complete.

        errors   FrameError: the answer cannot be trusted any further
        """
        out: list[Frame] = []
        at, size = 0, len(chunk)
        while at < size:
            if self._ended:
                raise FrameError("order", "goes on after its end")
            if self._left:
                piece = chunk[at : at + self._left]
                at += len(piece)
                self._left -= len(piece)
                self._digest.update(piece)
                out.append(piece)
            else:
                at = self._gather(chunk, at, out)
        return out

    def finish(self) -> None:
        """Handle the end of the connection.

        errors   FrameError when the answer is incomplete
        """
        if not self._ended:
            raise FrameError("truncated", "breaks off without a receipt")

    def _gather(self, chunk: bytes, at: int, out: list[Frame]) -> int:
        """Decode a prefix, and a small frame after it, from `at`; return the new position."""
        kept = self._kept
        if not kept and len(chunk) - at >= PREFIX.size and chunk[at] == DATA:  # the usual case, without a copy
            self._open_data(PREFIX.unpack_from(chunk, at)[1])
            return at + PREFIX.size
        if len(kept) < PREFIX.size:
            part = chunk[at : at + PREFIX.size - len(kept)]
            kept += part
            at += len(part)
            if len(kept) < PREFIX.size:
                return at
        kind, length = PREFIX.unpack_from(kept)
        if kind == DATA:
            kept.clear()
            self._open_data(length)
            return at
        if not HEAD <= kind <= ERROR:
            raise FrameError("type", f"has a frame of kind {kind}")
        if length > LONGEST:
            raise FrameError("oversize", f"has a frame of {length} bytes; at most {LONGEST} unless it is DATA")
        part = chunk[at : at + PREFIX.size + length - len(kept)]
        kept += part
        if len(kept) == PREFIX.size + length:
            content = bytes(kept[PREFIX.size :])
            kept.clear()
            out.append(self._read(kind, content))
        return at + len(part)

    def _open_data(self, length: int) -> None:
        if not self._begun:
            raise FrameError("order", "begins without its head")
        self._room -= length
        if self._room < 0:
            raise FrameError("oversize", "is longer than this node accepts")
        self._left = length

    def _read(self, kind: int, content: bytes) -> Frame:
        if self._begun == (kind == HEAD) and kind != ERROR:
            raise FrameError("order", "has not one head, at its beginning")
        self._begun = True
        self._ended = kind != HEAD
        fields = parse_json_or_none(content)
        if kind == HEAD:
            return _head(fields)
        if kind == ERROR:
            return _failed(fields)
        return self._receipt(fields)

    def _receipt(self, fields: object) -> Delivery:
        match fields:
            case [str(hold_id), int(tokens), str(digest), str(signature)] if (
                _is_count(tokens) and DIGEST.fullmatch(digest) and SIGNED.fullmatch(signature)
            ):
                delivery = Delivery(self._executor.hex(), tokens, digest, signature)
            case _:
                raise FrameError("form", "has a receipt that is not [hold, tokens, digest, signature]")
        if hold_id != self._hold_id or not delivery.is_signed(self._ledger, self._hold_id):
            raise FrameError("receipt", "has a receipt that the executor has not signed for this work")
        if digest != self._digest.hexdigest():
            raise FrameError("digest", "has a receipt for other bytes than those that arrived")
        return delivery


def _frame(kind: int, content: bytes) -> bytes:
    return PREFIX.pack(kind, len(content)) + content


def _head(fields: object) -> Head:
    match fields:  # behind a status of 1xx, a client would read the body as another answer
        case [int(status), list(pairs)] if 200 <= status <= 599 and all(is_header(pair) for pair in pairs):
            return Head(status, [(name.encode("latin-1"), value.encode("latin-1")) for name, value in pairs])
    raise FrameError("form", "has a head that is not [status, [[name, value], ...]]")


def is_header(pair: object) -> bool:
    """Return whether a header is safe to write: without line breaks."""
    match pair:
        case [str(name), str(value)]:
            return HEADER_NAME.fullmatch(name) is not None and HEADER_VALUE.fullmatch(value) is not None
    return False


def _failed(fields: object) -> ErrorFrame:
    match fields:
        case [str(code), int(tokens)] if len(code) <= 64 and _is_count(tokens):
            return ErrorFrame(code, tokens)
    raise FrameError("form", "has an error that is not [code, tokens]")


def _is_count(tokens: int) -> bool:
    return 0 <= tokens <= MOST_TOKENS and not isinstance(tokens, bool)
